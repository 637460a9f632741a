//! The wall clock that decides whether certificates are valid.

use std::sync::Arc;
use std::time::Duration;

use rustls::pki_types::UnixTime;
use rustls::time_provider::TimeProvider;
use world::{Wall, World};

/// The wall clock may be set at any time, so it is checked at least this often.
const CHECK_INTERVAL: Duration = Duration::from_secs(600);

/// Completes when the wall clock reaches `when`.
pub(crate) async fn reached(world: &World, when: Wall) {
    loop {
        let left = when.as_micros().saturating_sub(world.wall().as_micros());
        if left == 0 {
            return;
        }
        world.sleep(Duration::from_micros(left).min(CHECK_INTERVAL)).await;
    }
}

/// The same clock, for verifying certificates.
pub(crate) fn of(world: &World) -> Arc<dyn TimeProvider> {
    Arc::new(WorldClock(world.clone()))
}

struct WorldClock(World);

impl std::fmt::Debug for WorldClock {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("OfWorld")
    }
}

impl TimeProvider for WorldClock {
    fn current_time(&self) -> Option<UnixTime> {
        Some(UnixTime::since_unix_epoch(Duration::from_micros(self.0.wall().as_micros())))
    }
}
