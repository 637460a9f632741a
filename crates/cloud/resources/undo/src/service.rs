//! The RPC services behind `mainstay undo` and `mainstay bin`. Only operators can call them.

use std::sync::Arc;
use std::time::Duration;

use auth::ProjectId;
use identity::record::{Domain, NameOf, Project};
use importer::restore::Authority;
use proto::undo::v1 as wire;
use proto::undo::v1::bin_service_server::{BinService, BinServiceServer};
use proto::undo::v1::undo_service_server::UndoService;
use recycle_bin::{EntryId, EntryKind, ProjectRetention};
use store::{Reader, View};
use tonic::{Request, Response, Status};
use world::ids::uuid::Uuid;

use crate::error::UndoError;
use crate::listing::Audience;
use crate::project::{self, ProjectRestore};
use crate::purge::{self, Purge};
use crate::release::Releaser;
use crate::select::{Reference, Selection};
use crate::undos::Undos;

/// The user in whose name an operator's undo runs. The audit log names the person.
const OPERATOR_USER: &str = "operator";
/// How long a request for progress waits for the end, so that the command neither lags nor asks often.
const PROGRESS_WAIT: Duration = Duration::from_secs(2);

async fn read<T>(view: &View, read: impl Fn(&Reader<'_>) -> Result<T, UndoError>) -> Result<T, UndoError> {
    view.read(read).await?
}

/// The project with this id, name or `DOMAIN/NAME`. A deleted one that still has resources is found by its id, or by a free name.
fn find_project(reader: &Reader<'_>, text: &str) -> Result<ProjectId, UndoError> {
    let simple = Uuid::parse_str(text.trim()).ok().map(|uuid| uuid.simple().to_string());
    for id in [text.trim()].into_iter().chain(simple.as_deref()).filter_map(|id| id.parse::<ProjectId>().ok()) {
        if reader.entry_of::<Project>(&id).is_some() || project::has_resources(reader, &id) {
            return Ok(id);
        }
    }
    let mut found: Vec<Project> = Vec::new();
    for domain in reader.all::<Domain>() {
        found.extend(NameOf::Project.find_record::<Project>(reader, domain?.0.id.as_str(), text)?);
    }
    if let Some((domain, name)) = text.split_once('/') {
        let domain = NameOf::domain(reader, domain)?.unwrap_or_else(|| domain.to_owned());
        found.extend(identity::spelling::find_record::<Project>(reader, NameOf::Project, &domain, name)?);
    }
    if found.is_empty() {
        found = project::find_deleted(reader, text)?;
    }
    if found.len() > 1 {
        let ids: Vec<&str> = found.iter().map(|project| project.id.as_str()).collect();
        let text = format!("several projects are named {text:?}: {}. Use an id, or DOMAIN/NAME", ids.join(", "));
        return Err(UndoError::Invalid(text));
    }
    let unknown = || UndoError::NotFound(format!("there is no project {text:?}. See `openstack project list`"));
    found.pop().map(|project| project.id).ok_or_else(unknown)
}

/// The named project, or else that of the first resource.
fn find_selected_project(reader: &Reader<'_>, selection: &wire::Selection) -> Result<ProjectId, UndoError> {
    if !selection.project.is_empty() {
        return find_project(reader, &selection.project);
    }
    let text = selection.resources.first().ok_or_else(|| UndoError::Invalid("name a project with --project".into()))?;
    let reference = Reference::parse(text);
    let resource = reference.entry.map_or(reference.resource, |entry| entry.resource);
    for kind in EntryKind::ALL {
        if let Some((entry, _)) = recycle_bin::find_latest(reader, *kind, &resource)? {
            return Ok(entry.project);
        }
    }
    Err(UndoError::NotFound(format!(
        "the recycle bin has no entry with the id {text:?}. See `mainstay bin list`; a name, or a part of an entry, \
         needs --project"
    )))
}

fn authorize_operator(project: ProjectId) -> Authority {
    let user = OPERATOR_USER.parse().expect("a plain word is an id");
    Authority { project, user, is_admin: true, since: None, adapts: false }
}

/// A decoded request of an operator.
struct OperatorUndo {
    authority: Authority,
    selection: Selection,
    deleted_project: Option<ProjectRestore>,
}

impl OperatorUndo {
    async fn decode(undos: &Undos, selection: Option<wire::Selection>) -> Result<OperatorUndo, UndoError> {
        let wanted = selection.unwrap_or_default();
        let project = read(&undos.view, |reader| find_selected_project(reader, &wanted)).await?;
        let deleted_project = read(&undos.view, |reader| ProjectRestore::plan(reader, &project)).await?;
        let selection = Selection::parse(&wanted.since, wanted.resources, undos.world().wall())?;
        let authority = Authority { since: selection.since, adapts: wanted.adapt, ..authorize_operator(project) };
        Ok(OperatorUndo { authority, selection, deleted_project })
    }
}

#[async_trait::async_trait]
impl UndoService for Undos {
    async fn list_entries(
        &self,
        request: Request<wire::ListEntriesRequest>,
    ) -> Result<Response<wire::ListEntriesResponse>, Status> {
        let request = request.into_inner();
        let project = match request.project.as_str() {
            "" => None,
            text => Some(read(&self.view, |reader| find_project(reader, text)).await?),
        };
        Ok(Response::new(self.list(project.as_ref(), &request, Audience::Administrator).await?))
    }

    async fn plan_undo(
        &self,
        request: Request<wire::PlanUndoRequest>,
    ) -> Result<Response<wire::PlanUndoResponse>, Status> {
        let undo = OperatorUndo::decode(self, request.into_inner().selection).await?;
        let mut plan = self.plan(&undo.authority, &undo.selection).await?.to_wire();
        if let Some(project) = undo.deleted_project {
            plan.items.insert(0, project.into_item());
        }
        Ok(Response::new(wire::PlanUndoResponse { plan: Some(plan) }))
    }

    async fn begin_undo(
        &self,
        request: Request<wire::BeginUndoRequest>,
    ) -> Result<Response<wire::BeginUndoResponse>, Status> {
        let request = request.into_inner();
        let undo = OperatorUndo::decode(self, request.selection).await?;
        let digest = Some(request.digest.as_str()).filter(|digest| !digest.is_empty());
        let run = self.begin_with_project(&undo.authority, &undo.selection, digest, undo.deleted_project).await?;
        Ok(Response::new(wire::BeginUndoResponse { undo: Some(self.describe(run).await) }))
    }

    async fn show_project(
        &self,
        request: Request<wire::ShowProjectRequest>,
    ) -> Result<Response<wire::ShowProjectResponse>, Status> {
        let text = request.into_inner().project;
        Ok(Response::new(read(&self.view, |reader| purge::describe(reader, &find_project(reader, &text)?)).await?))
    }

    async fn purge_project(
        &self,
        request: Request<wire::PurgeProjectRequest>,
    ) -> Result<Response<wire::PurgeProjectResponse>, Status> {
        let cx = rpc::cx_of(&request)?;
        let request = request.into_inner();
        let authority = authorize_operator(request.project_id.parse().map_err(rpc::Error::no)?);
        let purge =
            Purge { services: self.services(), cx: &cx, authority, ids: request.resource_ids.into_iter().collect() };
        Ok(Response::new(wire::PurgeProjectResponse { remaining: purge.run().await? }))
    }

    async fn get_undo(
        &self,
        request: Request<wire::GetUndoRequest>,
    ) -> Result<Response<wire::GetUndoResponse>, Status> {
        let run = self.find(&request.into_inner().id, |_| true).await?;
        let ended = self.world().timeout(PROGRESS_WAIT, self.wait(run.id)).await;
        let run = ended.unwrap_or(Ok(run))?;
        Ok(Response::new(wire::GetUndoResponse { undo: Some(self.describe(run).await) }))
    }
}

/// Purges entries and sets retentions, in a coordinator.
pub struct BinAdmin {
    view: Arc<View>,
    releaser: Releaser,
}

/// The RPC service of a coordinator.
pub fn bin_service(view: &Arc<View>, releaser: &Releaser) -> BinServiceServer<BinAdmin> {
    BinServiceServer::new(BinAdmin { view: Arc::clone(view), releaser: releaser.clone() })
}

#[async_trait::async_trait]
impl BinService for BinAdmin {
    async fn purge(&self, request: Request<wire::PurgeRequest>) -> Result<Response<wire::PurgeResponse>, Status> {
        let ids: Option<Vec<EntryId>> = request.get_ref().entries.iter().map(|id| EntryId::parse(id)).collect();
        let ids = ids.ok_or_else(|| rpc::Error::no("the id of an entry is invalid"))?;
        let released = self.releaser.purge(&ids).await.map_err(rpc::Error::unknown)?;
        Ok(Response::new(wire::PurgeResponse { released: released as u64 }))
    }

    async fn set_retention(
        &self,
        request: Request<wire::SetRetentionRequest>,
    ) -> Result<Response<wire::SetRetentionResponse>, Status> {
        let request = request.into_inner();
        let decided = self.view.decide(|reader, txn| {
            let project = find_project(reader, &request.project)?;
            recycle_bin::set_retention(reader, txn, &project, request.seconds.map(Duration::from_secs))
                .map_err(|error| UndoError::Invalid(error.to_string()))
        });
        decided.await?;
        Ok(Response::new(wire::SetRetentionResponse {}))
    }

    async fn list_retentions(
        &self,
        request: Request<wire::ListRetentionsRequest>,
    ) -> Result<Response<wire::ListRetentionsResponse>, Status> {
        let project = request.into_inner().project;
        Ok(Response::new(read(&self.view, |reader| list_retentions(reader, &project)).await?))
    }
}

fn list_retentions(reader: &Reader<'_>, project: &str) -> Result<wire::ListRetentionsResponse, UndoError> {
    let ids = match project {
        "" => reader.all::<ProjectRetention>().map(|it| it.map(|(own, _)| own.project)).collect::<Result<_, _>>()?,
        text => vec![find_project(reader, text)?],
    };
    let mut projects = Vec::new();
    for id in ids {
        projects.push(wire::ProjectRetention {
            project_id: id.to_string(),
            project_name: reader.get::<Project>(&id)?.map(|(project, _)| project.name).unwrap_or_default(),
            seconds: recycle_bin::retention(reader, &id).unwrap_or_default().as_secs(),
        });
    }
    let cell_seconds = recycle_bin::cell_retention(reader).unwrap_or_default().as_secs();
    Ok(wire::ListRetentionsResponse { cell_seconds, projects })
}
