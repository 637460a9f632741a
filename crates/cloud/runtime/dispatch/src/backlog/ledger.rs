//! How many more operations each project may start. Pure.
//!
//! A boot is *queued* from its acceptance to its first journal entry. The cell may have as many queued as its
//! coordinators have started in the last half second, and busy projects divide that number equally. So a flood is
//! accepted at the rate at which it is executed.
//!
//! A boot that cannot start, for example without a host, is not evidence of load: it stops counting as queued. Like the
//! operations that wait for nodes, it then only counts against the hard bounds.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use coordinator::OperationId;
use world::Mono;

/// The most unfinished operations at which a project may start another.
pub const PROJECT_MAX: usize = 10_000;
/// The same for the cell.
pub const CELL_MAX: usize = 50_000;
/// A project may have this many unfinished operations even in a full cell.
const GUARANTEED: usize = 64;

/// The work that may be queued, in seconds.
const QUEUED_SECONDS: f64 = 0.5;
/// The boots that may always be queued, in the cell and for each project.
const CELL_QUEUED_MIN: usize = 64;
const PROJECT_QUEUED_MIN: usize = 4;

/// A queued boot cannot start if its project has started none for this long, or has started one that is this much newer.
const STALL: Duration = Duration::from_secs(2);
/// A project's turn may also take this many rounds over all busy projects.
const STALL_ROUNDS: f64 = 4.0;

/// The period over which a project's rate of completions is averaged, in seconds.
const ENDS_SECONDS: f64 = 10.0;
const RETRY_AFTER_MAX_SECONDS: f64 = 60.0;

/// Why a create is not accepted now.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refusal {
    /// When the project is expected to have room.
    pub retry_after: Duration,
    /// The text for the tenant.
    pub message: String,
}

/// A count of events that decays exponentially. Divided by its period, it is their recent rate.
#[derive(Clone, Copy, Default)]
struct RecentCount {
    count: f64,
    latest: Mono,
}

impl RecentCount {
    fn at(self, now: Mono, period: f64) -> f64 {
        self.count * (-now.since(self.latest).as_secs_f64() / period).exp()
    }

    fn add(&mut self, now: Mono, period: f64) {
        *self = RecentCount { count: self.at(now, period) + 1.0, latest: now };
    }
}

#[derive(Default)]
struct Account {
    /// Operations in the store.
    unfinished: usize,
    /// Operations that requests in this process are about to start.
    reserved: usize,
    /// The time of acceptance of each queued boot, by its position.
    queued: BTreeMap<u64, Mono>,
    /// When a boot last started, or the queue stopped being empty.
    progressed: Mono,
    ends: RecentCount,
}

/// Sums over accounts.
#[derive(Clone, Copy, Default)]
struct Counts {
    /// Unfinished and reserved operations.
    pending: usize,
    /// Queued and reserved operations.
    queued: usize,
    /// Projects that have such operations.
    busy: usize,
}

impl Account {
    fn counts(&self) -> Counts {
        let queued = self.queued.len() + self.reserved;
        Counts { pending: self.unfinished + self.reserved, queued, busy: usize::from(queued > 0) }
    }
}

/// The unfinished operations of all projects.
#[derive(Default)]
pub(crate) struct Ledger {
    /// Each operation's project and position.
    operations: BTreeMap<OperationId, (Arc<str>, u64)>,
    /// Only projects with pending operations.
    accounts: BTreeMap<Arc<str>, Account>,
    cell: Counts,
    starts: RecentCount,
    ends: RecentCount,
    positions: u64,
}

impl Ledger {
    /// Records an operation, unless it is known. `is_paced`: it counts as queued until it has started.
    pub(crate) fn accepted(&mut self, now: Mono, id: OperationId, project: &str, is_paced: bool) {
        if self.operations.contains_key(&id) {
            return;
        }
        self.positions += 1;
        let position = self.positions;
        let project = self.update(project, |account| {
            account.unfinished += 1;
            if account.queued.is_empty() {
                account.progressed = now;
            }
            account.queued.extend(is_paced.then_some((position, now)));
        });
        self.operations.insert(id, (project, position));
    }

    /// Records a journal entry of an operation.
    pub(crate) fn started(&mut self, now: Mono, id: OperationId) {
        let Some((project, position)) = self.operations.get(&id).cloned() else { return };
        let mut was_queued = false;
        self.update(&project, |account| {
            let Some(accepted) = account.queued.remove(&position) else { return };
            (was_queued, account.progressed) = (true, now);
            while account.queued.first_key_value().is_some_and(|(_, earlier)| *earlier + STALL < accepted) {
                account.queued.pop_first();
            }
        });
        if was_queued {
            self.starts.add(now, QUEUED_SECONDS);
        }
    }

