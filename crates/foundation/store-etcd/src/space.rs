//! Measures etcd's database, and compacts its history on request.
//!
//! Before 3.6, a member reports its quota only among its Prometheus metrics. They are costly to render, so they are read rarely.

use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::join_all;
use http_body_util::{BodyExt, Limited};
use store::Store;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tonic::Status;
use tonic::body::Body;
use tower_service::Service;
use world::{BoxFuture, World};

use crate::cluster::{Call, CallError};
use crate::connection::Connection;
use crate::endpoint::Endpoint;
use crate::keys::number;
use crate::open::EtcdStore;
use crate::wire::pb::maintenance_client::MaintenanceClient;
use crate::wire::pb::{StatusRequest, StatusResponse};

/// The timeout for the metrics of one member.
const METRICS_WAIT_MAX: Duration = Duration::from_secs(1);
/// The limit for the metrics of one member, which are about 150 KiB.
const METRICS_BYTES_MAX: usize = 8 << 20;

/// The database of the member that answered.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EtcdSpace {
    /// The size of its file, which counts against the quota.
    pub file: u64,
    /// The size of the pages that hold records or history.
    pub in_use: u64,
    /// Its quota, if it reports one.
    pub quota: Option<u64>,
    /// The alarms of the cluster.
    pub alarms: Vec<String>,
}

/// The database of one member, according to its metrics.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemberSpace {
    /// The size of its file, which counts against the quota.
    pub file: u64,
    /// The size of the pages that hold records or history.
    pub in_use: u64,
    /// Its quota.
    pub quota: u64,
}

/// etcd's history was not compacted.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CompactionError {
    /// The store was opened as another user than root, which newer releases refuse.
    #[error("etcd permits only its root user to compact")]
    Denied,
    /// The call has failed, and may be repeated.
    #[error("{0}")]
    Failed(String),
}

impl EtcdStore {
    /// How many of this store's writes etcd has refused for lack of space. Some releases show their alarms only to root.
    pub fn count_space_refusals(&self) -> usize {
        self.reader.etcd.space_refusals.load(Ordering::Relaxed)
    }

    /// How often etcd has left a call of this store unanswered, for example while it was slow or had no leader.
    pub fn count_transient_failures(&self) -> usize {
        self.reader.etcd.transient_failures.load(Ordering::Relaxed)
    }

    /// Measures one member. `None` if etcd cannot be queried: some releases answer only root.
    pub async fn space(&self) -> Option<EtcdSpace> {
        let ask = |call: Call| -> BoxFuture<'static, Result<StatusResponse, Status>> {
            let mut client = MaintenanceClient::new(call.connection.clone());
            async move { Ok(client.status(call.with(StatusRequest {})?).await?.into_inner()) }.boxed()
        };
        let status = self.reader.etcd.query(&ask).await.ok()?;
        Some(EtcdSpace {
            file: number(status.db_size),
            in_use: number(status.db_size_in_use),
            quota: (status.db_size_quota > 0).then(|| number(status.db_size_quota)),
            alarms: status.errors.into_iter().filter(|error| error.contains("alarm:")).collect(),
        })
    }

    /// Measures all members, always in the same order. `None` for a member whose metrics cannot be read.
    pub async fn member_spaces(&self, world: &World) -> Vec<Option<MemberSpace>> {
        let members = self.reader.etcd.endpoints().into_iter().map(|endpoint| async move {
            let metrics = world.timeout(METRICS_WAIT_MAX, Box::pin(metrics(world, &endpoint))).await.ok()??;
            member_space(&String::from_utf8_lossy(&metrics))
        });
        join_all(members).await
    }

    /// The etcd revision of the newest commit, after a `delay` in which watches can deliver it. `None`: there is none, or etcd
    /// does not answer.
    pub async fn find_compactable(&self, world: &World, delay: Duration) -> Option<u64> {
        let revision = self.reader.generation.of_etcd(self.head().await.ok()?)?;
        world.sleep(delay).await;
        Some(revision)
    }

    /// Compacts the history before the etcd revision `revision`.
    pub async fn compact(&self, revision: u64) -> Result<(), CompactionError> {
        match self.reader.etcd.compact(revision).await {
            Ok(()) | Err(CallError::Compacted) => Ok(()),
            Err(error) if error.is_denial() => Err(CompactionError::Denied),
            Err(error) => Err(CompactionError::Failed(error.to_string())),
        }
    }
}

/// The response to `GET /metrics`. Without TLS, etcd treats every HTTP/2 connection as gRPC.
async fn metrics(world: &World, endpoint: &Endpoint) -> Option<Vec<u8>> {
    if endpoint.tls().is_none() {
        let mut socket = TcpStream::connect(endpoint.address()).await.ok()?;
        let request = format!("GET /metrics HTTP/1.0\r\nhost: {}\r\n\r\n", endpoint.address());
        socket.write_all(request.as_bytes()).await.ok()?;
        let mut response = Vec::new();
        socket.take(METRICS_BYTES_MAX as u64).read_to_end(&mut response).await.ok()?;
        return Some(response);
    }
    let mut connection = Connection::connect(world, endpoint).await.ok()?;
    let response = connection.call(http::Request::get("/metrics").body(Body::empty()).ok()?).await.ok()?;
    let body = Limited::new(response.into_body(), METRICS_BYTES_MAX).collect().await.ok()?;
    Some(body.to_bytes().to_vec())
}

fn member_space(metrics: &str) -> Option<MemberSpace> {
    let gauge = |name: &str| {
        metrics.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.trim().parse::<f64>().ok())
    };
    let quota = gauge("etcd_server_quota_backend_bytes")?;
    Some(MemberSpace {
        file: gauge("etcd_mvcc_db_total_size_in_bytes")? as u64,
        in_use: gauge("etcd_mvcc_db_total_size_in_use_in_bytes")? as u64,
        // A negative quota disables the limit.
        quota: if quota > 0.0 { quota as u64 } else { u64::MAX },
    })
}

#[cfg(test)]
mod tests {
    use test_servers::etcd::{Etcd, Options};
    use world::os::OsHost;

    use super::*;
    use crate::{Settings, open};

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn quota_is_read_from_the_metrics() {
        let world = OsHost::world(tokio::runtime::Handle::current(), std::path::Path::new("/nonexistent"));
        let etcd = Etcd::start(&world, &Options::members(1).plain().quota_bytes(24 << 20));
        let settings =
            Settings { endpoints: etcd.endpoints(), tls: None, prefix: "/c/".into(), generation: 0, user: None };
        let store = open(&world, settings).unwrap();
        let mut member = None;
        // A stalled machine can exceed the timeout.
        for _ in 0..30 {
            if member.is_none() {
                member = store.member_spaces(&world).await[0];
            }
        }
        let member = member.unwrap();
        assert_eq!(member.quota, 24 << 20);
        assert!(0 < member.in_use && member.in_use <= member.file, "{member:?}");
        assert!(store.space().await.unwrap().in_use > 0);
    }

    #[test]
    fn incomplete_metrics_give_no_measurement() {
        assert_eq!(member_space("etcd_server_quota_backend_bytes 6.7108864e+07\n"), None);
    }
}
