//! The state of each member of etcd, for `mainstay status`.
//!
//! Each member is asked on a new connection, which shows its current certificate and does not disturb the store's calls. Only the
//! final read needs a quorum: the list of members and a member's status are local to it.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::join_all;
use tonic::{Code, Status};
use world::{Mono, World};

use crate::connection::Connection;
use crate::endpoint::Endpoint;
use crate::keys::number;
use crate::open::EtcdStore;
use crate::wire::pb::cluster_client::ClusterClient;
use crate::wire::pb::kv_client::KvClient;
use crate::wire::pb::maintenance_client::MaintenanceClient;
use crate::wire::{self, pb};

/// The time in which a member must serve a read: longer than an election.
const ANSWER_WAIT_MAX: Duration = Duration::from_millis(2500);
/// A read that was forwarded to a leader that hangs is repeated after this time.
const READ_WAIT_MAX: Duration = Duration::from_secs(1);
const READ_PAUSE: Duration = Duration::from_millis(100);
/// A learner that lacks more log entries than this counts as failed. It does not notice that it is partitioned.
const LEARNER_LAG_MAX: u64 = 1000;
/// A learner's response to a read.
const LEARNER: &str = "rpc not supported for learner";

/// One member.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MemberReport {
    /// Its id; zero: no member has returned the list.
    pub id: u64,
    /// The URL at which the other members reach it.
    pub peer_url: String,
    /// Whether it was added, and has never started.
    pub is_unstarted: bool,
    /// The index of the last log entry that it has applied.
    pub applied: u64,
    /// Its name; empty: unknown.
    pub name: String,
    /// Its client URL, or its peer URL if it has never started.
    pub address: String,
    /// Whether it answers.
    pub responds: bool,
    /// Why it serves no up-to-date reads; `None`: it does, or it is a learner that follows the leader.
    pub error: Option<String>,
    /// Whether it is the leader.
    pub is_leader: bool,
    /// Whether it has no vote.
    pub is_learner: bool,
    /// Its release. Empty if it does not answer, or reports its status only to root; its sizes and its lag are 0 then.
    pub version: String,
    /// The size of its database file.
    pub file: u64,
    /// The size of the pages that hold records or history.
    pub in_use: u64,
    /// The number of committed log entries that it has not applied.
    pub lag: u64,
    /// Its alarms, such as `NOSPACE`.
    pub alarms: Vec<String>,
    /// Its certificate (DER), if a TLS handshake succeeded.
    pub certificate: Option<Vec<u8>>,
}

impl MemberReport {
    /// Whether it takes part in the replication. Alarms do not affect the probe's read.
    pub fn is_live(&self) -> bool {
        self.error.is_none()
    }

    /// Its name, or else its address.
    pub fn label(&self) -> &str {
        if self.name.is_empty() { &self.address } else { &self.name }
    }
}

/// The responses from one address.
#[derive(Default)]
struct Answer {
    address: String,
    certificate: Option<Vec<u8>>,
    list: Option<pb::MemberListResponse>,
    status: Option<pb::StatusResponse>,
    responds: bool,
    error: Option<String>,
}

impl Answer {
    fn id(&self) -> Option<u64> {
        let listed = self.list.as_ref().and_then(|list| list.header);
        listed.or(self.status.as_ref().and_then(|status| status.header)).map(|header| header.member_id)
    }

    fn is_leader(&self) -> bool {
        self.status.as_ref().is_some_and(|status| self.id() == Some(status.leader))
    }

    fn is_from(&self, member: &pb::Member) -> bool {
        self.id().map_or_else(|| member.client_urls.contains(&self.address), |id| id == member.id)
    }
}

impl EtcdStore {
    /// Asks all members concurrently. If none answers, they are known only by the configured addresses.
    pub async fn probe_members(&self, world: &World) -> Vec<MemberReport> {
        let endpoints = self.reader.etcd.endpoints();
        let mut answers = join_all(endpoints.iter().map(|endpoint| self.ask(world, endpoint))).await;
        let listed = newest_list(&answers);
        let unasked = listed.iter().filter(|member| !answers.iter().any(|answer| answer.is_from(member)));
        let added: Vec<Endpoint> =
            unasked.filter_map(|member| endpoints.first()?.sibling(member.client_urls.first()?)).collect();
        answers.extend(join_all(added.iter().map(|endpoint| self.ask(world, endpoint))).await);
        // A server at a member's address may belong to another cluster, and must not supply the list.
        let of_members = answers.iter().filter(|answer| listed.iter().any(|member| answer.is_from(member)));
        let confirmed = newest_list(of_members);
        combine(if confirmed.is_empty() { &listed } else { &confirmed }, &answers)
    }

