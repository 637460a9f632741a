//! The resources of its node that the control plane has assigned to a guest, beyond its size.

use std::collections::BTreeMap;

use proto::agent::v1 as message;

use crate::pci::DirectNic;

/// A guest's share of its node. It is specific to the node: after a migration, the destination has another one.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Assignment {
    /// Its claims on the node's child resource providers.
    pub parts: Vec<PartClaim>,
    /// Its NUMA nodes. Node N is backed by the part of the group `numa:N`.
    pub numa_nodes: Vec<crate::numa::NumaNode>,
    /// By CPU vendor, the best [model](crate::cpu_model) that all KVM nodes of that vendor can run.
    pub cpu_models: BTreeMap<String, String>,
    /// The CPU traits that its flavor and image require.
    pub cpu_traits: Vec<String>,
    /// Its NICs that are virtual functions. Each has a claim among `parts`.
    pub direct_nics: Vec<DirectNic>,
    /// The machine that a node has last reported for it, for a node without its own record.
    pub machine: String,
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
        (*self != Assignment::default()).then(|| message::Assignment {
            parts: self.parts.iter().cloned().map(Into::into).collect(),
            numa_nodes: self.numa_nodes.iter().map(Into::into).collect(),
            cpu_models: self.cpu_models.clone(),
            cpu_traits: self.cpu_traits.clone(),
            machine: self.machine.clone(),
            direct_nics: self.direct_nics.iter().map(Into::into).collect(),
        })
    }
}

impl From<PartClaim> for message::PartClaim {
    fn from(claim: PartClaim) -> message::PartClaim {
        message::PartClaim { part: claim.part, group: claim.group, resources: claim.resources }
    }
}

impl From<message::Assignment> for Assignment {
    fn from(assignment: message::Assignment) -> Assignment {
        let claim =
            |claim: message::PartClaim| PartClaim { part: claim.part, group: claim.group, resources: claim.resources };
        // The claim of a malformed NIC is refused by `Assignment::devices`.
        let direct_nics = assignment.direct_nics.into_iter().filter_map(|nic| nic.try_into().ok()).collect();
        Assignment {
            parts: assignment.parts.into_iter().map(claim).collect(),
            numa_nodes: assignment.numa_nodes.into_iter().map(Into::into).collect(),
            cpu_models: assignment.cpu_models,
            cpu_traits: assignment.cpu_traits,
            machine: assignment.machine,
            direct_nics,
        }
    }
}
