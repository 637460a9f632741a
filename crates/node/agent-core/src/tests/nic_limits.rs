//! The NIC limits of a flavor, as the driver gets them.

use std::sync::Arc;

use driver::qos::{BandwidthLimit, PortQos};
use driver::{DiskChange, GuestSpec, PortState, Reconfigure, VersionedState};

use super::model::{World, command, nic, port_at, spec};
use crate::{Action, Command, Descriptions, GuestAction, Input, PortAction, Ticket};

const GUEST: u128 = 11;

fn spec_with(kilobytes: u32) -> Arc<GuestSpec> {
    let hardware = [("quota:vif_outbound_average".to_owned(), kilobytes.to_string())].into();
    Arc::new(GuestSpec { hardware, ..(*spec(GUEST)).clone() })
}

fn perform(world: &mut World, command: Command) {
    let ticket = world.send(command);
    world.settle();
    assert!(world.answers[&ticket].is_ok(), "{:?}", world.answers[&ticket]);
}

fn start() -> World {
    let mut world = World::new();
    perform(&mut world, command(1, 1, 1, GUEST, Action::Guest(GuestAction::Build(spec_with(100)))));
    world
}

fn egress_kbps(world: &World, port: u128) -> Option<u32> {
    let state = world.core.state().described.assemble(nic(port).network, 0, &world.core.remote).unwrap();
    Some(state.ports[0].qos.as_ref()?.egress?.kbps.get())
}

#[test]
fn limit_covers_later_nics_and_caps_a_policy() {
    let mut world = start();
    perform(&mut world, command(2, 1, 1, GUEST, Action::Port(PortAction::Plug(nic(21).into()))));
    for (revision, policy, expected) in [(2, 9000, 800), (3, 500, 500), (4, 0, 800)] {
        let qos = Some(Box::new(PortQos { egress: BandwidthLimit::new(policy, 0), ..PortQos::default() }));
        let ports = vec![VersionedState::new(revision, PortState { qos, ..(*port_at(GUEST, 0, "").value).clone() })];
        world.feed(Input::Networks(Ticket(90 + revision), Descriptions { ports, ..Descriptions::default() }));
        world.settle();
        assert_eq!(egress_kbps(&world, GUEST), Some(expected));
        world.crash();
        world.settle();
        assert_eq!([GUEST, 21].map(|port| egress_kbps(&world, port)), [Some(expected), Some(800)]);
    }
}

#[test]
fn resize_replaces_the_limit_of_an_unchanged_port() {
    let mut world = start();
    let network = nic(GUEST).network;
    for (operation, kilobytes, expected) in [(2, 200, Some(1600)), (3, 0, None), (4, 100, Some(800))] {
        let version = world.core.version_of(network);
        let to = Reconfigure {
            spec: spec_with(kilobytes),
            disk: DiskChange::Grow,
            starts: true,
            grace: None,
            retain_as: None,
        };
        let resize = command(operation, 1, 1, GUEST, Action::Guest(GuestAction::Reconfigure(Arc::new(to))));
        perform(&mut world, Command { ports: vec![port_at(GUEST, 1, "")], ..resize });
        assert_eq!(egress_kbps(&world, GUEST), expected);
        assert!(world.core.version_of(network) > version, "its network is applied again");
    }
}
