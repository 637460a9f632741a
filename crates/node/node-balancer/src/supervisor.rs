//! The tasks of one balancer: they reconcile it when HAProxy ends or reports a change, and run the agent's checks.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use node_spec::balancer::{BalancerHealth, BalancerId, PoolId};
use parking_lot::Mutex;
use qemu::{Result, failed};
use tokio::net::unix::pipe;
use tokio::sync::{Notify, oneshot};
use world::World;

use crate::checks::PoolChecks;
use crate::instance::{Instance, Watchlist};
use crate::namespace::Namespace;
use crate::socket_limit::SocketLimit;

/// The shortest time between two reconciliations, and the same after a crash or a failure.
const PAUSE: Duration = Duration::from_millis(50);
const PAUSE_AFTER_FAILURE: Duration = Duration::from_secs(1);

/// The receiver of health changes.
pub(crate) type Callback = Arc<Mutex<Option<Arc<dyn Fn(BalancerId) + Send + Sync>>>>;

/// A task that ends when this is dropped.
struct Task {
    _stop: oneshot::Sender<()>,
}

impl Task {
    fn spawn(world: &World, name: &'static str, task: impl Future<Output = ()> + Send + 'static) -> Task {
        let (stop, stopped) = oneshot::channel();
        world.spawn(name, async move {
            tokio::select! {
                _ = stopped => {}
                () = task => {}
            }
        });
        Task { _stop: stop }
    }
}

/// Supervises a balancer until it is dropped.
pub(crate) struct Supervisor {
    slot: Arc<Slot>,
    _task: Task,
}

impl Supervisor {
    pub(crate) fn start(world: &World, id: BalancerId, on_change: Callback, sockets: SocketLimit) -> Supervisor {
        let slot = Arc::new(Slot {
            id,
            instance: Mutex::new(None),
            is_closed: AtomicBool::new(false),
            health: Mutex::new(None),
            changed: Notify::new(),
            on_change,
            sockets,
        });
        Supervisor { _task: Task::spawn(world, "balancer", supervise(world.clone(), Arc::clone(&slot))), slot }
    }

    pub(crate) fn slot(&self) -> Arc<Slot> {
        Arc::clone(&self.slot)
    }
}

/// Serializes the access to one [`Instance`].
pub(crate) struct Slot {
    id: BalancerId,
    /// Locked only on threads that may block.
    instance: Mutex<Option<Instance>>,
    is_closed: AtomicBool,
    health: Mutex<Option<BalancerHealth>>,
    changed: Notify,
    on_change: Callback,
    sockets: SocketLimit,
}

impl Slot {
    pub(crate) fn health(&self) -> Option<BalancerHealth> {
        self.health.lock().clone()
    }

    /// Runs `action` on a thread, to its end even if the caller is cancelled, and publishes the health afterwards.
    pub(crate) async fn run<T: Send + 'static>(
        self: &Arc<Self>,
        action: impl FnOnce(&mut Option<Instance>) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let slot = Arc::clone(self);
        qemu::files::off_thread("manage a load balancer", move || {
            let mut instance = slot.instance.lock();
            if slot.is_closed.load(Ordering::SeqCst) {
                return Err(failed!("load balancer {} was removed", slot.id));
            }
            let result = action(&mut instance);
            let health = instance.as_ref().map(Instance::health);
            let before = std::mem::replace(&mut *slot.health.lock(), health.clone());
            drop(instance);
            let on_change = slot.on_change.lock().clone();
            if let Some(on_change) = on_change.filter(|_| before != health) {
                on_change(slot.id);
            }
            result
        })
        .await
    }

    /// The same for an action that may change the processes or the checks.
    pub(crate) async fn change(
        self: &Arc<Self>,
        action: impl FnOnce(&mut Option<Instance>) -> Result<()> + Send + 'static,
    ) -> Result<()> {
        let slot = Arc::clone(self);
        self.run(move |instance| {
            slot.changed.notify_one();
            action(instance)
        })
        .await
    }

    /// Waits for a running action, and refuses further ones. Blocks.
    pub(crate) fn close(&self) -> Option<Instance> {
        self.is_closed.store(true, Ordering::SeqCst);
        self.instance.lock().take()
    }
}

async fn supervise(world: World, slot: Arc<Slot>) {
    let mut checkers: BTreeMap<PoolId, (u64, PoolChecks, Task)> = BTreeMap::new();
    slot.changed.notified().await;
    loop {
        let watchlist = match slot.run(|instance| Ok(instance.as_mut().map(Instance::maintain))).await {
            Ok(Some(watchlist)) => watchlist,
            Ok(None) => {
                checkers.clear();
                slot.changed.notified().await;
                continue;
            }
            Err(error) => {
                tracing::warn!(balancer = %slot.id, %error, "cannot supervise a load balancer");
                world.sleep(PAUSE_AFTER_FAILURE).await;
                continue;
            }
        };
        let inode = watchlist.namespace.inode();
        checkers.retain(|pool, (at, checks, _)| *at == inode && watchlist.checks.get(pool) == Some(&*checks));
        for (pool, checks) in &watchlist.checks {
            checkers.entry(*pool).or_insert_with(|| {
                let task = check(world.clone(), Arc::clone(&slot), Arc::clone(&watchlist.namespace), checks.clone());
                (inode, checks.clone(), Task::spawn(&world, "balancer checks", task))
            });
        }
        world.sleep(if watchlist.has_failed { PAUSE_AFTER_FAILURE } else { PAUSE }).await;
        tokio::select! {
            () = slot.changed.notified() => {}
            () = event(&world, &watchlist) => {}
        }
    }
}

/// Waits until the balancer needs to be reconciled.
async fn event(world: &World, watchlist: &Watchlist) {
    let Some(interval) = watchlist.interval else { return std::future::pending().await };
    let watch = async {
        let is_watched = match &watchlist.process {
            Some(process) => tokio::select! {
                ended = process.ended() => ended.is_ok(),
                output = has_output(&watchlist.output) => output.is_ok(),
            },
            None => false,
        };
        if !is_watched {
            std::future::pending::<()>().await;
        }
    };
    let _elapsed = world.timeout(interval, watch).await;
}

/// Waits for output in a pipe, and leaves it there.
async fn has_output(path: &Path) -> std::io::Result<()> {
    let output = pipe::OpenOptions::new().read_write(true).open_receiver(path)?;
    output.readable().await
}

async fn check(world: World, slot: Arc<Slot>, namespace: Arc<Namespace>, checks: PoolChecks) {
    loop {
        let next = world.now() + checks.interval();
        let recorded = match checks.run(&world, &namespace, &slot.sockets).await {
            Ok(results) => {
                let (monitor, changed) = (checks.monitor.clone(), Arc::clone(&slot));
                slot.run(move |instance| {
                    if instance.as_mut().is_some_and(|instance| instance.record_checks(&monitor, &results)) {
                        changed.changed.notify_one();
                    }
                    Ok(())
                })
                .await
            }
            Err(error) => Err(error),
        };
        if let Err(error) = recorded {
            tracing::warn!(balancer = %slot.id, %error, "cannot check the members of a load balancer");
        }
        world.sleep_until(next).await;
    }
}
