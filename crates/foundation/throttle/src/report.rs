//! The clients that this process refused or delayed, and the limits that applied.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use world::Mono;

/// Recent counts cover the current period and the previous one.
const PERIOD: Duration = Duration::from_secs(60);

/// The subjects that are tracked for each limit and period.
const SUBJECTS_MAX: usize = 64;

/// The client that a limit applied to.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Subject {
    /// A project, by id.
    Project(String),
    /// A user, by id.
    User(String),
    /// A client address.
    Address(String),
    /// A node or process of the cell.
    Peer(String),
}

impl Subject {
    /// The variant's name in lower case.
    pub fn kind(&self) -> &'static str {
        match self {
            Subject::Project(_) => "project",
            Subject::User(_) => "user",
            Subject::Address(_) => "address",
            Subject::Peer(_) => "peer",
        }
    }

    /// The id, address or name.
    pub fn name(&self) -> &str {
        let (Subject::Project(name) | Subject::User(name) | Subject::Address(name) | Subject::Peer(name)) = self;
        name
    }
}

impl fmt::Display for Subject {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{} {}", self.kind(), self.name())
    }
}

/// The effect of one limit since the process started.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Total {
    /// The limit's name.
    pub limit: &'static str,
    /// The number of refused requests.
    pub refused: u64,
    /// The number of delayed requests.
    pub delayed: u64,
    /// The sum of their delays.
    pub waited: Duration,
}

/// The effect of one limit on one subject in the last one to two minutes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LimitedSubject {
    /// The limit's name.
    pub limit: &'static str,
    /// The client.
    pub who: Subject,
    /// The number of refused requests. It may be too low if the limit affected very many subjects.
    pub refused: u64,
    /// The number of delayed requests, with the same caveat.
    pub delayed: u64,
    /// The longest delay.
    pub longest_wait: Duration,
    /// The time since the last refusal or delay.
    pub ago: Duration,
    /// The time since the first one after a quiet period.
    pub lasted: Duration,
}

/// The current use of a concurrency limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Load {
    /// The limit.
    pub limit: u64,
    /// The number of running requests.
    pub running: u64,
    /// The number of queued requests.
    pub queued: u64,
}

type Gauge = Arc<dyn Fn() -> Load + Send + Sync>;

/// A bounded record of refusals and delays. Clones share it.
#[derive(Clone, Default)]
pub struct Report {
    limits: Arc<Mutex<BTreeMap<&'static str, History>>>,
    gauges: Arc<Mutex<BTreeMap<&'static str, Gauge>>>,
}

impl fmt::Debug for Report {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_list().entries(self.totals()).finish()
    }
}

#[derive(Debug, Default)]
struct History {
    total: Total,
    period: u64,
    current: BTreeMap<Subject, Counts>,
    previous: BTreeMap<Subject, Counts>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Counts {
    refused: u64,
    delayed: u64,
    longest_wait: Duration,
    first: Mono,
    last: Mono,
    /// The rank for replacement. A new subject inherits it from the one that it replaces (the Space-Saving algorithm), so a
    /// heavy subject is retained among any number of light ones.
    weight: u64,
}

impl History {
    fn advance(&mut self, now: Mono) {
        let period = now.since(Mono::START).as_secs() / PERIOD.as_secs();
        if period > self.period {
            let ended = std::mem::take(&mut self.current);
            self.previous = if period == self.period + 1 { ended } else { BTreeMap::new() };
            self.period = period;
        }
    }

    fn count(&mut self, now: Mono, who: Subject) -> &mut Counts {
        self.advance(now);
        let mut weight = 0;
        if self.current.len() >= SUBJECTS_MAX && !self.current.contains_key(&who) {
            let lightest =
                self.current.iter().min_by_key(|(_, counts)| counts.weight).map(|(subject, _)| subject.clone());
            weight = lightest.and_then(|subject| self.current.remove(&subject)).map_or(0, |counts| counts.weight);
        }
        let first = self.previous.get(&who).map_or(now, |counts| counts.first);
        let counts = self.current.entry(who).or_insert(Counts { weight, first, ..Counts::default() });
        counts.weight += 1;
        counts.last = now;
        counts
    }
}

impl Report {
    /// Records that `limit` refused a request of `who`.
    pub fn refused(&self, now: Mono, limit: &'static str, who: Subject) {
        let mut limits = self.limits.lock();
        let history = limits.entry(limit).or_default();
        history.total.refused += 1;
        history.count(now, who).refused += 1;
    }

