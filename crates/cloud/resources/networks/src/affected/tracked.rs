//! The compact form in which a port is tracked. Attributes that many ports have in common are stored once.

use std::collections::BTreeSet;
use std::sync::Arc;

use ipnet::IpNet;
use node_spec::packed::{PackedAddresses, pack_addresses};

use super::changes::NodeName;
use crate::name::{GroupId, NetworkId, RouterId};
use crate::port::{Holder, Port};
use crate::record::dhcp::plain_domain;

/// The attributes that the ports of a project on a network usually share.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Profile {
    pub(super) network: NetworkId,
    pub(super) groups: Vec<GroupId>,
    pub(super) project: String,
    /// The domain of its host name; empty: the network's.
    pub(super) domain: String,
    /// The ranges of its allowed address pairs.
    pub(super) pairs: Vec<IpNet>,
    pub(super) is_enabled: bool,
    /// Whether it is a load balancer's or a subport, which sends traffic as soon as it is bound.
    pub(super) is_urgent: bool,
    /// Whether it is a server's NIC.
    pub(super) has_server: bool,
    /// The router whose interface it is.
    pub(super) router: Option<RouterId>,
    /// The router whose gateway port it is.
    pub(super) gateway_of: Option<RouterId>,
}

/// The tracked state of a port.
#[derive(Clone, Debug)]
pub(super) struct TrackedPort {
    pub(super) profile: Arc<Profile>,
    pub(super) node: Option<NodeName>,
    pub(super) mac: [u8; 6],
    /// The revision of its record.
    pub(super) modified: u64,
    /// The length of the addresses in `packed`.
    address_bytes: u16,
    /// Its packed addresses, then its host name if it is bound or a subport.
    packed: Box<[u8]>,
}

impl TrackedPort {
    /// Its addresses and its host name.
    pub(super) fn unpack(&self) -> (PackedAddresses<'_>, &str) {
        let (addresses, name) = self.packed.split_at_checked(self.address_bytes.into()).unwrap_or_default();
        (PackedAddresses::new(addresses).unwrap_or_default(), std::str::from_utf8(name).unwrap_or_default())
    }

    /// Its allowed source addresses, which it contributes to its groups' members.
    pub(super) fn source_ranges(&self) -> impl Iterator<Item = IpNet> {
        self.unpack().0.iter().map(IpNet::from).chain(self.profile.pairs.iter().copied())
    }

    /// The same subport on another node.
    pub(super) fn on(&self, node: Option<NodeName>) -> TrackedPort {
        TrackedPort { node, ..self.clone() }
    }

    /// Its network and node, if it is bound.
    pub(super) fn binding(&self) -> Option<(NetworkId, &NodeName)> {
        Some((self.profile.network, self.node.as_ref()?))
    }

    /// Whether both have the same addresses and groups.
    pub(super) fn is_member_like(&self, other: &TrackedPort) -> bool {
        self.unpack().0 == other.unpack().0 && self.profile.groups == other.profile.groups
    }

    /// Whether other nodes see no difference between both.
    pub(super) fn is_located_like(&self, other: &TrackedPort) -> bool {
        (self.binding(), self.mac, self.unpack()) == (other.binding(), other.mac, other.unpack())
            && (&self.profile.project, &self.profile.domain) == (&other.profile.project, &other.profile.domain)
    }
}

/// The profiles of all tracked ports.
#[derive(Debug, Default)]
pub(super) struct Profiles(BTreeSet<Arc<Profile>>);

impl Profiles {
    /// The tracked form of `port`, which is bound to `node` and was written at the revision `modified`.
    pub(super) fn track(&mut self, port: Port, node: Option<NodeName>, modified: u64) -> TrackedPort {
        let mut packed = Vec::with_capacity(64);
        pack_addresses(port.fixed_ips.iter().map(|fixed| fixed.address), &mut packed);
        let address_bytes = u16::try_from(packed.len()).unwrap_or_default();
        if node.is_some() || port.subport().is_some() {
            packed.extend_from_slice(port.effective_host_name().as_bytes());
        }
        let (router, gateway_of) = match port.holder {
            Holder::Router(router) => (Some(router), None),
            Holder::Gateway(router) => (None, Some(router)),
            Holder::Free { .. }
            | Holder::Server { .. }
            | Holder::Floating(_)
            | Holder::Balancer { .. }
            | Holder::Subport(_) => (None, None),
        };
        let is_urgent = port.balancer().is_some() || port.subport().is_some();
        let has_server = port.server().is_some();
        let profile = Profile {
            network: port.network,
            groups: port.groups,
            project: port.standard.project.as_str().to_owned(),
            domain: plain_domain(&port.dhcp.domain).unwrap_or_default(),
            pairs: port.allowed_pairs.iter().map(|pair| pair.address.trunc()).collect(),
            is_enabled: port.admin_state_up,
            is_urgent,
            has_server,
            router,
            gateway_of,
        };
        let profile = self.intern(profile);
        let mac = *port.mac.as_bytes();
        TrackedPort { profile, node, mac, modified, address_bytes, packed: packed.as_slice().into() }
    }

    /// A port without a record or an address, by which `node` is a member of `network`.
    pub(super) fn create_placeholder(&mut self, network: NetworkId, node: NodeName, mac: [u8; 6]) -> TrackedPort {
        let profile = self.intern(Profile {
            network,
            groups: Vec::new(),
            project: String::new(),
            domain: String::new(),
            pairs: Vec::new(),
            is_enabled: true,
            is_urgent: true,
            has_server: false,
            router: None,
            gateway_of: None,
        });
        TrackedPort { profile, node: Some(node), mac, modified: 0, address_bytes: 0, packed: Box::default() }
    }

    fn intern(&mut self, profile: Profile) -> Arc<Profile> {
        self.0.get(&profile).cloned().unwrap_or_else(|| {
            let new = Arc::new(profile);
            self.0.insert(Arc::clone(&new));
            new
        })
    }

    /// Drops a port, and its profile if no other port has it.
    pub(super) fn release(&mut self, port: TrackedPort) {
        if Arc::strong_count(&port.profile) == 2 {
            self.0.remove(&port.profile);
        }
    }
}
