//! The first server: its prerequisites, its creation, and the wait for its guest to boot. Each step reuses existing
//! resources.

use std::fs;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use serde_json::{Value, json};
use steps::wait_for;
use ureq::http::Method;

use super::api::{Api, Service, text_at};
use super::cell_dir::CellDir;

/// The name of the server, its key pair and its floating IP.
pub const NAME: &str = "first";
/// The network that every new cell has, and that this machine reaches.
pub const NETWORK: &str = "private";
const IMAGE: &str = "tiny";
const FLAVOR: &str = "m1.tiny";

const ACTIVE_WITHIN: Duration = Duration::from_secs(120);
/// Emulated, on two busy cores, a guest boots within half a minute.
const PROMPT_WITHIN: Duration = Duration::from_secs(180);

/// Creates a key pair locally and imports the public key. Returns the path of the private key.
pub fn key_pair(api: &Api, cell: &CellDir) -> anyhow::Result<PathBuf> {
    let key = cell.up().join("id_ed25519");
    cell.create()?;
    if !key.exists() {
        let mut keygen = Command::new("ssh-keygen");
        keygen.args(["-q", "-t", "ed25519", "-N", "", "-C", "mainstay", "-f"]).arg(&key).stdin(Stdio::null());
        let status = keygen.status().context("cannot run ssh-keygen")?;
        ensure!(status.success(), "ssh-keygen exited with {status}");
    }
    let public = fs::read_to_string(key.with_extension("pub"))?;
    let body = json!({ "keypair": { "name": NAME, "public_key": public.trim() } });
    accept_or_exists(api, Service::Compute, "/os-keypairs", &body)?;
    Ok(key)
}

/// Allows SSH and ping: a project's default group allows ingress only from its own members.
pub fn open_security_group(api: &Api) -> anyhow::Result<()> {
    let groups = api.get(Service::Network, &format!("/security-groups?name=default&project_id={}", api.project))?;
    let group = text_at(&groups, "/security_groups/0/id").context("the project has no default security group")?;
    for (protocol, ports) in [("tcp", Some((22, 22))), ("icmp", None)] {
        let rule = json!({ "security_group_rule": {
            "security_group_id": group, "direction": "ingress", "ethertype": "IPv4", "protocol": protocol,
            "port_range_min": ports.map(|(from, _)| from), "port_range_max": ports.map(|(_, to)| to),
        }});
        accept_or_exists(api, Service::Network, "/security-group-rules", &rule)?;
    }
    Ok(())
}

fn accept_or_exists(api: &Api, service: Service, path: &str, body: &Value) -> anyhow::Result<()> {
    let answer = api.call(Method::POST, service, path, Some(body))?;
    match answer.status {
        200..300 | 409 => Ok(()),
        status => bail!("POST {path} was answered with {status}: {}", answer.body),
    }
}

/// The id of the first server, which is created unless it exists. A server in ERROR is replaced.
pub fn server(api: &Api, cell: &CellDir) -> anyhow::Result<String> {
    let found = api.get(Service::Compute, &format!("/servers/detail?name=%5E{NAME}%24"))?;
    for server in found["servers"].as_array().into_iter().flatten() {
        let id = text_at(server, "/id")?;
        match text_at(server, "/status")?.as_str() {
            "ERROR" => {
                println!("{NAME} ({id}) failed before: {}; creating a new one", fault(server));
                api.delete(Service::Compute, &format!("/servers/{id}"))?;
            }
            "SHUTOFF" => {
                println!("{NAME} ({id}) is off: starting it");
                api.post(Service::Compute, &format!("/servers/{id}/action"), &json!({ "os-start": null }))?;
                return Ok(id);
            }
            status => {
                println!("{NAME} ({id}) exists: {status}");
                return Ok(id);
            }
        }
    }
    create(api, cell)
}

