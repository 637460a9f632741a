//! Accepts undos, and reports their progress. Callers have authorized the request.

use std::sync::Arc;

use auth::ProjectId;
use identity::record::Project;
use importer::Services;
use importer::restore::Authority;
use names::Directory;
use proto::undo::v1 as wire;
use store::{CommitHook, Hookable, Reader, Record, Txn, Writer};
use telemetry::Ring;
use world::World;

use crate::catalog::{Candidate, Catalog};
use crate::error::UndoError;
use crate::execute::Executor;
use crate::listing::{self, Audience};
use crate::plan::Plan;
use crate::project::ProjectRestore;
use crate::run::{self, HOLDERS_MAX, RunId, UndoRun};
use crate::select::Selection;

/// The running undos of a project, and the ended ones whose results remain.
const RUNNING_MAX: usize = 8;
const ENDED_MAX: usize = 16;

/// The undo service of an API process. Cloning is cheap.
#[derive(Clone)]
pub struct Undos {
    executor: Arc<Executor>,
    /// Only the commit that accepts an undo has a request's hook.
    pub(crate) view: Writer,
}

impl Hookable for Undos {
    fn with_commit_hook(&self, commit_hook: Option<&Arc<dyn CommitHook>>) -> Undos {
        Undos { executor: Arc::clone(&self.executor), view: self.view.with_commit_hook(commit_hook) }
    }
}

impl Undos {
    /// The service of the API process that `directory` lists under the name `process`.
    pub fn new(services: Services, ring: &Arc<Ring>, process: &str, directory: &Arc<Directory>) -> Undos {
        let view = services.view.clone();
        let executor = Executor {
            services,
            ring: Arc::clone(ring),
            process: process.to_owned(),
            directory: Arc::clone(directory),
        };
        Undos { executor: Arc::new(executor), view }
    }

    /// Executes this process's undos from now on, and those of processes that have ended.
    pub fn start(&self) {
        self.world().spawn("undo runs", Arc::clone(&self.executor).watch());
    }

    pub(crate) fn services(&self) -> &Services {
        &self.executor.services
    }

    /// The world of its process.
    pub fn world(&self) -> &World {
        &self.executor.services.world
    }

    /// A page of the entries of `project`, or of the cell. The project in `request` has no effect.
    pub async fn list(
        &self,
        project: Option<&ProjectId>,
        request: &wire::ListEntriesRequest,
        audience: Audience,
    ) -> Result<wire::ListEntriesResponse, UndoError> {
        listing::read_page(&self.view, project, request, audience, self.world().wall()).await
    }

    /// Plans an undo, and changes nothing.
    pub async fn plan(&self, authority: &Authority, selection: &Selection) -> Result<Plan, UndoError> {
        let services = &self.executor.services;
        let mut plan = Box::pin(Plan::build(services, authority, selection)).await?;
        if plan.has_conflicts() && !authority.adapts {
            let adapting = Authority { adapts: true, ..authority.clone() };
            plan.offer(&Box::pin(Plan::build(services, &adapting, selection)).await?);
        }
        Ok(plan)
    }

    /// Begins to restore the items without conflicts. `digest` is that of the plan which the requester has confirmed.
    pub async fn begin(
        &self,
        authority: &Authority,
        selection: &Selection,
        digest: Option<&str>,
    ) -> Result<UndoRun, UndoError> {
        self.begin_with_project(authority, selection, digest, None).await
    }

    /// The same, after the restore of a deleted `project`.
    pub(crate) async fn begin_with_project(
        &self,
        authority: &Authority,
        selection: &Selection,
        digest: Option<&str>,
        project: Option<ProjectRestore>,
    ) -> Result<UndoRun, UndoError> {
        let plan = self.plan(authority, selection).await?;
        if digest.is_some_and(|digest| digest != plan.digest()) {
            return Err(UndoError::Conflict(
                "the project has changed since the plan was made. Review a new plan".into(),
            ));
        }
        let holders =
            plan.list_restored().filter(|it| !it.entry.holdings.is_empty() && !it.entry.id.kind.is_connection());
        let holders = holders.filter(|it| it.key.id == it.entry.id.resource).take(HOLDERS_MAX);
        let run = UndoRun {
            id: RunId::random(self.world()),
            authority: plan.authority.clone(),
            process: self.executor.process.clone(),
            requester: run::to_requester(&world::origin::current().unwrap_or_default()),
            items: plan.list_restored().map(Candidate::fingerprint).collect(),
            holders: holders.map(|it| it.key.to_string()).collect(),
            total: plan.list_restored().count() as u64 + u64::from(project.is_some()),
            failed: 0,
            problems: Vec::new(),
        };
        if let Some(project) = project {
            Box::pin(project.create(&self.executor.services)).await?;
        } else if run.items.is_empty() {
            return Err(explain_empty(&plan));
        }
        self.view.decide(|reader, txn| accept(reader, txn, &run)).await?;
        Ok(run)
    }

