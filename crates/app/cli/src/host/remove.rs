//! `mainstay host remove`: removes another host's node, control process and etcd member, and then marks its record.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context, ensure};
use daemon::home::Home;
use members::host::HostState;
use pki::Role;
use proto::join::v1::Host;
use proto::maintenance::v1 as maintenance;
use proto::maintenance::v1::maintenance_service_client::MaintenanceServiceClient;
use proto::operator::v1::Node;
use serde_json::json;

use super::client::HostClient;
use super::etcd;
use super::local::{self, LocalHost, report};
use crate::args::Output;
use crate::args::host::RemoveArgs;
use crate::client::Cell;
use crate::storage::membership::Departure;
use crate::{ask, stdout};

/// The cell notices a silent host well within this time.
const DETECTION_TIMEOUT: Duration = Duration::from_secs(30);
/// The cell continues an evacuation that takes longer, and a repeated command waits for it again.
const EVACUATION_TIMEOUT: Duration = Duration::from_secs(1800);
const EVACUATIONS_AT_ONCE: u32 = 4;

pub fn run(args: &RemoveArgs, output: Output) -> anyhow::Result<()> {
    let home = local::open_control_home()?;
    let name = &args.name;
    ensure!(*name != LocalHost::read()?.name, "{name} is this host: run the command on another control host");
    let client = HostClient::new(&home);
    if !client.list()?.iter().any(|host| host.name == *name) {
        client.put(infer_host(&home, name)?, None)?;
    }
    let mut host = client.get(name)?.host.unwrap_or_default();
    let mut lost = Vec::new();
    if host.state != HostState::Removed.as_str() {
        lost = remove_processes(&home, &host, args)?;
        if args.control_only && !host.node.is_empty() {
            host.control.clear();
        } else {
            HostState::Removed.as_str().clone_into(&mut host.state);
        }
        client.put(host, None)?;
    }
    if args.discard_settings {
        client.delete(name)?;
    }

    let mut text =
        if args.control_only { format!("{name} is no longer a control host\n") } else { format!("removed {name}\n") };
    if !lost.is_empty() {
        text += &format!(
            "These servers could not start elsewhere; `mainstay status` names the repair: {}\n",
            lost.join(", ")
        );
    }
    if !args.discard_settings && !args.control_only {
        text += &format!("To replace it, with its settings:\n    mainstay host add {name}\n");
    }
    stdout::print(output, &text, &json!({ "name": name, "lost_servers": lost }))
}

fn find_node(home: &Home, name: &str) -> anyhow::Result<Option<Node>> {
    Ok(Cell::from(home).run(ask::fetch_nodes)?.nodes.into_iter().find(|node| node.name == name))
}

/// Describes a host that was set up by hand, and has no record, from its node.
fn infer_host(home: &Home, name: &str) -> anyhow::Result<Host> {
    let client = HostClient::new(home);
    if let Some(owner) = client.list()?.iter().find(|host| host.node == name || host.control == name) {
        anyhow::bail!("{name} is a process of the host {}: name that host", owner.name);
    }
    let endpoint = find_node(home, name)?.and_then(|node| node.endpoint.parse::<SocketAddr>().ok());
    let address =
        endpoint.with_context(|| format!("there is no host {name}: `mainstay host list` shows the hosts. A control host that was set up by hand is listed after `mainstay host setup --no-node` there"))?.ip();
    // Its processes may have other names, as `main` has, so the address identifies the control process.
    let listings =
        Cell::from(home).run(async |connection| crate::names::list(connection, Some(Role::Coordinator)).await)?;
    let is_there = |target: &rpc::Target| target.endpoint.parse::<SocketAddr>().is_ok_and(|at| at.ip() == address);
    let listed = listings.iter().filter_map(names::Listing::target).find(is_there).map(|target| target.name);
    let joined = client.is_member(Role::Control, name)?.then(|| name.to_owned());
    Ok(Host {
        name: name.to_owned(),
        address: address.to_string(),
        control: listed.or(joined).unwrap_or_default(),
        node: name.to_owned(),
        state: HostState::Joined.as_str().to_owned(),
        ..Host::default()
    })
}

