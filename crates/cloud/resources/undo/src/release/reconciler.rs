//! The task with which every coordinator releases due entries.
//!
//! It examines its own view after changes and at expiry times. The coordinator that is ranked first acts at once, and each
//! further one a little later. With an empty bin the task has no timer.

use std::sync::Arc;
use std::time::Duration;

use coordinator::{OperationId, rendezvous};
use recycle_bin::{BinEntry, Ledger};
use store::{Reader, Record, Revision};
use store_admin::space::Monitor;
use world::ids::uuid::Uuid;
use world::{CLOCK_CHECK_INTERVAL, World};

use super::Releaser;
use super::pressure::NODE_LAG;
use super::rules::{BATCH_MAX, Planner, Rule};

/// The pause after a pass. It grows with the locations that a pass visits, so that its share of the CPU does not.
const PAUSE: Duration = Duration::from_millis(100);
const PAUSE_PER_LOCATION: Duration = Duration::from_micros(500);
/// The additional delay per coordinator rank.
const STAGGER: Duration = Duration::from_millis(500);
/// The pause before a failed release is repeated.
const RETRY_PAUSE: Duration = Duration::from_secs(5);

pub(super) struct Reconciler {
    world: World,
    releaser: Releaser,
    own: String,
    store_space: Option<Arc<Monitor>>,
    planner: Planner,
    /// The view's revision at the start of the last pass.
    seen: Revision,
}

impl Reconciler {
    pub(super) fn new(releaser: Releaser, own: &str, store_space: Option<Arc<Monitor>>) -> Reconciler {
        let world = releaser.ring.world().clone();
        let planner = Planner::default();
        Reconciler { world, releaser, own: own.to_owned(), store_space, planner, seen: Revision::ZERO }
    }

    pub(super) async fn run(mut self) {
        let view = self.releaser.view.clone();
        loop {
            let revision = view.revision();
            let has_changed = std::mem::replace(&mut self.seen, revision) != revision;
            if view.peek(|reader| Ledger::of(reader).is_empty()) {
                self.planner = Planner::default();
                view.changed(&[BinEntry::TABLE], revision).await;
                continue;
            }
            if let Some(monitor) = self.store_space.as_ref().filter(|_| has_changed) {
                // Otherwise only users' writes measure, and this process may see none.
                monitor.measure().await;
            }
            self.planner.store_limit = self.store_space.as_ref().map(|monitor| monitor.assess().limit());
            let locations = view.peek(|reader| {
                self.planner.observe(reader, self.world.time(), self.world.now());
                Ledger::of(reader).locations().count()
            });
            let mut is_overfull = false;
            for rule in Rule::ALL {
                let released = self.apply(rule).await;
                is_overfull |= released == BATCH_MAX && matches!(rule, Rule::Limits | Rule::StoreSize);
            }
            // Deletions can be faster than one batch per pause, and the bin would then grow without a bound.
            if is_overfull {
                continue;
            }
            let due = self.world.now() + view.peek(|reader| self.find_wait(reader));
            self.world.sleep(PAUSE + PAUSE_PER_LOCATION * u32::try_from(locations).unwrap_or(u32::MAX)).await;
            // Any commit can fill the store.
            let _timer_or_change = self.world.timeout_at(due, view.advanced(revision)).await;
        }
    }

    /// Releases one batch, and returns its number of releases. Its commits start the next pass.
    async fn apply(&mut self, rule: Rule) -> usize {
        let view = &self.releaser.view;
        let find_due = |reader: &Reader<'_>| self.planner.find_due(reader, rule, self.world.time(), self.world.now());
        if view.peek(find_due).is_empty() {
            return 0;
        }
        let live = self.releaser.owners.live();
        let rank = rendezvous::rank(OperationId::from_uuid(Uuid::nil()), &self.own, live.iter().map(String::as_str));
        self.world.sleep(STAGGER * rank).await;
        // A release is irreversible, so a view that may be stale does not decide it.
        let Ok(due) = view.read_skipping_unreadable(find_due).await else {
            self.world.sleep(RETRY_PAUSE).await;
            return 0;
        };
        let results = self.releaser.release_all(&due).await;
        let released = results.iter().filter(|result| matches!(result, Ok(true))).count();
        for (release, result) in due.into_iter().zip(results) {
            if let Err(error) = result {
                tracing::warn!(entry = %release.key, %error, "cannot release an entry of the recycle bin; retrying");
                self.planner.postponed.insert(release.key, self.world.now() + RETRY_PAUSE);
            }
        }
        released
    }

    /// The time until an entry may become due without a commit.
    fn find_wait(&self, reader: &Reader<'_>) -> Duration {
        let postponed = &self.planner.postponed;
        let next = Ledger::of(reader).expiries().find(|(key, _)| !postponed.contains_key(*key));
        let waits = [
            next.map(|(_, expires)| self.world.time().wait_for(expires)),
            (!postponed.is_empty()).then_some(RETRY_PAUSE),
            self.planner.pressure.is_pending().then_some(NODE_LAG),
        ];
        // The clock may be set or confirmed meanwhile.
        waits.into_iter().flatten().fold(CLOCK_CHECK_INTERVAL, Duration::min)
    }
}
