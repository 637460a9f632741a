//! A month's report: reads the audit log, and answers `mainstay usage`.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use audit_log::Entry;
use identity::record::Project;
use proto::usage::v1::usage_service_server::{UsageService, UsageServiceServer};
use proto::usage::v1::{ProjectUsage, ReportUsageRequest, ReportUsageResponse};
use store::{Key, View};
use tonic::{Request, Response, Status};
use world::{Wall, World};

use crate::inventory::{self, Progress};
use crate::ledger::Ledger;
use crate::month::{Month, timestamp};

/// The tolerated skew between the clocks of the log's writers. The log is read this far beyond the month.
const CLOCK_SKEW: Duration = Duration::from_secs(3600);
/// The start of each gap that names a missing or damaged part of the log.
pub const DAMAGE_GAP: &str = "the sums may be wrong";

/// The audit log, as far as reports need it.
#[tonic::async_trait]
pub trait Log: Send + Sync + 'static {
    /// Passes every committed entry with a time in `since..until` to `visit`, at least once and in any order.
    async fn scan(
        &self,
        since: Wall,
        until: Wall,
        visit: &mut (dyn for<'e> FnMut(&'e Entry) + Send),
    ) -> Result<Losses, rpc::Error>;
}

/// The entries that a scan could not read.
#[derive(Clone, Debug, Default)]
pub struct Losses {
    /// Retention has removed the entries before this time.
    pub expired_before: Option<Wall>,
    /// Descriptions of the missing and damaged parts in the range.
    pub damage: Vec<String>,
}

/// The gRPC service.
pub fn service<L: Log>(world: &World, view: &Arc<View>, log: L) -> UsageServiceServer<impl UsageService + use<L>> {
    UsageServiceServer::new(Service { world: world.clone(), view: Arc::clone(view), log, running: <_>::default() })
}

struct Service<L> {
    world: World,
    view: Arc<View>,
    log: L,
    /// A report holds its month's changes in memory, so one runs at a time.
    running: tokio::sync::Mutex<()>,
}

#[tonic::async_trait]
impl<L: Log> UsageService for Service<L> {
    async fn report_usage(
        &self,
        request: Request<ReportUsageRequest>,
    ) -> Result<Response<ReportUsageResponse>, Status> {
        let ReportUsageRequest { year, month, project } = request.into_inner();
        let unknown = || rpc::Error::no(format!("{year}-{month} is not a month"));
        let month = Month::new(year, month).ok_or_else(unknown)?;
        let _running = self.running.lock().await;
        Ok(Response::new(report(&self.world, &self.view, &self.log, month, project.trim()).await?))
    }
}

/// The usage in `month` of the projects with the id or name `project`, or of all if that is empty.
pub(crate) async fn report(
    world: &World,
    view: &View,
    log: &dyn Log,
    month: Month,
    project: &str,
) -> Result<ReportUsageResponse, rpc::Error> {
    let Progress(progress) = read_progress(view).await?;
    // From the first inventory on, every resource is in the log.
    let log_began = Wall::from_micros(progress.first_began_us);
    let time = world.time();
    let now = time.estimate();
    if !time.may_have_passed(month.start()) {
        let current = Month::containing(now);
        return Err(rpc::Error::no(format!(
            "the month {month} has not begun in UTC: choose {current} or an earlier one"
        )));
    }
    let mut reading = Reading { log, ledger: Ledger::default(), losses: Losses::default() };
    if log_began.is_before(month.end()) {
        reading.read_month(view, month, now).await?;
    }
    let Reading { ledger, losses: Losses { expired_before, mut damage }, .. } = reading;
    let until = month.end().earlier(now);
    let from = month.start().later(log_began).later(expired_before.unwrap_or_default()).earlier(until);

    let mut gaps = Vec::new();
    if let Some(expired) = expired_before.filter(|expired| month.start().later(log_began).is_before(*expired)) {
        let expired = timestamp(expired.as_micros());
        gaps.push(format!("the audit log's entries before {expired} have expired, so earlier usage is not counted"));
    } else if month.start().is_before(log_began) {
        let began = timestamp(log_began.as_micros());
        gaps.push(format!("the audit log begins at {began}, so earlier usage is not counted"));
    }
    if until.is_before(month.end()) {
        gaps.push(format!("the month is not over: usage is counted until {}", timestamp(until.as_micros())));
    }
    damage.extend(crate::clock_faults::describe_doubts(&progress.clock_faults, month, time));
    damage.sort();
    damage.dedup();
    gaps.extend(damage.iter().map(|part| format!("{DAMAGE_GAP}: {part}")));

    let projects = select(view, ledger.totals(from, until), project, month).await?;
    Ok(ReportUsageResponse { from_us: from.as_micros(), until_us: until.as_micros(), gaps, projects })
}

