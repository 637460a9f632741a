//! The task of each coordinator that starts the servers which are due. Without an outage it is idle.
//!
//! The coordinator that ranks first for a node acts at once, and each further one later. The store admits only one.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use coordinator::{OperationId, rendezvous};
use futures_util::future::select;
use futures_util::{StreamExt, stream};
use nodes::NodeSessions;
use placement::Node;
use store::{Key, Reader, Record, Revision};
use telemetry::{Cx, Ring};
use volumes::{Attachment, VolumeRecord};
use world::Mono;
use world::origin::{Actor, ActorType, Origin};

use super::hostless::PlacementRequest;
use super::rules::{self, PowerRequest};
use super::schedule::{Candidate, NextStep, Schedule};
use crate::accept::Servers;
use crate::accept::error::AcceptError;
use crate::fence::Fence;
use crate::outage::BY_OUTAGE;
use crate::power::accept::ServerAction;
use crate::restart_policy::{BY_START_ORDER, RestartPolicy};
use crate::server::{DesiredPower, OutageStage, Server, VmState};

/// The additional delay per coordinator rank.
const STAGGER: Duration = Duration::from_secs(3);
/// The pause after a pass. It grows with the outages, which bounds the task's share of a core.
const PAUSE: Duration = Duration::from_millis(200);
const PAUSE_PER_OUTAGE: Duration = Duration::from_micros(20);
/// A read delays updates of the view.
const SERVERS_PER_READ: usize = 128;
const CONCURRENT_COMMITS: usize = 32;
const COMMIT_TIMEOUT: Duration = Duration::from_secs(10);
/// The tables that a pass reads.
const TABLES: [&str; 7] = [
    Server::TABLE,
    Node::TABLE,
    Fence::TABLE,
    VolumeRecord::TABLE,
    Attachment::TABLE,
    coordinator::Operation::TABLE,
    config::source::VALUES_TABLE,
];

/// The parts of a coordinator that the task uses.
pub struct Context {
    /// The coordinator's name.
    pub own: String,
    /// Starts operations.
    pub servers: Servers,
    /// The connected nodes.
    pub sessions: Arc<NodeSessions>,
    /// The spans of the process.
    pub ring: Arc<Ring>,
}

/// A candidate with its record.
struct FoundServer {
    candidate: Candidate,
    server: Server,
    revision: Revision,
    /// The wait for the coordinators that rank before this one.
    stagger: Duration,
}

/// Starts the task, for the lifetime of the process.
pub fn start(context: Context) {
    context.ring.world().clone().spawn("automatic restarts", context.run());
}

impl Context {
    async fn run(self) {
        let world = self.ring.world();
        let view = self.servers.view().complete().await;
        let mut schedule = Schedule::default();
        loop {
            let seen = view.revision();
            let sessions_seen = self.sessions.changes_after(u64::MAX).0;
            let found = self.read_candidates().await;
            let pause = PAUSE + PAUSE_PER_OUTAGE * u32::try_from(found.len()).unwrap_or(u32::MAX);
            let next = self.execute_due(&mut schedule, found).await;
            world.sleep(pause).await;
            let records = pin!(view.changed(&TABLES, seen));
            let sessions = pin!(self.sessions.changed(sessions_seen));
            match next {
                Some(next) => {
                    let _changed_or_due = world.timeout_at(next, select(records, sessions)).await;
                }
                None => {
                    select(records, sessions).await;
                }
            }
        }
    }

    fn is_connected(&self, node: &str) -> bool {
        self.sessions.target(node).is_some()
    }

    /// All servers with an outage, in the order of their starts.
    async fn read_candidates(&self) -> Vec<FoundServer> {
        let view = self.servers.view().complete().await;
        let keys: Vec<Key> =
            view.peek(|reader| reader.terms_under(BY_OUTAGE, "", (None, None)).map(|(_, key)| key.clone()).collect());
        let mut first_pending = BTreeMap::new();
        let mut staggers = BTreeMap::new();
        let mut found = Vec::new();
        for batch in keys.chunks(SERVERS_PER_READ) {
            view.peek(|reader| {
                for (server, revision) in batch.iter().filter_map(|key| Server::decode_entry(reader.entry(key)?).ok()) {
                    let Some(mut candidate) = self.examine(reader, &server) else { continue };
                    let first = *first_pending
                        .entry(server.project.to_string())
                        .or_insert_with_key(|project| self.find_first_pending(reader, project));
                    candidate.awaits_earlier =
                        candidate.policy.order.zip(first).is_some_and(|(own, first)| first < own);
                    let stagger =
                        *staggers.entry(candidate.node.clone()).or_insert_with_key(|node| self.stagger(reader, node));
                    found.push(FoundServer { candidate, server, revision, stagger });
                }
            });
            // Lets the process's other tasks run.
            self.ring.world().sleep(Duration::from_micros(1)).await;
        }
        // A server whose starts fail must not use up the interval of its node.
        found.sort_by_key(|it| (it.candidate.attempts, it.candidate.policy.rank(), it.server.created.sort_key()));
        found
    }

