//! Runs the providers of a process, and serves their results.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use parking_lot::Mutex;
use proto::diagnostics::v1 as wire;
use proto::diagnostics::v1::diagnostics_service_server::{DiagnosticsService, DiagnosticsServiceServer};
use tonic::{Response, Status};
use world::{Wall, World};

use crate::part::{Part, Provider, Request};

/// The ceiling of a part's size, also if the caller asks for more.
const PART_BYTES_MAX: usize = 64 << 20;

/// The providers of one process or node. Clones share them.
#[derive(Clone)]
pub struct Diagnostics {
    world: World,
    providers: Arc<Mutex<Vec<Arc<dyn Provider>>>>,
}

impl Diagnostics {
    /// No providers yet.
    pub fn new(world: &World) -> Diagnostics {
        Diagnostics { world: world.clone(), providers: Arc::default() }
    }

    /// Adds a provider. Later ones get the space that earlier ones leave.
    pub fn add(&self, provider: Arc<dyn Provider>) {
        self.providers.lock().push(provider);
    }

    /// The gRPC service.
    pub fn service(&self) -> DiagnosticsServiceServer<impl DiagnosticsService + use<>> {
        DiagnosticsServiceServer::new(Service(self.clone()))
    }

    /// The matches of all providers that answer within `time`.
    pub async fn find_subjects(
        &self,
        request: &wire::FindSubjectsRequest,
        time: Duration,
    ) -> wire::FindSubjectsResponse {
        let providers = self.providers.lock().clone();
        let mut searches = Vec::new();
        for provider in &providers {
            searches.push(self.world.timeout(time, provider.find_subjects(request)));
        }
        let mut all = wire::FindSubjectsResponse::default();
        for found in join_all(searches).await.into_iter().flatten() {
            all.subjects.extend(found.subjects);
            all.nodes.extend(found.nodes);
            all.revision = all.revision.max(found.revision);
        }
        all
    }

    /// The files of all providers. Each has an equal share of the space that is left, and half of the time.
    pub async fn collect(&self, request: wire::CollectRequest, time: Duration) -> wire::CollectResponse {
        let wire::CollectRequest { since_us, subjects, only_subjects, includes_records, bytes_max } = request;
        let request = Request { since: Wall::from_micros(since_us), subjects, only_subjects, includes_records };
        let (world, providers) = (&self.world, self.providers.lock().clone());
        let deadline = world.now() + time;
        let mut whole =
            Part::new(world, usize::try_from(bytes_max).unwrap_or(usize::MAX).min(PART_BYTES_MAX), deadline);
        for (index, provider) in providers.iter().enumerate() {
            let remaining = providers.len() - index;
            let time = deadline.since(world.now()) / if remaining == 1 { 1 } else { 2 };
            let mut part = Part::new(world, whole.bytes_left() / remaining, world.now() + time * 3 / 4);
            if world.timeout(time, provider.collect(&request, &mut part)).await.is_err() {
                part.omit(format_args!("the source \"{}\" did not finish in time", provider.name()));
            }
            whole.merge(part.into_response());
        }
        whole.into_response()
    }
}

struct Service(Diagnostics);

/// The time for a call's work, so that the response still arrives before the deadline.
fn time_for<T>(request: &tonic::Request<T>) -> Result<Duration, Status> {
    Ok(rpc::cx_of(request)?.left() * 4 / 5)
}

#[async_trait::async_trait]
impl DiagnosticsService for Service {
    async fn find_subjects(
        &self,
        request: tonic::Request<wire::FindSubjectsRequest>,
    ) -> Result<Response<wire::FindSubjectsResponse>, Status> {
        let time = time_for(&request)?;
        Ok(Response::new(self.0.find_subjects(&request.into_inner(), time).await))
    }

    async fn collect(
        &self,
        request: tonic::Request<wire::CollectRequest>,
    ) -> Result<Response<wire::CollectResponse>, Status> {
        let time = time_for(&request)?;
        Ok(Response::new(self.0.collect(request.into_inner(), time).await))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Fills its share, and then hangs if it is named so.
    struct GreedyProvider(&'static str);

    #[async_trait::async_trait]
    impl Provider for GreedyProvider {
        fn name(&self) -> &'static str {
            self.0
        }

        async fn collect(&self, _: &Request, part: &mut Part) {
            part.add(self.0, vec![0; part.bytes_left()]);
            if self.0 == "hanging" {
                std::future::pending::<()>().await;
            }
        }
    }

    #[test]
    fn hanging_provider_leaves_time_and_space_for_others() {
        world_sim::run(async {
            let world = world_sim::world();
            let diagnostics = Diagnostics::new(&world);
            diagnostics.add(Arc::new(GreedyProvider("hanging")));
            diagnostics.add(Arc::new(GreedyProvider("working")));
            let (request, start) = (wire::CollectRequest { bytes_max: 100_000, ..Default::default() }, world.now());
            let part = diagnostics.collect(request, Duration::from_secs(8)).await;
            assert!(world.now().since(start) < Duration::from_secs(5));
            let sizes: Vec<usize> = part.files.iter().map(|file| file.content.len()).collect();
            assert!(sizes.len() == 2 && sizes.iter().all(|size| (45_000..50_000).contains(size)), "{sizes:?}");
            assert_eq!(part.omissions, ["the source \"hanging\" did not finish in time"]);
        });
    }
}
