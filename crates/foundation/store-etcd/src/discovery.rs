//! Finds the current voters of an etcd whose members Mainstay manages.
//!
//! Only a member that completes a linearizable read is believed, so a removed or partitioned one cannot mislead a client. An etcd
//! that was never [marked as managed](crate::admin::Admin::mark_managed) is not followed: its endpoints may be proxies.

use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::select_ok;
use tonic::Status;
use world::{BoxFuture, World};

use crate::cluster::{Call, txn};
use crate::connection::Connection;
use crate::open::EtcdStore;
use crate::wire::pb::cluster_client::ClusterClient;
use crate::wire::{self, pb};

/// Other addresses are asked if the endpoints have not answered within this time.
const HEAD_START: Duration = Duration::from_millis(300);
/// Longer than an election, and shorter than the timeout of a call, which would abort the store's connection.
const SEARCH_WAIT_MAX: Duration = Duration::from_secs(2);

/// The members of a managed etcd that have started.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Membership {
    /// Distinguishes it from an earlier etcd of the same cell, whose certificates are equally valid.
    pub cluster_id: u64,
    /// The client URLs of the voters, sorted; at least one.
    pub voters: Vec<String>,
    /// The client URLs of the learners, sorted.
    pub learners: Vec<String>,
}

impl EtcdStore {
    /// Asks the endpoints for the members, and then `others`, of which only members of `cluster_id` count. `None`: etcd is not
    /// managed, or no member with a quorum has answered.
    pub async fn discover(&self, world: &World, others: &[String], cluster_id: u64) -> Option<Membership> {
        let etcd = &self.reader.etcd;
        let ask = |call: Call| read_membership(call, self.reader.keys.managed());
        let ask = &ask;
        let mut searches = vec![async move { etcd.query(ask).await.map_err(drop) }.boxed()];
        for url in others {
            let search = async move {
                world.sleep(HEAD_START).await;
                let endpoint = etcd.endpoint_at(url).ok_or(())?;
                let connection = Box::pin(Connection::connect(world, &endpoint)).await.map_err(drop)?;
                let found = ask(etcd.call_on(connection)).await.map_err(drop)?;
                found.filter(|found| found.cluster_id == cluster_id).map(Some).ok_or(())
            };
            searches.push(search.boxed());
        }
        let (found, _unfinished) = world.timeout(SEARCH_WAIT_MAX, select_ok(searches)).await.ok()?.ok()?;
        found
    }

    /// Sends calls and watches to the members at `urls` from now on. An empty list changes nothing.
    pub fn set_endpoints(&self, urls: &[String]) {
        self.reader.etcd.set_endpoints(urls);
    }

    /// Completes when a member has failed a call, which may mean that it was removed. For one waiter.
    pub async fn wait_for_member_failure(&self) {
        self.reader.etcd.wait_for_failure().await;
    }
}

fn read_membership(call: Call, mark: bytes::Bytes) -> BoxFuture<'static, Result<Option<Membership>, Status>> {
    Box::pin(async move {
        let mut client = ClusterClient::new(call.connection.clone());
        let list_request = call.with(pb::MemberListRequest {})?;
        // The read comes first: afterwards the member has applied every earlier change of the list.
        let read = pb::TxnRequest { success: vec![wire::read(wire::range(mark))], ..pb::TxnRequest::default() };
        let marks = txn(call, read).await?.responses;
        if wire::ranges(marks).all(|range| range.kvs.is_empty()) {
            return Ok(None);
        }
        let list = client.member_list(list_request).await?.into_inner();
        let collect_urls = |is_learner: bool| {
            let members = list.members.iter().filter(|member| member.is_learner == is_learner);
            let mut urls: Vec<String> = members.filter_map(|member| member.client_urls.first().cloned()).collect();
            urls.sort();
            urls
        };
        let cluster_id = list.header.map_or(0, |header| header.cluster_id);
        let found = Membership { cluster_id, voters: collect_urls(false), learners: collect_urls(true) };
        Ok((!found.voters.is_empty()).then_some(found))
    })
}
