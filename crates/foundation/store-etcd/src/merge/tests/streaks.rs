//! Commits that compare the head instead of single keys, and commits with nested changes.

use store::{Op, Precondition};

use super::*;
use crate::merge::streak::{COMMITS_MIN, LOADED_TRANSACTIONS};
use crate::merge::{KeyState, ValueKind};

/// Commits `txn` with a current view, and returns the number of requests.
fn commit(committer: &mut TestCommitter, etcd: &mut Model, txn: Txn) -> usize {
    committer.view = Some(etcd.clone());
    let ticket = committer.submit(txn);
    let requests = committer.settle(etcd);
    assert!(committer.answer(ticket).is_ok());
    requests
}

fn build_streak(committer: &mut TestCommitter, etcd: &mut Model) {
    for _ in 0..COMMITS_MIN {
        let name = format!("filler/{}", etcd.revision);
        commit(committer, etcd, create(&name));
    }
}

fn replace(name: &str, revision: u64) -> Txn {
    let mut txn = Txn::new();
    txn.replace(key(name), Revision::from_u64(revision), "new");
    txn
}

#[test]
fn sole_writer_compares_only_keys_it_has_not_written() {
    let mut etcd = Model::default();
    let mut one = TestCommitter::ready("one", &mut etcd);
    build_streak(&mut one, &mut etcd);
    commit(&mut one, &mut etcd, once("a", |txn| txn.create(key("b"), "").add(key("counter"), 1, None)));
    let mut txn = replace("a", etcd.revision);
    txn.remove(key("b"), Revision::from_u64(etcd.revision)).merge(add("c", 1, 10));
    one.submit(txn);
    let next = one.next();
    let sent = etcd.prepared("one", &next, one.lane.plan());
    assert_eq!(sent.request.compare.len(), 3, "the head, the new key and the fence");
    assert_eq!(sent.request.failure.len(), 1, "the fence");
    assert_eq!(one.lane.plan().events_min(), 4, "watches still detect the loss of the deletion");
    assert!(etcd.arrives(&sent).succeeded);
}

fn submit_load(committer: &mut TestCommitter) {
    for number in 0..LOADED_TRANSACTIONS {
        committer.submit(create(&format!("load/{number}")));
    }
}

#[test]
fn loaded_sole_writer_compares_no_absent_key() {
    let mut etcd = Model::default();
    let mut one = TestCommitter::ready("one", &mut etcd);
    build_streak(&mut one, &mut etcd);
    submit_load(&mut one);
    let next = one.next();
    let sent = etcd.prepared("one", &next, one.lane.plan());
    assert_eq!(sent.request.compare.len(), 2, "the head and the fence");
    assert!(etcd.arrives(&sent).succeeded);
}

#[test]
fn key_that_the_view_lacks_is_not_created_twice() {
    for case in ["cached", "not cached", "evicted", "by another", "by another before the streak"] {
        let mut etcd = Model::default();
        let [mut one, mut two] = ["one", "two"].map(|name| TestCommitter::ready(name, &mut etcd));
        build_streak(&mut one, &mut etcd);
        let stale = etcd.clone();
        let writer = if case.starts_with("by another") { &mut two } else { &mut one };
        writer.view = (case != "not cached").then(|| stale.clone());
        writer.submit(create("a"));
        writer.settle(&mut etcd);
        if case == "evicted" {
            for number in 0..25_000 {
                one.submit(create(&number.to_string()));
            }
            while !one.lane.is_idle() {
                let next = one.next();
                let reply = etcd.apply("one", &next, one.lane.plan());
                one.handle(&next, Outcome::Reply(reply));
            }
        } else if case == "by another before the streak" {
            build_streak(&mut one, &mut etcd);
        }
        one.view = Some(stale);
        let second = one.submit(create("a"));
        submit_load(&mut one);
        one.settle(&mut etcd);
        assert_eq!(*one.answer(second), conflict(0, "a"), "{case}");
    }
}

#[test]
fn unseen_write_conflicts_during_and_before_a_streak() {
    for is_before in [false, true] {
        let mut etcd = Model::default();
        let [mut one, mut two] = ["one", "two"].map(|name| TestCommitter::ready(name, &mut etcd));
        build_streak(&mut one, &mut etcd);
        commit(&mut one, &mut etcd, add("a", 1, 10));
        let stale = etcd.clone();
        let mut txn = replace("a", stale.revision);
        txn.add(key("counter"), 5, None);
        commit(&mut two, &mut etcd, txn);
        if is_before {
            build_streak(&mut one, &mut etcd);
        }
        let late = one.submit(replace("a", stale.revision));
        one.submit(add("b", 1, 10));
        one.view = Some(stale);
        one.settle(&mut etcd);
        assert_eq!(*one.answer(late), conflict(0, "a"));
        assert_eq!(etcd.counter("counter"), 7);
    }
}

