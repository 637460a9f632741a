//! The invariants at every event and after a storm, and the statistics of a run.

use std::collections::{BTreeMap, BTreeSet};

use liveness::core::{ProcessKey, WatchFilter};
use names::{Change, Directory, Listing, Status};
use pki::Role;
use std::sync::Arc;

use super::client::Process;
use super::net::{MILLI, Net, SECOND};
use super::shell::Instance;
use super::{Event, I, Lab, P};

/// The maximum number of recorded complaints.
const COMPLAINTS_MAX: usize = 20;
/// Runs with more processes than this have no readers that compare everything.
const READ_MAX: usize = 2000;

/// How a process ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Ending {
    /// Only the process died; its machine is up.
    Process,
    /// With its machine.
    Machine,
    /// It left gracefully.
    Left,
}

/// A distribution of durations.
#[derive(Clone, Debug, Default)]
pub struct Distribution(Vec<u64>);

impl Distribution {
    fn add(&mut self, nanos: u64) {
        self.0.push(nanos);
    }

    /// How many there are.
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Whether there is none.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The given percentile, in milliseconds.
    pub fn percentile_ms(&self, of_hundred: usize) -> f64 {
        let mut sorted = self.0.clone();
        sorted.sort_unstable();
        let index = (sorted.len() * of_hundred).div_ceil(100).max(1) - 1;
        sorted.get(index).map_or(f64::NAN, |nanos| *nanos as f64 / MILLI as f64)
    }
}

/// Network traffic.
#[derive(Clone, Copy, Debug, Default)]
pub struct Traffic {
    /// Messages of sessions.
    pub messages: u64,
    /// Their bytes, headers and acknowledgements of packets included.
    pub bytes: u64,
    /// Keepalive packets and their replies.
    pub probes: u64,
    /// Statements between instances.
    pub statements: u64,
    /// Local checks of connections, which send nothing.
    pub looks: u64,
}

impl Traffic {
    pub(super) fn sent(&mut self, bytes: u64) {
        self.messages += 1;
        self.bytes += bytes + 2 * super::tcp::PACKET_BYTES;
    }
}

/// The result of a run.
#[derive(Clone, Debug, Default)]
pub struct Outcome {
    /// The violations.
    pub complaints: Vec<String>,
    /// Running processes that some instance reported as dead.
    pub false_dead: u64,
    /// Processes that were reachable at their session's instance, and that some instance reported as unreachable.
    pub false_unreachable: u64,
    /// The same for suspected.
    pub false_suspected: u64,
    /// Session numbers that two running processes had at the same time.
    pub contested: u64,
    /// Processes that were notified that their session was over.
    pub sessions_restarted: u64,
    /// From the end of a process to the subscribers' first notification.
    pub suspected: Distribution,
    /// To the notification that it is dead.
    pub dead: Distribution,
    /// From the end of a machine to the notification that its processes are unreachable.
    pub unreachable: Distribution,
    /// From the storm's end until full recovery, in milliseconds.
    pub healed_ms: u64,
    /// The most handshakes that one instance had in one second.
    pub handshakes_max: u64,
    /// Probes that instances began.
    pub tries: u64,
    /// Process deaths, deaths with the machine, and graceful exits.
    pub ended: [u64; 3],
    /// Times that a reader was compared with its instance.
    pub compared: u64,
    /// Late attempts that were admitted.
    pub late_admitted: u64,
    /// Events.
    pub events: u64,
    /// Network traffic.
    pub traffic: Traffic,
}

/// The ground truth, and the deviations that were found.
pub(super) struct Checks {
    outcome: Outcome,
    pub(super) traffic: Traffic,
    pub(super) tries: u64,
    pub(super) sessions_restarted: u64,
    pub(super) late_admitted: u64,
    ends: BTreeMap<String, (u64, Ending)>,
    notified: BTreeSet<(P, String, u8)>,
    /// How a session ended, as each instance reported it.
    finals: BTreeMap<(I, ProcessKey), (u64, String)>,
    last: BTreeMap<(I, ProcessKey), (String, u8)>,
    numbers: BTreeMap<(ProcessKey, u64), String>,
    handshakes: BTreeMap<(I, u64), u64>,
    readers: BTreeMap<I, Vec<(Arc<Directory>, WatchFilter)>>,
}

fn rank(status: &Status) -> u8 {
    match status {
        Status::Alive => 0,
        Status::Suspected { .. } => 1,
        Status::Unreachable { .. } => 2,
        Status::Dead { .. } => 3,
        Status::Left { .. } => 4,
    }
}

/// The process and the incarnation that a listing refers to.
fn incarnation_of(listing: &Listing) -> Option<(P, u64)> {
    let (number, incarnation) = listing.release.split_once('.')?;
    Some((number.parse().ok()?, incarnation.parse().ok()?))
}

