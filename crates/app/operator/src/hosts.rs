//! The service behind `mainstay host`: the records of hosts, and their saved settings.
//!
//! Out of scope: the content of the settings, and the members that a host consists of.

pub(crate) mod registry;
#[cfg(test)]
pub(crate) mod tests;

use std::net::IpAddr;
use std::sync::Arc;

use members::host::{Host, HostState, UnknownState};
use names::Directory;
use pki::{Identity, Role};
use proto::join::v1 as wire;
use proto::join::v1::host_service_server::{HostService, HostServiceServer};
use tonic::{Request, Response, Status};

pub use registry::HostRegistry;
use registry::{Caller, HostError, Report};

/// Creates the service.
pub fn service(registry: HostRegistry, directory: &Arc<Directory>) -> HostServiceServer<impl HostService + use<>> {
    HostServiceServer::new(Service { registry, directory: Arc::clone(directory) })
}

struct Service {
    registry: HostRegistry,
    directory: Arc<Directory>,
}

impl From<HostError> for Status {
    fn from(error: HostError) -> Status {
        match error {
            HostError::NotFound(_) => Status::not_found(error.to_string()),
            HostError::NotOwn(_) => Status::permission_denied(error.to_string()),
            HostError::Removed(_) | HostError::TooLarge(_) | HostError::NameUsed { .. } => {
                Status::failed_precondition(error.to_string())
            }
            HostError::Vault(_)
            | HostError::Encoding(_)
            | HostError::Read(_)
            | HostError::Damaged(_)
            | HostError::Undecided(_) => rpc::Error::not_now(error).into(),
        }
    }
}

fn identify(peer: &Identity) -> Caller<'_> {
    if peer.role == Role::Operator { Caller::Operator } else { Caller::Node(&peer.name) }
}

fn parse_address(text: &str) -> Result<IpAddr, Status> {
    text.parse().map_err(|_| Status::invalid_argument(format!("{text:?} is not an IP address")))
}

fn parse_host(host: wire::Host) -> Result<Host, Status> {
    members::decide::check(Role::Agent, &host.name).map_err(|error| Status::invalid_argument(error.to_string()))?;
    let unless_empty = |text: String| Some(text).filter(|text| !text.is_empty());
    Ok(Host {
        name: host.name,
        address: unless_empty(host.address).as_deref().map(parse_address).transpose()?,
        control: unless_empty(host.control),
        node: unless_empty(host.node),
        state: host.state.parse().map_err(|error: UnknownState| Status::invalid_argument(error.to_string()))?,
        settings: None,
    })
}

impl Service {
    fn describe(&self, host: Host) -> wire::Host {
        let is_alive = |role: Role, name: Option<&str>| {
            let listing = name.and_then(|name| self.directory.get(role, name));
            host.state != HostState::Removed && listing.is_some_and(|listing| listing.status == names::Status::Alive)
        };
        wire::Host {
            is_control_alive: is_alive(Role::Control, host.control.as_deref()),
            is_node_alive: is_alive(Role::Agent, host.node.as_deref()),
            name: host.name,
            address: host.address.map(|address| address.to_string()).unwrap_or_default(),
            control: host.control.unwrap_or_default(),
            node: host.node.unwrap_or_default(),
            state: host.state.as_str().to_owned(),
        }
    }
}

#[async_trait::async_trait]
impl HostService for Service {
    async fn list_hosts(
        &self,
        _: Request<wire::ListHostsRequest>,
    ) -> Result<Response<wire::ListHostsResponse>, Status> {
        let hosts = self.registry.list().await?;
        let hosts = hosts.into_iter().map(|host| self.describe(host)).collect();
        Ok(Response::new(wire::ListHostsResponse { hosts, needs_upgrade: false }))
    }

    async fn get_host(
        &self,
        request: Request<wire::GetHostRequest>,
    ) -> Result<Response<wire::GetHostResponse>, Status> {
        let peer = rpc::peer_of(&request)?;
        let host = self.registry.get(identify(&peer), &request.get_ref().name).await?;
        Ok(Response::new(wire::GetHostResponse {
            settings: self.registry.decrypt_settings(&host)?.into(),
            is_saved_by_node: host.settings.as_ref().is_some_and(|saved| saved.is_from_node),
            host: Some(self.describe(host)),
        }))
    }

    async fn put_host(
        &self,
        request: Request<wire::PutHostRequest>,
    ) -> Result<Response<wire::PutHostResponse>, Status> {
        let params = request.into_inner();
        let host = parse_host(params.host.unwrap_or_default())?;
        self.registry.put(&host, params.settings.as_deref()).await?;
        Ok(Response::new(wire::PutHostResponse {}))
    }

    async fn report_host(
        &self,
        request: Request<wire::ReportHostRequest>,
    ) -> Result<Response<wire::ReportHostResponse>, Status> {
        let peer = rpc::peer_of(&request)?;
        let params = request.into_inner();
        let report = Report {
            name: &params.name,
            address: parse_address(&params.address)?,
            settings: params.settings.as_deref(),
        };
        self.registry.report(identify(&peer), &report).await?;
        Ok(Response::new(wire::ReportHostResponse {}))
    }

    async fn delete_host(
        &self,
        request: Request<wire::DeleteHostRequest>,
    ) -> Result<Response<wire::DeleteHostResponse>, Status> {
        self.registry.delete(&request.get_ref().name).await?;
        Ok(Response::new(wire::DeleteHostResponse {}))
    }
}
