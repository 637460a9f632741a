//! The origin of a call, for the audit log.
//!
//! Calls of operators and of hosts that join are served within their origin. Calls between processes are not: the process
//! that received the original request records it, so no process has to trust another's statement about the actor.

use std::net::IpAddr;
use std::sync::OnceLock;

use origin::{Actor, ActorType, Origin};
use pki::{Identity, Role};
use telemetry::Cx;

/// The peer that makes a call.
pub(crate) struct Caller {
    /// The identity in its certificate, if it has one.
    pub(crate) identity: Option<Identity>,
    /// Its source address; `None` within a process.
    pub(crate) address: Option<IpAddr>,
}

impl Caller {
    /// Whether it is not a process of the cell.
    pub(crate) fn is_external(&self) -> bool {
        self.identity.as_ref().is_none_or(|identity| identity.role == Role::Operator)
    }

    /// The origin of its call to `method`, which is named `/package.Service/Method`.
    pub(crate) fn origin(&self, method: &str, cx: &Cx) -> Origin {
        let actor = self.identity.as_ref().map(|identity| Actor {
            actor_type: if identity.role == Role::Operator { ActorType::Operator } else { ActorType::Process },
            id: identity.to_string(),
            name: identity.name.clone(),
            credential: "certificate".to_owned(),
            ..Actor::default()
        });
        Origin {
            request_id: cx.request().map_or_else(|| cx.trace().to_string(), ToString::to_string),
            action: method.rsplit('.').next().unwrap_or(method).to_owned(),
            client: self.address.map(|address| address.to_canonical()),
            actor: actor.map(OnceLock::from).unwrap_or_default(),
            ..Origin::default()
        }
    }
}
