//! `mainstay host join`: turns this machine into a host of a running cell.

use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use anyhow::{Context, bail, ensure};
use daemon::home::INSTALLED;
use daemon::lan::change::{self, Progress};
use daemon::process::join::host_check::CONTROL_PORT;
use pki::Role;
use proto::join::v1::HostToken;
use serde_json::json;

use super::client::HostClient;
use super::local::{self, LocalHost, NODE_HOME, report};
use super::preflight::cell::Admission;
use super::preflight::{self, Preflight};
use super::{etcd, registration, token, units, virtual_ip};
use crate::args::Output;
use crate::args::host::HostJoinArgs;
use crate::join::{JoinPlan, join_home};
use crate::{stdout, storage};

/// The unlock key of the control home, if the operator has bound it to this machine.
const UNLOCK_CREDENTIAL: &str = "/etc/credstore.encrypted/mainstay-unlock";

pub fn run(args: &HostJoinArgs, output: Output) -> anyhow::Result<()> {
    let token = token::parse(&args.token.concat())?;
    ensure!(
        args.name.as_ref().is_none_or(|name| *name == token.name),
        "the token is for the host {}: `mainstay host add NAME` on a control host prints one for another name",
        token.name
    );
    units::check_installed()?;
    let _lock = local::lock()?;

    report("checking programs, ports, clock and MTU");
    let address = local::choose_address(args.machine.address, token::list_addresses(&token).first().copied())?;
    let host = LocalHost { name: token.name.clone(), address };
    check_homes(&token, &host)?;
    let admission = check_machine(args, &token, &host)?;
    let node = Some(token.node.as_str()).filter(|node| !node.is_empty());
    host.write(node)?;
    if args.machine.allow_network_changes {
        units::enable(change::UNIT)?;
    }

    let mut homes = Vec::new();
    for plan in &admission.joins {
        report(&format!("joining as {}/{}", plan.role, plan.name));
        prepare_home(plan, admission.revoked.contains(&plan.role))?;
        homes.push(join_home(plan)?);
    }
    let home = homes.first().context("the token has no role")?;
    // Before etcd gets a member, so that `host remove` finds it if this host never returns.
    HostClient::new(home).report(&host, None)?;
    if !registration::is_complete() {
        report("fetching this host's settings");
        registration::restore_settings(home, &host)?;
    }
    if token.manages_etcd {
        etcd::join(home, &host)?;
    }
    if home.holds_authority() {
        report("starting the control service");
        units::enable(units::CONTROL)?;
        units::start(units::CONTROL)?;
    }
    if let Some(node) = node.filter(|_| args.storage) {
        report("joining the Ceph cluster");
        storage::membership::join(home, node, &token::list_addresses(&token))?;
    }
    if node.is_some() {
        report("starting the agent");
        units::enable(units::AGENT)?;
        units::start(units::AGENT)?;
    }
    report("saving this host's settings in the cell");
    registration::wait_until_connected(home, &host)?;
    registration::complete(home, &host)?;
    if let Some(interface) = &args.lan {
        report("connecting to the LAN");
        let context =
            "this host has joined, but is not connected to the LAN: correct that, and repeat `mainstay lan connect`";
        connect_lan(interface, &token::list_addresses(&token), &host).context(context)?;
    }

    let mut text = format!("{} at {address} has joined the cell {}\n", host.name, token.cell);
    if args.storage {
        text += "To add its empty disks to the pool, run `mainstay storage add-disk` on a control host\n";
    }
    stdout::print(output, &text, &json!({ "cell": token.cell, "name": host.name, "address": address, "node": node }))
}

/// Bridges this host's interface. The change is reverted unless the control hosts at `peers` stay reachable.
pub fn connect_lan(interface: &str, peers: &[std::net::IpAddr], host: &LocalHost) -> anyhow::Result<()> {
    let peers: Vec<_> = peers.iter().map(|it| SocketAddr::new(*it, CONTROL_PORT)).collect();
    change::begin(interface, host.address, &peers)?;
    steps::wait_for("the bridge", crate::lan::CHANGE_TIMEOUT, || match change::confirm()? {
        Progress::Pending => Ok(Err("it is pending".to_owned())),
        Progress::Reverted(cause) => bail!("the change was reverted: {cause}"),
        Progress::Done => Ok(Ok(())),
    })
}

