//! Nodes that operators drain or fence.

use std::sync::Arc;

use coordinator::record::running;
use names::Directory;
use pki::Role;
use placement::Node;
use proto::maintenance::v1 as wire;
use proto::maintenance::v1::maintenance_service_server::{MaintenanceService, MaintenanceServiceServer};
use servers::drain::{self, VolumePlan};
use servers::emptying::{Fate, Reason, plan};
use servers::operation::{NODE_DRAIN, NODE_FENCE, on_node};
use servers::{Fence, Server, Servers};
use store::{DecodeError, Reader};
use tonic::{Request, Response, Status};
use volumes::Volume;

use super::reservations::refused;
use super::unavailable;
use crate::process::fencing::FencePrograms;

/// The most servers of one node that move at a time.
const AT_ONCE_MAX: u32 = 64;

/// Answers for `servers`.
pub fn service(
    servers: Servers,
    directory: &Arc<Directory>,
    programs: FencePrograms,
) -> MaintenanceServiceServer<impl MaintenanceService + use<>> {
    MaintenanceServiceServer::new(Service { servers, directory: Arc::clone(directory), programs })
}

struct Service {
    servers: Servers,
    directory: Arc<Directory>,
    programs: FencePrograms,
}

fn planned(server: Server, fate: Fate) -> wire::Planned {
    let (fate, why) = match fate {
        Fate::Moves(way) => (way.word(), String::new()),
        Fate::Busy(why) => ("busy", why),
        Fate::Stays(why) => ("stays", why),
    };
    wire::Planned { server: server.id.to_string(), name: server.name, fate: fate.to_owned(), why }
}

fn planned_volume(volume: Volume, plan: VolumePlan) -> wire::PlannedVolume {
    let (plan, why) = match plan {
        VolumePlan::Migrates => ("migration", String::new()),
        VolumePlan::WithServer(server) => ("with-server", format!("it is attached to server {server}")),
        VolumePlan::Busy(why) => ("busy", why),
        VolumePlan::Stays(why) => ("stays", why),
    };
    let kind = volume.shelf().noun().to_owned();
    wire::PlannedVolume { id: volume.id.to_string(), name: volume.name, kind, plan: plan.to_owned(), why }
}

fn shown(reader: &Reader<'_>, asked: &wire::PlanRequest) -> Result<Option<wire::PlanResponse>, DecodeError> {
    if reader.get::<Node>(&asked.node)?.is_none() {
        return Ok(None);
    }
    let (kind, reason) = match asked.reason() {
        wire::Reason::Unspecified | wire::Reason::Drain => (NODE_DRAIN, Reason::Drain),
        wire::Reason::Return => (NODE_DRAIN, Reason::Return),
        wire::Reason::Fence => (NODE_FENCE, Reason::Fence { anew: false }),
        wire::Reason::FenceAnew => (NODE_FENCE, Reason::Fence { anew: true }),
    };
    let revision = reader.revision().as_u64();
    let since = if asked.since == 0 { revision } else { asked.since };
    let all = plan(reader, &asked.node, reason, since)?;
    let volumes = if reason == Reason::Drain { drain::plan(reader, &asked.node, since)? } else { Vec::new() };
    let is_under_way = running(reader, &on_node(kind, &asked.node)).is_some();
    let waits = is_under_way && kind == NODE_FENCE && Fence::of(reader, &asked.node)?.is_none();
    Ok(Some(wire::PlanResponse {
        servers: all.into_iter().map(|(server, _, fate)| planned(server, fate)).collect(),
        volumes: volumes.into_iter().map(|(volume, _, plan)| planned_volume(volume, plan)).collect(),
        revision,
        is_under_way,
        waits_for: if waits { "the fence program; `mainstay work list` shows what it says" } else { "" }.to_owned(),
    }))
}

fn checked(at_once: u32) -> Result<u32, Status> {
    let wrong = || Status::invalid_argument(format!("1 to {AT_ONCE_MAX} servers move at a time"));
    Some(at_once).filter(|at_once| (1..=AT_ONCE_MAX).contains(at_once)).ok_or_else(wrong)
}

#[async_trait::async_trait]
impl MaintenanceService for Service {
    async fn plan(&self, request: Request<wire::PlanRequest>) -> Result<Response<wire::PlanResponse>, Status> {
        let asked = request.into_inner();
        let found = self.servers.view().read(|reader| shown(reader, &asked)).await.map_err(unavailable)?;
        let found = found.map_err(|error| Status::failed_precondition(error.to_string()))?;
        found.map(Response::new).ok_or_else(|| Status::not_found(format!("there is no node {}", asked.node)))
    }

    async fn drain(&self, request: Request<wire::DrainRequest>) -> Result<Response<wire::DrainResponse>, Status> {
        let (cx, asked) = (rpc::cx_of(&request)?, request.into_inner());
        self.servers.drain(&cx, &asked.node, checked(asked.at_once)?).await.map_err(refused)?;
        Ok(Response::new(wire::DrainResponse {}))
    }

    async fn undrain(&self, request: Request<wire::UndrainRequest>) -> Result<Response<wire::UndrainResponse>, Status> {
        let (cx, asked) = (rpc::cx_of(&request)?, request.into_inner());
        let back = (asked.back_at_once > 0).then(|| checked(asked.back_at_once)).transpose()?;
        self.servers.undrain(&cx, &asked.node, back).await.map_err(refused)?;
        Ok(Response::new(wire::UndrainResponse {}))
    }

    async fn fence(&self, request: Request<wire::FenceRequest>) -> Result<Response<wire::FenceResponse>, Status> {
        let (cx, asked) = (rpc::cx_of(&request)?, request.into_inner());
        let (node, by) = (&asked.node, Some(asked.by.as_str()).filter(|by| !by.is_empty()));
        let is_alive = self.directory.get(Role::Agent, node).is_some_and(|it| it.status == names::Status::Alive);
        if by.is_some() && is_alive {
            return Err(Status::failed_precondition(format!("{node} is not off: its agent answers")));
        }
        let is_fenced = self.servers.view().read(|reader| matches!(Fence::of(reader, node), Ok(Some(_))));
        if by.is_none() && !self.programs.has(node) && !is_fenced.await.map_err(unavailable)? {
            let file = self.programs.file(node);
            let text =
                format!("{node} has no fence program in {}: switch it off yourself, and add --is-off", file.display());
            return Err(Status::failed_precondition(text));
        }
        self.servers.fence(&cx, node, by, (asked.anew, checked(asked.at_once)?)).await.map_err(refused)?;
        Ok(Response::new(wire::FenceResponse {}))
    }
}
