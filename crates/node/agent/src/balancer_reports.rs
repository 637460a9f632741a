//! Reports the node's load balancers to a coordinator: all of them when a session begins, and then each change.
//!
//! Coordinators hold health only in memory, so each session has its own reports. The response confirms placements, and
//! names those that have ended; the node removes these.

use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use agent_core::{Core, Input};
use bytes::Bytes;
use driver::{BalancerId, BalancerPlacement};
use node_spec::message::{bytes, id};
use prost::Message;
use proto::agent::v1::BalancerReport;
use proto::coordinator::v1::balancer_report_service_client::BalancerReportServiceClient;
use proto::coordinator::v1::{ReportBalancersRequest, ReportBalancersResponse};
use rpc::Target;
use telemetry::Cx;
use throttle::Retry;
use tokio::sync::oneshot;

use crate::node::Node;
use crate::session::{ANSWER_WAIT_MAX, BACKOFF_MAX, BACKOFF_MIN};

/// A request gets no further report once it has this size.
const REQUEST_BYTES_MAX: usize = 512 * 1024;

/// The report that a coordinator has for each balancer. `None`: it has an unknown one, or only the id.
type Acknowledged = BTreeMap<Bytes, Option<BalancerReport>>;

impl Node {
    /// Reports to `target` until the result is dropped. `listed`: the balancers in the request for the session.
    pub(crate) fn start_balancer_reports(
        self: &Arc<Self>,
        target: &Target,
        listed: BTreeSet<Bytes>,
    ) -> oneshot::Sender<()> {
        let (node, target, (session, ended)) = (Arc::clone(self), target.clone(), oneshot::channel());
        self.world.spawn("agent balancer reports", async move {
            let reporting = pin!(node.report_balancers(&target, listed.into_iter().map(|id| (id, None)).collect()));
            futures_util::future::select(ended, reporting).await;
        });
        session
    }

    async fn report_balancers(self: &Arc<Self>, target: &Target, mut acknowledged: Acknowledged) {
        let mut backoff = Retry::new(BACKOFF_MIN, BACKOFF_MAX);
        loop {
            let seen = self.balancer_changes.count();
            let (reports, removed) = changes(&acknowledged, self.balancer_reports());
            if reports.is_empty() && removed.is_empty() {
                self.balancer_changes.differs_from(seen).await;
                continue;
            }
            // Boxed, so that the task of a node without balancers is small.
            match Box::pin(self.send_balancer_reports(target, reports.clone(), removed.clone())).await {
                Ok(response) => {
                    backoff.reset();
                    reports.iter().for_each(|report| self.follow_placement(report, &response));
                    acknowledged.retain(|id, _| !removed.contains(id));
                    acknowledged.extend(reports.into_iter().map(|report| (report.balancer.clone(), Some(report))));
                }
                Err(error) => {
                    tracing::debug!(node = self.name(), %target, %error, "a report on load balancers was not accepted");
                    let sent = reports.into_iter().map(|report| report.balancer).chain(removed);
                    acknowledged.extend(sent.map(|id| (id, None)));
                    backoff.wait(&self.world).await;
                }
            }
        }
    }

    fn balancer_reports(&self) -> Vec<BalancerReport> {
        let reports = self.read_core(Core::balancer_statuses).into_iter().map(|status| BalancerReport {
            balancer: bytes(status.balancer.as_uuid()),
            epoch: status.placement.epoch,
            revision: status.placement.revision,
            generation: status.generation,
            health: self.config.driver.network.balancer_health(status.balancer).as_ref().map(Into::into),
            error: status.error.unwrap_or_default(),
            lacks_tls_files: self.lacks_tls_files(status.balancer),
        });
        reports.collect()
    }

    async fn send_balancer_reports(
        &self,
        target: &Target,
        balancers: Vec<BalancerReport>,
        removed: Vec<Bytes>,
    ) -> Result<ReportBalancersResponse, rpc::Error> {
        let request = ReportBalancersRequest {
            balancers,
            removed,
            incarnation: self.incarnation.load(Ordering::Relaxed),
            sequence: self.balancer_changes.next_sequence(),
            generation: self.generation().0,
        };
        let cx = Cx::root(&self.config.ring, None, self.world.now() + ANSWER_WAIT_MAX);
        let mut client = BalancerReportServiceClient::new(self.config.peers.channel(target, &cx));
        client.report_balancers(request).await.map(tonic::Response::into_inner).map_err(rpc::Error::from)
    }

    /// Acts on a coordinator's answer about the placement in `report`.
    fn follow_placement(self: &Arc<Self>, report: &BalancerReport, response: &ReportBalancersResponse) {
        let Ok(balancer) = id(&report.balancer).map(BalancerId::from_uuid) else { return };
        let reported = BalancerPlacement { epoch: report.epoch, revision: report.revision };
        if response.obsolete.contains(&report.balancer) {
            let removal = Arc::clone(self).remove_obsolete_balancer(balancer, reported, response.revision);
            self.world.spawn("agent balancer removal", removal);
        } else if response.current.contains(&report.balancer) {
            self.feed(Input::BalancerCurrent(balancer, reported));
        }
    }

    async fn remove_obsolete_balancer(
        self: Arc<Self>,
        balancer: BalancerId,
        reported: BalancerPlacement,
        revision: u64,
    ) {
        tracing::info!(node = self.name(), %balancer, epoch = reported.epoch, "removing an obsolete load balancer");
        let mut backoff = Retry::new(BACKOFF_MIN, BACKOFF_MAX);
        while let Some(command) = self.read_core(|core| core.obsolete_balancer_command(balancer, reported, revision)) {
            let cx = Cx::root(&self.config.ring, None, self.world.now() + ANSWER_WAIT_MAX);
            if self.perform(&cx, command).await.is_ok() {
                return;
            }
            backoff.wait(&self.world).await;
        }
    }
}

/// The reports that a coordinator lacks, as many as fit in a request, and the balancers that it must forget.
fn changes(acknowledged: &Acknowledged, mut reports: Vec<BalancerReport>) -> (Vec<BalancerReport>, Vec<Bytes>) {
    let present: BTreeSet<&Bytes> = reports.iter().map(|report| &report.balancer).collect();
    let removed = acknowledged.keys().filter(|id| !present.contains(id)).cloned().collect();
    let mut size = 0;
    reports.retain(|report| {
        let is_known = acknowledged.get(&report.balancer).and_then(Option::as_ref) == Some(report);
        let is_sent = !is_known && size < REQUEST_BYTES_MAX;
        if is_sent {
            size += report.encoded_len();
        }
        is_sent
    });
    (reports, removed)
}
