//! Serves unauthenticated peers with a join token, members that renew a certificate, and operators managing both.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use members::renewal::{Rejoin, Renewal, Selection};
use members::rotation::{AuthorityKind, Phase, Rotation};
use members::{
    ApprovalRequest, Error, GrantedCertificate, Invite, Join, JoinToken, Member, MemberRegistry, Refusal, Removal,
};
use names::Directory;
use operator::token_keys::TokenKeys;
use pki::{CertificateRequest, Identity, KeyHash, LEAF_VALID, Role};
use proto::join::v1 as wire;
use proto::join::v1::join_service_server::{JoinService, JoinServiceServer};
use proto::join::v1::members_service_server::{MembersService, MembersServiceServer};
use proto::release::Format;
use rpc::tls::{Credentials, Listener, PresentedCertificate};
use rpc::{Server, Target, UnauthenticatedPeer, peer_of};
use store::{CompleteView, Reader, Record};
use telemetry::Ring;
use telemetry::metrics::Metrics;
use tonic::service::Routes;
use tonic::{Request, Response, Status};
use world::World;

use super::{holdings, host_check, rotation, unjoined};
use crate::home::{EtcdUser, Home};
use crate::process::certificates::Certificates;
use crate::process::{etcd_users, etcd_voters, renew};

/// The limit on concurrent unauthenticated calls; each costs a signature and a commit.
const UNAUTHENTICATED_CALLS_MAX: usize = 16;

/// The join and members services. Clones share state.
#[derive(Clone)]
pub struct JoinServer(Arc<Inner>);

struct Inner {
    world: World,
    home: Home,
    desk: MemberRegistry,
    view: CompleteView,
    directory: Arc<Directory>,
    /// The RPC address at which this process serves members.
    own: Target,
    token_keys: TokenKeys,
    settings: Arc<config::Settings>,
}

fn rejected(error: impl std::fmt::Display) -> Status {
    Status::failed_precondition(error.to_string())
}

fn status(error: Error) -> Status {
    match error {
        Error::Refused(refusal) => rejected(refusal),
        Error::Read(_) | Error::Damaged(_) | Error::Undecided(_) => rpc::Error::not_now(error).into(),
    }
}

fn failed(error: impl Into<anyhow::Error>) -> Status {
    rpc::Error::not_now(format!("{:#}", error.into())).into()
}

impl JoinServer {
    /// Creates the services for the process `own` of `home`.
    pub fn new(
        world: &World,
        home: &Home,
        view: &CompleteView,
        directory: &Arc<Directory>,
        own: &Target,
        token_keys: TokenKeys,
        settings: &Arc<config::Settings>,
    ) -> JoinServer {
        let desk = MemberRegistry::new(world, view);
        let view = view.clone();
        let (world, home, directory, own) = (world.clone(), home.clone(), Arc::clone(directory), own.clone());
        JoinServer(Arc::new(Inner {
            world,
            home,
            desk,
            view,
            directory,
            own,
            token_keys,
            settings: Arc::clone(settings),
        }))
    }

    /// The gRPC service for members and operators.
    pub fn service(&self) -> MembersServiceServer<JoinServer> {
        MembersServiceServer::new(self.clone())
    }