    /// The undo with this id, if `is_visible` holds for its project.
    pub async fn find(&self, id: &str, is_visible: impl Fn(&ProjectId) -> bool) -> Result<UndoRun, UndoError> {
        let unknown =
            || UndoError::NotFound(format!("there is no undo {id:?}. A project retains its last {ENDED_MAX} results"));
        let parsed = id.parse().map_err(|_| unknown())?;
        let found = self.view.read(|reader| run::find(reader, parsed)).await??;
        found.filter(|run| is_visible(&run.authority.project)).ok_or_else(unknown)
    }

    /// Waits until an undo has ended.
    pub async fn wait(&self, id: RunId) -> Result<UndoRun, UndoError> {
        loop {
            let seen = self.view.revision();
            let run = self.find(&id.to_string(), |_| true).await?;
            if !run.is_running() {
                return Ok(run);
            }
            self.view.changed(&[UndoRun::TABLE], seen).await;
        }
    }

    /// The progress of `run`, in the form of responses.
    pub async fn describe(&self, run: UndoRun) -> wire::Undo {
        let remaining = if run.is_running() {
            let catalog = Catalog::read(&self.view, &run.authority).await;
            // The count is not worth failing the response to an accepted request.
            catalog.map_or(run.total, |catalog| {
                catalog.candidates.iter().filter(|it| run.items.contains(&it.fingerprint())).count() as u64
            })
        } else {
            run.failed
        };
        let result = if run.failed == 0 { "done" } else { "incomplete" };
        wire::Undo {
            id: run.id.to_string(),
            project_id: run.authority.project.to_string(),
            status: if run.is_running() { "running" } else { result }.to_owned(),
            total: run.total,
            restored: run.total.saturating_sub(remaining),
            problems: run.problems,
        }
    }

    /// Refuses a project that does not exist. A token proves that only of its own project.
    pub async fn require_project(&self, id: &ProjectId) -> Result<(), UndoError> {
        let project = self.view.read(|reader| reader.get::<Project>(id)).await??;
        let missing = || UndoError::NotFound(format!("project {id} does not exist. Only an operator can restore it"));
        project.filter(|(project, _)| !project.deleting).map(drop).ok_or_else(missing)
    }
}

fn explain_empty(plan: &Plan) -> UndoError {
    UndoError::Conflict(match plan.to_wire().items.first() {
        Some(item) if !item.alternative.is_empty() => format!(
            "nothing can be restored; {} {}: {}. With `adapt`, {}",
            item.kind, item.id, item.reason, item.alternative
        ),
        Some(item) => format!("nothing can be restored; {} {}: {}", item.kind, item.id, item.reason),
        None => "the recycle bin has no deletions since that time. Choose an earlier one".to_owned(),
    })
}

fn accept(reader: &Reader<'_>, txn: &mut Txn, run: &UndoRun) -> Result<(), UndoError> {
    let others = run::list_of_project(reader, &run.authority.project)?;
    if let Some(other) = others.iter().find(|other| !other.items.is_disjoint(&run.items)) {
        return Err(UndoError::Conflict(format!("undo {} is restoring these resources. Wait for it", other.id)));
    }
    if others.iter().filter(|other| other.is_running()).count() >= RUNNING_MAX {
        return Err(UndoError::Conflict(format!(
            "the project has {RUNNING_MAX} running undos. Wait until one has ended"
        )));
    }
    for old in others.iter().rev().filter(|other| !other.is_running()).skip(ENDED_MAX).take(ENDED_MAX) {
        txn.delete(old.key());
    }
    txn.create(run.key(), run.encode());
    Ok(())
}
