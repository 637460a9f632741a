//! The committer's logic, against a minimal model of etcd.

mod contention;
mod model;
mod streaks;

use std::time::Duration;

use store::{CommitError, Key, Revision, Txn, TxnError};
use world::Mono;

use super::{Answer, Lane, NextRequest, Outcome, Submission, ViewState};
use crate::revision::Generation;
use model::Model;

const UNTIL: Mono = Mono::from_nanos(u64::MAX);

fn key(name: &str) -> Key {
    Key::from(name)
}

fn once(name: &str, change: impl FnOnce(&mut Txn) -> &mut Txn) -> Txn {
    let mut txn = Txn::new();
    change(&mut txn);
    txn.create(key(name), "");
    txn
}

fn create(name: &str) -> Txn {
    once(name, |txn| txn)
}

fn add(name: &str, delta: i64, limit: u64) -> Txn {
    once(name, |txn| txn.add(key("counter"), delta, Some(limit)))
}

fn conflict(index: usize, name: &str) -> Result<Revision, CommitError> {
    Err(CommitError::Conflict { index, key: key(name) })
}

fn build_submission(txn: Txn, until: Mono) -> Submission {
    Submission { bytes: txn.weigh().unwrap(), txn, until, sender: None }
}

/// A committer, its fence's name in the model, and its results.
struct TestCommitter {
    lane: Lane,
    name: &'static str,
    tickets: u64,
    answers: Vec<Answer>,
    /// The state of etcd that its view shows.
    view: Option<Model>,
}

impl TestCommitter {
    fn new(name: &'static str) -> TestCommitter {
        TestCommitter { lane: Lane::new(Generation(0)), name, tickets: 0, answers: Vec::new(), view: None }
    }

    /// A committer whose fence exists.
    fn ready(name: &'static str, etcd: &mut Model) -> TestCommitter {
        let mut one = TestCommitter::new(name);
        one.submit(create(&format!("first/{name}")));
        one.settle(etcd);
        assert!(one.answers.pop().unwrap().1.is_ok());
        one
    }

    fn submit(&mut self, txn: Txn) -> u64 {
        self.tickets += 1;
        self.lane.arrive(self.tickets, build_submission(txn, UNTIL));
        self.tickets
    }

    fn next(&mut self) -> NextRequest {
        let state_of = |key: &Key| self.view.as_ref().map(|view| view.key_state(key));
        let view = self.view.as_ref().map(|view| ViewState { as_of: view.revision, state_of: &state_of });
        let (next, answers) = self.lane.next(view);
        self.answers.extend(answers);
        next
    }

    fn handle(&mut self, next: &NextRequest, outcome: Outcome) {
        let answers = self.lane.handle(next, outcome);
        self.answers.extend(answers);
    }

    /// One request and its response.
    fn step(&mut self, etcd: &mut Model) -> NextRequest {
        let next = self.next();
        if !matches!(next, NextRequest::Idle) {
            let reply = etcd.apply(self.name, &next, self.lane.plan());
            self.handle(&next, Outcome::Reply(reply));
        }
        next
    }

    /// Runs until no caller waits. Returns the number of requests.
    fn settle(&mut self, etcd: &mut Model) -> usize {
        let mut questions = 0;
        while !self.lane.is_idle() {
            self.step(etcd);
            questions += 1;
            assert!(questions < 100, "no end: {:?}", self.answers);
        }
        questions
    }

    fn answer(&self, ticket: u64) -> &Result<Revision, CommitError> {
        let found = self.answers.iter().find(|(there, _)| *there == ticket);
        &found.unwrap_or_else(|| panic!("{ticket} was not answered")).1
    }
}

#[test]
fn waiting_adds_merge_into_one_commit() {
    let mut etcd = Model::default();
    let mut one = TestCommitter::ready("one", &mut etcd);
    let tickets: Vec<u64> = (0..30).map(|number| one.submit(add(&number.to_string(), 2, 1000))).collect();
    let before = etcd.revision;
    one.settle(&mut etcd);
    assert_eq!((etcd.revision - before, etcd.counter("counter")), (1, 60), "thirty adds, one revision");
    assert!(tickets.iter().all(|ticket| *one.answer(*ticket) == Ok(Revision::from_u64(etcd.revision))));
}

