//! The scores of the weighers.

use crate::columns::{Mark, Row};

use crate::hosts::{Hosts, MAIN, hash_project, image_id};
use crate::policy::{Policy, Weigher};
use crate::request::{GroupPolicy, Request};

/// The score of each weigher for a host, in the order of [`Weigher::ALL`].
pub type Scores = [f64; Weigher::COUNT];

/// The largest gap that is scored, in servers of the requested size; larger gaps score the same.
const HOLE_MAX: u32 = 64;

/// Scores hosts for a request.
pub(crate) struct Scorer<'a> {
    hosts: &'a Hosts,
    /// The number and amount of each requested class.
    amounts: Vec<(u32, f64)>,
    /// Whether any weigher needs to know how many times the request fits.
    counts: bool,
    /// The hosts of its group's members, with 1 for soft affinity or -1 for soft anti-affinity.
    group: Option<(Vec<u32>, f64)>,
    image: Option<Mark>,
    project: u64,
}

/// A host's remaining capacity for the requested classes after placing the request.
struct Remaining {
    /// The free share of the scarcest and of the most plentiful class.
    least: f64,
    most: f64,
    /// How many times the request fitted before.
    times: f64,
}

impl<'a> Scorer<'a> {
    pub(crate) fn new(hosts: &'a Hosts, policy: &Policy, request: &Request) -> Scorer<'a> {
        let amounts = hosts.amounts(&request.resources).unwrap_or_default();
        let group = request.group.as_ref().and_then(|group| {
            let sign = match group.policy {
                GroupPolicy::SoftAffinity => 1.0,
                GroupPolicy::SoftAntiAffinity => -1.0,
                GroupPolicy::Affinity | GroupPolicy::AntiAffinity => return None,
            };
            Some((group.hosts.iter().filter_map(|name| hosts.number(name)).collect(), sign))
        });
        Scorer {
            hosts,
            amounts: amounts.0.into_iter().map(|(class, amount)| (class, amount as f64)).collect(),
            counts: policy.weight(Weigher::Holes) > 0.0,
            group,
            image: hosts.guests.image(&image_id(&request.image)),
            project: hash_project(&request.project),
        }
    }

    /// The score of a host by `policy`.
    pub(crate) fn total(&self, policy: &Policy, host: u32, row: Row) -> f64 {
        let left = self.left(host, row, self.counts);
        policy.weighers.iter().map(|(weigher, weight)| weight * self.score(*weigher, host, row, &left)).sum()
    }

    /// The score of each weigher for a host.
    pub(crate) fn scores(&self, host: u32, row: Row) -> Scores {
        let left = self.left(host, row, true);
        Weigher::ALL.map(|weigher| self.score(weigher, host, row, &left))
    }

    fn left(&self, host: u32, row: Row, counts: bool) -> Remaining {
        let mut left = Remaining { least: 1.0, most: 0.0, times: f64::from(HOLE_MAX) };
        for (class, amount) in &self.amounts {
            let (free, size) = match self.hosts.capacities.get(*class as usize) {
                Some(capacity) => {
                    (self.hosts.columns.amount(row, capacity.free), self.hosts.columns.amount(row, capacity.size))
                }
                None => {
                    let capacity = self.hosts.capacity(host, *class);
                    (capacity.free, capacity.size)
                }
            };
            let (free, size) = (free as f64, size as f64);
            let share = (free - amount) / size.max(1.0);
            left.least = left.least.min(share);
            left.most = left.most.max(share);
            if counts {
                left.times = left.times.min(free / amount);
            }
        }
        left
    }

    fn score(&self, weigher: Weigher, host: u32, row: Row, left: &Remaining) -> f64 {
        match weigher {
            Weigher::Balance => 1.0 - (left.most - left.least).max(0.0),
            Weigher::Groups => self
                .group
                .as_ref()
                .map_or(0.0, |(members, sign)| sign * members.iter().filter(|member| **member == host).count() as f64),
            Weigher::Holes => fragmentation_score(left.times),
            Weigher::Images => f64::from(u8::from(self.image.is_some_and(|image| self.hosts.columns.has(row, image)))),
            Weigher::Pack => 1.0 - left.least,
            Weigher::Spread => left.least,
            Weigher::Tenants => self.hosts.guests.share(host, self.project),
            Weigher::Traits => 1.0 - f64::from(self.hosts.host(host).traits) / f64::from(self.hosts.traits_max.max(1)),
            Weigher::Zones => self.zone(host),
        }
    }

    /// The free share of the scarcest class in a host's zone.
    fn zone(&self, host: u32) -> f64 {
        let capacities = &self.hosts.zone_capacities[self.hosts.host(host).zone as usize];
        let main = self.amounts.iter().filter(|(class, _)| (*class as usize) < MAIN.len());
        let shares = main.map(|(class, _)| {
            let (free, size) = capacities[*class as usize];
            free as f64 / (size as f64).max(1.0)
        });
        shares.fold(1.0, f64::min)
    }
}

/// How little a request fragments capacity for larger ones of its shape, if it fits `times` times on a host.
///
/// Capacity for eight also fits one server of eight times the size, two of four times the size, and so on: allocating
/// the first eighth breaks all of these. Capacity for seven has already lost the largest, and its odd unit is of no use
/// to a larger server.
fn fragmentation_score(times: f64) -> f64 {
    // From 1 to HOLE_MAX.
    let times = times.clamp(1.0, f64::from(HOLE_MAX)) as u32;
    1.0 - f64::from(times.trailing_zeros()) / f64::from(HOLE_MAX.trailing_zeros())
}

#[cfg(test)]
mod tests {
    use super::fragmentation_score;

    #[test]
    fn largest_gap_is_split_last() {
        let order = [1.0, 3.0, 7.9, 63.0, 6.0, 4.0, 8.0, 32.0, 64.0, 1000.0];
        assert!(order.is_sorted_by(|one, other| fragmentation_score(*one) >= fragmentation_score(*other)));
        assert_eq!((fragmentation_score(7.0), fragmentation_score(64.0)), (1.0, 0.0));
    }
}
