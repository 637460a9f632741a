//! The origin of a call, for the audit log.
//!
//! Calls of operators and of hosts that join are served within their origin. Calls between processes have none, except those in
//! [`FORWARDED`] and those of the [gateway](crate::gateway).

use std::net::IpAddr;
use std::sync::OnceLock;

use http::{HeaderMap, HeaderValue, Request};
use pki::{Identity, Role};
use telemetry::Cx;
use world::origin::{Actor, ActorType, OperatorAccess, Origin};

/// The methods by which a process has another one commit an operator's change. They carry the operator's origin. Their callers
/// can write audit log entries themselves, so the header gives them no new power.
const FORWARDED: [&str; 6] = [
    "/mainstay.operator.v1.RoleService/AddOperator",
    "/mainstay.operator.v1.RoleService/RemoveOperator",
    "/mainstay.identity.v1.TokenKeysService/Rotate",
    "/mainstay.maintenance.v1.MaintenanceService/Drain",
    "/mainstay.maintenance.v1.MaintenanceService/Undrain",
    "/mainstay.maintenance.v1.MaintenanceService/Fence",
];
/// The console makes these changes with its host's operator certificate. They carry the origin too, which that role may state.
const RELAYED_BY_CONSOLE: [&str; 3] = [
    "/mainstay.operator.v1.OperatorService/SetConfig",
    "/mainstay.maintenance.v1.MaintenanceService/MoveDisks",
    "/mainstay.undo.v1.UndoService/PurgeProject",
];
/// `NAME;REQUEST_ID;ADDRESS;CREDENTIAL;ACTION`
const HEADER: &str = "mainstay-operator";
const HEADER_BYTES_MAX: usize = 512;
/// The person behind an operator's call. It is URL-encoded, since names may contain any character.
pub(crate) const PERSON: &str = "mainstay-person";
/// A Unix user comes from the caller's environment, and is stored.
const UNIX_USER_BYTES_MAX: usize = 128;

/// Adds the current origin to an outgoing call, if that forwards an operator's change.
pub(crate) fn forward<B>(request: &mut Request<B>) {
    let method = request.uri().path();
    // The gateway has stated its origin already, with the method as the action.
    if (FORWARDED.contains(&method) || RELAYED_BY_CONSOLE.contains(&method))
        && !request.headers().contains_key(HEADER)
        && let Some(origin) = world::origin::current()
    {
        write(request.headers_mut(), &origin, &origin.action);
    }
}

/// States that a call is made for `origin`, if its actor is an operator.
pub(crate) fn write(headers: &mut HeaderMap, origin: &Origin, action: &str) {
    let Some(actor) = origin.actor.get().filter(|actor| actor.actor_type == ActorType::Operator) else { return };
    let address = origin.client.map(|address| address.to_string()).unwrap_or_default();
    // A user's name could contain the separator, so only the other header has it.
    let certificate = if actor.user_id.is_empty() { actor.name.as_str() } else { "" };
    let parts: [&str; 5] = [certificate, &origin.request_id, &address, &actor.credential, action];
    let access = origin.operator_access.get().copied().flatten();
    let person: [(&str, &str); 6] = [
        ("id", &actor.id),
        ("name", &actor.name),
        ("domain", &actor.domain),
        ("user_id", &actor.user_id),
        ("unix_user", &actor.unix_user),
        ("access", access.map_or("", OperatorAccess::as_str)),
    ];
    if let Ok(value) = HeaderValue::from_bytes(parts.join(";").as_bytes()) {
        headers.insert(HEADER, value);
        headers.insert(PERSON, encode_person(&person));
    }
}

/// The header [`PERSON`] of a command that `unix_user` runs with an operator certificate.
pub(crate) fn encode_unix_user(unix_user: &str) -> HeaderValue {
    encode_person(&[("unix_user", &unix_user[..unix_user.floor_char_boundary(UNIX_USER_BYTES_MAX)])])
}

fn encode_person(fields: &[(&str, &str)]) -> HeaderValue {
    let text = form_urlencoded::Serializer::new(String::new()).extend_pairs(fields).finish();
    HeaderValue::try_from(text).expect("URL-encoded text is printable ASCII")
}

