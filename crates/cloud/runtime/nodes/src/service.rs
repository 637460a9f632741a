//! The gRPC service that nodes call.

use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use config::Settings;
use futures_util::Stream;
use futures_util::future::{Either, select};
use node_spec::{BalancerId, GuestId};
use placement::Node;
use proto::coordinator::v1 as wire;
use proto::coordinator::v1::nodes_service_server::{NodesService, NodesServiceServer};
use rpc::peer_of;
use store::{Reader, View};
use tokio::sync::Semaphore;
use tonic::{Request, Response, Status};
use world::World;

use crate::enrol::{self, Enrolment};
use crate::guests::{Guests, PasswordOutcome};
use crate::sessions::{InitialGuests, NodeSessions};
use crate::{parts, share};

/// The session requests that are handled at the same time. When all nodes reconnect at once, the first ones thus finish
/// before their deadline, and a request that waits past its own has cost nothing.
const CONNECTING_MAX: usize = 128;
/// Those of them that compete for the CPU. The runtime has no priorities, so each step of an operation queues behind them.
const TURNS: usize = 16;
/// A request that takes longer probably waits for commits, and passes its turn on.
const TURN_MAX: Duration = Duration::from_millis(50);

/// The dependencies of the service.
#[derive(Clone)]
pub struct NodesContext {
    /// The world of this process.
    pub world: World,
    /// The view of the store.
    pub view: Arc<View>,
    /// The connected nodes.
    pub sessions: Arc<NodeSessions>,
    /// The name of this coordinator.
    pub coordinator: String,
    /// The configuration, for allocation ratios.
    pub settings: Arc<Settings>,
    /// The store of guest reports.
    pub guests: Arc<dyn Guests>,
}

/// The reason to reject a node that has served generation `served`: it is later than the cell's, or belongs to another restore.
fn find_generation_mismatch(reader: &Reader<'_>, node: &str, served: u64) -> Option<String> {
    let own = reader.revision().generation().as_u64();
    // A restore writes nothing to its backup, so a second one may reuse the generation of the first, and with it the revisions and
    // epochs that this node has seen. A node learns a generation only after its record has it.
    let accepted = reader.shared::<Node>(node).ok().flatten().and_then(|(node, _)| node.generation);
    let is_reused = served == own && accepted.is_some_and(|accepted| accepted < own);
    (served > own || is_reused).then(|| {
        let other = if is_reused { " in another restore" } else { "" };
        format!(
            "this node has served generation {served} of the cell{other}; this control plane is of generation {own}: \
             either the cell was restored or copied elsewhere and this is the old copy, or it was restored \
             with too low a generation (restore again, with --min-generation {served})"
        )
    })
}

struct Service {
    context: NodesContext,
    turns: Semaphore,
    connecting: Semaphore,
}

/// The service.
pub fn service(context: &NodesContext) -> NodesServiceServer<impl NodesService> {
    NodesServiceServer::new(Service::new(context.clone()))
}

/// Sends one welcome message and then stays open. Dropping it ends the node's session.
struct SessionStream {
    welcome: Option<wire::SessionResponse>,
    sessions: Arc<NodeSessions>,
    node: String,
    number: u64,
}

impl Stream for SessionStream {
    type Item = Result<wire::SessionResponse, Status>;

    fn poll_next(mut self: Pin<&mut Self>, _cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        match self.welcome.take() {
            Some(welcome) => Poll::Ready(Some(Ok(welcome))),
            // No more messages follow: the peer learns of our exit from the transport.
            None => Poll::Pending,
        }
    }
}

impl Drop for SessionStream {
    fn drop(&mut self) {
        tracing::info!(node = self.node, "a node disconnected");
        self.sessions.left(&self.node, self.number);
    }
}

type SessionMessages = Pin<Box<dyn Stream<Item = Result<wire::SessionResponse, Status>> + Send>>;

impl Service {
    fn new(context: NodesContext) -> Service {
        Service { context, turns: Semaphore::new(TURNS), connecting: Semaphore::new(CONNECTING_MAX) }
    }

    /// Refuses a call of a node that belongs to another generation. After a final error it would not try another coordinator.
    async fn check_generation(&self, node: &str, served: u64) -> Result<(), Status> {
        let mismatch = self.context.view.peek_or_fetch(|reader| find_generation_mismatch(reader, node, served)).await;
        let reason = mismatch.unwrap_or_else(|error| Some(error.to_string()));
        reason.map_or(Ok(()), |reason| Err(rpc::Error::not_now(reason).into()))
    }

