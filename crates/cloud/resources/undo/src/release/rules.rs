//! Finds the entries that are due for release. Pure, so coordinators that see the same state choose the same entries.

use std::collections::BTreeMap;
use std::time::Duration;

use placement::provider::{DISK_GB, used_key};
use placement::{Claim, Node, Provider};
use recycle_bin::{Account, BinEntry, EntryId, GIB, Ledger, Limit, Location, ReleaseReason, Usage};
use store::{Key, Reader, Record};
use world::{Mono, TimeBounds};

use super::pressure::Pressure;

/// The most concurrent releases.
pub(super) const BATCH_MAX: usize = 64;
/// The bin shrinks when the store has reached this share of its limit. It is below the warning of `mainstay status`.
const STORE_PERCENT_MAX: u64 = 70;
/// An entry is from the future if its retention starts later than this, which exceeds the usual skew between hosts.
const CLOCK_SKEW_MAX: Duration = Duration::from_secs(60);

/// The decision to release one entry.
#[derive(Clone, Debug)]
pub(super) struct Release {
    pub(super) key: Key,
    pub(super) reason: ReleaseReason,
    /// The location that lacks space, if it is known.
    location: Option<String>,
}

impl Release {
    pub(super) fn new(key: &Key, reason: ReleaseReason) -> Release {
        Release { key: key.clone(), reason, location: None }
    }

    fn at(self, location: impl ToString) -> Release {
        Release { location: Some(location.to_string()), ..self }
    }

    /// The reason, for the audit log.
    pub(super) fn describe(&self) -> String {
        let location = self.location.as_deref().unwrap_or("its storage");
        match self.reason {
            ReleaseReason::Expired => "its retention has ended".to_owned(),
            ReleaseReason::Purged => "an operator has purged it".to_owned(),
            ReleaseReason::OverLimit => "the recycle bin has exceeded a limit".to_owned(),
            ReleaseReason::SpaceNeeded => format!("{location} is short of space"),
            ReleaseReason::AddressNeeded => "its address was allocated again".to_owned(),
            ReleaseReason::NodeRemoved => format!("{location} was removed"),
        }
    }
}

/// A cause of releases.
#[derive(Clone, Copy, Debug)]
pub(super) enum Rule {
    /// A request has taken the entry's address or space.
    Displaced,
    Expiry,
    Limits,
    Locations,
    StoreSize,
}

impl Rule {
    /// In this order, since each may make the later ones unnecessary.
    pub(super) const ALL: [Rule; 5] = [Rule::Displaced, Rule::Expiry, Rule::Limits, Rule::Locations, Rule::StoreSize];
}

/// The inputs of the rules that are not in the store. Losing them only delays a release.
#[derive(Default)]
pub(super) struct Planner {
    pub(super) pressure: Pressure,
    /// The size limit of the store.
    pub(super) store_limit: Option<u64>,
    /// The end of the pause of each entry whose release has failed, so that it does not block the others.
    pub(super) postponed: BTreeMap<Key, Mono>,
    /// Entries that were stamped by a clock that was ahead expire after their whole retention in monotonic time.
    from_future: BTreeMap<Key, Mono>,
}

impl Planner {
    /// Notes the state at the start of a pass.
    pub(super) fn observe(&mut self, reader: &Reader<'_>, time: TimeBounds, now: Mono) {
        self.pressure.observe(reader, now);
        self.postponed.retain(|_, until| *until > now);
        self.from_future.retain(|key, _| reader.entry(key).is_some());
        for (key, retention) in Ledger::of(reader).starting_after(time.latest() + CLOCK_SKEW_MAX) {
            self.from_future.entry(key.clone()).or_insert(now + retention);
        }
    }