impl Checks {
    pub(super) fn new() -> Checks {
        Checks {
            outcome: Outcome::default(),
            traffic: Traffic::default(),
            tries: 0,
            sessions_restarted: 0,
            late_admitted: 0,
            ends: BTreeMap::new(),
            notified: BTreeSet::new(),
            finals: BTreeMap::new(),
            last: BTreeMap::new(),
            numbers: BTreeMap::new(),
            handshakes: BTreeMap::new(),
            readers: BTreeMap::new(),
        }
    }

    fn complain(&mut self, now: u64, text: String) {
        if self.outcome.complaints.len() < COMPLAINTS_MAX {
            self.outcome.complaints.push(format!("{:.3} s: {text}", now as f64 / SECOND as f64));
        }
    }

    pub(super) fn ended(&mut self, tag: &str, now: u64, how: Ending) {
        self.outcome.ended[how as usize] += 1;
        self.ends.insert(tag.to_owned(), (now, how));
    }

    pub(super) fn instance_begins(&mut self, number: I) {
        self.finals.retain(|(of, _), _| *of != number);
        self.last.retain(|(of, _), _| *of != number);
    }

    pub(super) fn handshake(&mut self, instance: I, second: u64) {
        *self.handshakes.entry((instance, second)).or_default() += 1;
    }

    pub(super) fn forget_handshakes(&mut self) {
        self.handshakes.clear();
    }

    pub(super) fn admitted(&mut self, listing: &Listing, session: u64, processes: &[Process]) {
        let peer: ProcessKey = Arc::new((listing.identity.role, listing.identity.name.clone()));
        let before = self.numbers.insert((peer, session), listing.release.clone());
        let Some(before) = before.filter(|before| *before != listing.release) else { return };
        let other = Listing { release: before, ..listing.clone() };
        let is_alive =
            |(number, incarnation): (P, u64)| processes[number].running && processes[number].incarnation == incarnation;
        if incarnation_of(&other).is_some_and(is_alive) && incarnation_of(listing).is_some_and(is_alive) {
            self.outcome.contested += 1;
        }
    }

    /// An instance reports a new status of a process.
    pub(super) fn saw(
        &mut self,
        instance: I,
        processes: &[Process],
        instances: &[Instance],
        net: &Net,
        now: u64,
        listing: &Listing,
    ) {
        let key = (instance, Arc::new((listing.identity.role, listing.identity.name.clone())));
        if let Some((session, tag)) = self.finals.get(&key)
            && *session == listing.session
            && *tag == listing.release
            && !listing.status.is_final()
        {
            self.complain(
                now,
                format!("i{instance} says {} of {}, whose session was over", listing.status, listing.identity),
            );
        }
        if listing.status.is_final() {
            self.finals.insert(key.clone(), (listing.session, listing.release.clone()));
        }
        let rank = rank(&listing.status);
        let before = self.last.insert(key, (listing.release.clone(), rank));
        if rank == 0 || before.is_some_and(|(tag, before)| tag == listing.release && before == rank) {
            return;
        }
        let Some((number, incarnation)) = incarnation_of(listing) else { return };
        let process = &processes[number];
        if !process.running || process.incarnation != incarnation || !net.is_up(process.host) {
            return;
        }
        // A paused process does not serve, so it is rightly reported in the end.
        let served = process.established
            && process.paused <= now
            && instances[process.with].running
            && net.is_open(process.host, processes[process.with].host);
        match listing.status {
            Status::Dead { .. } => {
                self.outcome.false_dead += 1;
                self.complain(now, format!("i{instance} says of {}, which runs, that it is dead", listing.identity));
            }
            Status::Left { .. } if !process.leaving => {
                self.complain(now, format!("i{instance} says of {}, which runs, that it has left", listing.identity));
            }
            Status::Unreachable { .. } if served => self.outcome.false_unreachable += 1,
            Status::Suspected { .. } if served => self.outcome.false_suspected += 1,
            Status::Alive | Status::Suspected { .. } | Status::Unreachable { .. } | Status::Left { .. } => {}
        }
    }

    pub(super) fn forgotten(&mut self, instance: I, peer: &ProcessKey) {
        self.finals.remove(&(instance, Arc::clone(peer)));
        self.last.remove(&(instance, Arc::clone(peer)));
    }

    /// A subscriber received a notification.
    fn notified(&mut self, watcher: P, since: u64, listing: &Listing, now: u64) {
        // A subscriber that started later was notified at once, which would distort the measurement.
        let ended = self.ends.get(&listing.release).copied().filter(|(at, _)| *at > since);
        let Some((at, how)) = ended else { return };
        let rank = rank(&listing.status);
        let took = now - at;
        let mut first = |stage: u8| self.notified.insert((watcher, listing.release.clone(), stage));
        match how {
            Ending::Process => {
                if rank > 0 && first(1) {
                    self.outcome.suspected.add(took);
                }
                if rank == 3 && first(3) {
                    self.outcome.dead.add(took);
                }
            }
            Ending::Machine => {
                if rank >= 2 && first(2) {
                    self.outcome.unreachable.add(took);
                }
            }
            Ending::Left => {}
        }
    }
}