    /// Records the node and its guests, and then lists it as connected.
    async fn open_session(
        &self,
        node: String,
        hello: wire::SessionRequest,
    ) -> Result<Response<SessionMessages>, Status> {
        let NodesContext { world, view, sessions, coordinator, settings, guests } = &self.context;
        let not_now = |reason: String| Status::from(rpc::Error::not_now(reason));
        let configured = settings.revision();
        let mismatch = view.read(|reader| find_generation_mismatch(reader, &node, hello.generation)).await;
        let generation = view.revision().generation().as_u64();
        if let Some(reason) = mismatch.map_err(|error| not_now(error.to_string()))? {
            tracing::warn!(node, reason, "rejected a node that has served a later generation of the cell");
            sessions.refused(&node, reason.clone());
            return Err(rpc::Error::no(reason).into());
        }
        if let Enrolment::StaleIncarnation(known) =
            enrol::enrol(world, view, settings, &node, &hello).await.map_err(not_now)?
        {
            let response = wire::SessionResponse {
                coordinator: coordinator.clone(),
                known_incarnation: Some(known),
                // Its record lacks the cell's generation, so the node would appear to have served another restore.
                generation: hello.generation,
                elsewhere: Vec::new(),
            };
            return Ok(Response::new(Box::pin(futures_util::stream::once(std::future::ready(Ok(response))))));
        }
        // After its new incarnation is stored: that ends a fence, so no further server is evacuated from it unnoticed.
        let elsewhere = guests.running_elsewhere(&node, &hello.guests).await.map_err(not_now)?;
        let elsewhere = elsewhere.iter().map(|guest| guest.as_uuid().as_bytes().to_vec().into()).collect();
        let unknown = guests.report(&node, &hello.guests).await.map_err(not_now)?;
        for guest in &unknown {
            tracing::warn!(
                node,
                guest = guest.guest,
                "a node has a guest that the cell does not know; it is left alone"
            );
        }
        let all = hello.guests.iter().filter_map(|report| world::ids::uuid::Uuid::from_slice(&report.guest).ok());
        let mut all: Vec<GuestId> = all.map(GuestId::from_uuid).collect();
        all.sort_unstable();
        let balancers = hello.balancers.iter().filter_map(|id| world::ids::uuid::Uuid::from_slice(id).ok());
        let initial_guests = InitialGuests {
            all,
            unknown,
            balancers: balancers.map(BalancerId::from_uuid).collect(),
            synced_revision: hello.synced_revision,
        };
        let number = sessions.arrived(&node, &hello.endpoint, hello.incarnation, initial_guests);
        if settings.revision() != configured {
            // The configuration watcher may have handled the change before this node was connected.
            share::update_node(world, view, settings, &node).await;
        }
        tracing::info!(node, endpoint = hello.endpoint, guests = hello.guests.len(), "a node connected");
        let welcome = Some(wire::SessionResponse {
            coordinator: coordinator.clone(),
            known_incarnation: None,
            generation,
            elsewhere,
        });
        let stream = SessionStream { welcome, sessions: Arc::clone(sessions), node, number };
        Ok(Response::new(Box::pin(stream)))
    }
}

#[async_trait::async_trait]
impl NodesService for Service {
    type AttendStream = SessionMessages;

    async fn attend(&self, request: Request<wire::SessionRequest>) -> Result<Response<Self::AttendStream>, Status> {
        let node = peer_of(&request)?.name;
        let hello = request.into_inner();
        let NodesContext { world, sessions, .. } = &self.context;
        if let Some(reason) = parts::refusal(&hello) {
            sessions.refused(&node, reason.clone());
            return Err(rpc::Error::no(reason).into());
        }
        // A node that a command waits for needs no turn, so that the command does not wait for all other nodes.
        let turn = match select(pin!(self.turns.acquire()), pin!(sessions.wait_until_needed(&node))).await {
            Either::Left((turn, _)) => turn.ok(),
            Either::Right(_) => None,
        };
        // The turn is held meanwhile, so that a needed node finds a short queue here.
        let _permit = self.connecting.acquire().await.map_err(|error| rpc::Error::not_now(error.to_string()))?;
        let mut opening = Box::pin(self.open_session(node, hello));
        if let Ok(opened) = world.timeout(TURN_MAX, opening.as_mut()).await {
            return opened;
        }
        drop(turn);
        opening.await
    }

    async fn offer(&self, request: Request<wire::OfferRequest>) -> Result<Response<wire::OfferResponse>, Status> {
        let node = peer_of(&request)?.name;
        let report = request
            .into_inner()
            .node
            .ok_or_else(|| Status::from(rpc::Error::no("the request has no node description")))?;
        let NodesContext { world, view, settings, .. } = &self.context;
        let not_now = |reason: String| Status::from(rpc::Error::not_now(reason));
        self.check_generation(&node, report.generation).await?;
        match enrol::enrol(world, view, settings, &node, &report).await.map_err(not_now)? {
            Enrolment::Yes => Ok(Response::new(wire::OfferResponse {})),
            Enrolment::StaleIncarnation(_) => Err(not_now("the node must connect first".into())),
        }
    }

    async fn report(&self, request: Request<wire::ReportRequest>) -> Result<Response<wire::ReportResponse>, Status> {
        let node = peer_of(&request)?.name;
        let wire::ReportRequest { guests: reports, generation } = request.into_inner();
        self.check_generation(&node, generation).await?;
        let recorded = self.context.guests.report(&node, &reports).await;
        recorded.map_err(|reason| Status::from(rpc::Error::not_now(reason)))?;
        Ok(Response::new(wire::ReportResponse {}))
    }

    async fn keep_password(
        &self,
        request: Request<wire::KeepPasswordRequest>,
    ) -> Result<Response<wire::KeepPasswordResponse>, Status> {
        let node = peer_of(&request)?.name;
        let wire::KeepPasswordRequest { guest, password, generation } = request.into_inner();
        self.check_generation(&node, generation).await?;
        let no = |reason: String| Status::from(rpc::Error::no(reason));
        let id = world::ids::uuid::Uuid::from_slice(&guest).map_err(|error| no(error.to_string()))?;
        let outcome = self.context.guests.store_password(&node, GuestId::from_uuid(id), &password).await;
        let taken = match outcome.map_err(|reason| Status::from(rpc::Error::not_now(reason)))? {
            PasswordOutcome::Stored => false,
            PasswordOutcome::Taken => true,
            PasswordOutcome::Refused => {
                return Err(no("this node has no such server, or the password is invalid".into()));
            }
        };
        Ok(Response::new(wire::KeepPasswordResponse { taken }))
    }
}

#[cfg(test)]
mod tests;
