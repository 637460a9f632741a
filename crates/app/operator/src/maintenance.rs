//! The maintenance service: drains and fences nodes, holds spare ones, rebalances the cell, and moves disks.

mod disks;
mod rebalance;

use std::collections::BTreeSet;
use std::sync::Arc;

use coordinator::record::running;
use migration::node_plan::{Reason, ServerPlan, plan};
use migration::planner::{PlannedServer, Planner};
use migration::volume_plan::{self, VolumePlan};
use migration::{Migrations, NODE_DRAIN, NODE_FENCE, balancer_plan, node_progress, on_node};
use names::Directory;
use pki::Role;
use placement::Node;
use proto::maintenance::v1 as wire;
use proto::maintenance::v1::maintenance_service_server::{MaintenanceService, MaintenanceServiceServer};
use recycle_bin::{Account, GIB, Ledger, Location, Usage};
use servers::{Fence, Server};
use store::{DecodeError, Reader};
use tonic::{Request, Response, Status};
use volumes::VolumeRecord;

use crate::context::unavailable;
use crate::fencing::FencePrograms;
use crate::lookup::damaged;
use crate::reservations::refused;

/// The maximum number of concurrent migrations from one node.
const CONCURRENCY_MAX: u32 = 64;

/// Creates the service.
pub fn service(
    migrations: Migrations,
    directory: &Arc<Directory>,
    programs: FencePrograms,
) -> MaintenanceServiceServer<impl MaintenanceService + use<>> {
    MaintenanceServiceServer::new(Service { migrations, directory: Arc::clone(directory), programs })
}

struct Service {
    migrations: Migrations,
    directory: Arc<Directory>,
    programs: FencePrograms,
}

fn planned(server: Server, plan: ServerPlan, destination: String) -> wire::PlannedServer {
    let (plan, why) = match plan {
        ServerPlan::Migrates(migration_type) => (migration_type.as_str(), String::new()),
        ServerPlan::Busy(why) => ("busy", why),
        ServerPlan::Stays(_, why) => ("stays", why),
    };
    wire::PlannedServer { server: server.id.to_string(), name: server.name, fate: plan.to_owned(), why, destination }
}

fn planned_volume(volume: VolumeRecord, plan: VolumePlan) -> wire::PlannedVolume {
    let (plan, why) = match plan {
        VolumePlan::Migrates => ("migration", String::new()),
        VolumePlan::WithServer(server) => ("with-server", format!("it is attached to server {server}")),
        VolumePlan::Busy(why) => ("busy", why),
        VolumePlan::Stays(why) => ("stays", why),
    };
    let kind = volume.resource_kind().noun().to_owned();
    wire::PlannedVolume { id: volume.id.to_string(), name: volume.name, kind, plan: plan.to_owned(), why }
}

fn is_alive(directory: &Directory, node: &str) -> bool {
    directory.get(Role::Agent, node).is_some_and(|agent| agent.status == names::Status::Alive)
}

/// The nodes whose agents are alive.
pub(crate) fn nodes_up(directory: &Directory) -> BTreeSet<String> {
    let alive = directory.of(Role::Agent).into_iter().filter(|agent| agent.status == names::Status::Alive);
    alive.map(|agent| agent.identity.name.clone()).collect()
}

fn find_reason(reader: &Reader<'_>, params: &wire::PlanRequest) -> Reason {
    let is_isolated = || matches!(Fence::or_isolation_of(reader, &params.node), Ok(Some((it, _))) if it.is_isolation);
    match params.reason() {
        wire::Reason::Unspecified | wire::Reason::Drain => Reason::Drain,
        wire::Reason::Return => Reason::Return,
        wire::Reason::Fence if is_isolated() => Reason::Isolation,
        wire::Reason::Fence => Reason::Fence { rebuild: false },
        wire::Reason::FenceRebuild => Reason::Fence { rebuild: true },
    }
}

fn planned_balancers(
    reader: &Reader<'_>,
    directory: &Directory,
    node: &str,
) -> Result<Vec<wire::PlannedBalancer>, DecodeError> {
    let planned = balancer_plan::on_node(reader, node)?.into_iter().map(|balancer| {
        let (plan, why) = if balancer_plan::has_destination(reader, &balancer, |other| is_alive(directory, other)) {
            ("failover", "its open connections end")
        } else if balancer_plan::find_required_uplinks(reader, &balancer).is_empty() {
            ("stays", "no other enabled, connected node can run load balancers")
        } else {
            ("stays", "no other enabled, connected node can run it on its provider networks")
        };
        wire::PlannedBalancer {
            id: balancer.id.to_string(),
            name: balancer.common.name,
            plan: plan.to_owned(),
            why: why.to_owned(),
        }
    });
    Ok(planned.collect())
}

