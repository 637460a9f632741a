//! Nodes, as operators see them.

use names::Listing;
use nodes::UnknownGuest;
use pki::Role;
use placement::provider::used_key;
use placement::{Node, Provider};
use proto::operator::v1 as wire;
use store::Reader;

use crate::context::Context;

/// All nodes, by name.
pub(crate) fn all(context: &Context, reader: &Reader<'_>) -> Vec<wire::Node> {
    let nodes = reader.all::<Node>().filter_map(Result::ok);
    nodes.map(|(node, _)| describe(context, reader, node)).collect()
}

/// Describes a guest that the cell has no record of, as its node reports it.
pub(crate) fn describe_unknown_guest(guest: &UnknownGuest) -> String {
    let name = if guest.name.is_empty() { String::new() } else { format!(" {}", guest.name) };
    format!("{} {}{name}", guest.guest, guest.state)
}

pub(crate) fn describe(context: &Context, reader: &Reader<'_>, node: Node) -> wire::Node {
    let provider = reader.get::<Provider>(&node.provider).ok().flatten();
    let amounts = provider.map(|(provider, _)| {
        let amount = |(class, inventory): (&String, &placement::Inventory)| wire::Amount {
            class: class.clone(),
            used: reader.counter(&used_key(provider.id, class)),
            capacity: inventory.capacity(),
        };
        provider.inventories.iter().map(amount).collect()
    });
    let servers = reader.count_by(servers::BY_NODE, &node.name);
    let unknown = context.sessions.unknown_guests(&node.name);
    let listing = context.directory.get(Role::Agent, &node.name);
    let status = listing.as_ref().map(|listing| &listing.status);
    // Liveness still lists the agent of a removed node for a while.
    let endpoint = listing
        .as_ref()
        .filter(|_| !node.is_retired())
        .and_then(|listing| listing.endpoints.get(Listing::RPC).cloned());
    wire::Node {
        self_check_failure: node.health().self_check_failure.unwrap_or_default(),
        up: status.is_some_and(|status| *status == names::Status::Alive),
        status: status.map(|status| status.name().to_owned()).unwrap_or_default(),
        evidence: status.map(names::Status::evidence).unwrap_or_default(),
        since_us: status.and_then(names::Status::since).map_or(0, |since| since.as_micros()),
        machine: listing.as_ref().map(|listing| listing.machine.clone()).unwrap_or_default(),
        // The current endpoint if known, else the one from the node's last inventory report.
        endpoint: endpoint.unwrap_or(node.endpoint),
        hypervisor: node.hypervisor,
        zone: node.zone,
        // An empty reason would read as enabled.
        disabled: node
            .disabled
            .map_or_else(String::new, |it| if it.is_empty() { "no reason given".into() } else { it }),
        servers: u32::try_from(servers).unwrap_or(u32::MAX),
        amounts: amounts.unwrap_or_default(),
        unknown_guests: unknown.into_iter().map(|guest| describe_unknown_guest(&guest)).collect(),
        refused: context.sessions.refusal(&node.name).unwrap_or_default(),
        release: node.release,
        name: node.name,
    }
}
