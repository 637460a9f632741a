//! Load balancers: admission, failed updates, crashes, host boots, and shared networks.

use std::collections::BTreeMap;
use std::sync::Arc;

use driver::balancer::BalancerSpec;
use driver::balancer_instance::port_owner;
use driver::{BalancerId, BalancerInstance, BalancerPlacement, DriverError, PortState};
use node_spec::VersionedState;
use world::ids::uuid::Uuid;

use super::model::{World, command, destroy, network_at, nic, port_at, spec};
use crate::{Action, Answer, BalancerAction, Command, Descriptions, GuestAction, Input, Refusal, Ticket};

const NUMBER: u128 = 900;
const ID: BalancerId = BalancerId::from_uuid(Uuid::from_u128(NUMBER));

fn placement(epoch: u64) -> BalancerPlacement {
    BalancerPlacement { epoch, revision: 50 }
}

fn port(number: u128, revision: u64, name: &str) -> VersionedState<PortState> {
    VersionedState::new(revision, PortState { guest: port_owner(ID), ..(*port_at(number, 0, name).value).clone() })
}

/// Applies the balancer with these ports, each on network `port / 10`.
fn apply(operation: u128, epoch: u64, generation: u64, ports: &[u128]) -> Command {
    let spec = BalancerSpec { id: ID, vips: vec![[10, 0, 0, 9].into()], listeners: Vec::new(), pools: Vec::new() };
    let nics = ports.iter().copied().map(nic).collect();
    let instance = BalancerInstance { spec: Arc::new(spec), placement: placement(epoch), generation, nics };
    Command {
        networks: ports.iter().map(|number| network_at(number / 10, 1)).collect(),
        ports: ports.iter().map(|number| port(*number, 1, "")).collect(),
        ..command(operation, 1, 1, NUMBER, Action::Balancer(BalancerAction::Apply(Arc::new(instance))))
    }
}

fn remove(operation: u128, epoch: u64) -> Command {
    command(operation, 1, 1, NUMBER, Action::Balancer(BalancerAction::Remove(placement(epoch))))
}

fn run(world: &mut World, command: Command) -> Answer {
    let ticket = world.send(command);
    world.settle();
    world.answers[&ticket].clone()
}

/// A node with the first generation of the balancer, on ports 11 and 21. All its recordings must replay.
fn started() -> World {
    let mut world = World::new();
    world.replays = true;
    world.settle();
    run(&mut world, apply(1, 1, 1, &[11, 21])).unwrap();
    world
}

/// The epoch and generation that the machine serves.
fn serving(world: &World) -> Option<(u64, u64)> {
    world.machine.balancers.get(&ID).map(|instance| (instance.placement.epoch, instance.generation))
}

/// The machine's networks, and the ports on them.
fn networks(world: &World) -> (Vec<u128>, Vec<u128>) {
    let all = &world.machine.networks;
    let ports = all.values().flat_map(BTreeMap::keys).map(|port| port.as_uuid().as_u128());
    (all.keys().map(|network| network.as_uuid().as_u128()).collect(), ports.collect())
}

fn refuse(world: &mut World, count: usize) {
    let errors = std::iter::repeat_n(DriverError::Refused("no".into()), count);
    world.machine.faults.entry("balancer").or_default().extend(errors);
}

#[test]
fn stale_commands_are_rejected_also_after_a_removal() {
    let mut world = started();
    run(&mut world, apply(2, 2, 5, &[11])).unwrap();
    run(&mut world, apply(3, 2, 5, &[11])).unwrap();
    for stale in [apply(4, 2, 4, &[11]), apply(5, 1, 9, &[11])] {
        assert!(matches!(run(&mut world, stale), Err(Refusal::No(_))));
    }
    run(&mut world, remove(6, 1)).unwrap();
    assert_eq!((serving(&world), networks(&world)), (Some((2, 5)), (vec![1], vec![11])));

    run(&mut world, remove(7, 2)).unwrap();
    world.crash();
    assert!(matches!(run(&mut world, apply(8, 2, 6, &[11])), Err(Refusal::No(_))));
    assert_eq!((serving(&world), networks(&world)), (None, (vec![], vec![])));
    run(&mut world, Command { floor: 51, ..apply(60, 3, 6, &[11]) }).unwrap();
    assert_eq!(serving(&world), Some((3, 6)));
    assert!(world.core.state().balancers.removed.is_empty(), "no operation of that time is left");
}

#[test]
fn failed_update_restores_the_last_instance() {
    let mut world = started();
    // The update and the first restoration fail.
    refuse(&mut world, 2);
    world.machine.balancers.clear();
    assert_eq!(run(&mut world, apply(2, 1, 2, &[11, 31])), Err(Refusal::No("no".into())));
    assert_eq!((serving(&world), networks(&world)), (Some((1, 1)), (vec![1, 2], vec![11, 21])));
    let status = world.core.balancer_statuses().remove(0);
    assert_eq!((status.generation, status.error), (1, None));

    // A new placement has nothing to return to.
    refuse(&mut world, 1);
    run(&mut world, apply(3, 2, 2, &[11])).unwrap_err();
    assert_eq!((serving(&world), networks(&world)), (None, (vec![], vec![])));
    assert_eq!(world.core.balancer_statuses(), []);
}

