//! Terraform and the `openstack` client finish their work while another project floods the cell.
//!
//! Neither retries a refusal with its default settings, so one refused request fails the suite. All three tenants are
//! plain members, and share one client address.

use std::io::{BufRead as _, BufReader, Write as _};
use std::path::Path;
use std::process::{Child, ChildStdin, ChildStdout, Stdio};
use std::time::Duration;

use anyhow::{Context, anyhow, ensure};
use serde_json::{Value, json};

use super::cell::Cell;
use super::openstack::{self, Openstack};
use super::output::text;
use super::terraform::Terraform;
use crate::{python, run};

const CONFIGURATION: &str = include_str!("flood/main.tf");
const GENERATOR: &str = include_str!("flood/generator.py");
/// The servers of the configuration. Each has a port.
const SERVERS: usize = 60;
const PARALLELISM: &str = "-parallelism=50";
/// The flood's connections: more than twice as many as the cell queues requests for one project.
const CONNECTIONS: usize = 600;
const NODES: usize = 8;
const REFUSED_WITHIN: Duration = Duration::from_secs(60);
const PASSWORD: &str = "password-of-a-member";
/// The projects of the flood, of Terraform and of the client. Each has a member of the same name.
const FLOODING: &str = "noisy-neighbour";
const OF_TERRAFORM: &str = "shop";
const OF_THE_CLIENT: &str = "lab";

/// The suite.
pub(in crate::test) fn suite() -> anyhow::Result<()> {
    let (programs, provider) = (python::environment("openstack")?, crate::programs::terraform_provider()?);
    let cell = Cell::with_fake_nodes(NODES)?;
    walk(&cell, &programs, &provider).with_context(|| cell.log_end())
}

fn walk(cell: &Cell, programs: &Path, provider: &Path) -> anyhow::Result<()> {
    let mut admin = Openstack::shell(programs, openstack::admin(&cell.home()))?;
    for name in [FLOODING, OF_TERRAFORM, OF_THE_CLIENT] {
        admin.done(&format!("project create {name}"))?;
        admin.done(&format!("user create --password {PASSWORD} {name}"))?;
        admin.done(&format!("role add --user {name} --project {name} member"))?;
        admin.done(&format!("quota set --instances -1 --cores -1 --ram -1 --ports -1 {name}"))?;
    }
    let image = text(&admin.json("image show tiny")?, "/id")?;
    let member = |name: &str| openstack::user(&cell.home(), name, PASSWORD, name);
    let token = text(&Openstack::program(programs, member(FLOODING)).json("token issue")?, "/id")?;
    let terraform = Terraform::new(cell, provider, CONFIGURATION, terraform_login(cell))?;
    let mut owner = Openstack::shell(programs, member(OF_TERRAFORM))?;
    let mut client = Openstack::program(programs, member(OF_THE_CLIENT));

    println!("flood");
    let mut flood = Flood::start(cell, &token, &image)?;
    let before = steps::wait_for("the cell to refuse the flood", REFUSED_WITHIN, || {
        let counts = flood.counts()?;
        Ok(if counts["refused"].as_u64() > Some(0) { Ok(counts) } else { Err(counts.to_string()) })
    })?;
    std::thread::scope(|scope| {
        let commands = scope.spawn(|| daily_tasks(&mut client));
        let applied = apply_and_destroy(&terraform, &mut owner);
        let done = commands.join().unwrap_or_else(|_| Err(anyhow!("its thread panicked")));
        applied.context("Terraform").and(done.context("the openstack client"))
    })?;

    let status = cell.operator_text(&["status"])?;
    ensure!(status.contains(FLOODING), "`mainstay status` does not name the project {FLOODING}:\n{status}");
    let after = flood.counts().context("the flood ended before the other tenants had finished")?;
    println!("the flood's responses: {after}");
    for outcome in ["accepted", "refused"] {
        ensure!(after[outcome].as_u64() > before[outcome].as_u64(), "no request of the flood was {outcome} meanwhile");
    }
    ensure!(after["without_retry_after"] == 0, "some refusals had no Retry-After: {after}");
    Ok(())
}

