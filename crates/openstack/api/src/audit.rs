//! The origin of an HTTP request, and its reports to the audit log.
//!
//! A request's changes are recorded by the store that commits them. This module supplies the actor, and reports the requests
//! that change nothing there: logins and refusals. Entries name the route, never the path or the query.

use std::sync::OnceLock;

pub use audit_log::S3_SIGNATURE;
use audit_log::{AuditLog, Outcome, Resource};
use http::{Method, StatusCode, Uri};
use serde_json::Value;
pub use world::origin::Actor;
use world::origin::{ActorType, Login, Origin};

use crate::fault::Fault;
use crate::request::RequestCx;
use crate::serve::ClientAddress;

/// The most ids that are taken from a path; no route has more.
const PATH_IDS_MAX: usize = 4;
/// Longer names of methods are truncated.
const METHOD_BYTES_MAX: usize = 16;
/// The maximum length of the name of a server or volume action.
const ACTION_BYTES_MAX: usize = 48;

/// The origin of `request`, which has matched `route`. A request that the console forwards inherits the client's address,
/// and the actor if that is an operator.
pub fn origin_of<B>(request: &http::Request<B>, route: &str, request_id: String) -> Origin {
    let outer = world::origin::current();
    let client = request.extensions().get::<ClientAddress>().map(|client| client.0);
    let actor = outer.as_ref().and_then(|outer| outer.actor.get());
    let operator = actor.filter(|actor| actor.actor_type == ActorType::Operator).cloned();
    let is_uuid = |part: &&str| matches!(part.len(), 32 | 36) && world::ids::uuid::Uuid::try_parse(part).is_ok();
    let ids = request.uri().path().split('/').filter(is_uuid).take(PATH_IDS_MAX);
    let method = request.method().as_str();
    Origin {
        request_id,
        action: [&method[..method.floor_char_boundary(METHOD_BYTES_MAX)], " ", route].concat(),
        client: client.or_else(|| outer.as_ref()?.client),
        actor: operator.map(OnceLock::from).unwrap_or_default(),
        path_ids: ids.map(str::to_ascii_lowercase).collect(),
        ..Origin::default()
    }
}

/// The actor that presents the token of `caller`.
pub fn actor_of(caller: &auth::Caller) -> Actor {
    let mut credential = ["token ", caller.audit_ids.first().map_or("", String::as_str)].concat();
    let sources = [("application credential", &caller.application_credential), ("trust", &caller.trust)];
    for (kind, id) in sources {
        if let Some(id) = id {
            credential = format!("{credential}, {kind} {id}");
        }
    }
    Actor {
        actor_type: ActorType::User,
        id: caller.user_id.as_str().to_owned(),
        name: caller.user_name.clone(),
        domain: caller.user_domain.1.clone(),
        project_id: caller.project.as_ref().map(|project| project.id.as_str().to_owned()).unwrap_or_default(),
        project_name: caller.project.as_ref().map(|project| project.name.clone()).unwrap_or_default(),
        credential,
        ..Actor::default()
    }
}

/// Marks the current request as a login, in which the client claims to be `claimed`.
pub fn begin_login(action: &'static str, claimed: Actor) {
    if let Some(origin) = world::origin::current() {
        let actor = Actor { actor_type: ActorType::Anonymous, ..claimed };
        *origin.login.lock() = Some(Login { action, actor, refusal: "" });
    }
}

/// Sets the verified actor of the current login.
pub fn accept_login(actor: Actor) {
    update_login(|login| login.actor = actor);
}

/// Sets the reason why the current login is refused.
pub fn refuse_login(reason: &'static str) {
    update_login(|login| login.refusal = reason);
}

fn update_login(update: impl FnOnce(&mut Login)) {
    if let Some(origin) = world::origin::current()
        && let Some(login) = origin.login.lock().as_mut()
    {
        update(login);
    }
}

/// Sets the actor of a request that has no token, and whose change requires the password of this user.
pub fn act_with_password(cx: &RequestCx, user_id: &str) {
    let (id, credential) = (user_id.to_owned(), "password".to_owned());
    let _first_stays = cx.origin.actor.set(Actor { actor_type: ActorType::User, id, credential, ..Actor::default() });
}

/// Durably records a change of a server that does not pass through the store. Call it before the change.
pub async fn record_server_change(cx: &RequestCx, id: &str, name: &str, project_id: &str) -> Result<(), Fault> {
    let Some(log) = &cx.audit else { return Ok(()) };
    let server = Resource { project_id: project_id.to_owned(), ..audit_log::resource("server", id, name) };
    log.record(vec![server]).await.map_err(|error| {
        tracing::warn!(request_id = %cx.request_id, %error, "a request is refused: its audit log entry cannot be written");
        Fault::unavailable(store::UNWRITABLE)
    })
}

/// Declares that a working client repeats this request although it is refused. Its refusals are counted as `action`.
pub fn expect_refusal(cx: &RequestCx, action: &'static str) {
    cx.origin.routine_refusal.get_or_init(|| action);
}

/// Reports a finished request if it was refused, was a login, or acted on a subject outside the store.
pub fn report(log: &AuditLog, origin: &Origin, status: StatusCode) {
    let login_refusal = origin.login.lock().as_ref().map(|login| login.refusal);
    let is_refused = [StatusCode::UNAUTHORIZED, StatusCode::FORBIDDEN].contains(&status);
    if is_refused && let Some(action) = origin.routine_refusal.get() {
        log.report_routine_refusal(origin, action, &status.to_string());
    } else if is_refused || login_refusal.is_some_and(|reason| !reason.is_empty()) {
        log.report(origin, Outcome::Denied, &status.to_string());
    } else if status.as_u16() < 400 {
        if login_refusal.is_some() || origin.subject.get().is_some() {
            log.report(origin, Outcome::Success, "");
        }
    } else if login_refusal.is_some() {
        log.report(origin, Outcome::Failure, &status.to_string());
    } else if status == StatusCode::TOO_MANY_REQUESTS {
        log.report_routine_refusal(origin, "rate-limited request", &status.to_string());
    }
}

/// Notes the action that a validated `body` selects, on a route that has several.
pub(crate) fn note_body_action(origin: &Origin, body: &Value) {
    let is_name = |name: &&String| {
        name.len() <= ACTION_BYTES_MAX && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
    };
    if origin.action.ends_with("/action")
        && let Some(members) = body.as_object()
    {
        let names: Vec<&str> = members.keys().filter(is_name).take(4).map(String::as_str).collect();
        let _first_stays = origin.body_action.set(names.join(" "));
    }
}

/// Sets the digest of the request with this head and body.
pub(crate) fn note_digest(origin: &Origin, (method, uri): &(Method, Uri), body: &[u8]) {
    origin.digest.get_or_init(|| {
        let mut context = ring::digest::Context::new(&ring::digest::SHA256);
        let target = uri.path_and_query().map_or("", |target| target.as_str());
        for part in [method.as_str().as_bytes(), b" ", target.as_bytes(), b"\n", body] {
            context.update(part);
        }
        context.finish().as_ref().try_into().expect("SHA-256 has 32 bytes")
    });
}
