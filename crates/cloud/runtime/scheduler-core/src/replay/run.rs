//! Replays a trace on a cell, as fast as decisions can be made.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};

use crate::{Amounts, Choice, HostAllocation, HostNo, Hosts, Id, Policy, Request, Server, Weigher, decide};

use crate::replay::cell::Cell;
use crate::replay::trace::{Arrival, Size, Trace};

/// The number of samples, besides the final one.
const SAMPLES: u64 = 240;
/// The number of sizes registered as shapes in advance.
const SHAPES_MAX: usize = 64;

/// The result of a replay.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Outcome {
    /// The number of servers that arrived.
    pub arrived: u64,
    /// The number rejected for lack of capacity.
    pub refused: u64,
    /// Requested vCPUs, and rejected vCPUs.
    pub vcpus: (u64, u64),
    /// The same counts by size.
    pub sizes: BTreeMap<Size, (u64, u64)>,
    /// Periodic samples of the cell's state.
    pub samples: Vec<Sample>,
    /// The size that [`Sample::large`] refers to.
    pub large: Size,
    /// The sorted latencies of all decisions, in nanoseconds: the only nondeterministic result.
    pub took_ns: Vec<u64>,
}

/// The cell's state at one time.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Sample {
    /// When, in milliseconds from the beginning.
    pub at_ms: u64,
    /// The share of vCPUs in use, from 0 to 1.
    pub vcpus: f64,
    /// The same for memory.
    pub memory: f64,
    /// The share of hosts with any server.
    pub hosts: f64,
    /// How many more large servers would have fitted.
    pub large: u64,
    /// The share of free vCPUs that no large server could have used: fragmentation.
    pub fragmented: f64,
    /// The share of the vCPUs requested so far that was rejected.
    pub refused: f64,
}

impl Outcome {
    /// The mean of `of` over all samples except the first two, during which the cell fills.
    pub fn mean(&self, of: impl Fn(&Sample) -> f64) -> f64 {
        let samples = &self.samples[self.samples.len().min(2)..];
        samples.iter().map(of).sum::<f64>() / (samples.len().max(1)) as f64
    }

    /// The `per_mille` quantile of decision latency, in nanoseconds.
    pub fn latency_ns(&self, per_mille: usize) -> u64 {
        let last = self.took_ns.len().saturating_sub(1);
        self.took_ns.get((self.took_ns.len() * per_mille / 1000).min(last)).copied().unwrap_or_default()
    }
}

/// Chooses a host: a policy, or another algorithm under test.
pub trait Choose {
    /// The best host for `request`, if there is one.
    fn choose(&mut self, hosts: &Hosts, request: &Request) -> Option<HostNo>;

    /// Whether it needs to know which servers are on which host.
    fn needs_servers(&self) -> bool {
        true
    }
}

impl Choose for Policy {
    fn choose(&mut self, hosts: &Hosts, request: &Request) -> Option<HostNo> {
        decide(hosts, self, request).choices.first().map(|choice: &Choice| choice.number)
    }

    fn needs_servers(&self) -> bool {
        self.weight(Weigher::Images) > 0.0 || self.weight(Weigher::Tenants) > 0.0
    }
}

/// The precomputed request for a size.
struct PreparedRequest {
    amounts: Amounts,
    request: Request,
}

/// Replays `trace` on `cell`; `now_ns` is any clock, and affects only [`Outcome::took_ns`].
pub fn run(trace: &Trace, cell: &Cell, chooser: &mut dyn Choose, now_ns: &dyn Fn() -> u64) -> Outcome {
    let mut hosts = cell.hosts();
    let sizes = trace.sizes();
    let mut kinds: Vec<(Size, u64)> = sizes.iter().map(|(size, count)| (*size, *count)).collect();
    kinds.sort_by_key(|(_, count)| Reverse(*count));
    for (size, _) in kinds.iter().take(SHAPES_MAX) {
        let amounts = amounts(&hosts, *size);
        hosts.add_shape(&amounts);
    }
    let mut outcome = Outcome { large: large(&sizes, trace.arrivals.len() as u64), ..Outcome::default() };
    let mut known: BTreeMap<Size, PreparedRequest> = sizes
        .keys()
        .map(|size| (*size, PreparedRequest { amounts: amounts(&hosts, *size), request: request(*size) }))
        .collect();
    let mut play = ReplayState {
        large: amounts(&hosts, outcome.large),
        hosts,
        tracks_servers: chooser.needs_servers(),
        ends: BinaryHeap::new(),
        running: BTreeMap::new(),
        used: (0, 0),
        all: (cell.vcpus(), cell.0.iter().map(|kind| kind.count * kind.memory_mib).sum()),
    };
    let every = (trace.span_ms() / SAMPLES).max(1);
    let mut next = every;
    for (number, arrival) in (0..).zip(&trace.arrivals) {
        while next <= arrival.at_ms {
            play.end_until(next);
            outcome.samples.push(play.sample(next, &outcome));
            next += every;
        }
        play.end_until(arrival.at_ms);
        let Some(PreparedRequest { amounts, request }) = known.get_mut(&arrival.size) else { continue };
        request.subject = number;
        if play.tracks_servers {
            request.project.clone_from(&trace.names[arrival.project as usize]);
            request.image.clone_from(&trace.names[arrival.image as usize]);
        }
        let begun = now_ns();
        let chosen = chooser.choose(&play.hosts, request);
        outcome.took_ns.push(now_ns().saturating_sub(begun));
        let taken = chosen.and_then(|host| Some((host, play.hosts.allocate(host, amounts)?)));
        let count = outcome.sizes.entry(arrival.size).or_default();
        (count.0, outcome.arrived, outcome.vcpus.0) =
            (count.0 + 1, outcome.arrived + 1, outcome.vcpus.0 + arrival.size.vcpus);
        match taken {
            Some((host, taken)) => play.begin(number, arrival, host, taken, request),
            None => {
                (count.1, outcome.refused, outcome.vcpus.1) =
                    (count.1 + 1, outcome.refused + 1, outcome.vcpus.1 + arrival.size.vcpus);
            }
        }
    }
    outcome.samples.push(play.sample(trace.span_ms(), &outcome));
    outcome.took_ns.sort_unstable();
    outcome
}

