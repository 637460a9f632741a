//! Tests of one instance's decisions, and that several instances converge.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use names::{Cause, Change, DeathEvidence, Directory, Listing, Status, Version};
use pki::{Identity, Role};
use proptest::prelude::*;
use world::{Mono, Wall};

use super::{
    Admission, Core, Effect, Lock, Now, ProbeResult, ProcessKey, Refusal, Report, SessionRequest, Settings, Statement,
    StatementBatch, WatchFilter,
};

const SECOND: Duration = Duration::from_secs(1);

/// An instance under test, and its clock.
struct Bench {
    core: Core,
    now: Duration,
}

/// One incarnation of a process.
#[derive(Clone)]
struct Incarnation {
    name: &'static str,
    lock: u8,
    session: u64,
    attempt: u64,
}

impl Incarnation {
    fn new(name: &'static str, lock: u8) -> Incarnation {
        Incarnation { name, lock, session: 0, attempt: 1 }
    }

    fn lock(&self) -> Lock {
        [self.lock; 32]
    }

    fn key(&self) -> ProcessKey {
        Arc::new((Role::Agent, self.name.to_owned()))
    }

    fn listing(&self) -> Listing {
        Listing {
            session: self.session,
            machine: format!("machine of {}", self.name),
            release: "1".into(),
            ..Listing::new(
                Identity { cell: "c".into(), role: Role::Agent, name: self.name.into() },
                [Role::Agent],
                format!("{}:1", self.name),
            )
        }
    }

    fn request(&self) -> SessionRequest {
        let (lock, session, attempt) = (self.lock(), self.session, self.attempt);
        SessionRequest { listing: self.listing(), lock, session, attempt, change: attempt << 32 }
    }

    /// An instance's statement about it.
    fn statement(&self, status: Status) -> Statement {
        let listing = Arc::new(Listing { status, ..self.listing() });
        Statement { listing, lock: self.lock(), attempt: self.attempt, change: self.attempt << 32 }
    }
}

impl Bench {
    fn new(name: &str) -> Bench {
        Bench { core: Core::new(name.to_owned(), 7, Settings::default()), now: SECOND }
    }

    fn clocks(&self) -> Now {
        let nanos = u64::try_from(self.now.as_nanos()).unwrap();
        Now { mono: Mono::from_nanos(nanos), wall: Wall::from_micros(nanos / 1000) }
    }

    fn open_session(&mut self, incarnation: &Incarnation) -> Result<Admission, Refusal> {
        self.core.open_session(self.clocks(), &incarnation.request())
    }

    fn broken(&mut self, incarnation: &Incarnation) {
        self.core.broken(self.clocks(), &incarnation.key(), incarnation.attempt);
    }

    /// Completes a probe round of this instance and another with the result `tried`.
    fn tried(&mut self, incarnation: &Incarnation, tried: ProbeResult) {
        let mut rounds = self.core.effects().into_iter().filter_map(|effect| match effect {
            Effect::Try(process, _, round) if process == incarnation.key() => Some(round),
            Effect::Try(..) | Effect::Look(..) | Effect::Nudge(_) | Effect::Ask(..) | Effect::Close(..) => None,
        });
        if let Some(round) = rounds.next_back() {
            let (now, own) = (self.clocks(), self.core.own().clone());
            self.core.handle_probe(now, &incarnation.key(), round, &own, true, tried);
            self.core.handle_probe(now, &incarnation.key(), round, &"liveness/b".to_owned(), true, tried);
        }
    }

    /// Advances time, with the clock task running on time; hosts with streams were heard `ago`, and probes result in
    /// `tried`.
    fn pass(
        &mut self,
        span: Duration,
        incarnation: &Incarnation,
        ago: impl Fn(Duration) -> Option<Duration>,
        tried: ProbeResult,
    ) {
        let until = self.now + span;
        loop {
            let next = self.core.next().map(|next| Duration::from_nanos(next.as_nanos()));
            let Some(next) = next.filter(|next| *next <= until) else { break };
            self.now = next.max(self.now);
            let now = self.clocks();
            self.core.tick(now);
            let mut effects = self.core.effects();
            while !effects.is_empty() {
                for effect in effects {
                    match effect {
                        Effect::Look(process, attempt) => self.core.heard(now, &process, attempt, ago(self.now)),
                        Effect::Try(process, _, round) if process == incarnation.key() => {
                            let own = self.core.own().clone();
                            self.core.handle_probe(now, &process, round, &own, true, tried);
                        }
                        Effect::Try(..) | Effect::Nudge(_) | Effect::Ask(..) | Effect::Close(..) => {}
                    }
                }
                effects = self.core.effects();
            }
        }
        self.now = until;
    }

