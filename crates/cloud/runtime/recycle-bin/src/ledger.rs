//! The accounts and expiry times of all entries, which each view derives from the table.
//!
//! Nothing of it is stored, so a deletion writes one key, and concurrent deletions do not conflict.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;
use std::time::Duration;

use auth::ProjectId;
use store::{Derived, Entry, Index, Key, Reader, Record};
use world::Wall;

use crate::account::{Account, Rank, Usage, Victims, list_charges};
use crate::entry::{BinEntry, EntryState, GIB, Location, ReleaseReason};

const NAME: &str = "bin ledger";

/// The totals of the bin, and its entries in the orders in which they are released.
#[derive(Default)]
pub struct Ledger {
    entries: BTreeMap<Key, Summary>,
    accounts: BTreeMap<Account, Balance>,
    /// The releasable entries by the end of their retention, and by its start.
    by_expiry: BTreeSet<(u64, Key)>,
    by_start: BTreeSet<(u64, Key)>,
    removable: BTreeMap<Key, ReleaseReason>,
    pinned: u64,
}

#[derive(Default)]
struct Balance {
    usage: Usage,
    victims: Victims,
    releasing: BTreeSet<Key>,
}

/// The part of an entry that is needed to subtract it again.
struct Summary {
    project: ProjectId,
    rank: Rank,
    state: EntryState,
    is_pinned: bool,
    expires: Wall,
    retention: Duration,
    charges: Vec<(Account, u64)>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Change {
    Add,
    Subtract,
}

impl Change {
    fn apply(self, total: &mut u64, amount: u64) {
        *total = match self {
            Change::Add => total.saturating_add(amount),
            Change::Subtract => total.saturating_sub(amount),
        };
    }

    fn apply_to_set<T: Ord>(self, set: &mut BTreeSet<T>, member: T) {
        match self {
            Change::Add => set.insert(member),
            Change::Subtract => set.remove(&member),
        };
    }
}

impl Ledger {
    pub(crate) const INDEX: Index = Index::derived(NAME, BinEntry::TABLE, || Box::new(Ledger::default()));

    /// The ledger of a view. Recordings of workflow steps do not include it.
    pub fn of<'r>(reader: &'r Reader<'_>) -> &'r Ledger {
        static EMPTY: LazyLock<Ledger> = LazyLock::new(Ledger::default);
        if reader.has_index(NAME) { reader.derived::<Ledger>(NAME) } else { &EMPTY }
    }

    /// Whether the bin has no entry in any state.
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Whether `key` is that of a retained entry.
    pub fn is_retained(&self, key: &Key) -> bool {
        self.entries.get(key).is_some_and(|summary| summary.state == EntryState::Retained)
    }

    /// The totals of one account.
    pub fn usage(&self, account: &Account) -> Usage {
        self.accounts.get(account).map(|balance| balance.usage).unwrap_or_default()
    }

    /// The size of the retained disks on a node.
    pub fn retained_gib(&self, node: &str) -> u64 {
        self.usage(&Account::Location(Location::Node(node.to_owned()))).retained.div_ceil(GIB)
    }

    /// The locations that entries use.
    pub fn locations(&self) -> impl Iterator<Item = (&Location, Usage)> {
        self.accounts.iter().filter_map(|(account, balance)| {
            let Account::Location(location) = account else { return None };
            Some((location, balance.usage))
        })
    }

    /// The projects with their releasable amounts, the largest first.
    pub fn projects<'l>(&'l self, account: &Account) -> impl Iterator<Item = (&'l ProjectId, u64)> + use<'l> {
        self.find_victims(account).into_iter().flat_map(Victims::projects)
    }

    /// The releasable entries of an account, in the order of their early release.
    pub fn victims<'l>(&'l self, account: &Account) -> impl Iterator<Item = &'l Key> + use<'l> {
        self.victims_for(account, u64::MAX)
    }