    /// Replaces the certificate that a member at `address` has presented, if the rules permit it.
    pub(super) async fn rejoin(
        &self,
        presented: &PresentedCertificate,
        address: String,
        certificate_request: &str,
    ) -> Result<wire::RejoinResponse, Status> {
        let Identity { role, name, .. } = &presented.identity;
        // A retired CA may have certified any name, and it is logged.
        members::decide::check(*role, name).map_err(rejected)?;
        if *role == Role::Control {
            // Its certificate would give access to the CA key.
            return Err(rejected("a control host cannot rejoin: run mainstay join there, with a new token"));
        }
        let request = CertificateRequest::read(certificate_request)
            .map_err(|error| Status::invalid_argument(error.to_string()))?;
        // A request can be replayed. Only the handshake proves that the caller has the key now.
        if request.key_hash() != presented.key {
            return Err(Status::invalid_argument("the request is for another key than the presented certificate"));
        }
        let rotations = self.0.completed_rotations().await?;
        let authority = self.0.authority()?;
        let identity = self.0.identity(*role, name);
        let rejoin = Rejoin {
            renewal: Renewal {
                member: identity.to_string(),
                key: presented.key,
                certificate: self.0.describe_grant(&authority)?,
            },
            request: ApprovalRequest {
                address,
                certificate_expires: presented.validity.end,
                missed_rotation: !presented.is_trusted,
                approved: None,
            },
            is_connected: self.0.directory.get(*role, name).is_some_and(|it| it.status == names::Status::Alive),
        };
        self.0.desk.rejoin(&rejoin).await.map_err(status)?;
        tracing::info!(process = %identity, from = rejoin.request.address, "a member has rejoined the cell");
        Ok(wire::RejoinResponse {
            certificates: Some(self.0.certify(&authority, &identity, &request)?),
            authority: authority.certificate_pem.clone(),
            quorum_authority: self.0.quorum_authority(*role)?,
            rotations: rotations.iter().map(Record::encode).collect(),
        })
    }
}

/// The certificate of the name that hosts join at. It is renewed while the process runs.
pub(super) fn load_credentials(world: &World, home: &Home, certificates: &Certificates) -> anyhow::Result<Credentials> {
    let credentials = Credentials::new(&home.join_certificate(world)?, &home.read_pki("authority.crt")?)?;
    let issue = {
        let world = world.clone();
        let home = home.clone();
        move || home.join_certificate(&world)
    };
    renew::start_renewal(world, "joining".to_owned(), &credentials, issue.clone());
    let rotated = credentials.clone();
    certificates.on_change(move || Ok(rotated.replace(&issue()?).map(drop)?));
    Ok(credentials)
}

/// Serves unauthenticated peers at `listen`, a dedicated port.
pub async fn start(
    world: &World,
    home: &Home,
    listen: SocketAddr,
    join_server: &JoinServer,
    (ring, metrics): (&Arc<Ring>, &Metrics),
    settings: &Arc<config::Settings>,
    certificates: &Certificates,
) -> anyhow::Result<SocketAddr> {
    if !home.holds_authority() {
        anyhow::bail!(
            "only a control host that holds the authority's key can let others join: leave --join-listen out"
        );
    }
    let credentials = load_credentials(world, home, certificates)?;
    let routes = Routes::new(JoinServiceServer::new(join_server.clone())).prepare();
    let server = Server::new(ring, metrics, rpc::Limits { calls: UNAUTHENTICATED_CALLS_MAX }, routes);
    let refusing = server.clone();
    settings.follow(world, move |settings| refusing.require_format(settings.format()));
    let listener = Listener::bind(listen).await.context("cannot listen for join requests")?;
    let address = listener.address();
    listener.serve_unauthenticated(world, server, &credentials)?;
    Ok(address)
}

impl Inner {
    fn authority(&self) -> Result<pki::Authority, Status> {
        if !self.home.holds_authority() {
            return Err(rpc::Error::not_now("this process does not hold the authority's key").into());
        }
        self.home.authority().map_err(failed)
    }

    /// The rotations that this home has completed. Fails during one: the holder of a stolen key is still accepted then,
    /// and must not obtain the new key or a membership.
    async fn completed_rotations(&self) -> Result<Vec<Rotation>, Status> {
        self.desk.require_no_rotation().await.map_err(status)?;
        let mut completed = Vec::new();
        for kind in AuthorityKind::ALL {
            match self.home.rotation(kind).map_err(failed)? {
                // The record may be from before a restore.
                Some(rotation) if rotation.phase < Phase::Retire => {
                    return Err(rejected(Refusal::Rotating(kind)));
                }
                applied => completed.extend(applied),
            }
        }
        Ok(completed)
    }

