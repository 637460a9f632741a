//! The host's bridges, which an operator maps to physical networks and may create at any time.

use std::collections::BTreeSet;
use std::io;

use rustix::io::Errno;
use rustix::net::netlink::SocketAddrNetlink;
use rustix::net::{AddressFamily, RecvFlags, SocketFlags, SocketType, bind, recv, socket_with};

use crate::error::NetError;
use crate::rtnetlink;

/// The netlink multicast group for link events.
const RTMGRP_LINK: u32 = 1;

/// The host's current bridges.
pub(crate) fn list() -> Result<BTreeSet<String>, NetError> {
    Ok(rtnetlink::links(None)?.into_iter().filter(|(_, link)| link.is_bridge).map(|(name, _)| name).collect())
}

/// Calls `notify` at once and after each change of the host's devices, on a separate thread, until it returns false.
pub(crate) fn when_devices_change(mut notify: impl FnMut() -> bool + Send + 'static) -> io::Result<()> {
    let socket = socket_with(AddressFamily::NETLINK, SocketType::RAW, SocketFlags::CLOEXEC, None)?;
    bind(&socket, &SocketAddrNetlink::new(0, RTMGRP_LINK))?;
    let follow = move || {
        let mut ignored = [0; 16_384];
        let mut next = |flags| recv(&socket, &mut ignored, flags);
        while notify() {
            match next(RecvFlags::empty()) {
                // A buffer overflow also means that something has changed.
                Ok(_) | Err(Errno::NOBUFS | Errno::INTR) => {}
                Err(error) => {
                    tracing::warn!(%error, "changes of the host's devices are no longer monitored");
                    return;
                }
            }
            // Events come in bursts: drain the socket and notify once.
            while next(RecvFlags::DONTWAIT).is_ok() {}
        }
    };
    std::thread::Builder::new().name("host devices".into()).spawn(follow).map(drop)
}