    async fn ask(&self, world: &World, endpoint: &Endpoint) -> Answer {
        let mut answer = Answer { address: endpoint.url(), ..Answer::default() };
        let deadline = world.now() + ANSWER_WAIT_MAX;
        let silent = || format!("no answer within {:.1} s", ANSWER_WAIT_MAX.as_secs_f64());
        let connection = match world.timeout_at(deadline, Box::pin(Connection::connect(world, endpoint))).await {
            Ok(Ok(connection)) => connection,
            Ok(Err(status)) => return Answer { error: Some(status.message().to_owned()), ..answer },
            Err(_) => return Answer { error: Some(silent()), ..answer },
        };
        answer.certificate = connection.certificate().map(<[u8]>::to_vec);
        let call = self.reader.etcd.call_on(connection.clone());
        let local = async {
            let list = ClusterClient::new(connection.clone()).member_list(call.local(pb::MemberListRequest {})?).await;
            let status = MaintenanceClient::new(connection.clone()).status(call.local(pb::StatusRequest {})?).await;
            Ok::<_, Status>((list, status))
        };
        match world.timeout_at(deadline, Box::pin(local)).await {
            Ok(Ok((Err(error), Err(_)))) if !error.message().starts_with("etcdserver:") => {
                answer.error = Some(error.message().to_owned());
            }
            Ok(Ok((list, status))) => {
                answer.responds = true;
                answer.list = list.ok().map(tonic::Response::into_inner);
                answer.status = status.ok().map(tonic::Response::into_inner);
                answer.error = self.read_until(world, &connection, deadline).await.err();
            }
            Ok(Err(error)) => answer.error = Some(error.message().to_owned()),
            Err(_) => answer.error = Some(silent()),
        }
        connection.abort();
        answer
    }

    /// Succeeds once the member has completed a linearizable read, for which it needs a leader and must have caught up.
    async fn read_until(&self, world: &World, connection: &Connection, deadline: Mono) -> Result<(), String> {
        let call = self.reader.etcd.call_on(connection.clone());
        loop {
            let success = vec![wire::read(wire::range(self.reader.keys.head()))];
            let request = call.with(pb::TxnRequest { success, ..pb::TxnRequest::default() });
            let request = request.map_err(|status| status.message().to_owned())?;
            let mut client = KvClient::new(connection.clone());
            let error = match world.timeout(READ_WAIT_MAX, Box::pin(client.txn(request))).await {
                Ok(Ok(_)) => return Ok(()),
                // etcd checks rights after it has reached its quorum.
                Ok(Err(status)) if status.code() == Code::PermissionDenied => return Ok(()),
                Ok(Err(status)) => status.message().trim_start_matches("etcdserver: ").to_owned(),
                Err(_) => "its reads time out".to_owned(),
            };
            if error == LEARNER || world.now() + READ_PAUSE >= deadline {
                return Err(error);
            }
            world.sleep(READ_PAUSE).await;
        }
    }
}

/// The leader's list of members, if it has answered: that of a follower can be outdated, above all without a quorum.
fn newest_list<'a>(answers: impl IntoIterator<Item = &'a Answer>) -> Vec<pb::Member> {
    let with_list = answers.into_iter().filter(|answer| answer.list.is_some());
    let newest = with_list.min_by_key(|answer| (answer.error.is_some(), !answer.is_leader()));
    newest.and_then(|answer| answer.list.clone()).map(|list| list.members).unwrap_or_default()
}

/// The error of a learner that answers. It serves no reads, so only its status shows whether it follows the leader.
fn judge_learner(status: Option<&pb::StatusResponse>, lag: u64) -> Option<String> {
    if status?.leader == 0 {
        return Some("no leader".to_owned());
    }
    (lag > LEARNER_LAG_MAX).then(|| format!("it lacks {lag} log entries"))
}

/// One report for each of the `listed` members, by name and address; without a list, one for each answer.
fn combine(listed: &[pb::Member], answers: &[Answer]) -> Vec<MemberReport> {
    let statuses = || answers.iter().filter_map(|answer| answer.status.as_ref());
    let committed = statuses().map(|status| status.raft_index).max().unwrap_or_default();
    // Each member reports the alarms of all, as `memberID:7 alarm:NOSPACE`.
    let alarms = |id: Option<u64>| -> Vec<String> {
        let owner = format!("memberID:{} ", id.unwrap_or_default());
        let errors = statuses().flat_map(|status| &status.errors);
        let own = errors.filter(|error| error.contains(&owner) || !error.contains("memberID:"));
        let names: BTreeSet<&str> = own.filter_map(|error| Some(error.split_once("alarm:")?.1.trim())).collect();
        names.into_iter().map(str::to_owned).collect()
    };
    let report = |answer: &Answer| {
        let status = answer.status.clone().unwrap_or_default();
        MemberReport {
            address: answer.address.clone(),
            responds: answer.responds,
            error: answer.error.clone(),
            is_leader: answer.is_leader(),
            applied: status.raft_applied_index,
            file: number(status.db_size),
            in_use: number(status.db_size_in_use),
            lag: answer.status.as_ref().map_or(0, |status| committed.saturating_sub(status.raft_applied_index)),
            version: status.version,
            alarms: alarms(answer.id()),
            certificate: answer.certificate.clone(),
            ..MemberReport::default()
        }
    };
    let of_member = |member: &pb::Member| {
        let unasked = || MemberReport {
            address: member.client_urls.iter().chain(&member.peer_urls).next().cloned().unwrap_or_default(),
            error: Some(match member.client_urls.is_empty() {
                true => "it was added, and has never started".to_owned(),
                false => "another member answers at its address, or it uses another protocol".to_owned(),
            }),
            ..MemberReport::default()
        };
        let answer = answers.iter().filter(|answer| answer.is_from(member)).min_by_key(|answer| !answer.responds);
        let mut found = answer.map_or_else(unasked, report);
        if member.is_learner && found.error.as_deref() == Some(LEARNER) {
            found.error = judge_learner(answer.and_then(|answer| answer.status.as_ref()), found.lag);
        }
        MemberReport {
            id: member.id,
            name: member.name.clone(),
            peer_url: member.peer_urls.first().cloned().unwrap_or_default(),
            is_learner: member.is_learner,
            is_unstarted: member.client_urls.is_empty(),
            alarms: alarms(Some(member.id)),
            ..found
        }
    };
    let mut reports: Vec<MemberReport> = match listed {
        [] => answers.iter().map(report).collect(),
        listed => listed.iter().map(of_member).collect(),
    };
    reports.sort_by(|one, other| (&one.name, &one.address).cmp(&(&other.name, &other.address)));
    reports
}