#[test]
fn lost_race_refuses_only_the_conflicting_transaction() {
    let mut etcd = Model::default();
    let (mut one, mut two) = (TestCommitter::ready("one", &mut etcd), TestCommitter::ready("two", &mut etcd));
    one.submit(add("x", 1, 10));
    one.settle(&mut etcd);
    let (fine, late) = (one.submit(add("y", 5, 10)), one.submit(create("taken")));
    let first = one.next();
    two.submit(once("taken", |txn| txn.add(key("counter"), 3, Some(10))));
    two.settle(&mut etcd);

    let reply = etcd.apply("one", &first, one.lane.plan());
    assert!(!reply.succeeded);
    one.handle(&first, Outcome::Reply(reply));
    assert!(
        matches!(one.step(&mut etcd), NextRequest::Commit { .. }),
        "the failure returned the new value: no read is needed"
    );
    assert!(one.answer(fine).is_ok());
    assert_eq!(*one.answer(late), conflict(0, "taken"));
    assert_eq!(etcd.counter("counter"), 9);
}

#[test]
fn refusal_needs_a_read_after_arrival() {
    let mut etcd = Model::default();
    let (mut one, mut two) = (TestCommitter::ready("one", &mut etcd), TestCommitter::ready("two", &mut etcd));
    one.submit(add("x", 10, 10));
    one.settle(&mut etcd);
    // The first committer's cached value (at the limit) is stale: the second has lowered it.
    two.submit(add("y", -5, 0));
    two.settle(&mut etcd);
    let fits = one.submit(add("z", 5, 10));
    assert!(matches!(one.step(&mut etcd), NextRequest::Ask), "it reads before it refuses");
    one.settle(&mut etcd);
    assert!(one.answer(fits).is_ok());
    let over = one.submit(add("w", 1, 10));
    one.settle(&mut etcd);
    let expected = CommitError::OverLimit { key: key("counter"), current: 10, delta: 1, limit: 10 };
    assert_eq!(*one.answer(over), Err(expected));
}

#[test]
fn committers_with_views_need_one_request_per_commit() {
    for (has_view, expected) in [(true, 30), (false, 60)] {
        let mut etcd = Model::default();
        let mut committers = ["one", "two", "three"].map(|name| TestCommitter::ready(name, &mut etcd));
        let mut requests = 0;
        for number in 0..30 {
            let committer = &mut committers[number % 3];
            committer.view = has_view.then(|| etcd.clone());
            let mut txn = add(&number.to_string(), 1, 100);
            txn.put(key(&format!("unconditional/{number}")), "");
            let ticket = committer.submit(txn);
            requests += committer.settle(&mut etcd);
            assert!(committer.answer(ticket).is_ok());
        }
        assert_eq!((requests, etcd.counter("counter")), (expected, 30));
    }
}

#[test]
fn own_commits_override_a_view_that_lags() {
    let mut etcd = Model::default();
    let mut one = TestCommitter::ready("one", &mut etcd);
    one.view = Some(etcd.clone());
    one.submit(add("a", 1, 10));
    one.settle(&mut etcd);
    let mut txn = Txn::new();
    txn.replace(key("a"), Revision::from_u64(etcd.revision), "new").add(key("counter"), 1, Some(10));
    let ticket = one.submit(txn);
    assert_eq!(one.settle(&mut etcd), 1);
    assert!(one.answer(ticket).is_ok());
    assert_eq!(etcd.counter("counter"), 2);
}

