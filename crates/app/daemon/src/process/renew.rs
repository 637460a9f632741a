//! Renews the certificates of running processes before they expire.
//!
//! Renewal is due after a week, and when the clock has jumped out of a certificate's validity. Established connections are
//! unaffected; the next handshake uses the new certificate.

use std::time::Duration;

use pki::{IssuedCertificate, Role};
use rpc::tls::Credentials;
use world::{Mono, Wall, World};

use crate::home::Home;

/// How often certificates are read while the clock runs steadily.
pub(super) const CHECK_INTERVAL: Duration = Duration::from_secs(3600);
const RETRY_INTERVAL: Duration = Duration::from_secs(60);
/// How often the clock is read.
const TICK: Duration = Duration::from_secs(5);
/// A smaller step of the wall clock does not matter to certificates.
const JUMP_MIN: Duration = Duration::from_secs(60);
/// An agent's supervisor renews its certificate. An unsupervised agent renews it itself, this much later.
pub(super) const AGENT_GRACE: Duration = Duration::from_secs(2 * 86_400);

/// The next time to read the clock. It is the same for all nodes of a process, which thus wakes once.
pub(super) fn next_tick(world: &World) -> Mono {
    let tick = u64::try_from(TICK.as_nanos()).unwrap_or(u64::MAX);
    Mono::from_nanos(world.now().as_nanos() / tick * tick + tick)
}

/// A timer that also fires when the wall clock jumps.
pub(super) struct RenewalTimer {
    world: World,
    last_wall: Wall,
    last_read: Mono,
}

impl RenewalTimer {
    pub(super) fn new(world: &World) -> RenewalTimer {
        RenewalTimer { world: world.clone(), last_wall: world.wall(), last_read: world.now() }
    }

    /// Sleeps for `span`, or until it finds a jump since the previous call returned.
    pub(super) async fn sleep(&mut self, span: Duration) {
        let deadline = self.world.now() + span;
        while self.world.now() < deadline {
            self.world.sleep_until(next_tick(&self.world).min(deadline)).await;
            let expected = self.last_wall + self.world.now().since(self.last_read);
            self.last_wall = self.world.wall();
            self.last_read = self.world.now();
            if expected.later(self.last_wall).apparent_since(expected.earlier(self.last_wall)) >= JUMP_MIN {
                return;
            }
        }
    }
}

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
    let mut timer = RenewalTimer::new(world);
    world.spawn("certificate", async move {
        // The clock may have been corrected since the certificate was loaded.
        let mut pause = TICK;
        loop {
            timer.sleep(pause).await;
            let result = issued().and_then(|issued| install(&issued));
            pause = if result.is_ok() { CHECK_INTERVAL } else { RETRY_INTERVAL };
            match result {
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
