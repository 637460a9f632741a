//! The gRPC service of a scheduler.

use std::sync::Arc;
use std::time::Duration;

use proto::scheduler::v1 as wire;
use proto::scheduler::v1::reasons_service_server::{ReasonsService, ReasonsServiceServer};
use proto::scheduler::v1::scheduler_service_server::{SchedulerService, SchedulerServiceServer};
use scheduler_core::{Request, Simulation, decide, judge};
use servers::step::scheduling::{LocalScheduler, SELECT};
use telemetry::Cx;
use tonic::{Response, Status};

use crate::scheduler::Scheduler;
use crate::wire as form;

/// The maximum number of servers in a simulation: it holds a copy of the table, and the caller waits.
const SIMULATED_MAX: u32 = 100_000;
/// The same for a server group, where each decision examines all earlier members.
const GROUPED_MAX: u32 = 1000;
/// The number of servers placed between two yields.
const SLICE: u32 = 2000;

struct Service(Arc<Scheduler>);

/// The gRPC service that chooses with `scheduler`.
pub fn service(scheduler: &Arc<Scheduler>) -> SchedulerServiceServer<impl SchedulerService + use<>> {
    SchedulerServiceServer::new(Service(Arc::clone(scheduler)))
}

/// The gRPC service that explains decisions.
pub fn reasons(scheduler: &Arc<Scheduler>) -> ReasonsServiceServer<impl ReasonsService + use<>> {
    ReasonsServiceServer::new(Service(Arc::clone(scheduler)))
}

fn required_request(request: Option<wire::SelectRequest>) -> Result<Request, Status> {
    request.map(form::request).ok_or_else(|| rpc::Error::no("the request has no description of the server").into())
}

#[async_trait::async_trait]
impl SchedulerService for Service {
    async fn select(
        &self,
        request: tonic::Request<wire::SelectRequest>,
    ) -> Result<Response<wire::SelectResponse>, Status> {
        let cx = rpc::cx_of(&request)?;
        Ok(Response::new(select(&self.0, &cx, request.into_inner()).await))
    }
}

#[async_trait::async_trait]
impl LocalScheduler for Scheduler {
    fn is_immediate(&self) -> bool {
        self.is_loaded() && !self.program.is_configured()
    }

    async fn select(&self, cx: &Cx, request: wire::SelectRequest) -> wire::SelectResponse {
        // A trace is the same wherever the scheduler runs.
        let (cx, _span) = cx.span(SELECT);
        select(self, &cx, request).await
    }
}

async fn select(scheduler: &Scheduler, cx: &Cx, message: wire::SelectRequest) -> wire::SelectResponse {
    let (subject, explains) = (message.subject.clone(), message.explain);
    let decided = scheduler.choose(cx, &subject, &form::request(message), explains).await;
    wire::SelectResponse {
        hosts: decided.choices.iter().map(|choice| choice.host.to_string()).collect(),
        refusals: decided.refusals.as_ref().map(form::refusals).unwrap_or_default(),
        doubted: decided.refusals.as_ref().map_or(0, |refusals| refusals.doubted),
        revision: decided.revision,
    }
}

#[async_trait::async_trait]
impl ReasonsService for Service {
    async fn judge(
        &self,
        request: tonic::Request<wire::JudgeRequest>,
    ) -> Result<Response<wire::JudgeResponse>, Status> {
        self.0.wait_for_load().await;
        let wire::JudgeRequest { request, host } = request.into_inner();
        let request = required_request(request)?;
        let named = Arc::clone(self.0.policies.read().get(request.zone.as_deref()));
        let table = self.0.table.read();
        let Some(judgement) = judge(&table.hosts, &named.policy, &request, &host) else {
            return Ok(Response::new(wire::JudgeResponse::default()));
        };
        let better = decide(&table.hosts, &named.policy, &request).choices;
        Ok(Response::new(wire::JudgeResponse {
            known: true,
            against: judgement.against,
            candidate: Some(form::candidate(&named.policy, &host, judgement.total, &judgement.scores)),
            better: form::candidates(&named.policy, &better),
            policy: named.text.to_string(),
            revision: table.revision.as_u64(),
        }))
    }

    async fn simulate(
        &self,
        request: tonic::Request<wire::SimulateRequest>,
    ) -> Result<Response<wire::SimulateResponse>, Status> {
        let cx = rpc::cx_of(&request)?;
        self.0.wait_for_load().await;
        let wire::SimulateRequest { request, count } = request.into_inner();
        let request = required_request(request)?;
        let (most, of) =
            if request.group.is_some() { (GROUPED_MAX, " of a server group") } else { (SIMULATED_MAX, "") };
        if count > most {
            return Err(rpc::Error::no(format!("at most {most} servers{of} are placed at a time")).into());
        }
        let named = Arc::clone(self.0.policies.read().get(request.zone.as_deref()));
        // Copied, so that the table can be written meanwhile.
        let (hosts, revision) = {
            let table = self.0.table.read();
            (table.hosts.clone(), table.revision)
        };
        let mut simulation = Simulation::new(hosts, &named.policy, &request, count);
        let fit = loop {
            if let Some(fit) = simulation.resume(SLICE) {
                break fit;
            }
            if cx.left().is_zero() {
                return Err(Status::deadline_exceeded("the simulation timed out: request fewer servers"));
            }
            cx.world().sleep(Duration::ZERO).await;
        };
        Ok(Response::new(wire::SimulateResponse {
            placed: fit.placed.iter().map(|(host, count)| (host.to_string(), *count)).collect(),
            refusals: fit.refusals.as_ref().map(form::refusals).unwrap_or_default(),
            policy: named.text.to_string(),
            revision: revision.as_u64(),
        }))
    }

    async fn list_decisions(
        &self,
        request: tonic::Request<wire::ListDecisionsRequest>,
    ) -> Result<Response<wire::ListDecisionsResponse>, Status> {
        let cx = rpc::cx_of(&request)?;
        let decisions = self.0.recent.about(&request.into_inner().subject);
        let process = cx.ring().process();
        let decisions = decisions.iter().map(|decided| form::decision(decided, process)).collect();
        Ok(Response::new(wire::ListDecisionsResponse { decisions }))
    }

    async fn get_policy(
        &self,
        _: tonic::Request<wire::GetPolicyRequest>,
    ) -> Result<Response<wire::GetPolicyResponse>, Status> {
        self.0.wait_for_load().await;
        let policies = self.0.policies.read().clone();
        let table = self.0.table.read();
        Ok(Response::new(wire::GetPolicyResponse {
            policy: policies.get(None).text.to_string(),
            zones: policies.zones().map(|(zone, named)| (zone.clone(), named.text.to_string())).collect(),
            decisions: self.0.recent.count(),
            hosts: table.hosts.len() as u64,
            revision: table.revision.as_u64(),
            program: self.0.program.stats().map(form::program),
            shadow: self.0.shadow.report().map(form::shadow),
        }))
    }
}
