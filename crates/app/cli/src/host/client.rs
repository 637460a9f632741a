//! Calls the cell about hosts: as the operator on a control host, and otherwise as the host's node.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context, anyhow};
use bytes::Bytes;
use daemon::home::Home;
use daemon::process::membership;
use members::Invite;
use pki::Role;
use proto::join::v1 as wire;
use proto::join::v1::host_service_client::HostServiceClient;
use proto::join::v1::members_service_client::MembersServiceClient;
use rpc::tls::TlsPeers;
use rpc::{Channel, Peers, Target};
use telemetry::{Cx, Ring};
use tonic::{Code, Response, Status};
use world::os::OsHost;

use super::local::LocalHost;
use crate::join::is_rejection;

const CALL_TIMEOUT: Duration = Duration::from_secs(10);
/// Covers an election in etcd, or the restart of a control process.
const RETRY_TIMEOUT: Duration = Duration::from_secs(30);

/// The cell has answered, and will not carry the request out.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct Rejection(pub String);

/// A blocking client that tries every known control host. All its calls are safe to repeat.
pub struct HostClient<'a> {
    home: &'a Home,
}

impl HostClient<'_> {
    pub fn new(home: &Home) -> HostClient<'_> {
        HostClient { home }
    }

    /// Makes the call `send`, until a control host answers it.
    pub fn call<T>(&self, send: impl AsyncFn(Channel) -> Result<Response<T>, Status>) -> anyhow::Result<T> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        steps::wait_for("a control host", RETRY_TIMEOUT, || {
            // This host first: another one may be the dead host that the command is about.
            let known =
                self.home.processes().unwrap_or_default().into_iter().chain(membership::bootstrap(self.home, &[])?);
            let endpoints = known.map(|it| it.endpoint).collect();
            runtime.block_on(self.try_each(Role::Coordinator, endpoints, &send))
        })
    }

    /// Makes the call `send`, until one of these agents accepts it.
    pub fn call_agents<T>(
        &self,
        agents: &[SocketAddr],
        send: impl AsyncFn(Channel) -> Result<Response<T>, Status>,
    ) -> anyhow::Result<T> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        // Another one may accept what one refuses.
        let send = async |channel| send(channel).await.map_err(|status| Status::unavailable(status.message()));
        steps::wait_for("the agent of a control host", RETRY_TIMEOUT, || {
            runtime.block_on(self.try_each(Role::Agent, agents.iter().map(ToString::to_string).collect(), &send))
        })
    }

    async fn try_each<T>(
        &self,
        role: Role,
        endpoints: Vec<String>,
        send: &impl AsyncFn(Channel) -> Result<Response<T>, Status>,
    ) -> anyhow::Result<Result<T, String>> {
        let world = OsHost::world(tokio::runtime::Handle::current(), &self.home.path("run"));
        let own = match self.home.cell.joined.as_ref().filter(|_| !self.home.holds_authority()) {
            Some(node) => self.home.identity(Role::Agent, &node.name),
            None => self.home.identity(Role::Operator, "admin"),
        };
        let credentials = self.home.credentials(&world, own.role, &own.name)?;
        let ring = Ring::new(&world, own.to_string());
        let peers = TlsPeers::new(&world, own, &credentials)?;
        let mut failure = "none runs here; see `systemctl status mainstay-control`".to_owned();
        for endpoint in endpoints {
            let target = Target { role, name: String::new(), endpoint };
            match send(peers.channel(&target, &Cx::root(&ring, None, world.now() + CALL_TIMEOUT))).await {
                Ok(response) => return Ok(Ok(response.into_inner())),
                Err(status) if is_rejection(&status) || status.code() == Code::NotFound => {
                    return Err(anyhow!(Rejection(status.message().to_owned())));
                }
                Err(status) => failure = format!("{}: {}", target.endpoint, rpc::Error::from(status).reason),
            }
        }
        Ok(Err(failure))
    }

    pub fn list(&self) -> anyhow::Result<Vec<wire::Host>> {
        let listed =
            self.call(async |channel| HostServiceClient::new(channel).list_hosts(wire::ListHostsRequest {}).await)?;
        Ok(listed.hosts)
    }

    pub fn get(&self, name: &str) -> anyhow::Result<wire::GetHostResponse> {
        self.call(async |channel| {
            HostServiceClient::new(channel).get_host(wire::GetHostRequest { name: name.to_owned() }).await
        })
    }

    pub fn put(&self, host: wire::Host, settings: Option<Bytes>) -> anyhow::Result<()> {
        let request = wire::PutHostRequest { host: Some(host), settings };
        self.call(async |channel| HostServiceClient::new(channel).put_host(request.clone()).await).map(drop)
    }

    pub fn report(&self, host: &LocalHost, settings: Option<Bytes>) -> anyhow::Result<()> {
        let request = wire::ReportHostRequest { name: host.name.clone(), address: host.address.to_string(), settings };
        self.call(async |channel| HostServiceClient::new(channel).report_host(request.clone()).await).map(drop)
    }

    pub fn delete(&self, name: &str) -> anyhow::Result<()> {
        let request = wire::DeleteHostRequest { name: name.to_owned() };
        self.call(async |channel| HostServiceClient::new(channel).delete_host(request.clone()).await).map(drop)
    }

    pub fn create_token(&self, role: Role, name: &str, ttl: Duration) -> anyhow::Result<Invite> {
        let request =
            wire::CreateTokenRequest { role: role.to_string(), name: name.to_owned(), ttl_secs: ttl.as_secs() };
        let created =
            self.call(async |channel| MembersServiceClient::new(channel).create_token(request.clone()).await)?;
        created.token.parse().context("the cell has returned an invalid token")
    }

    /// Whether the process has joined with a token, and was not removed.
    pub fn is_member(&self, role: Role, name: &str) -> anyhow::Result<bool> {
        let listed = self
            .call(async |channel| MembersServiceClient::new(channel).list_members(wire::ListMembersRequest {}).await)?;
        Ok(listed
            .members
            .iter()
            .any(|member| member.removed_us == 0 && member.role == role.as_str() && member.name == name))
    }

    /// Removes a process unless the cell no longer knows it, and revokes the tokens with which it could return.
    pub fn remove_process(&self, role: Role, name: &str, force: bool) -> anyhow::Result<()> {
        let listed = self
            .call(async |channel| MembersServiceClient::new(channel).list_tokens(wire::ListTokensRequest {}).await)?;
        for token in listed.tokens.into_iter().filter(|token| token.role == role.as_str() && token.name == name) {
            let request = wire::RevokeTokenRequest { id: token.id };
            self.call(async |channel| MembersServiceClient::new(channel).revoke_token(request.clone()).await)?;
        }
        let request = wire::RemoveMemberRequest { role: role.to_string(), name: name.to_owned(), force };
        let unknown = members::Refusal::NoMember(members::Member::id_of(role, name)).to_string();
        match self.call(async |channel| MembersServiceClient::new(channel).remove_member(request.clone()).await) {
            Err(error) if error.downcast_ref::<Rejection>().is_some_and(|refused| refused.0 == unknown) => Ok(()),
            removed => removed.map(drop),
        }
    }
}
