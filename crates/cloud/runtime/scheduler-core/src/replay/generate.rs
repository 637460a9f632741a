//! Generates traces from a seed, modelled on those that large clouds have published.
//!
//! Their common traits: most servers are small and are deleted within an hour, while a few per cent run for weeks and
//! use most of the resources; they arrive in deployments of several identical servers, more by day than by night; and
//! most projects have few. A handful of tables model this, sampled with integer arithmetic only.

use crate::replay::cell::Cell;
use crate::replay::rng::SeededRng;
use crate::replay::trace::{Arrival, Size, Trace};

const MINUTE: u64 = 60_000;
const HOUR: u64 = 60 * MINUTE;
const DAY: u64 = 24 * HOUR;

/// vCPU counts, each with its percentage of servers.
const VCPUS: [(u64, u64); 7] = [(1, 22), (2, 34), (4, 22), (8, 12), (16, 6), (32, 3), (64, 1)];
/// GiB of memory per vCPU, each with its percentage of servers.
const MEMORY: [(u64, u64); 3] = [(2, 35), (4, 45), (8, 20)];
/// GiB of disk per vCPU.
const DISK: u64 = 25;
/// Quantiles of lifetimes, per mille.
const LIFETIMES: [(u64, u64); 9] = [
    (0, MINUTE),
    (150, 5 * MINUTE),
    (350, 15 * MINUTE),
    (500, HOUR),
    (650, 4 * HOUR),
    (800, DAY),
    (900, 5 * DAY),
    (970, 30 * DAY),
    (1000, 100 * DAY),
];
/// Quantiles of the number of servers in a deployment.
const DEPLOYMENTS: [(u64, u64); 6] = [(0, 1), (700, 1), (850, 4), (950, 10), (990, 40), (1000, 100)];
/// Relative arrival rates by hour of the day from midnight, and by day of the week.
const HOURS: [u64; 24] = [5, 4, 4, 4, 4, 5, 6, 8, 10, 12, 12, 12, 11, 12, 12, 12, 11, 10, 9, 8, 7, 7, 6, 6];
const DAYS: [u64; 7] = [10, 10, 10, 10, 9, 6, 6];
/// Projects and images; the first have most servers.
const PROJECTS: u64 = 500;
const IMAGES: u64 = 200;

/// The parameters of a generated trace.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TraceSpec {
    /// The random seed.
    pub seed: u64,
    /// The number of arrivals, besides the servers present at the start.
    pub arrivals: u64,
    /// The duration in days.
    pub days: u64,
    /// The average demand as a percentage of the cell's vCPUs. Lifetimes are scaled to reach it.
    pub load: u64,
}

/// Generates a trace for `cell`, starting in steady state.
pub fn generate(spec: &TraceSpec, cell: &Cell) -> Trace {
    let mut rng = SeededRng::new(spec.seed, "trace");
    let span = spec.days.max(1) * DAY;
    let stretch = stretch(spec, cell, span);
    let names = (0..PROJECTS).map(|number| format!("project-{number}"));
    let names = names.chain((0..IMAGES).map(|number| format!("{number:064x}"))).collect();
    let mut trace = Trace { arrivals: Vec::new(), names };

    // The initial servers are earlier arrivals that are still running: sample all earlier arrivals to find them.
    let longest = stretched(LIFETIMES[LIFETIMES.len() - 1].1, stretch);
    let earlier = scaled(spec.arrivals, longest, span);
    let mut drawn = 0;
    while drawn < earlier {
        let (kind, count) = deployment(&mut rng);
        drawn += count;
        let age = rng.below(longest);
        for _ in 0..count {
            let lifetime = stretched(rng.from(&LIFETIMES), stretch);
            if lifetime > age {
                trace.arrivals.push(Arrival { at_ms: 0, lifetime_ms: Some(lifetime - age), ..kind });
            }
        }
    }
    let busy: Vec<u64> = (0..spec.days.max(1) * 24)
        .scan(0, |sum, hour| {
            *sum += HOURS[(hour % 24) as usize] * DAYS[(hour / 24 % 7) as usize];
            Some(*sum)
        })
        .collect();
    let mut drawn = 0;
    while drawn < spec.arrivals {
        let (kind, count) = deployment(&mut rng);
        let count = count.min(spec.arrivals - drawn);
        drawn += count;
        let moment = rng.below(busy[busy.len() - 1]);
        let at_ms = busy.partition_point(|sum| *sum <= moment) as u64 * HOUR + rng.below(HOUR);
        for _ in 0..count {
            let lifetime_ms = Some(stretched(rng.from(&LIFETIMES), stretch));
            trace.arrivals.push(Arrival { at_ms, lifetime_ms, ..kind });
        }
    }
    trace.arrivals.sort_by_key(|arrival| arrival.at_ms);
    trace
}

