//! The nodes of the cell, as their agents describe their disks and daemons.

use std::time::Duration;

use anyhow::{Context, ensure};
use daemon::ceph::cluster;
use daemon::home::Home;
use members::host::HostState;
use pki::Role;
use proto::operator::v1 as wire;
use proto::operator::v1::ceph_service_client::CephServiceClient;
use rpc::{Channel, Target};
use tonic::{Response, Status};

use super::{POLL_INTERVAL, START_TIMEOUT};
use crate::ask;
use crate::client::Cell;
use crate::host::client::HostClient;
use crate::host::local::report;

/// Covers the format of a disk, and the synchronization of a monitor.
const CALL_TIMEOUT: Duration = Duration::from_secs(240);
/// The time for an agent that is restarting.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(15);

pub(super) struct Host {
    cell: Cell,
    target: Target,
    /// Whether it is a control host, and so runs a monitor.
    pub(super) is_control: bool,
    pub(super) state: wire::InspectCephResponse,
}

pub(super) struct Hosts {
    /// The control hosts first.
    pub(super) connected: Vec<Host>,
    /// The other nodes.
    pub(super) absent: Vec<String>,
}

impl Hosts {
    pub(super) fn inspect(home: &Home) -> anyhow::Result<Hosts> {
        let cell = Cell::from(home);
        let records = HostClient::new(home).list()?;
        let nodes = cell.run(ask::fetch_member_nodes)?;
        let mut hosts = Hosts { connected: Vec::new(), absent: Vec::new() };
        let mut agents = Vec::new();
        let _absent_ones_are_listed = steps::wait_for("the agents", CONNECT_TIMEOUT, || {
            let listed = cell.run(async |connection| connection.list_processes(Role::Agent).await)?;
            agents = listed.into_iter().map(|agent| agent.target).collect();
            // An agent that has left may be restarting, and one that is unreachable is not awaited.
            let is_awaited =
                |node: &wire::Node| node.status != "unreachable" && !agents.iter().any(|it| it.name == node.name);
            Ok(if nodes.iter().any(is_awaited) { Err(String::new()) } else { Ok(()) })
        });
        for node in nodes {
            let Some(target) = agents.iter().find(|agent| agent.name == node.name).cloned() else {
                hosts.absent.push(node.name);
                continue;
            };
            let mut own =
                records.iter().filter(|host| host.node == node.name && host.state != HostState::Removed.as_str());
            let is_control = own.any(|host| !host.control.is_empty());
            let mut host = Host { cell: cell.clone(), target, is_control, state: <_>::default() };
            host.state = host.wait_for("an answer", CONNECT_TIMEOUT, |_| true)?;
            hosts.connected.push(host);
        }
        hosts.connected.sort_by_key(|host| (!host.is_control, host.name().to_owned()));
        Ok(hosts)
    }

    pub(super) fn find(&self, name: &str) -> Option<&Host> {
        self.connected.iter().find(|host| host.name().eq_ignore_ascii_case(name))
    }

    /// Sends each member the present monitors, and restarts the agents that have to use them or to reserve other memory.
    pub(super) fn refresh(&self) -> anyhow::Result<()> {
        for host in &self.connected {
            let state = host.wait_for("an answer", CONNECT_TIMEOUT, |_| true)?;
            if state.fsid.is_empty() {
                continue;
            }
            if state.is_agent_outdated {
                report(&format!("restarting the agent of {}", host.name()));
            }
            host.configure(true)?;
            host.wait_for("the restart of its agent", START_TIMEOUT, |state| !state.is_agent_outdated)?;
        }
        Ok(())
    }
}

impl Host {
    pub(super) fn name(&self) -> &str {
        &self.target.name
    }

    pub(super) fn call<T>(
        &self,
        method: impl AsyncFnOnce(CephServiceClient<Channel>) -> Result<Response<T>, Status>,
    ) -> anyhow::Result<T> {
        let result = self.cell.run(async |connection| {
            let agent = connection.address(self.target.clone());
            agent.reply(method(CephServiceClient::new(agent.channel(CALL_TIMEOUT))).await)
        });
        result.with_context(|| self.name().to_owned())
    }

    fn wait_for(
        &self,
        condition: &str,
        timeout: Duration,
        is_met: impl Fn(&wire::InspectCephResponse) -> bool,
    ) -> anyhow::Result<wire::InspectCephResponse> {
        steps::wait_for(&format!("{condition} from {}", self.name()), timeout, || {
            let inspected =
                self.call(async |mut client| match client.inspect_ceph(wire::InspectCephRequest {}).await {
                    Err(status)
                        if !crate::join::is_rejection(&status) && status.code() != tonic::Code::Unimplemented =>
                    {
                        Ok(Response::new(Err(rpc::Error::from(status).reason)))
                    }
                    answered => answered.map(|response| response.map(Ok)),
                })?;
            let state =
                inspected.and_then(|state| if is_met(&state) { Ok(state) } else { Err("it is pending".to_owned()) });
            Ok(state.inspect_err(|_| steps::pause(POLL_INTERVAL)))
        })
    }

    /// Makes it a member of the cluster.
    pub(super) fn configure(&self, restarts_agent: bool) -> anyhow::Result<()> {
        self.send_access(cluster::grant_access(self.name(), self.is_control)?, restarts_agent)
    }

    pub(super) fn send_access(&self, access: wire::GetCephAccessResponse, restarts_agent: bool) -> anyhow::Result<()> {
        let request = wire::ConfigureCephRequest { access: Some(access), restarts_agent };
        self.call(async |mut client| client.configure_ceph(request).await).map(drop)
    }

    /// Fails unless it has the programs for its role.
    pub(super) fn check_packages(&self, has_disks: bool) -> anyhow::Result<()> {
        let missing = filter_packages(self.state.missing_packages.clone(), self.is_control, has_disks);
        ensure!(missing.is_empty(), "{} lacks Ceph: run `apt-get install {}` there", self.name(), missing.join(" "));
        Ok(())
    }
}

/// Those of these packages that a host needs.
pub(super) fn filter_packages(mut packages: Vec<String>, has_monitor: bool, has_disks: bool) -> Vec<String> {
    packages.retain(|package| match package.as_str() {
        "ceph-mon" | "ceph-mgr" => has_monitor,
        "ceph-osd" => has_disks,
        _ => true,
    });
    packages
}