fn plan_response(
    reader: &Reader<'_>,
    directory: &Directory,
    params: &wire::PlanRequest,
) -> Result<Option<wire::PlanResponse>, DecodeError> {
    if reader.get::<Node>(&params.node)?.is_none() {
        return Ok(None);
    }
    let reason = find_reason(reader, params);
    let kind = if reason.is_evacuation() { NODE_FENCE } else { NODE_DRAIN };
    let revision = reader.revision().as_u64();
    let since = if params.since == 0 { revision } else { params.since };
    let all = plan(reader, &params.node, reason, since)?;
    let volumes = if reason == Reason::Drain { volume_plan::plan(reader, &params.node, since)? } else { Vec::new() };
    let balancers =
        if reason == Reason::Drain { planned_balancers(reader, directory, &params.node)? } else { Vec::new() };
    let operation = running(reader, &on_node(kind, &params.node));
    let is_under_way = operation.is_some();
    let stored = operation.map(|(operation, _)| node_progress::destinations(reader, operation.id));
    let mut stored = stored.transpose()?.unwrap_or_default();
    let servers = all.into_iter().map(|(server, _, plan)| {
        let destination = match plan {
            ServerPlan::Migrates(_) if reason == Reason::Return => params.node.clone(),
            ServerPlan::Migrates(_) => stored.remove(&server.id).unwrap_or_default(),
            ServerPlan::Busy(_) | ServerPlan::Stays(..) => String::new(),
        };
        planned(server, plan, destination)
    });
    let waits = is_under_way && kind == NODE_FENCE && Fence::or_isolation_of(reader, &params.node)?.is_none();
    let is_isolating = node_progress::of(reader, &params.node)?.iter().any(|it| it.reason == Reason::Isolation);
    let awaited = if is_isolating { "the expiry of its lease" } else { "the fence program" };
    let bin = Ledger::of(reader).usage(&Account::Location(Location::Node(params.node.clone())));
    let bin = if reason == Reason::Return { Usage::default() } else { bin };
    Ok(Some(wire::PlanResponse {
        unconfirmed_servers: migration::node_plan::list_unconfirmed(reader, &params.node)?,
        bin_entries: bin.entries,
        bin_gib: bin.retained.div_ceil(GIB),
        servers: servers.collect(),
        volumes: volumes.into_iter().map(|(volume, _, plan)| planned_volume(volume, plan)).collect(),
        balancers,
        revision,
        is_under_way,
        waits_for: if waits { format!("{awaited}; `mainstay operation list` shows its output") } else { String::new() },
        ..wire::PlanResponse::default()
    }))
}

fn check_concurrency(concurrency: u32) -> Result<u32, Status> {
    let wrong =
        || Status::invalid_argument(format!("the number of concurrent migrations must be 1 to {CONCURRENCY_MAX}"));
    Some(concurrency).filter(|concurrency| (1..=CONCURRENCY_MAX).contains(concurrency)).ok_or_else(wrong)
}

impl Service {
    /// The servers of `node`, with the destinations that a drain or a fence would choose now.
    async fn plan_destinations(&self, node: &str, reason: Reason) -> Result<Vec<wire::PlannedServer>, DecodeError> {
        let view = &self.migrations.view().complete().await;
        let mut planner = Planner::load(view, &nodes_up(&self.directory));
        let mut servers = view.peek(|reader| planner.describe(reader, node, reason, reader.revision().as_u64()))?;
        planner.assign(&mut servers);
        let to_wire = |it: PlannedServer| {
            let destination = it.host().unwrap_or_default().to_owned();
            planned(it.server, it.plan, destination)
        };
        Ok(servers.into_iter().map(to_wire).collect())
    }
}

#[async_trait::async_trait]
impl MaintenanceService for Service {
    async fn plan(&self, request: Request<wire::PlanRequest>) -> Result<Response<wire::PlanResponse>, Status> {
        let params = request.into_inner();
        let found = self
            .migrations
            .view()
            .read(|reader| plan_response(reader, &self.directory, &params))
            .await
            .map_err(unavailable)?;
        let found = found.map_err(damaged)?;
        let mut plan = found.ok_or_else(|| Status::not_found(format!("there is no node {}", params.node)))?;
        // With `since`, the caller follows an operation, whose destinations are stored.
        let reason = self.migrations.view().read(|reader| find_reason(reader, &params)).await.map_err(unavailable)?;
        if params.since == 0 && reason != Reason::Return {
            plan.servers = self.plan_destinations(&params.node, reason).await.map_err(damaged)?;
        }
        let is_fence = matches!(params.reason(), wire::Reason::Fence | wire::Reason::FenceRebuild);
        if is_fence && self.programs.file(&params.node).exists() {
            (plan.fence_levels, plan.fence_problems) = self.programs.check(&params.node);
        }
        Ok(Response::new(plan))
    }

    async fn drain(&self, request: Request<wire::DrainRequest>) -> Result<Response<wire::DrainResponse>, Status> {
        let (cx, params) = (rpc::cx_of(&request)?, request.into_inner());
        self.migrations.drain(&cx, &params.node, check_concurrency(params.at_once)?).await.map_err(refused)?;
        Ok(Response::new(wire::DrainResponse {}))
    }

