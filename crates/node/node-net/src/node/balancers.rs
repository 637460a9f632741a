//! The namespace of a load balancer. Each of its ports is a veth pair: one end takes the place of a tap, under the same
//! rules, and the other has the port's addresses.
//!
//! Out of scope: the processes and rules that serve listeners there (`node_balancer`).

use std::io::Write;
use std::path::PathBuf;
use std::sync::Arc;

use driver::balancer::ListenerProtocol;
use driver::{BalancerId, BalancerInstance, Nic};
use socket2::Socket;

use super::NodeNet;
use crate::balancer_routes::{self, AttachedPort};
use crate::error::NetError;
use crate::names::{self, Mac};
use crate::plan::Plan;
use crate::rtnetlink::{self, Change, Link, LinkType, Links, Setting};
use crate::sys::{frame_socket, has_ipv6, in_namespace};
use crate::{advert, devices, netns, nft, shaping};

/// The sysctls of a new namespace, which inherits the host's IPv4 settings.
const SETTINGS: [(&str, &str); 12] = [
    // It must not route between its networks.
    ("ipv4/ip_forward", "0"),
    // Two ports may be on one network.
    ("ipv4/conf/all/arp_ignore", "1"),
    ("ipv4/conf/all/arp_announce", "2"),
    // A client on a member network reaches the VIP port through a router.
    ("ipv4/conf/all/rp_filter", "0"),
    ("ipv4/conf/default/rp_filter", "0"),
    ("ipv4/conf/all/send_redirects", "0"),
    ("ipv4/conf/default/send_redirects", "0"),
    ("ipv4/conf/all/accept_redirects", "0"),
    ("ipv4/conf/default/accept_redirects", "0"),
    ("ipv6/conf/default/accept_redirects", "0"),
    ("ipv6/conf/default/accept_dad", "0"),
    ("ipv6/conf/default/accept_ra", "0"),
];

/// The sysctls for many short connections to one member. Each occupies a source port for a minute after its end.
const RATE_SETTINGS: [(&str, &str); 4] = [
    // These three apply to IPv6 too.
    ("ipv4/ip_local_port_range", "1025 65534"),
    ("ipv4/tcp_tw_reuse", "1"),
    // Reuse needs TCP timestamps, which a member may lack. Beyond this number, connections skip `TIME_WAIT`. It is well
    // below half of the range, from where the kernel's search for a port is slow.
    ("ipv4/tcp_max_tw_buckets", "16384"),
    // With a UDP listener, the namespace tracks TCP too.
    netns::SHORT_TIME_WAIT,
];

/// The state that this process has applied for a load balancer.
#[derive(Default)]
pub(super) struct PluggedBalancer {
    /// `None` after a failure, which the agent retries.
    pub(super) instance: Option<BalancerInstance>,
    /// Whether a repair has begun and not succeeded.
    pub(super) is_repairing: bool,
}

impl NodeNet {
    /// Creates the namespace of a balancer with its ports and routes, and returns its path. The networks must have been
    /// ensured with the ports. Existing ports are not interrupted.
    pub fn plug_balancer(&self, instance: &BalancerInstance) -> Result<PathBuf, NetError> {
        let plugged = self.balancers.of(&instance.id());
        let mut plugged = plugged.lock();
        *plugged = PluggedBalancer::default();
        let namespace = self.plug_balancer_locked(instance)?;
        plugged.instance = Some(instance.clone());
        Ok(namespace)
    }

    pub(super) fn plug_balancer_locked(&self, instance: &BalancerInstance) -> Result<PathBuf, NetError> {
        let namespace = self.tag.balancer(instance.id());
        netns::ensure(&namespace)?;
        let found = rtnetlink::links(Some(&namespace))?;
        // The loopback device comes up after the settings are complete. Later, the engine owns forwarding.
        if !found.get("lo").is_some_and(|loopback| loopback.up) {
            netns::settings(&namespace, &SETTINGS)?;
            rtnetlink::apply(Some(&namespace), &[Change::SetLink("lo", vec![Setting::Up])])?;
        }
        let ports = instance.nics.iter().map(|nic| self.plug_balancer_port(instance, &namespace, nic, &found));
        let ports = ports.collect::<Result<Vec<_>, _>>()?;
        // Each time, since an earlier release may have created the namespace.
        netns::settings(&namespace, &RATE_SETTINGS)?;
        balancer_routes::ensure(&namespace, &instance.spec.vips, &ports)?;
        // Connection tracking has a cost, and only forwarded datagrams need it.
        if ports.len() > 1 && instance.spec.listeners.iter().any(|it| it.protocol == ListenerProtocol::Udp) {
            nft::apply(Some(&namespace), &balancer_routes::ruleset())?;
        }
        Ok(netns::path(&namespace))
    }

