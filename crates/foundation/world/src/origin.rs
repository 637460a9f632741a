//! The origin of a change: the actor, the request and the reason. Signatures and the audit log both read it.
//!
//! An edge (an HTTP API, an operator RPC, a background task) runs its work in [`scope`], and lower layers call
//! [`current`]. The origin is task-local, so that no handler can forget to pass it on. A spawned task does not inherit
//! it.
//!
//! Out of scope: authentication, signing and storage.

use std::collections::BTreeMap;
use std::future::Future;
use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;

tokio::task_local! {
    static CURRENT: Arc<Origin>;
}

/// The server and volume actions that delete or detach their resource.
const REMOVING_ACTIONS: [&str; 3] = ["forceDelete", "os-force_delete", "os-force_detach"];
/// The ends of the routes that remove what blocks the deletion of a router or subnet.
const REMOVING_ROUTES: [&str; 2] = ["/remove_router_interface", "/remove_extraroutes"];

/// The class of an actor.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum ActorType {
    /// A client that has not authenticated.
    #[default]
    Anonymous,
    /// A user of the identity API.
    User,
    /// The holder of an operator certificate, or a user that acts with the operator role.
    Operator,
    /// A process of the cell, acting without a request.
    Process,
}

/// The party that asked for a change. Fields that do not apply are empty.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Actor {
    /// Its class.
    pub actor_type: ActorType,
    /// The user's id, the identity in the certificate, or `operator/NAME@DOMAIN`.
    pub id: String,
    /// The user's name.
    pub name: String,
    /// The name of the user's domain.
    pub domain: String,
    /// The id of the project that the token is scoped to.
    pub project_id: String,
    /// That project's name.
    pub project_name: String,
    /// A reference to the credential, never the secret: `token AUDIT_ID`, `application credential ID`, `trust ID`.
    pub credential: String,
    /// The id of the user that acts with the operator role.
    pub user_id: String,
    /// The Unix user that has used an operator certificate, as its host states it.
    pub unix_user: String,
}

/// The extent of the operator role. The greater one includes the lesser.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum OperatorAccess {
    /// It changes nothing, and reads no secret.
    ReadOnly,
    /// Everything that does not need a shell on a control host.
    Full,
}

impl OperatorAccess {
    /// Its name in responses.
    pub const fn as_str(self) -> &'static str {
        match self {
            OperatorAccess::ReadOnly => "read-only",
            OperatorAccess::Full => "full",
        }
    }
}

/// One request, or one piece of background work.
#[derive(Debug, Default)]
pub struct Origin {
    /// The request id; empty for background work.
    pub request_id: String,
    /// The action: `DELETE /compute/v2.1/servers/{id}`, an RPC method, or the name of the background work.
    pub action: String,
    /// The reason for work without a user.
    pub reason: String,
    /// The client's address.
    pub client: Option<IpAddr>,
    /// Set when the client has authenticated.
    pub actor: OnceLock<Actor>,
    /// Set when a client of an HTTP API has authenticated, and only in the process that serves it.
    pub api_caller: OnceLock<ApiCaller>,
    /// Set when the client has presented a token: that token's operator role, if it has one.
    pub operator_access: OnceLock<Option<OperatorAccess>>,
    /// SHA-256 of the request's method, URI and body. Set when the body has been read.
    pub digest: OnceLock<[u8; 32]>,
    /// The action that the body selects, on routes that have several: `os-stop`.
    pub body_action: OnceLock<String>,
    /// The UUIDs in the request's path. The path itself is not stored, because it may contain secrets.
    pub path_ids: Vec<String>,
    /// The id of the resource that the request acts on without changing it: see [`acts_on`].
    pub subject: OnceLock<String>,
    /// Set if the request is a login, or opens a session.
    pub login: Mutex<Option<Login>>,
    /// Set if a refusal of the request is routine: the action under which the audit log counts it.
    pub routine_refusal: OnceLock<&'static str>,
    /// Whether the request has given up its admission slot: see [`release_slot`].
    pub is_slot_released: AtomicBool,
    /// The audit log's state for this request.
    pub logged: Mutex<LoggedEntries>,
    /// The result of the operation that this work drives, if its current transition ends it.
    pub operation_end: Mutex<Option<OperationEnd>>,
}

