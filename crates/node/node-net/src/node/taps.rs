//! Port taps: created when a guest starts, and retained while it runs.

use std::collections::BTreeSet;
use std::io;
use std::os::fd::OwnedFd;
use std::time::Duration;

use driver::{GuestId, NetworkId, PortId};

use super::NodeNet;
use crate::error::NetError;
use crate::plan::{Plan, PlannedPort};
use crate::rtnetlink::{self, Change, Link, Setting};
use crate::{devices, names, netns, shaping, sys};

/// Retries for a tap that another process still has open. An exiting process releases it within this time.
const TAP_TRIES: u32 = 20;
const TAP_PAUSE: Duration = Duration::from_millis(25);

impl NodeNet {
    /// Opens a port's tap for the single process that runs its guest, creating it if needed. The network must have been
    /// ensured with the port. Each frame on the tap has a virtio header (`vnet_hdr`). Returns one descriptor for
    /// each queue.
    pub fn plug(&self, id: NetworkId, port: PortId, queues: u8) -> Result<Vec<OwnedFd>, NetError> {
        self.on_port(id, port, |namespace, planned, mtu| {
            let tap = open_tap(namespace, &planned.tap, port, queues)?;
            self.enslave(namespace, planned, mtu)?;
            Ok(tap)
        })
    }

    /// Like `plug`, for a guest that is still on another node: the tap stays disconnected until the network is ensured
    /// with the port.
    pub fn stand_by(&self, id: NetworkId, port: PortId, queues: u8) -> Result<Vec<OwnedFd>, NetError> {
        let network = self.networks.of(&id);
        let mut network = network.lock();
        if network.numbers.contains_key(&port) {
            network.has_standby_tap = true;
        }
        if let Some(state) = &network.state {
            // The guest is still connected on its source.
            self.check_uplink(&state.spec)?;
        }
        let (namespace, name) = (self.tag.network(id), names::tap(port));
        let tap = open_tap(&namespace, &name, port, queues)?;
        if network.leased.ports.contains(&port) {
            self.guard_tap(id, port, true)?;
        }
        rtnetlink::apply(Some(&namespace), &[Change::SetLink(&name, vec![Setting::Alias(port.to_string())])])?;
        Ok(tap)
    }

    /// Creates a veth pair in place of the port's tap. Its peer is `eth0` in the namespace `guest`, with the port's MAC
    /// address.
    #[cfg(any(test, feature = "lab"))]
    pub(crate) fn plug_veth(&self, id: NetworkId, port: PortId, guest: &str) -> Result<(), NetError> {
        self.on_port(id, port, |namespace, planned, mtu| {
            let size = || Setting::Mtu(mtu.into());
            let peer = vec![Setting::MacAddress(planned.mac), size(), Setting::Namespace(guest)];
            let pair = Change::AddLink(&planned.tap, vec![size()], rtnetlink::LinkType::Veth("eth0", peer));
            rtnetlink::apply(Some(namespace), &[pair])?;
            self.enslave(namespace, planned, mtu)
        })
    }