#[test]
fn stale_view_neither_refuses_nor_admits_wrongly() {
    let mut etcd = Model::default();
    let (mut one, mut two) = (TestCommitter::ready("one", &mut etcd), TestCommitter::ready("two", &mut etcd));
    two.submit(add("full", 10, 10));
    two.settle(&mut etcd);
    one.view = Some(etcd.clone());
    two.submit(add("taken", -5, 0));
    two.settle(&mut etcd);
    let (fits, late) = (one.submit(add("fits", 5, 10)), one.submit(create("taken")));
    one.settle(&mut etcd);
    assert!(one.answer(fits).is_ok());
    assert_eq!(*one.answer(late), conflict(0, "taken"));
    assert_eq!(etcd.counter("counter"), 10);
}

#[test]
fn overlapping_transactions_wait_for_next_commit() {
    let mut etcd = Model::default();
    let mut one = TestCommitter::ready("one", &mut etcd);
    let made = one.submit(create("a"));
    let again = one.submit(create("a"));
    let rests = one.submit(once("b", |txn| txn.exists(key("a"))));
    let apart = one.submit(create("c"));
    one.settle(&mut etcd);
    let of = |ticket| one.answer(ticket).clone();
    assert_eq!(of(again), conflict(0, "a"));
    assert_eq!(of(made), of(apart), "independent transactions share a commit");
    assert!(of(rests).unwrap() > of(made).unwrap());
}

#[test]
fn opposites_do_not_block_each_other() {
    let mut etcd = Model::default();
    let mut one = TestCommitter::ready("one", &mut etcd);
    // Both together can never hold, in any state.
    let there = one.submit(once("a", |txn| txn.exists(key("x"))));
    let absent = one.submit(once("b", |txn| txn.absent(key("x"))));
    one.settle(&mut etcd);
    assert_eq!(*one.answer(there), conflict(0, "x"));
    assert!(one.answer(absent).is_ok());
}

#[test]
fn conflicting_newcomers_do_not_delay_others() {
    let mut etcd = Model::default();
    let (mut one, mut two) = (TestCommitter::ready("one", &mut etcd), TestCommitter::ready("two", &mut etcd));
    for number in 0..20 {
        two.submit(create(&format!("taken/{number}")));
    }
    two.settle(&mut etcd);
    let fine: Vec<u64> = (0..10).map(|number| one.submit(create(&number.to_string()))).collect();
    for number in 0..2 {
        one.submit(create(&format!("taken/{number}")));
        one.step(&mut etcd);
    }
    assert!(fine.iter().all(|ticket| one.answer(*ticket).is_ok()), "they succeed after one failure");
}

#[test]
fn kinds_are_compared_where_they_are_not_known() {
    let mut etcd = Model::default();
    let (mut one, mut two) = (TestCommitter::ready("one", &mut etcd), TestCommitter::ready("two", &mut etcd));
    two.submit(add("x", 1, 10));
    two.settle(&mut etcd);
    let modified = Revision::from_u64(etcd.revision);
    let mut replace = Txn::new();
    replace.replace(key("counter"), modified, "no number");
    let (blind, known) = (one.submit(once("y", |txn| txn.put(key("counter"), ""))), one.submit(replace));
    one.settle(&mut etcd);
    let wrong = Err(CommitError::Invalid(TxnError::WrongKind { key: key("counter") }));
    assert_eq!((one.answer(blind), one.answer(known)), (&wrong, &wrong));
}

#[test]
fn lost_response_is_resolved_by_a_commit() {
    for happened in [true, false] {
        let mut etcd = Model::default();
        let mut one = TestCommitter::ready("one", &mut etcd);
        let ticket = one.submit(create("a"));
        let lost = one.next();
        let late = etcd.prepared("one", &lost, one.lane.plan());
        if happened {
            etcd.arrives(&late);
        }
        let at = etcd.revision;
        one.handle(&lost, Outcome::Lost("on request".into()));
        // The response to the first attempt to settle is lost too, after it was applied.
        let first = one.next();
        assert!(matches!(first, NextRequest::Settle { .. }));
        etcd.apply("one", &first, one.lane.plan());
        one.handle(&first, Outcome::Lost("on request".into()));
        assert!(matches!(one.step(&mut etcd), NextRequest::Settle { .. }));
        one.settle(&mut etcd);
        let revision = one.answer(ticket).clone().expect("the outcome is known, and is a success");
        assert_eq!(revision.as_u64() == at, happened, "the revision is that of the commit");

        // The lost request arrives late, when the keys are as they were before: it must not be applied.
        let mut delete = Txn::new();
        delete.remove(key("a"), revision);
        one.submit(delete);
        one.settle(&mut etcd);
        let before = etcd.revision;
        assert!(!etcd.arrives(&late).succeeded, "a late commit happened");
        assert_eq!(etcd.revision, before);
    }
}

