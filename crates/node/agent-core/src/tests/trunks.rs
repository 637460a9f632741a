//! Subports and their networks: in commands and pushes, and across crashes.

use driver::trunk::{TrunkPeer, TrunkRole};
use driver::{DriverError, PortId, PortState};
use node_spec::VersionedState;

use super::model::{World, command, destroy, guest, network_at, nic, port_at, spec};
use crate::{Action, Command, Descriptions, GuestAction, Input, Ticket};

type Port = VersionedState<PortState>;

/// The number of the guest and of its port. Port `n` is on network `n / 10`.
const PARENT: u128 = 11;

fn peer(number: u128, vlan: u16) -> TrunkPeer {
    TrunkPeer { port: nic(number).port, network: nic(number).network, vlan }
}

fn with_role(number: u128, revision: u64, role: TrunkRole) -> Port {
    let port = (*port_at(number, 0, "").value).clone();
    VersionedState::new(revision, PortState { guest: guest(PARENT), trunk: Some(Box::new(role)), ..port })
}

fn parent(revision: u64, subports: &[(u128, u16)]) -> Port {
    with_role(PARENT, revision, TrunkRole::Parent(subports.iter().map(|(port, vlan)| peer(*port, *vlan)).collect()))
}

fn subport(number: u128, revision: u64, vlan: u16) -> Port {
    with_role(number, revision, TrunkRole::Subport(peer(PARENT, vlan)))
}

fn build(number: u128) -> Command {
    command(number, 1, 1, number, Action::Guest(GuestAction::Build(spec(number))))
}

/// A node whose guest was built with the subports 12 and 21.
fn started() -> World {
    let mut world = World::new();
    world.replays = true;
    let ports = vec![subport(21, 1, 7), subport(12, 1, 8), parent(1, &[(21, 7), (12, 8)])];
    let ticket = world.send(Command { networks: vec![network_at(1, 1), network_at(2, 1)], ports, ..build(PARENT) });
    world.settle();
    assert!(world.answers[&ticket].is_ok());
    world
}

/// Sends the ports with their networks.
fn send(world: &mut World, ports: Vec<Port>) {
    let networks = ports.iter().map(|port| network_at(port.value.network.as_uuid().as_u128(), port.revision)).collect();
    world.feed(Input::Networks(Ticket(99), Descriptions { networks, ports, ..Descriptions::default() }));
}

/// Pushes the ports, and returns those that the node asks for again.
fn push(world: &mut World, ports: Vec<Port>) -> Vec<u128> {
    send(world, ports);
    world.settle();
    world.applied.pop().unwrap().unwrap().ports_unknown.iter().map(number).collect()
}

fn number(port: &PortId) -> u128 {
    port.as_uuid().as_u128()
}

/// The networks and ports of the machine.
fn applied(world: &World) -> (Vec<u128>, Vec<u128>) {
    let networks = &world.machine.networks;
    assert!(networks.keys().eq(world.core.state().described.networks.keys()), "the agent knows the same networks");
    let ports = networks.values().flat_map(|ports| ports.keys().map(number));
    (networks.keys().map(|id| id.as_uuid().as_u128()).collect(), ports.collect())
}

#[test]
fn subports_follow_the_list_of_their_parent() {
    let mut world = started();
    assert_eq!(applied(&world), (vec![1, 2], vec![11, 12, 21]));

    assert_eq!(push(&mut world, vec![subport(31, 2, 9)]), [31], "its parent does not list it yet");
    assert_eq!(push(&mut world, vec![parent(2, &[(21, 7), (31, 9)])]), [31]);
    assert_eq!(applied(&world), (vec![1, 2], vec![11, 21]));
    assert!(push(&mut world, vec![subport(31, 2, 9)]).is_empty());
    assert_eq!(applied(&world), (vec![1, 2, 3], vec![11, 21, 31]));

    // Two subports never have one VLAN, not even while the description of the first is outdated.
    assert_eq!(push(&mut world, vec![subport(31, 3, 7), parent(3, &[(21, 9), (31, 7)])]), [21]);
    assert_eq!(applied(&world), (vec![1, 3], vec![11, 31]));

    assert!(push(&mut world, vec![port_at(PARENT, 4, "")]).is_empty());
    assert_eq!(push(&mut world, vec![subport(31, 3, 7)]), [31], "a late description does not restore it");
    assert_eq!(applied(&world), (vec![1], vec![11]));
}

