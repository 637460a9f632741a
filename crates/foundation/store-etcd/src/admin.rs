//! The calls of etcd's root user that change its membership and maintain its members.
//!
//! Each is sent once, to one member, on a connection of its own. After an error its outcome is unknown: the caller reads the members
//! again. Changes of the membership go to the leader, because a follower forwards a promotion without the caller's identity.
//! Out of scope: which change is safe. etcd promotes even a dead learner, and then loses its quorum.

use std::time::Duration;

use futures_util::FutureExt;
use tonic::{Response, Status};
use world::{BoxFuture, World};

use crate::cluster::{Call, txn};
use crate::connection::Connection;
use crate::keys::number;
use crate::open::EtcdStore;
use crate::probe::MemberReport;
use crate::wire::pb::alarm_request::AlarmAction;
use crate::wire::pb::cluster_client::ClusterClient;
use crate::wire::pb::kv_client::KvClient;
use crate::wire::pb::maintenance_client::MaintenanceClient;
use crate::wire::{self, pb};

/// Longer than etcd's own timeout for a proposal.
const CHANGE_WAIT_MAX: Duration = Duration::from_secs(10);
/// The timeout of a call that reads or rewrites a member's whole database.
const SCAN_WAIT_MAX: Duration = Duration::from_secs(1800);

/// A call has failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AdminError {
    /// One member has refused the call, or has not answered.
    #[error("etcd member {member}: {reason}")]
    Member {
        /// Its name or address.
        member: String,
        /// The cause.
        reason: String,
    },
    /// No member has served the call.
    #[error("{0}")]
    Unavailable(String),
    /// Another command holds the lock.
    #[error("etcd is busy with {0}: run this again when that has ended")]
    Busy(String),
    /// The lock was not renewed in time.
    #[error("another command has taken over the lock on etcd's members: run this again")]
    LockLost,
}

/// An alarm, during which etcd refuses writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Alarm {
    /// A member has reached its quota.
    NoSpace,
    /// The members' data differs.
    Corrupt,
}

/// The checksum of a member's history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DataHash {
    /// The checksum.
    pub hash: u32,
    /// The member's newest revision.
    pub revision: u64,
    /// The revision at which the history begins. Checksums are comparable only if it is equal.
    pub compacted: u64,
}

/// A client with the rights of etcd's root user.
#[derive(Clone)]
pub struct Admin {
    /// Its time and tasks.
    pub world: World,
    /// The store, opened as [`ROOT`](crate::users::ROOT).
    pub store: EtcdStore,
}

impl Admin {
    /// The current state of all members.
    pub async fn probe(&self) -> Vec<MemberReport> {
        Box::pin(self.store.probe_members(&self.world)).await
    }

    /// Makes clients [follow the voters](EtcdStore::discover). Idempotent; without effect during an alarm.
    pub async fn mark_managed(&self) -> Result<(), AdminError> {
        let success = vec![wire::put(self.store.reader.keys.managed(), bytes::Bytes::new())];
        self.write(pb::TxnRequest { success, ..pb::TxnRequest::default() }).await.map(drop)
    }

    /// Runs an idempotent transaction on any member. `None`: an alarm prevents it.
    pub(crate) async fn write(&self, request: pb::TxnRequest) -> Result<Option<pb::TxnResponse>, AdminError> {
        let send = |call: Call| txn(call, request.clone());
        match Box::pin(self.store.reader.etcd.query(&send)).await {
            Ok(response) => Ok(Some(response)),
            Err(error) if error.is_alarm() => Ok(None),
            Err(error) => Err(AdminError::Unavailable(error.to_string())),
        }
    }

    /// Adds a learner. etcd refuses a second one, and any until its voters have been connected for five seconds.
    pub async fn add_learner(&self, leader: &MemberReport, peer_url: &str) -> Result<(), AdminError> {
        let request = pb::MemberAddRequest { peer_urls: vec![peer_url.to_owned()], is_learner: true };
        let send = |to: Connection| async move { ClusterClient::new(to).member_add(request).await }.boxed();
        self.call(leader, CHANGE_WAIT_MAX, send).await.map(drop)
    }

    /// Gives the learner `id` a vote.
    pub async fn promote(&self, leader: &MemberReport, id: u64) -> Result<(), AdminError> {
        let request = pb::MemberPromoteRequest { id };
        let send = move |to: Connection| async move { ClusterClient::new(to).member_promote(request).await }.boxed();
        self.call(leader, CHANGE_WAIT_MAX, send).await.map(drop)
    }

    /// Removes the member `id` for good. Its process exits.
    pub async fn remove(&self, leader: &MemberReport, id: u64) -> Result<(), AdminError> {
        let request = pb::MemberRemoveRequest { id };
        let send = move |to: Connection| async move { ClusterClient::new(to).member_remove(request).await }.boxed();
        self.call(leader, CHANGE_WAIT_MAX, send).await.map(drop)
    }

    /// Makes the other members reach the member `id` at `peer_url`. Idempotent.
    pub async fn set_peer_url(&self, leader: &MemberReport, id: u64, peer_url: &str) -> Result<(), AdminError> {
        let request = pb::MemberUpdateRequest { id, peer_urls: vec![peer_url.to_owned()] };
        let send = move |to: Connection| async move { ClusterClient::new(to).member_update(request).await }.boxed();
        self.call(leader, CHANGE_WAIT_MAX, send).await.map(drop)
    }

