//! Renews the certificates of running processes before they expire.
//!
//! Renewal is due when a third of the validity is left, which leaves a month to restore a missing CA key. Established
//! connections are unaffected; the next handshake uses the new certificate.

use std::time::Duration;

use pki::{IssuedCertificate, Role};
use rpc::tls::Credentials;
use world::World;

use crate::home::Home;

/// The wall clock may jump at any time, so it is checked periodically.
const CHECK_INTERVAL: Duration = Duration::from_secs(12 * 3600);
/// An agent's supervisor renews its certificate. An unsupervised agent renews it itself, this much later.
pub(super) const AGENT_GRACE: Duration = Duration::from_secs(2 * 86_400);

/// Periodically updates the certificate of `credentials`. `issued` reads the current one, and renews it if due.
pub fn start_renewal(
    world: &World,
    subject: String,
    credentials: &Credentials,
    issued: impl Fn() -> anyhow::Result<IssuedCertificate> + Send + 'static,
) {
    let credentials = credentials.clone();
    start_renewal_with(world, subject, issued, move |issued| Ok(credentials.replace(issued)?));
}

/// Like `start_renewal`, for any user of a certificate. `install` returns whether the certificate changed.
pub fn start_renewal_with(
    world: &World,
    subject: String,
    issued: impl Fn() -> anyhow::Result<IssuedCertificate> + Send + 'static,
    install: impl Fn(&IssuedCertificate) -> anyhow::Result<bool> + Send + 'static,
) {
    let own = world.clone();
    world.spawn("certificate", async move {
        loop {
            own.sleep(CHECK_INTERVAL).await;
            match issued().and_then(|issued| install(&issued)) {
                Ok(true) => tracing::info!(subject, "a certificate was renewed"),
                Ok(false) => {}
                Err(error) => tracing::error!(subject, error = format!("{error:#}"), "a certificate cannot be renewed"),
            }
        }
    });
}

/// Like `start_renewal`, for the agent of `node`, which first leaves renewal to its supervisor.
pub fn start_agent_renewal(world: &World, home: &Home, node: &str, credentials: &Credentials) {
    let (own, home, node) = (world.clone(), home.clone(), node.to_owned());
    let subject = format!("{}/{node}", Role::Agent);
    start_renewal(world, subject, credentials, move || home.issued(&own, Role::Agent, &node, AGENT_GRACE));
}

/// Renews the certificates of agents in separate processes, which reload them on their own.
pub fn renew_agents(world: &World, home: &Home, nodes: Vec<String>) {
    let (own, home) = (world.clone(), home.clone());
    world.spawn("certificates of agents", async move {
        loop {
            own.sleep(CHECK_INTERVAL).await;
            for node in &nodes {
                if let Err(error) = home.issued(&own, Role::Agent, node, Duration::ZERO) {
                    tracing::error!(node, error = format!("{error:#}"), "an agent's certificate cannot be renewed");
                }
            }
        }
    });
}