    /// The etcd CA certificate, for a role that uses a store on etcd; otherwise empty.
    fn quorum_authority(&self, role: Role) -> Result<String, Status> {
        if self.home.cell.store.is_embedded() || !etcd_users::is_used_by(role) {
            return Ok(String::new());
        }
        Ok(self.home.quorum_authority(&self.world).map_err(failed)?.certificate_pem)
    }

    /// The etcd client certificate of such a role, for the key in `request`. A control host issues its own.
    fn quorum_certificate(&self, role: Role, format: Format, request: &CertificateRequest) -> Result<String, Status> {
        if self.home.cell.store.is_embedded() || !etcd_users::is_used_by(role) || role == Role::Control {
            return Ok(String::new());
        }
        let authority = self.home.quorum_authority(&self.world).map_err(failed)?;
        authority.certify_named(&self.world, &EtcdUser { role, format }.to_string(), request).map_err(failed)
    }

    /// The record of a certificate that `authority` issues now.
    fn describe_grant(&self, authority: &pki::Authority) -> Result<GrantedCertificate, Status> {
        Ok(GrantedCertificate {
            expires: self.world.time().latest() + LEAF_VALID,
            authority: pki::fingerprint(&authority.certificate_pem).map_err(failed)?,
        })
    }

    /// Issues all certificates of a member.
    fn certify(
        &self,
        authority: &pki::Authority,
        identity: &Identity,
        request: &CertificateRequest,
    ) -> Result<wire::RenewResponse, Status> {
        Ok(wire::RenewResponse {
            certificate: authority.certify(&self.world, identity, request, LEAF_VALID).map_err(failed)?,
            quorum_certificate: self.quorum_certificate(identity.role, Format::V2, request)?,
            format_3_quorum_certificate: self.quorum_certificate(identity.role, Format::V3, request)?,
        })
    }

    fn identity(&self, role: Role, name: &str) -> Identity {
        self.home.identity(role, name)
    }

    /// Whether a process with that role and name is, or may be, running.
    fn is_running(&self, role: Role, name: &str) -> bool {
        let is_listed = self.directory.get(role, name).is_some_and(|listing| {
            let responds = matches!(listing.status, names::Status::Alive | names::Status::Suspected { .. });
            // A dead host stays listed as unreachable after its removal.
            responds || (!listing.status.is_final() && self.view.peek(|reader| unjoined::is_known(reader, role, name)))
        });
        is_listed || (role, name) == (self.own.role, self.own.name.as_str())
    }

    /// Liveness instances that others may reach.
    fn liveness(&self) -> Vec<String> {
        let listed = self.directory.of(Role::Liveness);
        let live = listed.iter().filter(|listing| !listing.status.is_final()).filter_map(|listing| listing.target());
        let noted = self.home.bootstrap().unwrap_or_default().liveness;
        let mut all: Vec<String> = live.map(|target| target.endpoint).chain(noted).collect();
        all.sort();
        all.dedup();
        all
    }
}

#[async_trait::async_trait]
impl JoinService for JoinServer {
    async fn check_host(
        &self,
        request: Request<wire::CheckHostRequest>,
    ) -> Result<Response<wire::CheckHostResponse>, Status> {
        let params = request.into_inner();
        let join = Join {
            token: members::TokenHash::of(&params.secret),
            role: params.role.parse().map_err(Status::invalid_argument)?,
            name: params.name.clone(),
            // A host without a key is checked with one that no member has.
            key: KeyHash(params.key_hash.as_ref().try_into().unwrap_or_default()),
            certificate: self.0.describe_grant(&self.0.authority()?)?,
        };
        let is_running = self.0.is_running(join.role, &join.name);
        let mut checked = self.0.desk.check_join(&join, is_running).await;
        let is_key_removed = checked == Err(Refusal::KeyRemoved.into());
        if is_key_removed {
            // The host discards that key only if the token admits a new one.
            checked = self.0.desk.check_join(&Join { key: KeyHash([0; 32]), ..join }, is_running).await;
        }
        checked.map_err(status)?;
        let unreachable_ports = host_check::check(&self.0.world, &self.0.view, &params).await?;
        Ok(Response::new(wire::CheckHostResponse {
            now_us: self.0.world.wall().as_micros(),
            is_key_removed,
            unreachable_ports,
            mtu: self.0.settings.get(&config::keys::UNDERLAY_MTU),
            is_encrypted: self.0.settings.get(&config::keys::NETWORK_ENCRYPTION) != "off",
            padding: params.padding,
        }))
    }

