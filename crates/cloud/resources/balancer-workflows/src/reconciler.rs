//! The task with which every coordinator starts the operations that nodes cause: failovers, placements that waited for a
//! node, and removals from nodes that have returned.
//!
//! It reads only its own view, when a load balancer, a node or its liveness has changed. The first coordinator in a load
//! balancer's rendezvous order acts at once, and each further one a little later, if that is still necessary. Without a
//! pending repair or a node that is down, the task has no timer.
//!
//! An unreachable host loses its load balancers at once. They keep serving while only the agent is down, so that counts
//! only after [`AGENT_GRACE`].

mod repair;

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use balancers::{Balancer, BalancerError, BalancerId};
use coordinator::{OperationId, rendezvous};
use dispatch::Owners;
use futures_util::future::{join_all, select};
use names::Status;
use pki::Role;
use placement::Node;
use servers::fence::Fence;
use store::{CompleteView, Reader, Record, Revision, Txn};
use telemetry::{Cx, Ring};
use world::origin::Origin;
use world::{Mono, World};

use self::repair::{Evidence, Inspector, Repair};
use crate::choice::Context;
use crate::stale::StaleInstance;
use crate::{index, operation};

/// How long an agent may be down before its node loses its load balancers.
const AGENT_GRACE: Duration = Duration::from_secs(30);
/// How long a load balancer in error waits for its own node after another one has become available.
const PATIENCE: Duration = Duration::from_secs(5);
/// The additional delay per coordinator rank.
const STAGGER: Duration = Duration::from_millis(500);
/// The pause after a scan, which bounds the cost in a busy cell.
const SCAN_PAUSE: Duration = Duration::from_millis(50);
/// The pause before a repair is repeated doubles from the first to the last.
const RETRY_FIRST: Duration = Duration::from_secs(1);
const RETRY_LAST: Duration = Duration::from_secs(60);
/// The timeout of one commit.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum concurrent commits.
const WRITES_AT_ONCE: usize = 64;
/// The tables that matter in a cell without load balancers, and in one with them.
const OWN_TABLES: &[&str] = &[Balancer::TABLE, StaleInstance::TABLE];
const ALL_TABLES: &[&str] =
    &[Balancer::TABLE, StaleInstance::TABLE, Node::TABLE, Fence::TABLE, config::source::VALUES_TABLE];

/// Runs for the lifetime of the process, which is the coordinator `own` among `owners`. `view` is complete.
pub fn start(ring: &Arc<Ring>, view: &CompleteView, context: &Context, own: &str, owners: &Owners) {
    let reconciler = Reconciler {
        world: ring.world().clone(),
        ring: Arc::clone(ring),
        view: view.clone(),
        context: context.clone(),
        own: own.to_owned(),
        owners: owners.clone(),
        evidence: Evidence::default(),
        down_since: BTreeMap::new(),
        pending: BTreeMap::new(),
    };
    ring.world().spawn("load balancer failover", reconciler.run());
}

/// A repair that is not complete.
#[derive(Clone, Copy)]
struct Pending {
    repair: Repair,
    due: Mono,
    /// The pause after the next attempt.
    pause: Duration,
}

struct Reconciler {
    world: World,
    ring: Arc<Ring>,
    view: CompleteView,
    context: Context,
    own: String,
    owners: Owners,
    evidence: Evidence,
    /// The nodes with load balancers whose agent is not alive.
    down_since: BTreeMap<String, Mono>,
    pending: BTreeMap<BalancerId, Pending>,
}

impl Reconciler {
    async fn run(mut self) {
        let view = self.view.clone();
        let mut sessions_seen = 0;
        loop {
            let directory_seen = self.context.directory.changes();
            let (seen, changed) = self.context.sessions.changes_after(sessions_seen);
            sessions_seen = seen;
            let (revision, is_used) = view.peek(|reader| {
                for (node, _) in changed.iter().filter(|(_, session)| session.is_some()) {
                    self.note_session(reader, node);
                }
                self.note_liveness(reader);
                self.scan(reader);
                let is_used = reader.range(Balancer::all()).chain(reader.range(StaleInstance::all())).next().is_some();
                (reader.revision(), is_used)
            });
            self.repair_due().await;
            let changed = self.changed(revision, sessions_seen, is_used.then_some(directory_seen));
            match self.next_timer() {
                Some(timer) => drop(self.world.timeout_at(timer, changed).await),
                None => changed.await,
            }
            self.world.sleep(SCAN_PAUSE).await;
        }
    }

    /// Waits for a change after the given ones. Without load balancers, liveness and nodes do not matter.
    async fn changed(&self, revision: Revision, sessions: u64, directory: Option<u64>) {
        let stored = pin!(self.view.changed(if directory.is_some() { ALL_TABLES } else { OWN_TABLES }, revision));
        let connected = pin!(self.context.sessions.changed(sessions));
        let listed = pin!(async {
            match directory {
                Some(seen) => self.context.directory.changed(seen).await,
                None => std::future::pending().await,
            }
        });
        select(stored, select(connected, listed)).await;
    }

