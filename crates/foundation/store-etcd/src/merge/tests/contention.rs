//! Committers that change the same counter.

use std::sync::Arc;

use store::forward::SenderFence;

use super::*;

/// Passes the waiting transactions of `sender` to `writer`, and returns their tickets there.
fn forward(sender: &mut TestCommitter, writer: &mut TestCommitter) -> Vec<u64> {
    let fence = Arc::new(SenderFence { name: format!("{}/0", sender.name), number: sender.lane.fence().unwrap() });
    let receive = |txn: Txn| {
        writer.tickets += 1;
        let submission = Submission { sender: Some(Arc::clone(&fence)), ..build_submission(txn, UNTIL) };
        writer.lane.arrive(writer.tickets, submission);
        writer.tickets
    };
    sender.lane.begin_forwarding().into_iter().map(receive).collect()
}

/// One request of `loser`, which `winner` precedes with a change of the counter.
fn step_behind(loser: &mut TestCommitter, winner: &mut TestCommitter, etcd: &mut Model) {
    loser.view = Some(etcd.clone());
    let next = loser.next();
    winner.submit(add(&format!("winner/{}", winner.tickets), 1, 1000));
    winner.settle(etcd);
    let reply = etcd.apply(loser.name, &next, loser.lane.plan());
    assert!(reply.succeeded || reply.last_writer.as_deref() == Some(winner.name));
    loser.handle(&next, Outcome::Reply(reply));
}

#[test]
fn starving_transaction_delays_none_on_other_keys() {
    let mut etcd = Model::default();
    let mut loser = TestCommitter::ready("one", &mut etcd);
    let mut winner = TestCommitter::ready("two", &mut etcd);
    let starving = loser.submit(add("starving", 1, 1000));
    let merged = loser.submit(create("merged"));
    (0..3).for_each(|_| step_behind(&mut loser, &mut winner, &mut etcd));
    assert!(loser.answer(merged).is_ok(), "it has lost two races along with the other");
    for number in 0..10 {
        loser.submit(add(&format!("hot/{number}"), 1, 1000));
        let quiet = loser.submit(create(&format!("quiet/{number}")));
        (0..2).for_each(|_| step_behind(&mut loser, &mut winner, &mut etcd));
        assert!(loser.answer(quiet).is_ok());
    }
    loser.settle(&mut etcd);
    assert!(loser.answer(starving).is_ok());
}

#[test]
fn forwarded_transactions_share_the_commit_of_the_writer() {
    let mut etcd = Model::default();
    let mut sender = TestCommitter::ready("one", &mut etcd);
    let mut writer = TestCommitter::ready("two", &mut etcd);
    let own = writer.submit(add("own", 1, 2));
    let tickets = [sender.submit(add("fits", 1, 2)), sender.submit(add("exceeds", 1, 2))];
    let forwarded = forward(&mut sender, &mut writer);
    writer.settle(&mut etcd);
    sender.answers = sender.lane.end_forwarding(forwarded.iter().map(|it| writer.answer(*it).clone()).collect());
    assert_eq!(sender.answer(tickets[0]), writer.answer(own));
    assert!(matches!(sender.answer(tickets[1]), Err(CommitError::OverLimit { current: 2, .. })));
    assert!(sender.lane.is_idle() && sender.lane.fence().is_some());
}

#[test]
fn lost_batch_is_cancelled_before_the_next_answer() {
    let mut etcd = Model::default();
    let mut sender = TestCommitter::ready("one", &mut etcd);
    let mut writer = TestCommitter::ready("two", &mut etcd);
    sender.submit(create("late"));
    let late = forward(&mut sender, &mut writer)[0];
    let own = writer.submit(create("own"));
    sender.lane.end_forwarding(vec![Err(CommitError::Unknown { reason: "on request".into() })]);
    // A refusal is an answer too, and commits nothing.
    let refused = sender.submit(create("first/two"));
    sender.settle(&mut etcd);
    assert_eq!(*sender.answer(refused), conflict(0, "first/two"));

    writer.settle(&mut etcd);
    assert!(matches!(writer.answer(late), Err(CommitError::NotNow { .. })));
    assert!(writer.answer(own).is_ok());
    assert_eq!(etcd.key_state(&key("late")), crate::merge::KeyState::Absent);
}

#[test]
fn starving_writer_returns_transactions_to_their_sender() {
    let mut etcd = Model::default();
    let [mut sender, mut writer, mut winner] = ["one", "two", "three"].map(|it| TestCommitter::ready(it, &mut etcd));
    let ticket = sender.submit(add("a", 1, 1000));
    let forwarded = forward(&mut sender, &mut writer)[0];
    (0..2).for_each(|_| step_behind(&mut writer, &mut winner, &mut etcd));
    assert!(sender.lane.end_forwarding(vec![writer.answer(forwarded).clone()]).is_empty());
    sender.settle(&mut etcd);
    assert!(sender.answer(ticket).is_ok());
}
