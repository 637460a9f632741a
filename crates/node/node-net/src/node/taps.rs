//! Port taps: created when a guest starts, and retained while it runs.

use std::io;
use std::os::fd::OwnedFd;
use std::time::Duration;

use driver::{NetworkId, PortId};

use super::NodeNet;
use crate::error::NetError;
use crate::plan::{Plan, PlannedPort};
use crate::rtnetlink::{self, Change, Link, Setting};
use crate::{devices, names, netns, sys};

/// Retries for a tap that another process still has open. An exiting process releases it within this time.
const TAP_TRIES: u32 = 20;
const TAP_PAUSE: Duration = Duration::from_millis(25);

impl NodeNet {
    /// Opens a port's tap for the single process that runs its guest, creating it if needed. The network must have been
    /// ensured with the port. Each frame on the tap has a virtio header (`vnet_hdr`).
    pub fn plug(&self, id: NetworkId, port: PortId) -> Result<OwnedFd, NetError> {
        self.on_port(id, port, |namespace, planned, mtu| {
            let tap = open_tap(namespace, &planned.tap, port)?;
            self.enslave(namespace, planned, mtu)?;
            Ok(tap)
        })
    }

    /// Like `plug`, for a guest that is still on another node: the tap stays disconnected until the network is ensured
    /// with the port.
    pub fn stand_by(&self, id: NetworkId, port: PortId) -> Result<OwnedFd, NetError> {
        let network = self.networks.of(&id);
        let _one_at_a_time = network.lock();
        let (namespace, name) = (self.tag.network(id), names::tap(port));
        let tap = open_tap(&namespace, &name, port)?;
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

    fn on_port<T>(
        &self,
        id: NetworkId,
        port: PortId,
        action: impl FnOnce(&str, &PlannedPort<'_>, u16) -> Result<T, NetError>,
    ) -> Result<T, NetError> {
        let unknown = || NetError::UnknownPort { network: id, port };
        let network = self.networks.of(&id);
        let network = network.lock();
        let state = network.state.as_ref().ok_or_else(unknown)?;
        let plan = Plan::of(state, &network.numbers)?;
        let planned = plan.ports.iter().find(|planned| planned.state.id == port).ok_or_else(unknown)?;
        action(&self.tag.network(id), planned, plan.device_mtu())
    }

    fn enslave(&self, namespace: &str, port: &PlannedPort<'_>, mtu: u16) -> Result<(), NetError> {
        let change = devices::enslave(&port.tap, &Link::default(), mtu, &port.state.id.to_string());
        rtnetlink::apply(Some(namespace), change.as_slice())
    }

    /// Removes a port's tap, if any. A process that has it open receives no more frames.
    pub fn unplug(&self, id: NetworkId, port: PortId) -> Result<(), NetError> {
        let network = self.networks.of(&id);
        let _one_at_a_time = network.lock();
        let namespace = self.tag.network(id);
        let tap = names::tap(port);
        if !netns::path(&namespace).exists() || rtnetlink::link(Some(&namespace), &tap)?.is_none() {
            return Ok(());
        }
        rtnetlink::apply(Some(&namespace), &[Change::DeleteLink(&tap)])
    }
}

#[expect(clippy::disallowed_methods, reason = "waits for another process of this machine on a thread that may block")]
fn open_tap(namespace: &str, tap: &str, port: PortId) -> Result<OwnedFd, NetError> {
    let open = || {
        let mut tries = 0;
        loop {
            match sys::open_tap(tap) {
                Err(error) if error.kind() == io::ErrorKind::ResourceBusy && tries < TAP_TRIES => tries += 1,
                result => return result,
            }
            std::thread::sleep(TAP_PAUSE);
        }
    };
    sys::in_namespace(&netns::path(namespace), open).map_err(|source| {
        if source.kind() == io::ErrorKind::ResourceBusy {
            NetError::Busy { port, tap: tap.to_owned() }
        } else {
            NetError::Io { what: format!("open the tap {tap} of port {port}"), source }
        }
    })
}