    async fn undrain(&self, request: Request<wire::UndrainRequest>) -> Result<Response<wire::UndrainResponse>, Status> {
        let (cx, params) = (rpc::cx_of(&request)?, request.into_inner());
        let back = (params.back_at_once > 0).then(|| check_concurrency(params.back_at_once)).transpose()?;
        self.migrations.undrain(&cx, &params.node, back).await.map_err(refused)?;
        Ok(Response::new(wire::UndrainResponse {}))
    }

    async fn fence(&self, request: Request<wire::FenceRequest>) -> Result<Response<wire::FenceResponse>, Status> {
        let (cx, params) = (rpc::cx_of(&request)?, request.into_inner());
        let node = &params.node;
        // The request's text is the client's choice, whereas a user's name is verified.
        let user = world::origin::current_operator().filter(|operator| !operator.user_id.is_empty());
        let witness =
            user.map_or_else(|| params.by.clone(), |user| format!("the operator {}@{}", user.name, user.domain));
        let by = (!params.by.is_empty()).then_some(witness.as_str());
        if by.is_some() && is_alive(&self.directory, node) {
            return Err(Status::failed_precondition(format!("{node} is not off: its agent answers")));
        }
        let is_fenced = self.migrations.view().read(|reader| matches!(Fence::of(reader, node), Ok(Some(_))));
        if by.is_none() && !is_fenced.await.map_err(unavailable)? {
            let isolates = self.migrations.view().read(|reader| self.programs.isolates(reader, node));
            if isolates.await.map_err(unavailable)? && !params.rebuild {
                if is_alive(&self.directory, node) {
                    return Err(Status::failed_precondition(format!(
                        "{node} has not failed: its agent answers. Drain it"
                    )));
                }
                self.migrations.isolate(&cx, node, check_concurrency(params.at_once)?).await.map_err(refused)?;
                return Ok(Response::new(wire::FenceResponse {}));
            }
            let usable = match self.programs.has(node) {
                true => self
                    .programs
                    .ensure_usable(node)
                    .map_err(|problem| format!("{problem}. Correct that, or power {node} off")),
                false => {
                    Err(format!("{node} has no fence program in {}: power it off", self.programs.file(node).display()))
                }
            };
            usable.map_err(|cause| Status::failed_precondition(format!("{cause} yourself, and add --powered-off")))?;
        }
        self.migrations
            .fence(&cx, node, by, (params.rebuild, check_concurrency(params.at_once)?))
            .await
            .map_err(refused)?;
        Ok(Response::new(wire::FenceResponse {}))
    }

    async fn set_spare(
        &self,
        request: Request<wire::SetSpareRequest>,
    ) -> Result<Response<wire::SetSpareResponse>, Status> {
        let cx = rpc::cx_of(&request)?;
        let params = request.into_inner();
        self.migrations.set_spare(&cx, &params.node, params.is_spare).await.map_err(refused)?;
        let servers = self.migrations.view().read(|reader| reader.count_by(servers::BY_NODE, &params.node));
        Ok(Response::new(wire::SetSpareResponse { servers: servers.await.map_err(unavailable)? as u64 }))
    }

    async fn rebalance(
        &self,
        request: Request<wire::RebalanceRequest>,
    ) -> Result<Response<wire::RebalanceResponse>, Status> {
        let cx = rpc::cx_of(&request)?;
        let params = request.into_inner();
        let concurrency = check_concurrency(params.concurrency)?;
        let limit = rebalance::check_limit(params.migrations_max)?;
        let view = &self.migrations.view().complete().await;
        let revision = view.read(|reader| reader.revision()).await.map_err(unavailable)?;
        let up = nodes_up(&self.directory);
        let proposal = migration::rebalance::propose(cx.world(), view, &up, limit).await.map_err(damaged)?;
        if !params.is_plan_only {
            self.migrations.rebalance(&cx, &proposal, concurrency).await.map_err(refused)?;
        }
        Ok(Response::new(rebalance::describe(&proposal, revision)))
    }

    async fn move_disks(
        &self,
        request: Request<wire::MoveDisksRequest>,
    ) -> Result<Response<wire::MoveDisksResponse>, Status> {
        let cx = rpc::cx_of(&request)?;
        let params = request.into_inner();
        let view = self.migrations.view();
        if !params.is_plan_only {
            // One server at a time bounds the load.
            let id = params.server.parse().map_err(|_| Status::invalid_argument("a move needs the id of a server"))?;
            let pool =
                view.read(|reader| disks::find_pool(reader, &params.destination)).await.map_err(unavailable)??;
            self.migrations.move_next_disk(&cx, id, pool.as_deref(), params.since).await.map_err(refused)?;
        }
        let plan = view.read(|reader| disks::plan(cx.world(), reader, &params)).await.map_err(unavailable)??;
        Ok(Response::new(plan))
    }

    async fn get_rebalance(
        &self,
        request: Request<wire::GetRebalanceRequest>,
    ) -> Result<Response<wire::GetRebalanceResponse>, Status> {
        let plan = request.into_inner().plan.unwrap_or_default();
        let progress = self.migrations.view().read(|reader| rebalance::read_progress(reader, &plan));
        Ok(Response::new(progress.await.map_err(unavailable)?.map_err(damaged)?))
    }
}
