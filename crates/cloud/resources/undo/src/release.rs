//! Makes deletions final: at their expiry, when their space is needed, or when an operator purges them.
//!
//! One commit releases one entry. If the entry has disks, that commit begins their erase operation, which removes the entry
//! once the node has confirmed. Other entries are removed at once, and the image service then collects their blobs.
//!
//! - [`rules`]: the entries that are due. [`pressure`]: the reaction to reports of free space.
//! - [`reconciler`]: the task of each coordinator.
//!
//! Out of scope: the choice of victims for floating IPs and image uploads, which the allocating request makes.

mod pressure;
mod reconciler;
mod rules;
#[cfg(test)]
mod tests;

use std::sync::{Arc, OnceLock};

use dispatch::{NoCoordinator, Owners};
use futures_util::future::join_all;
use recycle_bin::{Account, BinEntry, EntryId, EntryKind, EntryState, Ledger, ReleaseReason, StateError};
use store::{CompleteView, DECIDE_TIMEOUT, DecideError, DecodeError, Reader, Record, Txn};
use store_admin::space::Monitor;
use telemetry::metrics::{Counter, Metrics, table};
use telemetry::{Cx, Ring};
use world::origin::{self, Actor, ActorType, Origin};

use self::reconciler::Reconciler;
use self::rules::{BATCH_MAX, Release};

/// An entry could not be released. Repeating the release is safe.
#[derive(Debug, thiserror::Error)]
pub enum ReleaseError {
    /// The store has not confirmed the commit.
    #[error(transparent)]
    Store(#[from] DecideError),
    /// The entry cannot be read.
    #[error(transparent)]
    Damaged(#[from] DecodeError),
    /// Its erase operation has no coordinator.
    #[error(transparent)]
    NoCoordinator(#[from] NoCoordinator),
    /// Its state forbids a release.
    #[error(transparent)]
    State(#[from] StateError),
}

/// Releases entries of the recycle bin.
#[derive(Clone)]
pub struct Releaser {
    ring: Arc<Ring>,
    view: CompleteView,
    owners: Owners,
    metrics: Metrics,
    releases: Counter,
}

impl Releaser {
    /// Releases the entries of `view`, and assigns their erase operations to `owners`.
    pub fn new(ring: &Arc<Ring>, view: &CompleteView, owners: &Owners, metrics: &Metrics) -> Releaser {
        Releaser {
            ring: Arc::clone(ring),
            view: view.clone(),
            owners: owners.clone(),
            metrics: metrics.clone(),
            releases: metrics.counter(&table::BIN_RELEASES),
        }
    }

    /// Releases due entries and publishes the bin's metrics for the lifetime of the process, which is the coordinator
    /// `own`. `store_space` knows the store's size limit, if there is one.
    pub fn start(&self, own: &str, store_space: Option<Arc<Monitor>>) {
        let view = self.view.clone();
        self.metrics.read(&table::BIN_ENTRIES, move || {
            vec![(Vec::new(), view.peek(|reader| Ledger::of(reader).usage(&Account::Store)).entries as f64)]
        });
        let view = self.view.clone();
        self.metrics.read(&table::BIN_BYTES, move || {
            let data = view.peek(|reader| Ledger::of(reader).usage(&Account::Data));
            let states = [("retained", data.retained), ("releasing", data.releasing)];
            states.map(|(state, bytes)| (vec![state.to_owned()], bytes as f64)).to_vec()
        });
        self.ring.world().spawn("recycle bin", Reconciler::new(self.clone(), own, store_space).run());
    }

    /// Releases `entries` for the operator of the running task, and returns how many it released. It skips those that
    /// are gone, or are being restored or erased.
    pub async fn purge(&self, entries: &[EntryId]) -> Result<usize, ReleaseError> {
        let mut count = 0;
        for batch in entries.chunks(BATCH_MAX) {
            let releases = batch.iter().map(|id| Release::new(&BinEntry::key_of(id), ReleaseReason::Purged));
            for result in self.release_all(&releases.collect::<Vec<_>>()).await {
                count += usize::from(result?);
            }
        }
        Ok(count)
    }

    async fn release_all(&self, releases: &[Release]) -> Vec<Result<bool, ReleaseError>> {
        join_all(releases.iter().map(|release| self.release(release))).await
    }

    /// Returns whether this call has released the entry.
    async fn release(&self, release: &Release) -> Result<bool, ReleaseError> {
        let origin = self.build_origin(release);
        let deadline = self.ring.world().now() + DECIDE_TIMEOUT;
        let cx = Cx::root(&self.ring, Some(origin.request_id.as_str().into()), deadline);
        let decided = self.view.decide(|reader, txn| self.decide(&cx, reader, txn, release));
        let Some(entry) = origin::scope(origin, decided).await?.value else { return Ok(false) };
        self.releases.count(&[release.reason.as_str()]);
        if release.reason != ReleaseReason::Expired {
            tracing::warn!(
                project = %entry.project, kind = entry.id.kind.as_str(), id = entry.id.resource,
                bytes = entry.data_bytes(), reason = release.reason.as_str(), cause = release.describe(),
                "a deleted resource is released from the recycle bin early, and can no longer be restored"
            );
        }
        Ok(true)
    }

    fn decide(
        &self,
        cx: &Cx,
        reader: &Reader<'_>,
        txn: &mut Txn,
        release: &Release,
    ) -> Result<Option<BinEntry>, ReleaseError> {
        let Some(stored) = reader.entry(&release.key) else { return Ok(None) };
        let (mut entry, revision) = BinEntry::decode_entry(stored)?;
        if planted::is(planted::Bug::ReleasesDuringRestore) && entry.state == EntryState::Restoring {
            entry.state = EntryState::Retained;
        }
        match (entry.state, entry.needs_erase()) {
            (EntryState::Restoring, _) | (EntryState::Releasing(_), true) => return Ok(None),
            (EntryState::Retained | EntryState::Releasing(_), false) => recycle_bin::remove(txn, &entry, revision),
            (EntryState::Retained, true) => {
                recycle_bin::begin_release(txn, &entry, revision, release.reason)?;
                if entry.id.kind == EntryKind::Server {
                    servers::recycle::begin_erase(cx, reader, &self.owners, txn, &entry)?;
                } else {
                    volumes::deleted::begin_erase(cx, reader, &self.owners, txn, &entry)?;
                }
            }
        }
        Ok(Some(entry))
    }

    /// The actor has no project, so that erase operations do not count against the tenant's unfinished operations.
    fn build_origin(&self, release: &Release) -> Arc<Origin> {
        let request = origin::current().unwrap_or_default();
        let process = || Actor { actor_type: ActorType::Process, ..Actor::default() };
        let request_id = match request.request_id.as_str() {
            "" => format!("req-{}", world::ids::random_uuid(self.ring.world())),
            id => id.to_owned(),
        };
        // A subject asks for an audit log entry. A routine expiry has one only if it erases disks.
        let is_early = release.reason != ReleaseReason::Expired;
        Arc::new(Origin {
            request_id,
            action: audit_log::BIN_RELEASE.to_owned(),
            reason: release.describe(),
            client: request.client,
            actor: OnceLock::from(request.actor.get().cloned().unwrap_or_else(process)),
            digest: request.digest.clone(),
            subject: if is_early { OnceLock::from(release.key.to_string()) } else { OnceLock::new() },
            ..Origin::default()
        })
    }
}
