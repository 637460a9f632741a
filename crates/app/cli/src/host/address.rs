//! `mainstay host set-address`: moves this host's services to another address.

use std::net::{IpAddr, SocketAddr};
use std::path::Path;

use anyhow::ensure;
use daemon::home::{Home, INSTALLED};
use daemon::process::join::host_check::CONTROL_PORT;
use ipnet::IpNet;
use serde_json::json;

use super::client::HostClient;
use super::local::{self, LocalHost, NODE_HOME, SETTINGS_DIR, report};
use super::{etcd, registration, units};
use crate::args::Output;
use crate::env_file::EnvFile;
use crate::stdout;

pub fn run(address: IpAddr, output: Output) -> anyhow::Result<()> {
    units::check_installed()?;
    let _lock = local::lock()?;
    ensure!(registration::is_complete(), "this host's setup is not complete: run `mainstay host setup` first");
    local::find_interface(address)?;
    for name in ["control.env", "agent.env", "etcd.env"] {
        ensure!(
            EnvFile::open(name)?.get("ADDRESS").is_none(),
            "{SETTINGS_DIR}/{name} overrides the address: remove ADDRESS from it"
        );
    }
    let previous = LocalHost::read()?;
    if previous.address != address {
        require_no_exports()?;
    }
    let host = LocalHost { address, ..previous.clone() };
    let control = local::find_home(INSTALLED)?.filter(|_| units::is_enabled(units::CONTROL));
    let services = [units::AGENT, units::CONTROL].into_iter().filter(|unit| units::is_enabled(unit));

    report("stopping the services");
    services.clone().try_for_each(units::stop)?;
    // The agent may have begun an export since the first check.
    if previous.address != address
        && let Err(refusal) = require_no_exports()
    {
        services.rev().try_for_each(units::start)?;
        return Err(refusal);
    }
    if let Some(home) = &control {
        etcd::stop_for_move(home, &previous, &host)?;
    }
    host.write(None)?;
    if let Some(home) = &control {
        report("starting the control service");
        etcd::finish_move(home, &host)?;
        units::start(units::CONTROL)?;
        // This may be the only control host that the node knows.
        if let Some(node) = local::find_home(NODE_HOME)? {
            let mut instances = node.bootstrap()?.liveness;
            instances.insert(0, SocketAddr::new(address, CONTROL_PORT).to_string());
            node.note_instances(&instances, true)?;
        }
    }
    services.clone().try_for_each(units::start)?;

    let home = control.map_or_else(|| Home::open(NODE_HOME.as_ref()), Ok)?;
    HostClient::new(&home).report(&host, None)?;
    registration::wait_until_connected(&home, &host)?;
    crate::storage::membership::follow_address(&home, address)?;
    let mut text = format!("{} runs at {address}\n", host.name);
    if previous.address != address {
        // The kernel prefers a subnet's first address for new connections, and retains them for minutes after its removal.
        text += &format!(
            "Remove {} from this host. Then run `ss --kill src {}`, so that guests reconnect to their storage at once\n",
            previous.address,
            IpNet::from(previous.address)
        );
    }
    stdout::print(output, &text, &json!({ "name": host.name, "address": address }))
}

/// Guests on other hosts know this one by its address, for as long as they have its volumes.
fn require_no_exports() -> anyhow::Result<()> {
    let Ok(nodes) = std::fs::read_dir(Path::new(NODE_HOME).join("agents")) else { return Ok(()) };
    for node in nodes {
        let layout = node_storage::Layout::at(&node?.path())?;
        if !layout.volumes().is_dir() {
            continue;
        }
        let volumes: Vec<String> = layout.list_exported_volumes()?.iter().map(ToString::to_string).collect();
        ensure!(
            volumes.is_empty(),
            "servers on other hosts would lose these volumes of this host: {}. Detach them, or shelve their servers, for the \
             time of the move",
            volumes.join(", ")
        );
    }
    Ok(())
}
