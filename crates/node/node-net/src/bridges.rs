//! The host's bridges, which an operator maps to physical networks and may create or remove at any time.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::os::fd::OwnedFd;

use rustix::io::Errno;
use rustix::net::netlink::SocketAddrNetlink;
use rustix::net::{AddressFamily, RecvFlags, SocketFlags, SocketType, bind, recv, socket_with};

use crate::error::NetError;
use crate::names::Tag;
use crate::rtnetlink;

/// The netlink multicast group for link events.
const RTMGRP_LINK: u32 = 1;

/// The state of the host's devices that all networks depend on.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct HostDevices {
    /// The bridges that are up, each with its ifindex, which reveals a replacement.
    pub(crate) bridges: BTreeMap<String, u32>,
    /// Their MTUs, which limit those of provider networks.
    bridge_mtus: Vec<u32>,
    /// The uplinks of routers and networks that have lost their bridge.
    detached_uplinks: BTreeSet<String>,
    pub(crate) is_tunnel_up: bool,
}

impl HostDevices {
    pub(crate) fn read(tag: &Tag) -> Result<HostDevices, NetError> {
        let links = rtnetlink::links(None)?;
        let bridges = links.iter().filter(|(_, link)| link.is_bridge && link.up);
        // An uplink gets its alias together with its bridge, so one that is being created does not count.
        let detached =
            links.iter().filter(|(name, link)| tag.owns_link(name) && link.alias.is_some() && link.master.is_none());
        Ok(HostDevices {
            bridge_mtus: bridges.clone().map(|(_, link)| link.mtu).collect(),
            bridges: bridges.map(|(name, link)| (name.clone(), link.index)).collect(),
            detached_uplinks: detached.map(|(name, _)| name.clone()).collect(),
            is_tunnel_up: links.get(&tag.tunnel()).is_some_and(|link| link.up),
        })
    }
}

/// Opens a socket that becomes readable when a device in this thread's namespace changes.
pub(crate) fn subscribe() -> io::Result<OwnedFd> {
    let socket = socket_with(AddressFamily::NETLINK, SocketType::RAW, SocketFlags::CLOEXEC, None)?;
    bind(&socket, &SocketAddrNetlink::new(0, RTMGRP_LINK))?;
    Ok(socket)
}

/// Calls `notify` at once and after each change of the host's devices, on a separate thread, until it returns false.
pub(crate) fn when_devices_change(mut notify: impl FnMut() -> bool + Send + 'static) -> io::Result<()> {
    let socket = subscribe()?;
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
