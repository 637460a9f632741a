//! The set-up of company logins: the requests of `mainstay sso` and `mainstay ldap`, as JSON.

use std::sync::Arc;

use axum::extract::rejection::JsonRejection;
use axum::extract::{DefaultBodyLimit, Query, State};
use axum::routing::{get, post};
use axum::{Json, Router};
use identity_backends::setup::SetupError;
use proto::operator::v1 as wire;

use super::{Cell, JsonResult};
use crate::Console;
use crate::error::ConsoleError;
use crate::visitor::{FullOperator, Operator};

/// A request may contain CA certificates, or a token with many groups.
const BODY_BYTES_MAX: usize = 256 << 10;

/// A handler that passes the body to the set-up, if the visitor has the role.
macro_rules! handle {
    ($role:ty, $kind:ident.$call:ident, $request:ty) => {
        post(async |State(console): Cell, _: $role, body: Result<Json<$request>, JsonRejection>| -> JsonResult<_> {
            let Json(request) = body.map_err(|rejection| ConsoleError(rejection.status(), rejection.body_text()))?;
            respond(Box::pin(console.setup.$kind.$call(&request)).await)
        })
    };
}

pub(super) fn routes() -> Router<Arc<Console>> {
    Router::new()
        .route("/sso", get(list_providers).merge(handle!(FullOperator, sso.put, wire::PutProviderRequest)))
        .route("/sso/remove", handle!(FullOperator, sso.remove, wire::RemoveProviderRequest))
        .route("/sso/test", handle!(Operator, sso.test, wire::TestProviderRequest))
        .route("/ldap", get(list_directories).merge(handle!(FullOperator, ldap.put, wire::PutDirectoryRequest)))
        .route("/ldap/remove", handle!(FullOperator, ldap.remove, wire::RemoveDirectoryRequest))
        // It can try passwords, without the cell's lockout.
        .route("/ldap/test", handle!(FullOperator, ldap.test, wire::TestDirectoryRequest))
        .route("/ldap/sync", handle!(FullOperator, ldap.sync, wire::SyncDirectoryRequest))
        .route_layer(DefaultBodyLimit::max(BODY_BYTES_MAX))
}

async fn list_providers(
    State(console): Cell,
    _: Operator,
    Query(request): Query<wire::ListProvidersRequest>,
) -> JsonResult<wire::ListProvidersResponse> {
    respond(console.setup.sso.list(&request).await)
}

async fn list_directories(
    State(console): Cell,
    _: Operator,
    Query(request): Query<wire::ListDirectoriesRequest>,
) -> JsonResult<wire::ListDirectoriesResponse> {
    respond(console.setup.ldap.list(&request).await)
}

fn respond<T>(result: Result<T, SetupError>) -> JsonResult<T> {
    result.map(Json).map_err(|error| rpc::Error::from(error).into())
}