    async fn join(&self, request: Request<wire::JoinRequest>) -> Result<Response<wire::JoinResponse>, Status> {
        let from =
            request.extensions().get::<UnauthenticatedPeer>().map_or_else(String::new, |peer| peer.0.to_string());
        let params = request.into_inner();
        let role: Role = params.role.parse().map_err(Status::invalid_argument)?;
        // Validate first: this unauthenticated input is logged below.
        members::decide::check(role, &params.name).map_err(rejected)?;
        let certificate_request = CertificateRequest::read(&params.certificate_request);
        let certificate_request = certificate_request.map_err(|error| Status::invalid_argument(error.to_string()))?;
        let rotations = self.0.completed_rotations().await?;
        let authority = self.0.authority()?;
        let token = members::TokenHash::of(&params.secret);
        let join = Join {
            token,
            role,
            name: params.name,
            key: certificate_request.key_hash(),
            certificate: self.0.describe_grant(&authority)?,
        };
        let present = self.0.is_running(role, &join.name);
        let member = self.0.desk.join(&join, present).await.map_err(|error| {
            tracing::warn!(%from, role = %join.role, name = join.name, token = token.id(), %error, "a join was refused");
            status(error)
        })?;
        let identity = self.0.identity(member.role, &member.name);
        let issued = authority.certify(&self.0.world, &identity, &certificate_request, LEAF_VALID);
        tracing::info!(%from, process = %identity, token = token.id(), key = %member.key, "a process has joined the cell");
        let cell = &self.0.home.cell;
        Ok(Response::new(wire::JoinResponse {
            certificate: issued.map_err(failed)?,
            authority: authority.certificate_pem.clone(),
            cell: cell.name.clone(),
            liveness: self.0.liveness(),
            tag: cell.tag.clone(),
            driver: cell.driver.as_str().to_owned(),
            store: etcd_voters::read_location(&self.0.home).to_string(),
            quorum_authority: self.0.quorum_authority(member.role)?,
            quorum_certificate: self.0.quorum_certificate(member.role, Format::V2, &certificate_request)?,
            server: format!("{}/{}", self.0.own.role, self.0.own.name),
            endpoint: self.0.own.endpoint.clone(),
            now_us: self.0.world.wall().as_micros(),
            rotations: rotations.iter().map(Record::encode).collect(),
        }))
    }
}

#[async_trait::async_trait]
impl MembersService for JoinServer {
    async fn renew(&self, request: Request<wire::RenewRequest>) -> Result<Response<wire::RenewResponse>, Status> {
        let peer = peer_of(&request)?;
        let read = CertificateRequest::read(&request.into_inner().certificate_request);
        let read = read.map_err(|error| Status::invalid_argument(error.to_string()))?;
        let authority = self.0.authority()?;
        let identity = self.0.identity(peer.role, &peer.name);
        let renewal = Renewal {
            member: identity.to_string(),
            key: read.key_hash(),
            certificate: self.0.describe_grant(&authority)?,
        };
        self.0.desk.renew(&renewal).await.map_err(status)?;
        let certificates = self.0.certify(&authority, &identity, &read)?;
        // A store that is full, or that this role may not write, must not let certificates expire.
        if let Err(error) = self.0.desk.record_renewal(&renewal).await {
            tracing::warn!(process = %identity, %error, "the expiry of a member's certificate was not recorded");
        }
        tracing::info!(process = %identity, "a member's certificate was renewed");
        Ok(Response::new(certificates))
    }

