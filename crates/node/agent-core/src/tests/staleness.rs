//! Commands whose answer follows from earlier ones.

use super::model::{World, command, spec};
use crate::{Action, Command, GuestAction};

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