#[cfg(test)]
mod tests {
    use test_servers::etcd::{Etcd, Options};
    use world::os::OsHost;

    use super::*;
    use crate::{Settings, Tls, open};

    /// The first probe that `is_settled` accepts: a stalled machine can exceed a timeout.
    async fn probe(world: &World, store: &EtcdStore, is_settled: fn(&[MemberReport]) -> bool) -> Vec<MemberReport> {
        for _ in 0..15 {
            let members = store.probe_members(world).await;
            if is_settled(&members) {
                return members;
            }
        }
        panic!("{:#?}", store.probe_members(world).await);
    }

    fn healthy(members: &[MemberReport]) -> usize {
        members.iter().filter(|member| member.error.is_none()).count()
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn dead_and_hanging_members_are_named_without_quorum() {
        let world = OsHost::world(tokio::runtime::Handle::current(), std::path::Path::new("/nonexistent"));
        let mut etcd = Etcd::start(&world, &Options::members(3));
        let own = etcd.client_certificate(&world);
        let tls = Some(Tls::new(etcd.authority_pem(), &own.certificate_pem, &own.key_pem).unwrap());
        let urls = etcd.endpoints();
        // The third member is known only from etcd's list.
        let settings = Settings { endpoints: urls[..2].to_vec(), tls, prefix: "/c/".into(), generation: 0, user: None };
        let store = open(&world, settings).unwrap();

        let members = probe(&world, &store, |all| healthy(all) == 3 && all.iter().any(|it| it.is_leader)).await;
        for member in &members {
            assert!(!member.name.is_empty() && member.version.starts_with("3.") && member.file > 0, "{member:?}");
            assert!(world.wall().is_before(pki::end_of(member.certificate.as_ref().unwrap()).unwrap()));
        }

        etcd.member(2).kill();
        let members = probe(&world, &store, |all| healthy(all) == 2).await;
        let dead = members.iter().find(|member| !member.responds).unwrap();
        assert!(dead.address == urls[2] && !dead.name.is_empty(), "{dead:?}");

        etcd.member(1).pause();
        let members = probe(&world, &store, |all| healthy(all) == 0 && all.iter().any(|it| it.responds)).await;
        let responding: Vec<_> = members.iter().filter(|it| it.responds).map(|it| &it.address).collect();
        assert_eq!((members.len(), responding), (3, vec![&urls[0]]));
    }

    #[test]
    fn alarms_and_lag_belong_to_their_member() {
        let answer = |member_id: u64, raft_applied_index| {
            let header = Some(pb::StatusHeader { member_id, cluster_id: 1 });
            let errors = vec!["memberID:12 alarm:NOSPACE ".to_owned()];
            let status =
                pb::StatusResponse { header, errors, leader: 1, raft_index: 90, raft_applied_index, ..<_>::default() };
            Answer { address: member_id.to_string(), status: Some(status), responds: true, ..Answer::default() }
        };
        let member = |id: u64| pb::Member { id, name: format!("c{id}"), ..pb::Member::default() };
        let reports = combine(&[member(1), member(12), member(3)], &[answer(1, 90), answer(12, 20), answer(44, 90)]);
        let rows: Vec<_> = reports.iter().map(|it| (&*it.name, it.is_leader, it.lag, it.alarms.join(","))).collect();
        let none = String::new;
        assert_eq!(rows, [("c1", true, 0, none()), ("c12", false, 70, "NOSPACE".to_owned()), ("c3", false, 0, none())]);
        assert_eq!(reports[2].error.as_deref(), Some("it was added, and has never started"));
    }
}
