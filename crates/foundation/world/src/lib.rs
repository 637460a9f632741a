//! The boundary between Mainstay and everything outside it: time, randomness, tasks and the local disk.
//!
//! Every shell receives one [`World`] and reaches the outside through nothing else. `main` provides a world that is the
//! operating system ([`os::OsHost`]); the simulator provides one in which time jumps from event to event, tasks run in
//! an order drawn from a seed, and a disk loses unsynced data. Code that takes a `World` cannot distinguish them, so a
//! whole cell with its faults runs in one process, reproducibly byte for byte.
//!
//! Peers, the fifth part of this boundary, are provided by the `rpc` crate, which owns the connection type.
//!
//! [`duration`], [`size`], [`number`] and [`boolean`] parse typed values for all layers.
//!
//! Out of scope: sockets, the file system at large, and environment variables.

pub mod blocking;
pub mod boolean;
pub mod clock_guard;
mod disk;
pub mod duration;
pub mod frames;
pub mod ids;
pub mod inputs;
pub mod number;
pub mod origin;
pub mod os;
pub mod permits;
pub mod size;
mod time;
mod time_bounds;

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

pub use disk::{Disk, DiskError, Folder, Log, Tally};
pub use time::{Mono, Wall};
pub use time_bounds::{CLOCK_CHECK_INTERVAL, TimeBounds};

/// A boxed future that may move between threads.
pub type BoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// The implementation of a [`World`]: the operating system, or a simulation.
pub trait Host: Send + Sync {
    /// Runs `task` until it ends or the process does. `name` appears in logs, dumps and the simulator's event log.
    fn spawn(&self, name: &'static str, task: BoxFuture<'static, ()>);
    /// The monotonic clock.
    fn now(&self) -> Mono;
    /// The wall clock. It may jump; nothing is ordered by it.
    fn wall(&self) -> Wall;
    /// The guarded time. A host that wraps another must pass it on.
    fn time(&self) -> TimeBounds {
        TimeBounds::exact(self.wall())
    }
    /// Completes at `when` or soon after.
    fn sleep_until(&self, when: Mono) -> BoxFuture<'static, ()>;
    /// Fills `bytes` with randomness that is fit for secrets (in the simulator: drawn from the seed).
    fn fill_random(&self, bytes: &mut [u8]);
    /// The disk of this process.
    fn disk(&self) -> Arc<dyn Disk>;
}

/// The handle through which a shell reaches the outside. Cloning is cheap.
#[derive(Clone)]
pub struct World {
    host: Arc<dyn Host>,
}

/// The time that [`World::timeout`] allowed has passed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("no result in time")]
pub struct TimeoutError;

impl World {
    /// A world backed by `host`.
    pub fn new(host: Arc<dyn Host>) -> World {
        World { host }
    }

    /// Runs `task` concurrently; it ends with the process at the latest.
    pub fn spawn(&self, name: &'static str, task: impl Future<Output = ()> + Send + 'static) {
        self.host.spawn(name, Box::pin(task));
    }

    /// The monotonic clock of this process.
    pub fn now(&self) -> Mono {
        self.host.now()
    }

    /// The wall clock: for display and for certificates, never for ordering.
    pub fn wall(&self) -> Wall {
        self.host.wall()
    }

    /// The time for decisions about expiry and schedules.
    pub fn time(&self) -> TimeBounds {
        self.host.time()
    }

    /// Waits for `span`.
    pub fn sleep(&self, span: Duration) -> BoxFuture<'static, ()> {
        self.host.sleep_until(self.now() + span)
    }

    /// Waits until `when`.
    pub fn sleep_until(&self, when: Mono) -> BoxFuture<'static, ()> {
        self.host.sleep_until(when)
    }

    /// Runs `future` until `when` at the latest, and then drops it.
    pub async fn timeout_at<T>(&self, when: Mono, future: impl Future<Output = T> + Send) -> Result<T, TimeoutError> {
        let future = std::pin::pin!(future);
        match futures_util::future::select(future, self.host.sleep_until(when)).await {
            futures_util::future::Either::Left((value, _)) => Ok(value),
            futures_util::future::Either::Right(((), _)) => Err(TimeoutError),
        }
    }

    /// Runs `future` for at most `span`.
    pub async fn timeout<T>(&self, span: Duration, future: impl Future<Output = T> + Send) -> Result<T, TimeoutError> {
        self.timeout_at(self.now() + span, future).await
    }

    /// Random bytes, fit for keys and tokens.
    pub fn random<const N: usize>(&self) -> [u8; N] {
        let mut bytes = [0; N];
        self.host.fill_random(&mut bytes);
        bytes
    }

    /// Fills `bytes` like [`World::random`].
    pub fn fill_random(&self, bytes: &mut [u8]) {
        self.host.fill_random(bytes);
    }

    /// A random number in `0..below`. Its bias is below 2⁻³² for the small ranges it is meant for.
    ///
    /// # Panics
    /// If `below` is zero: there is no such number.
    pub fn random_below(&self, below: u64) -> u64 {
        assert!(below > 0, "no number is below zero");
        u64::from_le_bytes(self.random()) % below
    }

    /// The disk of this process.
    pub fn disk(&self) -> Arc<dyn Disk> {
        self.host.disk()
    }
}
