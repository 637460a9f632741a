//! A real world, except for its clock, which a test can advance.
//!
//! Sockets have no simulated time. A test of a silent connection would wait as long as the product does; in this world,
//! [`FastClock::while_waiting`] advances the clock until the event has happened.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use futures_util::future::{Either, select};
use parking_lot::Mutex;
use tokio::sync::Notify;
use world::{BoxFuture, Disk, Host, Mono, Wall, World};

/// How far the clock is advanced each time, and how long tasks get in between to react.
const JUMP: Duration = Duration::from_millis(250);
const JUMP_INTERVAL: Duration = Duration::from_millis(1);

/// Advances the clock.
#[derive(Clone)]
pub struct FastClock {
    real: World,
    ahead: Arc<ClockOffset>,
}

#[derive(Default)]
struct ClockOffset {
    by: Mutex<Duration>,
    changed: Notify,
}

impl FastClock {
    /// A world like `real`, and the handle that advances its clock.
    pub fn new(real: World) -> (FastClock, World) {
        let hurry = FastClock { real, ahead: Arc::default() };
        (hurry.clone(), World::new(Arc::new(hurry)))
    }

    /// Advances the clock repeatedly until `future` completes.
    pub async fn while_waiting<T>(&self, future: impl Future<Output = T> + Send) -> T {
        let mut future = std::pin::pin!(future);
        loop {
            match select(future.as_mut(), self.real.sleep(JUMP_INTERVAL)).await {
                Either::Left((value, _)) => return value,
                Either::Right(((), _)) => {}
            }
            *self.ahead.by.lock() += JUMP;
            self.ahead.changed.notify_waiters();
        }
    }

    fn by(&self) -> Duration {
        *self.ahead.by.lock()
    }
}

#[async_trait]
impl Host for FastClock {
    fn spawn(&self, name: &'static str, task: BoxFuture<'static, ()>) {
        self.real.spawn(name, task);
    }

    fn now(&self) -> Mono {
        self.real.now() + self.by()
    }

    fn wall(&self) -> Wall {
        self.real.wall() + self.by()
    }

    fn sleep_until(&self, when: Mono) -> BoxFuture<'static, ()> {
        let hurry = self.clone();
        Box::pin(async move {
            loop {
                // Subscribed before the clock is read, so that a jump in between is not missed.
                let mut changed = std::pin::pin!(hurry.ahead.changed.notified());
                changed.as_mut().enable();
                let left = when.since(hurry.now());
                if left.is_zero() {
                    return;
                }
                let (Either::Left(_) | Either::Right(_)) = select(changed, hurry.real.sleep(left)).await;
            }
        })
    }

    fn fill_random(&self, bytes: &mut [u8]) {
        for part in bytes.chunks_mut(32) {
            part.copy_from_slice(&self.real.random::<32>()[..part.len()]);
        }
    }

    fn disk(&self) -> Arc<dyn Disk> {
        self.real.disk()
    }
}
