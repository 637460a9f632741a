//! Reservations, as operators make and see them.

use std::time::Duration;

use identity::record::Project;
use placement::{Claim, Node};
use proto::reservation::v1 as wire;
use proto::reservation::v1::reservations_service_server::{ReservationsService, ReservationsServiceServer};
use servers::bounds::Bounds;
use servers::{AcceptError, Flavor, Hold, Reservation, Servers};
use store::Reader;
use tonic::{Request, Response, Status};

use super::lookup::{is_id, named};
use super::unavailable;

/// Answers for `servers`.
pub fn service(servers: Servers) -> ReservationsServiceServer<impl ReservationsService> {
    ReservationsServiceServer::new(Service(servers))
}

struct Service(Servers);

pub(super) fn refused(error: AcceptError) -> Status {
    match error {
        AcceptError::NotFound { .. } => Status::not_found(error.to_string()),
        AcceptError::Busy(reason) => unavailable(reason),
        AcceptError::Conflict(_) | AcceptError::Damaged(_) | AcceptError::OverQuota { .. } | AcceptError::Locked(_) => {
            Status::failed_precondition(error.to_string())
        }
        AcceptError::Invalid(_)
        | AcceptError::WrongState { .. }
        | AcceptError::Forbidden(_)
        | AcceptError::Network(_) => Status::invalid_argument(error.to_string()),
    }
}

fn shown(reader: &Reader<'_>, held: &Reservation) -> wire::Reservation {
    let host = |place| {
        let (claim, _) = reader.get::<Claim>(&place).ok().flatten()?;
        claim.node(reader).ok().flatten().map(|node: Node| node.name)
    };
    wire::Reservation {
        id: held.id.to_string(),
        project: held.project.to_string(),
        name: held.name.clone(),
        flavor: held.flavor.clone(),
        expires_us: held.expires.as_micros(),
        hosts: held.places.iter().map(|place| host(*place).unwrap_or_default()).collect(),
    }
}

impl Service {
    /// The id of the reservation with this id or name.
    async fn find(&self, wanted: String) -> Result<String, Status> {
        if is_id(&wanted) {
            return Ok(wanted);
        }
        self.0.view().read(|reader| named::<Reservation>(reader, &wanted)).await.map_err(unavailable)?
    }

    async fn show(&self, held: &Reservation) -> Result<Option<wire::Reservation>, Status> {
        self.0.view().read(|reader| Some(shown(reader, held))).await.map_err(unavailable)
    }
}

#[async_trait::async_trait]
impl ReservationsService for Service {
    async fn create(&self, request: Request<wire::CreateRequest>) -> Result<Response<wire::CreateResponse>, Status> {
        let cx = rpc::cx_of(&request)?;
        let asked = request.into_inner();
        let named = self.0.view().read(|reader| {
            let project = named::<Project>(reader, &asked.project)?;
            Ok::<_, Status>((project, named::<Flavor>(reader, &asked.flavor)?))
        });
        let (project, flavor) = named.await.map_err(unavailable)??;
        let given = |text: &String| (!text.is_empty()).then(|| text.clone());
        let hold = Hold {
            project: project.parse().map_err(|error| Status::invalid_argument(format!("{error}")))?,
            name: asked.name,
            flavor,
            count: asked.count,
            traits: Vec::new(),
            zone: given(&asked.availability_zone),
            host: given(&asked.host),
            group: None,
            bounds: Bounds::default(),
            span: Duration::from_secs(asked.seconds),
        };
        let held = self.0.reserve(&cx, &hold).await.map_err(refused)?;
        Ok(Response::new(wire::CreateResponse { reservation: self.show(&held).await? }))
    }

    async fn list(&self, _: Request<wire::ListRequest>) -> Result<Response<wire::ListResponse>, Status> {
        let all = self.0.view().read(|reader| {
            let held = reader.all::<Reservation>().filter_map(Result::ok);
            held.map(|(held, _)| shown(reader, &held)).collect()
        });
        Ok(Response::new(wire::ListResponse { reservations: all.await.map_err(unavailable)? }))
    }

    async fn extend(&self, request: Request<wire::ExtendRequest>) -> Result<Response<wire::ExtendResponse>, Status> {
        let cx = rpc::cx_of(&request)?;
        let wire::ExtendRequest { id, seconds } = request.into_inner();
        let id = self.find(id).await?;
        let until = cx.world().wall() + Duration::from_secs(seconds);
        let held = self.0.extend_reservation(&cx, &id, until).await.map_err(refused)?;
        Ok(Response::new(wire::ExtendResponse { reservation: self.show(&held).await? }))
    }

    async fn release(&self, request: Request<wire::ReleaseRequest>) -> Result<Response<wire::ReleaseResponse>, Status> {
        let cx = rpc::cx_of(&request)?;
        let id = self.find(request.into_inner().id).await?;
        self.0.release_reservation(&cx, &id).await.map_err(refused)?;
        Ok(Response::new(wire::ReleaseResponse {}))
    }
}