    fn hear(&mut self, from: &str, whole: bool, statements: Vec<Statement>) {
        let batch = StatementBatch { whole, version: Version { instance: 9, number: 1 }, statements };
        self.core.apply_statements(self.clocks(), &from.to_owned(), batch);
    }

    fn status(&self, incarnation: &Incarnation) -> Option<Status> {
        self.core.get(&incarnation.key()).map(|listing| listing.status.clone())
    }

    /// Session, incarnation and kind of status of every process.
    fn view(&self) -> Vec<(String, u64, &'static str)> {
        self.core.all().map(|one| (one.identity.name.clone(), one.session, one.status.name())).collect()
    }
}

fn never(_: Duration) -> Option<Duration> {
    None
}

#[test]
fn session_resumes_with_secret_and_higher_attempt() {
    let (mut one, mut incarnation) = (Bench::new("liveness/a"), Incarnation::new("n1", 1));
    assert_eq!(one.open_session(&incarnation), Ok(Admission { session: 1 }));
    incarnation.session = 1;
    assert_eq!(one.open_session(&incarnation), Err(Refusal::Superseded), "the same attempt, again");
    one.broken(&incarnation);
    assert!(matches!(one.status(&incarnation), Some(Status::Suspected { cause: Cause::Broken, .. })));
    incarnation.attempt = 3;
    assert_eq!(one.open_session(&incarnation), Ok(Admission { session: 1 }));
    assert_eq!(one.status(&incarnation), Some(Status::Alive));
    let late = Incarnation { attempt: 2, ..incarnation.clone() };
    assert_eq!(one.open_session(&late), Err(Refusal::Superseded), "an abandoned attempt arrives late");
    one.broken(&late);
    assert_eq!(one.status(&incarnation), Some(Status::Alive), "and the end of a superseded stream has no effect");
    assert_eq!(one.core.held(), 1);
}

#[test]
fn a_name_in_use_is_free_when_its_process_is_not_alive() {
    let (mut one, first, second) = (Bench::new("liveness/a"), Incarnation::new("n1", 1), Incarnation::new("n1", 2));
    one.open_session(&first).unwrap();
    one.core.effects();
    let Err(Refusal::InUse { endpoint, .. }) = one.open_session(&second) else { panic!("the name was reassigned") };
    assert_eq!(endpoint, "n1:1");
    assert!(matches!(one.core.effects()[..], [Effect::Ask(..)]), "the owner is asked");
    one.open_session(&second).unwrap_err();
    assert!(one.core.effects().is_empty(), "once");
    one.broken(&first);
    assert_eq!(one.open_session(&second), Ok(Admission { session: 2 }));
    // Both are in their first attempt; the end of the first stream was reported, and does not affect the second.
    assert_eq!(one.status(&second), Some(Status::Alive));
    assert!(!one.core.handle_report(one.clocks(), &first.key(), &first.lock(), Report { facts: None, answers: None }));
}

#[test]
fn closed_stream_does_not_end_its_successor() {
    let (mut one, first, second) = (Bench::new("liveness/a"), Incarnation::new("n1", 1), Incarnation::new("n1", 2));
    one.open_session(&first).unwrap();
    one.open_session(&second).unwrap_err();
    // It does not answer the question, though its host is heard.
    one.pass(7 * SECOND, &first, |_| Some(Duration::from_millis(100)), ProbeResult::Connected);
    assert!(matches!(one.status(&first), Some(Status::Suspected { cause: Cause::Silent, .. })));
    one.core.effects();
    assert_eq!(one.open_session(&second), Ok(Admission { session: 2 }));
    assert_eq!(one.core.effects(), vec![Effect::Close(first.key(), 1)]);
    one.broken(&first);
    assert_eq!(one.status(&second), Some(Status::Alive));
    one.broken(&second);
    assert!(matches!(one.status(&second), Some(Status::Suspected { .. })), "its own end is");
}

