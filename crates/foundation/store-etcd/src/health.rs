//! What a client knows about etcd's members: which one to ask, and whether a slow call can still be answered.
//!
//! A timeout cannot distinguish a slow etcd from a lost host. So while a call is slow, each member is probed with a
//! linearizable read, which succeeds only on a member that has a quorum. The call is given up only on evidence:
//!
//! - A member answers in a later Raft term. The call may have been forwarded to the previous leader, and etcd would
//!   report that only after its own timeout of several seconds.
//! - Another member answers, and the call's member takes twice as long, and at least [`GRACE_MIN`] longer.
//!
//! If all members are slow, or only the call is, there is no evidence and the call continues. This module is pure.

use std::time::Duration;

use world::Mono;

/// Between the end of a probe and the next one to the same member.
const PROBE_PAUSE: Duration = Duration::from_millis(100);
/// A member's probe may always take this much longer than another member's.
const GRACE_MIN: Duration = Duration::from_millis(300);
/// The initial and the maximum backoff of a failed member.
const BACKOFF_FIRST: Duration = Duration::from_millis(250);
const BACKOFF_MAX: Duration = Duration::from_secs(16);

/// The known state of all members, which are identified by index.
pub(crate) struct Health {
    members: Vec<MemberHealth>,
    /// The member that is asked first.
    preferred: usize,
    /// The highest Raft term in any response; zero before the first.
    term: u64,
}

#[derive(Clone, Copy, Default)]
struct MemberHealth {
    /// It is no voter any more. Its index stays, because calls in progress use it.
    is_retired: bool,
    backoff: Duration,
    backoff_until: Mono,
    /// When the probe in progress was sent.
    probe_sent: Option<Mono>,
    next_probe: Mono,
    /// When it last answered a probe, and in which term.
    answer: Option<(Mono, u64)>,
    /// When the first probe was sent since which it has answered nothing.
    silent_since: Option<Mono>,
    /// When it counts as unresponsive, unless it answers.
    answer_due: Option<Mono>,
}

impl MemberHealth {
    fn is_unresponsive(&self, now: Mono) -> bool {
        self.answer_due.is_some_and(|due| due <= now)
    }

    fn responded(&mut self) {
        (self.silent_since, self.answer_due) = (None, None);
    }

    fn end_backoff(&mut self) {
        (self.backoff, self.backoff_until) = (Duration::ZERO, Mono::START);
    }
}

/// A call to one member, with the state at its start.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Attempt {
    pub(crate) member: usize,
    begun: Mono,
    term: u64,
    preferred: usize,
}

/// Why an attempt is given up, and the member to ask instead.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Failover {
    pub(crate) reason: &'static str,
    pub(crate) to: usize,
}

const NEW_LEADER: &str = "the leader changed during the call";
const UNRESPONSIVE: &str = "it does not answer, and another member does";

impl Health {
    pub(crate) fn new(members: usize, preferred: usize) -> Health {
        Health { members: vec![MemberHealth::default(); members], preferred, term: 0 }
    }

    pub(crate) fn preferred(&self) -> usize {
        self.preferred
    }

    /// The members that may be asked.
    pub(crate) fn active(&self) -> Vec<usize> {
        (0..self.members.len()).filter(|index| !self.members[*index].is_retired).collect()
    }

    /// Asks only the members in `active` from now on, of `count` that were ever known.
    pub(crate) fn set_active(&mut self, count: usize, active: &[usize]) {
        let Some(first) = active.first() else { return };
        self.members.resize(count, MemberHealth::default());
        for (index, member) in self.members.iter_mut().enumerate() {
            let is_retired = !active.contains(&index);
            if member.is_retired != is_retired {
                // A replacement at the same address does not inherit the backoff.
                *member = MemberHealth { is_retired, ..MemberHealth::default() };
            }
        }
        if !active.contains(&self.preferred) {
            self.preferred = *first;
        }
    }

