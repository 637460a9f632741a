//! The resources of its node that the control plane has assigned to a guest, beyond its size.

use std::collections::BTreeMap;

use proto::agent::v1 as message;

/// A guest's share of its node. It is specific to the node: after a migration, the destination has another one.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Assignment {
    /// Its claims on the node's child resource providers.
    pub parts: Vec<PartClaim>,
}

/// A claim on one part of a node, such as a NUMA cell or a PCI device.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PartClaim {
    /// The part's name, as the node has reported it.
    pub part: String,
    /// The request that it satisfies: `numa:INDEX` for one of the guest's NUMA nodes, `pci:ALIAS:INDEX` for a device
    /// of its flavor, `port:ID` for an SR-IOV function.
    pub group: String,
    /// The claimed amounts, by resource class.
    pub resources: BTreeMap<String, u64>,
}

impl Assignment {
    /// Its message; `None` if nothing is assigned.
    pub(crate) fn message(&self) -> Option<message::Assignment> {
        let claim = |claim: &PartClaim| message::PartClaim {
            part: claim.part.clone(),
            group: claim.group.clone(),
            resources: claim.resources.clone(),
        };
        (*self != Assignment::default()).then(|| message::Assignment { parts: self.parts.iter().map(claim).collect() })
    }
}

impl From<message::Assignment> for Assignment {
    fn from(assignment: message::Assignment) -> Assignment {
        let claim =
            |claim: message::PartClaim| PartClaim { part: claim.part, group: claim.group, resources: claim.resources };
        Assignment { parts: assignment.parts.into_iter().map(claim).collect() }
    }
}
