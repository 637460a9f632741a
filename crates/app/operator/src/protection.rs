//! The RPCs of `mainstay backup setup`, `backup status` and `recover`.

use backup_schedule::Subject;
use backup_schedule::automatic::{BackupSummary, find_late_copies};
use backup_schedule::protection::{OffsiteCopy, Protection};
use config::{ConfigLocation, keys};
use proto::operator::v1 as wire;
use proto::operator::v1::protection_service_server::{ProtectionService, ProtectionServiceServer};
use proto::release::Format;
use servers::{AcceptError, Server, ServerId, Servers, site_loss};
use store::{DecodeError, Reader, Record, Txn};
use telemetry::problems::{Problem, ProblemKind};
use tonic::{Request, Response, Status};
use world::{TimeBounds, Wall};

use crate::context::unavailable;
use crate::reservations::refused;

struct Service {
    servers: Servers,
}

/// The service of a coordinator.
pub fn service(servers: Servers) -> ProtectionServiceServer<impl ProtectionService + use<>> {
    ProtectionServiceServer::new(Service { servers })
}

/// Late copies, or the notice that installed hosts run servers without any.
pub(crate) fn find_problems(reader: &Reader<'_>, time: TimeBounds) -> Vec<Problem> {
    let is_in_use = reader.all::<members::host::Host>().next().is_some() && reader.all::<Server>().next().is_some();
    if is_in_use && matches!(Protection::read(reader), Ok(None)) {
        let text = "servers have no automatic backups, and would be lost with the site. Run `mainstay backup setup DESTINATION`";
        return vec![Problem::new(ProblemKind::NoBackups, "cell", text)];
    }
    find_late_copies(reader, time)
}

fn describe(resource: BackupSummary) -> wire::ProtectedResource {
    wire::ProtectedResource {
        kind: if matches!(resource.subject, Subject::Server(_)) { "server" } else { "volume" }.to_owned(),
        id: resource.subject.uuid().to_string(),
        name: resource.name,
        project: resource.project.to_string(),
        policy: resource.policy.unwrap_or_default(),
        offsite_us: resource.offsite.map_or(0, Wall::as_micros),
        is_backing_up: resource.is_backing_up,
        awaits_copy: resource.awaits_copy,
        failure: resource.failure.unwrap_or_default(),
        survives_host: resource.survives_host,
    }
}

fn read_state(reader: &Reader<'_>) -> Result<wire::GetProtectionResponse, DecodeError> {
    let protection = Protection::read(reader)?.map(|(protection, _)| protection);
    let copy = OffsiteCopy::read(reader)?.map(|(copy, _)| copy);
    Ok(wire::GetProtectionResponse {
        policy: protection.as_ref().map(|it| it.policy.clone()).unwrap_or_default(),
        exceptions: protection.map(|it| it.exceptions.clone()).unwrap_or_default(),
        copied_revision: copy.as_ref().map_or(0, |copy| copy.revision),
        copied_us: copy.as_ref().map_or(0, |copy| copy.taken.as_micros()),
        is_behind: copy.is_none_or(|copy| copy.is_behind(reader)),
        is_copy: !config::source::value_at(reader, &keys::REPLACES_ORIGINAL, &ConfigLocation::default()),
        resources: Vec::new(),
    })
}

fn exists(reader: &Reader<'_>, id: &str) -> Result<bool, DecodeError> {
    Ok(reader.get_by_text::<Server>(id)?.is_some()
        || reader.get_by_text::<volumes::VolumeRecord>(id)?.is_some_and(|(volume, _)| volume.as_volume().is_some())
        || reader.get_by_text::<identity::record::Project>(id)?.is_some())
}

