//! TCP keep-alive for NBD connections.
//!
//! A guest that waits for a reply sends nothing, so only a probe reveals that the server's host has restarted. Before 10.1, QEMU
//! cannot set the idle time of a socket, and the kernel's default is two hours.

const IDLE_TIME: &str = "/proc/sys/net/ipv4/tcp_keepalive_time";
const IDLE_SECONDS: u32 = 30;

/// Lowers the host's idle time before the first probe, unless it is low already.
pub(crate) fn shorten_idle_time() {
    let present = std::fs::read_to_string(IDLE_TIME).ok().and_then(|text| text.trim().parse::<u32>().ok());
    if present.is_none_or(|seconds| seconds > IDLE_SECONDS)
        && let Err(error) = std::fs::write(IDLE_TIME, IDLE_SECONDS.to_string())
    {
        tracing::warn!(%error, "cannot set net.ipv4.tcp_keepalive_time: a guest may wait long for a host that has restarted");
    }
}
