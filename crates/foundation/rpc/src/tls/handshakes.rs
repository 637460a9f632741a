//! Limits the handshakes in progress, so that slow peers cannot lock others out.
//!
//! Any peer that reaches the port may begin one, with or without a certificate. When all slots are taken, a new
//! handshake evicts the oldest, once that has had enough time: a legitimate handshake takes milliseconds.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::select;
use parking_lot::Mutex;
use tokio::sync::Notify;
use world::{Mono, World};

/// Handshakes in progress; further connections wait in the kernel's queue.
pub(super) const SLOTS: usize = 512;
/// The minimum time before a handshake is evicted, even when all processes connect at once after an outage.
const EVICTION_AGE_MIN: Duration = Duration::from_secs(1);

/// The handshake slots of one listener.
pub struct Handshakes {
    world: World,
    slots: usize,
    open: Mutex<OpenHandshakes>,
    /// Notified when a slot is freed.
    freed: Notify,
}

#[derive(Default)]
struct OpenHandshakes {
    next: u64,
    all: BTreeMap<u64, (Mono, Arc<Notify>)>,
}

impl Handshakes {
    /// Allows `slots` handshakes at a time.
    pub fn new(world: &World, slots: usize) -> Arc<Handshakes> {
        Arc::new(Handshakes { world: world.clone(), slots, open: Mutex::default(), freed: Notify::new() })
    }

    /// Waits for a slot.
    pub async fn acquire(self: &Arc<Self>) -> HandshakeSlot {
        loop {
            let mut freed = pin!(self.freed.notified());
            freed.as_mut().enable();
            match self.try_acquire() {
                Ok(slot) => return slot,
                Err(wait) => drop(select(freed, self.world.sleep(wait)).await),
            }
        }
    }

    /// A slot, or the time until the oldest handshake may be evicted.
    fn try_acquire(self: &Arc<Self>) -> Result<HandshakeSlot, Duration> {
        let now = self.world.now();
        let mut open = self.open.lock();
        if open.all.len() >= self.slots {
            let age = open.all.first_key_value().map_or(EVICTION_AGE_MIN, |(_, (since, _))| now.since(*since));
            if age < EVICTION_AGE_MIN {
                return Err(EVICTION_AGE_MIN - age);
            }
            if let Some((_, (_, evicted))) = open.all.pop_first() {
                evicted.notify_one();
            }
        }
        open.next += 1;
        let (number, evicted) = (open.next, Arc::new(Notify::new()));
        open.all.insert(number, (now, Arc::clone(&evicted)));
        Ok(HandshakeSlot { handshakes: Arc::clone(self), number, evicted })
    }
}

/// A handshake slot, freed on drop.
pub struct HandshakeSlot {
    handshakes: Arc<Handshakes>,
    number: u64,
    evicted: Arc<Notify>,
}

impl HandshakeSlot {
    /// Completes when another handshake has evicted this one.
    pub async fn evicted(&self) {
        self.evicted.notified().await;
    }
}

impl Drop for HandshakeSlot {
    fn drop(&mut self) {
        self.handshakes.open.lock().all.remove(&self.number);
        self.handshakes.freed.notify_waiters();
    }
}

#[cfg(test)]
mod tests {
    use world::os::OsHost;

    use super::*;

    #[tokio::test]
    async fn full_queue_replaces_its_oldest_expired_entry() {
        let dir = std::env::temp_dir();
        let world = OsHost::world(tokio::runtime::Handle::current(), &dir);
        let handshakes = Handshakes::new(&world, SLOTS);
        let (begun, mut slots) = (world.now(), Vec::new());
        for _ in 0..SLOTS {
            slots.push(handshakes.acquire().await);
        }
        let more = handshakes.acquire().await;
        assert!(world.now().since(begun) >= EVICTION_AGE_MIN, "the oldest handshake was evicted too early");
        slots[0].evicted().await;
        assert_eq!(handshakes.open.lock().all.len(), SLOTS);
        // A free slot is available at once.
        drop(more);
        drop(handshakes.try_acquire().expect("a slot is free"));
    }
}