#[test]
fn subport_gets_the_metadata_of_its_parent() {
    let mut world = started();
    let metadata: driver::Documents = [("latest/meta-data/hostname", "renamed")].into_iter().collect();
    let renamed = PortState { metadata: metadata.clone(), ..(*parent(0, &[(21, 7)]).value).clone() };
    let (network, version) = (nic(21).network, world.core.version_of(nic(21).network));
    push(&mut world, vec![VersionedState::new(2, renamed)]);
    let state = world.core.state().described.assemble(network, 0, &world.core.remote).unwrap();
    assert_eq!(state.ports[0].metadata, metadata);
    assert!(world.core.version_of(network) > version, "its network is applied again");
}

#[test]
fn former_subport_becomes_a_nic_before_its_removal() {
    let mut world = started();
    let ticket = world.send(Command { ports: vec![port_at(21, 2, "")], ..build(21) });
    world.settle();
    assert!(world.answers[&ticket].is_ok());
    push(&mut world, vec![parent(2, &[])]);
    assert_eq!(applied(&world), (vec![1, 2], vec![11, 21]));
}

#[test]
fn subports_and_networks_leave_despite_a_crash() {
    for steps in 0..16 {
        let mut world = started();
        world.crash();
        world.settle();
        assert_eq!(applied(&world), (vec![1, 2], vec![11, 12, 21]));

        world.machine.faults.insert("no_network", [DriverError::Failed("busy".into())].into());
        let change = || vec![parent(2, &[(12, 8), (31, 7)]), subport(31, 2, 7)];
        send(&mut world, change());
        world.steps(steps);
        world.tear();
        world.crash();
        push(&mut world, change());
        assert_eq!(applied(&world), (vec![1, 3], vec![11, 12, 31]), "crash after {steps} steps");

        let removal = || command(50, 1, 1, PARENT, destroy(PARENT, &[]));
        world.send(removal());
        world.steps(steps);
        world.crash();
        world.send(removal());
        world.settle();
        assert_eq!(applied(&world), (vec![], vec![]), "crash after {steps} steps");
    }
}

#[test]
fn subport_joins_a_network_that_is_being_removed() {
    for steps in 0..8 {
        let mut world = started();
        send(&mut world, vec![parent(2, &[(22, 7)])]);
        world.steps(steps);
        let ports = vec![parent(2, &[(22, 7)]), subport(22, 2, 7)];
        let update = Descriptions { networks: vec![network_at(2, 1)], ports, ..Descriptions::default() };
        world.feed(Input::Networks(Ticket(100), update));
        world.settle();
        assert_eq!(world.applied.iter().flatten().count(), 2, "both pushes are answered");
        assert_eq!(applied(&world), (vec![1, 2], vec![11, 22]), "after {steps} steps");
    }
}

#[test]
fn subport_returns_while_its_removal_is_being_logged() {
    for steps in 0..4 {
        let mut world = started();
        let removal = Descriptions { ports: vec![parent(2, &[(12, 8)])], ..Descriptions::default() };
        world.feed(Input::Networks(Ticket(100), removal));
        world.steps(steps);
        assert!(push(&mut world, vec![parent(3, &[(21, 7)]), subport(21, 3, 7)]).is_empty());
        assert_eq!(applied(&world), (vec![1, 2], vec![11, 21]), "after {steps} steps");
    }
}

#[test]
fn push_is_answered_while_an_action_removes_its_network() {
    for steps in 0..10 {
        let mut world = World::new();
        world.send(build(21));
        world.settle();
        world.send(command(50, 1, 1, 21, destroy(21, &[])));
        world.steps(steps);
        send(&mut world, vec![port_at(21, 2, "renamed")]);
        world.settle();
        assert_eq!(world.applied.iter().flatten().count(), 1, "after {steps} steps");
        assert_eq!(applied(&world), (vec![], vec![]), "after {steps} steps");
    }
}
