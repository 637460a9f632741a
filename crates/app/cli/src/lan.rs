//! `mainstay lan connect`: bridges the nodes' NICs, maps the bridges to a physical network, and creates a network on that.
//!
//! The command has no journal. Each step completes what is missing, so it can be repeated, also for a further VLAN.

mod network;

use std::time::Duration;

use anyhow::{Context, anyhow, bail, ensure};
use config::Scope;
use config::keys::{LAN_INTERFACE, PHYSNETS};
use daemon::lan::{AUTO, BRIDGE};
use pki::Role;
use proto::operator::v1 as wire;
use proto::operator::v1::lan_service_client::LanServiceClient;
use rpc::Target;
use serde_json::{Value, json};

use self::network::Network;
use crate::args::lan::{ConnectArgs, LanArgs, LanCommand};
use crate::client::Cell;
use crate::host::local::report;
use crate::up::api::AdminAccess;
use crate::{ask, cell_config, host_only, stdout};

const CALL_TIMEOUT: Duration = Duration::from_secs(20);
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(3);
const CREATE_TIMEOUT: Duration = Duration::from_secs(30);
/// A host has reverted by then.
pub const CHANGE_TIMEOUT: Duration = Duration::from_secs(120);

/// A node, with its plan.
struct Host {
    target: Target,
    plan: wire::InspectLanResponse,
}

/// Runs the command. `false`: it lacks `--yes`.
pub fn run(args: &LanArgs) -> anyhow::Result<bool> {
    let LanCommand::Connect(options) = &args.command;
    let cell = host_only::open_cell(&args.ask, "lan")?;
    let interface = options.interface.clone().map_or_else(|| read_interface(&cell), Ok)?;
    let hosts = inspect_all(&cell, options, &interface)?;
    let mappings = plan_mappings(&cell, options, &hosts)?;
    let access = AdminAccess::select(&args.ask, None)?;
    let network = Network::plan(&access.log_in()?, &cell, options, &hosts)?;

    let mut text: String = hosts.iter().map(Host::describe).collect();
    text += &network.describe();
    let mut value = json!({ "executed": options.yes, "hosts": hosts.iter().map(Host::to_json).collect::<Vec<_>>() });
    if !options.yes {
        stdout::print(args.ask.output, &format!("{text}nothing was changed; add --yes to connect\n"), &value)?;
        return Ok(options.plan);
    }
    report(text.trim_end());
    for host in &hosts {
        host.connect(&cell, &interface)
            .with_context(|| format!("{} is not connected, so later hosts are unchanged", host.target.name))?;
    }
    // The virtual IP may be moving, and etcd may be electing a leader.
    let finish = || {
        for (scope, mapping) in &mappings {
            cell_config::set(&cell, PHYSNETS.spec(), scope, mapping.clone())?;
        }
        if options.node.is_empty() && interface != read_interface(&cell)? {
            cell_config::set(&cell, LAN_INTERFACE.spec(), &Scope::Cell, interface.clone())?;
        }
        let api = access.log_in()?;
        // A failed request may have created it.
        Network::plan(&api, &cell, options, &hosts)?.create(&api)
    };
    let id = steps::wait_for("the network", CREATE_TIMEOUT, || Ok(finish().map_err(|error| format!("{error:#}"))))?;
    value["network"] = id.into();
    let name = &network.name;
    let text = format!(
        "The network {name} is ready. For a server that answers ping and SSH there:\n    \
         openstack server create --image IMAGE --flavor FLAVOR --network {name} --security-group {name} NAME\n"
    );
    stdout::print(args.ask.output, &text, &value)?;
    Ok(true)
}

fn read_cell_value(cell: &Cell, key: &config::Spec) -> anyhow::Result<Option<String>> {
    let values = cell_config::list_values(cell, key)?;
    Ok(values.into_iter().find(|set| set.scope == Scope::Cell.to_string()).map(|set| set.value))
}