    async fn approve_members(
        &self,
        request: Request<wire::ApproveMembersRequest>,
    ) -> Result<Response<wire::ApproveMembersResponse>, Status> {
        let params = request.into_inner();
        let selection = if params.all { Selection::All } else { Selection::Named(params.names) };
        let members = self.0.desk.approve(&selection).await.map_err(status)?;
        Ok(Response::new(wire::ApproveMembersResponse { members }))
    }

    async fn fetch_keys(
        &self,
        request: Request<wire::FetchKeysRequest>,
    ) -> Result<Response<wire::FetchKeysResponse>, Status> {
        let peer = peer_of(&request)?;
        let authority = self.0.authority()?;
        let secrets_keys = self.0.home.export_secrets_keys().map_err(failed)?;
        let admin_password = self.0.home.admin_password().map_err(failed)?;
        let quorum_key = match self.0.home.cell.store.is_embedded() {
            true => String::new(),
            false => self.0.home.quorum_authority(&self.0.world).map_err(failed)?.key_pem,
        };
        // After the keys were read, so that none is from a rotation that has just begun.
        self.0.completed_rotations().await?;
        tracing::warn!(process = %peer, "the CA key was sent to a control host");
        Ok(Response::new(wire::FetchKeysResponse {
            authority_key: authority.key_pem,
            admin_password,
            quorum_key,
            secrets_keys,
        }))
    }

    async fn create_token(
        &self,
        request: Request<wire::CreateTokenRequest>,
    ) -> Result<Response<wire::CreateTokenResponse>, Status> {
        let by = rpc::author_of(&request)?;
        let params = request.into_inner();
        let role: Role = params.role.parse().map_err(Status::invalid_argument)?;
        let name = Some(params.name).filter(|name| !name.is_empty());
        self.0.completed_rotations().await?;
        let authority = self.0.home.read_pki("authority.crt").map_err(failed)?;
        let cell = (self.0.home.cell.name.as_str(), pki::fingerprint(&authority).map_err(failed)?);
        let span = Duration::from_secs(params.ttl_secs);
        let created = self.0.desk.create_token(cell, (role, name), span, &by).await;
        let (invite, token): (Invite, JoinToken) = created.map_err(status)?;
        tracing::info!(token = token.hash.id(), %role, name = token.name, by, "a join token was created");
        Ok(Response::new(wire::CreateTokenResponse {
            token: invite.to_string(),
            id: token.hash.id(),
            expires_us: token.expires.as_micros(),
        }))
    }

    async fn list_tokens(
        &self,
        _: Request<wire::ListTokensRequest>,
    ) -> Result<Response<wire::ListTokensResponse>, Status> {
        let tokens = self.0.desk.tokens().await.map_err(status)?;
        let token = |token: JoinToken| wire::Token {
            id: token.hash.id(),
            used_by: token.used.map(|used| Member::id_of(token.role, &used.name)).unwrap_or_default(),
            role: token.role.to_string(),
            name: token.name.unwrap_or_default(),
            created_by: token.created_by,
            created_us: token.created.as_micros(),
            expires_us: token.expires.as_micros(),
        };
        Ok(Response::new(wire::ListTokensResponse { tokens: tokens.into_iter().map(token).collect() }))
    }

    async fn revoke_token(
        &self,
        request: Request<wire::RevokeTokenRequest>,
    ) -> Result<Response<wire::RevokeTokenResponse>, Status> {
        let hash = self.0.desk.revoke_token(&request.into_inner().id).await.map_err(status)?;
        tracing::info!(token = hash.id(), "a join token was revoked");
        Ok(Response::new(wire::RevokeTokenResponse { id: hash.id() }))
    }