/// With a `clouds.yaml` the provider would ignore these variables, and log in as the administrator.
fn terraform_login(cell: &Cell) -> Vec<(String, String)> {
    let url = format!("https://127.0.0.1:{}/identity/v3", cell.address().port());
    let authority = cell.home().join("pki/authority.crt").display().to_string();
    let login = [
        ("OS_AUTH_URL", url.as_str()),
        ("OS_CACERT", authority.as_str()),
        ("OS_USERNAME", OF_TERRAFORM),
        ("OS_PASSWORD", PASSWORD),
        ("OS_PROJECT_NAME", OF_TERRAFORM),
        ("OS_USER_DOMAIN_ID", "default"),
        ("OS_PROJECT_DOMAIN_ID", "default"),
    ];
    login.into_iter().map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
}

fn apply_and_destroy(terraform: &Terraform, owner: &mut Openstack) -> anyhow::Result<()> {
    let servers = format!("-var=servers={SERVERS}");
    let mut count = |list: &str| owner.json(list).map(|rows| rows.as_array().map_or(0, Vec::len));
    println!("apply");
    terraform.run(&["apply", "-auto-approve", PARALLELISM, &servers])?;
    let active = count("server list --no-name-lookup --status ACTIVE")?;
    ensure!(active == SERVERS, "{active} of {SERVERS} servers are ACTIVE");
    println!("destroy");
    terraform.run(&["destroy", "-auto-approve", PARALLELISM, &servers])?;
    let left = count("server list --no-name-lookup")? + count("port list")?;
    ensure!(left == 0, "{left} servers and ports are left");
    Ok(())
}

/// Each command is a new process, with its own login and connections.
fn daily_tasks(client: &mut Openstack) -> anyhow::Result<()> {
    client.done("network create lab")?;
    client.done("subnet create --network lab --subnet-range 10.78.0.0/24 lab")?;
    let create = "server create --wait --flavor m1.tiny --image tiny --network lab web";
    client.shows(create, &json!({ "status": "ACTIVE" }))?;
    client.done("server reboot --hard --wait web")?;
    client.lists("server list", &json!({ "Name": "web", "Status": "ACTIVE" }))?;
    client.done("server delete --wait web")?;
    client.done("network delete lab")?;
    println!("the client has run {} commands", client.ran());
    Ok(())
}

/// The process that floods the cell. It ends when this is dropped.
struct Flood {
    child: Child,
    requests: ChildStdin,
    reports: BufReader<ChildStdout>,
}

impl Flood {
    fn start(cell: &Cell, token: &str, image: &str) -> anyhow::Result<Flood> {
        let mut python = run::command("python3");
        python.args(["-c", GENERATOR]).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut child = python.spawn().context("cannot start the flood")?;
        let requests = child.stdin.take().context("the flood's input")?;
        let reports = BufReader::new(child.stdout.take().context("the flood's output")?);
        let mut flood = Flood { child, requests, reports };
        let authority = cell.home().join("pki/authority.crt").display().to_string();
        let settings = json!({
            "port": cell.address().port(), "authority": authority, "token": token, "image": image, "connections": CONNECTIONS,
        });
        writeln!(flood.requests, "{settings}")?;
        Ok(flood)
    }

    /// Its responses so far, by outcome.
    fn counts(&mut self) -> anyhow::Result<Value> {
        writeln!(self.requests)?;
        let mut line = String::new();
        self.reports.read_line(&mut line)?;
        serde_json::from_str(&line).context("the flood's process exited")
    }
}

impl Drop for Flood {
    fn drop(&mut self) {
        // It may have exited already.
        let _gone = self.child.kill();
        let _status = self.child.wait();
    }
}
