//! A month's usage by project: in pages, and as CSV. A tenant gets the row of its project.
//!
//! A report costs the same for one project as for all, so this process fetches one at a time and shares it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::extract::{Query, State};
use axum::response::Response;
use axum::routing::get;
use axum::{Extension, Json, Router};
use proto::usage::v1::usage_service_client::UsageServiceClient;
use proto::usage::v1::{ProjectUsage, ReportUsageRequest, ReportUsageResponse};
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::sync::{Mutex, MutexGuard};
use usage::Month;
use usage::export::{figures, to_csv, to_json};
use usage::report::DAMAGE_GAP;
use world::Mono;

use super::scope::Scope;
use super::{Cell, JsonResult, RESPONSE_BYTES_MAX, channel_until, download, limit, response_until};
use crate::Console;
use crate::error::ConsoleError;

/// A coordinator reads the whole month's log. Pages wait 70 seconds.
const REPORT_TIMEOUT: Duration = Duration::from_secs(60);
/// A report is reused for this multiple of the time that it took, which bounds the load that one month can cause.
const REUSE_FACTOR: u32 = 20;
const MONTHS_CACHED_MAX: usize = 4;

pub(super) fn routes() -> Router<Arc<Console>> {
    Router::new()
        .route("/usage", get(list))
        .route("/usage/export", get(export))
        .route_layer(Extension(Arc::new(ReportCache::default())))
}

#[derive(Default)]
struct ReportCache {
    /// The recent reports about all projects, oldest first. Locked while one is fetched.
    reports: Mutex<Vec<CachedReport>>,
    /// Tenants queue here first, so an operator waits for at most one of their reports.
    tenants: Mutex<()>,
}

struct CachedReport {
    month: Month,
    expires: Mono,
    report: Arc<ReportUsageResponse>,
}

impl ReportCache {
    async fn lock(&self, scope: &Scope) -> (Option<MutexGuard<'_, ()>>, MutexGuard<'_, Vec<CachedReport>>) {
        let turn = match scope {
            Scope::Cell => None,
            Scope::Project(_) => Some(self.tenants.lock().await),
        };
        (turn, self.reports.lock().await)
    }

    async fn get(
        &self,
        console: &Console,
        scope: &Scope,
        month: Month,
    ) -> Result<Arc<ReportUsageResponse>, rpc::Error> {
        let (world, arrived) = (&console.world, console.world.now());
        let deadline = arrived + REPORT_TIMEOUT;
        let waited = world.timeout_at(deadline, self.lock(scope)).await;
        let (_turn, mut cached) = waited.map_err(|_| rpc::Error::not_now("other usage reports are running"))?;
        cached.retain(|it| it.expires >= arrived);
        if let Some(found) = cached.iter().find(|it| it.month == month) {
            return Ok(Arc::clone(&found.report));
        }
        let began = world.now();
        let request = ReportUsageRequest { year: month.year(), month: month.number(), project: String::new() };
        let mut client =
            UsageServiceClient::new(channel_until(console, deadline)).max_decoding_message_size(RESPONSE_BYTES_MAX);
        let report = Arc::new(response_until(console, deadline, client.report_usage(request)).await?.into_inner());
        if cached.len() >= MONTHS_CACHED_MAX {
            cached.remove(0);
        }
        let expires = world.now() + world.now().since(began) * REUSE_FACTOR;
        cached.push(CachedReport { month, expires, report: Arc::clone(&report) });
        Ok(report)
    }
}

#[derive(Clone, Copy, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Direction {
    #[default]
    Asc,
    Desc,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct UsageQuery {
    month: String,
    /// The id of a project, or a part of its name.
    project: String,
    /// `project_name`, or the name of a figure.
    sort_key: String,
    sort_dir: Direction,
    offset: usize,
    limit: Option<u32>,
}