async fn read_progress(view: &View) -> Result<Progress, rpc::Error> {
    let progress = view.read(|reader| reader.get::<Progress>(Progress::ID)).await.map_err(rpc::Error::not_now)?;
    let pending = || rpc::Error::not_now("the first usage inventory has not begun; try again soon");
    Ok(progress.map_err(rpc::Error::no)?.ok_or_else(pending)?.0)
}

/// The parts of the log that were read so far.
struct Reading<'a> {
    log: &'a dyn Log,
    ledger: Ledger,
    losses: Losses,
}

impl Reading<'_> {
    /// Reads the month's entries, and later ones up to the first complete inventory. The month has none if the cell was
    /// stopped or empty. If no later month has one either, the current state stands in.
    async fn read_month(&mut self, view: &View, month: Month, now: Wall) -> Result<(), rpc::Error> {
        let mut since = month.start().before(CLOCK_SKEW);
        let mut last = month;
        loop {
            let until = last.end() + CLOCK_SKEW;
            self.scan(since, until).await?;
            if self.ledger.has_inventory() {
                return Ok(());
            }
            if now.is_before(last.end()) {
                break;
            }
            (since, last) = (until, Month::containing(last.end()));
        }
        let mut cursor = Some(Key::from_static(b""));
        while let Some(after) = cursor {
            let read = view.read(|reader| inventory::read_batch(reader, &after)).await;
            let (items, next) = read.map_err(rpc::Error::not_now)?;
            self.ledger.add_current(&items, now);
            cursor = next;
        }
        // The changes that led to that state.
        self.scan(now.before(CLOCK_SKEW), last.end() + CLOCK_SKEW).await
    }

    async fn scan(&mut self, since: Wall, until: Wall) -> Result<(), rpc::Error> {
        let ledger = &mut self.ledger;
        let losses = self.log.scan(since, until, &mut |entry| ledger.add(entry)).await?;
        self.losses.expired_before =
            self.losses.expired_before.into_iter().chain(losses.expired_before).reduce(Wall::later);
        self.losses.damage.extend(losses.damage);
        Ok(())
    }
}

/// The projects that match `wanted`, in order. Those that still exist get their current names.
async fn select(
    view: &View,
    mut projects: Vec<ProjectUsage>,
    wanted: &str,
    month: Month,
) -> Result<Vec<ProjectUsage>, rpc::Error> {
    let names = view.read(|reader| {
        let named = reader.all::<Project>().map(|found| found.map(|(it, _)| (it.id.to_string(), it.name)));
        named.collect::<Result<BTreeMap<_, _>, _>>()
    });
    let names = names.await.map_err(rpc::Error::not_now)?.map_err(rpc::Error::no)?;
    for project in &mut projects {
        match names.get(&project.id) {
            Some(name) => project.name.clone_from(name),
            None => project.is_deleted = true,
        }
    }
    let lower = wanted.to_lowercase();
    let is_wanted = |id: &str, name: &str| id.to_lowercase() == lower || name.to_lowercase() == lower;
    projects.retain(|project| wanted.is_empty() || is_wanted(&project.id, &project.name));
    if !wanted.is_empty() && projects.is_empty() && !names.iter().any(|(id, name)| is_wanted(id, name)) {
        let reason =
            format!("the project {wanted:?} does not exist, and had no usage in {month}: omit --project to list all");
        return Err(rpc::Error::no(reason));
    }
    projects.sort_by_cached_key(|project| (project.name.to_lowercase(), project.id.clone()));
    Ok(projects)
}
