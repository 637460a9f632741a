//! Completes accepted undos: creates all items in the order of their needs, and then activates them.
//!
//! The accepting process executes a run, and another one does while that is not listed as serving. A wrong suspicion is
//! harmless, because every commit of an item requires the state of its entry.

use std::collections::{BTreeSet, VecDeque};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::select;
use futures_util::stream::{FuturesUnordered, StreamExt};
use importer::{Action, ImportError, ManifestItem, Services};
use names::Directory;
use pki::Role;
use proto::undo::state::v1::Problem;
use store::Record;
use telemetry::{Cx, Ring};
use world::origin::{self, Origin};

use crate::catalog::{Candidate, Catalog};
use crate::error::UndoError;
use crate::run::{self, UndoRun};

/// The longest wait for one item while the store is available. A creation delays all activations.
const CREATE_TIMEOUT: Duration = Duration::from_secs(120);
const ACTIVATE_TIMEOUT: Duration = Duration::from_secs(600);
/// The time for one more attempt after a timeout.
const LAST_ATTEMPT_TIMEOUT: Duration = Duration::from_secs(10);
const RETRY_PAUSE_MIN: Duration = Duration::from_millis(20);
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(2);
/// The failures that a run stores, and the length of each one's reason.
const PROBLEMS_MAX: usize = 50;
const REASON_BYTES_MAX: usize = 600;

/// Executes runs in one API process.
pub(crate) struct Executor {
    pub(crate) services: Services,
    pub(crate) ring: Arc<Ring>,
    /// The name of this process.
    pub(crate) process: String,
    pub(crate) directory: Arc<Directory>,
}

impl Executor {
    /// Starts the runs that fall to this process, for its lifetime.
    pub(crate) async fn watch(self: Arc<Self>) {
        let view = self.services.view.complete().await;
        let mut started = BTreeSet::new();
        loop {
            let revision = view.revision();
            let changes = self.directory.control_changes();
            let running = view.peek(run::list_running);
            started.retain(|id| running.iter().any(|run| run.id == *id));
            for run in running {
                if self.is_responsible(&run) && started.insert(run.id) {
                    self.services.world.spawn("undo", Arc::clone(&self).complete(run));
                }
            }
            select(pin!(view.changed(&[UndoRun::TABLE], revision)), pin!(self.directory.control_changed(changes)))
                .await;
        }
    }

    fn is_responsible(&self, run: &UndoRun) -> bool {
        let serving = self.directory.owners(Role::Api);
        run.process == self.process || (!serving.contains(&run.process) && serving.first() == Some(&self.process))
    }

    async fn complete(self: Arc<Self>, run: UndoRun) {
        let problems = loop {
            match Box::pin(self.restore(&run)).await {
                Ok(problems) => break problems,
                Err(error) => self.pause_after(&run, &error).await,
            }
        };
        // Not the requester's origin, whose commits a nearly full store refuses.
        let origin = Origin::background("end undo", "");
        while let Err(error) = origin::scope(Arc::clone(&origin), Box::pin(self.finish(&run, &problems))).await {
            self.pause_after(&run, &error).await;
        }
        let failed = problems.len();
        tracing::info!(undo = %run.id, project = %run.authority.project, items = run.total, failed, "an undo has ended");
    }

    async fn pause_after(&self, run: &UndoRun, error: &UndoError) {
        tracing::debug!(undo = %run.id, %error, "cannot continue an undo; retrying");
        self.services.world.sleep(RETRY_PAUSE_MAX).await;
    }

    async fn restore(&self, run: &UndoRun) -> Result<Vec<Problem>, UndoError> {
        let catalog = Catalog::read(&self.services.view, &run.authority).await?;
        let mut positions: Vec<usize> = (0..catalog.items.len()).collect();
        positions.retain(|position| run.items.contains(&catalog.candidates[*position].fingerprint()));
        let mut problems =
            if positions.len() < run.items.len() { self.find_lost(run, &catalog).await } else { Vec::new() };
        let mut blocked = Vec::new();
        for action in [Action::Create, Action::Activate] {
            let results = self.run_action(run, &catalog, &positions, action).await;
            for (position, result) in std::mem::take(&mut positions).into_iter().zip(results) {
                let candidate = &catalog.candidates[position];
                match result {
                    Ok(()) => positions.push(position),
                    Err(error @ ImportError::Blocked(_)) => blocked.push(to_problem(candidate, &error)),
                    Err(error) => problems.push(to_problem(candidate, &error)),
                }
            }
        }
        // Causes come first, because only the first problems are stored.
        problems.append(&mut blocked);
        Ok(problems)
    }

