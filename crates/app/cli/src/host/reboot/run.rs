//! Executes the reboots. Each stage is recorded before it begins, and can be repeated.

use std::time::Duration;

use anyhow::{Context, bail, ensure};
use daemon::home::Home;
use pki::Role;
use proto::maintenance::v1 as maintenance;
use proto::maintenance::v1::maintenance_service_client::MaintenanceServiceClient;
use proto::operator::v1::host_power_service_client::HostPowerServiceClient;
use proto::operator::v1::{RebootHostRequest, RebootHostResponse};
use telemetry::problems::Severity;

use super::{PlannedHost, Progress, RUNNING_FILE, Stage};
use crate::ask;
use crate::client::Cell;
use crate::host::client::HostClient;
use crate::host::local::{self, report};

const CALL_TIMEOUT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Includes the recovery of the writes that the host's disks have missed.
const HEALTH_TIMEOUT: Duration = Duration::from_secs(3600);
/// The hook's own limit, and a slow boot.
const REBOOT_TIMEOUT: Duration = Duration::from_secs(3600 + 1800);
const DRAIN_TIMEOUT: Duration = Duration::from_secs(24 * 3600);
const MIGRATIONS_AT_ONCE: u32 = 2;

pub(super) struct Cluster {
    home: Home,
    pub(super) cell: Cell,
}

/// The ids and descriptions of the servers, volumes and load balancers that stay on a drained node.
pub(super) fn list_downtime(plan: &maintenance::PlanResponse) -> Vec<(String, String)> {
    let describe =
        |id: &str, kind: &str, name: &str, why: &str| (id.to_owned(), format!("the {kind} {name:?} ({id}): {why}"));
    let servers =
        plan.servers.iter().filter(|it| it.fate == "stays").map(|it| describe(&it.server, "server", &it.name, &it.why));
    let stays = |it: &&maintenance::PlannedVolume| {
        it.plan == "stays"
            || plan.servers.iter().any(|server| server.fate == "stays" && it.why.contains(&server.server))
    };
    let volumes = plan.volumes.iter().filter(stays).map(|it| describe(&it.id, &it.kind, &it.name, &it.why));
    let balancers = plan.balancers.iter().map(|it| describe(&it.id, "load balancer", &it.name, &it.why));
    servers.chain(volumes).chain(balancers).collect()
}

/// Retries `probe` also after its errors, since the cell's processes restart meanwhile.
fn poll<T>(condition: &str, timeout: Duration, mut probe: impl FnMut() -> anyhow::Result<T>) -> anyhow::Result<T> {
    steps::wait_for(condition, timeout, || {
        Ok(probe().map_err(|error| format!("{error:#}")).inspect_err(|_| steps::pause(POLL_INTERVAL)))
    })
}

impl Cluster {
    pub(super) fn open() -> anyhow::Result<Cluster> {
        let home = local::open_control_home()?;
        Ok(Cluster { cell: Cell::from(&home), home })
    }