#[test]
fn failing_restoration_is_reported_and_blocks_nothing() {
    let mut world = started();
    refuse(&mut world, 1000);
    world.crash();
    world.steps(30);
    assert_eq!(world.core.balancer_statuses()[0].error.as_deref(), Some("no"));
    run(&mut world, remove(2, 1)).unwrap();
    assert!(world.core.is_idle() && serving(&world).is_none());
}

#[test]
fn commands_complete_after_a_crash_at_any_point() {
    let cases =
        [(apply(2, 1, 2, &[11, 31]), Some((1, 2)), (vec![1, 3], vec![11, 31])), (remove(2, 1), None, <_>::default())];
    for (command, instance, expected) in cases {
        for (steps, boots) in (0..12).flat_map(|steps| [(steps, false), (steps, true)]) {
            let mut world = started();
            world.send(command.clone());
            world.steps(steps);
            if boots {
                world.power_cut();
                world.settle();
                assert_eq!((serving(&world), networks(&world).1), (None, vec![]), "after {steps} steps");
                world.feed(Input::BalancerCurrent(ID, placement(1)));
            } else {
                world.crash();
            }
            run(&mut world, command.clone()).unwrap();
            assert_eq!((serving(&world), networks(&world)), (instance, expected.clone()), "{steps} steps, {boots}");
        }
    }
}

#[test]
fn after_a_boot_only_a_confirmed_balancer_starts() {
    let mut world = started();
    world.power_cut();
    world.settle();
    // The boot is in the log by now.
    world.crash();
    world.feed(Input::BalancerCurrent(ID, placement(2)));
    world.settle();
    assert_eq!((serving(&world), networks(&world).1), (None, vec![]));
    world.feed(Input::BalancerCurrent(ID, placement(1)));
    world.settle();
    assert_eq!((serving(&world), networks(&world).1), (Some((1, 1)), vec![11, 21]));

    // Within that boot, an agent needs no coordinator.
    world.machine.balancers.clear();
    world.crash();
    world.settle();
    assert_eq!((serving(&world), networks(&world).1), (Some((1, 1)), vec![11, 21]));

    assert_eq!(world.core.obsolete_balancer_command(ID, placement(2), 70), None);
    let removal = world.core.obsolete_balancer_command(ID, placement(1), 70).unwrap();
    run(&mut world, removal).unwrap();
    assert_eq!((serving(&world), networks(&world)), (None, (vec![], vec![])));
}

#[test]
fn balancer_retains_its_network_and_follows_pushes() {
    let mut world = started();
    run(&mut world, command(2, 1, 1, 12, Action::Guest(GuestAction::Build(spec(12))))).unwrap();
    run(&mut world, command(3, 1, 1, 12, destroy(12, &[]))).unwrap();
    assert_eq!(networks(&world), (vec![1, 2], vec![11, 21]));

    world.machine.balancers.clear();
    let ports = vec![port(11, 9, "changed"), port(41, 9, "")];
    world.feed(Input::Networks(Ticket(99), Descriptions { ports, ..Descriptions::default() }));
    world.settle();
    assert_eq!(world.applied[0].as_ref().unwrap().ports_unknown, [nic(41).port]);
    assert_eq!(world.machine.networks[&nic(11).network][&nic(11).port], "changed");
    assert_eq!(serving(&world), Some((1, 1)), "it is applied again with the changed port");
}

#[test]
fn removals_are_bounded_while_an_operation_is_stuck() {
    let mut world = started();
    run(&mut world, remove(2, 1)).unwrap();
    for number in 100..200_u64 {
        let removal = BalancerAction::Remove(BalancerPlacement { epoch: 1, revision: number });
        run(&mut world, command(number.into(), 1, 1, number.into(), Action::Balancer(removal))).unwrap();
    }
    world.feed(crate::Input::OperationsEnded(crate::Generation::of(1), vec![4..90, 91..200]));
    world.log = world.core.state().live();
    world.crash();
    assert_eq!(world.core.state().balancers.removed.len(), crate::core::REMOVALS_MAX);
    assert!(matches!(run(&mut world, apply(3, 1, 2, &[11])), Err(Refusal::NotNow(_))));
    assert_eq!(serving(&world), None, "a late command does not undo a forgotten removal");

    let mut retry = apply(3, 2, 2, &[11]);
    if let Action::Balancer(BalancerAction::Apply(instance)) = &mut retry.action {
        Arc::make_mut(instance).placement.revision = 200;
    }
    run(&mut world, retry).unwrap();
    assert_eq!(serving(&world), Some((2, 2)));
}
