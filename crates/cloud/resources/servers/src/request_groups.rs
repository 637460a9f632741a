//! A server's request groups, and the assignment that their claims become on its node.
//!
//! The claim records the part of each group, so every command to the node names the same parts. A migration has a claim
//! of its own on the other node, and so another assignment.

use node_spec::hardware::Properties;
use node_spec::{Assignment, PartClaim};
use placement::{Claim, ConsumerId, Provider, RequestGroup};
use proto::scheduler::v1 as wire;
use store::{DecodeError, Reader};

use crate::flavor::Flavor;
use crate::numa::{self, NumaLayout};
use crate::server::Server;

/// The transaction operations that the claims of all groups may take, beside the rest of a manifest.
const OPERATIONS_MAX: usize = 56;

impl Server {
    /// All its request groups.
    pub fn request_groups(&self, reader: &Reader<'_>) -> Vec<RequestGroup> {
        let mut groups = self.numa_layout().map(|layout| layout.groups()).unwrap_or_default();
        let mut devices = crate::pci::flavor_groups(&self.flavor);
        devices.extend(crate::pci::port_groups(reader, &self.nics));
        crate::pci::add_affinity(&self.flavor, &self.content.hardware, &mut devices);
        groups.extend(devices);
        groups
    }

    /// Whether its flavor or image may give it request groups. Allocates nothing.
    pub fn may_have_request_groups(&self) -> bool {
        numa::is_mentioned(&self.flavor, &self.content.hardware)
            || self.flavor.extra_specs.contains_key(crate::pci::ALIAS_KEY)
    }

    /// Its NUMA nodes, if it has any. The settings were validated when the request was accepted.
    pub fn numa_layout(&self) -> Option<NumaLayout> {
        NumaLayout::of(&self.flavor, &self.content.hardware).ok().flatten()
    }
}

/// The groups of a flavor that follow those of its NUMA nodes.
pub fn of_flavor(flavor: &Flavor, image: &Properties) -> Vec<RequestGroup> {
    let mut devices = crate::pci::flavor_groups(flavor);
    crate::pci::add_affinity(flavor, image, &mut devices);
    devices
}

/// Rejects groups that cannot be claimed.
///
/// # Errors
/// A message for the user.
pub fn check(groups: &[RequestGroup]) -> Result<(), String> {
    if groups.is_empty() {
        return Ok(());
    }
    // A precondition, a generation, and a counter for each class.
    let operations = |group: &RequestGroup| 2 + group.resources.len() + usize::from(!group.one_of.is_empty());
    if groups.iter().map(operations).sum::<usize>() > OPERATIONS_MAX {
        let count = groups.len();
        return Err(format!(
            "The server has {count} NUMA nodes and PCI devices, too many to claim together. Use fewer."
        ));
    }
    Ok(())
}

/// The groups in a scheduler request.
pub fn to_wire(groups: Vec<RequestGroup>) -> Vec<wire::RequestGroup> {
    let convert = |group: RequestGroup| wire::RequestGroup {
        name: group.name,
        resources: group.resources,
        one_of: group.one_of.into_iter().collect(),
        required_traits: group.required,
        affinity_traits: group.affinity,
    };
    groups.into_iter().map(convert).collect()
}

/// Adds to `assignment` the server's NUMA nodes, and the parts in the claim of `consumer`.
pub(crate) fn assign(
    reader: &Reader<'_>,
    server: &Server,
    consumer: ConsumerId,
    assignment: &mut Assignment,
) -> Result<(), DecodeError> {
    if !server.may_have_request_groups() && assignment.direct_nics.is_empty() {
        return Ok(());
    }
    assignment.numa_nodes = server.numa_layout().map(|layout| layout.nodes).unwrap_or_default();
    let Some((claim, _)) = reader.get::<Claim>(&consumer)? else { return Ok(()) };
    let prefix = claim.node(reader)?.map(|node| format!("{}_", node.name)).unwrap_or_default();
    for group in claim.groups {
        // A provider with allocations cannot be deleted.
        let name = reader.get::<Provider>(&group.provider)?.map(|(provider, _)| provider.name).unwrap_or_default();
        let part = name.strip_prefix(&prefix).unwrap_or(&name).to_owned();
        assignment.parts.push(PartClaim { part, group: group.name, resources: group.resources });
    }
    Ok(())
}
