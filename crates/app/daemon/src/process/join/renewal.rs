//! Renews members' certificates through a process that holds the CA key.
//!
//! After a failure the member logs an error and keeps its certificate. Without a valid one it [reconnects](super::reconnect).

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, bail};
use names::Directory;
use pki::{IssuedCertificate, Role};
use proto::join::v1::members_service_client::MembersServiceClient;
use proto::join::v1::{RenewRequest, RenewResponse};
use proto::release::Format;
use rpc::tls::Credentials;
use rpc::{Peers, Target};
use telemetry::{Cx, Ring};
use world::World;

use super::AUTHORITY;
use crate::home::{EtcdUser, Home};
use crate::process::certificates::Certificates;
use crate::process::membership::Membership;
use crate::process::renew::{CHECK_INTERVAL, RenewalTimer};

/// Retry interval for a renewal that is due.
const RETRY_INTERVAL: Duration = Duration::from_secs(600);
/// Quick retries: the processes with the CA key may not be in the directory yet, or not have noticed a jump of the clocks.
const FIRST_TRIES: u32 = 20;
const FIRST_TRY_EVERY: Duration = Duration::from_millis(500);
/// Between two requests for the certificate of this release's etcd user, at most.
const LACKING_TRY_EVERY: Duration = Duration::from_secs(30);
/// Timeout for a response.
const ANSWER_WAIT_MAX: Duration = Duration::from_secs(10);

/// Renews the certificate of `role`/`name`, the member of `home`, for as long as the process runs, and when a CA
/// is rotated.
pub fn start_renewal(
    world: &World,
    home: &Home,
    (role, name): (Role, &str),
    ring: &Arc<Ring>,
    membership: &Membership,
    (credentials, certificates): (&Credentials, &Certificates),
) {
    let renewer = Arc::new(Renewer {
        world: world.clone(),
        home: home.clone(),
        role,
        name: name.to_owned(),
        ring: Arc::clone(ring),
        peers: Arc::clone(&membership.peers),
        directory: Arc::clone(&membership.directory),
        credentials: credentials.clone(),
        renewing: tokio::sync::Mutex::default(),
    });
    let on_demand = Arc::clone(&renewer);
    certificates.renew_with(move || {
        let renewer = Arc::clone(&on_demand);
        Box::pin(async move { renewer.renew_if_due().await.map(drop) })
    });
    world.spawn("certificate of a member", renewer.run());
}

struct Renewer {
    world: World,
    home: Home,
    role: Role,
    name: String,
    ring: Arc<Ring>,
    peers: Arc<dyn Peers>,
    directory: Arc<Directory>,
    credentials: Credentials,
    renewing: tokio::sync::Mutex<()>,
}

impl Renewer {
    async fn run(self: Arc<Self>) {
        let (mut tries, member) = (0, format!("{}/{}", self.role, self.name));
        let mut timer = RenewalTimer::new(&self.world);
        loop {
            let listed = self.directory.changes();
            let pause = match self.renew_if_due().await {
                _ if self.home.lacks_quorum_client(EtcdUser { role: self.role, format: Format::V3 }) => {
                    // Only an upgraded control host issues it, and that shows in the directory.
                    let _either_way = self.world.timeout(LACKING_TRY_EVERY, self.directory.changed(listed)).await;
                    FIRST_TRY_EVERY
                }
                Ok(renewed) => {
                    tries = 0;
                    if renewed {
                        tracing::info!(member, "a certificate was renewed");
                    }
                    CHECK_INTERVAL
                }
                Err(_) if tries < FIRST_TRIES => {
                    tries += 1;
                    FIRST_TRY_EVERY
                }
                Err(error) => {
                    tracing::error!(member, error = format!("{error:#}"), "a certificate is due and cannot be renewed");
                    throttle::jitter(&self.world, RETRY_INTERVAL)
                }
            };
            timer.sleep(pause).await;
        }
    }

    async fn renew_if_due(&self) -> anyhow::Result<bool> {
        let _one_at_a_time = self.renewing.lock().await;
        let fresh = match self.home.renewal_request(&self.world, self.role, &self.name)? {
            Some(request) => self.request_renewal(request).await?,
            // The home may have joined again after its certificate expired.
            None => self.home.member(self.role, &self.name)?,
        };
        Ok(self.credentials.replace(&fresh)?)
    }

    /// Tries each process with the CA key until one responds.
    async fn request_renewal(&self, certificate_request: String) -> anyhow::Result<IssuedCertificate> {
        let mut errors = Vec::new();
        for target in find_authorities(&self.directory) {
            let cx = Cx::root(&self.ring, None, self.world.now() + ANSWER_WAIT_MAX);
            let mut client = MembersServiceClient::new(self.peers.channel(&target, &cx));
            let request = RenewRequest { certificate_request: certificate_request.clone() };
            match client.renew(request).await {
                Ok(answer) => {
                    match store_certificates(&self.world, &self.home, self.role, &self.name, answer.into_inner()) {
                        Ok(fresh) => return Ok(fresh),
                        Err(error) => errors.push(format!("{target}: {error:#}")),
                    }
                }
                Err(status) => errors.push(format!("{target}: {}", rpc::Error::from(status).reason)),
            }
        }
        if errors.is_empty() {
            bail!("no known process holds the key of the certificate authority");
        }
        Err(anyhow::anyhow!("{}", errors.join("; "))).context("no control host has renewed the certificate")
    }
}

/// Writes the certificates that the member `role`/`name` has received.
pub(super) fn store_certificates(
    world: &World,
    home: &Home,
    role: Role,
    name: &str,
    received: RenewResponse,
) -> anyhow::Result<IssuedCertificate> {
    let RenewResponse { certificate, quorum_certificate, format_3_quorum_certificate } = received;
    let for_quorum = [(Format::V2, &*quorum_certificate), (Format::V3, &*format_3_quorum_certificate)];
    home.store_renewed(world, (role, name), certificate, for_quorum)
}

/// The processes that hold the CA key.
pub(super) fn find_authorities(directory: &Directory) -> Vec<Target> {
    let all = directory.all();
    let holders = all.iter().filter(|one| one.endpoints.contains_key(AUTHORITY) && !one.status.is_final());
    holders.filter_map(|one| one.target()).collect()
}