    pub(super) fn client(&self) -> HostClient<'_> {
        HostClient::new(&self.home)
    }

    /// Waits until no problem is critical, which includes etcd's members, and until Ceph has all its replicas.
    pub(super) fn check_health(&self, timeout: Duration) -> anyhow::Result<()> {
        let check = || {
            let status = self.cell.run(ask::status::fetch)?;
            if let Some(problem) = status.problems.iter().find(|it| it.severity == Severity::Critical.name()) {
                bail!("{}", problem.message);
            }
            let down = self.client().list()?.into_iter().find(|host| {
                let lacks_process = (!host.control.is_empty() && !host.is_control_alive)
                    || (!host.node.is_empty() && !host.is_node_alive);
                lacks_process && host.state == members::host::HostState::Joined.as_str()
            });
            if let Some(host) = down {
                bail!("a service of {} is down", host.name);
            }
            // The agent's report of Ceph may be some seconds old.
            if daemon::ceph::monitor::exists() { crate::storage::wait_until_settled(Duration::ZERO) } else { Ok(()) }
        };
        if timeout.is_zero() { check() } else { poll("a healthy cell", timeout, check) }
    }

    fn read_plan(
        &self,
        node: &str,
        reason: maintenance::Reason,
        since: u64,
    ) -> anyhow::Result<maintenance::PlanResponse> {
        let request = maintenance::PlanRequest { node: node.to_owned(), reason: reason.into(), since };
        self.client().call(async |channel| MaintenanceServiceClient::new(channel).plan(request.clone()).await)
    }

    pub(super) fn read_drain(&self, node: &str, since: u64) -> anyhow::Result<maintenance::PlanResponse> {
        self.read_plan(node, maintenance::Reason::Drain, since)
    }

    fn wait_for_migrations(
        &self,
        node: &str,
        reason: maintenance::Reason,
        since: u64,
    ) -> anyhow::Result<maintenance::PlanResponse> {
        poll("the migrations", DRAIN_TIMEOUT, || {
            let plan = self.read_plan(node, reason, since)?;
            ensure!(!plan.is_under_way, "they are in progress: see `mainstay operation list`");
            Ok(plan)
        })
    }

    fn drain(&self, host: &PlannedHost) -> anyhow::Result<()> {
        let node = &host.node;
        let since = self.read_drain(node, 0)?.revision;
        let request = maintenance::DrainRequest { node: node.clone(), at_once: MIGRATIONS_AT_ONCE };
        self.client().call(async |channel| MaintenanceServiceClient::new(channel).drain(request.clone()).await)?;
        let mut left = self.wait_for_migrations(node, maintenance::Reason::Drain, since)?;
        // Without an operation, these have found no host.
        left.servers.iter_mut().for_each(|server| "stays".clone_into(&mut server.fate));
        if let Some((_, line)) = list_downtime(&left).into_iter().find(|(id, _)| !host.staying.contains(id)) {
            bail!("the plan did not include the downtime of {line}");
        }
        Ok(())
    }

    fn undrain(&self, node: &str) -> anyhow::Result<()> {
        let since = self.read_plan(node, maintenance::Reason::Return, 0)?.revision;
        let request = maintenance::UndrainRequest { node: node.to_owned(), back_at_once: MIGRATIONS_AT_ONCE };
        self.client().call(async |channel| MaintenanceServiceClient::new(channel).undrain(request.clone()).await)?;
        // A server that does not return still runs.
        self.wait_for_migrations(node, maintenance::Reason::Return, since).map(drop)
    }

    /// Requests the end of this boot. With another `boot_id` it only asks.
    pub(super) fn request_reboot(
        &self,
        host: &PlannedHost,
        boot_id: &str,
        attempt: u64,
    ) -> anyhow::Result<RebootHostResponse> {
        let (role, name) =
            if host.node.is_empty() { (Role::Coordinator, &host.control) } else { (Role::Agent, &host.node) };
        self.cell.run(async |connection| {
            let process = connection.list_processes(role).await?.into_iter().find(|it| it.target.name == *name);
            let process = process.with_context(|| format!("{} is not connected", host.name))?;
            let request = RebootHostRequest { boot_id: boot_id.to_owned(), attempt };
            process.reply(HostPowerServiceClient::new(process.channel(CALL_TIMEOUT)).reboot_host(request).await)
        })
    }

    /// Refuses while another command has drained a node, since that may be about to reboot too.
    fn check_alone(&self, host: &PlannedHost, disabled_before: &[String]) -> anyhow::Result<()> {
        let nodes = self.cell.run(ask::fetch_nodes)?.nodes.into_iter();
        let mut drained = nodes.filter(|node| node.disabled == "drained" && node.name != host.node);
        match drained.find(|node| !disabled_before.contains(&node.name)) {
            Some(other) => bail!("{} was drained meanwhile, perhaps for a reboot", other.name),
            None => Ok(()),
        }
    }

    /// Executes the present stage of `host`, and returns the next.
    fn advance(&self, host: &PlannedHost, progress: &Progress) -> anyhow::Result<Stage> {
        let has_node = !host.node.is_empty();
        match &host.stage {
            Stage::Waiting => self.check_health(HEALTH_TIMEOUT).map(|()| Stage::Draining),
            Stage::Draining => {
                if has_node {
                    self.drain(host)?;
                }
                self.check_health(HEALTH_TIMEOUT)?;
                self.check_alone(host, &progress.disabled_before)?;
                Ok(Stage::Rebooting { boot_id: self.request_reboot(host, "", 0)?.boot_id })
            }
            Stage::Rebooting { boot_id } => {
                let failure = poll("its reboot", REBOOT_TIMEOUT, || {
                    let response = self.request_reboot(host, boot_id, progress.attempt)?;
                    ensure!(response.boot_id != *boot_id || !response.failure.is_empty(), "it is still running");
                    Ok(response.failure)
                })?;
                ensure!(
                    failure.is_empty(),
                    "its update hook has failed ({failure}): see `journalctl -u mainstay-reboot` there"
                );
                Ok(Stage::Returning)
            }
            Stage::Returning => {
                self.check_health(HEALTH_TIMEOUT)?;
                if has_node && !host.was_disabled {
                    self.undrain(&host.node)?;
                }
                Ok(Stage::Done)
            }
            Stage::Done => Ok(Stage::Done),
        }
    }
}

fn describe(stage: &Stage) -> &'static str {
    match stage {
        Stage::Waiting => "waiting",
        Stage::Draining => "draining",
        Stage::Rebooting { .. } => "updating and rebooting",
        Stage::Returning => "waiting until the cell is healthy, and returning its servers",
        Stage::Done => "done",
    }
}

/// Executes the recorded plan, until its end or its first failure.
pub fn run_helper() -> anyhow::Result<()> {
    let Some(mut progress) = Progress::read(RUNNING_FILE)? else { return Ok(()) };
    let cluster = Cluster::open()?;
    while let Some(index) = progress.hosts.iter().position(|host| host.stage != Stage::Done) {
        let host = progress.hosts[index].clone();
        match cluster.advance(&host, &progress) {
            Ok(stage) => {
                let line = format!("{}: {}", host.name, describe(&stage));
                report(&line);
                progress.log.push(line);
                progress.hosts[index].stage = stage;
                progress.save()?;
            }
            Err(error) => {
                let is_drained = host.stage != Stage::Waiting && !host.node.is_empty();
                let rest = if is_drained {
                    format!(". `mainstay node undrain {}` enables it again", host.node)
                } else {
                    String::new()
                };
                let failure = format!("{}: {error:#}{rest}", host.name);
                report(&failure);
                progress.failure = Some(failure);
                break;
            }
        }
    }
    progress.finish()
}
