//! The gRPC service that nodes call.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use config::Settings;
use futures_util::Stream;
use node_spec::GuestId;
use proto::coordinator::v1 as wire;
use proto::coordinator::v1::nodes_service_server::{NodesService, NodesServiceServer};
use rpc::peer_of;
use store::View;
use tonic::{Request, Response, Status};
use world::World;

use crate::attendance::{Attendance, Brought};
use crate::enrol::{self, Enrolment};
use crate::guests::{Guests, PasswordOutcome};
use crate::share;

/// What the service needs.
#[derive(Clone)]
pub struct NodesContext {
    /// The world of this process.
    pub world: World,
    /// Everything there is.
    pub view: Arc<View>,
    /// Who attends.
    pub attendance: Arc<Attendance>,
    /// The name of this coordinator.
    pub coordinator: String,
    /// How much of a node is given out.
    pub settings: Arc<Settings>,
    /// What keeps records of guests.
    pub guests: Arc<dyn Guests>,
}

/// Why a node that has served generation `served` has nothing to do with a control plane of `own`, if it is so.
fn left(served: u64, own: u64) -> Option<String> {
    (served > own).then(|| {
        format!(
            "this node has served generation {served} of the cell; this control plane is of generation {own}: the cell was \
             restored or copied elsewhere, and this is the old one, or it was restored without knowing of that (restore \
             again, with --at-least {served})"
        )
    })
}

struct Service(NodesContext);

/// The service.
pub fn service(context: &NodesContext) -> NodesServiceServer<impl NodesService> {
    NodesServiceServer::new(Service(context.clone()))
}

/// Says welcome once and then stands; when it is dropped, the node has left.
struct AttendanceStream {
    welcome: Option<wire::AttendResponse>,
    attendance: Arc<Attendance>,
    node: String,
    number: u64,
}

impl Stream for AttendanceStream {
    type Item = Result<wire::AttendResponse, Status>;

    fn poll_next(mut self: Pin<&mut Self>, _cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        match self.welcome.take() {
            Some(welcome) => Poll::Ready(Some(Ok(welcome))),
            // Nothing will ever come: whoever holds the other end learns of our end from the transport.
            None => Poll::Pending,
        }
    }
}

impl Drop for AttendanceStream {
    fn drop(&mut self) {
        tracing::info!(node = self.node, "a node is away");
        self.attendance.left(&self.node, self.number);
    }
}

#[async_trait::async_trait]
impl NodesService for Service {
    type AttendStream = Pin<Box<dyn Stream<Item = Result<wire::AttendResponse, Status>> + Send>>;

    async fn attend(&self, request: Request<wire::AttendRequest>) -> Result<Response<Self::AttendStream>, Status> {
        let node = peer_of(&request)?.name;
        let told = request.into_inner();
        let NodesContext { world, view, attendance, coordinator, settings, guests } = &self.0;
        let not_now = |reason: String| Status::from(rpc::Error::not_now(reason));
        let configured = settings.revision();
        let generation = view.read(|reader| reader.revision().generation().as_u64()).await;
        let generation = generation.map_err(|error| not_now(error.to_string()))?;
        if let Some(reason) = left(told.generation, generation) {
            tracing::warn!(node, reason, "a node that has served a later generation of the cell is not taken in");
            attendance.refused(&node, reason.clone());
            return Err(rpc::Error::no(reason).into());
        }
        if let Enrolment::KnownLife(known) = enrol::enrol(world, view, settings, &node, &told).await.map_err(not_now)? {
            let (coordinator, elsewhere) = (coordinator.clone(), Vec::new());
            let asked = wire::AttendResponse { coordinator, known_life: Some(known), generation, elsewhere };
            return Ok(Response::new(Box::pin(futures_util::stream::once(std::future::ready(Ok(asked))))));
        }
        // After its new life is on record: that ends a fence, so no further server leaves it unasked.
        let elsewhere = guests.elsewhere(&node, &told.guests).await.map_err(not_now)?;
        let elsewhere = elsewhere.iter().map(|guest| guest.as_uuid().as_bytes().to_vec().into()).collect();
        let unknown = guests.report(&node, &told.guests).await.map_err(not_now)?;
        for guest in &unknown {
            tracing::warn!(
                node,
                guest = guest.guest,
                "a node has a guest that the cell does not know; it is left alone"
            );
        }
        let all = told.guests.iter().filter_map(|report| ids::uuid::Uuid::from_slice(&report.guest).ok());
        let brought = Brought { all: all.map(GuestId::from_uuid).collect(), unknown };
        let number = attendance.arrived(&node, &told.endpoint, told.life, brought);
        if settings.revision() != configured {
            // Whoever saw to the change may have done so before this node was there to be seen.
            share::again(world, view, settings, &node).await;
        }
        tracing::info!(node, endpoint = told.endpoint, guests = told.guests.len(), "a node attends");
        let welcome =
            Some(wire::AttendResponse { coordinator: coordinator.clone(), known_life: None, generation, elsewhere });
        let stream = AttendanceStream { welcome, attendance: Arc::clone(attendance), node, number };
        Ok(Response::new(Box::pin(stream)))
    }

