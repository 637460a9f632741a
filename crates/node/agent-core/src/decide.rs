//! The decision on an admitted command: the rules of its action, and conflicts with other subjects on the node.

use driver::balancer_instance::port_owner;
use driver::{Failure, FailureCode, NetworkId, Nic, PortState, VersionedState, Volume, VolumeId};

use crate::action::rules::{Decision, PortChecks};
use crate::action::{Action, BalancerAction};
use crate::command::Command;
use crate::core::Core;
use crate::ids::SubjectId;

/// A command's conflicts with the other subjects of the node.
#[derive(Clone, Debug)]
pub(crate) struct Conflicts {
    pub(crate) volume: Option<VolumeConflict>,
    /// Why its ports cannot be on this node, if another guest has one of their addresses.
    pub(crate) address: Option<String>,
}

/// Why a command cannot claim one of its volumes.
#[derive(Clone, Debug)]
pub(crate) enum VolumeConflict {
    /// Another guest has it.
    Attached(String),
    /// Another action is in progress on it.
    Busy(String),
}

impl Core {
    /// Decides a command, as far as possible without the driver.
    pub(crate) fn decide(&self, command: &Command, conflicts: Conflicts) -> Decision {
        // It may precede a forgotten removal. The retry of a valid command reads the load balancer again.
        if let Action::Balancer(BalancerAction::Apply(instance)) = &command.action
            && instance.placement.revision < self.state.watermarks.removals_floor
        {
            return Decision::Later("the description of the load balancer is outdated".into());
        }
        let (rules, context) = (command.action.rules(), self.context(command.subject));
        let plan = rules.plan();
        rules.decide_placement(&context).unwrap_or_else(|| match conflicts.volume {
            // An action that insists is not refused permanently: the other guest may release the volume. A read-only
            // action must be resent to the guest that has it.
            Some(VolumeConflict::Attached(reason)) => {
                let failure = Failure::new(FailureCode::VolumeInUse, reason);
                if plan.insists || plan.reads_volume { Decision::Later(failure) } else { Decision::Refused(failure) }
            }
            Some(VolumeConflict::Busy(reason)) => Decision::Later(reason.into()),
            None => {
                let misdescribed = &|nics: &[Nic]| self.misdescribed(command, nics);
                rules.decide(&context, PortChecks { address_conflict: conflicts.address, misdescribed })
            }
        })
    }

    pub(crate) fn conflicts(&self, command: &Command) -> Conflicts {
        Conflicts { volume: self.volume_conflict(command), address: self.address_conflict(command) }
    }

    fn volume_conflict(&self, command: &Command) -> Option<VolumeConflict> {
        let (claimed, subject) = (command.action.rules().claimed_volumes(), command.subject.id());
        if let Some(reason) = claimed.iter().find_map(|volume| self.in_use(*volume, subject)) {
            return Some(VolumeConflict::Attached(reason));
        }
        let volume = claimed.iter().find(|volume| {
            let mut others = self.actions.iter().filter(|(id, _)| **id != subject);
            others.any(|(_, running)| running.action.rules().claimed_volumes().contains(volume))
        })?;
        Some(VolumeConflict::Busy(format!("another action is in progress on the volume {volume}")))
    }

    /// Why `subject` cannot claim `volume`, if another guest of this node has it.
    fn in_use(&self, volume: VolumeId, subject: SubjectId) -> Option<String> {
        let is_local = |volumes: &[Volume]| volumes.iter().find(|it| it.id == volume).is_some_and(Volume::is_local);
        let mut others = self.state.users_of(*volume.as_uuid()).filter(|(id, _)| SubjectId::from(*id) != subject);
        let (id, holder) = others.find(|(_, other)| is_local(&other.spec.volumes))?;
        Some(format!("the volume {volume} is in use by the guest {id} ({}) of this node", holder.spec.name))
    }

    /// Why a command's ports cannot be on this node, if another guest has one of their addresses.
    fn address_conflict(&self, command: &Command) -> Option<String> {
        let owner = command.subject.guest().or_else(|| command.subject.balancer().map(port_owner))?;
        let (network, address, holder) = self.state.described.address_conflict(owner, &command.ports)?;
        if self.state.balancers.get(holder.into()).is_some() {
            return Some(format!(
                "{address} is in use on network {network} by the load balancer {holder} of this node"
            ));
        }
        let known = self.state.guests.get(&holder).map_or("", |guest| guest.spec.name.as_str());
        Some(format!("{address} is in use on network {network} by the guest {holder} ({known}) of this node"))
    }

    /// Why a command's descriptions are invalid: they omit a network or port of its NICs, or include another guest's
    /// port.
    fn misdescribed(&self, command: &Command, nics: &[Nic]) -> Option<String> {
        let described = &self.state.described;
        let given = |id: &NetworkId| {
            command.networks.iter().any(|given| given.value.id == *id) || described.networks.contains_key(id)
        };
        let plugged = |nic: &Nic| {
            let named =
                |given: &VersionedState<PortState>| given.value.id == nic.port && given.value.network == nic.network;
            command.ports.iter().any(named) || described.has_port(nic.network, nic.port)
        };
        let noun = command.subject.noun();
        if !nics.iter().all(|nic| given(&nic.network)) {
            Some(format!("a network of the {noun} was not described to this node"))
        } else if !nics.iter().all(plugged) {
            Some(format!("a port of the {noun} was not described to this node"))
        } else if command.ports.iter().any(|given| SubjectId::from(given.value.guest) != command.subject.id()) {
            Some(format!("the command describes a port of another {noun}"))
        } else {
            None
        }
    }
}
