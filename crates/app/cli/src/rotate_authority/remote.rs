//! The calls of a CA rotation, over RPC. Each reads the operator's certificate again, because the phases replace it.

use std::cell::RefCell;
use std::sync::Arc;
use std::time::Duration;

use daemon::home::Home;
use members::rotation::{AuthorityKind, Rotation};
use pki::{KeyHash, Role};
use proto::join::v1 as wire;
use proto::join::v1::members_service_client::MembersServiceClient;
use proto::join::v1::trust_service_client::TrustServiceClient;
use rpc::tls::TlsPeers;
use rpc::{Channel, Peers, Target};
use store::Record;
use telemetry::{Cx, Ring};
use world::World;

use super::etcd_members::{self, MemberRequest};
use super::phases::{Cell, Participant, Status};
use crate::client::Connection;

const ANSWER_WAIT_MAX: Duration = Duration::from_secs(15);

/// The running cell of a home.
pub(super) struct RemoteCell {
    world: World,
    home: Home,
    ring: Arc<Ring>,
    /// The request to an etcd member's host that was delivered last.
    delivered: RefCell<Option<MemberRequest>>,
    /// Distinguishes the requests of this run from those of an earlier one.
    run: u64,
}

fn unavailable(error: impl Into<anyhow::Error>) -> rpc::Error {
    rpc::Error::not_now(format!("{:#}", error.into()))
}

impl RemoteCell {
    pub(super) fn new(world: &World, home: &Home) -> RemoteCell {
        let (ring, run) = (Ring::new(world, "operator/admin"), u64::from_le_bytes(world.random()));
        RemoteCell { world: world.clone(), home: home.clone(), ring, delivered: RefCell::default(), run }
    }

    fn channel(&self, target: &Target, server_key: Option<KeyHash>) -> anyhow::Result<Channel> {
        let credentials = self.home.credentials(&self.world, Role::Operator, "admin")?;
        let pinned = server_key.map(|key| credentials.requiring_server_key(key));
        let own = self.home.identity(Role::Operator, "admin");
        let peers = TlsPeers::new(&self.world, own, pinned.as_ref().unwrap_or(&credentials))?;
        Ok(peers.channel(target, &Cx::root(&self.ring, None, self.world.now() + ANSWER_WAIT_MAX)))
    }

    async fn coordinator(&self) -> Result<MembersServiceClient<Channel>, rpc::Error> {
        let connection = Connection::open(&self.world, (&self.home).into()).map_err(unavailable)?;
        let channel = connection.coordinator().await.map_err(unavailable)?.channel(ANSWER_WAIT_MAX);
        Ok(MembersServiceClient::new(channel).max_decoding_message_size(64 << 20))
    }

    async fn send(&self, to: &Participant, request: wire::ApplyRotationRequest) -> Result<(), String> {
        let channel = self.channel(&to.target, to.member_key).map_err(|error| format!("{error:#}"))?;
        let answer = TrustServiceClient::new(channel).apply_rotation(request).await;
        let pending = answer.map_err(|status| rpc::Error::from(status).reason)?.into_inner().pending;
        // The text is from a node, which may be compromised.
        if pending.is_empty() { Ok(()) } else { Err(pending.chars().filter(|it| !it.is_control()).take(300).collect()) }
    }
}

fn participant(wire: wire::Participant) -> Result<Participant, String> {
    let member_key = Some(wire.key_hash).filter(|hash| !hash.is_empty()).map(|hash| hash.parse()).transpose()?;
    Ok(Participant {
        target: Target { role: wire.role.parse()?, name: wire.name, endpoint: wire.endpoint },
        member_key,
    })
}

impl Cell for RemoteCell {
    async fn status(&self, kind: AuthorityKind) -> Result<Status, rpc::Error> {
        let request = wire::GetRotationRequest { authority: kind.as_str().to_owned() };
        let answer = self.coordinator().await?.get_rotation(request).await?.into_inner();
        let recorded = (!answer.rotation.is_empty()).then(|| Rotation::decode(&answer.rotation));
        let participants: Result<_, _> = answer.participants.into_iter().map(participant).collect();
        Ok(Status {
            recorded: recorded.transpose().map_err(rpc::Error::no)?,
            is_inherited: answer.is_inherited,
            participants: participants.map_err(rpc::Error::no)?,
        })
    }

    async fn advance(&self, next: &Rotation, expected: u64) -> Result<u64, rpc::Error> {
        let request = wire::AdvanceRotationRequest { rotation: next.encode(), expected_step: expected };
        Ok(self.coordinator().await?.advance_rotation(request).await?.into_inner().revoked_tokens)
    }

    async fn apply(&self, to: &Participant, rotation: &Rotation, key: Option<&str>) -> Result<(), String> {
        let key = key.unwrap_or_default().to_owned();
        self.send(to, wire::ApplyRotationRequest { rotation: rotation.encode(), key, etcd_member: None }).await
    }

    async fn update_etcd(&self, rotation: &Rotation, participants: &[Participant]) -> Result<(), String> {
        let delivered = self.delivered.borrow().clone();
        let next = etcd_members::next_request(&self.world, &self.home, rotation, delivered.as_ref()).await?;
        let Some(next) = next else { return Ok(()) };
        if delivered.as_ref() != Some(&next)
            && let Some(host) = etcd_members::host_of(&next.url, participants).await
        {
            let id = next.url.bytes().fold(self.run ^ rotation.step, |id, byte| id.rotate_left(7) ^ u64::from(byte));
            let etcd_member = Some(wire::EtcdMemberRequest { url: next.url.clone(), restart: next.restart, id });
            let request = wire::ApplyRotationRequest { rotation: rotation.encode(), key: String::new(), etcd_member };
            self.send(host, request).await.map_err(|reason| format!("{}: {reason}", host.target))?;
            *self.delivered.borrow_mut() = Some(next.clone());
        }
        Err(next.to_string())
    }
}
