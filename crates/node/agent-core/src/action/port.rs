//! Attaching and detaching the NICs of an existing guest.
//!
//! As with volumes, a NIC is in the guest's logged specification from the start of the attach action until the end of
//! the detach action. Its port and network are described on this node for the same period.

use std::sync::Arc;
use std::time::Duration;

use driver::{DriverError, GuestSpec, NetworkId, Nic, Op, PortId};
use node_spec::message::{self, bytes, id};
use proto::agent::state::v1::{self as stored, action_begun::Action as Log};
use proto::agent::v1::{PerformRequest, perform_request::Action as Wire};

use super::fields::{grace, millis, required};
use super::rules::Stage::{Apply, Networks, RemoveNetworks};
use super::rules::{Context, Decision, NO_SUCH_GUEST, Plan, PortChecks, Rules};

/// An action on a NIC of a guest.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PortAction {
    /// Attach it, whether the guest runs or not.
    Plug(Arc<Nic>),
    /// Detach it.
    Unplug {
        /// Its port.
        port: PortId,
        /// Its network, which is removed too unless another local NIC uses it.
        network: NetworkId,
        /// How long to wait for the guest OS to release it before refusing; `None`: force detach.
        grace: Option<Duration>,
    },
}

impl Rules for PortAction {
    fn plan(&self) -> Plan {
        match self {
            Self::Plug(_) => Plan::new(&[Networks, Apply], &[Apply, RemoveNetworks]),
            // A guest that failed to release a NIC still has it.
            Self::Unplug { grace, .. } => Plan { insists: grace.is_none(), ..Plan::new(&[Apply, RemoveNetworks], &[]) },
        }
    }

    fn decide(&self, context: &Context<'_>, ports: PortChecks<'_>) -> Decision {
        match self {
            Self::Plug(_) if context.spec.is_none() => Decision::refused(NO_SUCH_GUEST),
            Self::Plug(_) => {
                let invalid = ports.address_conflict.or_else(|| (ports.misdescribed)(self.new_nics()));
                invalid.map_or(Decision::Proceed, Decision::refused)
            }
            Self::Unplug { port, .. } => attached(context, *port).map_or(Decision::Done, |_| Decision::Proceed),
        }
    }

    fn begin(&self, spec: &mut Arc<GuestSpec>) {
        if let Self::Plug(new) = self
            && spec.nics.iter().all(|nic| nic.port != new.port)
        {
            Arc::make_mut(spec).nics.push((**new).clone());
        }
    }

    fn call(&self, context: &Context<'_>, undoing: bool) -> Result<Option<Op>, DriverError> {
        let guest = context.guest()?;
        let unplug = |port, grace| attached(context, port).map(|nic| Op::Unplug(guest, Arc::new(nic.clone()), grace));
        Ok(match self {
            Self::Plug(nic) if undoing => unplug(nic.port, None),
            Self::Plug(nic) => Some(Op::Plug(context.spec()?, Arc::clone(nic))),
            Self::Unplug { port, grace, .. } => unplug(*port, *grace),
        })
    }

    fn new_nics(&self) -> &[Nic] {
        if let Self::Plug(nic) = self { std::slice::from_ref(&**nic) } else { &[] }
    }

    fn released_networks(&self) -> &[NetworkId] {
        if let Self::Unplug { network, .. } = self { std::slice::from_ref(network) } else { &[] }
    }

    fn removed_port(&self, done: bool) -> Option<PortId> {
        match self {
            Self::Plug(nic) => (!done).then_some(nic.port),
            Self::Unplug { port, .. } => done.then_some(*port),
        }
    }

    fn to_log(&self, _record: &mut stored::ActionBegun) -> Log {
        match self {
            Self::Plug(nic) => Log::Plug((&**nic).into()),
            Self::Unplug { port, network, grace } => Log::Unplug(stored::Unplug {
                port: bytes(port.as_uuid()),
                network: bytes(network.as_uuid()),
                grace_ms: millis(*grace),
            }),
        }
    }
}

impl PortAction {
    pub(super) fn from_wire(request: &mut PerformRequest) -> message::Result<Option<Self>> {
        Ok(Some(match request.action.take() {
            Some(Wire::Plug(plug)) => {
                request.networks.splice(..0, plug.networks);
                request.ports.splice(..0, plug.ports);
                Self::Plug(Arc::new(required(plug.nic, "a NIC")?))
            }
            Some(Wire::Unplug(unplug)) => Self::unplug(&unplug.port, &unplug.network, grace(unplug.grace_ms))?,
            other => {
                request.action = other;
                return Ok(None);
            }
        }))
    }

    pub(super) fn from_log(record: &mut stored::ActionBegun) -> message::Result<Option<Self>> {
        Ok(Some(match record.action.take() {
            Some(Log::Plug(nic)) => Self::Plug(Arc::new(nic.try_into()?)),
            Some(Log::Unplug(unplug)) => Self::unplug(&unplug.port, &unplug.network, grace(unplug.grace_ms))?,
            other => {
                record.action = other;
                return Ok(None);
            }
        }))
    }

    fn unplug(port: &[u8], network: &[u8], grace: Option<Duration>) -> message::Result<Self> {
        Ok(Self::Unplug { port: PortId::from_uuid(id(port)?), network: NetworkId::from_uuid(id(network)?), grace })
    }
}

fn attached<'a>(context: &Context<'a>, port: PortId) -> Option<&'a Nic> {
    context.spec?.nics.iter().find(|nic| nic.port == port)
}