    /// An item whose entry is gone was either restored before an interruption, or released. This finds the latter.
    async fn find_lost(&self, run: &UndoRun, catalog: &Catalog) -> Vec<Problem> {
        let view = self.services.view.complete().await;
        let Ok(owned) = view.peek(|reader| importer::registry::list_keys(reader, &run.authority.project)) else {
            return Vec::new();
        };
        let in_bin = catalog.candidates.iter().map(|candidate| &candidate.key);
        let known: BTreeSet<String> = owned.iter().chain(in_bin).map(ToString::to_string).collect();
        let lost = run.holders.iter().filter(|key| !known.contains(*key)).filter_map(|key| key.rsplit_once(' '));
        lost.map(|(kind, id)| Problem {
            kind: kind.to_owned(),
            id: id.to_owned(),
            name: String::new(),
            reason: "it has left the recycle bin, and can no longer be restored".to_owned(),
        })
        .collect()
    }

    /// Starts each item as soon as its predecessors have ended, so that a slow node delays only its own resources.
    async fn run_action(
        &self,
        run: &UndoRun,
        catalog: &Catalog,
        positions: &[usize],
        action: Action,
    ) -> Vec<Result<(), ImportError>> {
        let mut schedule = catalog.schedule(positions);
        if action == Action::Activate {
            // A created item must not stay inactive: only its activation completes it, or returns it to the bin.
            schedule.ignore_failures();
        }
        let mut ready = VecDeque::new();
        let mut running = FuturesUnordered::new();
        loop {
            ready.extend(schedule.next_wave().unwrap_or_default());
            if ready.is_empty() && running.is_empty() {
                ready.extend(schedule.break_cycle().unwrap_or_default());
            }
            while running.len() < action.concurrency()
                && let Some(index) = ready.pop_front()
            {
                let applied = self.apply(run, &*catalog.items[positions[index]], action);
                running.push(origin::scope(run.to_origin(), async move { (index, applied.await) }));
            }
            let Some((index, result)) = running.next().await else { return schedule.finish() };
            schedule.record(index, result);
        }
    }

    async fn apply(&self, run: &UndoRun, item: &dyn ManifestItem, action: Action) -> Result<(), ImportError> {
        let Services { world, view, .. } = &self.services;
        let timeout = if action == Action::Create { CREATE_TIMEOUT } else { ACTIVATE_TIMEOUT };
        let mut deadline = world.now() + timeout;
        let mut pause = RETRY_PAUSE_MIN;
        let mut is_last_attempt = false;
        loop {
            let cx = Cx::root(&self.ring, Some(run.requester.request_id.as_str().into()), deadline);
            let attempt = item.apply(&self.services, &cx, action);
            let cause = match world.timeout_at(deadline, attempt).await {
                Ok(Err(ImportError::Unavailable(cause))) => cause,
                Ok(result) => return result,
                Err(_) => "its operation is still running".to_owned(),
            };
            if view.read(|_| ()).await.is_err() {
                deadline = world.now() + timeout;
                is_last_attempt = false;
            } else if is_last_attempt {
                let cause = cause.trim_end_matches('.');
                return Err(ImportError::Failed(format!("its restore has timed out: {cause}. Repeat the undo later")));
            } else if world.now() + pause >= deadline {
                // This process may have been paused after the item's commit. An item that counts as failed is not activated.
                is_last_attempt = true;
                deadline = world.now() + pause + LAST_ATTEMPT_TIMEOUT;
            }
            world.sleep(pause).await;
            pause = (pause * 2).min(RETRY_PAUSE_MAX);
        }
    }

    async fn finish(&self, run: &UndoRun, problems: &[Problem]) -> Result<(), UndoError> {
        let ended = UndoRun {
            items: BTreeSet::new(),
            holders: Vec::new(),
            failed: problems.len() as u64,
            problems: problems.iter().take(PROBLEMS_MAX).cloned().collect(),
            ..run.clone()
        };
        let decided = self.services.view.decide(|reader, txn| {
            let stored = reader.get::<UndoRun>(&Record::id(run))?;
            if let Some((_, revision)) = stored.filter(|(stored, _)| stored.is_running()) {
                txn.replace(ended.key(), revision, ended.encode());
            }
            Ok(())
        });
        decided.await.map(drop)
    }
}

fn to_problem(candidate: &Candidate, error: &ImportError) -> Problem {
    let mut reason = error.to_string();
    reason.truncate(reason.floor_char_boundary(REASON_BYTES_MAX));
    let Candidate { key, entry, .. } = candidate;
    Problem { kind: key.kind.to_string(), id: key.id.clone(), name: entry.name.clone(), reason }
}
