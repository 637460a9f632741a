//! `mainstay storage setup`: creates the cluster and its pool, and makes that the default.

use std::net::IpAddr;

use anyhow::{Context, ensure};
use config::{Scope, keys};
use daemon::ceph::{POOL, REPLICAS, cluster, conf, monitor, programs};
use daemon::home::Home;
use proto::operator::v1::GetCephAccessRequest;
use proto::release::Format;
use telemetry::problems::ProblemKind;

use super::hosts::Hosts;
use super::plan::Plan;
use super::{POLL_INTERVAL, START_TIMEOUT, disks, wait_until_settled};
use crate::args::Output;
use crate::args::disks::StorageSetupArgs;
use crate::client::Cell;
use crate::host::local::{self, LocalHost, report};
use crate::{ask, cell_config, stdout};

pub(super) fn run(home: &Home, args: &StorageSetupArgs, output: Output) -> anyhow::Result<()> {
    let cell = Cell::from(home);
    let format = cell.run(ask::status::fetch)?.format;
    ensure!(format >= Format::V5.number(), "the cell's upgrade is not finished: run `mainstay upgrade finish` first");
    let node =
        local::find_node_name()?.context("this host runs no node, and so no monitor: use another control host")?;
    let hosts = Hosts::inspect(home)?;
    ensure!(
        hosts.absent.is_empty(),
        "these nodes are not connected: {}. Start or remove them",
        hosts.absent.join(", ")
    );
    let monitors = hosts.connected.iter().filter(|host| host.is_control).count();
    ensure!(
        monitors >= REPLICAS,
        "Ceph needs three control hosts that run nodes, and there are {monitors}: see `mainstay host add`"
    );
    // An interrupted command may not have started it.
    monitor::resume()?;
    let (map, osds) = if monitor::exists() { disks::read_cluster()? } else { Default::default() };
    let plan = Plan::new(&hosts, &args.disks, &map, &osds)?;
    hosts.connected.iter().try_for_each(|host| plan.check_host(host))?;
    let is_elsewhere = !monitor::exists() && hosts.connected.iter().any(|host| host.state.has_monitor);
    if !is_elsewhere {
        plan.check_three_hosts()?;
    }
    if let Some(network) = args.network {
        for host in plan.added.iter().map(|it| it.host) {
            let is_inside =
                host.state.addresses.iter().any(|it| it.parse::<IpAddr>().is_ok_and(|it| network.contains(&it)));
            ensure!(is_inside, "{} has no address in {network}: add one, or leave --network out", host.name());
        }
    }
    let text = format!("{}the pool {POOL} becomes the default for root disks and volumes\n", plan.describe(&hosts));
    if !args.consent.confirm(output, &text, &plan.to_json())? {
        return Ok(());
    }

    if !monitor::exists() {
        start_own_monitor(&hosts, &node)?;
    }
    for host in &hosts.connected {
        report(&format!("configuring {}", host.name()));
        host.configure(false)?;
    }
    if let Some(network) = args.network {
        cluster::run(&["config", "set", "global", "cluster_network", &network.trunc().to_string()])?;
    }
    disks::create_osds(&hosts, &plan.added)?;
    report("creating the pool");
    create_pool()?;
    hosts.refresh()?;
    report("making the pool the default");
    make_default(&cell)?;
    wait_until_settled(START_TIMEOUT)?;
    let text = format!(
        "The pool {POOL} is ready, and new servers survive the loss of their host. To move existing ones there:\n    \
         mainstay storage move --to {POOL}\n"
    );
    stdout::print(output, &text, &plan.to_json())
}

/// Joins the cluster that another host has created, or creates it.
fn start_own_monitor(hosts: &Hosts, node: &str) -> anyhow::Result<()> {
    report("starting the monitor of this host");
    if let Some(other) = hosts.connected.iter().find(|host| host.state.has_monitor) {
        let request = GetCephAccessRequest { node: node.to_owned() };
        let access = other.call(async |mut client| client.get_ceph_access(request).await)?;
        return hosts.find(node).context("this host's node is not connected")?.send_access(access, false);
    }
    // A new cluster would hide the loss of the old one's monitors.
    let member = hosts.connected.iter().find(|host| !host.state.fsid.is_empty());
    if let Some(member) = member {
        anyhow::bail!(
            "{} belongs to a Ceph cluster whose monitors are lost. Recover those, or remove {}",
            member.name(),
            conf::PATH
        );
    }
    let fsid = std::fs::read_to_string("/proc/sys/kernel/random/uuid").context("cannot draw an id")?;
    monitor::create_cluster(node, LocalHost::read()?.address, fsid.trim())?;
    Ok(monitor::resume()?)
}

fn create_pool() -> anyhow::Result<()> {
    // Clones of snapshots need no protection from that release on.
    cluster::run(&["osd", "set-require-min-compat-client", "mimic"])?;
    let groups = disks::choose_pg_count(cluster::read_status()?.osdmap.num_osds).to_string();
    cluster::run(&["osd", "pool", "create", POOL, &groups, &groups])?;
    // These are Ceph's defaults, on which failover relies.
    cluster::run(&["osd", "pool", "set", POOL, "size", &REPLICAS.to_string()])?;
    cluster::run(&["osd", "pool", "set", POOL, "min_size", "2"])?;
    programs::run("rbd", &["pool", "init", POOL])?;
    Ok(())
}

fn make_default(cell: &Cell) -> anyhow::Result<()> {
    let mut lists = cell_config::list_values(cell, keys::POOLS.spec())?;
    let own = Scope::Cell.to_string();
    let known = lists.iter().position(|list| list.scope == own).map(|at| lists.remove(at).value).unwrap_or_default();
    let mut pools: Vec<&str> =
        known.split(',').map(str::trim).filter(|name| !name.is_empty() && *name != POOL).collect();
    pools.push(POOL);
    cell_config::set(cell, keys::POOLS.spec(), &Scope::Cell, pools.join(","))?;
    for key in [keys::DEFAULT_POOL.spec(), keys::ROOT_DISK_POOL.spec()] {
        cell_config::set(cell, key, &Scope::Cell, POOL.to_owned())?;
    }
    steps::wait_for("the nodes to use the pool", START_TIMEOUT, || {
        steps::pause(POLL_INTERVAL);
        let kinds =
            [ProblemKind::SettingInvalid, ProblemKind::PoolUnreachable, ProblemKind::NodeDown].map(ProblemKind::name);
        let problems = cell.run(ask::status::fetch)?.problems.into_iter();
        let mut problems = problems.filter(|it| kinds.contains(&it.kind.as_str()));
        Ok(problems.find(|it| it.message.contains(POOL) || it.kind == kinds[2]).map_or(Ok(()), |it| Err(it.message)))
    })
}