/// Returns the ids of the servers that remain on a dead node.
fn remove_processes(home: &Home, host: &Host, args: &RemoveArgs) -> anyhow::Result<Vec<String>> {
    let client = HostClient::new(home);
    let name = &host.name;
    ensure!(host.control != home.name_or(None, "main"), "{name} is this host: run the command on another control host");
    let address = host.address.parse().ok().filter(|_| !host.control.is_empty());
    let member = address.map(|address| LocalHost { name: name.clone(), address });
    if args.powered_off {
        wait_until_silent(&client, args)?;
    } else if host.is_control_alive {
        ensure!(
            client.is_member(Role::Control, &host.control)?,
            "{name} has created the cell, so its key cannot be revoked: run `systemctl disable --now mainstay-control` there or disconnect it, and repeat this command"
        );
    }
    member.iter().try_for_each(|member| etcd::check_removal(home, member))?;
    let departure = Departure { node: &host.node, retains_node: args.control_only, is_dead: args.powered_off };
    departure.check()?;

    let force = args.force || args.powered_off;
    let mut lost = Vec::new();
    if !host.node.is_empty() && !args.control_only {
        let is_registered = client.is_member(Role::Agent, &host.node)? && find_node(home, &host.node)?.is_some();
        if args.powered_off && is_registered {
            report(&format!("evacuating the node {}", host.node));
            lost = evacuate(&client, &host.node)?;
        }
        let has_servers = find_node(home, &host.node)?.is_some_and(|node| node.servers > 0);
        // Otherwise the node's removal is refused below, and its disks should then remain.
        if force || !has_servers {
            departure.execute(home)?;
        }
        report(&format!("removing the node {}", host.node));
        let hint = if host.is_node_alive {
            format!("run `mainstay node drain {}`", host.node)
        } else {
            "if it is dead, add --powered-off".to_owned()
        };
        client
            .remove_process(Role::Agent, &host.node, force)
            .with_context(|| format!("{name} was not removed ({hint})"))?;
        if is_registered {
            // Otherwise its replacement would be drained, and receive no servers.
            let request = maintenance::UndrainRequest { node: host.node.clone(), back_at_once: 0 };
            client.call(async |channel| MaintenanceServiceClient::new(channel).undrain(request.clone()).await)?;
        }
    }
    if args.control_only {
        departure.execute(home)?;
    }
    if !host.control.is_empty() {
        report(&format!("removing the control process {}", host.control));
        client.remove_process(Role::Control, &host.control, force)?;
    }
    member.iter().try_for_each(|member| etcd::remove(home, member))?;
    Ok(lost)
}

/// Fails if a host that is said to be off keeps answering: its servers would run twice.
fn wait_until_silent(client: &HostClient<'_>, args: &RemoveArgs) -> anyhow::Result<()> {
    report(&format!("checking that {} is off", args.name));
    steps::wait_for(&format!("{} to be off", args.name), DETECTION_TIMEOUT, || {
        let host = client.get(&args.name)?.host.unwrap_or_default();
        let is_alive = host.is_control_alive || (host.is_node_alive && !args.control_only);
        Ok(if is_alive {
            Err("it still answers. Power it off, or drain it and leave --powered-off out".to_owned())
        } else {
            Ok(())
        })
    })
}

/// Fences the node, and returns the ids of the servers that could not start elsewhere.
pub fn evacuate(client: &HostClient<'_>, node: &str) -> anyhow::Result<Vec<String>> {
    let read_plan = |since: u64| {
        let request =
            maintenance::PlanRequest { node: node.to_owned(), reason: maintenance::Reason::Fence.into(), since };
        client.call(async |channel| MaintenanceServiceClient::new(channel).plan(request.clone()).await)
    };
    let since = read_plan(0)?.revision;
    let request = maintenance::FenceRequest {
        node: node.to_owned(),
        by: "an operator".to_owned(),
        rebuild: false,
        at_once: EVACUATIONS_AT_ONCE,
    };
    client.call(async |channel| MaintenanceServiceClient::new(channel).fence(request.clone()).await)?;
    steps::wait_for("the evacuation", EVACUATION_TIMEOUT, || {
        let plan = read_plan(since)?;
        if plan.is_under_way {
            return Ok(Err("it is in progress; see `mainstay operation list`".to_owned()));
        }
        Ok(Ok(plan.servers.into_iter().map(|planned| planned.server).collect()))
    })
}
