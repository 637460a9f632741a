//! One node in detail. Its servers are listed by the compute API.

use driver::pci::PciAddress;
use migration::DRAINED;
use migration::node_plan::Reason;
use migration::node_progress::{self, NodeProgress};
use placement::claim::{BY_PROVIDER_OR_PROJECT, ClaimTerm};
use placement::{Claim, Node, tree};
use proto::operator::v1 as wire;
use servers::{Fence, Server};
use store::{DecodeError, Reader};
use volumes::volume::BY_HOST;
use world::Wall;

use crate::context::Context;

pub(super) fn show(context: &Context, reader: &Reader<'_>, name: &str) -> Result<wire::ShowNodeResponse, DecodeError> {
    let Some((node, _)) = reader.get::<Node>(name)? else { return Ok(wire::ShowNodeResponse::default()) };
    let micros = |time: Option<Wall>| time.map_or(0, Wall::as_micros);
    let fence = Fence::or_isolation_of(reader, name)?;
    Ok(wire::ShowNodeResponse {
        id: node.id.to_string(),
        hypervisor_version: node.hypervisor_version,
        facts: node.facts.clone(),
        traits: node.traits.clone(),
        booted_us: micros(node.booted()),
        started_us: micros(node.started),
        is_removed: node.is_retired(),
        is_drained: node.disabled.as_deref() == Some(DRAINED),
        fence: fence.map(|(fence, _)| wire::NodeFence { at_us: fence.at.as_micros(), by: fence.by }),
        maintenance: node_progress::of(reader, name)?.iter().map(maintenance).collect(),
        devices: devices(reader, &node)?,
        volumes: reader.count_by(BY_HOST, name) as u64,
        as_of_us: 0,
        node: Some(crate::nodes::describe(context, reader, node)),
    })
}

fn maintenance(progress: &NodeProgress) -> wire::NodeMaintenance {
    let action = match progress.reason {
        Reason::Drain => "drain",
        Reason::Return => "return",
        Reason::Fence { rebuild: false } | Reason::Isolation => "fence",
        Reason::Fence { rebuild: true } => "fence-rebuild",
    };
    wire::NodeMaintenance {
        action: action.to_owned(),
        operation: progress.operation.to_string(),
        accepted_us: progress.accepted.as_micros(),
        since: progress.since,
        concurrency: progress.concurrency,
        migrated: progress.migrated as u64,
    }
}

/// Each device is a child provider with the name `NODE_PART`.
fn devices(reader: &Reader<'_>, node: &Node) -> Result<Vec<wire::NodeDevice>, DecodeError> {
    let (mut devices, prefix) = (Vec::new(), format!("{}_", node.name));
    for (provider, _) in tree::descendants(reader, node.provider)? {
        let Some(address) = provider.name.strip_prefix(prefix.as_str()).and_then(PciAddress::of_part) else { continue };
        let term = ClaimTerm::Provider(provider.id).text();
        let claim = reader.by::<Claim>(BY_PROVIDER_OR_PROJECT, &term).next().transpose()?;
        let consumer = claim.map(|(claim, _)| claim.consumer.to_string()).unwrap_or_default();
        let server = reader.get_by_text::<Server>(&consumer)?;
        devices.push(wire::NodeDevice {
            address: address.to_string(),
            class: provider.inventories.keys().next().cloned().unwrap_or_default(),
            server_name: server.map(|(server, _)| server.name).unwrap_or_default(),
            consumer,
        });
    }
    devices.sort_by(|one, other| one.address.cmp(&other.address));
    Ok(devices)
}
