//! Tests the state machine, one input at a time.

use world::ids::uuid::Uuid;

use super::*;

const OWN: &str = "own";
const START: Duration = Duration::from_secs(100);

fn at(ms: u64) -> Mono {
    Mono::default() + START + Duration::from_millis(ms)
}

fn ms(span: Duration) -> u64 {
    u64::try_from(span.as_millis()).unwrap()
}

/// An operation for which this one is the `rank`th of `names`.
fn operation_for(rank: u32, names: &[&str]) -> OperationId {
    let operations = (1..).map(|number| OperationId::from_uuid(Uuid::from_u128(number)));
    operations.into_iter().find(|operation| rendezvous::rank(*operation, OWN, names.iter().copied()) == rank).unwrap()
}

fn coordinator_list(coordinators: &[(&str, CoordinatorStatus)], complete_from: Option<Mono>) -> CoordinatorList {
    let named = |(name, standing): &(&str, CoordinatorStatus)| ((*name).to_owned(), *standing);
    CoordinatorList { coordinators: coordinators.iter().map(named).collect(), complete_from }
}

fn observed(operation: OperationId, owner: &str, mark: u64) -> ObservedOperation {
    ObservedOperation { operation, owner: owner.to_owned(), mark: Revision::from_u64(mark) }
}

/// When `machine` first tries an operation, if it is polled only when it asks to be; `None` for never.
fn tries_at(machine: &mut TakeOver, mut now: Mono) -> Option<(Mono, ObservedOperation)> {
    loop {
        let look = machine.poll(now);
        if let Some(first) = look.take.into_iter().next() {
            return Some((now, first));
        }
        now = look.again?;
    }
}

/// Checks when an operation of `owner` is tried, given these coordinators: after so many milliseconds, or never.
fn check(
    coordinators: &[(&str, CoordinatorStatus)],
    complete_from: Option<Mono>,
    owner: &str,
    rank: u32,
    want: Option<u64>,
) {
    let takers = coordinators.iter().filter(|(_, standing)| *standing == CoordinatorStatus::Serving);
    let names: Vec<&str> = takers.map(|(name, _)| *name).collect();
    let operation = operation_for(rank, &names);
    let mut machine = TakeOver::new(OWN);
    assert!(machine.members(coordinator_list(coordinators, complete_from)));
    machine.observed(at(0), observed(operation, owner, 7));
    let tried = tries_at(&mut machine, at(0));
    let want = want.map(|after| (at(after), observed(operation, owner, 7)));
    assert_eq!(tried, want, "{coordinators:?}, complete from {complete_from:?}, an operation of {owner}, rank {rank}");
}

#[test]
fn only_orphans_are_taken_in_rendezvous_order() {
    use CoordinatorStatus::{Gone, NotServing, Serving, Unreachable};
    let long_ago = Some(Mono::default());
    let (settle, stagger) = (ms(SETTLE), ms(STAGGER));
    check(&[("other", Serving)], long_ago, "other", 0, None);
    check(&[("other", NotServing)], long_ago, "other", 0, None);
    check(&[("other", Gone)], long_ago, OWN, 0, None);
    check(&[("other", Gone)], long_ago, "other", 0, Some(0));
    check(&[("other", Unreachable)], long_ago, "other", 0, Some(settle));
    check(&[], long_ago, "nobody", 0, Some(settle));
    // A young process may not know every coordinator yet; without a complete list, nothing is known.
    check(&[], Some(at(3000)), "nobody", 0, Some(3000));
    check(&[("other", Gone)], None, "other", 0, None);
    // Other coordinators are alive, and come first for this operation.
    let four = [("other", Gone), ("a", Serving), ("b", Serving), ("c", NotServing)];
    check(&four, long_ago, "other", 0, Some(0));
    check(&four, long_ago, "other", 1, Some(stagger));
    check(&four, long_ago, "other", 2, Some(2 * stagger));
    check(&[("other", Unreachable), ("a", Serving)], long_ago, "other", 1, Some(settle + stagger));
}

