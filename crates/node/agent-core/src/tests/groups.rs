//! Updates of a group's members from two coordinators, which overlap with the log's appends.

use std::sync::Arc;

use driver::{GroupId, GroupState};
use node_spec::{GroupChange, VersionedState};
use world::ids::uuid::Uuid;

use super::model::World;
use crate::{Descriptions, Entry, Input, Ticket};

fn group() -> GroupId {
    GroupId::from_uuid(Uuid::from_u128(4))
}

fn send(world: &mut World, (since, revision): (u64, u64), added: &[u8], removed: &[u8]) {
    let hosts = |lasts: &[u8]| lasts.iter().map(|last| format!("10.0.0.{last}/32").parse().unwrap()).collect();
    let change = GroupChange { group: group(), since, revision, added: hosts(added), removed: hosts(removed) };
    let update = Descriptions { group_changes: vec![change], ..Descriptions::default() };
    world.feed(Input::Networks(Ticket(revision), update));
}

#[test]
fn update_that_reverts_a_pending_one_is_logged() {
    let mut world = World::new();
    world.settle();
    let empty = VersionedState { revision: 5, value: Arc::new(GroupState { id: group(), members: <_>::default() }) };
    world.feed(Input::Networks(Ticket(5), Descriptions { groups: vec![empty], ..Descriptions::default() }));
    world.settle();
    // The second matches the members in memory, because the first is not durable yet.
    send(&mut world, (5, 6), &[2], &[]);
    send(&mut world, (5, 7), &[], &[2]);
    world.settle();
    // Without a pending entry, such an update needs none.
    send(&mut world, (7, 8), &[], &[2]);
    world.settle();
    let revision = |entry: &Entry| if let Entry::GroupChange(change) = entry { Some(change.revision) } else { None };
    assert_eq!(world.log.iter().filter_map(revision).collect::<Vec<_>>(), [6, 7]);
}