    /// Runs `action`, which plugs the port, and then connects its subports.
    fn on_port<T>(
        &self,
        id: NetworkId,
        port: PortId,
        action: impl FnOnce(&str, &PlannedPort<'_>, u16) -> Result<T, NetError>,
    ) -> Result<T, NetError> {
        let unknown = || NetError::UnknownPort { network: id, port };
        let (plugged, waiting) = {
            let network = self.networks.of(&id);
            let network = network.lock();
            let state = network.state.as_ref().ok_or_else(unknown)?;
            let selected = state.ports.iter().filter(|described| described.id == port);
            let plan = Plan::with_ports(state, selected, &network.numbers)?;
            let planned = plan.ports.first().ok_or_else(unknown)?;
            self.check_trunk(planned.state)?;
            let waiting: BTreeSet<_> = planned.state.subports().iter().map(|subport| subport.network).collect();
            let plugged = action(&self.tag.network(id), planned, plan.device_mtu())?;
            // The tap may be new.
            if network.leased.ports.contains(&port) {
                self.guard_tap(id, port, true)?;
            }
            self.announce_ports(plan.spec, &[planned.state])?;
            (plugged, waiting)
        };
        self.connect_subports_in(&waiting)?;
        Ok(plugged)
    }

    fn enslave(&self, namespace: &str, port: &PlannedPort<'_>, mtu: u16) -> Result<(), NetError> {
        shaping::plug(namespace, port.state)?;
        let change = devices::enslave(&port.tap, &Link::default(), mtu, &port.state.id.to_string());
        rtnetlink::apply(Some(namespace), change.as_slice())
    }

    /// Removes a port's tap with the devices of its subports, if any. A process that has it open receives no more frames.
    pub fn unplug(&self, id: NetworkId, port: PortId) -> Result<(), NetError> {
        let network = self.networks.of(&id);
        let mut network = network.lock();
        network.open_taps.remove(&port);
        self.expected.forget(port);
        let was_leased = network.leased.ports.remove(&port);
        let namespace = self.tag.network(id);
        let tap = names::tap(port);
        if !netns::path(&namespace).exists() || rtnetlink::link(Some(&namespace), &tap)?.is_none() {
            return Ok(());
        }
        if was_leased {
            // First down, since a guest may still have it open. Linux 6.16 retains the chain of a deleted device.
            rtnetlink::apply(Some(&namespace), &[Change::SetLink(&tap, vec![Setting::Down])])?;
            self.guard_tap(id, port, false)?;
        }
        rtnetlink::apply(Some(&namespace), &[Change::DeleteLink(&tap)])?;
        shaping::unplug(&namespace, &tap)
    }

    /// Removes the taps of all ports that the networks describe for `guest`.
    pub fn unplug_guest(&self, guest: GuestId) -> Result<(), NetError> {
        for network in self.networks.list() {
            let Some(state) = network.lock().state.clone() else { continue };
            for port in state.ports.iter().filter(|port| port.guest == guest && port.parent().is_none()) {
                self.unplug(port.network, port.id)?;
            }
        }
        Ok(())
    }
}

#[expect(clippy::disallowed_methods, reason = "waits for another process of this machine on a thread that may block")]
fn open_tap(namespace: &str, tap: &str, port: PortId, queues: u8) -> Result<Vec<OwnedFd>, NetError> {
    for _ in 0..TAP_TRIES {
        if let Some(opened) = try_open_tap(namespace, tap, port, queues)? {
            return Ok(opened);
        }
        std::thread::sleep(TAP_PAUSE);
    }
    Err(NetError::Busy { port, tap: tap.to_owned() })
}

/// Opens all queues of a tap; `None` if a process has it open.
fn try_open_tap(namespace: &str, tap: &str, port: PortId, queues: u8) -> Result<Option<Vec<OwnedFd>>, NetError> {
    let is_multi_queue = queues > 1;
    let is_open = || Ok::<_, NetError>(rtnetlink::link(Some(namespace), tap)?.is_some_and(|link| link.is_open_tap));
    let open = || {
        let all = || (0..queues).map(|_| sys::open_tap(tap, is_multi_queue)).collect::<io::Result<Vec<_>>>();
        sys::in_namespace(&netns::path(namespace), all)
    };
    // The kernel would add these queues to those of the other process.
    if is_multi_queue && is_open()? {
        return Ok(None);
    }
    let mut opened = open();
    // The tap is left from a run in the other mode, which is fixed at its creation.
    if opened.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::InvalidInput) {
        if is_open()? {
            return Ok(None);
        }
        rtnetlink::apply(Some(namespace), &[Change::DeleteLink(tap)])?;
        opened = open();
    }
    match opened {
        Ok(opened) => Ok(Some(opened)),
        Err(error) if error.kind() == io::ErrorKind::ResourceBusy => Ok(None),
        Err(source) => Err(NetError::Io { what: format!("open the tap {tap} of port {port}"), source }),
    }
}
