//! The state of etcd's members, for rotating its CA.

use futures_util::FutureExt;
use tonic::Status;
use world::{BoxFuture, World};

use crate::cluster::Call;
use crate::open::cluster;
use crate::settings::Settings;
use crate::wire::pb::cluster_client::ClusterClient;
use crate::wire::pb::maintenance_client::MaintenanceClient;
use crate::wire::pb::{MemberListRequest, MemberListResponse, StatusRequest, StatusResponse, TxnRequest};
use crate::wire::{range, read};

/// A member that serves up-to-date reads, or a learner that has a leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberState {
    /// Whether it is the leader.
    pub is_leader: bool,
    /// The subjects (DER) of the CAs that it loaded at its start, as its handshake names them.
    pub trusted_subjects: Vec<Vec<u8>>,
}

/// The client URL of each member, as etcd lists them, sorted. The error is a human-readable message.
pub async fn member_urls(world: &World, settings: Settings) -> Result<Vec<String>, String> {
    let (etcd, _) = cluster(world, settings).map_err(|error| error.to_string())?;
    let list = |call: Call| -> BoxFuture<'static, Result<MemberListResponse, Status>> {
        let mut client = ClusterClient::new(call.connection.clone());
        async move { Ok(client.member_list(call.with(MemberListRequest {})?).await?.into_inner()) }.boxed()
    };
    let members = etcd.query(&list).await.map_err(|error| error.to_string())?.members;
    let urls: Option<Vec<String>> = members.into_iter().map(|member| member.client_urls.into_iter().next()).collect();
    let mut urls = urls.ok_or("an etcd member was added and has never started: start it, or remove it")?;
    urls.sort();
    Ok(urls)
}

/// The state of the member at `url`. `settings` must not be in use elsewhere. The error is a human-readable message.
pub async fn member_state(world: &World, settings: Settings, url: &str) -> Result<MemberState, String> {
    let tls = settings.tls.clone();
    let settings = Settings { endpoints: vec![url.to_owned()], ..settings };
    let (etcd, keys) = cluster(world, settings).map_err(|error| error.to_string())?;
    let status = |call: Call| -> BoxFuture<'static, Result<StatusResponse, Status>> {
        let mut client = MaintenanceClient::new(call.connection.clone());
        async move { Ok(client.status(call.with(StatusRequest {})?).await?.into_inner()) }.boxed()
    };
    let status = etcd.query(&status).await.map_err(|error| error.to_string())?;
    // A read completes only if the member has a leader and has caught up. A learner serves none.
    if !status.is_learner {
        let head = TxnRequest { success: vec![read(range(keys.head()))], ..TxnRequest::default() };
        etcd.read(head).await.map_err(|error| error.to_string())?;
    }
    Ok(MemberState {
        is_leader: status.header.is_some_and(|header| header.member_id == status.leader),
        trusted_subjects: tls.map(|tls| tls.requested_subjects()).unwrap_or_default(),
    })
}
