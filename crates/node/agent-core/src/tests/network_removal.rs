//! A network changes while its last port is removed from the node.

use driver::NetworkSpec;
use node_spec::VersionedState;

use super::model::{World, command, destroy, network, spec};
use crate::{Action, Command, Descriptions, GuestAction, Input, Ticket};

fn build(number: u128) -> Command {
    command(number, 1, 1, number, Action::Guest(GuestAction::Build(spec(number))))
}

/// A node that has received the removal of the only guest on network 1.
fn begin_removal() -> World {
    let mut world = World::new();
    world.send(build(11));
    world.settle();
    world.send(command(50, 1, 1, 11, destroy(11, &[])));
    world
}

fn push_change(world: &mut World) {
    let networks = vec![VersionedState::new(2, NetworkSpec::minimal(network(1), "renamed".to_owned(), 1500))];
    world.feed(Input::Networks(Ticket(99), Descriptions { networks, ..Descriptions::default() }));
}

#[test]
fn slow_log_does_not_restore_a_removed_network() {
    for steps_before_crash in 0..8 {
        let mut world = begin_removal();
        world.step();
        push_change(&mut world);
        world.settle_without_disk();
        assert_eq!(world.machine.networks.len(), 0, "the removal has overtaken the description");
        world.steps(steps_before_crash);
        assert_eq!(world.machine.networks.len(), 0, "after {steps_before_crash} steps");
        world.crash();
        world.settle();
        assert_eq!(world.machine.networks.len(), 0, "crash after {steps_before_crash} steps");
    }
}

#[test]
fn network_follows_its_guests_in_any_order() {
    for seed in 0..1200_usize {
        let mut world = begin_removal();
        world.shuffle = Some(seed as u64);
        world.steps(seed % 5);
        push_change(&mut world);
        world.steps(seed % 7);
        let has_new_guest = seed.is_multiple_of(2);
        if has_new_guest {
            world.send(build(12));
        }
        world.settle();
        let expected = usize::from(has_new_guest);
        assert_eq!(world.machine.networks.len(), expected, "seed {seed}");
        assert_eq!(world.machine.networks.values().flatten().count(), expected, "ports, seed {seed}");
        assert_eq!(world.core.state().described.networks.len(), expected, "log, seed {seed}");
        assert_eq!(world.applied.iter().flatten().count(), 1, "the push is answered, seed {seed}");
        assert_eq!(world.answers.values().flatten().count(), 2 + expected, "answers, seed {seed}");
    }
}