#[test]
fn only_a_witnessed_refusal_proves_a_death() {
    let (mut one, incarnation) = (Bench::new("liveness/a"), Incarnation::new("n1", 1));
    one.open_session(&incarnation).unwrap();
    one.broken(&incarnation);
    let mut rounds = one.core.effects().into_iter().filter_map(|effect| match effect {
        Effect::Try(_, _, round) => Some(round),
        Effect::Look(..) | Effect::Nudge(_) | Effect::Ask(..) | Effect::Close(..) => None,
    });
    let round = rounds.next_back().unwrap();
    let (now, process) = (one.clocks(), incarnation.key());
    one.core.handle_probe(now, &process, round, &"agent/liar".to_owned(), false, ProbeResult::Refused);
    assert!(matches!(one.status(&incarnation), Some(Status::Suspected { .. })), "a process may lie");
    one.core.handle_probe(now, &process, round - 1, &"liveness/b".to_owned(), true, ProbeResult::Refused);
    assert!(matches!(one.status(&incarnation), Some(Status::Suspected { .. })), "an earlier round is no evidence");
    one.core.handle_probe(now, &process, round, &"liveness/b".to_owned(), true, ProbeResult::Refused);
    let dead = one.status(&incarnation).unwrap();
    assert!(matches!(&dead, Status::Dead { seen: DeathEvidence::Refused, by, .. } if by == "liveness/b"), "{dead:?}");
    one.hear(
        "liveness/b",
        false,
        vec![Incarnation { attempt: 9, session: 1, ..incarnation.clone() }.statement(Status::Alive)],
    );
    assert_eq!(one.status(&incarnation), Some(dead));
    let again = Incarnation { session: 1, attempt: 10, ..incarnation.clone() };
    assert_eq!(one.open_session(&again), Err(Refusal::Over("dead")));
    assert_eq!(one.open_session(&Incarnation::new("n1", 2)), Ok(Admission { session: 2 }));
}

#[test]
fn left_process_is_not_dead_and_expires_in_a_day() {
    let (mut one, incarnation) = (Bench::new("liveness/a"), Incarnation::new("n1", 1));
    one.open_session(&incarnation).unwrap();
    one.core.leave(one.clocks(), &incarnation.key(), &[9; 32]);
    assert_eq!(one.status(&incarnation), Some(Status::Alive), "the secret was wrong");
    one.core.leave(one.clocks(), &incarnation.key(), &incarnation.lock());
    one.broken(&incarnation);
    assert!(matches!(one.status(&incarnation), Some(Status::Left { .. })));
    let seen = one.core.version();
    one.pass(23 * 3600 * SECOND, &incarnation, never, ProbeResult::Silent);
    assert!(one.status(&incarnation).is_some());
    one.pass(2 * 3600 * SECOND, &incarnation, never, ProbeResult::Silent);
    assert_eq!(one.status(&incarnation), None);
    let news = one.core.news(seen, &WatchFilter::All);
    assert_eq!(news.changes, vec![Change::Forget(Role::Agent, "n1".into())]);
}

#[test]
fn removed_member_leaves_at_once_and_frees_its_name() {
    let mut bench = Bench::new("a");
    let (old, new) = (Incarnation::new("p", 1), Incarnation::new("p", 2));
    bench.open_session(&old).unwrap();
    let now = bench.clocks();
    bench.core.removed(now, &old.key(), old.attempt);
    assert!(matches!(bench.status(&old), Some(Status::Left { .. })));
    let admitted = bench.open_session(&new).unwrap();
    // The end of a stream does not remove a process that has begun another stream since.
    let later = Incarnation { session: admitted.session, attempt: 2, ..new };
    bench.open_session(&later).unwrap();
    bench.core.removed(now, &later.key(), 1);
    assert_eq!(bench.status(&later), Some(Status::Alive));
}

#[test]
fn silent_host_is_unreachable_within_two_seconds() {
    let (mut one, incarnation) = (Bench::new("liveness/a"), Incarnation::new("n1", 1));
    one.open_session(&incarnation).unwrap();
    let gone = one.now;
    one.pass(Duration::from_millis(1200), &incarnation, |now| Some(now - gone), ProbeResult::Silent);
    assert_eq!(one.status(&incarnation), Some(Status::Alive));
    one.pass(Duration::from_millis(800), &incarnation, |now| Some(now - gone), ProbeResult::Silent);
    assert!(matches!(one.status(&incarnation), Some(Status::Unreachable { .. })), "{:?}", one.status(&incarnation));
    assert_eq!(one.core.held(), 0);
}