    /// The members in the order in which to try them.
    pub(crate) fn ranking(&self, now: Mono) -> Vec<usize> {
        let count = self.members.len();
        let mut ranking: Vec<usize> = (0..count).map(|step| (self.preferred + step) % count).collect();
        ranking.retain(|index| !self.members[*index].is_retired);
        ranking.sort_by_key(|index| {
            let member = &self.members[*index];
            (member.is_unresponsive(now), Some(member.backoff_until).filter(|until| *until > now))
        });
        ranking
    }

    pub(crate) fn begin(&self, member: usize, now: Mono) -> Attempt {
        Attempt { member, begun: now, term: self.term, preferred: self.preferred }
    }

    /// The attempt's member becomes the preferred one, unless another has been chosen meanwhile.
    pub(crate) fn succeeded(&mut self, attempt: &Attempt) {
        let member = &mut self.members[attempt.member];
        member.responded();
        member.end_backoff();
        if self.preferred == attempt.preferred {
            self.preferred = attempt.member;
        }
    }

    pub(crate) fn failed(&mut self, member: usize, now: Mono) {
        let member = &mut self.members[member];
        member.backoff = (member.backoff * 2).clamp(BACKOFF_FIRST, BACKOFF_MAX);
        member.backoff_until = now + member.backoff;
    }

    pub(crate) fn observe_term(&mut self, term: u64) {
        self.term = self.term.max(term);
    }

    /// The members to probe now. Each has one probe at a time, however many calls are slow.
    pub(crate) fn start_probes(&mut self, now: Mono) -> Vec<usize> {
        let mut due = Vec::new();
        for (index, member) in self.members.iter_mut().enumerate() {
            if !member.is_retired && member.probe_sent.is_none() && member.next_probe <= now {
                member.probe_sent = Some(now);
                member.silent_since.get_or_insert(now);
                due.push(index);
            }
        }
        due
    }

    /// A probe has ended: with the member's term, or without an answer.
    pub(crate) fn probed(&mut self, index: usize, term: Option<u64>, now: Mono) {
        let member = &mut self.members[index];
        let sent = member.probe_sent.take().unwrap_or(now);
        member.next_probe = now + PROBE_PAUSE;
        let Some(term) = term else { return };
        member.answer = Some((now, term));
        member.responded();
        self.observe_term(term);
        let due = now + (now - sent).max(GRACE_MIN);
        for other in self.members.iter_mut().filter(|other| other.silent_since.is_some_and(|since| since <= sent)) {
            other.answer_due = Some(other.answer_due.map_or(due, |earlier| earlier.min(due)));
        }
    }

    /// Whether `attempt` should be given up.
    pub(crate) fn judge(&self, attempt: &Attempt, now: Mono) -> Option<Failover> {
        // All slow calls choose the same member, and it changes only if it must.
        let witness = |term_min: u64| {
            [self.preferred, attempt.member].into_iter().chain(0..self.members.len()).find(|index| {
                let member = &self.members[*index];
                let has_answered = member.answer.is_some_and(|(at, term)| at > attempt.begun && term >= term_min);
                has_answered && !member.is_retired && !member.is_unresponsive(now)
            })
        };
        if attempt.term > 0
            && let Some(to) = witness(attempt.term + 1)
        {
            return Some(Failover { reason: NEW_LEADER, to });
        }
        let to = witness(0).filter(|_| self.members[attempt.member].is_unresponsive(now))?;
        Some(Failover { reason: UNRESPONSIVE, to })
    }

