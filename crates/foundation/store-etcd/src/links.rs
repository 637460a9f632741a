//! Whether each pair of members is connected.
//!
//! Two followers need each other only after the leader's loss, so no call reveals a broken link between them. etcd exposes the
//! state of its peer connections only as a metric.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::join_all;
use http::Request;
use http_body_util::{BodyExt, Limited};
use tonic::body::Body;
use tower_service::Service;
use world::World;

use crate::connection::Connection;
use crate::endpoint::Endpoint;
use crate::open::EtcdStore;
use crate::probe::MemberReport;

const ANSWER_WAIT_MAX: Duration = Duration::from_secs(1);
const METRICS_BYTES_MAX: usize = 4 << 20;

impl EtcdStore {
    /// The pairs of live members in which neither has a connection to the other. Members without metrics are omitted.
    pub async fn find_broken_links<'a>(
        &self,
        world: &World,
        members: &'a [MemberReport],
    ) -> Vec<[&'a MemberReport; 2]> {
        let endpoints = self.reader.etcd.endpoints();
        // Without TLS, etcd expects only gRPC on HTTP/2.
        let Some(first) = endpoints.first().filter(|first| first.tls().is_some()) else { return Vec::new() };
        let live: Vec<&MemberReport> = members.iter().filter(|member| member.is_live() && member.id != 0).collect();
        if live.len() < 3 {
            return Vec::new();
        }
        let read = async |member: &&MemberReport| {
            let endpoint = first.sibling(&member.address)?;
            let metrics = world.timeout(ANSWER_WAIT_MAX, Box::pin(fetch_metrics(world, &endpoint))).await.ok()??;
            Some((member.id, parse_peers(&metrics)?))
        };
        let peers: BTreeMap<u64, BTreeSet<u64>> = join_all(live.iter().map(read)).await.into_iter().flatten().collect();
        let lacks =
            |one: &MemberReport, other: &MemberReport| peers.get(&one.id).is_some_and(|it| !it.contains(&other.id));
        let mut broken = Vec::new();
        for (index, one) in live.iter().enumerate() {
            let others = live[index + 1..].iter().filter(|other| lacks(one, other) && lacks(other, one));
            broken.extend(others.map(|other| [*one, *other]));
        }
        broken
    }
}

async fn fetch_metrics(world: &World, endpoint: &Endpoint) -> Option<String> {
    let mut connection = Connection::connect(world, endpoint).await.ok()?;
    let response = connection.call(Request::get("/metrics").body(Body::empty()).ok()?).await.ok()?;
    let collect: world::BoxFuture<'static, _> =
        Box::pin(Limited::new(response.into_body(), METRICS_BYTES_MAX).collect());
    let body = collect.await.ok()?.to_bytes();
    Some(String::from_utf8_lossy(&body).into_owned())
}

/// The ids of the connected peers. `None`: the text lacks that metric.
fn parse_peers(metrics: &str) -> Option<BTreeSet<u64>> {
    let mut samples = metrics.lines().filter(|line| line.starts_with("etcd_network_active_peers{")).peekable();
    samples.peek()?;
    let parse = |line: &str| {
        let (id, _) = line.split_once("Remote=\"")?.1.split_once('"')?;
        u64::from_str_radix(id, 16).ok()
    };
    Some(samples.filter(|line| !line.ends_with(" 0")).filter_map(parse).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_active_peers_count() {
        let metrics = "etcd_network_active_peers{Local=\"1\",Remote=\"a1\"} 1\n\
                       etcd_network_active_peers{Local=\"1\",Remote=\"b2\"} 0\n";
        assert_eq!(parse_peers(metrics), Some(BTreeSet::from([0xa1])));
        assert_eq!(parse_peers("404 page not found"), None);
    }
}
