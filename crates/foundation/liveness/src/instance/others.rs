//! Follows the other instances: a full mesh, since there are only a handful.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use names::{Listing, Version};
use parking_lot::Mutex;
use pki::Role;
use proto::liveness::v1::ExchangeRequest;
use proto::liveness::v1::liveness_service_client::LivenessServiceClient;
use rpc::Target;
use telemetry::Cx;

use super::{ConfigDocument, Instance};
use crate::core::StatementBatch;
use crate::wire as convert;

/// Timeout for the response headers.
const ANSWER_WAIT_MAX: Duration = Duration::from_secs(3);
/// The initial and the maximum backoff before another instance is called again.
const PAUSE_FIRST: Duration = Duration::from_millis(50);
const PAUSE_MAX: Duration = Duration::from_secs(2);
/// How often to check whether the host of another instance is heard.
const WATCH_EVERY: Duration = Duration::from_millis(500);
/// How often to check whether another instance has called by now.
const LOOK_FOR_LINK_EVERY: Duration = Duration::from_secs(60);
/// An instance that was not heard for this long counts as gone.
const LOST_AFTER: Duration = Duration::from_millis(1500);
/// How often, and how many times, an instance that starts looks for its own session.
const OWN_LOOK_EVERY: Duration = Duration::from_millis(20);
const OWN_LOOKS: u32 = 10;

/// What the calls to one address have received.
#[derive(Default)]
struct Reception {
    version: Version,
    /// The instance that has answered last.
    name: Option<String>,
    /// Whether it has answered the latest call.
    is_recent: bool,
}

impl Instance {
    /// Follows every instance that the bootstrap addresses, the sessions and other instances name.
    pub(super) async fn follow_others(self: Arc<Self>) {
        let following: Arc<Mutex<BTreeSet<String>>> = Arc::default();
        loop {
            for target in self.instances() {
                if following.lock().insert(target.endpoint.clone()) {
                    let (own, following) = (Arc::clone(&self), Arc::clone(&following));
                    self.world.spawn("liveness follow", async move {
                        let endpoint = target.endpoint.clone();
                        own.follow_one(target).await;
                        following.lock().remove(&endpoint);
                    });
                }
            }
            self.follow.notified().await;
        }
    }

    /// Every possible instance except this one.
    fn instances(&self) -> Vec<Target> {
        let listed: Vec<Target> = {
            let inside = self.inside.lock();
            let others = inside.core.instances().filter(|listing| listing.identity != self.options.own);
            others.filter(|listing| !listing.status.is_final()).filter_map(|listing| listing.target()).collect()
        };
        // An instance with a new address knows the others' addresses, but they do not know its own, so it calls first.
        let callers: Vec<Target> = self.inside.lock().callers.values().cloned().collect();
        // Two hosts that have joined at the same time know only the earlier ones, which do not relay statements.
        let introduced: Vec<String> = self.inside.lock().introduced.values().flatten().cloned().collect();
        let introduced =
            introduced.into_iter().map(|endpoint| Target { role: Role::Liveness, name: String::new(), endpoint });
        // A target with a name is better than an address alone.
        let mut by_endpoint: BTreeMap<String, Target> = BTreeMap::new();
        for target in introduced.chain(self.options.bootstrap.iter().cloned()).chain(listed).chain(callers) {
            by_endpoint.insert(target.endpoint.clone(), target);
        }
        by_endpoint.into_values().filter(|target| !target.endpoint.is_empty()).collect()
    }

    /// Follows one instance until it proves to be this one, or is no longer listed.
    async fn follow_one(self: &Arc<Self>, target: Target) {
        let mut pause = PAUSE_FIRST;
        let mut reception = Reception::default();
        loop {
            let named = self.instances().iter().any(|other| other.endpoint == target.endpoint);
            if !named {
                return;
            }
            match self.hear(&target, &mut reception).await {
                // Every change of a session starts this task again, and each response lists all sessions. The address is
                // not excluded for good, because it may pass to another instance.
                Ok(true) => return self.world.sleep(PAUSE_MAX).await,
                Ok(false) => pause = PAUSE_FIRST,
                Err(error) => {
                    tracing::debug!(
                        %target, endpoint = target.endpoint, %error,
                        "cannot follow another liveness instance"
                    );
                }
            }
            self.inside.lock().introduced.remove(&target.endpoint);
            // Only once: an instance that has left this address may be heard at another by now.
            if let Some(name) = &reception.name
                && std::mem::take(&mut reception.is_recent)
            {
                self.with(|core, now| core.lose_instance(now, name));
            }
            self.world.sleep(throttle::jitter(&self.world, pause)).await;
            pause = (pause * 2).min(PAUSE_MAX);
        }
    }