    /// The next batch that `rule` releases.
    pub(super) fn find_due(&self, reader: &Reader<'_>, rule: Rule, time: TimeBounds, now: Mono) -> Vec<Release> {
        let ledger = Ledger::of(reader);
        match rule {
            Rule::Displaced => self.take_batch(ledger.removable().map(|(key, reason)| Release::new(key, reason))),
            Rule::Expiry => {
                let expired = ledger.expiries().take_while(|(_, expires)| time.has_surely_passed(*expires));
                let outlived = self.from_future.iter().filter(|(_, due)| **due <= now).map(|(key, _)| key);
                let keys = expired.map(|(key, _)| key).chain(outlived.filter(|key| ledger.is_retained(key)));
                self.take_batch(keys.map(|key| Release::new(key, ReleaseReason::Expired)))
            }
            Rule::Limits => {
                let limits = Limit::read_all(reader);
                let keys = limits.iter().flat_map(|limit| ledger.victims_for(&limit.account, limit.excess(ledger)));
                self.take_batch(keys.map(|key| Release::new(key, ReleaseReason::OverLimit)))
            }
            Rule::Locations => self.take_batch(ledger.locations().flat_map(|(location, usage)| {
                let (excess, reason) = self.find_excess(reader, location, usage);
                let keys = ledger.victims_for(&Account::Location(location.clone()), excess);
                keys.map(move |key| Release::new(key, reason).at(location))
            })),
            Rule::StoreSize => {
                let size = reader.tally().map_or(0, |tally| store_admin::space::size_of(tally.total()));
                let size = size.saturating_sub(ledger.usage(&Account::Store).releasing);
                let excess = self.store_limit.map_or(0, |limit| size.saturating_sub(limit / 100 * STORE_PERCENT_MAX));
                let keys = ledger.victims_for(&Account::Store, excess);
                self.take_batch(keys.map(|key| Release::new(key, ReleaseReason::SpaceNeeded).at("the cell's store")))
            }
        }
    }

    fn take_batch(&self, due: impl Iterator<Item = Release>) -> Vec<Release> {
        due.filter(|release| !self.postponed.contains_key(&release.key)).take(BATCH_MAX).collect()
    }

    /// The bytes that must leave a location.
    fn find_excess(&self, reader: &Reader<'_>, location: &Location, usage: Usage) -> (u64, ReleaseReason) {
        let mut allowed = self.pressure.allowance(location);
        if let Location::Node(name) = location {
            match reader.shared::<Node>(name) {
                Ok(Some((node, _))) if !node.is_retired() => {
                    if let Some(unclaimed) = find_unclaimed_bytes(reader, &node).filter(|it| *it < usage.retained) {
                        allowed = allowed.min(unclaimed.saturating_add(sum_still_claimed(reader, location)));
                    }
                }
                Ok(_) => return (usage.retained, ReleaseReason::NodeRemoved),
                // An unreadable node is not an absent one.
                Err(_) => {}
            }
        }
        (usage.retained.saturating_sub(allowed), ReleaseReason::SpaceNeeded)
    }
}

/// The part of a node's disk capacity that no server, volume or reservation has claimed.
fn find_unclaimed_bytes(reader: &Reader<'_>, node: &Node) -> Option<u64> {
    let (provider, _) = reader.shared::<Provider>(&node.provider).ok()??;
    let capacity = provider.inventories.get(DISK_GB)?.capacity();
    Some(capacity.saturating_sub(reader.counter(&used_key(node.provider, DISK_GB))).saturating_mul(GIB))
}

/// The bytes of the entries whose deletion has not released its claim yet. Counting them twice would make each deletion on a
/// full node final.
fn sum_still_claimed(reader: &Reader<'_>, location: &Location) -> u64 {
    let ledger = Ledger::of(reader);
    let account = Account::Location(location.clone());
    // Without the releasing entries, a release would not reduce the excess, and all others would follow it.
    let claimed = ledger.victims(&account).chain(ledger.releasing(&account)).filter_map(|key| {
        let id = EntryId::from_key(key)?;
        reader.entry(&Claim::key_of_text(&id.resource))?;
        Some(reader.get::<BinEntry>(&id).ok()??.0.holdings)
    });
    claimed.flatten().filter(|holding| holding.location == *location).map(|holding| holding.amount).sum()
}
