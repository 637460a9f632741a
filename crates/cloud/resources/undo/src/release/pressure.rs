//! Turns reports of low free space into the amount that a node or a pool may retain.
//!
//! A report lags behind the erases that it causes, so acting on it repeatedly would empty the bin. It starts a round with a
//! fixed allowance instead. Disks are thin, and free less than their size, so further rounds follow while space is short.

use std::collections::BTreeMap;
use std::time::Duration;

use node_spec::pool::{DiskShortfall, PoolSpace};
use placement::Node;
use recycle_bin::{Ledger, Location, Usage};
use store::Reader;
use world::Mono;

/// The time from an erase until a node's report includes it.
pub(super) const NODE_LAG: Duration = Duration::from_millis(500);
/// The same for a pool. Ceph updates its statistics late, so this covers the next periodic measurement.
const POOL_LAG: Duration = Duration::from_secs(15);
/// A round ends after this many lags even if erases continue, as they do in a busy cell.
const ROUND_LAGS_MAX: u32 = 4;

/// The locations that are short of space.
#[derive(Default)]
pub(super) struct Pressure {
    rounds: BTreeMap<Location, Round>,
}

#[derive(Clone, Copy)]
struct Shortfall {
    bytes: u64,
    /// Identifies the report of a node. A pool has many reporters.
    measurement: Option<u64>,
    lag: Duration,
    /// Whether writes wait for slow rounds. Each then releases twice as much as the last, to get past many empty disks.
    is_urgent: bool,
}

#[derive(Clone, Copy)]
struct Round {
    /// The bytes that the bin held at the start.
    held: u64,
    allowance: u64,
    measurement: Option<u64>,
    begun: Mono,
    /// The location's last usage, and the time of its change.
    usage: Usage,
    changed: Mono,
}

impl Pressure {
    pub(super) fn observe(&mut self, reader: &Reader<'_>, now: Mono) {
        let mut previous = std::mem::take(&mut self.rounds);
        for (location, usage) in Ledger::of(reader).locations() {
            let Some(shortfall) = find_shortfall(reader, location) else { continue };
            let last = previous.remove(location);
            let continued = last.and_then(|round| round.advance(shortfall, usage, now));
            let round = continued.unwrap_or_else(|| Round::begin(last, shortfall, usage, now));
            self.rounds.insert(location.clone(), round);
        }
    }

    /// The bytes that `location` may retain.
    pub(super) fn allowance(&self, location: &Location) -> u64 {
        self.rounds.get(location).map_or(u64::MAX, |round| round.allowance)
    }

    /// Whether a further round may release something without a change in the store.
    pub(super) fn is_pending(&self) -> bool {
        self.rounds.values().any(|round| round.usage.retained > 0)
    }
}

impl Round {
    fn begin(last: Option<Round>, shortfall: Shortfall, usage: Usage, now: Mono) -> Round {
        // Unfinished erases count towards the shortfall, so the old report of an unreachable node releases nothing more.
        let held = usage.retained.saturating_add(usage.releasing);
        let erased = last.filter(|_| shortfall.is_urgent).map_or(0, |round| round.held.saturating_sub(held));
        let allowance = held.saturating_sub(shortfall.bytes.max(erased.saturating_mul(2)));
        Round { held, allowance, measurement: shortfall.measurement, begun: now, usage, changed: now }
    }

    /// `None`: the round is over, and `shortfall` includes its effect.
    fn advance(mut self, shortfall: Shortfall, usage: Usage, now: Mono) -> Option<Round> {
        if usage != self.usage {
            self.usage = usage;
            self.changed = now;
        }
        let is_same_report = shortfall.measurement.is_some() && shortfall.measurement == self.measurement;
        let is_settling =
            now.since(self.changed) < shortfall.lag && now.since(self.begun) < shortfall.lag * ROUND_LAGS_MAX;
        (is_same_report || is_settling).then_some(self)
    }
}

fn find_shortfall(reader: &Reader<'_>, location: &Location) -> Option<Shortfall> {
    let shortfall = match location {
        Location::Node(name) => {
            let (node, _) = reader.shared::<Node>(name).ok()??;
            let report = DiskShortfall::of(&node.facts)?;
            Shortfall { bytes: report.bytes, measurement: Some(report.measured_us), lag: NODE_LAG, is_urgent: false }
        }
        Location::Pool(pool) => {
            let report = volumes::pool::find_latest_report(reader, pool)?;
            let is_urgent = report.demand_bytes > 0 || report.space.is_some_and(PoolSpace::is_full);
            Shortfall { bytes: report.shortfall_bytes(), measurement: None, lag: POOL_LAG, is_urgent }
        }
        Location::ImageStore | Location::Network(_) => return None,
    };
    (shortfall.bytes > 0).then_some(shortfall)
}