/// A cell during a replay.
struct ReplayState {
    hosts: Hosts,
    large: Amounts,
    /// Whether the table tracks servers, and not only their allocations.
    tracks_servers: bool,
    /// Pending deletions, earliest first.
    ends: BinaryHeap<Reverse<(u64, u64)>>,
    running: BTreeMap<u64, (Size, HostAllocation)>,
    /// vCPUs and MiB.
    used: (u64, u64),
    all: (u64, u64),
}

fn id(number: u64) -> Id {
    let mut id = Id::default();
    id[8..].copy_from_slice(&number.to_be_bytes());
    id
}

impl ReplayState {
    fn begin(&mut self, number: u64, arrival: &Arrival, host: HostNo, taken: HostAllocation, request: &Request) {
        if let Some(lifetime) = arrival.lifetime_ms {
            self.ends.push(Reverse((arrival.at_ms.saturating_add(lifetime), number)));
        }
        self.used = (self.used.0 + arrival.size.vcpus, self.used.1 + arrival.size.memory_mib);
        self.running.insert(number, (arrival.size, taken));
        if self.tracks_servers {
            let (node, project, image) = (self.hosts.name(host).to_string(), &request.project, &request.image);
            let server = Server { node, project: project.clone(), image: image.clone() };
            self.hosts.change(|changes| changes.server(id(number), Some(&server)));
        }
    }

    fn end_until(&mut self, moment: u64) {
        while let Some(Reverse((end, number))) = self.ends.peek().copied().filter(|Reverse((end, _))| *end <= moment) {
            debug_assert!(end <= moment, "the next to end is the first");
            self.ends.pop();
            let Some((size, taken)) = self.running.remove(&number) else { continue };
            self.hosts.release(&taken);
            self.used = (self.used.0 - size.vcpus, self.used.1 - size.memory_mib);
            if self.tracks_servers {
                self.hosts.change(|changes| changes.server(id(number), None));
            }
        }
    }

    fn sample(&self, at_ms: u64, outcome: &Outcome) -> Sample {
        let share = |part: u64, of: u64| part as f64 / of.max(1) as f64;
        let large = self.hosts.iter().map(|host| self.hosts.times(host, &self.large)).sum::<u64>();
        let in_use = self.hosts.iter().filter(|host| self.hosts.is_in_use(*host)).count() as u64;
        let free = self.all.0 - self.used.0;
        Sample {
            at_ms,
            vcpus: share(self.used.0, self.all.0),
            memory: share(self.used.1, self.all.1),
            hosts: share(in_use, self.hosts.len() as u64),
            large,
            fragmented: 1.0 - share(large * outcome.large.vcpus, free).min(1.0),
            refused: share(outcome.vcpus.1, outcome.vcpus.0),
        }
    }
}

fn resources(size: Size) -> BTreeMap<String, u64> {
    let all = [("VCPU", size.vcpus), ("MEMORY_MB", size.memory_mib), ("DISK_GB", size.disk_gib)];
    all.into_iter().map(|(class, amount)| (class.to_owned(), amount)).collect()
}

fn amounts(hosts: &Hosts, size: Size) -> Amounts {
    hosts.amounts(&resources(size)).unwrap_or_default()
}

fn request(size: Size) -> Request {
    Request { resources: resources(size), limit: 1, ..Request::default() }
}

/// The largest size that is not rare.
fn large(sizes: &BTreeMap<Size, u64>, all: u64) -> Size {
    let common = sizes.iter().rev().find(|(_, count)| **count * 1000 >= all);
    common.map(|(size, _)| *size).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::replay::generate::{TraceSpec, generate};

    #[test]
    fn runs_are_deterministic_and_policies_differ() {
        let cell = Cell::common(100);
        let spec = TraceSpec { seed: 3, arrivals: 20_000, days: 10, load: 95 };
        let trace = generate(&spec, &cell);
        let play = |weighers: &[(Weigher, f64)]| {
            let outcome = run(&trace, &cell, &mut Policy::weighing(weighers), &|| 0);
            assert_eq!(outcome, run(&trace, &cell, &mut Policy::weighing(weighers), &|| 0));
            assert_eq!(outcome.arrived, trace.arrivals.len() as u64);
            assert!(
                outcome
                    .samples
                    .iter()
                    .all(|sample| sample.vcpus <= 1.0 && sample.memory <= 1.0 && sample.fragmented >= 0.0)
            );
            outcome
        };
        let (spread, pack) = (play(&[(Weigher::Spread, 1.0)]), play(&[(Weigher::Pack, 1.0)]));
        assert!(spread.refused > 0 && pack.vcpus.1 < spread.vcpus.1, "{:?} {:?}", spread.vcpus, pack.vcpus);
        assert!(pack.mean(|sample| sample.fragmented) < spread.mean(|sample| sample.fragmented));
    }
}
