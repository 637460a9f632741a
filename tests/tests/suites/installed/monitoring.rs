//! The commands of `docs/operator/monitoring.md` for a control host, and the requests that Prometheus then sends.

use std::time::Duration;

use cell_tests::until;
use serde_json::Value;

use super::site::Site;

const PROCESSES: [&str; 6] = ["agent/c1", "agent/c2", "agent/c3", "control/c1", "control/c2", "control/c3"];
const WITHIN: Duration = Duration::from_secs(120);

/// Creates a client in the cluster of three hosts. Each control host must list all processes, and each must answer.
pub(crate) fn connect_prometheus(site: &Site) {
    let output = site.follow("operator/monitoring.md", "Connect Prometheus");
    let urls = output.lines().filter_map(|line| line.strip_prefix("service discovery: https://"));
    let servers: Vec<&str> = urls.filter_map(|url| url.strip_suffix("/targets")).collect();
    assert!(servers.len() == 3 && servers.iter().all(|server| server.ends_with(":5003")), "{output}");
    for server in servers {
        for target in until("every process is listed", WITHIN, || targets(site, server)) {
            let (role, address) = (label(&target, "role"), target["targets"][0].as_str().unwrap_or_default());
            assert!(address.ends_with(if role == "agent" { ":5012" } else { ":5003" }), "{target}");
            let metrics = until("the target answers", WITHIN, || get(site, role, address, "/metrics"));
            assert!(metrics.contains("\nmainstay_build_info{"), "{target}: {metrics}");
        }
    }
}

/// The targets that `server` lists, if they are the cell's processes.
fn targets(site: &Site, server: &str) -> Result<Vec<Value>, String> {
    let document = get(site, "coordinator", server, "/targets")?;
    let targets: Vec<Value> = serde_json::from_str(&document).map_err(|error| format!("{error}: {document}"))?;
    let mut listed: Vec<&str> = targets.iter().map(|target| label(target, "process")).collect();
    listed.sort_unstable();
    if listed == PROCESSES { Ok(targets) } else { Err(document) }
}

fn label<'a>(target: &'a Value, name: &str) -> &'a str {
    target["labels"][name].as_str().unwrap_or_default()
}

/// Requests `path` with the generated key and CA, and verifies the server name of `role`.
fn get(site: &Site, role: &str, address: &str, path: &str) -> Result<String, String> {
    let home = site.host("c1").run("cat /var/lib/mainstay/cell.json")?;
    let home: Value = serde_json::from_str(&home).map_err(|error| error.to_string())?;
    let cell = home["name"].as_str().expect("the cell has a name");
    site.host("c1").run(&format!(
        "cd ~/prometheus && curl --silent --show-error --fail --max-time 10 --noproxy '*' --cacert mainstay-ca.crt \
         --cert mainstay-client.crt --key mainstay-client.key --connect-to ::{address} https://{role}.{cell}{path}"
    ))
}
