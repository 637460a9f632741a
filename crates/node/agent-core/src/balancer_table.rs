//! The logged state of the node's load balancers.

use std::collections::BTreeMap;
use std::sync::Arc;

use driver::{BalancerId, BalancerInstance, BalancerPlacement, NetworkId, Nic};
use node_spec::DecodeError;
use node_spec::message::{all, bytes, id};
use proto::agent::state::v1 as stored;

use crate::action::BalancerAction;
use crate::ids::{SubjectId, placement_order};

/// A load balancer of this node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LoggedBalancer {
    /// Its id.
    pub id: BalancerId,
    /// The placement of the newest accepted command.
    pub placement: BalancerPlacement,
    /// The generation of that command.
    pub generation: u64,
    /// The instance that was last applied in this placement.
    pub applied: Option<Arc<BalancerInstance>>,
    /// The ports that it holds: those of `applied`, and those of updates that have not ended.
    pub nics: Vec<Nic>,
    /// The host boot during which the cell last confirmed the placement.
    pub boot: String,
}

impl LoggedBalancer {
    /// The instance that remains when `action` has ended. `done`: it succeeded; otherwise it was undone.
    fn remaining<'a>(&'a self, action: &'a BalancerAction, done: bool) -> Option<&'a Arc<BalancerInstance>> {
        match action {
            BalancerAction::Apply(instance) if done => Some(instance),
            BalancerAction::Apply(_) => self.applied.as_ref(),
            BalancerAction::Remove(_) => None,
        }
    }

    /// Whether it no longer holds `nic` at that point.
    pub(crate) fn releases(&self, action: &BalancerAction, done: bool, nic: &Nic) -> bool {
        self.remaining(action, done).is_none_or(|instance| instance.nics.iter().all(|other| other.port != nic.port))
    }
}

/// The balancers of a node, and its recent removals.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct BalancerTable {
    pub(crate) placed: BTreeMap<BalancerId, LoggedBalancer>,
    /// The last ended placement of each, until no operation that has read it is left.
    pub(crate) removed: BTreeMap<BalancerId, BalancerPlacement>,
}

impl BalancerTable {
    /// The balancer with the id `subject`, if the log has one.
    pub(crate) fn get(&self, subject: SubjectId) -> Option<&LoggedBalancer> {
        self.placed.get(&subject.as_balancer())
    }

    /// The balancers that hold a port on `network`.
    pub(crate) fn on_network(&self, network: NetworkId) -> impl Iterator<Item = &LoggedBalancer> {
        self.placed.values().filter(move |balancer| balancer.nics.iter().any(|nic| nic.network == network))
    }

    pub(crate) fn begin(&mut self, id: BalancerId, action: &BalancerAction) {
        match action {
            BalancerAction::Apply(instance) => self.accept(id, instance),
            BalancerAction::Remove(ended) => self.end_placement(id, *ended),
        }
    }

    fn accept(&mut self, id: BalancerId, instance: &BalancerInstance) {
        let (placement, generation) = (instance.placement, instance.generation);
        let new = || LoggedBalancer { id, placement, generation, applied: None, nics: Vec::new(), boot: String::new() };
        let balancer = self.placed.entry(id).or_insert_with(new);
        if placement_order(balancer.placement) != placement_order(placement) {
            balancer.applied = None;
        }
        (balancer.placement, balancer.generation) = (placement, generation);
        for nic in &instance.nics {
            if balancer.nics.iter().all(|other| other.port != nic.port) {
                balancer.nics.push(nic.clone());
            }
        }
    }

    pub(crate) fn end_placement(&mut self, id: BalancerId, ended: BalancerPlacement) {
        let known = self.removed.entry(id).or_insert(ended);
        if (placement_order(*known), known.revision) < (placement_order(ended), ended.revision) {
            *known = ended;
        }
    }

    /// The ports that the balancer `id` releases when `action` ends.
    pub(crate) fn released(&self, id: BalancerId, action: &BalancerAction, done: bool) -> Vec<Nic> {
        let Some(balancer) = self.placed.get(&id) else { return Vec::new() };
        balancer.nics.iter().filter(|nic| balancer.releases(action, done, nic)).cloned().collect()
    }

    pub(crate) fn end(&mut self, id: BalancerId, action: &BalancerAction, done: bool) {
        let Some(balancer) = self.placed.remove(&id) else { return };
        if let Some(instance) = balancer.remaining(action, done).cloned() {
            self.placed.insert(id, LoggedBalancer { nics: instance.nics.clone(), applied: Some(instance), ..balancer });
        }
    }
}

impl From<&LoggedBalancer> for stored::Balancer {
    fn from(balancer: &LoggedBalancer) -> stored::Balancer {
        stored::Balancer {
            balancer: bytes(balancer.id.as_uuid()),
            epoch: balancer.placement.epoch,
            revision: balancer.placement.revision,
            generation: balancer.generation,
            applied: balancer.applied.as_deref().map(Into::into),
            nics: balancer.nics.iter().map(Into::into).collect(),
            boot_id: balancer.boot.clone(),
        }
    }
}

impl TryFrom<stored::Balancer> for LoggedBalancer {
    type Error = DecodeError;
    fn try_from(balancer: stored::Balancer) -> Result<LoggedBalancer, DecodeError> {
        Ok(LoggedBalancer {
            id: BalancerId::from_uuid(id(&balancer.balancer)?),
            placement: BalancerPlacement { epoch: balancer.epoch, revision: balancer.revision },
            generation: balancer.generation,
            applied: balancer.applied.map(BalancerInstance::try_from).transpose()?.map(Arc::new),
            nics: all(balancer.nics)?,
            boot: balancer.boot_id,
        })
    }
}
