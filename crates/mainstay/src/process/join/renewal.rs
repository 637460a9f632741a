//! Certificates of members, renewed by asking who holds the authority's key.
//!
//! A certificate is due when a third of its life is left: a month of trying. Who reaches nobody keeps what it has, and says so
//! each time.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, bail};
use names::Directory;
use pki::{Issued, Role};
use proto::join::v1::members_service_client::MembersServiceClient;
use proto::join::v1::{RenewRequest, RenewResponse};
use release::Format;
use rpc::tls::Credentials;
use rpc::{Peers, Target};
use telemetry::{Cx, Ring};
use world::World;

use super::AUTHORITY;
use crate::home::{EtcdUser, Home};
use crate::process::membership::Membership;

/// The wall clock may be set at any time, so it is looked at now and then, whatever it said before.
const LOOK_EVERY: Duration = Duration::from_secs(12 * 3600);
/// Between two tries to renew what is due.
const TRY_EVERY: Duration = Duration::from_secs(600);
/// The first try comes so soon after the start: those who could answer may not have been heard of yet.
const FIRST_TRIES: u32 = 20;
const FIRST_TRY_EVERY: Duration = Duration::from_millis(500);
/// Between two requests for the certificate of this release's etcd user, at most.
const LACKING_TRY_EVERY: Duration = Duration::from_secs(30);
/// How long an answer is waited for.
const ANSWER_WAIT_MAX: Duration = Duration::from_secs(10);

/// Keeps the certificate of the member of `home` fresh, which is `role`/`name`, as long as the process runs.
pub fn keep_fresh(
    world: &World,
    home: &Home,
    (role, name): (Role, &str),
    ring: &Arc<Ring>,
    membership: &Membership,
    credentials: &Credentials,
) {
    let asking = Asking {
        world: world.clone(),
        home: home.clone(),
        role,
        name: name.to_owned(),
        ring: Arc::clone(ring),
        peers: Arc::clone(&membership.peers),
        directory: Arc::clone(&membership.directory),
        credentials: credentials.clone(),
    };
    world.spawn("certificate of a member", asking.run());
}

struct Asking {
    world: World,
    home: Home,
    role: Role,
    name: String,
    ring: Arc<Ring>,
    peers: Arc<dyn Peers>,
    directory: Arc<Directory>,
    credentials: Credentials,
}

impl Asking {
    async fn run(self) {
        let (mut tries, who) = (0, format!("{}/{}", self.role, self.name));
        loop {
            let listed = self.directory.changes();
            let pause = match self.renew_if_due().await {
                _ if self.home.lacks_quorum_client(EtcdUser { role: self.role, format: Format::CURRENT }) => {
                    // Only an upgraded control host issues it, and that shows in the directory.
                    let _either_way = self.world.timeout(LACKING_TRY_EVERY, self.directory.changed(listed)).await;
                    FIRST_TRY_EVERY
                }
                Ok(renewed) => {
                    if renewed {
                        tracing::info!(who, "a certificate was renewed");
                    }
                    LOOK_EVERY
                }
                Err(_) if tries < FIRST_TRIES => {
                    tries += 1;
                    FIRST_TRY_EVERY
                }
                Err(error) => {
                    tracing::error!(who, error = format!("{error:#}"), "a certificate is due and cannot be renewed");
                    TRY_EVERY
                }
            };
            self.world.sleep(pause).await;
        }
    }

    async fn renew_if_due(&self) -> anyhow::Result<bool> {
        let fresh = match self.home.due(&self.world, self.role, &self.name)? {
            Some(request) => self.ask(request).await?,
            // Somebody may have joined again here, after it had ended.
            None => self.home.member(self.role, &self.name)?,
        };
        Ok(self.credentials.replace(&fresh)?)
    }

    /// Asks one after the other until somebody answers.
    async fn ask(&self, certificate_request: String) -> anyhow::Result<Issued> {
        let mut said = Vec::new();
        for target in self.authorities() {
            let cx = Cx::root(&self.ring, None, self.world.now() + ANSWER_WAIT_MAX);
            let mut client = MembersServiceClient::new(self.peers.channel(&target, &cx));
            let request = RenewRequest { certificate_request: certificate_request.clone() };
            match client.renew(request).await {
                Ok(answer) => {
                    let RenewResponse { certificate, quorum_certificate, format_3_quorum_certificate } =
                        answer.into_inner();
                    let for_quorum =
                        [(Format::PREVIOUS, &*quorum_certificate), (Format::CURRENT, &*format_3_quorum_certificate)];
                    let who = (self.role, self.name.as_str());
                    match self.home.renewed(&self.world, who, certificate, for_quorum) {
                        Ok(fresh) => return Ok(fresh),
                        Err(error) => said.push(format!("{target}: {error:#}")),
                    }
                }
                Err(status) => said.push(format!("{target}: {}", rpc::Error::from(status).reason)),
            }
        }
        if said.is_empty() {
            bail!("no known process holds the key of the certificate authority");
        }
        Err(anyhow::anyhow!("{}", said.join("; "))).context("no control host has renewed the certificate")
    }

    fn authorities(&self) -> Vec<Target> {
        let all = self.directory.all();
        let holders = all.iter().filter(|one| one.endpoints.contains_key(AUTHORITY) && !one.status.is_final());
        let mut holders: Vec<_> = holders.collect();
        // The newest release first: it issues the certificates of all etcd users.
        holders.sort_by_key(|one| std::cmp::Reverse(one.speaks.most));
        holders.into_iter().filter_map(|one| one.target()).collect()
    }
}