    fn next_timer(&self) -> Option<Mono> {
        let in_grace = self.down_since.iter().filter(|(node, _)| !self.evidence.lost.contains(*node));
        in_grace.map(|(_, since)| *since + AGENT_GRACE).chain(self.pending.values().map(|it| it.due)).min()
    }

    /// A node that connects may have lost its log, or may no longer have the fault that caused an error.
    fn note_session(&mut self, reader: &Reader<'_>, node: &str) {
        for id in index::on_node(reader, index::PLACED, node) {
            let Ok(Some((balancer, _))) = reader.shared::<Balancer>(&id) else { continue };
            let is_applied = balancer.applied_generation == balancer.generation;
            if balancer.failure.is_some() || (is_applied && self.context.sessions.lacked_balancer(node, id)) {
                self.evidence.unconfirmed.insert(id, balancer.generation);
            }
        }
    }

    fn note_liveness(&mut self, reader: &Reader<'_>) {
        let (before, now) = (std::mem::take(&mut self.down_since), self.world.now());
        self.evidence.lost.clear();
        // An outdated directory is no evidence.
        let Some(complete_from) = self.context.directory.complete_from() else { return };
        for node in index::nodes(reader, index::PLACED) {
            let listing = self.context.directory.get(Role::Agent, node);
            let status = listing.as_ref().map(|listing| &listing.status);
            if status == Some(&Status::Alive) {
                continue;
            }
            // An agent that is not listed may still be looking for a liveness instance.
            let first = if listing.is_none() { now.max(complete_from) } else { now };
            let since = before.get(node).copied().unwrap_or(first);
            self.down_since.insert(node.to_owned(), since);
            if matches!(status, Some(Status::Unreachable { .. })) || now.since(since) >= AGENT_GRACE {
                self.evidence.lost.insert(node.to_owned());
            }
        }
    }

    /// Schedules the repairs that are new, and forgets those that are no longer needed.
    fn scan(&mut self, reader: &Reader<'_>) {
        self.evidence.unconfirmed.retain(|id, generation| {
            reader.shared::<Balancer>(id).ok().flatten().is_some_and(|(it, _)| it.generation == *generation)
        });
        let repairs = Inspector::new(reader, &self.context, &self.evidence).all();
        self.pending.retain(|id, pending| repairs.get(id) == Some(&pending.repair));
        if repairs.len() == self.pending.len() {
            return;
        }
        let (now, coordinators) = (self.world.now(), self.owners.live());
        for (id, repair) in repairs {
            let key = OperationId::from_uuid(*id.as_uuid());
            let rank = rendezvous::rank(key, &self.own, coordinators.iter().map(String::as_str));
            let delay = STAGGER.saturating_mul(rank) + if repair.is_patient { PATIENCE } else { Duration::ZERO };
            self.pending.entry(id).or_insert(Pending { repair, due: now + delay, pause: RETRY_FIRST });
        }
    }

    async fn repair_due(&mut self) {
        let (now, mut due) = (self.world.now(), Vec::new());
        for (id, pending) in self.pending.iter_mut().filter(|(_, pending)| pending.due <= now) {
            if self.view.peek(|reader| operation::is_in_progress(reader, *id, pending.repair.intent)) {
                pending.due = now + RETRY_FIRST;
            } else {
                (pending.due, pending.pause) = (now + pending.pause, (pending.pause * 2).min(RETRY_LAST));
                due.push((*id, pending.repair));
            }
        }
        for repairs in due.chunks(WRITES_AT_ONCE) {
            let mut commits = Vec::with_capacity(repairs.len());
            for (id, repair) in repairs {
                commits.push(self.begin(*id, *repair));
            }
            join_all(commits).await;
        }
    }

    /// Begins the operation of a repair, if the newest state still needs it.
    async fn begin(&self, id: BalancerId, repair: Repair) {
        let cx = Cx::root(&self.ring, None, self.world.now() + COMMIT_TIMEOUT).about(&id);
        // Another coordinator may have other sessions, or share the failed host.
        let owners = self.owners.only(&self.own);
        let decide = |reader: &Reader<'_>, txn: &mut Txn| -> Result<(), BalancerError> {
            let is_needed = Inspector::new(reader, &self.context, &self.evidence).repair(id)? == Some(repair);
            if is_needed && !operation::is_in_progress(reader, id, repair.intent) {
                operation::begin_repair(&cx, reader, txn, &owners, (id, repair.intent))?;
            }
            Ok(())
        };
        let origin = Origin::background("load balancer repair", repair.reason);
        match world::origin::scope(origin, self.view.decide_until(cx.deadline(), decide)).await {
            Ok(outcome) if outcome.revision.is_none() => {}
            Ok(_) => tracing::info!(balancer = %id, reason = repair.reason, "repairing a load balancer"),
            Err(error) => tracing::info!(balancer = %id, %error, "cannot repair a load balancer yet; retrying"),
        }
    }
}
