//! The origin of a call, for the audit log.
//!
//! Calls of operators and of hosts that join are served within their origin. Calls between processes have none, except those in
//! [`FORWARDED`].

use std::net::IpAddr;
use std::sync::OnceLock;

use http::{HeaderValue, Request};
use pki::{Identity, Role};
use telemetry::Cx;
use world::origin::{Actor, ActorType, Origin};

/// The methods by which a process has another one commit an operator's change. They carry the operator's origin. Their callers
/// can write audit log entries themselves, so the header gives them no new power.
const FORWARDED: [&str; 4] = [
    "/mainstay.identity.v1.TokenKeysService/Rotate",
    "/mainstay.maintenance.v1.MaintenanceService/Drain",
    "/mainstay.maintenance.v1.MaintenanceService/Undrain",
    "/mainstay.maintenance.v1.MaintenanceService/Fence",
];
/// `NAME;REQUEST_ID;ADDRESS;CREDENTIAL;ACTION`
const HEADER: &str = "mainstay-operator";
const HEADER_BYTES_MAX: usize = 512;

/// Adds the current origin to an outgoing call, if that forwards an operator's change.
pub(crate) fn forward<B>(request: &mut Request<B>) {
    if FORWARDED.contains(&request.uri().path())
        && let Some(origin) = world::origin::current()
        && let Some(actor) = origin.actor.get().filter(|actor| actor.actor_type == ActorType::Operator)
    {
        let address = origin.client.map(|address| address.to_string()).unwrap_or_default();
        let parts: [&str; 5] = [&actor.name, &origin.request_id, &address, &actor.credential, &origin.action];
        if let Ok(value) = HeaderValue::try_from(parts.join(";")) {
            request.headers_mut().insert(HEADER, value);
        }
    }
}

/// The operator's origin that a permitted call carries.
fn forwarded<B>(request: &Request<B>) -> Option<Origin> {
    let method = request.uri().path();
    let value = FORWARDED.contains(&method).then(|| request.headers().get(HEADER)).flatten()?;
    let text = value.to_str().ok().filter(|text| text.len() <= HEADER_BYTES_MAX)?;
    let mut parts = text.splitn(5, ';');
    let (name, request_id, address) = (parts.next()?, parts.next()?, parts.next()?);
    let (credential, action) = (parts.next()?, parts.next()?);
    Some(Origin {
        request_id: request_id.to_owned(),
        action: action.to_owned(),
        client: address.parse().ok(),
        actor: OnceLock::from(Actor { credential: credential.to_owned(), ..actor(Role::Operator, name) }),
        ..Origin::default()
    })
}

fn actor(role: Role, name: &str) -> Actor {
    Actor {
        actor_type: if role == Role::Operator { ActorType::Operator } else { ActorType::Process },
        id: format!("{role}/{name}"),
        name: name.to_owned(),
        credential: "certificate".to_owned(),
        ..Actor::default()
    }
}

/// The peer that makes a call. All requests of a connection share one, as an `Arc` in their extensions.
pub(crate) struct Caller {
    /// The identity in its certificate, if it has one.
    pub(crate) identity: Option<Identity>,
    /// Its source address; `None` within a process.
    pub(crate) address: Option<IpAddr>,
    pub(crate) is_in_process: bool,
}

impl Caller {
    /// The origin within which its permitted call to `method` is served.
    pub(crate) fn scope_of<B>(&self, request: &Request<B>, method: &str, cx: &Cx) -> Option<Origin> {
        let is_external = self.identity.as_ref().is_none_or(|identity| identity.role == Role::Operator);
        if is_external { Some(self.origin(method, cx)) } else { forwarded(request) }
    }

    /// The origin of its own call to `method`, which is named `/package.Service/Method`.
    pub(crate) fn origin(&self, method: &str, cx: &Cx) -> Origin {
        let actor = self.identity.as_ref().map(|identity| actor(identity.role, &identity.name));
        Origin {
            request_id: cx.request().map_or_else(|| cx.trace().to_string(), ToString::to_string),
            action: method.rsplit('.').next().unwrap_or(method).to_owned(),
            client: self.address.map(|address| address.to_canonical()),
            actor: actor.map(OnceLock::from).unwrap_or_default(),
            ..Origin::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    #[tokio::test]
    async fn only_listed_methods_carry_the_operator() {
        let operator = Actor { credential: "token 3q2-7w".to_owned(), ..actor(Role::Operator, "ada") };
        let client = "2001:db8::7".parse().ok();
        let (request_id, action) = ("7f".to_owned(), "POST /console/cell/drain".to_owned());
        let sent = Arc::new(Origin { request_id, action, client, actor: operator.clone().into(), ..Origin::default() });
        let mut request = Request::post(FORWARDED[0]).body(()).unwrap();
        world::origin::scope(Arc::clone(&sent), async { forward(&mut request) }).await;
        let received = forwarded(&request).unwrap();
        assert_eq!((received.actor.get(), received.client), (Some(&operator), client));
        assert_eq!((&received.action, &received.request_id), (&sent.action, &sent.request_id));
        *request.uri_mut() = "/mainstay.store.v1.StoreService/Commit".parse().unwrap();
        assert!(forwarded(&request).is_none());
        let writers = [Role::Api, Role::Coordinator];
        assert!(FORWARDED.iter().all(|method| writers.iter().any(|role| crate::authz::may(*role, method))));
        assert!(!FORWARDED.iter().any(|method| crate::authz::may(Role::Agent, method)));
    }
}