/// The result of an operation, for the history that its last commit carries.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OperationEnd {
    /// The operation's id.
    pub id: [u8; 16],
    /// The reason for its failure; `None`: it has succeeded.
    pub failure: Option<String>,
}

/// The caller of an HTTP API, for limits that depend on it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ApiCaller {
    /// Whether it administers the cell.
    pub is_admin: bool,
}

/// A login, or the start of a session.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Login {
    /// The action to log: `login`, `console session vnc`.
    pub action: &'static str,
    /// The identity that the client claims, of type [`ActorType::Anonymous`], until it has been verified.
    pub actor: Actor,
    /// The reason for a refusal.
    pub refusal: &'static str,
}

/// Resources by type and id, each with whether the request created it.
pub type Resources = BTreeMap<(String, String), bool>;

/// The entries that a request has written so far.
#[derive(Debug, Default)]
pub struct LoggedEntries {
    /// Whether it has any.
    pub has_entry: bool,
    /// The resources whose changes they record.
    pub resources: Resources,
    /// The key and the resources of each entry whose commit had an unknown outcome.
    pub in_doubt: Vec<(String, Resources)>,
}

impl Origin {
    /// Work that a process starts without a request.
    pub fn background(action: &str, reason: impl Into<String>) -> Arc<Origin> {
        let actor = OnceLock::from(Actor { actor_type: ActorType::Process, ..Actor::default() });
        Arc::new(Origin { action: action.to_owned(), reason: reason.into(), actor, ..Origin::default() })
    }

    /// The action, followed by the body's action if there is one.
    pub fn full_action(&self) -> String {
        match self.body_action.get() {
            Some(selected) => format!("{} {selected}", self.action),
            None => self.action.clone(),
        }
    }

    /// Whether the request deletes or detaches a resource. Limits on the store's size never refuse it.
    pub fn is_removal(&self) -> bool {
        self.action.starts_with("DELETE ")
            || REMOVING_ROUTES.iter().any(|end| self.action.ends_with(end))
            || self.body_action.get().is_some_and(|action| REMOVING_ACTIONS.contains(&action.as_str()))
    }

    /// Whether a process works without a request.
    pub fn is_background(&self) -> bool {
        self.actor.get().is_some_and(|actor| actor.actor_type == ActorType::Process)
    }
}

/// Runs `work` with `origin` as the current one.
pub fn scope<F: Future>(origin: Arc<Origin>, work: F) -> impl Future<Output = F::Output> {
    CURRENT.scope(origin, work)
}

/// Asks for an audit log entry about the resource with this id if the current request succeeds, although it changes nothing.
pub fn acts_on(id: &str) {
    if let Some(origin) = current() {
        let _first_stays = origin.subject.set(id.to_owned());
    }
}

/// Lets other requests use the current one's admission slot, while it waits for a service outside the cell.
pub fn release_slot() {
    if let Some(origin) = current() {
        origin.is_slot_released.store(true, Ordering::Relaxed);
    }
}

/// Announces a transition of the operation `id`. If it ends the operation, that is a success unless a failure is announced.
pub fn announce_transition(id: [u8; 16]) {
    if let Some(origin) = current() {
        *origin.operation_end.lock() = Some(OperationEnd { id, failure: None });
    }
}

/// Records the operation as failed, if the current transition ends it. A workflow calls this if all its steps have run
/// without fulfilling the request.
pub fn announce_operation_failure(reason: &str) {
    let Some(origin) = current() else { return };
    let mut announced = origin.operation_end.lock();
    if let Some(end) = announced.as_mut() {
        end.failure = Some(reason.to_owned());
    }
}

/// The origin of the running task, if it has one.
pub fn current() -> Option<Arc<Origin>> {
    CURRENT.try_with(Arc::clone).ok()
}

/// The operator for whom the running task works, if any.
pub fn current_operator() -> Option<Actor> {
    current()?.actor.get().filter(|actor| actor.actor_type == ActorType::Operator).cloned()
}