#[test]
fn a_slow_connection_to_a_host_that_answers_is_not_ended() {
    let (mut one, incarnation) = (Bench::new("liveness/a"), Incarnation::new("n1", 1));
    one.open_session(&incarnation).unwrap();
    let gone = one.now;
    one.pass(3 * SECOND, &incarnation, |now| Some(now - gone), ProbeResult::Connected);
    assert_eq!((one.status(&incarnation), one.core.held()), (Some(Status::Alive), 1));
    // The suspicion does not last for ever.
    one.pass(6 * SECOND, &incarnation, |now| Some(now - gone), ProbeResult::Connected);
    assert!(matches!(one.status(&incarnation), Some(Status::Suspected { .. })), "{:?}", one.status(&incarnation));
}

#[test]
fn paused_instance_issues_no_verdicts() {
    let (mut one, incarnation) = (Bench::new("liveness/a"), Incarnation::new("n1", 1));
    one.open_session(&incarnation).unwrap();
    let gone = one.now;
    // The doubt begins on time, and then the instance itself is paused.
    one.pass(Duration::from_millis(1300), &incarnation, |now| Some(now - gone), ProbeResult::Silent);
    one.core.effects();
    one.now += 5 * SECOND;
    one.core.tick(one.clocks());
    let judged = one.core.effects();
    assert!(judged.iter().all(|effect| matches!(effect, Effect::Try(..))), "{judged:?}");
    assert_eq!(one.status(&incarnation), Some(Status::Alive), "late answers may be in its own buffers");
    one.pass(2 * SECOND, &incarnation, |now| Some(now - gone), ProbeResult::Silent);
    assert!(matches!(one.status(&incarnation), Some(Status::Unreachable { .. })), "then it is judged like any other");
}

#[test]
fn partitioned_instance_doubts_itself() {
    let mut one = Bench::new("liveness/a");
    let incarnations: Vec<Incarnation> =
        ["n1", "n2", "n3", "n4", "n5", "n6"].map(|name| Incarnation::new(name, 1)).to_vec();
    for incarnation in &incarnations {
        one.open_session(incarnation).unwrap();
    }
    one.hear("liveness/b", true, Vec::new());
    one.core.lose_instance(one.clocks(), &"liveness/b".to_owned());
    let gone = one.now;
    for _ in 0..20 {
        one.pass(SECOND / 2, &incarnations[0], |now| Some(now - gone), ProbeResult::Silent);
    }
    for incarnation in &incarnations {
        let status = one.status(incarnation);
        assert!(
            matches!(status, Some(Status::Suspected { cause: Cause::Partitioned, .. } | Status::Alive)),
            "{status:?}"
        );
    }
}

#[test]
fn sessions_of_a_lost_instance_live_through_the_grace_period() {
    let (mut one, incarnation) = (Bench::new("liveness/a"), Incarnation { session: 1, ..Incarnation::new("n1", 1) });
    one.hear("liveness/b", true, vec![incarnation.statement(Status::Alive)]);
    one.core.lose_instance(one.clocks(), &"liveness/b".to_owned());
    one.pass(Duration::from_millis(2900), &incarnation, never, ProbeResult::Silent);
    assert_eq!(one.status(&incarnation), Some(Status::Alive));
    one.pass(3 * SECOND, &incarnation, never, ProbeResult::Silent);
    assert!(matches!(one.status(&incarnation), Some(Status::Unreachable { .. })));
    // Only the connection between the instances had failed: the other holds it as before, and has no news of it.
    one.hear("liveness/b", false, Vec::new());
    assert_eq!(one.status(&incarnation), Some(Status::Alive));
    assert!(one.core.statements_since(Version::default()).statements.is_empty(), "only its holder reports it");
    // If it is resumed here, this instance holds it.
    one.core.lose_instance(one.clocks(), &"liveness/b".to_owned());
    assert_eq!(one.open_session(&Incarnation { attempt: 2, ..incarnation.clone() }), Ok(Admission { session: 1 }));
    one.hear("liveness/b", false, Vec::new());
    assert_eq!(one.core.statements_since(Version::default()).statements.len(), 1);
}

