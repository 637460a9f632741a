//! The wall clock that decides whether certificates are valid.
//!
//! TLS uses the plain wall clock, not the guard's bounds: a corrected clock must restore all connections at once, also those
//! through which a time is confirmed.

use std::sync::Arc;
use std::time::Duration;

use pki::Role;
use rustls::pki_types::UnixTime;
use rustls::time_provider::TimeProvider;
use world::{BoxFuture, Wall, World};

/// Whether the certificate of a caller with `role` has expired at `end`. A clock that jumps back does not revive it.
pub fn has_expired(world: &World, role: Role, end: Wall) -> bool {
    let time = world.time();
    // These issue their own certificates, and must be able to confirm that the earlier time is the right one.
    let is_exempt = [Role::Operator, Role::Control].contains(&role);
    let now = if is_exempt { time.wall() } else { time.wall().later(time.estimate()) };
    !now.is_before(end)
}

/// Completes when a certificate that was just verified expires at `end`. The time left is measured on the monotonic clock,
/// so that a jump ends no connection.
pub(crate) fn wait_for_expiry(world: &World, end: Wall) -> BoxFuture<'static, ()> {
    world.sleep(end.apparent_since(world.wall()).min(pki::LEAF_VALID))
}

/// Whether the text of an error says that either end has rejected the dates of a certificate. Only texts cross HTTP/2 and gRPC.
pub fn is_date_error(error: &str) -> bool {
    ["certificate expired", "certificate not valid yet", "CertificateExpired"].iter().any(|text| error.contains(text))
}

/// Appends the likely cause to such an error.
pub(super) fn explain(error: String) -> String {
    if !is_date_error(&error) {
        return error;
    }
    format!("{error}; the clock of this host or of the peer is wrong (check `timedatectl`), or one was off for months")
}

/// The clock for verifying certificates.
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

#[cfg(test)]
mod tests {
    #[test]
    fn date_error_names_the_clock() {
        assert!(super::explain("invalid peer certificate: certificate not valid yet".to_owned()).contains("clock"));
    }
}