    pub(crate) fn ended(&mut self, now: Mono, id: OperationId) {
        self.started(now, id);
        let Some((project, _)) = self.operations.remove(&id) else { return };
        self.ends.add(now, ENDS_SECONDS);
        self.update(&project, |account| {
            account.unfinished -= 1;
            account.ends.add(now, ENDS_SECONDS);
        });
    }

    /// Forgets all operations. Reservations stay.
    pub(crate) fn clear_operations(&mut self) {
        self.operations.clear();
        for project in self.accounts.keys().cloned().collect::<Vec<_>>() {
            self.update(&project, |account| *account = Account { reserved: account.reserved, ..Account::default() });
        }
    }

    /// Reserves `count` operations. Returns `false` if they exceed a hard bound.
    pub(crate) fn reserve(&mut self, project: &str, count: usize) -> bool {
        let fits = count <= self.hard_room(self.counts(project));
        if fits {
            self.update(project, |account| account.reserved += count);
        }
        fits
    }

    pub(crate) fn release(&mut self, project: &str, count: usize) {
        self.update(project, |account| account.reserved -= count);
    }

    /// The cell's pending operations, and those of them that have not started.
    pub(crate) fn totals(&self) -> (usize, usize) {
        (self.cell.pending, self.cell.queued)
    }

    /// The number of operations that `project` may start now.
    pub(crate) fn room(&mut self, now: Mono, project: &str) -> usize {
        let is_stalled = |account: &Account| {
            !account.queued.is_empty() && now.since(account.progressed).as_secs_f64() > self.stall_seconds(now)
        };
        if self.accounts.get(project).is_some_and(is_stalled) {
            self.update(project, |account| account.queued.clear());
        }
        let own = self.counts(project);
        self.share(now, own).saturating_sub(own.queued).min(self.hard_room(own))
    }

    /// Explains why `project` cannot start `wanted` operations now.
    pub(crate) fn refusal(&self, now: Mono, project: &str, wanted: usize) -> Refusal {
        let own = self.counts(project);
        let excess = wanted.saturating_sub(self.hard_room(own)) as f64;
        let (seconds, cause) = if excess == 0.0 {
            let excess = (own.queued + wanted).saturating_sub(self.share(now, own)) as f64;
            let rate = self.start_rate(now) / self.cell.busy.max(1) as f64;
            // A stalled queue is refilled after each stall.
            let rate = rate.max(self.share(now, own) as f64 / self.stall_seconds(now));
            (excess / rate, "creates servers faster than the cell can start them".to_owned())
        } else if own.pending + wanted > PROJECT_MAX {
            let ends = self.accounts.get(project).map_or(0.0, |account| account.ends.at(now, ENDS_SECONDS));
            let cause = format!("has {} unfinished operations, and its limit is {PROJECT_MAX}", own.pending);
            (excess * ENDS_SECONDS / ends, cause)
        } else {
            let cause = format!("has {} unfinished operations, and the cell has reached its limit", own.pending);
            (excess * ENDS_SECONDS / self.ends.at(now, ENDS_SECONDS), cause)
        };
        let seconds = seconds.clamp(1.0, RETRY_AFTER_MAX_SECONDS).ceil() as u64;
        let message = format!("Project {project} {cause}. Nothing was changed: retry in {seconds} s.");
        Refusal { retry_after: Duration::from_secs(seconds), message }
    }

    fn counts(&self, project: &str) -> Counts {
        self.accounts.get(project).map(Account::counts).unwrap_or_default()
    }

    /// The boots that a project may have queued.
    fn share(&self, now: Mono, own: Counts) -> usize {
        let allowed = (self.starts.at(now, QUEUED_SECONDS) as usize).max(CELL_QUEUED_MIN);
        (allowed / (self.cell.busy - own.busy + 1)).max(PROJECT_QUEUED_MIN)
    }

    fn hard_room(&self, own: Counts) -> usize {
        let in_cell = CELL_MAX.saturating_sub(self.cell.pending).max(GUARANTEED.saturating_sub(own.pending));
        in_cell.min(PROJECT_MAX.saturating_sub(own.pending))
    }

    /// Boots per second.
    fn start_rate(&self, now: Mono) -> f64 {
        self.starts.at(now, QUEUED_SECONDS) / QUEUED_SECONDS
    }

    /// How long a project with queued boots may go without a start.
    fn stall_seconds(&self, now: Mono) -> f64 {
        let rate = self.start_rate(now);
        let round = if rate >= 1.0 { self.cell.busy as f64 / rate } else { 0.0 };
        STALL.as_secs_f64().max(STALL_ROUNDS * round)
    }