#[test]
fn hung_instance_is_unreachable_and_its_clients_suspected() {
    let process = Incarnation { session: 1, ..Incarnation::new("n1", 1) };
    let itself = process.listing().identity.to_string();
    for (holder, expected) in [(itself, "unreachable"), ("liveness/b".to_owned(), "suspected")] {
        let mut one = Bench::new("liveness/a");
        one.hear(&holder, true, vec![process.statement(Status::Alive)]);
        one.core.lose_instance(one.clocks(), &holder);
        // The kernel of a stopped process still accepts connections.
        one.pass(25 * SECOND, &process, never, ProbeResult::Connected);
        assert_eq!(one.status(&process), Some(Status::Alive));
        one.pass(35 * SECOND, &process, never, ProbeResult::Connected);
        assert_eq!(one.status(&process).unwrap().name(), expected, "held by {holder}");
        one.hear(&holder, false, Vec::new());
        assert_eq!(one.status(&process), Some(Status::Alive));
    }
}

#[test]
fn restarted_instance_is_corrected_about_others() {
    // It gives its own new process the same number as the one before; either lock may be the greater.
    for (before, after) in [(1, 2), (2, 1)] {
        let (mut one, old) = (Bench::new("liveness/a"), Incarnation { session: 1, ..Incarnation::new("n1", before) });
        one.hear("liveness/b", true, vec![old.statement(Status::Alive)]);
        one.core.lose_instance(one.clocks(), &"liveness/b".to_owned());
        let new = Incarnation { session: 1, ..Incarnation::new("n1", after) };
        one.hear("liveness/b", true, vec![new.statement(Status::Alive)]);
        one.hear("liveness/b", false, vec![Incarnation { attempt: 2, ..new.clone() }.statement(Status::Alive)]);
        assert_eq!(one.status(&new), Some(Status::Alive));
        assert!(one.core.handle_report(one.clocks(), &new.key(), &new.lock(), Report { facts: None, answers: None }));
    }
    let (mut one, left) = (Bench::new("liveness/a"), Incarnation { session: 4, ..Incarnation::new("n1", 1) });
    one.hear("liveness/b", true, vec![left.statement(Status::Left { since: Wall::from_micros(1) })]);
    let heard = one.core.version();
    one.hear(
        "liveness/b",
        false,
        vec![Incarnation { session: 1, ..Incarnation::new("n1", 2) }.statement(Status::Alive)],
    );
    assert!(matches!(one.status(&left), Some(Status::Left { .. })));
    let objections = one.core.statements_since(heard).statements;
    assert_eq!(objections.len(), 1, "the restarted instance is corrected");
    assert_eq!(objections[0].listing.session, 4);
}

#[test]
fn late_follower_gets_the_missed_changes_or_everything() {
    let (mut one, mut incarnation) = (Bench::new("liveness/a"), Incarnation::new("n1", 1));
    one.open_session(&incarnation).unwrap();
    one.open_session(&Incarnation::new("n2", 1)).unwrap();
    let (seen, agents) = (one.core.version(), WatchFilter::Roles(BTreeSet::from([Role::Agent])));
    let apis = WatchFilter::Roles(BTreeSet::from([Role::Api]));
    let change = |one: &mut Bench, incarnation: &mut Incarnation, number: u64| {
        let facts = Listing { load: u32::try_from(number).unwrap(), ..incarnation.listing() };
        let report = Report { facts: Some((facts, (1 << 32) + number)), answers: None };
        assert!(one.core.handle_report(one.clocks(), &incarnation.key(), &incarnation.lock(), report));
    };
    change(&mut one, &mut incarnation, 1);
    change(&mut one, &mut incarnation, 2);
    let news = one.core.news(seen, &agents);
    assert_eq!((news.whole, news.after, news.changes.len()), (false, seen.number, 1), "each process once");
    for number in 3..65_600 {
        change(&mut one, &mut incarnation, number);
    }
    assert!(one.core.news(seen, &agents).whole, "too many watched processes have changed");
    assert!(one.core.news(seen, &WatchFilter::All).whole);
    let others = one.core.news(seen, &apis);
    assert!(!others.whole && others.changes.is_empty(), "of the others nothing has");
    let foreign = Version { instance: 8, number: seen.number };
    assert!(one.core.news(foreign, &apis).whole, "another instance's numbers mean nothing");
    let ahead = Version { number: u64::MAX, ..seen };
    assert!(one.core.news(ahead, &apis).whole);
}

