//! Commands whose answer follows from earlier ones.

use super::model::{World, command, destroy, spec};
use crate::{Action, Command, Generation, GuestAction, Input, Refusal};

fn build(operation: u128, epoch: u64, step: u32) -> Command {
    command(operation, epoch, step, 11, Action::Guest(GuestAction::Build(spec(11))))
}

#[test]
fn late_and_repeated_commands_are_stale() {
    let mut world = World::new();
    assert!(!world.core.is_stale(&build(1, 2, 2)));
    world.send(build(1, 2, 2));
    assert!(!world.core.is_stale(&build(1, 2, 2)), "a retry joins the running step");
    world.settle();
    assert!(world.core.is_stale(&build(1, 2, 2)), "repeated");
    assert!(world.core.is_stale(&build(1, 2, 1)), "superseded");
    assert!(world.core.is_stale(&build(1, 1, 3)), "fenced");
    assert!(!world.core.is_stale(&build(1, 2, 3)));
    assert!(!world.core.is_stale(&build(2, 1, 1)));
}

#[test]
fn stuck_operations_do_not_retain_later_ones() {
    let mut world = World::new();
    world.replays = true;
    world.settle();
    for operation in 1..=40 {
        world.send(if operation % 2 == 1 {
            build(operation, 1, 1)
        } else {
            command(operation, 1, 1, 11, destroy(11, &[]))
        });
        world.settle();
    }
    // The second coordinator's view is older.
    for ranges in [vec![21..40, 2..10], vec![5..20, 21..30]] {
        world.feed(Input::OperationsEnded(Generation::of(1), ranges));
    }
    let compacted = world.core.state().live();
    world.log = compacted.iter().map(|entry| crate::decode(crate::encode("node", entry)).unwrap().1).collect();
    world.crash();
    world.settle();
    let retained: Vec<u64> = world.core.state().operations.values().map(|operation| operation.created).collect();
    assert_eq!(retained, [1, 20, 40]);
    assert_eq!(world.core.state().own_command_revision(), 40);

    let late = world.send(build(39, 1, 1));
    world.settle();
    assert!(matches!(world.answers[&late], Err(Refusal::No(_))));
    assert!(world.core.reports().is_empty(), "a forgotten build is not executed again");
    let resumed = world.send(Command { floor: 20, ..build(20, 1, 2) });
    world.settle();
    assert!(world.answers[&resumed].is_ok());
    assert_eq!(world.core.state().watermarks.ended().len(), 1, "the floor has passed the first range");
}