fn plan_change(reader: &Reader<'_>, txn: &mut Txn, request: &wire::SetProtectionRequest) -> Result<(), AcceptError> {
    if !store_format::mark::has_format(reader, Format::V5) {
        return Err(AcceptError::Conflict("automatic backups need `mainstay upgrade finish`".to_owned()));
    }
    let stored = Protection::read(reader)?;
    let mut next = stored.as_ref().map(|(protection, _)| Protection::clone(protection)).unwrap_or_default();
    if let Some(policy) = &request.policy {
        let scope = Some(request.scope.as_str()).filter(|scope| !scope.is_empty());
        if let Some(scope) = scope
            && !policy.is_empty()
            && !exists(reader, scope)?
        {
            return Err(AcceptError::Invalid(format!("{scope:.64} is not the id of a project, a server or a volume")));
        }
        next.set_policy(reader, scope, policy).map_err(AcceptError::Invalid)?;
    }
    if request.concurrency > 0 {
        next.concurrency = request.concurrency;
    }
    if request.starts_round {
        next.round = reader.revision().as_u64();
    }
    match stored {
        Some((protection, _)) if *protection == next => {}
        Some((_, revision)) => drop(txn.replace(next.key(), revision, next.encode())),
        None => drop(txn.create(next.key(), next.encode())),
    }
    Ok(())
}

#[async_trait::async_trait]
impl ProtectionService for Service {
    async fn get_protection(
        &self,
        request: Request<wire::GetProtectionRequest>,
    ) -> Result<Response<wire::GetProtectionResponse>, Status> {
        let time = rpc::cx_of(&request)?.world().time();
        let state = self.servers.view().read(|reader| {
            let mut state = read_state(reader)?;
            if request.get_ref().lists_resources {
                state.resources = BackupSummary::list(reader, time)?.into_iter().map(describe).collect();
            }
            Ok::<_, DecodeError>(state)
        });
        Ok(Response::new(state.await.map_err(unavailable)?.map_err(unavailable)?))
    }

    async fn set_protection(
        &self,
        request: Request<wire::SetProtectionRequest>,
    ) -> Result<Response<wire::SetProtectionResponse>, Status> {
        self.servers.view().decide(|reader, txn| plan_change(reader, txn, request.get_ref())).await.map_err(refused)?;
        Ok(Response::new(wire::SetProtectionResponse {}))
    }

    async fn report_offsite_copy(
        &self,
        request: Request<wire::ReportOffsiteCopyRequest>,
    ) -> Result<Response<wire::ReportOffsiteCopyResponse>, Status> {
        let request = request.into_inner();
        let copy = OffsiteCopy {
            revision: request.revision,
            taken: Wall::from_micros(request.taken_us),
            backups_revision: request.revision,
            lacking: request.lacking.iter().filter_map(|id| id.parse().ok()).collect(),
            is_copying: request.is_copying,
        };
        let recorded =
            self.servers.view().decide(|reader, txn| copy.clone().record(reader, txn).map_err(AcceptError::from));
        recorded.await.map_err(refused)?;
        Ok(Response::new(wire::ReportOffsiteCopyResponse {}))
    }

    async fn recover_server(
        &self,
        request: Request<wire::RecoverServerRequest>,
    ) -> Result<Response<wire::RecoverServerResponse>, Status> {
        let cx = rpc::cx_of(&request)?;
        let request = request.into_inner();
        let id: ServerId =
            request.server.parse().map_err(|_| Status::invalid_argument("the server's id is invalid"))?;
        if !request.observes {
            let backup = Some(request.backup.as_str()).filter(|backup| !backup.is_empty());
            site_loss::recover(&self.servers, &cx, id, backup).await.map_err(refused)?;
        }
        let progress = self.servers.view().read(|reader| site_loss::Progress::read(reader, id));
        let progress = progress.await.map_err(unavailable)?.map_err(unavailable)?;
        Ok(Response::new(wire::RecoverServerResponse {
            is_pending: progress.is_pending,
            is_lost: progress.is_lost,
            state: progress.server.as_ref().map(|server| server.vm_state().to_string()).unwrap_or_default(),
            is_placed: progress.server.is_some_and(|server| server.node.is_some()),
            failure: progress.failure.unwrap_or_default(),
        }))
    }
}