    fn plug_balancer_port(
        &self,
        instance: &BalancerInstance,
        namespace: &str,
        nic: &Nic,
        found: &Links,
    ) -> Result<AttachedPort, NetError> {
        let unknown = || NetError::UnknownPort { network: nic.network, port: nic.port };
        let network = self.networks.of(&nic.network);
        let network = network.lock();
        let state = network.state.as_ref().ok_or_else(unknown)?;
        let port = state.ports.iter().find(|port| port.id == nic.port).ok_or_else(unknown)?;
        let mac = Mac::parse(&port.mac).ok_or_else(unknown)?;
        let (bridged, tap, device) =
            (self.tag.network(nic.network), names::tap(nic.port), names::balancer_nic(nic.port));

        let (absent, outer) = (Link::default(), rtnetlink::link(Some(&bridged), &tap)?);
        let (outer, inner) = match (&outer, found.get(&device)) {
            (Some(outer), Some(inner)) if inner.mac == Some(mac) => (outer, inner),
            (outer, _) => {
                let peer = vec![Setting::MacAddress(mac), Setting::Namespace(namespace)];
                let mut changes = Vec::from_iter(outer.is_some().then_some(Change::DeleteLink(&tap)));
                changes.push(Change::AddLink(&tap, Vec::new(), LinkType::Veth(&device, peer)));
                rtnetlink::apply(Some(&bridged), &changes)?;
                (&absent, &absent)
            }
        };
        let changes = devices::bring_up(&device, inner, state.spec.mtu, port.addresses.iter().copied());
        rtnetlink::apply(Some(namespace), &changes)?;
        shaping::plug(&bridged, port)?;
        let enslave = devices::enslave(&tap, outer, Plan::without_ports(state)?.device_mtu(), &nic.port.to_string());
        rtnetlink::apply(Some(&bridged), enslave.as_slice())?;
        let is_new = !changes.is_empty() || enslave.is_some();
        let attached = AttachedPort {
            device: device.clone(),
            addresses: port.addresses.clone(),
            network: Arc::clone(&state.spec),
        };
        if is_new {
            // The query makes the kernel process the carrier change, without which the bridge drops frames.
            rtnetlink::link(Some(&bridged), &tap)?;
            announce(namespace, &attached, mac);
        }
        self.claim_provider_port(&state.spec, instance, port)?;
        self.routers.claim_floating_ips(&self.agent(), instance, port)?;
        Ok(attached)
    }

    /// Removes the ports that `instance` no longer has.
    pub fn unplug_former_balancer_ports(&self, instance: &BalancerInstance) -> Result<(), NetError> {
        let namespace = self.tag.balancer(instance.id());
        let wanted: Vec<String> = instance.nics.iter().map(|nic| names::balancer_nic(nic.port)).collect();
        let found = rtnetlink::links(Some(&namespace))?;
        let former = found.keys().filter(|name| names::is_balancer_nic(name) && !wanted.contains(name));
        rtnetlink::apply(Some(&namespace), &former.map(|name| Change::DeleteLink(name)).collect::<Vec<_>>())
    }

    /// Removes the namespace of a balancer and its ports, if they exist.
    pub fn unplug_balancer(&self, balancer: BalancerId) -> Result<(), NetError> {
        let plugged = self.balancers.of(&balancer);
        // First, or a repair would restore the ports.
        plugged.lock().instance = None;
        self.balancers.forget(&balancer, plugged);
        netns::remove(&self.tag.balancer(balancer))
    }
}

/// Updates the caches of neighbours that knew an earlier owner of the port's addresses.
fn announce(namespace: &str, port: &AttachedPort, mac: Mac) {
    let supported = port.addresses.iter().map(ipnet::IpNet::addr).filter(|address| address.is_ipv4() || has_ipv6());
    let frames: Vec<Vec<u8>> = supported.map(|address| advert::host_announcement(mac, address)).collect();
    let send = || {
        let mut socket = Socket::from(frame_socket(&port.device, false)?);
        frames.iter().try_for_each(|frame| socket.write_all(frame))
    };
    // Their entries expire anyway.
    if let Err(error) = in_namespace(&netns::path(namespace), send) {
        tracing::warn!(namespace, %error, "cannot announce the addresses of a load balancer");
    }
}