fn read_interface(cell: &Cell) -> anyhow::Result<String> {
    Ok(read_cell_value(cell, LAN_INTERFACE.spec())?.unwrap_or_else(|| AUTO.to_owned()))
}

/// The interface that a new node must bridge, if all nodes are connected.
pub fn find_common_interface(cell: &Cell) -> anyhow::Result<Option<String>> {
    let mapping = read_cell_value(cell, PHYSNETS.spec())?.unwrap_or_default();
    let is_connected = mapping.split(',').any(|entry| entry.ends_with(&format!(":{BRIDGE}")));
    is_connected.then(|| read_interface(cell)).transpose()
}

/// Fails, with all their reasons, unless every selected node has a plan.
fn inspect_all(cell: &Cell, options: &ConnectArgs, interface: &str) -> anyhow::Result<Vec<Host>> {
    let mut names = options.node.clone();
    if names.is_empty() {
        names = cell.run(ask::fetch_member_nodes)?.into_iter().map(|node| node.name).collect();
    }
    ensure!(!names.is_empty(), "the cell has no node: add one with `mainstay host add NAME`");
    cell.run(async |connection| {
        let agents = connection.list_processes(Role::Agent).await?;
        let mut hosts = Vec::new();
        let mut refusals = Vec::new();
        for name in &names {
            let Some(agent) = agents.iter().find(|agent| agent.target.name.eq_ignore_ascii_case(name)) else {
                refusals.push(format!(
                    "{name}: no such node is connected. Start its agent, or name the others with --node"
                ));
                continue;
            };
            let request = wire::InspectLanRequest { interface: interface.to_owned() };
            match LanServiceClient::new(agent.channel(CALL_TIMEOUT)).inspect_lan(request).await {
                Ok(plan) => hosts.push(Host { target: agent.target.clone(), plan: plan.into_inner() }),
                Err(status) => refusals.push(format!("{name}: {}", rpc::Error::from(status).reason)),
            }
        }
        // The error of a command is one line, and a refusal may include a file.
        refusals.iter().for_each(|refusal| report(&format!("{refusal}\n")));
        ensure!(
            refusals.is_empty(),
            "{} of {} nodes cannot be connected, so nothing was changed",
            refusals.len(),
            names.len()
        );
        Ok(hosts)
    })
}

/// The values of `network.physnets` to set. The cell's own covers later nodes.
fn plan_mappings(cell: &Cell, options: &ConnectArgs, hosts: &[Host]) -> anyhow::Result<Vec<(Scope, String)>> {
    let physical = &options.physical_network;
    let mut changes = Vec::new();
    let mut common = read_cell_value(cell, PHYSNETS.spec())?.unwrap_or_default();
    if options.node.is_empty() && hosts.iter().any(|host| host.plan.bridge == BRIDGE) {
        let extended = add_mapping(&common, physical, BRIDGE)?;
        changes.extend(extended.clone().map(|mapping| (Scope::Cell, mapping)));
        common = extended.unwrap_or(common);
    }
    for Host { target, plan } in hosts {
        let explained = cell_config::explain(cell, PHYSNETS.spec(), &target.name)?;
        let is_inherited = explained.winner.is_empty() || explained.winner == Scope::Cell.to_string();
        let extended = add_mapping(&explained.value, physical, &plan.bridge).with_context(|| target.name.clone())?;
        let own = extended.filter(|mapping| !is_inherited || *mapping != common);
        // Before the cell's value, which would name a bridge that this node lacks.
        changes.splice(..0, own.map(|mapping| (Scope::Node(target.name.clone()), mapping)));
    }
    Ok(changes)
}

