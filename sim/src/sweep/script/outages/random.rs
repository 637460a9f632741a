//! The scenario `outages`: any hosts and control processes lose power and return in any order, and guests crash.
//!
//! A prober looks only at the machines. A server that has not served for a minute must be named with its cause, unless the
//! status has no answer at all. Once everything is back, all servers serve without a request.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use driver::{ObservedState, StopCause};
use parking_lot::Mutex;
use pki::Role;
use servers::recovery::impact::{self, DownNode};
use servers::{Server, ServerId};
use tokio::sync::mpsc::UnboundedReceiver;
use volumes::{Attachment, VolumeRecord};
use world::Mono;

use super::super::create::{ServerVariant, create, create_with};
use super::super::{RelocationCase, disks};
use super::host_of;
use crate::cell::{Answer, Cell, Daemon};
use crate::churn::{self, Counts, Oracle};
use crate::sweep::trial;

const ROUNDS: usize = 4;
const PROBE_INTERVAL: Duration = Duration::from_secs(10);
const REPORTED_WITHIN: Duration = Duration::from_secs(60);
/// The most probes between two returns.
const PROBES_MAX: u64 = 10;
/// The probes after the last return. They outlast the backoff of a server that crashes in every round.
const PROBES_FOR_RECOVERY: u64 = 9;
/// The server whose guest has shut itself down.
const POWERED_OFF: &str = "powered-off";

/// Runs the scenario to its end, and returns the violations.
pub(crate) async fn run(cell: Arc<Cell>, exited: UnboundedReceiver<Daemon>) -> (Vec<String>, Counts) {
    cell.supervise(exited);
    cell.daemons().into_iter().for_each(|daemon| cell.start(daemon));
    let oracle = Mutex::new(Oracle::default());
    assert_eq!(trial::wait_idle(&cell).await, Ok(()));
    // Two servers, of which one has a volume on the other's host.
    RelocationCase::Drain.prepare(&cell, &oracle).await;
    create_with(&cell, &oracle, "on-volumes", ServerVariant::OnVolumes).await;
    create(&cell, &oracle, POWERED_OFF).await;
    assert_eq!(trial::wait_idle(&cell).await, Ok(()));
    end_guests(&cell, &StopCause::PoweredOff, |server| server.name == POWERED_OFF);

    let mut prober = Prober { cell: &cell, off: Vec::new(), failing: BTreeMap::new(), complaints: Vec::new() };
    let mut counts = Counts::default();
    let draw = |below: usize| cell.outside.random_below(below as u64) as usize;
    prober.watch(1).await;
    for _ in 0..ROUNDS {
        end_guests(&cell, &StopCause::Died("it was killed".into()), |_| draw(3) == 0);
        cell.outside.sleep(Duration::from_millis(draw(500) as u64)).await;
        let control_share = [0, 1, 4][draw(3)];
        prober.off = cell
            .daemons()
            .into_iter()
            .filter(|it| draw(4) < if matches!(it, Daemon::Agent(_)) { 3 } else { control_share })
            .collect();
        for daemon in &prober.off {
            counts.kills += 1;
            if let Daemon::Agent(number) = daemon {
                cell.switch_off(*number);
            } else {
                cell.kill(*daemon);
            }
        }
        while !prober.off.is_empty() {
            prober.watch(cell.outside.random_below(PROBES_MAX)).await;
            let daemon = prober.off.swap_remove(draw(prober.off.len()));
            if let Daemon::Agent(number) = daemon {
                cell.switch_on(number);
            } else {
                cell.start(daemon);
            }
        }
        prober.watch(PROBES_FOR_RECOVERY).await;
        prober
            .complaints
            .extend(prober.failing.keys().map(|id| format!("all hosts are back, and the server {id} does not serve")));
    }
    prober.complaints.extend(trial::wait_idle(&cell).await.err().unwrap_or_default());
    prober.complaints.extend(churn::judge(&cell, &oracle, false).await);
    (prober.complaints, counts)
}

fn end_guests(cell: &Cell, cause: &StopCause, is_chosen: impl Fn(&Server) -> bool) {
    for server in disks::all::<Server>(cell).into_iter().filter(is_chosen) {
        cell.machine.end(server.node.as_deref().unwrap_or_default(), server.id.guest(), cause.clone());
    }
}

struct Prober<'a> {
    cell: &'a Cell,
    off: Vec<Daemon>,
    /// Since when each server has not served.
    failing: BTreeMap<ServerId, Mono>,
    complaints: Vec<String>,
}

impl Prober<'_> {
    async fn watch(&mut self, probes: u64) {
        for _ in 0..probes {
            self.cell.outside.sleep(PROBE_INTERVAL).await;
            let named = self.read_status().await;
            let now = self.cell.outside.now();
            for server in disks::all::<Server>(self.cell) {
                let failed = self.find_failed_resource(&server);
                if server.name == POWERED_OFF {
                    if failed.is_none() || named.as_ref().is_some_and(|named| named.contains(&server.id.to_string())) {
                        self.complaints.push("a guest that has shut itself down is restarted or reported".to_owned());
                    }
                } else if let Some(failed) = failed {
                    let since = *self.failing.entry(server.id).or_insert(now);
                    if now.since(since) >= REPORTED_WITHIN
                        && named.as_ref().is_some_and(|named| !named.contains(&failed))
                    {
                        self.complaints
                            .push(format!("{} does not serve, and the status does not name {failed}", server.name));
                    }
                } else {
                    self.failing.remove(&server.id);
                }
            }
        }
    }

    /// The id of the server if its guest is off, or else of a volume of it whose host is off.
    fn find_failed_resource(&self, server: &Server) -> Option<String> {
        let runs_on = |node: &String| {
            matches!(self.cell.machine.guests(node).get(&server.id.guest()), Some(ObservedState::Running(_)))
        };
        if !self.cell.nodes().iter().any(runs_on) {
            return Some(server.id.to_string());
        }
        let attachments = disks::all::<Attachment>(self.cell);
        let is_own = |volume: &VolumeRecord| {
            attachments.iter().any(|it| it.volume == volume.id && it.server == server.id.guest())
        };
        let is_off = |node: &String| self.off.contains(&Daemon::Agent(host_of(self.cell, node)));
        let failed = disks::all::<VolumeRecord>(self.cell)
            .into_iter()
            .find(|volume| is_own(volume) && volume.node.as_ref().is_some_and(is_off));
        failed.map(|volume| volume.id.to_string())
    }

    /// The ids that the status names. `None`: a control process is down, which fails the check by itself.
    async fn read_status(&self) -> Option<Vec<String>> {
        if self.off.iter().any(|daemon| !matches!(daemon, Daemon::Agent(_))) {
            return None;
        }
        let nodes = self.cell.nodes();
        let answer = self.cell.ask(move |control| {
            Box::pin(async move {
                let is_down = |node: &String| {
                    control.directory.get(Role::Agent, node).is_none_or(|it| it.status != names::Status::Alive)
                };
                let down = nodes
                    .into_iter()
                    .filter(is_down)
                    .map(|node| (node, DownNode { since: None, state: "is down", fix: String::new() }))
                    .collect();
                control
                    .servers
                    .view()
                    .read(|reader| [impact::of_servers(reader, &down), impact::of_volumes(reader, &[], &down)].concat())
                    .await
            })
        });
        let Answer::Received(Ok(impacts)) = answer.await else { return None };
        Some(impacts.into_iter().map(|impact| impact.id).collect())
    }
}