/// A deployment's server template, and its number of servers.
fn deployment(rng: &mut SeededRng) -> (Arrival, u64) {
    let vcpus = rng.pick(&VCPUS, |(_, weight)| *weight).0;
    let memory = rng.pick(&MEMORY, |(_, weight)| *weight).0;
    let size = Size { vcpus, memory_mib: (vcpus * memory) << 10, disk_gib: vcpus * DISK };
    // The lower a number, the more often it is drawn.
    let mut among = |all: u64| {
        let bound = rng.below(all) + 1;
        rng.below(bound)
    };
    let (project, image) = (among(PROJECTS), PROJECTS + among(IMAGES));
    let small = |number: u64| u32::try_from(number).expect("there are a few hundred");
    let kind = Arrival { at_ms: 0, lifetime_ms: None, size, project: small(project), image: small(image) };
    (kind, rng.from(&DEPLOYMENTS))
}

/// The lifetime scale factor, in thousandths, for the requested load.
fn stretch(spec: &TraceSpec, cell: &Cell, span: u64) -> u64 {
    let lifetime: u64 = LIFETIMES.windows(2).map(|two| (two[1].0 - two[0].0) * (two[0].1 + two[1].1) / 2).sum();
    let vcpus: u64 = VCPUS.iter().map(|(vcpus, weight)| vcpus * weight).sum();
    // The two averages are scaled by 1000 and by 100.
    let demand = u128::from(spec.arrivals.max(1)) * u128::from(lifetime) * u128::from(vcpus);
    let capacity = u128::from(cell.vcpus()) * u128::from(span) * u128::from(spec.load) * 1000 * 1000;
    u64::try_from(capacity / demand).unwrap_or(u64::MAX).max(1)
}

fn stretched(lifetime: u64, stretch: u64) -> u64 {
    scaled(lifetime, stretch, 1000)
}

fn scaled(number: u64, by: u64, of: u64) -> u64 {
    u64::try_from(u128::from(number) * u128::from(by) / u128::from(of)).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn trace_is_deterministic_and_has_requested_load() {
        let cell = Cell::common(200);
        let spec = TraceSpec { seed: 1, arrivals: 20_000, days: 14, load: 80 };
        let trace = generate(&spec, &cell);
        assert_eq!(trace, generate(&spec, &cell));
        assert_ne!(trace, generate(&TraceSpec { seed: 2, ..spec }, &cell));
        assert_eq!(trace.arrivals.iter().filter(|arrival| arrival.at_ms > 0).count(), 20_000);
        for day in [0, 7, 13] {
            let moment = day * DAY;
            let is_running = |arrival: &&Arrival| {
                let end = arrival.lifetime_ms.map_or(u64::MAX, |lifetime| arrival.at_ms + lifetime);
                arrival.at_ms <= moment && end > moment
            };
            let vcpus: u64 = trace.arrivals.iter().filter(is_running).map(|arrival| arrival.size.vcpus).sum();
            let load = vcpus * 100 / cell.vcpus();
            assert!((60..100).contains(&load), "{load} % on day {day}");
        }
        assert_eq!(trace.sizes().len(), VCPUS.len() * MEMORY.len());
        assert_eq!(Trace::parse(&trace.write()).unwrap().arrivals.len(), trace.arrivals.len());
    }
}
