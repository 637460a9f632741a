//! Receives the reports of nodes on their load balancers, and stores their health.
//!
//! The response tells a node which placements are current, and which have ended. Every coordinator gets each report. The
//! first in the load balancer's rendezvous order stores a change, and each further one checks it a round later. So a load
//! balancer causes at most about one write per round, and none while its health is unchanged.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use balancers::{Balancer, BalancerError, BalancerId, Health};
use coordinator::{OperationId, rendezvous};
use dispatch::Owners;
use futures_util::future::join_all;
use node_spec::BalancerHealth;
use node_spec::balancer::MEMBERS_MAX;
use parking_lot::Mutex;
use proto::agent::v1::BalancerReport;
use proto::coordinator::v1::balancer_report_service_server::{BalancerReportService, BalancerReportServiceServer};
use proto::coordinator::v1::{ReportBalancersRequest, ReportBalancersResponse};
use rpc::peer_of;
use store::{DecodeError, Reader, Revision, Txn, View};
use telemetry::{Cx, Ring};
use tokio::sync::Notify;
use tonic::{Request, Response, Status};
use world::ids::uuid::Uuid;
use world::origin::Origin;

use crate::operation::{self, Intent};

/// The pause after a round of writes.
const ROUND: Duration = Duration::from_secs(1);
/// The timeout of one commit.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum concurrent commits.
const WRITES_AT_ONCE: usize = 32;

/// The meaning of a report.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Standing {
    /// The node has the load balancer's present placement.
    Current,
    /// The placement has ended.
    Obsolete,
    /// The node has another state than this generation of the record: the store was restored, or the node has lost the
    /// TLS files.
    Diverged(u64),
    /// The store does not know the load balancer, perhaps because it was restored. The node retains it.
    Unknown,
}

/// Compares a report of `node` with the record, in a state that is newer than the report.
fn standing(balancer: Option<&Balancer>, node: &str, report: &BalancerReport, now: Revision) -> Standing {
    let is_of_this_store = Revision::from_u64(report.revision).generation() == now.generation();
    match balancer {
        None if is_of_this_store => Standing::Obsolete,
        None => Standing::Unknown,
        Some(it) if it.node.as_deref() != Some(node) => Standing::Obsolete,
        Some(it) if !is_of_this_store && (it.epoch, it.generation) != (report.epoch, report.generation) => {
            Standing::Diverged(it.generation)
        }
        Some(it) if it.epoch == report.epoch && report.lacks_tls_files => Standing::Diverged(it.generation),
        Some(it) if it.epoch == report.epoch => Standing::Current,
        Some(_) => Standing::Obsolete,
    }
}

/// The health in a report. `None` while the load balancer is starting.
fn health(balancer: BalancerId, report: &BalancerReport) -> Option<Health> {
    let error = Some(report.error.clone()).filter(|error| !error.is_empty());
    let observed = report.health.clone().and_then(|health| BalancerHealth::try_from(health).ok());
    let observed = observed.or_else(|| error.is_some().then(BalancerHealth::default))?;
    Some(Health {
        balancer,
        epoch: report.epoch,
        failed_members: observed.failed_members.into_iter().take(MEMBERS_MAX).collect(),
        problem: error.or(observed.problem).map(|problem| operation::shortened(&problem)),
    })
}

/// The change that a report may need.
#[derive(Clone)]
enum Update {
    Health(Health),
    /// Apply the load balancer again, unless it has left this generation.
    Reapply(u64),
}

#[derive(Default)]
struct Inbox {
    /// The incarnation and sequence number of each node's newest request.
    newest: BTreeMap<String, (u64, u64)>,
    /// Each with the rounds for which it still waits.
    updates: BTreeMap<BalancerId, (Update, u32)>,
}

struct Reports {
    ring: Arc<Ring>,
    view: Arc<View>,
    own: String,
    owners: Owners,
    inbox: Mutex<Inbox>,
    received: Notify,
}

struct Service(Arc<Reports>);

/// The service of the coordinator `own` among `owners`. Its task runs for the lifetime of the process.
pub fn report_service(
    ring: &Arc<Ring>,
    view: &Arc<View>,
    own: &str,
    owners: &Owners,
) -> BalancerReportServiceServer<impl BalancerReportService + use<>> {
    let reports = Arc::new(Reports {
        ring: Arc::clone(ring),
        view: Arc::clone(view),
        own: own.to_owned(),
        owners: owners.clone(),
        inbox: Mutex::default(),
        received: Notify::new(),
    });
    let writer = Arc::clone(&reports);
    ring.world().spawn("load balancer health", async move { writer.run().await });
    BalancerReportServiceServer::new(Service(reports))
}