#[test]
fn late_commits_are_unknown_and_unsent_ones_refused() {
    let mut etcd = Model::default();
    let mut one = TestCommitter::ready("one", &mut etcd);
    let soon = Mono::START + Duration::from_secs(1);
    one.lane.arrive(100, build_submission(create("a"), soon));
    let lost = one.next();
    one.handle(&lost, Outcome::Lost("no quorum".into()));
    one.lane.arrive(101, build_submission(create("b"), soon));
    let settle = one.next();
    one.handle(&settle, Outcome::NotSent("no quorum".into()));
    assert!(one.lane.expire(Mono::START).is_empty());
    let answers = one.lane.expire(soon);
    assert!(matches!(&answers[..], [(100, Err(CommitError::Unknown { .. })), (101, Err(CommitError::NotNow { .. }))]));
    // Without waiting callers, no request is sent.
    assert!(matches!(one.next(), NextRequest::Idle));
    // Before anything else happens, the unknown one is decided.
    one.submit(create("c"));
    assert!(matches!(one.step(&mut etcd), NextRequest::Settle { .. }));
    one.settle(&mut etcd);
}

#[test]
fn removed_fence_is_replaced() {
    let mut etcd = Model::default();
    let mut one = TestCommitter::ready("one", &mut etcd);
    etcd.clear_fences();
    let ticket = one.submit(create("a"));
    one.settle(&mut etcd);
    assert!(one.answer(ticket).is_ok(), "no commit was in flight, so no outcome is unknown");
    assert_eq!(one.lane.incarnation(), 1);

    let lost = one.submit(create("b"));
    let next = one.next();
    one.handle(&next, Outcome::Lost("on request".into()));
    etcd.clear_fences();
    one.settle(&mut etcd);
    assert!(matches!(one.answer(lost), Err(CommitError::Unknown { .. })), "the evidence is gone");
}

#[test]
fn commit_refused_for_space_can_be_retried() {
    let mut etcd = Model::default();
    let mut one = TestCommitter::ready("one", &mut etcd);
    let ticket = one.submit(create("a"));
    let next = one.next();
    one.handle(&next, Outcome::Refused("full".into()));
    assert_eq!(*one.answer(ticket), Err(CommitError::NotNow { reason: "full".into() }));
    let again = one.submit(create("a"));
    one.settle(&mut etcd);
    assert!(one.answer(again).is_ok());
}

#[test]
fn commits_stay_within_etcd_limits() {
    let mut etcd = Model::default();
    let mut one = TestCommitter::ready("one", &mut etcd);
    let value = bytes::Bytes::from(vec![0; 200 * 1024]);
    for number in 0..100 {
        one.submit(once(&format!("s/{number}"), |txn| txn.put(key(&format!("v/{number}")), value.clone())));
    }
    for number in 0..100 {
        let mut many = create(&format!("m/{number}"));
        for part in 0..49 {
            many.absent(key(&format!("n/{number}/{part}")));
        }
        one.submit(many);
    }
    one.settle(&mut etcd);
    assert!(one.answers.iter().all(|(_, result)| result.is_ok()));
    assert!(etcd.largest_list <= 128 && etcd.largest_list > 100, "{}", etcd.largest_list);
    assert!(etcd.largest_bytes <= 1_500 * 1024 && etcd.largest_bytes > 600 * 1024, "{}", etcd.largest_bytes);
}