#[test]
fn journal_progress_outweighs_suspicion() {
    let operation = operation_for(0, &[]);
    let mut machine = TakeOver::new(OWN);
    machine.members(coordinator_list(&[("other", CoordinatorStatus::Unreachable)], Some(Mono::default())));
    machine.observed(at(0), observed(operation, "other", 1));
    for step in 1..10 {
        assert_eq!(machine.poll(at(step * 400)).take, Vec::new(), "its journal is advancing");
        machine.journal_changed(at(step * 400), operation, Revision::from_u64(1 + step));
    }
    // A stale event changes nothing.
    assert!(!machine.journal_changed(at(3900), operation, Revision::from_u64(3)));
    assert_eq!(tries_at(&mut machine, at(3900)), Some((at(3600) + SETTLE, observed(operation, "other", 10))));
    // The store had a newer state than this coordinator had seen.
    machine.attempted(at(4200), operation, AttemptResult::Moved(observed(operation, "other", 11)));
    assert_eq!(tries_at(&mut machine, at(4200)), Some((at(4200) + SETTLE, observed(operation, "other", 11))));
    // Its owner is alive again; and once it is known to be dead, there is no need to wait.
    machine.attempted(at(5000), operation, AttemptResult::NotNow);
    machine.members(coordinator_list(&[("other", CoordinatorStatus::Serving)], Some(Mono::default())));
    assert_eq!((machine.poll(at(90_000)), machine.is_idle()), (TakeOverPlan::default(), true));
    machine.members(coordinator_list(&[("other", CoordinatorStatus::Gone)], Some(Mono::default())));
    machine.observed(at(90_000), observed(operation, "other", 12));
    assert_eq!(machine.poll(at(90_000)).take, vec![observed(operation, "other", 12)]);
    machine.attempted(at(90_001), operation, AttemptResult::Taken);
    assert_eq!((machine.poll(at(99_000)), machine.is_idle()), (TakeOverPlan::default(), true));
}

#[test]
fn mutual_suspects_back_off_from_taking_over() {
    let names = ["a", "b"];
    let operation = operation_for(0, &[]);
    let mut machines = names.map(|name| {
        let mut machine = TakeOver::new(name);
        let other = if name == "a" { "b" } else { "a" };
        machine.members(coordinator_list(&[(other, CoordinatorStatus::Unreachable)], Some(Mono::default())));
        machine
    });
    let (mut owner, mut now, mut taken) = (0, at(0), Vec::new());
    for mark in 1..9 {
        let taker = 1 - owner;
        machines[taker].observed(now, observed(operation, names[owner], mark));
        let (when, _) = tries_at(&mut machines[taker], now).unwrap();
        machines[taker].attempted(when, operation, AttemptResult::Taken);
        machines[owner].lost(when, operation);
        taken.push(ms(when.since(now)));
        (owner, now) = (taker, when);
    }
    assert_eq!(taken, [500, 1000, 1000, 2000, 2000, 4000, 4000, 8000]);
    machines[0].ended(operation);
    machines[0].observed(now, observed(operation, "b", 99));
    assert_eq!(
        tries_at(&mut machines[0], now).map(|(when, _)| when),
        Some(now + SETTLE),
        "the backoff ends with the operation"
    );
}

#[test]
fn take_over_tries_a_bounded_number_at_a_time() {
    let mut machine = TakeOver::new(OWN);
    assert_eq!(machine.poll(at(0)), TakeOverPlan::default());
    machine.members(coordinator_list(&[("other", CoordinatorStatus::Gone)], Some(Mono::default())));
    let operations: Vec<OperationId> =
        (1..=100).map(|number| OperationId::from_uuid(Uuid::from_u128(number))).collect();
    for operation in &operations {
        machine.observed(at(0), observed(*operation, "other", 1));
    }
    let mut tried = BTreeSet::new();
    loop {
        let look = machine.poll(at(0));
        if look.take.is_empty() {
            break;
        }
        assert_eq!(look.take.len(), CONCURRENT_MAX.min(operations.len() - tried.len()));
        assert_eq!(machine.poll(at(0)), TakeOverPlan::default(), "one after the other");
        for attempt in look.take {
            assert!(tried.insert(attempt.operation));
            machine.attempted(at(0), attempt.operation, AttemptResult::Taken);
        }
    }
    assert_eq!((tried.len(), machine.poll(at(0)), machine.is_idle()), (100, TakeOverPlan::default(), true));
}
