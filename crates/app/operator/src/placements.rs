//! Explains and simulates placement, from the records and from the schedulers.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::{Stream, StreamExt, stream};
use identity::record::Project;
use images::Image;
use pki::Role;
use placement::{Claim, Holder, Provider};
use proto::operator::v1 as wire;
use proto::operator::v1::placements_service_server::{PlacementsService, PlacementsServiceServer};
use proto::scheduler::v1 as scheduler;
use proto::scheduler::v1::reasons_service_client::ReasonsServiceClient;
use rpc::{Channel, Target};
use servers::group::POLICIES;
use servers::{Flavor, Needs, ReservationId, Server, ServerGroup, needs};
use store::{Batch, CompleteView, DecodeError, Reader, Record, Watch, WatchError};
use telemetry::Cx;
use tonic::{Request, Response, Status};
use world::{BoxFuture, World};

use crate::context::{ANSWER_WAIT_MAX, CONCURRENT_QUERIES_MAX, Context, Operator, unavailable};
use crate::lookup::{damaged, named, server};
use crate::{load_balancers, operations, volumes};

/// How many alternative hosts are shown beside the requested one.
const BETTER_SHOWN: u32 = 4;

impl Operator {
    /// The gRPC service for placement queries.
    pub fn placements(&self) -> PlacementsServiceServer<impl PlacementsService + use<>> {
        PlacementsServiceServer::new(self.clone())
    }
}

type Client = ReasonsServiceClient<Channel>;

#[async_trait::async_trait]
impl PlacementsService for Operator {
    async fn explain_placement(
        &self,
        request: Request<wire::ExplainPlacementRequest>,
    ) -> Result<Response<wire::ExplainPlacementResponse>, Status> {
        let wanted = request.into_inner().server;
        let read = self.0.view.read(|reader| {
            let server = server(reader, &wanted)?;
            let reservation = server.capacity_reservation.as_ref().and_then(|id| id.parse::<ReservationId>().ok());
            let chosen_for = reservation.as_ref().map_or(server.id.as_uuid(), ReservationId::as_uuid);
            let subject = Bytes::copy_from_slice(chosen_for.as_bytes());
            let operation = operations::running(&self.0, reader, &server.id.to_string());
            Ok::<_, Status>((subject, operation, recorded_placement(reader, &server).map_err(damaged)?))
        });
        let (subject, operation, placement) = read.await.map_err(unavailable)??;
        let queued_at = operations::queued_at(&self.0, operation).await;
        let (responses, silent) = schedulers(&self.0, |mut client: Client| {
            let request = scheduler::ListDecisionsRequest { subject: subject.clone() };
            Box::pin(async move { Ok(client.list_decisions(request).await?.into_inner().decisions) })
        })
        .await;
        let mut decisions: Vec<_> = responses.into_values().flatten().collect();
        decisions.sort_by_key(|decision| decision.at_us);
        Ok(Response::new(wire::ExplainPlacementResponse { decisions, silent, queued_at, ..placement }))
    }

    async fn explain_volume(
        &self,
        request: Request<wire::ExplainVolumeRequest>,
    ) -> Result<Response<wire::ExplainVolumeResponse>, Status> {
        let wanted = request.into_inner().volume;
        let read = self.0.view.read(|reader| volumes::explain(reader, &wanted));
        read.await.map_err(unavailable)?.map(Response::new)
    }

    async fn explain_balancer(
        &self,
        request: Request<wire::ExplainBalancerRequest>,
    ) -> Result<Response<wire::ExplainBalancerResponse>, Status> {
        let wanted = request.into_inner().balancer;
        let read = self.0.view.read(|reader| load_balancers::explain(reader, &wanted));
        read.await.map_err(unavailable)?.map(Response::new)
    }

    async fn judge_placement(
        &self,
        request: Request<wire::JudgePlacementRequest>,
    ) -> Result<Response<wire::JudgePlacementResponse>, Status> {
        let wire::JudgePlacementRequest { server: wanted, node } = request.into_inner();
        let read = self.0.view.read(|reader| {
            let server = server(reader, &wanted)?;
            let asked = scheduler::SelectRequest { limit: BETTER_SHOWN, ..server.request(reader) };
            let judged = scheduler::JudgeRequest { request: Some(asked), host: node.clone() };
            Ok::<_, Status>((server, judged))
        });
        let (server, asked) = read.await.map_err(unavailable)??;
        let judgement = any_scheduler(&self.0).judge(asked).await?.into_inner();
        if !judgement.known {
            return Err(Status::not_found(format!("there is no node {node:?}: `mainstay node list` names them")));
        }
        Ok(Response::new(wire::JudgePlacementResponse {
            id: server.id.to_string(),
            name: server.name,
            node: server.node.unwrap_or_default(),
            judgement: Some(judgement),
        }))
    }