#[test]
fn end_of_a_streak_costs_one_request_unless_seen() {
    for (is_seen, expected) in [(true, 1), (false, 2)] {
        let mut etcd = Model::default();
        let [mut one, mut two] = ["one", "two"].map(|name| TestCommitter::ready(name, &mut etcd));
        build_streak(&mut one, &mut etcd);
        for round in 0..10 {
            commit(&mut two, &mut etcd, create(&format!("two/{round}")));
            if is_seen {
                one.view = Some(etcd.clone());
            }
            one.submit(create(&format!("one/{round}")));
            assert_eq!(one.settle(&mut etcd), if round == 0 { expected } else { 1 });
        }
    }
}

#[test]
fn nesting_merges_more_changes_within_etcd_limits() {
    // With one deletion, the comparisons are the limit.
    for (may_nest, deletions, expected) in [(false, 9, 20), (true, 9, 3), (false, 1, 4), (true, 1, 3), (true, 0, 2)] {
        let mut etcd = Model::default();
        let mut one = TestCommitter::ready("one", &mut etcd);
        if may_nest {
            one.lane.allow_nesting();
        }
        for number in 0..240 {
            let mut txn = create(&number.to_string());
            txn.ops.extend((0..deletions).map(|part| Op::Delete(key(&format!("{number}/{part}")))));
            one.submit(txn);
        }
        assert_eq!(one.settle(&mut etcd), expected);
        assert!((0..240).all(|number| etcd.key_state(&key(&number.to_string())) != KeyState::Absent));
        assert!(etcd.largest_list <= 128, "{}", etcd.largest_list);
    }
}

/// A linear congruential generator.
struct Random(u64);

impl Random {
    fn below(&mut self, end: u64) -> u64 {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (self.0 >> 33) % end
    }
}

/// Creates, replaces or removes one of a few records as `view` shows it, and counts that.
fn random_txn(view: &Model, random: &mut Random) -> Txn {
    let record = key(&random.below(12).to_string());
    let mut txn = Txn::new();
    match view.key_state(&record) {
        KeyState::Absent => txn.create(record, ""),
        KeyState::Present { modified, .. } if random.below(3) == 0 => txn.remove(record, Revision::from_u64(modified)),
        KeyState::Present { modified, .. } => txn.replace(record, Revision::from_u64(modified), ""),
    };
    txn.add(key("counter"), 1, None);
    txn
}

/// Runs until no caller waits, while some requests and responses are lost. Returns how many compared the head.
fn settle_with_losses(committer: &mut TestCommitter, etcd: &mut Model, random: &mut Random) -> usize {
    let mut head_comparisons = 0;
    while !committer.lane.is_idle() {
        let next = committer.next();
        if matches!(next, NextRequest::Idle) {
            continue;
        }
        let plan = committer.lane.plan();
        head_comparisons += usize::from(matches!(next, NextRequest::Commit { .. }) && plan.head().is_some());
        let reply = (random.below(100) > 0).then(|| etcd.apply(committer.name, &next, plan));
        let received = reply.filter(|_| random.below(20) > 0);
        committer.handle(&next, received.map_or(Outcome::Lost("on request".into()), Outcome::Reply));
    }
    head_comparisons
}

#[test]
fn random_commits_succeed_exactly_if_they_hold() {
    let mut random = Random(1);
    let mut etcd = Model::default();
    let mut committers = ["one", "two"].map(|name| TestCommitter::ready(name, &mut etcd));
    let mut successes = 0;
    let mut head_comparisons = 0;
    for _ in 0..10_000 {
        let committer = &mut committers[usize::from(random.below(40) == 0)];
        if committer.view.is_none() || random.below(4) == 0 {
            committer.view = Some(etcd.clone());
        }
        let txn = random_txn(committer.view.as_ref().unwrap(), &mut random);
        let required = if let Precondition::RevisionIs(_, revision) = txn.preconditions[0] {
            KeyState::Present { modified: revision.as_u64(), kind: ValueKind::Record }
        } else {
            KeyState::Absent
        };
        let holds = etcd.key_state(txn.preconditions[0].key()) == required;
        committer.submit(txn);
        head_comparisons += settle_with_losses(committer, &mut etcd, &mut random);
        assert_eq!(committer.answers.pop().unwrap().1.is_ok(), holds);
        successes += u64::from(holds);
        assert_eq!(etcd.counter("counter"), successes);
    }
    assert!(head_comparisons > 2000, "{head_comparisons}");
}
