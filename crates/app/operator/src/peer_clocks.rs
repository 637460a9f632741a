//! The clocks of processes that cannot answer a health check, because TLS fails between the two times.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use pki::Identity;
use world::{Mono, Wall, World};

use crate::reports::ClockOffset;

/// A process whose clock differs compares it several times within this span.
const RETENTION: Duration = Duration::from_secs(30);
/// A reading may be this old when it arrives.
const DELAY_MAX: Duration = Duration::from_secs(10);

struct ClockReading {
    wall: Wall,
    received: Mono,
}

/// The latest readings that other processes have sent. Clones share them.
#[derive(Clone, Default)]
pub struct PeerClocks(Arc<Mutex<BTreeMap<Identity, ClockReading>>>);

impl PeerClocks {
    /// Records that the clock of `peer` has just shown `wall`.
    pub fn record(&self, world: &World, peer: Identity, wall: Wall) {
        self.0.lock().insert(peer, ClockReading { wall, received: world.now() });
    }

    /// The offsets from this process's present clock, so that its own correction counts at once.
    pub(crate) fn measure(&self, world: &World) -> Vec<(Identity, ClockOffset)> {
        let mut readings = self.0.lock();
        readings.retain(|_, reading| world.now().since(reading.received) < RETENTION);
        let to_micros = |span: Duration| i64::try_from(span.as_micros()).unwrap_or(i64::MAX);
        let measure = |reading: &ClockReading| {
            let own = world.wall().before(world.now().since(reading.received));
            let least = to_micros(reading.wall.apparent_since(own)) - to_micros(own.apparent_since(reading.wall));
            ClockOffset { least, most: least.saturating_add(to_micros(DELAY_MAX)) }
        };
        readings.iter().map(|(peer, reading)| (peer.clone(), measure(reading))).collect()
    }
}