    async fn simulate_placement(
        &self,
        request: Request<wire::SimulatePlacementRequest>,
    ) -> Result<Response<wire::SimulatePlacementResponse>, Status> {
        let asked = request.into_inner();
        let wanted = self.0.view.read(|reader| wanted(reader, &asked)).await.map_err(unavailable)??;
        let simulated = scheduler::SimulateRequest { request: Some(wanted), count: asked.count };
        let fit = any_scheduler(&self.0).simulate(simulated).await?.into_inner();
        Ok(Response::new(wire::SimulatePlacementResponse { fit: Some(fit) }))
    }

    async fn list_policies(
        &self,
        _: Request<wire::ListPoliciesRequest>,
    ) -> Result<Response<wire::ListPoliciesResponse>, Status> {
        let (responses, silent) = schedulers(&self.0, |mut client: Client| {
            Box::pin(async move { Ok(client.get_policy(scheduler::GetPolicyRequest {}).await?.into_inner()) })
        })
        .await;
        let responses =
            responses.into_iter().map(|(process, policy)| wire::SchedulerPolicy { process, policy: Some(policy) });
        Ok(Response::new(wire::ListPoliciesResponse { schedulers: responses.collect(), silent }))
    }

    type WatchPlacementsStream = PlacementStream;

    async fn watch_placements(
        &self,
        _: Request<wire::WatchPlacementsRequest>,
    ) -> Result<Response<Self::WatchPlacementsStream>, Status> {
        watch(self.0.ring.world(), &self.0.view).await.map(Response::new)
    }
}

/// A client of whichever scheduler is nearest.
fn any_scheduler(context: &Context) -> Client {
    let cx = Cx::root(&context.ring, None, context.ring.world().now() + 4 * ANSWER_WAIT_MAX);
    ReasonsServiceClient::new(context.peers.channel(&Target::any(Role::Scheduler), &cx))
}

/// Calls every scheduler. Returns the responses by process name, and the processes that did not respond.
async fn schedulers<T: Send + 'static>(
    context: &Context,
    ask: impl Fn(Client) -> BoxFuture<'static, Result<T, Status>>,
) -> (BTreeMap<String, T>, Vec<String>) {
    let schedulers = crate::membership::omit_removed(&context.view, context.directory.of(Role::Scheduler));
    let listed = schedulers.into_iter().filter(|listing| !listing.status.is_final());
    let asked = listed.filter_map(|listing| {
        let is_own = listing.identity == context.own;
        let target = if is_own { Target::any(Role::Scheduler) } else { listing.target()? };
        let cx = Cx::root(&context.ring, None, context.ring.world().now() + ANSWER_WAIT_MAX);
        let answer = ask(ReasonsServiceClient::new(context.peers.channel(&target, &cx)));
        let scheduler = listing.identity.to_string();
        Some(async move { (scheduler, answer.await) })
    });
    let asked: Vec<_> = asked.collect();
    let mut answers = stream::iter(asked).buffer_unordered(CONCURRENT_QUERIES_MAX);
    let (mut responses, mut silent) = (BTreeMap::new(), Vec::new());
    while let Some((scheduler, answer)) = answers.next().await {
        match answer {
            Ok(answer) => drop(responses.insert(scheduler, answer)),
            Err(_) => silent.push(scheduler),
        }
    }
    silent.sort();
    (responses, silent)
}

/// The allocations of a claim, by provider.
pub(crate) fn taken(reader: &Reader<'_>, claim: Option<&Claim>) -> Result<Vec<wire::Allocation>, DecodeError> {
    let all = claim.into_iter().flat_map(|claim| &claim.allocations).map(|(provider, amounts)| {
        let name = reader.get::<Provider>(provider)?.map_or_else(|| provider.to_string(), |(one, _)| one.name);
        Ok(wire::Allocation { provider: name, amounts: amounts.clone() })
    });
    all.collect()
}

/// A server's placement according to the records.
fn recorded_placement(reader: &Reader<'_>, server: &Server) -> Result<wire::ExplainPlacementResponse, DecodeError> {
    let claim = reader.get::<Claim>(&server.id.consumer())?.map(|(claim, _)| claim);
    let taken = taken(reader, claim.as_ref())?;
    let node = match &claim {
        Some(claim) => claim.node(reader)?.map(|node| node.name),
        None => None,
    };
    let holder = claim.as_ref().map(|claim| match claim.holder {
        Holder::Operation(operation) => format!("work {operation}"), // compatibility: JSON output
        Holder::Consumer => "the server".to_owned(),
    });
    // Unreadable ports are left for an audit to report.
    let ports = servers::ports_of(reader, server).unwrap_or_default().into_iter().map(|port| wire::ServerPort {
        id: port.id.to_string(),
        mac: port.mac.to_string(),
        addresses: port.fixed_ips.iter().map(|ip| ip.address.to_string()).collect(),
    });
    let Needs { required, forbidden, .. } = server.needs();
    let group = match &server.group {
        Some(group) => reader.get_by_text::<ServerGroup>(group)?.map(|(group, _)| in_group(&group)),
        None => None,
    };
    Ok(wire::ExplainPlacementResponse {
        id: server.id.to_string(),
        name: server.name.clone(),
        status: server.status().to_owned(),
        node: server.node.clone().or(node).unwrap_or_default(),
        holder: holder.unwrap_or_default(),
        taken,
        ports: ports.collect(),
        required_traits: required.into_iter().collect(),
        forbidden_traits: forbidden.into_iter().collect(),
        hints: group.into_iter().chain(server.hints.lines()).collect(),
        reservation: server.capacity_reservation.clone().unwrap_or_default(),
        fault: server.state.fault().map(|fault| fault.message.to_string()).unwrap_or_default(),
        ..wire::ExplainPlacementResponse::default()
    })
}

