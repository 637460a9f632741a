//! The input of a table: plain facts about nodes, providers, aggregates and servers, in any order.

use std::collections::BTreeMap;
use std::net::IpAddr;

/// The bits of a UUID.
pub type Id = [u8; 16];

/// A machine that runs guests.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Node {
    /// Its root provider; nested providers are descendants of it.
    pub provider: Id,
    /// Its availability zone.
    pub zone: String,
    /// The reason why scheduling to it is disabled, if it is.
    pub disabled: Option<String>,
    /// Whether it is disabled only because it cannot start guests.
    pub is_broken: bool,
    /// Whether its capacity is held for evacuations and drains.
    pub is_spare: bool,
    /// Its agent's IP address, if known.
    pub address: Option<IpAddr>,
    /// The physical networks that it is connected to.
    pub physical_networks: Vec<String>,
    /// Whether it can tag frames on them.
    pub has_vlans: bool,
}

/// A resource provider.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Provider {
    /// Its parent.
    pub parent: Option<Id>,
    /// Its inventory, by resource class. The usage is a separate fact.
    pub inventories: Vec<(String, ClassInventory)>,
    /// Its traits.
    pub traits: Vec<String>,
    /// The aggregates that it is in.
    pub aggregates: Vec<Id>,
}

/// A provider's inventory of a resource class.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ClassInventory {
    /// The most that all claims together may hold.
    pub capacity: u64,
    /// The amount claimed.
    pub used: u64,
    /// The least amount of one claim.
    pub min_unit: u64,
    /// The greatest amount of one claim.
    pub max_unit: u64,
    /// Amounts are multiples of this.
    pub step_size: u64,
}

impl ClassInventory {
    /// An inventory without unit constraints.
    pub fn plain(capacity: u64) -> ClassInventory {
        ClassInventory { capacity, used: 0, min_unit: 1, max_unit: capacity, step_size: 1 }
    }

    /// The free amount.
    pub fn free(&self) -> u64 {
        self.capacity.saturating_sub(self.used)
    }

    /// Whether a minimum unit or step size rules out some amounts.
    pub(crate) fn has_unit_constraints(&self) -> bool {
        self.min_unit > 1 || self.step_size > 1
    }

    /// Whether `amount` can be claimed.
    pub fn can_allocate(&self, amount: u64) -> bool {
        amount <= self.free()
            && amount >= self.min_unit
            && amount <= self.max_unit
            && amount.is_multiple_of(self.step_size.max(1))
    }
}

/// A host aggregate.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Aggregate {
    /// Its id.
    pub id: Id,
    /// Its hosts.
    pub hosts: Vec<String>,
    /// Their metadata.
    pub metadata: BTreeMap<String, String>,
}

/// A server that is on a node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Server {
    /// The node.
    pub node: String,
    /// Its project.
    pub project: String,
    /// The content hash of its image.
    pub image: String,
}

/// Why a host's agent is not known to be alive.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Absence {
    /// A human-readable reason.
    pub reason: String,
    /// Whether it may still be alive, or be restarting.
    pub doubtful: bool,
}
