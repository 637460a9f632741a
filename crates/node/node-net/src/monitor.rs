//! Repairs a network when the kernel announces a change of its devices, and reports the damage that remains.
//!
//! Each network has a task, which has no timer while the network is intact. The events are not decoded: the agent's own
//! changes cause them too, so only an inspection (`node/repair.rs`) can identify damage.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::task::Poll;
use std::time::Duration;

use driver::{DriverError, NetworkId, NetworkState};
use parking_lot::Mutex;
use socket2::Socket;
use tokio::io::unix::AsyncFd;
use tokio::sync::watch;
use world::World;

use crate::error::NetError;
use crate::node::NodeNet;
use crate::sys::{self, off_thread};

/// The pause before an inspection. Events come in bursts, and another program may undo each repair.
const DEBOUNCE: Duration = Duration::from_secs(1);
const RETRY_PAUSE: Duration = Duration::from_secs(4);
/// The consecutive failures to apply a description that are reported. The agent retries them.
const FAILURES_MAX: u32 = 3;

/// Monitors the networks of one agent until it is dropped.
pub(crate) struct Monitor {
    world: World,
    node: Weak<NodeNet>,
    networks: Mutex<BTreeMap<NetworkId, MonitoredNetwork>>,
    /// Each inspection takes a thread, and a change of the host concerns all networks at once.
    inspection_lock: Arc<tokio::sync::Mutex<()>>,
}

struct MonitoredNetwork {
    /// Requests an inspection. Dropping it ends the task.
    wake: watch::Sender<()>,
    /// The findings of the last inspection.
    problems: Arc<Mutex<Vec<String>>>,
    failures: u32,
    /// Why its description cannot be applied.
    error: Option<String>,
    /// Its description, if it has an uplink.
    provider: Option<NetworkState>,
}

impl Monitor {
    pub(crate) fn new(world: &World, node: &Arc<NodeNet>) -> Monitor {
        Monitor {
            world: world.clone(),
            node: Arc::downgrade(node),
            networks: Mutex::default(),
            inspection_lock: Arc::default(),
        }
    }

    /// Monitors a network whose description was applied with this result.
    pub(crate) fn register(&self, id: NetworkId, result: &Result<(), DriverError>) {
        let mut networks = self.networks.lock();
        let network = networks.entry(id).or_insert_with(|| self.start_task(id));
        if let Err(error) = result {
            network.failures = network.failures.saturating_add(1);
            // A refused description is its author's mistake, and no fault of the node.
            let is_reported = network.failures >= FAILURES_MAX && !matches!(error, DriverError::Refused(_));
            network.error = is_reported.then(|| format!("network {id} cannot be set up: {error}"));
        } else if network.failures > 0 {
            network.failures = 0;
            network.error = None;
            // Inspections have skipped it meanwhile.
            network.wake.send_replace(());
        }
    }

    /// Notes an applied description, and inspects the network if its uplink has changed. If the bridge is missing, no
    /// device announces that.
    pub(crate) fn note_uplink(&self, state: &NetworkState) {
        let mut networks = self.networks.lock();
        let Some(network) = networks.get_mut(&state.spec.id) else { return };
        let uplink = state.spec.uplink.as_ref();
        if network.provider.as_ref().and_then(|known| known.spec.uplink.as_ref()) != uplink {
            network.wake.send_replace(());
        }
        network.provider = uplink.map(|_| state.clone());
    }

    pub(crate) fn list_provider_networks(&self) -> Vec<NetworkState> {
        self.networks.lock().values().filter_map(|network| network.provider.clone()).collect()
    }

    pub(crate) fn unregister(&self, id: NetworkId) {
        self.networks.lock().remove(&id);
    }

    pub(crate) fn inspect_all(&self) {
        for network in self.networks.lock().values() {
            network.wake.send_replace(());
        }
    }

    pub(crate) fn describe_problems(&self) -> Vec<String> {
        let mut problems = Vec::new();
        for network in self.networks.lock().values() {
            problems.extend(network.error.clone());
            problems.extend_from_slice(&network.problems.lock());
        }
        // Each network of a router reports that router's problem.
        problems.sort_unstable();
        problems.dedup();
        problems
    }

    fn start_task(&self, id: NetworkId) -> MonitoredNetwork {
        let wake = watch::Sender::new(());
        let task = Task {
            id,
            world: self.world.clone(),
            node: Weak::clone(&self.node),
            problems: Arc::default(),
            inspection_lock: Arc::clone(&self.inspection_lock),
        };
        let problems = Arc::clone(&task.problems);
        self.world.spawn("network monitor", task.run(wake.subscribe()));
        MonitoredNetwork { wake, problems, failures: 0, error: None, provider: None }
    }
}

struct Task {
    id: NetworkId,
    world: World,
    /// Weak, because a dropped driver must release the sockets of its networks' services.
    node: Weak<NodeNet>,
    problems: Arc<Mutex<Vec<String>>>,
    inspection_lock: Arc<tokio::sync::Mutex<()>>,
}

impl Task {
    async fn run(self, mut wake: watch::Receiver<()>) {
        loop {
            self.world.sleep(DEBOUNCE).await;
            if wake.has_changed().is_err() {
                return;
            }
            match self.inspect().await {
                Ok(sockets) => tokio::select! {
                    _ = wake.changed() => {}
                    () = wait_for_event(&sockets) => {}
                },
                Err(error) => {
                    tracing::warn!(network = %self.id, %error, "cannot repair a network");
                    *self.problems.lock() = vec![format!("network {} cannot be repaired: {error}", self.id)];
                    self.world.sleep(RETRY_PAUSE).await;
                }
            }
        }
    }

    /// Repairs the network, and returns the sockets that announce its next change.
    async fn inspect(&self) -> Result<Vec<AsyncFd<Socket>>, NetError> {
        let _one_at_a_time = self.inspection_lock.lock().await;
        let Some(node) = self.node.upgrade() else { return Ok(Vec::new()) };
        let id = self.id;
        let problems = Arc::clone(&self.problems);
        let inspection = off_thread("inspect a network", move || {
            // First, so that no change is missed.
            let sockets = node.subscribe(id)?;
            let remaining = node.repair(id)?;
            *problems.lock() = remaining;
            Ok(sockets)
        });
        let sockets = inspection.await?.into_iter().map(|socket| sys::watch(socket.into()));
        sockets.collect::<Result<_, _>>().map_err(NetError::io("monitor its devices"))
    }
}

async fn wait_for_event(sockets: &[AsyncFd<Socket>]) {
    std::future::poll_fn(|context| {
        let has_event = sockets.iter().any(|socket| socket.poll_read_ready(context).is_ready());
        if has_event { Poll::Ready(()) } else { Poll::Pending }
    })
    .await;
}
