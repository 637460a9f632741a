//! Attaching and detaching the NICs of an existing guest.
//!
//! As with volumes, a NIC is in the guest's logged specification from the start of the attach action until the end of
//! the detach action. Its port and network are described on this node for the same period.

use std::sync::Arc;

use driver::{GuestId, GuestSpec, NetworkId, Nic, PortId, PortState, Run};
use node_spec::Versioned;

use crate::admit::Decision;
use crate::command::{Action, Command, GuestStatus, Outcome, PowerState};
use crate::core::{CallFor, Core, Effect, Op};

/// Adds `nic` to the guest's specification.
pub(crate) fn add(spec: &mut Arc<GuestSpec>, nic: &Nic) {
    if !has(spec, nic.port) {
        Arc::make_mut(spec).nics.push(nic.clone());
    }
}

/// The port whose NIC is gone when `action` has ended. `done`: it succeeded; otherwise it was undone.
pub(crate) fn removed_by(action: &Action, done: bool) -> Option<PortId> {
    match action {
        Action::Unplug { port, .. } if done => Some(*port),
        Action::Plug(nic) if !done => Some(nic.port),
        Action::Plug(_)
        | Action::Unplug { .. }
        | Action::Build(_)
        | Action::Destroy { .. }
        | Action::Start
        | Action::Stop(_)
        | Action::Reboot(_)
        | Action::Pause
        | Action::Unpause
        | Action::Snapshot(_)
        | Action::Attach(_)
        | Action::Detach { .. }
        | Action::Grow { .. }
        | Action::Copy { .. }
        | Action::Upload { .. }
        | Action::Export(_)
        | Action::Reconfigure(_)
        | Action::Suspend
        | Action::Migrate(_)
        | Action::Erase { .. } => None,
    }
}

/// Removes the NIC with this port from a guest's specification.
pub(crate) fn remove(spec: &mut Arc<GuestSpec>, port: PortId) -> Option<Nic> {
    let at = spec.nics.iter().position(|nic| nic.port == port)?;
    Some(Arc::make_mut(spec).nics.remove(at))
}

pub(crate) fn has(spec: &GuestSpec, port: PortId) -> bool {
    spec.nics.iter().any(|nic| nic.port == port)
}

impl Core {
    /// Decides a command based on NICs; `None`: they do not affect it.
    pub(crate) fn decide_nics(&self, command: &Command) -> Option<Decision> {
        let known = self.state.guests.get(&command.guest);
        let (power_state, run) = known.map_or((PowerState::Absent, Run(0)), |guest| (guest.power_state, guest.run));
        match &command.action {
            Action::Plug(nic) if power_state != PowerState::Absent => {
                let reason = self
                    .address_conflict(command)
                    .or_else(|| self.misdescribed(command, std::slice::from_ref(&**nic)))?;
                Some(Decision::Now(Outcome::Refused { reason, left: power_state }))
            }
            Action::Unplug { port, .. } if !known.is_some_and(|guest| has(&guest.spec, *port)) => {
                let run = if power_state.is_up() { run } else { Run(0) };
                Some(Decision::Now(Outcome::Done(GuestStatus { power_state, run })))
            }
            Action::Plug(_)
            | Action::Unplug { .. }
            | Action::Reconfigure(_)
            | Action::Suspend
            | Action::Migrate(_)
            | Action::Build(_)
            | Action::Destroy { .. }
            | Action::Start
            | Action::Stop(_)
            | Action::Reboot(_)
            | Action::Pause
            | Action::Unpause
            | Action::Snapshot(_)
            | Action::Attach(_)
            | Action::Detach { .. }
            | Action::Grow { .. }
            | Action::Copy { .. }
            | Action::Upload { .. }
            | Action::Export(_)
            | Action::Erase { .. } => None,
        }
    }

    /// Why a command's ports cannot be on this node, if another guest has one of their addresses.
    pub(crate) fn address_conflict(&self, command: &Command) -> Option<String> {
        let (network, address, holder) = self.state.described.address_conflict(command.guest, &command.ports)?;
        let known = self.state.guests.get(&holder).map_or("", |guest| guest.spec.name.as_str());
        Some(format!("{address} is in use on network {network} by the guest {holder} ({known}) of this node"))
    }

    /// Why a command's descriptions are invalid: they omit a network or port of its NICs, or include another guest's
    /// port.
    pub(crate) fn misdescribed(&self, command: &Command, nics: &[Nic]) -> Option<String> {
        let described = &self.state.described;
        let given = |id: &NetworkId| {
            command.networks.iter().any(|given| given.value.id == *id) || described.networks.contains_key(id)
        };
        let plugged = |nic: &Nic| {
            let named = |given: &Versioned<PortState>| given.value.id == nic.port && given.value.network == nic.network;
            command.ports.iter().any(named) || described.has_port(nic.network, nic.port)
        };
        let reason = if !nics.iter().all(|nic| given(&nic.network)) {
            "a network of the guest was not described to this node"
        } else if !nics.iter().all(plugged) {
            "a port of the guest was not described to this node"
        } else if command.ports.iter().any(|given| given.value.guest != command.guest) {
            "the command describes a port of another guest"
        } else {
            return None;
        };
        Some(reason.to_owned())
    }

    pub(crate) fn plug_op(&self, guest: GuestId) -> Option<Op> {
        let Some(Action::Plug(nic)) = self.actions.get(&guest)?.action() else { return None };
        Some(Op::Plug(self.spec(guest)?, Arc::clone(nic)))
    }

    /// Detaches the action's NIC from `guest`.
    pub(crate) fn detach_nic(&mut self, guest: GuestId, out: &mut Vec<Effect>) {
        let Some(running) = self.actions.get(&guest) else { return };
        let leaving = running.leaving_nic().zip(self.state.guests.get(&guest));
        let nic = leaving.and_then(|(port, known)| known.spec.nics.iter().find(|nic| nic.port == port));
        match nic {
            Some(nic) => {
                let op = Op::Unplug(guest, Arc::new(nic.clone()), running.grace());
                self.call(CallFor::Action(guest), op, out);
            }
            None => self.advance(guest, out),
        }
    }
}