/// Describes the placement policy of a server's group.
fn in_group(group: &ServerGroup) -> String {
    let most = group.max_per_host.map(|most| format!(", at most {most} on a host")).unwrap_or_default();
    format!("group {} ({}): {}{most}", group.name, group.id, group.policy)
}

/// The scheduler request for a server of the simulated kind.
fn wanted(reader: &Reader<'_>, asked: &wire::SimulatePlacementRequest) -> Result<scheduler::SelectRequest, Status> {
    let flavor = named::<Flavor>(reader, &asked.flavor)?;
    let flavor = reader.get::<Flavor>(&flavor).map_err(damaged)?.map(|(flavor, _)| flavor).unwrap_or_default();
    let project = match asked.project.as_str() {
        "" => String::new(),
        wanted => named::<Project>(reader, wanted)?,
    };
    let image = match asked.image.as_str() {
        "" => None,
        wanted => {
            let id = named::<Image>(reader, wanted)?;
            reader.get_by_text::<Image>(&id).map_err(damaged)?.map(|(image, _)| image)
        }
    };
    if !asked.group_policy.is_empty() && !POLICIES.contains(&asked.group_policy.as_str()) {
        let text = format!("{} is not a server group policy: use one of {}", asked.group_policy, POLICIES.join(", "));
        return Err(Status::invalid_argument(text));
    }
    let traits = image.as_ref().map(|image| needs::traits_by(&image.properties)).unwrap_or_default();
    let properties = image.as_ref().map(|image| image.properties.clone()).unwrap_or_default();
    servers::numa::check(&flavor, &properties).map_err(Status::invalid_argument)?;
    let mut needs = Needs::with_image(&flavor, &traits, &properties);
    needs.groups.extend(servers::request_groups::of_flavor(&flavor, &properties));
    let content = image.as_ref().and_then(Image::content).map(|content| content.sha256.to_string());
    Ok(scheduler::SelectRequest {
        availability_zone: asked.availability_zone.clone(),
        group_policy: asked.group_policy.clone(),
        project,
        image_sha256: content.unwrap_or_default(),
        ..needs.request()
    })
}

type PlacementStream = Pin<Box<dyn Stream<Item = Result<wire::WatchPlacementsResponse, Status>> + Send>>;

/// Streams the servers that currently have a claim, then each one that is added or removed.
async fn watch(world: &World, view: &CompleteView) -> Result<PlacementStream, Status> {
    let current = view.read(|reader| {
        let claims = reader.all::<Claim>().filter_map(Result::ok).map(|(claim, _)| claim);
        (reader.revision(), claims.filter_map(|claim| placed(reader, &claim)).collect())
    });
    let (revision, added) = current.await.map_err(unavailable)?;
    let watch_result = |error: WatchError| unavailable(error);
    let claims = view.store().watch(&Claim::all(), revision).await.map_err(watch_result)?;
    let first = wire::WatchPlacementsResponse { at_us: world.wall().as_micros(), came: added, went: Vec::new() };
    let state = (world.clone(), view.clone(), claims);
    let later = stream::unfold(state, |(world, view, mut claims): (World, CompleteView, Box<dyn Watch>)| async move {
        let watch_result = claims.next().await.ok()?;
        let change = view.peek(|reader| changes(reader, &watch_result));
        Some((Ok(wire::WatchPlacementsResponse { at_us: world.wall().as_micros(), ..change }), (world, view, claims)))
    });
    Ok(Box::pin(stream::iter([Ok(first)]).chain(later)))
}

fn changes(reader: &Reader<'_>, batches: &[Arc<Batch>]) -> wire::WatchPlacementsResponse {
    let mut change = wire::WatchPlacementsResponse::default();
    for event in batches.iter().flat_map(|batch| &batch.events) {
        match event.entry.as_ref().map(Claim::decode_entry) {
            Some(Ok((claim, _))) => change.came.extend(placed(reader, &claim)),
            Some(Err(_)) => {}
            None => change.went.extend(event.key.to_text().strip_prefix(Claim::TABLE).map(str::to_owned)),
        }
    }
    change
}

/// The server of a claim; `None` for other consumers.
fn placed(reader: &Reader<'_>, claim: &Claim) -> Option<wire::PlacedServer> {
    let id = claim.consumer.to_string();
    let server = reader.get_by_text::<Server>(&id).ok().flatten().map(|(server, _)| server)?;
    Some(wire::PlacedServer {
        id,
        resources: claim.total(),
        project: claim.project.clone(),
        image_sha256: server.content.sha256,
    })
}