    /// Makes the voter `target_id` the leader, without an election timeout.
    pub async fn transfer_leadership(&self, leader: &MemberReport, target_id: u64) -> Result<(), AdminError> {
        let request = pb::MoveLeaderRequest { target_id };
        let send = move |to: Connection| async move { MaintenanceClient::new(to).move_leader(request).await }.boxed();
        self.call(leader, CHANGE_WAIT_MAX, send).await.map(drop)
    }

    /// Compacts the history before `revision` on all members, and waits until `voter` has freed its pages.
    pub async fn compact(&self, voter: &MemberReport, revision: u64) -> Result<(), AdminError> {
        let request = pb::CompactionRequest { revision: revision.cast_signed(), physical: true };
        let send = move |to: Connection| async move { KvClient::new(to).compact(request).await }.boxed();
        match self.call(voter, SCAN_WAIT_MAX, send).await {
            Err(AdminError::Member { reason, .. }) if reason.ends_with("has been compacted") => Ok(()),
            compacted => compacted.map(drop),
        }
    }

    /// Rewrites the database of a voter, which serves nothing meanwhile. It continues if this call is abandoned.
    pub async fn defragment(&self, voter: &MemberReport) -> Result<(), AdminError> {
        let send = |to: Connection| {
            async move { MaintenanceClient::new(to).defragment(pb::DefragmentRequest {}).await }.boxed()
        };
        self.call(voter, SCAN_WAIT_MAX, send).await.map(drop)
    }

    /// Hashes a voter's history up to `revision`, or all of it. `None`: it lacks that revision.
    pub async fn hash(&self, voter: &MemberReport, revision: Option<u64>) -> Result<Option<DataHash>, AdminError> {
        let request = pb::HashKvRequest { revision: revision.unwrap_or(0).cast_signed() };
        let send = move |to: Connection| async move { MaintenanceClient::new(to).hash_kv(request).await }.boxed();
        match self.call(voter, SCAN_WAIT_MAX, send).await {
            Ok(response) => Ok(Some(DataHash {
                hash: response.hash,
                revision: response.header.map_or(0, |header| number(header.revision)),
                compacted: number(response.compact_revision),
            })),
            Err(AdminError::Member { reason, .. }) if reason.ends_with("future revision") => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Whether `alarm` is raised, also if its member has been removed since.
    pub async fn is_raised(&self, voter: &MemberReport, alarm: Alarm) -> Result<bool, AdminError> {
        Ok(!self.list_alarms(voter, alarm).await?.is_empty())
    }

    /// Clears `alarm` for all members, and no other alarm. Returns whether it was raised.
    pub async fn disarm(&self, voter: &MemberReport, alarm: Alarm) -> Result<bool, AdminError> {
        let raised = self.list_alarms(voter, alarm).await?;
        for one in &raised {
            let request =
                pb::AlarmRequest { action: AlarmAction::Deactivate.into(), member_id: one.member_id, alarm: one.alarm };
            self.send_alarm_request(voter, request).await?;
        }
        Ok(!raised.is_empty())
    }

    async fn list_alarms(&self, voter: &MemberReport, alarm: Alarm) -> Result<Vec<pb::AlarmMember>, AdminError> {
        let alarm = match alarm {
            Alarm::NoSpace => pb::AlarmType::Nospace,
            Alarm::Corrupt => pb::AlarmType::Corrupt,
        };
        let request = pb::AlarmRequest { action: AlarmAction::Get.into(), member_id: 0, alarm: alarm.into() };
        Ok(self.send_alarm_request(voter, request).await?.alarms)
    }

    async fn send_alarm_request(
        &self,
        voter: &MemberReport,
        request: pb::AlarmRequest,
    ) -> Result<pb::AlarmResponse, AdminError> {
        let send = move |to: Connection| async move { MaintenanceClient::new(to).alarm(request).await }.boxed();
        self.call(voter, CHANGE_WAIT_MAX, send).await
    }

    async fn call<T: Send>(
        &self,
        member: &MemberReport,
        wait_max: Duration,
        send: impl FnOnce(Connection) -> BoxFuture<'static, Result<Response<T>, Status>>,
    ) -> Result<T, AdminError> {
        let failed = |reason: &str| AdminError::Member {
            member: member.label().to_owned(),
            reason: reason.trim_start_matches("etcdserver: ").to_owned(),
        };
        let endpoint =
            self.store.reader.etcd.endpoint_at(&member.address).ok_or_else(|| failed("its URL is not usable"))?;
        let connected =
            self.world.timeout(CHANGE_WAIT_MAX, Box::pin(Connection::connect(&self.world, &endpoint))).await;
        let connection =
            connected.map_err(|_| failed("it accepts no connection"))?.map_err(|status| failed(status.message()))?;
        let answer = self.world.timeout(wait_max, send(connection.clone())).await;
        connection.abort();
        let answer = answer.map_err(|_| failed(&format!("no answer within {} s", wait_max.as_secs())))?;
        answer.map(Response::into_inner).map_err(|status| failed(status.message()))
    }
}
