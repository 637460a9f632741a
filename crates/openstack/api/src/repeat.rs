//! Replay policies: how to respond to a `POST` that took effect but whose response was lost.
//!
//! Each `POST` route must declare its policy in the route table. Most create a resource that a `GET` of the same family
//! shows; an action often returns only its status. Otherwise the family has a replay handler
//! ([`crate::Routes::replay`]), which receives the created records in [`ReplayInfo`]. Such a handler changes nothing,
//! or finishes a partial creation; its commits are added to the same idempotency record.
//!
//! A request that commits more than once declares the deciding commit: [`Repeat::creates`] names the table of the
//! record that it creates, and the handler uses services without a commit hook for earlier commits. Those must be safe
//! to repeat.

use std::convert::Infallible;
use std::sync::Arc;

use axum::extract::FromRequestParts;
use axum::routing::MethodRouter;
use http::StatusCode;
use http::request::Parts;
use store::CommitHook;
use world::ids::uuid::Uuid;

use crate::fault::Fault;

/// The replay policy of a route.
#[derive(Clone, Copy, Debug)]
pub struct Repeat {
    /// The table whose record creation is the deciding commit; `None`: the first commit decides.
    pub(crate) deciding_table: Option<&'static str>,
    pub(crate) method: ReplayMethod,
    /// Whether the route is unauthenticated, in which case a token does not identify the caller.
    pub(crate) open: bool,
}

/// Builds a router whose handlers commit with the given hook.
pub(crate) type WithCommitHook<T> = Arc<dyn Fn(&Arc<dyn CommitHook>) -> T + Send + Sync>;

/// A `POST` route that can be repeated.
pub(crate) struct RepeatableRoute {
    pub(crate) repeat: Repeat,
    pub(crate) handler: WithCommitHook<MethodRouter>,
}

/// How the response is rebuilt.
#[derive(Clone, Copy, Debug)]
pub(crate) enum ReplayMethod {
    /// The response is only a status, or nothing is committed.
    Status(StatusCode),
    /// A `GET` shows it.
    Get(StatusCode, ReplayPath),
    /// The family's replay handler builds it.
    Handler,
}

/// The path at which a `GET` shows the result of a `POST`.
#[derive(Clone, Copy, Debug)]
pub enum ReplayPath {
    /// At the same path.
    Same,
    /// At the parent path.
    Parent,
    /// At the sibling path with this name.
    Sibling(&'static str),
    /// At the child path with the id of the created resource.
    Created,
}

impl Repeat {
    /// The route creates a record in `table`, which `GET path/ID` shows, and returns `status`. The id is the last part
    /// of the record's key.
    pub const fn creates(table: &'static str, status: StatusCode) -> Repeat {
        Repeat { deciding_table: Some(table), method: ReplayMethod::Get(status, ReplayPath::Created), open: false }
    }

    /// The route updates the resource shown at `path`, and returns 200.
    pub const fn updates(path: ReplayPath) -> Repeat {
        Repeat { deciding_table: None, method: ReplayMethod::Get(StatusCode::OK, path), open: false }
    }

    /// The route makes a change and returns only this status.
    pub const fn status_only(status: StatusCode) -> Repeat {
        Repeat { deciding_table: None, method: ReplayMethod::Status(status), open: false }
    }

    /// The route commits nothing, so repeating it is harmless.
    pub const fn harmless() -> Repeat {
        Repeat::status_only(StatusCode::OK)
    }

    /// The family has a replay handler ([`crate::Routes::replay`]); the first commit decides.
    pub const fn custom() -> Repeat {
        Repeat { deciding_table: None, method: ReplayMethod::Handler, open: false }
    }

    /// The family has a replay handler; the commit that creates a record in `table` decides.
    pub const fn creates_custom(table: &'static str) -> Repeat {
        Repeat { deciding_table: Some(table), method: ReplayMethod::Handler, open: false }
    }

    /// The route needs no token; the body authenticates the caller.
    #[must_use]
    pub const fn open(self) -> Repeat {
        Repeat { open: true, ..self }
    }
}

/// An id that is the same for all attempts of a keyed request; `None`: the request has no key.
#[derive(Clone, Copy, Debug)]
pub struct IdempotentId(pub Option<Uuid>);

impl<S: Sync> FromRequestParts<S> for IdempotentId {
    type Rejection = Infallible;
    async fn from_request_parts(parts: &mut Parts, _state: &S) -> Result<IdempotentId, Infallible> {
        Ok(parts.extensions.get::<IdempotentId>().copied().unwrap_or(IdempotentId(None)))
    }
}

/// The record of a completed request, for its replay handler.
#[derive(Clone, Debug)]
pub struct ReplayInfo {
    /// The keys of the records that it created in the deciding table, in order.
    pub created: Vec<String>,
}

impl ReplayInfo {
    /// The ids of the created records, in order: the last parts of their keys.
    pub fn ids(&self) -> impl DoubleEndedIterator<Item = &str> {
        self.created.iter().filter_map(|key| key.rsplit('/').next())
    }
}

impl<S: Sync> FromRequestParts<S> for ReplayInfo {
    type Rejection = Fault;
    async fn from_request_parts(parts: &mut Parts, _state: &S) -> Result<ReplayInfo, Fault> {
        let info = parts.extensions.get::<ReplayInfo>().cloned();
        info.ok_or_else(|| Fault::internal("a replay handler was called without a completed request"))
    }
}
