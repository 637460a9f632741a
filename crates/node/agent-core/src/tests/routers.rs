//! The descriptions of routers that a node no longer uses.

use std::sync::Arc;

use driver::network::RouterInterface;

use super::model::{World, command, destroy, spec};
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