    fn examine(&self, reader: &Reader<'_>, server: &Server) -> Option<Candidate> {
        let outage = server.outage.as_deref()?;
        let step = match outage.stage {
            _ if rules::is_busy(reader, server) => NextStep::Wait,
            OutageStage::Restarted => NextStep::Forget,
            // It completes the tenant's request, so the restart policy does not apply.
            OutageStage::Down if server.state.kind() == VmState::Shelved => NextStep::Place,
            OutageStage::Down if rules::find_blocker(reader, server, &|node| self.is_connected(node)).is_some() => {
                NextStep::Wait
            }
            OutageStage::Down if server.is_down() => NextStep::Start,
            OutageStage::Down if server.state.kind() == VmState::Active && outage.desired == DesiredPower::Paused => {
                NextStep::Pause
            }
            // An administrator has reset its state.
            OutageStage::Down => NextStep::Forget,
        };
        let policy = RestartPolicy::of(&server.metadata);
        Some(Candidate {
            id: server.id,
            node: server.node.clone().unwrap_or_default(),
            step,
            policy,
            crashes: outage.crashes,
            attempts: outage.attempts,
            awaits_earlier: false,
        })
    }

    /// The lowest start order among the servers of `project` that should run, and are not known to.
    fn find_first_pending(&self, reader: &Reader<'_>, project: &str) -> Option<u16> {
        let is_pending = |server: &Server| {
            // A host that is still off has not reported the end of its guests.
            let is_unknown = server.node.as_deref().is_some_and(|node| !self.is_connected(node));
            server.node.is_some()
                && server.should_run()
                && !server.is_lost()
                && (server.is_down() || is_unknown)
                && rules::restarts(reader, server)
        };
        let pending = reader.by::<Server>(BY_START_ORDER, project).flatten().filter(|(server, _)| is_pending(server));
        pending.filter_map(|(server, _)| RestartPolicy::of(&server.metadata).order).min()
    }

    fn stagger(&self, reader: &Reader<'_>, node: &str) -> Duration {
        let id = reader.get::<Node>(node).ok().flatten().map(|(node, _)| node.id).unwrap_or_default();
        let owners = self.servers.owners.live();
        STAGGER * rendezvous::rank(OperationId::from_uuid(id), &self.own, owners.iter().map(String::as_str))
    }

    /// Returns when the next pass is due.
    async fn execute_due(&self, schedule: &mut Schedule, found: Vec<FoundServer>) -> Option<Mono> {
        let now = self.ring.world().now();
        schedule.update(found.iter().map(|it| it.candidate.clone()).collect(), now);
        if found.is_empty() {
            return None;
        }
        let interval = self
            .servers
            .view()
            .complete()
            .await
            .peek(|reader| config::source::cell_integer(reader, config::keys::RESTART_INTERVAL.spec()));
        let mut next: Option<Mono> = None;
        let mut commits = Vec::new();
        for one in found {
            let Some(due) =
                schedule.due(one.candidate.id, Duration::from_millis(interval)).map(|due| due + one.stagger)
            else {
                continue;
            };
            // Includes those that are due now, because their commits may fail.
            next = Some(next.map_or(due, |next| next.min(due)));
            if due <= now {
                if one.candidate.step == NextStep::Start {
                    schedule.record_start(&one.candidate.node, now);
                } else if one.candidate.step == NextStep::Place {
                    schedule.postpone(one.candidate.id, now);
                }
                commits.push(self.execute(one));
            }
        }
        let results: Vec<_> = stream::iter(commits).buffered(CONCURRENT_COMMITS).collect().await;
        if let Some(error) = results.into_iter().find_map(Result::err) {
            tracing::info!(%error, "cannot restart a server yet");
            self.ring.world().sleep(STAGGER).await;
        }
        next
    }

    async fn execute(
        &self,
        FoundServer { candidate, mut server, revision, .. }: FoundServer,
    ) -> Result<(), AcceptError> {
        let world = self.ring.world();
        let Some(mut outage) = server.outage.take() else { return Ok(()) };
        if candidate.step == NextStep::Forget {
            let forgotten = self.servers.view().decide(|reader, txn| {
                if reader.entry(&server.key()).is_some_and(|entry| entry.modified == revision) {
                    txn.replace(server.key(), revision, server.encode());
                }
                Ok(())
            });
            return forgotten.await.map(drop);
        }
        let action = if candidate.step == NextStep::Pause { ServerAction::Pause } else { ServerAction::Start };
        if outage.request.is_empty() || action == ServerAction::Pause {
            outage.request = format!("req-{}", world::ids::random_uuid(world));
        }
        outage.attempts = outage.attempts.saturating_add(1);
        outage.hold = None;
        let actor =
            Actor { actor_type: ActorType::Process, project_id: server.project.to_string(), ..Actor::default() };
        let origin = Origin {
            request_id: outage.request.clone(),
            action: "restart".to_owned(),
            reason: outage.cause.to_string(),
            actor: OnceLock::from(actor),
            ..Origin::default()
        };
        let cx = Cx::root(&self.ring, Some(outage.request.as_str().into()), world.now() + COMMIT_TIMEOUT)
            .about(server.id.as_uuid());
        server.outage = Some(outage);
        if candidate.step == NextStep::Place {
            let request = PlacementRequest { server, revision, is_connected: &|node| self.is_connected(node) };
            return world::origin::scope(Arc::new(origin), Box::pin(request.submit(&cx, &self.servers))).await;
        }
        let request = PowerRequest { server, revision, action };
        let begun = self.servers.decide(&cx, |reader, txn| request.begin(&cx, &self.servers, reader, txn));
        world::origin::scope(Arc::new(origin), begun).await
    }
}
