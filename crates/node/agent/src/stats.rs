//! Measures a node and its guests on demand, for metrics, diagnostics and `mainstay top`. The same service reads the
//! histories of the node's [`LoadRecorder`].

mod metrics;
mod sample;
mod wire;

use std::sync::Arc;
use std::time::Duration;

use driver::{DriverError, GuestId, GuestSpec};
use proto::agent::v1::stats_service_server::{StatsService, StatsServiceServer};
use proto::agent::v1::{GetLoadRequest, GetLoadResponse, GetStatsRequest, GetStatsResponse};
use tokio::sync::{Mutex, oneshot};
use tonic::{Request, Response, Status};

use self::sample::{GuestSample, Sample};
use crate::load::LoadRecorder;
use crate::node::Node;

/// How long a reader waits for a measurement.
const WAIT_MAX: Duration = Duration::from_secs(3);

/// Measures one node. Cloning shares its measurements.
#[derive(Clone)]
pub struct Sampler {
    node: Arc<Node>,
    /// Locked during a measurement, so one that hangs in the kernel is not followed by others.
    latest: Arc<Mutex<Option<Arc<Sample>>>>,
    recorder: Arc<LoadRecorder>,
}

impl Sampler {
    /// The sampler of `node`.
    pub fn new(node: &Arc<Node>) -> Sampler {
        Sampler { node: Arc::clone(node), latest: Arc::default(), recorder: LoadRecorder::new(node) }
    }

    /// The recorder of the node's load, for [`LoadRecorders::start`](crate::LoadRecorders::start).
    pub fn recorder(&self) -> Arc<LoadRecorder> {
        Arc::clone(&self.recorder)
    }

    /// Its RPC service.
    pub fn service(&self) -> StatsServiceServer<impl StatsService + use<>> {
        StatsServiceServer::new(self.clone())
    }

    /// Measures the node and all its guests. Concurrent readers share one measurement.
    async fn sample(&self) -> Result<Arc<Sample>, DriverError> {
        let (world, asked) = (&self.node.world, self.node.world.now());
        let shared = async {
            let mut latest = Arc::clone(&self.latest).lock_owned().await;
            if let Some(sample) = latest.as_ref().filter(|sample| sample.ended > asked) {
                return Some(Ok(Arc::clone(sample)));
            }
            let (node, (sender, measured)) = (Arc::clone(&self.node), oneshot::channel());
            world.spawn("agent measurement", async move {
                let sample = measure_all(&node).await.map(Arc::new);
                *latest = sample.as_ref().ok().cloned();
                let _reader_left = sender.send(sample);
            });
            measured.await.ok()
        };
        world.timeout(WAIT_MAX, shared).await.ok().flatten().unwrap_or_else(|| Err(too_slow()))
    }
}

/// Adds the resource use of these nodes to `metrics`. Each scrape measures it.
pub fn export_stats(metrics: &telemetry::metrics::Metrics, samplers: Vec<Sampler>) {
    let latest = self::metrics::register(metrics);
    let samplers = Arc::new(samplers);
    metrics.before_scrape(move || {
        let (samplers, latest) = (Arc::clone(&samplers), Arc::clone(&latest));
        Box::pin(async move {
            let pending: Vec<_> = samplers.iter().map(Sampler::sample).collect();
            let samples = futures_util::future::join_all(pending).await;
            for error in samples.iter().filter_map(|sample| sample.as_ref().err()) {
                tracing::warn!(%error, "a scrape lacks the resource use of a node");
            }
            *latest.lock() = samples.into_iter().flatten().collect();
        })
    });
}

fn too_slow() -> DriverError {
    DriverError::failed(format!("the measurement takes longer than {} s", WAIT_MAX.as_secs()))
}

async fn measure_all(node: &Node) -> Result<Sample, DriverError> {
    let begun = node.world.now();
    let host = node.config.driver.hypervisor.node_stats().await?;
    let ids: Vec<GuestId> = node.reports().into_iter().map(|report| report.guest).collect();
    let guests = measure_guests(node, &ids).await?;
    Ok(Sample { node: node.name().to_owned(), begun, ended: node.world.now(), host, guests })
}

async fn measure_guests(node: &Node, ids: &[GuestId]) -> Result<Vec<GuestSample>, DriverError> {
    let mut specs: Vec<Arc<GuestSpec>> = ids.iter().filter_map(|id| node.described(*id)).collect();
    specs.sort_by_key(|spec| spec.id);
    let measured = node.config.driver.hypervisor.guest_stats(&specs).await?;
    let samples = measured.into_iter().filter_map(|stats| {
        let at = specs.binary_search_by_key(&stats.guest, |spec| spec.id).ok()?;
        Some(GuestSample::new(&specs[at], stats))
    });
    Ok(samples.collect())
}

#[tonic::async_trait]
impl StatsService for Sampler {
    async fn get_stats(&self, request: Request<GetStatsRequest>) -> Result<Response<GetStatsResponse>, Status> {
        let guest = request.into_inner().guest;
        if guest.is_empty() {
            let sample = self.sample().await.map_err(rpc::Error::not_now)?;
            return Ok(Response::new(wire::response(sample.begun, Some(&sample.host), &sample.guests)));
        }
        let (ids, world) = ([crate::wire::guest(&guest).map_err(rpc::Error::no)?], &self.node.world);
        let begun = world.now();
        let measured = world.timeout(WAIT_MAX, measure_guests(&self.node, &ids)).await;
        let guests = measured.unwrap_or_else(|_| Err(too_slow())).map_err(rpc::Error::not_now)?;
        Ok(Response::new(wire::response(begun, None, &guests)))
    }

    async fn get_load(&self, request: Request<GetLoadRequest>) -> Result<Response<GetLoadResponse>, Status> {
        let request = request.into_inner();
        let guest = (!request.guest.is_empty()).then(|| crate::wire::guest(&request.guest));
        let guest = guest.transpose().map_err(rpc::Error::no)?;
        let history = self.recorder.read(guest, request.period()).await;
        Ok(Response::new(GetLoadResponse { history: Some(history) }))
    }
}
