//! Helpers shared by all handlers: the caller, the call context, query parameters.

use std::ops::Deref;
use std::sync::Arc;

use api::describe::{Description, Input};
use api::{Caller, Fault, Microversion, Parameters, RequestCx};
use axum::extract::{FromRequestParts, RawPathParams};
use http::request::Parts;
use serde::Deserialize;
use serde_json::Value;
use telemetry::{Cx, RequestId, Span};

use crate::BlockStorage;

/// An authenticated request.
pub(crate) type Call = api::Call<Arc<BlockStorage>, ScopedCaller>;

/// The path parameter for the optional project id before a resource.
pub(crate) const PROJECT: &str = "project_id";

/// A caller with at least the role `reader`. A path may name only the project that the token is scoped to.
pub(crate) struct ScopedCaller(Caller);

impl Deref for ScopedCaller {
    type Target = auth::Caller;
    fn deref(&self) -> &auth::Caller {
        &self.0
    }
}

impl<S: Send + Sync> FromRequestParts<S> for ScopedCaller {
    type Rejection = Fault;
    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<ScopedCaller, Fault> {
        let caller = Caller::from_request_parts(parts, state).await?;
        let wrong = || Fault::bad_request("The path names a project other than the one that the token is scoped to.");
        let params = RawPathParams::from_request_parts(parts, state).await.map_err(|_| wrong())?;
        let named = params.iter().find(|(name, _)| *name == PROJECT);
        let own = caller.project.as_ref().map(|scope| scope.id.as_str());
        if named.is_some_and(|(_, project)| Some(project) != own) {
            return Err(wrong());
        }
        if !caller.is_admin() {
            caller.require("reader")?;
        }
        Ok(ScopedCaller(caller))
    }
}

impl Input for ScopedCaller {
    fn describe(route: &mut Description) {
        Caller::describe(route);
    }
}

/// The id in a path.
#[derive(Deserialize)]
pub(crate) struct Id {
    pub(crate) id: String,
}

impl BlockStorage {
    /// The context of a call about the volume `id`, and its span.
    pub(crate) fn open(&self, request: &RequestCx, name: &'static str, id: &str) -> (Cx, Span) {
        let request_id: RequestId = request.request_id.as_str().into();
        Cx::root(&self.ring, Some(request_id), request.deadline).about(&id).span(name)
    }
}

/// Rejects callers that are not administrators.
pub(crate) fn admin(caller: &ScopedCaller) -> Result<(), Fault> {
    if caller.is_admin() {
        Ok(())
    } else {
        Err(Fault::forbidden("Policy doesn't allow this: the role admin is needed."))
    }
}

/// Versions before `minor` have no such path.
pub(crate) fn since(version: Microversion, minor: u16) -> Result<(), Fault> {
    if version.at_least(3, minor) { Ok(()) } else { Err(Fault::not_found("The resource could not be found.")) }
}

/// Text of a query parameter by name; the last one counts.
pub(crate) fn last<'a>(pairs: &'a [(String, String)], name: &str) -> Option<&'a str> {
    pairs.iter().rev().find(|(key, _)| key == name).map(|(_, value)| value.as_str())
}

/// A boolean query parameter; `false` if absent.
pub(crate) fn flag(pairs: &[(String, String)], name: &str) -> Result<bool, Fault> {
    let Some(text) = last(pairs, name).filter(|text| !text.is_empty()) else { return Ok(false) };
    api::schema::parse_bool(&Value::from(text))
        .ok_or_else(|| Fault::bad_request(format!("{name} must be true or false.")))
}

/// Rejects unknown query parameters. Microversions before 3.31 ignore them.
pub(crate) fn check_known_params<P: Parameters>(
    pairs: &[(String, String)],
    version: Microversion,
) -> Result<(), Fault> {
    let unknown = pairs.iter().find(|(name, _)| !P::ALL.iter().any(|known| known.name == name));
    match unknown.filter(|_| version.at_least(3, 31)) {
        Some((name, _)) => Err(Fault::bad_request(format!("Invalid filters {name:.64} are found in query options."))),
        None => Ok(()),
    }
}
