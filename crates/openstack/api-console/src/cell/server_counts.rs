//! The number of servers with each status. The compute API could only list them all.

use std::collections::BTreeMap;

use axum::Json;
use axum::extract::State;

use super::scope::Scope;
use super::{Cell, JsonResult};

/// `GET /console/cell/server-counts`.
pub(super) async fn count(State(console): Cell, scope: Scope) -> JsonResult<BTreeMap<String, usize>> {
    let project = scope.tenant("")?;
    let read = console.servers.view().try_read_or_peek(|reader| servers::list::count_by_status(reader, project));
    let (counts, _staleness) = Box::pin(read).await.map_err(crate::error::ConsoleError::unavailable)?;
    Ok(Json(counts))
}
