//! Applying and removing a load balancer.
//!
//! A balancer holds its new ports from the start of an update, and its former ones until the end. A failed update
//! releases the new ports, and the last applied instance is then restored. Without one, the balancer is removed.

use std::sync::Arc;

use driver::{BalancerInstance, BalancerPlacement, DriverError, GuestSpec, Nic, Op};
use node_spec::balancer_instance::NICS_MAX;
use node_spec::message;
use proto::agent::state::v1::{self as stored, action_begun::Action as Log};
use proto::agent::v1::{PerformRequest, perform_request::Action as Wire};

use super::rules::Stage::{Apply, Networks, RemoveNetworks};
use super::rules::{Context, Decision, Plan, PortChecks, Rules};
use crate::ids::{Subject, placement_order};
use crate::status::PowerState;

/// An action on a load balancer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BalancerAction {
    /// Create or update it.
    Apply(Arc<BalancerInstance>),
    /// End its placements up to this one.
    Remove(BalancerPlacement),
}

impl Rules for BalancerAction {
    fn plan(&self) -> Plan {
        match self {
            Self::Apply(_) => Plan::new(&[Networks, Apply, RemoveNetworks], &[Apply, RemoveNetworks]),
            Self::Remove(_) => Plan::removal(&[Apply, RemoveNetworks]),
        }
    }

    fn decide(&self, context: &Context<'_>, ports: PortChecks<'_>) -> Decision {
        let is_guest = context.spec.is_some();
        match self {
            Self::Apply(instance) if is_guest || Subject::Balancer(instance.id()) != context.subject => {
                Decision::refused("the command describes another resource than it names")
            }
            Self::Apply(instance) if !(1..=NICS_MAX).contains(&instance.nics.len()) => {
                Decision::Refused(format!("a load balancer needs 1 to {NICS_MAX} ports").into())
            }
            Self::Apply(instance) => {
                let invalid = staleness(instance, context).or(ports.address_conflict);
                invalid.or_else(|| (ports.misdescribed)(&instance.nics)).map_or(Decision::Proceed, Decision::refused)
            }
            Self::Remove(ended) => {
                let is_later = |placement| placement_order(placement) > placement_order(*ended);
                let is_stale = context.balancer.is_some_and(|logged| is_later(logged.placement));
                if is_guest || is_stale { Decision::Done } else { Decision::Proceed }
            }
        }
    }

    fn begin(&self, _spec: &mut Arc<GuestSpec>) {}

    fn call(&self, context: &Context<'_>, undoing: bool) -> Result<Option<Op>, DriverError> {
        let was_applied = context.balancer.is_some_and(|logged| logged.applied.is_some());
        Ok(match self {
            Self::Apply(instance) if !undoing => Some(Op::Balancer(Arc::clone(instance))),
            Self::Apply(_) if was_applied => None,
            Self::Apply(_) | Self::Remove(_) => context.subject.balancer().map(Op::NoBalancer),
        })
    }

    fn new_nics(&self) -> &[Nic] {
        if let Self::Apply(instance) = self { &instance.nics } else { &[] }
    }

    fn reached(&self, _logged: PowerState) -> Option<PowerState> {
        Some(match self {
            Self::Apply(_) => PowerState::Running,
            Self::Remove(_) => PowerState::Absent,
        })
    }

    fn to_log(&self, _record: &mut stored::ActionBegun) -> Log {
        match self {
            Self::Apply(instance) => Log::ApplyBalancer((&**instance).into()),
            Self::Remove(ended) => Log::RemoveBalancer((*ended).into()),
        }
    }
}

impl BalancerAction {
    pub(super) fn from_wire(request: &mut PerformRequest) -> message::Result<Option<Self>> {
        Ok(Some(match request.action.take() {
            Some(Wire::ApplyBalancer(instance)) => Self::Apply(Arc::new(instance.try_into()?)),
            Some(Wire::RemoveBalancer(ended)) => Self::Remove(ended.into()),
            other => {
                request.action = other;
                return Ok(None);
            }
        }))
    }

    pub(super) fn from_log(record: &mut stored::ActionBegun) -> message::Result<Option<Self>> {
        Ok(Some(match record.action.take() {
            Some(Log::ApplyBalancer(instance)) => Self::Apply(Arc::new(instance.try_into()?)),
            Some(Log::RemoveBalancer(ended)) => Self::Remove(ended.into()),
            other => {
                record.action = other;
                return Ok(None);
            }
        }))
    }
}

/// Why `instance` is stale, if the node has removed its placement or accepted a newer instance.
fn staleness(instance: &BalancerInstance, context: &Context<'_>) -> Option<String> {
    let (order, epoch, generation) =
        (placement_order(instance.placement), instance.placement.epoch, instance.generation);
    if context.removed_balancer.is_some_and(|ended| placement_order(ended) >= order) {
        return Some(format!("the load balancer was removed from this node at placement epoch {epoch} or later"));
    }
    let logged = context.balancer?;
    ((placement_order(logged.placement), logged.generation) > (order, generation)).then(|| {
        format!(
            "generation {generation} at placement epoch {epoch} is stale: this node has generation {} at epoch {}",
            logged.generation, logged.placement.epoch
        )
    })
}
