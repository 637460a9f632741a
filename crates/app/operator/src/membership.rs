//! Decides which processes belong to the cell. Liveness cannot: a dead host stays listed as unreachable after its removal.

use std::collections::BTreeSet;
use std::sync::Arc;

use members::Member;
use names::{Listing, Status};
use pki::Role;
use placement::Node;
use store::{CompleteView, Reader};

/// The processes that belong to the cell.
pub(crate) fn list_expected(reader: &Reader<'_>) -> BTreeSet<(Role, String)> {
    let parse = |identity: String| {
        let (role, name) = identity.split_once('/')?;
        Some((role.parse::<Role>().ok()?, name.to_owned()))
    };
    let control = upgrade::control_processes(reader).into_iter().filter_map(parse);
    let members = reader.all::<Member>().flatten().map(|(member, _)| (member.role, member.name));
    let nodes = reader.all::<Node>().flatten().filter(|(node, _)| !node.is_retired());
    let all = control.chain(members).chain(nodes.map(|(node, _)| (Role::Agent, node.name)));
    all.filter(|(role, _)| *role != Role::Operator).collect()
}

/// Drops the listings of removed processes.
pub(crate) fn omit_removed(view: &CompleteView, mut listings: Vec<Arc<Listing>>) -> Vec<Arc<Listing>> {
    if listings.iter().any(|listing| listing.status != Status::Alive) {
        let expected = view.peek(list_expected);
        listings.retain(|listing| {
            listing.status == Status::Alive
                || expected.contains(&(listing.identity.role, listing.identity.name.clone()))
        });
    }
    listings
}
