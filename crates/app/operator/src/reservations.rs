//! The operator service for reservations.

use std::time::Duration;

use identity::record::Project;
use placement::{Claim, Node};
use proto::reservation::v1 as wire;
use proto::reservation::v1::reservations_service_server::{ReservationsService, ReservationsServiceServer};
use servers::bounds::Bounds;
use servers::{AcceptError, Flavor, NewReservation, Reservation, ReservationState, Servers};
use store::Reader;
use tonic::{Request, Response, Status};

use crate::context::unavailable;
use crate::lookup::{is_id, named};

/// Creates the service for `servers`.
pub fn service(servers: Servers) -> ReservationsServiceServer<impl ReservationsService> {
    ReservationsServiceServer::new(Service(servers))
}

struct Service(Servers);

pub(crate) fn refused(error: AcceptError) -> Status {
    match error {
        AcceptError::NotFound { .. } => Status::not_found(error.to_string()),
        AcceptError::Backlog(refusal) => unavailable(refusal.message),
        AcceptError::Busy(reason) => unavailable(reason),
        AcceptError::Conflict(_)
        | AcceptError::Damaged(_)
        | AcceptError::OverQuota { .. }
        | AcceptError::RecordLimit(_)
        | AcceptError::NotAttached { .. }
        | AcceptError::Locked(_) => Status::failed_precondition(error.to_string()),
        AcceptError::Invalid(_)
        | AcceptError::WrongState { .. }
        | AcceptError::Unplaced { .. }
        | AcceptError::Forbidden(_)
        | AcceptError::Network(_) => Status::invalid_argument(error.to_string()),
    }
}

fn to_wire(reader: &Reader<'_>, reservation: &Reservation) -> wire::Reservation {
    let host = |slot| {
        let (claim, _) = reader.get::<Claim>(&slot).ok().flatten()?;
        claim.node(reader).ok().flatten().map(|node: Node| node.name)
    };
    wire::Reservation {
        id: reservation.id.to_string(),
        project: reservation.project.to_string(),
        name: reservation.name.clone(),
        flavor: reservation.flavor.clone(),
        expires_us: reservation.expires.as_micros(),
        state: match reservation.state {
            ReservationState::Complete => String::new(),
            state @ (ReservationState::Claiming | ReservationState::Releasing) => state.name().to_owned(),
        },
        hosts: reservation.slots.iter().map(|slot| host(*slot).unwrap_or_default()).collect(),
    }
}

impl Service {
    /// The id of the reservation with this id or name.
    async fn find(&self, name_or_id: String) -> Result<String, Status> {
        if is_id(&name_or_id) {
            return Ok(name_or_id);
        }
        self.0.view().read(|reader| named::<Reservation>(reader, &name_or_id)).await.map_err(unavailable)?
    }

    async fn show(&self, reservation: &Reservation) -> Result<Option<wire::Reservation>, Status> {
        self.0.view().read(|reader| Some(to_wire(reader, reservation))).await.map_err(unavailable)
    }
}

#[async_trait::async_trait]
impl ReservationsService for Service {
    async fn create(&self, request: Request<wire::CreateRequest>) -> Result<Response<wire::CreateResponse>, Status> {
        let cx = rpc::cx_of(&request)?;
        let params = request.into_inner();
        let named = self.0.view().read(|reader| {
            let project = named::<Project>(reader, &params.project)?;
            Ok::<_, Status>((project, named::<Flavor>(reader, &params.flavor)?))
        });
        let (project, flavor) = named.await.map_err(unavailable)??;
        let non_empty = |text: &String| (!text.is_empty()).then(|| text.clone());
        let hold = NewReservation {
            has_local_root: None,
            project: project.parse().map_err(|error| Status::invalid_argument(format!("{error}")))?,
            name: params.name,
            flavor,
            count: params.count,
            traits: Vec::new(),
            hardware: std::collections::BTreeMap::new(),
            zone: non_empty(&params.availability_zone),
            host: non_empty(&params.host),
            group: None,
            bounds: Bounds::default(),
            duration: Duration::from_secs(params.seconds),
        };
        let reservation = self.0.reserve(&cx, &hold).await.map_err(refused)?;
        Ok(Response::new(wire::CreateResponse { reservation: self.show(&reservation).await? }))
    }

    async fn list(&self, _: Request<wire::ListRequest>) -> Result<Response<wire::ListResponse>, Status> {
        let all = self.0.view().read(|reader| {
            let reservation = reader.all::<Reservation>().filter_map(Result::ok);
            reservation.map(|(reservation, _)| to_wire(reader, &reservation)).collect()
        });
        Ok(Response::new(wire::ListResponse { reservations: all.await.map_err(unavailable)? }))
    }

    async fn extend(&self, request: Request<wire::ExtendRequest>) -> Result<Response<wire::ExtendResponse>, Status> {
        let cx = rpc::cx_of(&request)?;
        let wire::ExtendRequest { id, seconds } = request.into_inner();
        let id = self.find(id).await?;
        let until = cx.world().time().estimate() + Duration::from_secs(seconds);
        let reservation = self.0.extend_reservation(&cx, &id, until).await.map_err(refused)?;
        Ok(Response::new(wire::ExtendResponse { reservation: self.show(&reservation).await? }))
    }

    async fn release(&self, request: Request<wire::ReleaseRequest>) -> Result<Response<wire::ReleaseResponse>, Status> {
        let cx = rpc::cx_of(&request)?;
        let id = self.find(request.into_inner().id).await?;
        self.0.release_reservation(&cx, &id).await.map_err(refused)?;
        Ok(Response::new(wire::ReleaseResponse {}))
    }
}