    /// Applies `change` to the account of `project`, and updates the sums. Returns the shared name.
    fn update(&mut self, project: &str, change: impl FnOnce(&mut Account)) -> Arc<str> {
        let name = self.accounts.get_key_value(project).map_or_else(|| project.into(), |(name, _)| Arc::clone(name));
        let account = self.accounts.entry(Arc::clone(&name)).or_default();
        let before = account.counts();
        change(account);
        let (after, cell) = (account.counts(), self.cell);
        self.cell = Counts {
            pending: cell.pending + after.pending - before.pending,
            queued: cell.queued + after.queued - before.queued,
            busy: cell.busy + after.busy - before.busy,
        };
        if after.pending == 0 {
            self.accounts.remove(project);
        }
        name
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use world::ids::uuid::Uuid;

    use super::*;

    const TICK: Duration = Duration::from_millis(10);

    /// A ledger, with the boots that have not started in their order of acceptance.
    #[derive(Default)]
    struct Cell {
        ledger: Ledger,
        now: Mono,
        accepted: u128,
        unstarted: VecDeque<OperationId>,
    }

    impl Cell {
        /// Accepts boots until the project has no room. Returns their number.
        fn flood(&mut self, project: &str) -> usize {
            let before = self.unstarted.len();
            while self.ledger.room(self.now, project) > 0 {
                self.accepted += 1;
                let id = OperationId::from_uuid(Uuid::from_u128(self.accepted));
                self.ledger.accepted(self.now, id, project, true);
                self.unstarted.push_back(id);
            }
            self.unstarted.len() - before
        }

        /// Starts `count` boots within one tick.
        fn start(&mut self, count: usize) -> Vec<OperationId> {
            self.now = self.now + TICK;
            let started: Vec<_> = self.unstarted.drain(..count.min(self.unstarted.len())).collect();
            started.iter().for_each(|id| self.ledger.started(self.now, *id));
            started
        }

        fn finish(&mut self, count: usize) {
            self.start(count).into_iter().for_each(|id| self.ledger.ended(self.now, id));
        }
    }

    #[test]
    fn flood_is_accepted_at_the_rate_of_starts() {
        for (projects, per_tick) in [(1, 2), (1, 100), (50, 10)] {
            let mut cell = Cell::default();
            for _ in 0..500 {
                (0..projects).for_each(|project| _ = cell.flood(&project.to_string()));
                cell.finish(per_tick);
            }
            let ticks_of_work = cell.unstarted.len() / per_tick;
            assert!((35..=55).contains(&ticks_of_work), "{projects} projects: {ticks_of_work}");
            assert!(cell.ledger.room(cell.now, "quiet") >= PROJECT_QUEUED_MIN);
            cell.finish(usize::MAX);
            assert!(cell.ledger.accounts.is_empty() && cell.ledger.operations.is_empty());
            assert_eq!((cell.ledger.totals(), cell.ledger.cell.busy), ((0, 0), 0));
        }
    }

    #[test]
    fn retry_after_follows_the_measured_rate() {
        let mut cell = Cell::default();
        for _ in 0..500 {
            cell.flood("busy");
            cell.finish(2);
        }
        let seconds = |wanted| cell.ledger.refusal(cell.now, "busy", wanted).retry_after.as_secs();
        assert_eq!([seconds(1), seconds(900), seconds(9000)], [1, 5, 45]);
    }

    #[test]
    fn slow_nodes_allow_a_backlog_up_to_the_hard_bounds() {
        let mut cell = Cell::default();
        let mut fill = |project: &str| {
            let round = || {
                let accepted = cell.flood(project);
                cell.start(accepted);
                (accepted > 0).then_some(accepted)
            };
            std::iter::from_fn(round).sum::<usize>()
        };
        assert_eq!(["a", "b", "c", "d", "e"].map(&mut fill), [PROJECT_MAX; 5]);
        assert_eq!(fill("late"), GUARANTEED);
        let refusal = cell.ledger.refusal(cell.now, "a", 1);
        assert!(refusal.message.contains("has 10000 unfinished operations, and its limit is 10000"), "{refusal:?}");
        assert_eq!(refusal.retry_after.as_secs(), 60);
    }

    #[test]
    fn boots_that_cannot_start_do_not_block_others() {
        let mut cell = Cell::default();
        assert_eq!([cell.flood("a"), cell.flood("a")], [CELL_QUEUED_MIN, 0]);
        cell.now = cell.now + STALL + TICK;
        assert_eq!(cell.flood("a"), CELL_QUEUED_MIN);

        // All but the newest stay stuck, while later boots start one by one.
        cell.unstarted.drain(..2 * CELL_QUEUED_MIN - 1);
        for _ in 0..5 {
            cell.now = cell.now + STALL / 2;
            cell.finish(1);
            cell.flood("a");
        }
        assert_eq!(cell.unstarted.len(), CELL_QUEUED_MIN);
    }

    #[test]
    fn reservation_counts_in_full() {
        let mut ledger = Ledger::default();
        assert!(ledger.reserve("a", PROJECT_MAX - 10));
        assert_eq!((ledger.room(Mono::START, "a"), ledger.reserve("a", 11)), (0, false));
        ledger.clear_operations();
        ledger.release("a", PROJECT_MAX - 20);
        assert_eq!(ledger.room(Mono::START, "a"), CELL_QUEUED_MIN - 10);
    }
}
