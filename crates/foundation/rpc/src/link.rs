//! The connection under a call.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// The connection that a call arrived on; in the request's extensions, if there is one. Holding it does not keep the
/// connection open.
#[derive(Clone)]
pub struct Link {
    heard: Arc<dyn Fn() -> Option<Duration> + Send + Sync>,
    refused: Arc<AtomicBool>,
}

impl Link {
    /// A connection; `heard` implements [`Link::heard`].
    pub fn new(heard: impl Fn() -> Option<Duration> + Send + Sync + 'static) -> Link {
        Link { heard: Arc::new(heard), refused: Arc::default() }
    }

    /// Whether it was ended because the peer's key was revoked.
    pub fn is_refused(&self) -> bool {
        self.refused.load(Ordering::Acquire)
    }

    /// Marks the connection as about to end because the peer's key was revoked.
    pub(crate) fn refuse(&self) {
        self.refused.store(true, Ordering::Release);
    }

    /// How long ago the peer's host last showed that it is up: by data, an ACK or a keepalive reply, which the kernel
    /// sends regardless of its processes. While the host is reachable, this stays at little more than a second. `None`:
    /// the connection has ended.
    pub fn heard(&self) -> Option<Duration> {
        (self.heard)()
    }
}

impl fmt::Debug for Link {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Link").field(&self.heard()).finish()
    }
}

/// The connection that a call came over. None for calls within a process.
pub fn link_of<T>(request: &tonic::Request<T>) -> Option<Link> {
    request.extensions().get::<Link>().cloned()
}
