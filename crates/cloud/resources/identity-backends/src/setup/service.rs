//! The RPCs of `mainstay sso`, `mainstay ldap` and `mainstay service`.

use proto::operator::v1 as wire;
use proto::operator::v1::ldap_service_server::{LdapService, LdapServiceServer};
use proto::operator::v1::neighbour_service_server::NeighbourService;
use proto::operator::v1::sso_service_server::{SsoService, SsoServiceServer};
use tonic::service::Routes;
use tonic::{Request, Response, Status};

use super::{LdapSetup, NeighbourSetup, Setup, SsoSetup};

type Reply<T> = Result<Response<T>, Status>;

impl Setup {
    /// Adds both services to a process's routes.
    pub fn add_services(&self, routes: Routes) -> Routes {
        routes
            .add_service(SsoServiceServer::new(self.sso.clone()))
            .add_service(LdapServiceServer::new(self.ldap.clone()))
    }
}

fn reply<T>(result: Result<T, impl Into<rpc::Error>>) -> Reply<T> {
    result.map(Response::new).map_err(|error| Into::<rpc::Error>::into(error).into())
}

#[async_trait::async_trait]
impl SsoService for SsoSetup {
    async fn put_provider(&self, request: Request<wire::PutProviderRequest>) -> Reply<wire::PutProviderResponse> {
        reply(self.put(request.get_ref()).await)
    }

    async fn list_providers(&self, request: Request<wire::ListProvidersRequest>) -> Reply<wire::ListProvidersResponse> {
        reply(self.list(request.get_ref()).await)
    }

    async fn remove_provider(
        &self,
        request: Request<wire::RemoveProviderRequest>,
    ) -> Reply<wire::RemoveProviderResponse> {
        reply(self.remove(request.get_ref()).await)
    }

    async fn test_provider(&self, request: Request<wire::TestProviderRequest>) -> Reply<wire::TestProviderResponse> {
        reply(self.test(request.get_ref()).await)
    }
}

#[async_trait::async_trait]
impl LdapService for LdapSetup {
    async fn put_directory(&self, request: Request<wire::PutDirectoryRequest>) -> Reply<wire::PutDirectoryResponse> {
        reply(self.put(request.get_ref()).await)
    }

    async fn list_directories(
        &self,
        request: Request<wire::ListDirectoriesRequest>,
    ) -> Reply<wire::ListDirectoriesResponse> {
        reply(self.list(request.get_ref()).await)
    }

    async fn remove_directory(
        &self,
        request: Request<wire::RemoveDirectoryRequest>,
    ) -> Reply<wire::RemoveDirectoryResponse> {
        reply(self.remove(request.get_ref()).await)
    }

    async fn test_directory(&self, request: Request<wire::TestDirectoryRequest>) -> Reply<wire::TestDirectoryResponse> {
        reply(self.test(request.get_ref()).await)
    }

    async fn sync_directory(&self, request: Request<wire::SyncDirectoryRequest>) -> Reply<wire::SyncDirectoryResponse> {
        reply(self.sync(request.get_ref()).await)
    }
}

#[async_trait::async_trait]
impl NeighbourService for NeighbourSetup {
    async fn put_neighbour(&self, request: Request<wire::PutNeighbourRequest>) -> Reply<wire::PutNeighbourResponse> {
        reply(self.put(request.get_ref()).await)
    }

    async fn list_neighbours(&self, _: Request<wire::ListNeighboursRequest>) -> Reply<wire::ListNeighboursResponse> {
        reply(self.list().await)
    }

    async fn remove_neighbour(
        &self,
        request: Request<wire::RemoveNeighbourRequest>,
    ) -> Reply<wire::RemoveNeighbourResponse> {
        reply(self.remove(request.get_ref()).await)
    }
}