    pub(crate) fn prefer(&mut self, member: usize) {
        self.members[member].end_backoff();
        self.preferred = member;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TERM: u64 = 7;

    fn at(millis: u64) -> Mono {
        Mono::START + Duration::from_millis(millis)
    }

    /// Three members, and a call to the first that has been slow for long enough to probe them.
    fn slow_call() -> (Health, Attempt) {
        let mut health = Health::new(3, 0);
        health.observe_term(TERM);
        let attempt = health.begin(0, at(0));
        assert_eq!(health.start_probes(at(250)), [0, 1, 2]);
        (health, attempt)
    }

    #[test]
    fn call_is_given_up_as_soon_as_the_term_rises() {
        let (mut health, attempt) = slow_call();
        assert_eq!(health.judge(&attempt, at(1000)), None, "no member has a quorum yet");
        health.probed(2, Some(TERM + 1), at(1100));
        assert_eq!(health.judge(&attempt, at(1100)), Some(Failover { reason: NEW_LEADER, to: 2 }));
        health.probed(0, Some(TERM + 1), at(1110));
        assert_eq!(health.judge(&attempt, at(1110)).map(|failover| failover.to), Some(0), "its member works");

        let resent = health.begin(0, at(1200));
        health.probed(0, Some(TERM + 1), at(1500));
        assert_eq!(health.judge(&resent, at(2000)), None, "one election gives up a call once");
    }

    #[test]
    fn unresponsive_member_is_left_and_asked_last() {
        let (mut health, attempt) = slow_call();
        health.probed(1, Some(TERM), at(260));
        health.probed(2, Some(TERM), at(260));
        assert_eq!(health.judge(&attempt, at(500)), None);
        assert_eq!(health.judge(&attempt, at(560)), Some(Failover { reason: UNRESPONSIVE, to: 1 }));
        health.prefer(1);
        health.failed(1, at(600));
        assert_eq!(health.ranking(at(600)), [2, 1, 0]);
        health.probed(0, Some(TERM), at(700));
        assert_eq!(health.ranking(at(700)), [2, 0, 1], "it has recovered");
    }

    #[test]
    fn slow_etcd_or_slow_call_is_not_given_up() {
        for latencies in [[1, 1, 1], [250, 10, 10], [900, 500, 700], [700, 900, 1200]] {
            let (mut health, attempt) = slow_call();
            let mut ends = latencies.map(|latency| 250 + latency);
            for now in 250..10_000 {
                for member in (0..3).filter(|member| ends[*member] == now) {
                    health.probed(member, Some(TERM), at(now));
                }
                for member in health.start_probes(at(now)) {
                    ends[member] = now + latencies[member];
                }
                assert_eq!(health.judge(&attempt, at(now)), None, "{latencies:?} ms, at {now}");
            }
        }
    }

    #[test]
    fn probes_do_not_grow_with_the_number_of_calls() {
        let (mut health, _) = slow_call();
        assert!(health.start_probes(at(2000)).is_empty(), "each member has a probe in progress");
        health.probed(1, None, at(2000));
        assert!(health.start_probes(at(2050)).is_empty());
        assert_eq!(health.start_probes(at(2100)), [1]);
    }

    #[test]
    fn old_answers_and_the_first_term_are_no_evidence() {
        let mut health = Health::new(3, 0);
        let first = health.begin(0, at(0));
        health.start_probes(at(250));
        health.probed(1, Some(TERM), at(260));
        assert_eq!(health.judge(&first, at(260)), None);
        let later = health.begin(0, at(60_000));
        assert_eq!(health.judge(&later, at(60_250)), None, "member 1 may be gone by now");
    }

    #[test]
    fn late_success_does_not_undo_a_failover() {
        let (mut health, attempt) = slow_call();
        health.prefer(1);
        health.succeeded(&attempt);
        assert_eq!(health.preferred(), 1);
    }

    #[test]
    fn retired_member_is_neither_asked_nor_probed() {
        let mut health = Health::new(2, 0);
        health.set_active(3, &[1, 2]);
        assert_eq!(health.preferred(), 1);
        assert_eq!(health.ranking(at(0)), [1, 2]);
        assert_eq!(health.start_probes(at(0)), [1, 2]);
        health.set_active(3, &[]);
        assert_eq!(health.active(), [1, 2], "a client always has a member to ask");
    }
}