    async fn offer(&self, request: Request<wire::OfferRequest>) -> Result<Response<wire::OfferResponse>, Status> {
        let node = peer_of(&request)?.name;
        let told = request.into_inner().node.ok_or_else(|| Status::from(rpc::Error::no("it says nothing")))?;
        let NodesContext { world, view, settings, .. } = &self.0;
        let not_now = |reason: String| Status::from(rpc::Error::not_now(reason));
        if let Some(reason) = left(told.generation, view.revision().generation().as_u64()) {
            return Err(not_now(reason));
        }
        match enrol::enrol(world, view, settings, &node, &told).await.map_err(not_now)? {
            Enrolment::Yes => Ok(Response::new(wire::OfferResponse {})),
            Enrolment::KnownLife(_) => Err(not_now("the node has to attend first".into())),
        }
    }

    async fn report(&self, request: Request<wire::ReportRequest>) -> Result<Response<wire::ReportResponse>, Status> {
        let node = peer_of(&request)?.name;
        let wire::ReportRequest { guests: reports, generation } = request.into_inner();
        let NodesContext { view, guests, .. } = &self.0;
        if let Some(reason) = left(generation, view.revision().generation().as_u64()) {
            // Not "no": the node would not tell it to anybody else then.
            return Err(rpc::Error::not_now(reason).into());
        }
        let recorded = guests.report(&node, &reports).await;
        recorded.map_err(|reason| Status::from(rpc::Error::not_now(reason)))?;
        Ok(Response::new(wire::ReportResponse {}))
    }

    async fn keep_password(
        &self,
        request: Request<wire::KeepPasswordRequest>,
    ) -> Result<Response<wire::KeepPasswordResponse>, Status> {
        let node = peer_of(&request)?.name;
        let wire::KeepPasswordRequest { guest, password, generation } = request.into_inner();
        let NodesContext { view, guests, .. } = &self.0;
        if let Some(reason) = left(generation, view.revision().generation().as_u64()) {
            return Err(rpc::Error::not_now(reason).into());
        }
        let no = |reason: String| Status::from(rpc::Error::no(reason));
        let id = ids::uuid::Uuid::from_slice(&guest).map_err(|error| no(error.to_string()))?;
        let outcome = guests.keep_password(&node, GuestId::from_uuid(id), &password).await;
        let taken = match outcome.map_err(|reason| Status::from(rpc::Error::not_now(reason)))? {
            PasswordOutcome::Kept => false,
            PasswordOutcome::Taken => true,
            PasswordOutcome::Refused => return Err(no("this node has no such server, or it is no password".into())),
        };
        Ok(Response::new(wire::KeepPasswordResponse { taken }))
    }
}
