//! Updates of a group's members from two coordinators, which overlap with the log's appends.

use driver::GroupId;
use node_spec::GroupChange;
use world::ids::uuid::Uuid;

use super::model::World;
use crate::{Descriptions, Entry, Input, Ticket};

fn send(world: &mut World, (since, revision): (u64, u64), added: &[u8], removed: &[u8]) {
    let hosts = |lasts: &[u8]| lasts.iter().map(|last| format!("10.0.0.{last}/32").parse().unwrap()).collect();
    let group = GroupId::from_uuid(Uuid::from_u128(4));
    let change = GroupChange { group, since, revision, added: hosts(added), removed: hosts(removed) };
    let update = Descriptions { group_changes: vec![change], ..Descriptions::default() };
    world.feed(Input::Networks(Ticket(revision), update));
}

#[test]
fn update_that_reverts_a_pending_one_is_logged() {
    let mut world = World::new();
    world.settle();
    send(&mut world, (0, 5), &[1], &[]);
    world.settle();
    // The second matches the members in memory, because the first is not durable yet.
    send(&mut world, (5, 6), &[2], &[]);
    send(&mut world, (5, 7), &[], &[2]);
    world.settle();
    // Without a pending entry, such an update needs none.
    send(&mut world, (7, 8), &[], &[2]);
    world.settle();
    let revision = |entry: &Entry| if let Entry::GroupChange(change) = entry { Some(change.revision) } else { None };
    assert_eq!(world.log.iter().filter_map(revision).collect::<Vec<_>>(), [5, 6, 7]);
}