impl Lab {
    /// A process applies a notification about others.
    pub(super) fn take(&mut self, number: P, news: liveness::core::News) {
        let Some(directory) = &self.processes[number].directory else { return };
        for change in &news.changes {
            if let Change::Put(listing) = change {
                self.checks.notified(number, self.processes[number].began, listing, self.now);
            }
        }
        if let Err(error) = apply(directory, news) {
            self.checks.complain(self.now, format!("{error}"));
        }
    }

    /// A reader that polls rarely receives the changes that it missed, and must then match the instance.
    pub(super) fn reader(&mut self, number: I) {
        if self.processes.len() > READ_MAX {
            return;
        }
        self.queue.push(self.now + self.rng.span_nanos(10_000, 30_000_000), Event::Reader(number));
        if !self.instances[number].running {
            return;
        }
        let agents = WatchFilter::Roles(BTreeSet::from([Role::Agent]));
        let fresh = || vec![(Directory::new(), WatchFilter::All), (Directory::new(), agents)];
        let readers = self.checks.readers.entry(number).or_insert_with(fresh);
        let core = &self.instances[number].core;
        let mut wrong = Vec::new();
        for (directory, wanted) in readers {
            let news = core.news(directory.version(), wanted);
            if let Err(error) = apply(directory, news) {
                wrong.push(error.to_string());
            }
            let expected: Vec<Arc<Listing>> =
                core.all().filter(|one| wanted.has(one.identity.role, &one.roles)).cloned().collect();
            if expected != directory.all() {
                wrong.push(format!("a reader of i{number} differs from the instance"));
            }
            self.checks.outcome.compared += 1;
        }
        for text in wrong {
            self.checks.complain(self.now, text);
        }
    }

    /// The current deviations, which must be gone some time after a storm.
    pub(super) fn deviations(&self) -> Vec<String> {
        let mut wrong = Vec::new();
        for instance in self.instances.iter().filter(|instance| instance.running) {
            for process in &self.processes {
                let listing = instance.core.get(&process.peer);
                let says = listing.map_or("nothing".to_owned(), |listing| {
                    format!("{} (session {}, incarnation {})", listing.status.name(), listing.session, listing.release)
                });
                let alive = listing.is_some_and(|listing| listing.status == Status::Alive);
                let this = listing
                    .is_some_and(|listing| incarnation_of(listing) == Some((process.number, process.incarnation)));
                let is_right = if process.running { alive && this } else { !(alive && this) };
                if !is_right {
                    let runs = if process.running { "runs" } else { "has ended" };
                    let (name, incarnation) = (&process.peer.1, process.incarnation);
                    wrong.push(format!(
                        "i{} says {says} of {name} in incarnation {incarnation}, which {runs}",
                        instance.number
                    ));
                }
            }
        }
        let views = self.instances.iter().filter(|instance| instance.running).map(|instance| {
            let seen = instance.core.all().filter(|listing| !listing.status.is_final());
            let seen = seen
                .map(|one| (one.identity.to_string(), one.session, one.release.clone(), one.load, one.status.name()));
            seen.collect::<BTreeSet<_>>()
        });
        let views: Vec<_> = views.collect();
        for (number, view) in views.iter().enumerate().skip(1) {
            if let Some(differs) = view.symmetric_difference(&views[0]).next() {
                wrong.push(format!("instances do not agree (number {number}): {differs:?}"));
            }
        }
        wrong
    }

    pub(super) fn finish(mut self, healed_ms: u64, wrong: Vec<String>) -> Outcome {
        let now = self.now;
        for text in wrong {
            self.checks.complain(now, text);
        }
        self.settle();
        Outcome {
            sessions_restarted: self.checks.sessions_restarted,
            late_admitted: self.checks.late_admitted,
            tries: self.checks.tries,
            handshakes_max: self.checks.handshakes.values().copied().max().unwrap_or(0),
            events: self.queue.made(),
            traffic: self.checks.traffic,
            healed_ms,
            ..self.checks.outcome
        }
    }
}

fn apply(directory: &Directory, news: liveness::core::News) -> Result<(), names::OutOfOrder> {
    if news.whole {
        let listings = news.changes.into_iter().filter_map(|change| match change {
            Change::Put(listing) => Some(listing),
            Change::Forget(..) => None,
        });
        directory.replace(news.version, listings);
        Ok(())
    } else {
        directory.apply(news.after, news.version, news.changes)
    }
}
