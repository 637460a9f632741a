//! Finds out why a process cannot connect, and replaces a certificate that the cell no longer accepts.
//!
//! It sends nothing while connections work. Otherwise it compares clocks with the control hosts, which lets
//! `mainstay status` name a wrong one. If the clocks agree, a member asks to [rejoin](super::rejoin) until that is granted.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context, anyhow};
use members::rotation::Rotation;
use operator::PeerClocks;
use pki::{CertificateRequest, Identity, Validity};
use proto::join::v1::RejoinRequest;
use rpc::Target;
use rpc::tls::ServerDates;
use store::Record;

use super::renewal::{find_authorities, store_certificates};
use crate::home::Home;
use crate::process::certificates::Certificates;
use crate::process::clock_comparison::{ClockComparison, RejoinClient};
use crate::process::membership::{self, Membership};
use crate::process::renew::next_tick;

/// The delay of an attempt. It spreads those of many nodes, and lets a session resume after a failover.
const ATTEMPT_DELAY: Duration = Duration::from_secs(2);
/// The pause after an attempt that found nothing: the control hosts may be busy with the handshakes of a cold start.
const IDLE_PAUSE: Duration = Duration::from_secs(10);

/// The parts of a process that reconnecting uses.
pub struct Reconnector {
    pub home: Home,
    pub client: RejoinClient,
    pub membership: Membership,
    pub certificates: Certificates,
    /// The liveness instances that were known at the start.
    pub bootstrap: Vec<Target>,
    /// Receives the clocks of the control hosts.
    pub clocks: PeerClocks,
}

impl Reconnector {
    /// Runs it for the lifetime of the process.
    pub fn start(self) {
        self.client.ring.world().clone().spawn("reconnect", self.run());
    }

    async fn run(self) {
        let world = self.client.ring.world();
        let mut obstacles = BTreeSet::new();
        loop {
            let is_suspicious = self.client.credentials.take_date_rejection() || !obstacles.is_empty();
            if is_suspicious || !self.is_connected() {
                world.sleep(throttle::jitter(world, ATTEMPT_DELAY)).await;
                if is_suspicious || !self.is_connected() {
                    let found = Box::pin(self.attempt()).await;
                    for obstacle in found.difference(&obstacles) {
                        tracing::error!("connections within the cell fail: {obstacle}");
                    }
                    obstacles = found;
                    if obstacles.is_empty() {
                        world.sleep(IDLE_PAUSE).await;
                    }
                }
            }
            world.sleep_until(next_tick(world)).await;
        }
    }

    /// A session can outlast the validity of its certificate, but no new connection succeeds then.
    fn is_connected(&self) -> bool {
        let own = self.client.credentials.certified_key();
        let validity = own.cert.first().and_then(|der| Validity::from_der(der).ok());
        let is_valid = validity.is_some_and(|validity| validity.contains(self.client.ring.world().wall()));
        is_valid && self.membership.session.established().is_some()
    }

    /// Returns the obstacles that need an operator.
    async fn attempt(&self) -> BTreeSet<String> {
        let Identity { role, name, .. } = &self.membership.own;
        let recorded = membership::bootstrap(&self.home, &[]).unwrap_or_default();
        let listed = find_authorities(&self.membership.directory);
        let endpoints: BTreeSet<String> =
            self.bootstrap.iter().chain(&recorded).chain(&listed).map(|it| it.endpoint.clone()).collect();
        let mut obstacles = BTreeSet::new();
        // The session logs the hosts that do not answer.
        let answers: Vec<ClockComparison> = self.client.compare_all(&endpoints).await;
        for answer in &answers {
            self.clocks.record(self.client.ring.world(), answer.peer.clone(), answer.peer_time);
            obstacles.extend(answer.describe_skew());
        }
        if !self.home.depends_on_issuer(*role, name) {
            return obstacles;
        }
        // One host's refusal is no obstacle if another grants the request.
        let mut refusals = Vec::new();
        for answer in &answers {
            // If the clocks differ, the certificate may be fine.
            if answer.accepts_certificate || answer.skew() >= pki::CLOCK_SKEW_MAX {
                continue;
            }
            let Err(error) = self.rejoin(&answer.endpoint).await else { return obstacles };
            refusals.push(format!("{error:#}"));
        }
        obstacles.extend(refusals);
        obstacles
    }

    async fn rejoin(&self, endpoint: &str) -> anyhow::Result<()> {
        let Identity { role, name, .. } = &self.membership.own;
        let world = self.client.ring.world();
        let stored = self.home.member(*role, name)?;
        // `mainstay join` may have replaced the files.
        if self.client.credentials.replace(&stored)? {
            return self.certificates.reload().await;
        }
        let request = RejoinRequest { certificate_request: CertificateRequest::write(&stored.key_pem)? };
        let mut client = self.client.connect(endpoint, ServerDates::Verified)?;
        let grant = client.rejoin(request).await.map_err(|status| anyhow!("{}", status.message()))?.into_inner();
        let certificates = grant.certificates.context("the response has no certificate")?;
        let rotations: Result<Vec<_>, _> = grant.rotations.iter().map(|bytes| Rotation::decode(bytes)).collect();
        // The CAs first: after a crash in between, the old certificate is refused again, and this is repeated.
        self.home.adopt_authorities(&grant.authority, &grant.quorum_authority, &rotations?)?;
        let fresh = store_certificates(world, &self.home, *role, name, certificates)?;
        self.client.credentials.replace(&fresh)?;
        tracing::info!("this process has rejoined the cell with a new certificate");
        self.certificates.reload().await
    }
}
