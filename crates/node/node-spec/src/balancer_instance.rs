//! A load balancer as it is placed on one node, and the facts with which a node offers to run balancers.

use std::collections::BTreeMap;
use std::sync::Arc;

use proto::agent::v1 as message;

use crate::balancer::{BalancerId, BalancerSpec};
use crate::guest::Nic;
use crate::ids::{GENERATION_SHIFT, GuestId};
use crate::message::{DecodeError, Result, all, decode_error};

/// The fact of a node that can run load balancers. It describes the engine.
pub const FACT: &str = "balancers";
/// The fact with the reason why a node cannot.
pub const MISSING_FACT: &str = "balancers_missing";
/// The maximum number of ports of one balancer.
pub const NICS_MAX: usize = 32;

/// Whether a node with these facts can run load balancers.
pub fn can_run_balancers(facts: &BTreeMap<String, String>) -> bool {
    facts.contains_key(FACT)
}

/// The value of [`PortState::guest`](crate::PortState::guest) in the ports of `balancer`.
pub fn port_owner(balancer: BalancerId) -> GuestId {
    GuestId::from_uuid(*balancer.as_uuid())
}

/// One placement of a balancer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BalancerPlacement {
    /// The placement epoch.
    pub epoch: u64,
    /// The store revision at which it was read, or at which it had ended.
    pub revision: u64,
}

impl BalancerPlacement {
    /// Orders the placements of a balancer. A restored cell may assign an epoch again, in a later cell generation.
    pub fn fencing_token(self) -> u128 {
        (u128::from(self.revision >> GENERATION_SHIFT) << 64) | u128::from(self.epoch)
    }
}

/// One generation of a balancer in one placement.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BalancerInstance {
    /// Its listeners and pools.
    pub spec: Arc<BalancerSpec>,
    /// Its placement.
    pub placement: BalancerPlacement,
    /// Increases with each change of the balancer.
    pub generation: u64,
    /// Its ports; the first is the VIP port.
    pub nics: Vec<Nic>,
}

impl BalancerInstance {
    /// The balancer.
    pub fn id(&self) -> BalancerId {
        self.spec.id
    }
}

impl From<&BalancerInstance> for message::BalancerInstance {
    fn from(instance: &BalancerInstance) -> message::BalancerInstance {
        message::BalancerInstance {
            spec: Some((&*instance.spec).into()),
            epoch: instance.placement.epoch,
            revision: instance.placement.revision,
            generation: instance.generation,
            nics: instance.nics.iter().map(Into::into).collect(),
        }
    }
}

impl TryFrom<message::BalancerInstance> for BalancerInstance {
    type Error = DecodeError;
    fn try_from(instance: message::BalancerInstance) -> Result<BalancerInstance> {
        let spec = instance.spec.ok_or_else(|| decode_error("a load balancer without a description"))?;
        Ok(BalancerInstance {
            spec: Arc::new(spec.try_into()?),
            placement: BalancerPlacement { epoch: instance.epoch, revision: instance.revision },
            generation: instance.generation,
            nics: all(instance.nics)?,
        })
    }
}

impl From<BalancerPlacement> for message::RemoveBalancer {
    fn from(BalancerPlacement { epoch, revision }: BalancerPlacement) -> message::RemoveBalancer {
        message::RemoveBalancer { epoch, revision }
    }
}

impl From<message::RemoveBalancer> for BalancerPlacement {
    fn from(message::RemoveBalancer { epoch, revision }: message::RemoveBalancer) -> BalancerPlacement {
        BalancerPlacement { epoch, revision }
    }
}
