//! The parts of `host join`, `host remove` and `host set-address` that concern the managed Ceph cluster.

use std::net::{IpAddr, SocketAddr};

use anyhow::{Context, ensure};
use daemon::ceph::cluster::{self, Osd};
use daemon::ceph::{self, conf, monitor, osd};
use daemon::home::Home;
use proto::operator::v1::GetCephAccessRequest;
use proto::operator::v1::ceph_service_client::CephServiceClient;

use super::hosts::{Hosts, filter_packages};
use super::{START_TIMEOUT, disks, wait_until_settled};
use crate::host::client::HostClient;
use crate::host::local::report;

/// The port of the package's agent.
const AGENT_PORT: u16 = 5010;

/// Fails unless this machine can join the cluster.
pub fn check_join(is_control: bool) -> anyhow::Result<()> {
    conf::read()?;
    let missing = filter_packages(ceph::list_missing_packages(), is_control, false);
    ensure!(missing.is_empty(), "this host lacks Ceph: run `apt-get install {}`", missing.join(" "));
    Ok(())
}

/// Fetches this host's keys from one of the `control_hosts`, and starts its lease and its monitor.
pub fn join(home: &Home, node: &str, control_hosts: &[IpAddr]) -> anyhow::Result<()> {
    let agents: Vec<SocketAddr> = control_hosts.iter().map(|address| SocketAddr::new(*address, AGENT_PORT)).collect();
    let access = HostClient::new(home).call_agents(&agents, async |channel| {
        CephServiceClient::new(channel).get_ceph_access(GetCephAccessRequest { node: node.to_owned() }).await
    })?;
    ceph::configure(node, &access)?;
    // After a removal, it has a new key.
    crate::host::units::restart("mainstay-lease.service")
}

/// A host that leaves the cell, or only its control plane.
pub struct Departure<'a> {
    pub node: &'a str,
    /// Whether only its monitor leaves.
    pub retains_node: bool,
    pub is_dead: bool,
}

impl Departure<'_> {
    fn is_concerned(&self) -> bool {
        !self.node.is_empty() && monitor::exists()
    }

    fn select<'o>(&self, osds: &'o [Osd]) -> Vec<&'o Osd> {
        osds.iter().filter(|osd| osd.host == self.node && !self.retains_node).collect()
    }

    /// Fails if the pool needs the host.
    pub fn check(&self) -> anyhow::Result<()> {
        if !self.is_concerned() {
            return Ok(());
        }
        let node = self.node;
        let judge = || {
            let osds = cluster::list_osds()?;
            let leaving = self.select(&osds);
            ensure!(!self.is_dead || leaving.iter().all(|osd| !osd.is_up), "Ceph still reaches its disks");
            disks::check_removal(&osds, &leaving)?;
            if cluster::read_monitors()?.monitors.contains_key(node) {
                cluster::run(&["mon", "ok-to-rm", node])?;
            }
            Ok(())
        };
        // Ceph needs some seconds to notice a dead host.
        let timeout = if self.is_dead { START_TIMEOUT / 5 } else { std::time::Duration::ZERO };
        let mut last = Ok(());
        let _reported_below = steps::wait_for("Ceph", timeout, || {
            last = judge();
            Ok(last.as_ref().map(drop).map_err(ToString::to_string))
        });
        last.with_context(|| format!("the pool needs {node}"))
    }

    /// Removes its disks, its monitor and its keys from Ceph.
    pub fn execute(&self, home: &Home) -> anyhow::Result<()> {
        if !self.is_concerned() {
            return Ok(());
        }
        let node = self.node;
        report(&format!("removing {node} from Ceph"));
        let mut hosts = Hosts::inspect(home)?;
        let osds = cluster::list_osds()?;
        let leaving = self.select(&osds);
        disks::check_removal(&osds, &leaving)?;
        disks::remove_osds(&hosts, &leaving)?;
        // These succeed if they were done before.
        cluster::run(&["mon", "remove", node])?;
        cluster::run(&["auth", "rm", &format!("mgr.{node}")])?;
        if let Some(host) = hosts.connected.iter_mut().find(|host| host.name() == node) {
            host.is_control = false;
            host.configure(self.retains_node)?;
        }
        if !self.retains_node {
            cluster::run(&["osd", "crush", "rm", node])?;
            cluster::run(&["auth", "rm", &format!("client.{}", conf::name_user(node))])?;
        }
        hosts.connected.retain(|host| host.name() != node);
        hosts.refresh()
    }
}

/// Moves this host's daemons to the address that its units have now.
pub fn follow_address(home: &Home, address: IpAddr) -> anyhow::Result<()> {
    let Ok(Some(own)) = conf::read() else { return Ok(()) };
    report("moving the Ceph daemons");
    if !monitor::exists() {
        return Ok(osd::start_all(true)?);
    }
    monitor::move_to(&own.node, address)?;
    osd::start_all(true)?;
    Hosts::inspect(home)?.refresh()?;
    // The next host may move only then.
    wait_until_settled(START_TIMEOUT)
}
