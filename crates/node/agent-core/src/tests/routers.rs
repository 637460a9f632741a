//! The descriptions of routers that a node no longer uses, and of those that it runs without a guest.

use std::sync::Arc;

use driver::network::RouterInterface;

use super::model::{World, command, destroy, network, network_at, spec};
use crate::left_routers::LEFT_ROUTERS_MAX;
use crate::{Action, Descriptions, Entry, GuestAction, Input, Ticket};

fn describe(world: &mut World, id: &str) {
    let mut router = super::codec::router();
    id.clone_into(&mut Arc::make_mut(&mut router.value).id);
    world.feed(Input::Networks(Ticket(0), Descriptions { routers: vec![router], ..Descriptions::default() }));
    world.settle();
}

fn build_behind(world: &mut World, guest: u128, router: &str) {
    describe(world, router);
    let mut build = command(guest, 1, 1, guest, Action::Guest(GuestAction::Build(spec(guest))));
    let interface =
        RouterInterface { router: router.to_owned(), address: "10.0.0.1/24".parse().unwrap(), mac: "aa".into() };
    Arc::make_mut(&mut build.networks[0].value).routers.push(interface);
    world.send(build);
    world.settle();
}

#[test]
fn routers_that_were_left_longest_ago_are_forgotten() {
    let mut world = World::new();
    world.settle();
    describe(&mut world, "awaited");
    build_behind(&mut world, 11, "used");
    for guest in 100..170 {
        build_behind(&mut world, guest, &guest.to_string());
        world.send(command(guest, 1, 2, guest, destroy(guest, &[])));
        world.settle();
    }
    let to_id = |entry| if let Entry::Router(router) = entry { Some(router.value.id.clone()) } else { None };
    let retained: Vec<String> = world.core.state().live().into_iter().filter_map(to_id).collect();
    assert_eq!(retained[LEFT_ROUTERS_MAX - 1..], ["169", "awaited", "used"]);
}

#[test]
fn left_router_is_reported_until_it_is_released() {
    let mut world = World::new();
    world.settle();
    describe(&mut world, "awaited");
    build_behind(&mut world, 11, "r");
    assert!(world.core.list_guestless_routers().is_empty());
    world.send(command(11, 1, 2, 11, destroy(11, &[])));
    world.settle();
    assert_eq!(world.core.list_guestless_routers(), ["r"]);

    let mut released = super::codec::router();
    released.revision += 1;
    Arc::make_mut(&mut released.value).node_index = None;
    world.feed(Input::Networks(Ticket(0), Descriptions { routers: vec![released], ..Descriptions::default() }));
    world.settle();
    assert!(world.core.list_guestless_routers().is_empty());
}

/// Describes the router `r` and its network.
fn describe_gateway(world: &mut World, revision: u64, is_dedicated: bool) {
    let mut router = super::codec::router();
    router.revision = revision;
    Arc::make_mut(&mut router.value).gateway_network = is_dedicated.then(|| network(1));
    let update =
        Descriptions { routers: vec![router], networks: vec![network_at(1, revision)], ..Descriptions::default() };
    world.feed(Input::Networks(Ticket(0), update));
    world.settle();
}

#[test]
fn dedicated_gateway_has_its_network_until_released() {
    let mut world = World::new();
    world.settle();
    describe_gateway(&mut world, 10, true);
    assert_eq!(world.machine.networks.len(), 1);

    world.send(command(11, 1, 1, 11, Action::Guest(GuestAction::Build(spec(11)))));
    world.settle();
    world.send(command(11, 1, 2, 11, destroy(11, &[])));
    world.settle();
    assert_eq!(world.machine.networks.len(), 1, "it outlives the last guest");

    world.power_cut();
    world.settle();
    assert_eq!(world.machine.networks.len(), 1);
    assert_eq!(world.core.list_guestless_routers(), ["r"]);

    describe_gateway(&mut world, 12, false);
    assert_eq!(world.machine.networks.len(), 0);
    describe_gateway(&mut world, 11, true);
    assert_eq!(world.machine.networks.len(), 0, "a late description does not restore it");
    assert!(world.core.list_guestless_routers().is_empty());
}
