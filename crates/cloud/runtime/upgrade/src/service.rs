//! Finishes an upgrade, and answers the operator's `upgrade` commands.

use std::sync::Arc;

use names::Directory;
use proto::release::Format;
use proto::upgrade::v1 as wire;
use proto::upgrade::v1::upgrade_service_server::{UpgradeService, UpgradeServiceServer};
use store::{DecideError, DecodeError, View};
use tonic::{Request, Response};
use world::World;

use crate::status::{Process, Status};

/// The format level was not raised, or that is unknown.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FinishError {
    /// These processes block it.
    #[error("the upgrade cannot be finished: {}", .0.join("; "))]
    Blocked(Vec<String>),
    /// A record about a process cannot be read.
    #[error(transparent)]
    Unreadable(#[from] DecodeError),
    /// The commit did not happen, or its outcome is unknown.
    #[error(transparent)]
    Undecided(#[from] DecideError),
}

/// Raises the cell to the current format level in one commit, unless a process blocks that. Safe to repeat.
///
/// An old process that starts at the same moment is not seen here. It is fenced like any other, and exits.
pub async fn finish(world: &World, view: &View, directory: &Directory, ignore: &[String]) -> Result<(), FinishError> {
    let decided = view.decide(|reader, txn| {
        let blockers = Status::read(reader, &directory.all())?.blockers(ignore);
        if !blockers.is_empty() {
            return Err(FinishError::Blocked(blockers));
        }
        Ok(store_format::mark::raise(reader, txn, world.wall())?)
    });
    if decided.await?.revision.is_some() {
        tracing::warn!(format = %Format::CURRENT, ?ignore, "the upgrade is finished; older releases are refused from now on");
    }
    Ok(())
}

/// The gRPC service.
pub fn service(
    world: &World,
    view: &Arc<View>,
    directory: &Arc<Directory>,
) -> UpgradeServiceServer<impl UpgradeService + use<>> {
    UpgradeServiceServer::new(Service {
        world: world.clone(),
        view: Arc::clone(view),
        directory: Arc::clone(directory),
    })
}

struct Service {
    world: World,
    view: Arc<View>,
    directory: Arc<Directory>,
}

#[tonic::async_trait]
impl UpgradeService for Service {
    async fn get_status(
        &self,
        request: Request<wire::GetStatusRequest>,
    ) -> Result<Response<wire::GetStatusResponse>, tonic::Status> {
        let ignore = request.into_inner().ignore;
        let read = self.view.read(|reader| Status::read(reader, &self.directory.all())).await;
        let status = read.map_err(rpc::Error::not_now)?.map_err(rpc::Error::no)?;
        if let Some(name) = status.first_unknown(&ignore) {
            return Err(
                rpc::Error::no(format!("there is no process {name}: `mainstay upgrade status` lists them")).into()
            );
        }
        Ok(Response::new(wire::GetStatusResponse {
            format: status.format.number(),
            newest_format: Format::CURRENT.number(),
            blockers: status.blockers(&ignore),
            next_step: status.next_step(),
            processes: status.processes.into_iter().map(process_to_wire).collect(),
        }))
    }

    async fn finish(
        &self,
        request: Request<wire::FinishRequest>,
    ) -> Result<Response<wire::FinishResponse>, tonic::Status> {
        let error = match finish(&self.world, &self.view, &self.directory, &request.into_inner().ignore).await {
            Ok(()) => return Ok(Response::new(wire::FinishResponse {})),
            Err(error @ (FinishError::Blocked(_) | FinishError::Unreadable(_))) => rpc::Error::no(error),
            Err(error @ FinishError::Undecided(DecideError::Unknown(_))) => rpc::Error::unknown(error),
            Err(error @ FinishError::Undecided(_)) => rpc::Error::not_now(error),
        };
        Err(error.into())
    }
}

fn process_to_wire((identity, process): (String, Process)) -> wire::Process {
    wire::Process {
        identity,
        connected: process.is_connected(),
        format: process.format.map_or(0, Format::number),
        enforced_format: process.enforced_format.map_or(0, Format::number),
        release: process.release,
    }
}