    /// The first [victims](Ledger::victims) that together free `amount`.
    pub fn victims_for<'l>(&'l self, account: &Account, mut amount: u64) -> impl Iterator<Item = &'l Key> + use<'l> {
        let victims = self.find_victims(account).filter(|_| amount > 0);
        victims.into_iter().flat_map(Victims::in_order).map_while(move |(key, freed)| {
            let is_needed = amount > 0;
            amount = amount.saturating_sub(freed);
            is_needed.then_some(key)
        })
    }

    /// The entries of an account whose erase has not finished.
    pub fn releasing<'l>(&'l self, account: &Account) -> impl Iterator<Item = &'l Key> + use<'l> {
        self.accounts.get(account).into_iter().flat_map(|balance| &balance.releasing)
    }

    pub(crate) fn find_victims(&self, account: &Account) -> Option<&Victims> {
        self.accounts.get(account).map(|balance| &balance.victims)
    }

    /// The releasable entries with their expiry times, the earliest first.
    pub fn expiries(&self) -> impl Iterator<Item = (&Key, Wall)> {
        self.by_expiry.iter().map(|(expires, key)| (key, Wall::from_micros(*expires)))
    }

    /// The releasable entries whose retention starts after `time`, each with its length.
    pub fn starting_after(&self, time: Wall) -> impl Iterator<Item = (&Key, Duration)> {
        let later = self.by_start.iter().rev().take_while(move |(start, _)| *start > time.as_micros());
        later.filter_map(|(_, key)| Some((key, self.entries.get(key)?.retention)))
    }

    /// The releasing entries that no erase operation will remove.
    pub fn removable(&self) -> impl Iterator<Item = (&Key, ReleaseReason)> {
        self.removable.iter().map(|(key, reason)| (key, *reason))
    }

    /// The number of retained entries that are [pinned](BinEntry::is_pinned).
    pub fn count_pinned(&self) -> u64 {
        self.pinned
    }

    fn post(&mut self, key: &Key, summary: &Summary, change: Change) {
        let is_retained = summary.state == EntryState::Retained;
        let is_releasable = is_retained && !summary.is_pinned;
        change.apply(&mut self.pinned, u64::from(is_retained && summary.is_pinned));
        if is_releasable {
            let start = summary.expires.before(summary.retention);
            change.apply_to_set(&mut self.by_expiry, (summary.expires.as_micros(), key.clone()));
            change.apply_to_set(&mut self.by_start, (start.as_micros(), key.clone()));
        }
        for (account, amount) in &summary.charges {
            let balance = self.accounts.entry(account.clone()).or_default();
            match summary.state {
                EntryState::Retained => {
                    change.apply(&mut balance.usage.entries, 1);
                    change.apply(&mut balance.usage.retained, *amount);
                }
                EntryState::Releasing(_) => {
                    change.apply(&mut balance.usage.releasing, *amount);
                    change.apply_to_set(&mut balance.releasing, key.clone());
                }
                EntryState::Restoring => {}
            }
            if is_releasable {
                balance.victims.set(&summary.project, &summary.rank, (change == Change::Add).then_some(*amount));
            }
            if balance.usage == Usage::default() {
                self.accounts.remove(account);
            }
        }
    }
}

impl Derived for Ledger {
    fn set_entry(&mut self, key: &Key, stored: Option<&Entry>) {
        if let Some(previous) = self.entries.remove(key) {
            self.post(key, &previous, Change::Subtract);
            self.removable.remove(key);
        }
        let Some(value) = stored.and_then(Entry::record) else { return };
        // An unreadable entry is never released.
        let Ok(entry) = BinEntry::decode(value) else { return };
        if let EntryState::Releasing(reason) = entry.state
            && !entry.needs_erase()
        {
            self.removable.insert(key.clone(), reason);
        }
        let summary = Summary {
            rank: Rank::of(&entry, key.clone()),
            charges: list_charges(&entry, key.as_bytes().len() + value.len()),
            project: entry.project,
            state: entry.state,
            is_pinned: entry.is_pinned,
            expires: entry.expires,
            retention: entry.retention,
        };
        self.post(key, &summary, Change::Add);
        self.entries.insert(key.clone(), summary);
    }

    fn settle(&mut self) {}
}
