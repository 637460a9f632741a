//! Ports that no concurrent test uses.

use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener};
use std::ops::Range;
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net::{self as unix, UnixListener};
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Mutex, OnceLock, PoisonError};
use std::time::SystemTime;

/// Below the kernel's ephemeral port range.
const PORTS: Range<u16> = 10_000..30_000;

/// A free port on loopback, reserved as by [`free_port_on`].
pub fn free_port() -> u16 {
    free_port_on(Ipv4Addr::LOCALHOST.into())
}

/// A free port of `host`. It stays reserved while this process lives, so a restarted server can reuse it.
///
/// # Panics
/// If there is none.
pub fn free_port_on(host: IpAddr) -> u16 {
    static NEXT: OnceLock<AtomicU32> = OnceLock::new();
    // Each process starts at a different port, and counts up from there.
    let next = NEXT.get_or_init(|| {
        let nanos = SystemTime::UNIX_EPOCH.elapsed().map_or(0, |since| since.subsec_nanos());
        AtomicU32::new(std::process::id() * 79 + nanos / 1000)
    });
    let port = PORTS
        .map(|_| PORTS.start + (next.fetch_add(1, Ordering::Relaxed) % PORTS.len() as u32) as u16)
        .find(|port| reserve(host, *port) && TcpListener::bind(SocketAddr::new(host, *port)).is_ok());
    port.unwrap_or_else(|| panic!("no port of {host} is free"))
}

/// Reserves the port by binding an abstract socket name, which is exclusive and is released when the process exits.
fn reserve(host: IpAddr, port: u16) -> bool {
    static RESERVED: Mutex<Vec<UnixListener>> = Mutex::new(Vec::new());
    let name = unix::SocketAddr::from_abstract_name(format!("mainstay/{host}/{port}"));
    let Ok(taken) = name.and_then(|name| UnixListener::bind_addr(&name)) else { return false };
    RESERVED.lock().unwrap_or_else(PoisonError::into_inner).push(taken);
    true
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn port_is_never_assigned_twice() {
        let host = Ipv4Addr::LOCALHOST.into();
        let port = free_port_on(host);
        assert!(!reserve(host, port));
        assert_ne!(free_port_on(host), port);
    }
}