    /// Follows `target` until its stream ends. Returns whether it is this very instance.
    async fn hear(self: &Arc<Self>, target: &Target, reception: &mut Reception) -> Result<bool, tonic::Status> {
        let Reception { version: heard, name, is_recent } = reception;
        let cx = Cx::root(&self.options.ring, None, self.world.now() + ANSWER_WAIT_MAX);
        let mut client = LivenessServiceClient::new(self.options.peers.channel(target, &cx));
        let request = ExchangeRequest { heard: Some(convert::version(*heard)), endpoint: self.own_endpoint().await };
        let lacks_endpoint = request.endpoint.is_empty();
        let mut stream = client.exchange(request).await?.into_inner();
        let cell = &self.options.own.cell;
        let mut statements = Vec::new();
        loop {
            let watched = name.clone();
            let unheard = std::pin::pin!(self.unheard(watched));
            // Calls again once it has an address: the other instance may have no other way to learn it.
            let addressable = std::pin::pin!(async {
                if !lacks_endpoint {
                    std::future::pending::<()>().await;
                }
                while self.find_own_endpoint().is_none() {
                    self.world.sleep(WATCH_EVERY).await;
                }
            });
            let gone = futures_util::future::select(unheard, addressable);
            let message = std::pin::pin!(stream.message());
            let response = match futures_util::future::select(message, gone).await {
                futures_util::future::Either::Left((message, _)) => message?,
                futures_util::future::Either::Right(_) => return Ok(false),
            };
            let Some(response) = response else { return Ok(false) };
            if response.instance == self.name {
                return Ok(true);
            }
            *name = Some(response.instance.clone());
            *is_recent = true;
            if !response.followers.is_empty() {
                self.inside.lock().introduced.insert(target.endpoint.clone(), response.followers);
                self.follow.notify_one();
            }
            if let Some(config) = response.config {
                self.publish(ConfigDocument { revision: config.revision, document: config.document });
            }
            statements.extend(response.statements.into_iter().filter_map(|batch| convert::statement_of(cell, batch)));
            if !response.more {
                let version = convert::version_of(response.version.as_ref());
                let batch =
                    StatementBatch { whole: response.whole, version, statements: std::mem::take(&mut statements) };
                self.with(|core, now| core.apply_statements(now, &response.instance, batch));
                *heard = version;
            }
        }
    }

    fn find_own_endpoint(&self) -> Option<String> {
        let own = Arc::new((self.options.own.role, self.options.own.name.clone()));
        self.inside.lock().core.get(&own)?.endpoints.get(Listing::RPC).cloned()
    }

    /// The address of this instance, as soon as its own session has it, which takes only moments. Otherwise empty.
    async fn own_endpoint(&self) -> String {
        for _ in 0..OWN_LOOKS {
            if let Some(endpoint) = self.find_own_endpoint() {
                return endpoint;
            }
            self.world.sleep(OWN_LOOK_EVERY).await;
        }
        String::new()
    }

    /// Completes when the host of the instance `name` was silent for too long on the connection over which it follows this one:
    /// much sooner than the transport gives up.
    async fn unheard(&self, name: Option<String>) {
        let Some(name) = name else { return std::future::pending().await };
        loop {
            let link = self.inside.lock().incoming.get(&name).cloned();
            let Some(ago) = link.and_then(|link| link.heard()) else {
                self.world.sleep(LOOK_FOR_LINK_EVERY).await;
                continue;
            };
            if ago > LOST_AFTER {
                return;
            }
            self.world.sleep(WATCH_EVERY).await;
        }
    }
}