    async fn list_members(
        &self,
        _: Request<wire::ListMembersRequest>,
    ) -> Result<Response<wire::ListMembersResponse>, Status> {
        let (members, removed) = self.0.desk.members().await.map_err(status)?;
        let member = |(role, name, key, joined_us, removed_us): (Role, String, KeyHash, u64, u64)| wire::Member {
            role: role.to_string(),
            name,
            key_hash: key.to_string(),
            joined_us,
            removed_us,
        };
        let live = members.into_iter().map(|one| (one.role, one.name, one.key, one.joined.as_micros(), 0));
        let gone = removed.into_iter().map(|one| (one.role, one.name, one.key, 0, one.removed.as_micros()));
        Ok(Response::new(wire::ListMembersResponse { members: live.chain(gone).map(member).collect() }))
    }

    async fn remove_member(
        &self,
        request: Request<wire::RemoveMemberRequest>,
    ) -> Result<Response<wire::RemoveMemberResponse>, Status> {
        let by = rpc::author_of(&request)?;
        let params = request.into_inner();
        let role: Role = params.role.parse().map_err(Status::invalid_argument)?;
        let removal = Removal { role, name: params.name, by, force: params.force };
        let process = self.0.identity(role, &removal.name).to_string();
        let holdings = |reader: &Reader<'_>| match role == Role::Agent {
            true => holdings::of_node(reader, &removal.name),
            false => holdings::of_image_service(reader, &self.0.directory, &process),
        };
        let key = match self.0.desk.remove(&removal, holdings).await {
            Err(Error::Refused(Refusal::NoMember(_)))
                if self.0.view.peek(|it| unjoined::is_known(it, role, &removal.name)) =>
            {
                unjoined::check(&self.0.directory, &removal, &self.0.view.peek(holdings))?;
                // The record is removed last, so that the command can be repeated after a crash.
                self.0.token_keys.forget(&process).await?;
                images::holders::forget(&self.0.view, &process).await.map_err(rpc::Error::not_now)?;
                unjoined::forget(&self.0.view, &removal).await.map_err(rpc::Error::not_now)?;
                tracing::warn!(%role, name = removal.name, by = removal.by, "a process that never joined was removed");
                return Ok(Response::new(wire::RemoveMemberResponse::default()));
            }
            removed => removed.map_err(status)?,
        };
        // A crash in between leaves the member's tokens valid, and a node that audits miss. Repeating the command
        // reaches this point again.
        self.0.token_keys.forget(&process).await?;
        images::holders::forget(&self.0.view, &process).await.map_err(rpc::Error::not_now)?;
        if role == Role::Agent {
            nodes::retire(&self.0.view, &removal.name).await.map_err(rpc::Error::not_now)?;
        }
        tracing::warn!(%role, name = removal.name, %key, by = removal.by, "a member was removed");
        Ok(Response::new(wire::RemoveMemberResponse { key_hash: key.to_string() }))
    }

    async fn get_rotation(
        &self,
        request: Request<wire::GetRotationRequest>,
    ) -> Result<Response<wire::GetRotationResponse>, Status> {
        let kind = request.into_inner().authority.parse().map_err(Status::invalid_argument)?;
        let read = self.0.view.read(|reader| rotation::status(reader, &self.0.directory, kind)).await;
        Ok(Response::new(read.map_err(rpc::Error::not_now)??))
    }

    async fn advance_rotation(
        &self,
        request: Request<wire::AdvanceRotationRequest>,
    ) -> Result<Response<wire::AdvanceRotationResponse>, Status> {
        let params = request.into_inner();
        let next = Rotation::decode(&params.rotation).map_err(|error| Status::invalid_argument(error.to_string()))?;
        let revoked_tokens = self.0.desk.advance_rotation(&next, params.expected_step).await.map_err(status)?;
        tracing::warn!(ca = next.kind.as_str(), phase = next.phase.as_str(), "a CA rotation has entered a phase");
        Ok(Response::new(wire::AdvanceRotationResponse { revoked_tokens }))
    }
}