#[test]
fn late_change_of_facts_is_ignored() {
    let (mut one, incarnation) = (Bench::new("liveness/a"), Incarnation::new("n1", 1));
    one.open_session(&incarnation).unwrap();
    let mut tell = |load: u32, change: u64| {
        let facts = Some((Listing { load, ..incarnation.listing() }, (1 << 32) + change));
        one.core.handle_report(one.clocks(), &incarnation.key(), &incarnation.lock(), Report { facts, answers: None });
        one.core.get(&incarnation.key()).map(|listing| (listing.load, listing.session))
    };
    assert_eq!(tell(5, 2), Some((5, 1)));
    assert_eq!(tell(4, 1), Some((5, 1)));
    assert_eq!(tell(6, 3), Some((6, 1)));
}

/// Random statements of some instances about some processes: each instance makes its statements about a session in one
/// order.
fn statements_from() -> impl Strategy<Value = Vec<(usize, Statement)>> {
    let status = prop_oneof![
        4 => Just(0_u8),
        1 => Just(1),
        1 => Just(2),
    ];
    let word = (0..3_usize, 0..2_usize, 1..4_u64, 1..3_u8, 1..4_u64, status);
    let one = word.prop_map(|(from, name, session, lock, attempt, status)| {
        let incarnation = Incarnation { name: ["n1", "n2"][name], lock, session, attempt };
        let since = Wall::from_micros(1);
        // One end of one session is seen once.
        let status = match status {
            0 => Status::Alive,
            1 => Status::Suspected { since, cause: Cause::Broken },
            _ => Status::Left { since },
        };
        (from, incarnation.statement(status))
    });
    proptest::collection::vec(one, 1..10).prop_map(|statements_from| {
        // No two instances hold one session in the same attempt, and an instance makes only one statement about it per
        // attempt.
        let mut first = BTreeMap::new();
        let key = |statement: &Statement| {
            (
                statement.listing.identity.name.clone(),
                statement.listing.session,
                statement.lock,
                statement.listing.status.is_final(),
                statement.attempt,
            )
        };
        statements_from.into_iter().filter(|(_, statement)| first.insert(key(statement), ()).is_none()).collect()
    })
}

proptest! {
    /// The same statements produce the same records in any order.
    #[test]
    fn statements_commute(statements_from in statements_from(), seed in any::<u64>()) {
        let names = ["liveness/b", "liveness/c", "liveness/d"];
        let heard = |order: &[(usize, Statement)]| {
            let mut one = Bench::new("liveness/a");
            for (from, statement) in order {
                one.hear(names[*from], false, vec![statement.clone()]);
            }
            one.view()
        };
        let mut shuffled = statements_from.clone();
        let mut dice = seed;
        for index in (1..shuffled.len()).rev() {
            dice = dice.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            shuffled.swap(index, usize::try_from(dice >> 33).unwrap() % (index + 1));
        }
        prop_assert_eq!(heard(&statements_from), heard(&shuffled));
    }

    /// A reader that applies the news of an instance has the same state, however seldom it asks.
    #[test]
    fn news_reproduce_the_instance_state(actions in proptest::collection::vec((0..4_usize, 0..7_u8, any::<bool>()), 1..60)) {
        let mut one = Bench::new("liveness/a");
        let mut incarnations: Vec<Incarnation> = ["n1", "n2", "n3", "n4"].map(|name| Incarnation::new(name, 1)).to_vec();
        let directory = Directory::new();
        for (number, action, reads) in actions {
            one.now += SECOND / 10;
            let incarnation = incarnations[number].clone();
            let (now, process) = (one.clocks(), incarnation.key());
            match action {
                0 | 1 => {
                    incarnations[number].attempt += 1;
                    if let Ok(admitted) = one.open_session(&incarnations[number]) {
                        incarnations[number].session = admitted.session;
                    }
                }
                2 => one.broken(&incarnation),
                3 => one.tried(&incarnation, ProbeResult::Refused),
                4 => one.core.leave(now, &process, &incarnation.lock()),
                5 => incarnations[number] = Incarnation { lock: incarnation.lock + 1, ..Incarnation::new(incarnation.name, 0) },
                _ => one.core.tick(now),
            }
            if reads {
                let news = one.core.news(directory.version(), &WatchFilter::All);
                if news.whole {
                    let listings = news.changes.into_iter().filter_map(|change| match change {
                        Change::Put(listing) => Some(listing),
                        Change::Forget(..) => None,
                    });
                    directory.replace(news.version, listings);
                } else {
                    directory.apply(news.after, news.version, news.changes).unwrap();
                }
                prop_assert_eq!(directory.all(), one.core.all().cloned().collect::<Vec<_>>());
            }
        }
    }
}
