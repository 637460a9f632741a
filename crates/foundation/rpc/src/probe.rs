//! Checks whether a silent host is up, and whether a process still listens there.

use std::time::Duration;

use world::BoxFuture;

/// The result of an attempt to connect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Probe {
    /// The host accepted the connection. The process behind it may still be unresponsive.
    Connected,
    /// The host answered that no process listens there.
    Refused,
    /// No answer in time, or the network reported that there is no route.
    Silent,
    /// The attempt could not be made: this says nothing about the host.
    Untried,
}

/// Probes endpoints by connecting to them.
pub trait Prober: Send + Sync {
    /// Tries to connect to `endpoint` (`address:port`), and takes no longer than `within`.
    fn probe(&self, endpoint: &str, within: Duration) -> BoxFuture<'static, Probe>;

    /// Whether a process at `endpoint` answers a TLS handshake within this time, if only with an alert. Unlike a connection,
    /// which the kernel accepts, that shows that the process runs. Always false on a network without TLS.
    fn answers_tls(&self, _endpoint: &str, _within: Duration) -> BoxFuture<'static, bool> {
        Box::pin(std::future::ready(false))
    }
}
