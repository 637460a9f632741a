//! Retained disks: they survive crashes, failed restores and late commands, and only a purge erases them.

use driver::{DriverError, ObservedState};

use super::model::{World, command, guest, spec};
use super::sweep::{Crash, play, power_states};
use crate::PowerState::{Absent, Running, Stopped};
use crate::{Action, Answer, Command, Disposal, GuestAction, Refusal, RestoreOptions};

const GUEST: u128 = 11;
const RUNNING: RestoreOptions = RestoreOptions { reuse_disks: true, stay_stopped: false };
const STOPPED: RestoreOptions = RestoreOptions { stay_stopped: true, ..RUNNING };

fn build() -> Command {
    command(1, 1, 1, GUEST, Action::Guest(GuestAction::Build(spec(GUEST))))
}

fn destroy(operation: u128, disks: Disposal) -> Command {
    let action = GuestAction::Destroy { networks: Vec::new(), volumes: Vec::new(), disks };
    command(operation, 1, 1, GUEST, Action::Guest(action))
}

fn restore(operation: u32, options: RestoreOptions) -> Command {
    command(operation.into(), 1, operation, GUEST, Action::Guest(GuestAction::Restore(spec(GUEST), options)))
}

fn perform(world: &mut World, commands: &[Command]) -> Vec<Answer> {
    play(world, commands, &[], Crash::Kill)
}

fn retain_guest() -> World {
    let mut world = World::new();
    world.replays = true;
    perform(&mut world, &[build(), destroy(2, Disposal::Retain)]);
    world.steps = 0;
    world
}

fn list_crashes(steps: usize) -> impl Iterator<Item = (usize, Crash)> {
    (1..=steps).flat_map(|at| [Crash::Kill, Crash::Torn, Crash::Power].map(|kind| (at, kind)))
}

#[test]
fn retained_disks_return_wherever_the_agent_crashes() {
    let commands = [restore(3, RUNNING), destroy(4, Disposal::Retain), restore(5, STOPPED)];
    let mut baseline = retain_guest();
    perform(&mut baseline, &commands);
    for (at, kind) in list_crashes(baseline.steps) {
        let mut world = retain_guest();
        let answers = play(&mut world, &commands, &[at], kind);
        assert_eq!(power_states(&answers), [Running, Absent, Stopped], "crash at {at}, {kind:?}");
        assert_eq!(world.machine.guests[&guest(GUEST)], ObservedState::Stopped, "crash at {at}, {kind:?}");
        assert!(world.machine.retained.is_empty() && world.machine.ran_twice.is_empty(), "crash at {at}, {kind:?}");
    }
}

#[test]
fn failed_restore_retains_the_disks_again() {
    for (at, kind) in list_crashes(20) {
        let mut world = retain_guest();
        world.machine.faults.insert("run", vec![DriverError::Refused("no memory".into()); 3].into());
        let answers = play(&mut world, &[restore(3, RUNNING)], &[at], kind);
        assert_eq!(answers, [Err(Refusal::No("no memory".into()))], "crash at {at}, {kind:?}");
        assert!(world.machine.retained.contains(&guest(GUEST)), "crash at {at}, {kind:?}");
        assert!(world.machine.guests.is_empty() && world.machine.networks.is_empty(), "crash at {at}, {kind:?}");
    }
}

#[test]
fn only_a_purge_erases_retained_disks() {
    let mut world = retain_guest();
    perform(&mut world, &[destroy(3, Disposal::Erase)]);
    assert_eq!(world.machine.retained.len(), 1);
    let answers = perform(&mut world, &[destroy(4, Disposal::Purge), restore(5, RUNNING)]);
    assert_eq!(answers[1], Err(Refusal::No("no such disk".into())));
    assert!(world.machine.retained.is_empty() && world.machine.guests.is_empty());
}

#[test]
fn late_destroy_does_not_affect_a_restored_guest() {
    let mut world = retain_guest();
    perform(&mut world, &[Command { floor: 4, ..restore(4, RUNNING) }]);
    world.crash();
    perform(&mut world, &[destroy(2, Disposal::Retain), destroy(3, Disposal::Purge)]);
    assert!(matches!(world.machine.guests[&guest(GUEST)], ObservedState::Running(_)));
}