/// Adds the header [`PERSON`] to `origin`. The previous release sends none.
fn add_person(origin: &mut Origin, headers: &HeaderMap) {
    let Some(actor) = origin.actor.get_mut() else { return };
    let Some(person) = headers.get(PERSON) else { return };
    for (field, value) in form_urlencoded::parse(person.as_bytes()).into_owned() {
        match field.as_str() {
            "id" => actor.id = value,
            "name" => actor.name = value,
            "domain" => actor.domain = value,
            "user_id" => actor.user_id = value,
            "unix_user" => actor.unix_user = value,
            "access" if !value.is_empty() => {
                let is_full = value == OperatorAccess::Full.as_str();
                let access = if is_full { OperatorAccess::Full } else { OperatorAccess::ReadOnly };
                origin.operator_access = OnceLock::from(Some(access));
            }
            _ => {}
        }
    }
}

/// The operator's origin that a permitted call by `role` carries.
fn forwarded<B>(request: &Request<B>, role: Role) -> Option<Origin> {
    // The gateway calls with one of these roles, whose keys exist only beside the CA's.
    let is_trusted = [Role::Operator, Role::Control].contains(&role) || FORWARDED.contains(&request.uri().path());
    let value = is_trusted.then(|| request.headers().get(HEADER)).flatten()?;
    let text = value.to_str().ok().filter(|text| text.len() <= HEADER_BYTES_MAX)?;
    let parts: Vec<&str> = text.splitn(5, ';').collect();
    let [name, request_id, address, credential, action] = parts[..] else { return None };
    let mut origin = Origin {
        request_id: request_id.to_owned(),
        action: action.to_owned(),
        client: address.parse().ok(),
        actor: OnceLock::from(Actor { credential: credential.to_owned(), ..actor(Role::Operator, name) }),
        ..Origin::default()
    };
    add_person(&mut origin, request.headers());
    Some(origin)
}

/// The action of a call to `/package.Service/Method`: `Service/Method`.
pub(crate) fn name_action(method: &str) -> &str {
    method.rsplit('.').next().unwrap_or(method)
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
        let Some(identity) = &self.identity else { return Some(self.origin(method, cx)) };
        let own = || {
            let mut origin = self.origin(method, cx);
            add_person(&mut origin, request.headers());
            origin
        };
        forwarded(request, identity.role).or_else(|| (identity.role == Role::Operator).then(own))
    }

    /// The origin of its own call to `method`, which is named `/package.Service/Method`.
    pub(crate) fn origin(&self, method: &str, cx: &Cx) -> Origin {
        let actor = self.identity.as_ref().map(|identity| actor(identity.role, &identity.name));
        Origin {
            request_id: cx.request().map_or_else(|| cx.trace().to_string(), ToString::to_string),
            action: name_action(method).to_owned(),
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
        let operator = Actor {
            credential: "token 3q2-7w".to_owned(),
            user_id: "7".to_owned(),
            domain: "a&id=b".to_owned(),
            ..actor(Role::Operator, "Zoë;\n")
        };
        let client = "2001:db8::7".parse().ok();
        let (request_id, action) = ("7f".to_owned(), "POST /console/cell/drain".to_owned());
        let sent = Arc::new(Origin { request_id, action, client, actor: operator.clone().into(), ..Origin::default() });
        let mut request = Request::post(FORWARDED[0]).body(()).unwrap();
        world::origin::scope(Arc::clone(&sent), async { forward(&mut request) }).await;
        let received = forwarded(&request, Role::Api).unwrap();
        assert_eq!((received.actor.get(), received.client), (Some(&operator), client));
        assert_eq!((&received.action, &received.request_id), (&sent.action, &sent.request_id));
        *request.uri_mut() = "/mainstay.store.v1.StoreService/Commit".parse().unwrap();
        assert!(forwarded(&request, Role::Api).is_none());
        let writers = [Role::Api, Role::Coordinator];
        assert!(FORWARDED.iter().all(|method| writers.iter().any(|role| crate::authz::may(*role, method))));
        assert!(!FORWARDED.iter().any(|method| crate::authz::may(Role::Agent, method)));
    }
}