/// The response to `request`, and the updates that it may need.
fn assess(
    reader: &Reader<'_>,
    node: &str,
    request: &ReportBalancersRequest,
) -> Result<(ReportBalancersResponse, Vec<(BalancerId, Update)>), DecodeError> {
    let mut response = ReportBalancersResponse { revision: reader.revision().as_u64(), ..<_>::default() };
    let mut updates = Vec::new();
    for report in &request.balancers {
        let Ok(id) = Uuid::from_slice(&report.balancer).map(BalancerId::from_uuid) else { continue };
        let found = reader.shared::<Balancer>(&id)?.map(|(balancer, _)| balancer);
        match standing(found.as_deref(), node, report, reader.revision()) {
            Standing::Current => {
                response.current.push(report.balancer.clone());
                updates.extend(health(id, report).map(|health| (id, Update::Health(health))));
            }
            Standing::Obsolete => response.obsolete.push(report.balancer.clone()),
            Standing::Diverged(generation) => updates.push((id, Update::Reapply(generation))),
            Standing::Unknown => {
                tracing::warn!(node, balancer = %id, "a node has a load balancer that the cell does not know; it is left alone");
            }
        }
    }
    Ok((response, updates))
}

#[async_trait::async_trait]
impl BalancerReportService for Service {
    async fn report_balancers(
        &self,
        request: Request<ReportBalancersRequest>,
    ) -> Result<Response<ReportBalancersResponse>, Status> {
        let node = peer_of(&request)?.name;
        let request = request.into_inner();
        let not_now = |reason: String| Status::from(rpc::Error::not_now(reason));
        let assessed = self.0.view.read(|reader| assess(reader, &node, &request)).await;
        let assessed = assessed.map_err(|error| not_now(error.to_string()))?;
        let (response, updates) = assessed.map_err(|error| not_now(error.to_string()))?;
        if request.generation > Revision::from_u64(response.revision).generation().as_u64() {
            return Err(not_now("this node has served a later generation of the cell".to_owned()));
        }
        self.0.receive(node, (request.incarnation, request.sequence), updates);
        Ok(Response::new(response))
    }
}

impl Reports {
    fn receive(&self, node: String, order: (u64, u64), updates: Vec<(BalancerId, Update)>) {
        let coordinators = self.owners.live();
        let mut inbox = self.inbox.lock();
        let newest = inbox.newest.entry(node).or_default();
        if order < *newest {
            return;
        }
        *newest = order;
        for (id, update) in updates {
            let key = OperationId::from_uuid(*id.as_uuid());
            let rank = rendezvous::rank(key, &self.own, coordinators.iter().map(String::as_str));
            inbox.updates.insert(id, (update, rank));
        }
        self.received.notify_one();
    }

    async fn run(&self) {
        loop {
            let due = self.take_due();
            let mut has_written = false;
            for updates in due.chunks(WRITES_AT_ONCE) {
                let mut writes = Vec::with_capacity(updates.len());
                for (id, update) in updates {
                    writes.push(self.store(*id, update));
                }
                has_written |= join_all(writes).await.contains(&true);
            }
            let is_idle = self.inbox.lock().updates.is_empty();
            if is_idle && !has_written {
                self.received.notified().await;
            } else {
                self.ring.world().sleep(ROUND).await;
            }
        }
    }

    fn take_due(&self) -> Vec<(BalancerId, Update)> {
        let mut due = Vec::new();
        self.inbox.lock().updates.retain(|id, (update, rounds)| {
            let Some(left) = rounds.checked_sub(1) else {
                due.push((*id, update.clone()));
                return false;
            };
            *rounds = left;
            true
        });
        due
    }

    /// Commits an update if it changes anything, and returns whether it tried. After a failure it is due again.
    async fn store(&self, id: BalancerId, update: &Update) -> bool {
        let cx = Cx::root(&self.ring, None, self.ring.world().now() + COMMIT_TIMEOUT).about(&id);
        let decide = |reader: &Reader<'_>, txn: &mut Txn| -> Result<(), BalancerError> {
            match update {
                Update::Health(health) => balancers::health::record(reader, txn, health.clone())?,
                Update::Reapply(generation) => {
                    if reader.shared::<Balancer>(&id)?.is_some_and(|(it, _)| it.generation == *generation) {
                        operation::begin_repair(&cx, reader, txn, &self.owners, (id, Intent::Apply))?;
                    }
                }
            }
            Ok(())
        };
        let origin = Origin::background("load balancer report", format!("the node of load balancer {id} has reported"));
        match world::origin::scope(origin, self.view.decide_until(cx.deadline(), decide)).await {
            Ok(outcome) => outcome.revision.is_some(),
            Err(error) => {
                tracing::debug!(balancer = %id, %error, "cannot store the report on a load balancer; retrying");
                self.inbox.lock().updates.entry(id).or_insert_with(|| (update.clone(), 0));
                true
            }
        }
    }
}
