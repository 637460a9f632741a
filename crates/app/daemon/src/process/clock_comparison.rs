//! Compares this host's clock with those of the control hosts, when ordinary connections fail.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use anyhow::anyhow;
use futures_util::future::join_all;
use pki::{Identity, Role};
use proto::join::v1::CompareClocksRequest;
use proto::join::v1::rejoin_service_client::RejoinServiceClient;
use rpc::Channel;
use rpc::tls::{Credentials, ServerDates};
use telemetry::{Cx, Ring};
use world::{Wall, World};

use super::membership;
use crate::home::{Home, join_name};

/// The endpoint closes a connection after this time.
const ANSWER_WAIT_MAX: Duration = Duration::from_secs(5);
/// A smaller difference is not the cause of a failed connection.
const SKEW_REPORTED_MIN: Duration = Duration::from_secs(600);

/// Calls the rejoin endpoints of a cell.
pub struct RejoinClient {
    pub ring: Arc<Ring>,
    pub cell: String,
    pub credentials: Credentials,
}

/// The answer of one control process.
pub struct ClockComparison {
    pub endpoint: String,
    pub peer: Identity,
    pub peer_time: Wall,
    own_time: Wall,
    /// Whether it accepts this process's certificate for ordinary calls.
    pub accepts_certificate: bool,
}

impl ClockComparison {
    pub fn skew(&self) -> Duration {
        self.own_time.later(self.peer_time).apparent_since(self.own_time.earlier(self.peer_time))
    }

    /// `None`: the clocks agree.
    pub fn describe_skew(&self) -> Option<String> {
        let amount = world::duration::describe(self.skew());
        let direction = if self.own_time.is_before(self.peer_time) { "behind" } else { "ahead of" };
        (self.skew() >= SKEW_REPORTED_MIN)
            .then(|| format!("the clock of this host is {amount} {direction} that of {}", self.peer))
    }
}

impl RejoinClient {
    /// A client for one call.
    pub fn connect(&self, endpoint: &str, dates: ServerDates) -> anyhow::Result<RejoinServiceClient<Channel>> {
        let world = self.ring.world();
        let wire = rpc::tls::connect_to_rejoin(world, endpoint, &join_name(&self.cell), &self.credentials, dates)?;
        Ok(RejoinServiceClient::new(wire.channel(&Cx::root(&self.ring, None, world.now() + ANSWER_WAIT_MAX))))
    }

    /// The answers of those `endpoints` that answer.
    pub async fn compare_all(&self, endpoints: &BTreeSet<String>) -> Vec<ClockComparison> {
        join_all(endpoints.iter().map(|endpoint| self.compare(endpoint))).await.into_iter().flatten().collect()
    }

    async fn compare(&self, endpoint: &str) -> anyhow::Result<ClockComparison> {
        let own_time = self.ring.world().wall();
        let mut client = self.connect(endpoint, ServerDates::Ignored)?;
        let response = client.compare_clocks(CompareClocksRequest { now_us: own_time.as_micros() }).await;
        let response = response?.into_inner();
        Ok(ClockComparison {
            endpoint: endpoint.to_owned(),
            peer: response.identity.parse().map_err(|error: String| anyhow!(error))?,
            peer_time: Wall::from_micros(response.now_us),
            own_time,
            accepts_certificate: response.accepts_certificate,
        })
    }
}

/// Names the control hosts whose clocks differ from this one's, for an operator's command that has failed.
pub async fn diagnose(world: &World, home: &Home) -> Option<String> {
    let client = RejoinClient {
        ring: Ring::new(world, "operator/admin"),
        cell: home.cell.name.clone(),
        credentials: home.credentials(world, Role::Operator, "admin").ok()?,
    };
    let endpoints: BTreeSet<String> =
        membership::bootstrap(home, &[]).ok()?.into_iter().map(|target| target.endpoint).collect();
    let answers = client.compare_all(&endpoints).await;
    let skews: Vec<String> = answers.iter().filter_map(ClockComparison::describe_skew).collect();
    (!skews.is_empty()).then(|| format!("{}; check NTP with `timedatectl`", skews.join("; ")))
}
