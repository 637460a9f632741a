//! The servers and volumes that have a backup policy, with their next and last backup. No OpenStack API has those times.

use std::sync::Arc;

use axum::extract::{Query, State};
use axum::routing::get;
use axum::{Json, Router};
use backup_schedule::{LastBackup, Overview, OverviewQuery, Subject};
use serde::Deserialize;
use serde_json::{Value, json};
use store::list_index::Search;
use store::{DecodeError, Reader};
use world::Wall;

use super::scope::Scope;
use super::{Cell, JsonResult, limit};
use crate::Console;
use crate::error::ConsoleError;

pub(super) fn routes() -> Router<Arc<Console>> {
    Router::new().route("/schedules", get(list))
}

#[derive(Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
enum SubjectKind {
    Server,
    Volume,
}

#[derive(Clone, Copy, Default, PartialEq, Eq, Deserialize)]
enum NameOrder {
    #[default]
    #[serde(rename = "name")]
    Ascending,
    #[serde(rename = "-name")]
    Descending,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ScheduleQuery {
    kind: SubjectKind,
    /// Selects one resource.
    id: Option<String>,
    #[serde(default)]
    project: String,
    #[serde(default)]
    search: String,
    #[serde(default)]
    sort: NameOrder,
    marker: Option<String>,
    limit: Option<u32>,
}

impl ScheduleQuery {
    /// `None` if the marker is not in the list.
    fn read(
        &self,
        reader: &Reader<'_>,
        project: Option<&str>,
        limit: usize,
    ) -> Result<Option<Vec<Overview>>, DecodeError> {
        let of_servers = self.kind == SubjectKind::Server;
        let find = |id: &str| {
            let Some(subject) = Subject::with_id(of_servers, id) else { return Ok(None) };
            let is_visible = |it: &Overview| project.is_none_or(|project| it.project.as_str() == project);
            Overview::read(reader, subject).map(|found| found.filter(is_visible))
        };
        if let Some(id) = &self.id {
            return Ok(Some(find(id)?.into_iter().collect()));
        }
        let after = match self.marker.as_deref().map(find).transpose()? {
            Some(None) => return Ok(None),
            found => found.flatten(),
        };
        let (search, descends) = (Search::parse(&self.search), self.sort == NameOrder::Descending);
        let query = OverviewQuery { of_servers, project, search, descends, after: after.as_ref() };
        Overview::list(reader, &query, limit).map(Some)
    }
}

async fn list(State(console): Cell, scope: Scope, Query(query): Query<ScheduleQuery>) -> JsonResult<Value> {
    let limit = limit::of_page(query.limit)? as usize;
    let requested = query.project.trim();
    let project = scope.tenant(requested)?.or(Some(requested).filter(|project| !project.is_empty()));
    let failed = |reason: String| scope.error("The list of schedules", rpc::Error::not_now(reason));
    let found = console.servers.view().read(|reader| query.read(reader, project, limit)).await;
    let found = found.map_err(|error| failed(error.to_string()))?.map_err(|error| failed(error.to_string()))?;
    let found =
        found.ok_or_else(|| ConsoleError::bad_request("The marker has no schedule. Return to the first page."))?;
    Ok(Json(json!({ "schedules": found.iter().map(to_json).collect::<Vec<Value>>() })))
}

fn to_json(overview: &Overview) -> Value {
    let last = overview.last.map(|last| match last {
        LastBackup::Running(started) => json!({ "status": "running", "created_at": started.as_micros() }),
        LastBackup::Completed(started) => json!({ "status": "completed", "created_at": started.as_micros() }),
        LastBackup::Failed => json!({ "status": "failed" }),
    });
    json!({
        "id": overview.subject.uuid().to_string(),
        "name": overview.name,
        "project_id": overview.project.as_str(),
        "policy": overview.policy,
        "due_us": overview.due.map(Wall::as_micros),
        "last": last,
    })
}