/// The month of `query`, and its report with the projects that the query selects, in its order.
async fn selected(
    console: &Console,
    cache: &ReportCache,
    scope: &Scope,
    query: &UsageQuery,
) -> Result<(Month, ReportUsageResponse), ConsoleError> {
    let (now, wanted) = (console.world.wall(), query.project.trim().to_lowercase());
    let tenant = scope.tenant(query.project.trim())?;
    let text = if query.month.trim().is_empty() { "current" } else { query.month.as_str() };
    let month = Month::parse(text, now).map_err(|error| ConsoleError::bad_request(format!("{error}.")))?;
    if now.is_before(month.start()) {
        return Err(ConsoleError::bad_request(format!(
            "The month {month} has not begun in UTC. Choose an earlier one."
        )));
    }
    let sort_column = figures(&ProjectUsage::default()).iter().position(|(name, _)| *name == query.sort_key.as_str());
    if sort_column.is_none() && !["", "project_name"].contains(&query.sort_key.as_str()) {
        return Err(ConsoleError::bad_request("The sort key is unknown. Use project_name, or the name of a figure."));
    }
    let whole =
        Box::pin(cache.get(console, scope, month)).await.map_err(|error| scope.error("The usage report", error))?;
    let mut projects: Vec<ProjectUsage> = Vec::new();
    for project in &whole.projects {
        let matches_search = || project.id.to_lowercase() == wanted || project.name.to_lowercase().contains(&wanted);
        if tenant.map_or_else(matches_search, |own| project.id == own) {
            projects.push(project.clone());
        }
    }
    if let Some(column) = sort_column {
        projects.sort_by(|one, other| figures(one)[column].1.total_cmp(&figures(other)[column].1));
    }
    if query.sort_dir == Direction::Desc {
        projects.reverse();
    }
    let mut gaps = whole.gaps.clone();
    for gap in gaps.iter_mut().filter(|gap| tenant.is_some() && gap.starts_with(DAMAGE_GAP)) {
        DAMAGE_GAP.clone_into(gap);
    }
    gaps.dedup();
    Ok((month, ReportUsageResponse { from_us: whole.from_us, until_us: whole.until_us, gaps, projects }))
}

async fn list(
    State(console): Cell,
    Extension(cache): Extension<Arc<ReportCache>>,
    scope: Scope,
    Query(query): Query<UsageQuery>,
) -> JsonResult<Value> {
    let limit = limit::of_page(query.limit)? as usize;
    let (month, mut report) = selected(&console, &cache, &scope, &query).await?;
    let mut totals = BTreeMap::from(figures(&ProjectUsage::default()));
    for (name, figure) in report.projects.iter().flat_map(figures) {
        *totals.entry(name).or_default() += figure;
    }
    let count = report.projects.len();
    report.projects = std::mem::take(&mut report.projects).into_iter().skip(query.offset).take(limit).collect();
    let mut page = to_json(month, &report);
    page["count"] = json!(count);
    page["totals"] = json!(totals);
    Ok(Json(page))
}

async fn export(
    State(console): Cell,
    Extension(cache): Extension<Arc<ReportCache>>,
    scope: Scope,
    Query(query): Query<UsageQuery>,
) -> Result<Response, ConsoleError> {
    if query.limit.is_some() || query.offset > 0 {
        return Err(ConsoleError::bad_request("An export has all rows. Remove the limit and the offset."));
    }
    let (month, report) = selected(&console, &cache, &scope, &query).await?;
    let text = to_csv(month, &report).map_err(ConsoleError::unavailable)?;
    Ok(download::file(&format!("usage-{month}.csv"), "text/csv; charset=utf-8", Body::from(text)))
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn operator_passes_waiting_tenants() {
        let (cache, tenant, operator) = (ReportCache::default(), Scope::Project("shop".to_owned()), Scope::Cell);
        let running = cache.lock(&tenant).now_or_never().unwrap();
        let (mut earlier, mut later) = (Box::pin(cache.lock(&tenant)), Box::pin(cache.lock(&operator)));
        assert!(earlier.as_mut().now_or_never().is_none() && later.as_mut().now_or_never().is_none());
        drop(running);
        assert!(earlier.as_mut().now_or_never().is_none(), "the tenant waits for the operator");
        assert!(later.now_or_never().is_some());
        assert!(earlier.now_or_never().is_some());
    }
}