/// Refuses a line that was pasted on a host of this or another cell.
fn check_homes(token: &HostToken, host: &LocalHost) -> anyhow::Result<()> {
    let name = &token.name;
    ensure!(
        !token::list_addresses(token).contains(&host.address),
        "this machine is a control host of the cell: run the line on {name}"
    );
    for dir in [INSTALLED, NODE_HOME] {
        let Some(home) = local::find_home(dir)? else { continue };
        let fix =
            format!("Run the line on {name}. If this is that machine, stop its Mainstay services, and move {dir} away");
        ensure!(home.cell.name == token.cell, "this machine belongs to the cell {}. {fix}", home.cell.name);
        let is_control = dir == INSTALLED;
        ensure!(
            !is_control || !token.control_secret.is_empty(),
            "this machine has the keys of a control host, and the token is for a node. {fix}"
        );
        match &home.cell.joined {
            Some(joined) => ensure!(
                joined.name == *if is_control { name } else { &token.node },
                "this machine has joined as {joined}. {fix}"
            ),
            None => ensure!(
                is_control && !units::is_active(units::CONTROL),
                "this machine runs the cell that it has created. {fix}"
            ),
        }
    }
    Ok(())
}

fn check_machine(args: &HostJoinArgs, token: &HostToken, host: &LocalHost) -> anyhow::Result<Admission> {
    let mut checks = Preflight::new(host, &args.machine.skip_check);
    if !token.control_secret.is_empty() {
        checks.check_ports(&preflight::CONTROL);
    }
    if token.manages_etcd {
        checks.require(etcd::check_program());
        checks.check_ports(&preflight::ETCD);
    }
    if let Ok(address) = token.virtual_ip.parse() {
        checks.require(virtual_ip::check(address, host, false));
    }
    if !token.node.is_empty() {
        checks.check_node_programs();
        checks.check_ports(&preflight::AGENT);
    }
    if args.storage {
        checks.require(storage::membership::check_join(!token.control_secret.is_empty()));
    }
    let admission = preflight::cell::check(&mut checks, token);
    if let Err(error) = &admission {
        checks.require(Err(anyhow::anyhow!("{error:#}")));
    }
    checks.finish()?;
    admission
}

/// Lets a host that was removed join again. Its old state is renamed, never deleted.
fn prepare_home(plan: &JoinPlan, is_revoked: bool) -> anyhow::Result<()> {
    let existing = local::find_home(&plan.home)?;
    let is_stale = is_revoked || existing.as_ref().is_some_and(|home| home.cell.joined.is_none());
    if (is_stale || existing.is_none()) && registration::is_complete() {
        registration::reopen()?;
    }
    if !is_stale {
        return Ok(());
    }
    if plan.role == Role::Control {
        units::disable(units::CONTROL)?;
        move_aside(Path::new(UNLOCK_CREDENTIAL))?;
        return move_aside(&plan.home);
    }
    // Guests may still use the disks in a node's home, so only its identity is replaced.
    units::stop(units::AGENT)?;
    move_aside(&plan.home.join("cell.json"))?;
    move_aside(&plan.locate_key())
}

fn move_aside(path: &Path) -> anyhow::Result<()> {
    if !path.exists() {
        return Ok(());
    }
    let mut candidates = (1..u32::MAX).map(|number| PathBuf::from(format!("{}.removed-{number}", path.display())));
    let target = candidates.find(|candidate| !candidate.exists()).context("no name is free")?;
    report(&format!("  moving {} to {}", path.display(), target.display()));
    fs::rename(path, &target)
        .with_context(|| format!("cannot rename {}: move its content away, and repeat this command", path.display()))
}
