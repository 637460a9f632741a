//! Follows the confirmations of every live coordinator, with one stream each.

use std::collections::BTreeSet;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::select;
use names::{Directory, Listing, Status};
use parking_lot::Mutex;
use pki::Role;
use proto::coordinator::v1::WatchConfirmationsRequest;
use proto::coordinator::v1::network_status_service_client::NetworkStatusServiceClient;
use rpc::{Peers, Target};
use telemetry::{Cx, Ring};
use throttle::Retry;

use crate::reports::Reports;

const BACKOFF_MIN: Duration = Duration::from_millis(100);
const BACKOFF_MAX: Duration = Duration::from_secs(2);
/// The timeout for opening a stream.
const OPEN_WAIT_MAX: Duration = Duration::from_secs(10);

pub(crate) struct Follower {
    pub(crate) ring: Arc<Ring>,
    pub(crate) peers: Arc<dyn Peers>,
    pub(crate) directory: Arc<Directory>,
    pub(crate) reports: Arc<Mutex<Reports>>,
}

impl Follower {
    /// Starts a task for each present and future coordinator.
    pub(crate) async fn run(self: Arc<Self>) {
        let (mut followed, mut seen) = (BTreeSet::new(), 0);
        loop {
            for listing in self.directory.of(Role::Coordinator) {
                let (role, name) = (listing.identity.role, listing.identity.name.clone());
                if followed.insert((role, name.clone())) {
                    self.ring.world().spawn("network status stream", Arc::clone(&self).follow(role, name));
                }
            }
            seen = self.directory.control_changed(seen).await;
        }
    }

    /// Follows one coordinator whenever it is alive. The stream of one that hangs would stay open, and its confirmations
    /// would hide later failures.
    async fn follow(self: Arc<Self>, role: Role, name: String) {
        let key = format!("{role:?}/{name}");
        let alive = || self.directory.get(role, &name).filter(|listing| listing.status == Status::Alive);
        loop {
            let listing = self.wait_for(alive).await;
            let is_same = |now: Arc<Listing>| now.session == listing.session && now.target() == listing.target();
            let has_ended = self.wait_for(|| (!alive().is_some_and(is_same)).then_some(()));
            select(pin!(has_ended), pin!(self.read_all(&key, &listing))).await;
            self.reports.lock().ended(&key);
        }
    }

    /// Waits until `find`, which reads the listings of control processes, has a result.
    async fn wait_for<T>(&self, find: impl Fn() -> Option<T>) -> T {
        loop {
            let seen = self.directory.control_changes();
            if let Some(found) = find() {
                return found;
            }
            self.directory.control_changed(seen).await;
        }
    }

    /// Reads one stream after another from a process. It never returns.
    async fn read_all(&self, key: &str, listing: &Listing) {
        let Some(target) = listing.target() else { return std::future::pending().await };
        let mut backoff = Retry::new(BACKOFF_MIN, BACKOFF_MAX);
        loop {
            if let Err(error) = self.read(key, &target, &mut backoff).await {
                tracing::debug!(%target, %error, "no network confirmations from this coordinator");
            }
            self.reports.lock().ended(key);
            backoff.wait(self.ring.world()).await;
        }
    }

    async fn read(&self, key: &str, target: &Target, backoff: &mut Retry) -> Result<(), rpc::Error> {
        let cx = Cx::root(&self.ring, None, self.ring.world().now() + OPEN_WAIT_MAX);
        let mut client = NetworkStatusServiceClient::new(self.peers.channel(target, &cx));
        let mut stream = client.watch_confirmations(WatchConfirmationsRequest {}).await?.into_inner();
        while let Some(message) = stream.message().await? {
            backoff.reset();
            self.reports.lock().apply(key, &message);
        }
        Ok(())
    }
}
