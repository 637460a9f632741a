//! Network cards that come and go while a guest is there.
//!
//! As with volumes, the guest has a card, as its description in the log says, from the beginning of the act that brings it until the
//! end of the one that takes it away. Its port is described to this node for as long, and its network is here with it.

use std::sync::Arc;

use driver::{GuestId, GuestSpec, NetworkId, Nic, PortId, PortState, Run};
use node_spec::Revised;

use crate::admit::Decision;
use crate::core::{CallFor, Core, Effect, Op};
use crate::order::{Act, Life, Order, Outcome, Reached};

/// The guest is being given `nic`.
pub(crate) fn comes(spec: &mut Arc<GuestSpec>, nic: &Nic) {
    if !has(spec, nic.port) {
        Arc::make_mut(spec).nics.push(nic.clone());
    }
}

/// The port whose card has gone when `act` has ended. `done`: it has succeeded, else it was undone.
pub(crate) fn gone_with(act: &Act, done: bool) -> Option<PortId> {
    match act {
        Act::Unplug { port, .. } if done => Some(*port),
        Act::Plug(nic) if !done => Some(nic.port),
        Act::Plug(_)
        | Act::Unplug { .. }
        | Act::Build(_)
        | Act::Destroy { .. }
        | Act::Start
        | Act::Stop(_)
        | Act::Reboot(_)
        | Act::Pause
        | Act::Unpause
        | Act::Snapshot(_)
        | Act::Attach(_)
        | Act::Detach { .. }
        | Act::Grow { .. }
        | Act::Copy { .. }
        | Act::Upload { .. }
        | Act::Lend(_)
        | Act::Refit(_)
        | Act::Suspend
        | Act::Move(_)
        | Act::Erase { .. } => None,
    }
}

/// Takes the card with this port out of a guest's description.
pub(crate) fn goes(spec: &mut Arc<GuestSpec>, port: PortId) -> Option<Nic> {
    let at = spec.nics.iter().position(|nic| nic.port == port)?;
    Some(Arc::make_mut(spec).nics.remove(at))
}

pub(crate) fn has(spec: &GuestSpec, port: PortId) -> bool {
    spec.nics.iter().any(|nic| nic.port == port)
}

impl Core {
    /// What an order comes to on account of cards; `None`: they decide nothing.
    pub(crate) fn decide_cards(&self, order: &Order) -> Option<Decision> {
        let known = self.state.guests.get(&order.guest);
        let (life, run) = known.map_or((Life::Absent, Run(0)), |guest| (guest.life, guest.run));
        match &order.act {
            Act::Plug(nic) if life != Life::Absent => {
                let reason = self.taken(order).or_else(|| self.misdescribed(order, std::slice::from_ref(&**nic)))?;
                Some(Decision::Now(Outcome::Refused { reason, left: life }))
            }
            Act::Unplug { port, .. } if !known.is_some_and(|guest| has(&guest.spec, *port)) => {
                let run = if life.is_up() { run } else { Run(0) };
                Some(Decision::Now(Outcome::Done(Reached { life, run })))
            }
            Act::Plug(_)
            | Act::Unplug { .. }
            | Act::Refit(_)
            | Act::Suspend
            | Act::Move(_)
            | Act::Build(_)
            | Act::Destroy { .. }
            | Act::Start
            | Act::Stop(_)
            | Act::Reboot(_)
            | Act::Pause
            | Act::Unpause
            | Act::Snapshot(_)
            | Act::Attach(_)
            | Act::Detach { .. }
            | Act::Grow { .. }
            | Act::Copy { .. }
            | Act::Upload { .. }
            | Act::Lend(_)
            | Act::Erase { .. } => None,
        }
    }

    /// Why the ports that an order describes cannot be here, if another guest has an address of them.
    pub(crate) fn taken(&self, order: &Order) -> Option<String> {
        let (network, what, holder) = self.state.described.taken(order.guest, &order.ports)?;
        let known = self.state.guests.get(&holder).map_or("", |guest| guest.spec.name.as_str());
        Some(format!("{what} is in use on network {network} by the guest {holder} ({known}) of this node"))
    }

    /// What an order does not say of the cards that it brings, or says of others.
    pub(crate) fn misdescribed(&self, order: &Order, nics: &[Nic]) -> Option<String> {
        let described = &self.state.described;
        let told = |id: &NetworkId| {
            order.networks.iter().any(|told| told.what.id == *id) || described.networks.contains_key(id)
        };
        let plugged = |nic: &Nic| {
            let named = |told: &Revised<PortState>| told.what.id == nic.port && told.what.network == nic.network;
            order.ports.iter().any(named) || described.has_port(nic.network, nic.port)
        };
        let reason = if !nics.iter().all(|nic| told(&nic.network)) {
            "a network of the guest was not described to this node"
        } else if !nics.iter().all(plugged) {
            "a port of the guest was not described to this node"
        } else if order.ports.iter().any(|told| told.what.guest != order.guest) {
            "the order describes a port of another guest"
        } else {
            return None;
        };
        Some(reason.to_owned())
    }

    pub(crate) fn plugging(&self, guest: GuestId) -> Option<Op> {
        let Some(Act::Plug(nic)) = self.doing.get(&guest)?.act() else { return None };
        Some(Op::Plug(self.spec(guest)?, Arc::clone(nic)))
    }

    /// Takes the card that the act is about away from `guest`.
    pub(crate) fn take_card(&mut self, guest: GuestId, out: &mut Vec<Effect>) {
        let Some(doing) = self.doing.get(&guest) else { return };
        let leaving = doing.leaving_card().zip(self.state.guests.get(&guest));
        let nic = leaving.and_then(|(port, known)| known.spec.nics.iter().find(|nic| nic.port == port));
        match nic {
            Some(nic) => {
                let op = Op::Unplug(guest, Arc::new(nic.clone()), doing.grace());
                self.call(CallFor::Act(guest), op, out);
            }
            None => self.advance(guest, out),
        }
    }
}