/// `mapping` with this entry. `None`: it has it.
fn add_mapping(mapping: &str, physical: &str, bridge: &str) -> anyhow::Result<Option<String>> {
    let mut entries: Vec<&str> = mapping.split(',').map(str::trim).filter(|entry| !entry.is_empty()).collect();
    match entries
        .iter()
        .filter_map(|entry| entry.split_once(':'))
        .find(|(name, known)| *name == physical || *known == bridge)
    {
        Some((name, known)) if name == physical && known == bridge => Ok(None),
        Some((name, known)) if known == bridge => {
            bail!("{bridge} is the physical network {name}: add --physical-network {name}")
        }
        Some((_, known)) => {
            bail!("the physical network {physical} is on {known}: choose another with --physical-network")
        }
        None => {
            let entry = format!("{physical}:{bridge}");
            entries.push(&entry);
            Ok(Some(entries.join(", ")))
        }
    }
}

impl Host {
    fn describe(&self) -> String {
        let wire::InspectLanResponse { interface, bridge, manager, files, .. } = &self.plan;
        let name = &self.target.name;
        if manager.is_empty() {
            return format!("{name}: it has the bridge {bridge}, and is not changed\n");
        }
        let mut text =
            format!("{name}: {manager} puts {interface} into the bridge {bridge}, which gets its addresses\n");
        for file in files {
            text += &format!("  {} {}:\n", if file.before.is_empty() { "creates" } else { "rewrites" }, file.path);
            text.extend(file.after.lines().flat_map(|line| ["    | ", line, "\n"]));
        }
        text
    }

    fn to_json(&self) -> Value {
        let plan = &self.plan;
        let files: Vec<Value> =
            plan.files.iter().map(|it| json!({ "path": it.path, "before": it.before, "after": it.after })).collect();
        json!({ "node": self.target.name, "interface": plan.interface, "bridge": plan.bridge, "manager": plan.manager, "files": files })
    }

    /// Also completes a change that an interrupted command has left pending.
    fn connect(&self, cell: &Cell, interface: &str) -> anyhow::Result<()> {
        if !self.plan.manager.is_empty() {
            report(&format!("changing {}", self.target.name));
        }
        cell.run(async |connection| {
            let agent = connection.address(self.target.clone());
            let request = wire::ConnectLanRequest { interface: interface.to_owned() };
            match LanServiceClient::new(agent.channel(CALL_TIMEOUT)).connect_lan(request).await {
                Err(status) if crate::join::is_rejection(&status) => Err(agent.error(status)),
                // The change may have cut the response off.
                Ok(_) | Err(_) => Ok(()),
            }
        })?;
        steps::wait_for("its change", CHANGE_TIMEOUT, || {
            // Each call has a new connection, which shows that the host still accepts them.
            let progress = cell.run(async |connection| {
                let agent = connection.address(self.target.clone());
                agent.reply(
                    LanServiceClient::new(agent.channel(CONFIRM_TIMEOUT)).confirm_lan(wire::ConfirmLanRequest {}).await,
                )
            });
            match progress {
                Ok(progress) if !progress.failure.is_empty() => {
                    Err(anyhow!("it has reverted the change: {}", progress.failure))
                }
                Ok(progress) if progress.is_pending => Ok(Err("it is pending".to_owned())),
                Ok(_) => Ok(Ok(())),
                Err(error) => Ok(Err(format!("{error:#}"))),
            }
        })?;
        let now = cell.run(async |connection| {
            let agent = connection.address(self.target.clone());
            let request = wire::InspectLanRequest { interface: interface.to_owned() };
            agent.reply(LanServiceClient::new(agent.channel(CALL_TIMEOUT)).inspect_lan(request).await)
        })?;
        ensure!(now.manager.is_empty(), "it did not receive the request: repeat this command");
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mapping_is_extended_and_never_redirected() {
        let add = |mapping| add_mapping(mapping, "lan", BRIDGE).map_err(|error| error.to_string());
        assert_eq!(add("old:br-ex"), Ok(Some("old:br-ex, lan:br-lan".to_owned())));
        assert_eq!(add("lan:br-lan, old:br-ex"), Ok(None));
        assert!(add("site:br-lan").unwrap_err().contains("--physical-network site") && add("lan:br0").is_err());
    }
}