    /// Records that `limit` delayed a request of `who` by `wait`.
    pub fn delayed(&self, now: Mono, limit: &'static str, who: Subject, wait: Duration) {
        let mut limits = self.limits.lock();
        let history = limits.entry(limit).or_default();
        history.total.delayed += 1;
        history.total.waited = history.total.waited.saturating_add(wait);
        let counts = history.count(now, who);
        counts.delayed += 1;
        counts.longest_wait = counts.longest_wait.max(wait);
    }

    /// Registers `read`, which returns the current use of the limit `name`. It replaces an earlier one of that name.
    pub fn gauge(&self, name: &'static str, read: impl Fn() -> Load + Send + Sync + 'static) {
        self.gauges.lock().insert(name, Arc::new(read));
    }

    /// The current use of each registered limit, by name.
    pub fn loads(&self) -> Vec<(&'static str, Load)> {
        // Copied, because a gauge takes the lock of its queue.
        let gauges = self.gauges.lock().clone();
        gauges.into_iter().map(|(name, read)| (name, read())).collect()
    }

    /// The totals of each limit that has had an effect, by name.
    pub fn totals(&self) -> Vec<Total> {
        self.limits.lock().iter().map(|(&limit, history)| Total { limit, ..history.total }).collect()
    }

    /// The `most` subjects with the most refusals, then delays, in the last one to two minutes.
    pub fn recent(&self, now: Mono, most: usize) -> Vec<LimitedSubject> {
        let mut recent = BTreeMap::new();
        for (&limit, history) in self.limits.lock().iter_mut() {
            history.advance(now);
            for (who, counts) in history.previous.iter().chain(&history.current) {
                let new = || LimitedSubject {
                    limit,
                    who: who.clone(),
                    refused: 0,
                    delayed: 0,
                    longest_wait: Duration::ZERO,
                    ago: Duration::ZERO,
                    lasted: now.since(counts.first),
                };
                let entry = recent.entry((limit, who.clone())).or_insert_with(new);
                entry.refused += counts.refused;
                entry.delayed += counts.delayed;
                entry.longest_wait = entry.longest_wait.max(counts.longest_wait);
                entry.ago = now.since(counts.last);
            }
        }
        let mut recent: Vec<LimitedSubject> = recent.into_values().collect();
        recent.sort_by_key(|entry| Reverse((entry.refused, entry.delayed)));
        recent.truncate(most);
        recent
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: u64) -> Mono {
        Mono::START + Duration::from_secs(seconds)
    }

    #[test]
    fn recent_counts_expire_and_totals_remain() {
        let (report, who, wait) = (Report::default(), Subject::Project("a".into()), Duration::from_secs(2));
        report.refused(at(50), "queue", who.clone());
        report.delayed(at(70), "queue", who.clone(), wait);
        let expected = LimitedSubject {
            limit: "queue",
            who,
            refused: 1,
            delayed: 1,
            longest_wait: wait,
            ago: Duration::from_secs(5),
            lasted: Duration::from_secs(25),
        };
        assert_eq!(report.recent(at(75), 10), [expected]);
        assert_eq!(report.recent(at(180), 10), []);
        assert_eq!(report.totals(), [Total { limit: "queue", refused: 1, delayed: 1, waited: wait }]);
    }

    #[test]
    fn heavy_subject_is_found_among_thousands() {
        let (report, heavy) = (Report::default(), Subject::Peer("heavy".into()));
        for index in 0..5_000 {
            report.refused(at(1), "queue", Subject::Address(index.to_string()));
            if index >= 1_000 && index % 10 == 0 {
                report.refused(at(1), "queue", heavy.clone());
            }
        }
        let recent = report.recent(at(1), usize::MAX);
        assert_eq!(recent.len(), SUBJECTS_MAX);
        assert_eq!((&recent[0].who, recent[0].refused), (&heavy, 400));
    }
}