fn create(api: &Api, cell: &CellDir) -> anyhow::Result<String> {
    let image = api.get(Service::Image, &format!("/images?name={IMAGE}"))?;
    let image = text_at(&image, "/images/0/id").with_context(|| format!("the cell has no image {IMAGE}"))?;
    let network = api.get(Service::Network, &format!("/networks?name={NETWORK}"))?;
    let network = text_at(&network, "/networks/0/id").with_context(|| format!("the cell has no network {NETWORK}"))?;
    let flavors = api.get(Service::Compute, "/flavors")?;
    let flavors = flavors["flavors"].as_array().cloned().unwrap_or_default();
    let flavor = flavors.iter().find(|flavor| flavor["name"] == FLAVOR);
    let flavor = text_at(flavor.with_context(|| format!("the cell has no flavor {FLAVOR}"))?, "/id")?;
    let body = json!({ "server": {
        "name": NAME, "imageRef": image, "flavorRef": flavor, "key_name": NAME, "networks": [{ "uuid": network }],
    }});
    let answer = api.call(Method::POST, Service::Compute, "/servers", Some(&body))?;
    if answer.status != 202 {
        bail!("the server was not accepted ({}): {}", answer.status, answer.body);
    }
    let id = text_at(&answer.body, "/server/id")?;
    println!("{NAME} ({id}) is accepted");
    if let Some(request) = answer.header("x-openstack-request-id") {
        fs::write(request_file(cell), request)?;
    }
    Ok(id)
}

/// The id of the request that created the first server.
pub fn request_id(cell: &CellDir) -> Option<String> {
    fs::read_to_string(request_file(cell)).ok().map(|id| id.trim().to_owned())
}

fn request_file(cell: &CellDir) -> PathBuf {
    cell.up().join("request-id")
}

pub fn wait_until_active(api: &Api, id: &str) -> anyhow::Result<()> {
    wait_for("the server to be ACTIVE", ACTIVE_WITHIN, || {
        let answer = api.get(Service::Compute, &format!("/servers/{id}"))?;
        match text_at(&answer, "/server/status")?.as_str() {
            "ACTIVE" => Ok(Ok(())),
            "ERROR" => bail!("the server failed: {}", fault(&answer["server"])),
            other => Ok(Err(format!("it is {other}"))),
        }
    })
}

fn fault(server: &Value) -> &str {
    server.pointer("/fault/message").and_then(Value::as_str).unwrap_or("no reason was given")
}

/// Waits for the login prompt on the console, which shows that the guest has booted.
pub fn wait_for_login_prompt(api: &Api, id: &str) -> anyhow::Result<()> {
    let body = json!({ "os-getConsoleOutput": { "length": 50 } });
    wait_for("a login prompt on the console", PROMPT_WITHIN, || {
        let response = api.call(http::Method::POST, Service::Compute, &format!("/servers/{id}/action"), Some(&body))?;
        // A restarted cell is ready before its node has connected.
        if response.status == http::StatusCode::SERVICE_UNAVAILABLE {
            return Ok(Err(response.body.to_string()));
        }
        let answer = response.into_result().context("cannot read the server's console")?;
        let console = answer["output"].as_str().unwrap_or_default();
        let last_line = console.lines().rev().find(|line| !line.trim().is_empty()).unwrap_or("an empty console");
        Ok(if console.contains(" login:") { Ok(()) } else { Err(last_line.to_owned()) })
    })
}

/// The server's first IPv4 address on its own networks.
pub fn address(api: &Api, id: &str) -> anyhow::Result<String> {
    let answer = api.get(Service::Compute, &format!("/servers/{id}"))?;
    let networks = answer["server"]["addresses"].as_object().context("the server shows no addresses")?;
    let all = networks.values().filter_map(Value::as_array).flatten();
    let four = all.filter(|address| address["version"] == 4).find_map(|address| address["addr"].as_str());
    Ok(four.context("the server has no IPv4 address")?.to_owned())
}
