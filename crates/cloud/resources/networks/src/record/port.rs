//! The stored record of a port, and its description for its node.

use std::net::IpAddr;

use bytes::Bytes;
use ipnet::IpNet;
use node_spec::{BalancerId, Documents, GuestId, PortState, Rule};
use proto::network::state::v1 as pb;
use store::{About, AuditRank, Record, Redaction, WrittenBy};

use super::dhcp::{Dhcp, host_name_of, plain_domain};
use crate::kind::Resource;
use crate::name::{FloatingIpId, GroupId, Mac, NetworkId, PortId, QosPolicyId, RouterId, SubnetId, TrunkId};
use crate::standard::{
    Standard, bits, events, optional, optional_id, parsed, quota_limit, standard_in, standard_out, text, uuid,
};

/// The `device_owner` prefix of a server's port. The availability zone follows.
pub(crate) const COMPUTE: &str = "compute:";
/// The `device_owner` of a router interface.
pub(crate) const ROUTER_INTERFACE: &str = "network:router_interface";

/// The `device_owner` of a router's gateway port.
const ROUTER_GATEWAY: &str = "network:router_gateway";
/// The `device_owner` of a floating IP's port.
const FLOATING_IP: &str = "network:floatingip";
/// The `device_owner` of a load balancer's port.
pub(crate) const BALANCER: &str = "Octavia";
/// The `device_owner` of a trunk's subport.
const SUBPORT: &str = "trunk:subport";

/// An address of a port.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FixedIp {
    /// Its subnet.
    pub subnet: SubnetId,
    /// The address.
    pub address: IpAddr,
}

/// An allowed address pair.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AllowedPair {
    /// The address or range.
    pub address: IpNet,
    /// Its MAC address. `None` means the port's.
    pub mac: Option<Mac>,
    /// Whether a single address was given in CIDR notation, so that it is shown the same way.
    pub with_length: bool,
}

impl AllowedPair {
    /// Whether both allow the same traffic on a port with the MAC address `own`.
    pub(crate) fn is_like(&self, other: &AllowedPair, own: Mac) -> bool {
        let normalized = |pair: &AllowedPair| (pair.address.trunc(), pair.mac.unwrap_or(own));
        normalized(self) == normalized(other)
    }
}

/// The purpose of a load balancer's port.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum BalancerPortRole {
    /// It has the VIP, and is deleted with the load balancer.
    CreatedVip,
    /// It has the VIP, and was created by a user.
    AdoptedVip,
    /// It connects to the members on its subnet, and is not charged to the project's quota.
    Members,
}

/// A port's membership in a trunk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Subport {
    /// The trunk.
    pub trunk: TrunkId,
    /// The trunk's parent port.
    pub parent: PortId,
    /// The VLAN id of its frames on the parent's NIC.
    pub vlan: u16,
}

/// The device that a port is attached to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Holder {
    /// Not attached to a cloud resource. The fields are free text set by the port's owner.
    Free {
        /// The device id, as set by its owner.
        device_id: String,
        /// The device owner.
        device_owner: String,
    },
    /// A server.
    Server {
        /// The server's id.
        server: GuestId,
        /// Whether the port was created for the server and is deleted with it.
        created_for_server: bool,
        /// The server's node.
        node: Option<String>,
        /// The availability zone of that node.
        zone: String,
        /// The index of the server's NIC, from 0.
        nic: u32,
    },
    /// A router interface.
    Router(RouterId),
    /// A router's external gateway.
    Gateway(RouterId),
    /// A floating IP, whose address the port holds.
    Floating(FloatingIpId),
    /// A load balancer.
    Balancer {
        /// The load balancer's id.
        balancer: BalancerId,
        /// The node that the port is bound to.
        node: Option<String>,
        /// The port's purpose.
        role: BalancerPortRole,
    },
    /// A trunk.
    Subport(Subport),
}

impl Holder {
    /// Whether it is a gateway or floating IP. Such a port belongs to no project and cannot be changed directly.
    pub fn is_external(&self) -> bool {
        match self {
            Holder::Gateway(_) | Holder::Floating(_) => true,
            Holder::Free { .. }
            | Holder::Server { .. }
            | Holder::Router(_)
            | Holder::Balancer { .. }
            | Holder::Subport(_) => false,
        }
    }

    /// The port's `device_owner` in the API.
    pub fn device_owner(&self) -> String {
        match self {
            Holder::Free { device_owner, .. } => device_owner.clone(),
            Holder::Server { zone, .. } => format!("{COMPUTE}{zone}"),
            Holder::Router(_) => ROUTER_INTERFACE.to_owned(),
            Holder::Gateway(_) => ROUTER_GATEWAY.to_owned(),
            Holder::Floating(_) => FLOATING_IP.to_owned(),
            Holder::Balancer { .. } => BALANCER.to_owned(),
            Holder::Subport(_) => SUBPORT.to_owned(),
        }
    }
}

/// A port.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Port {
    /// Its id.
    pub id: PortId,
    /// Name, owner, times.
    pub standard: Standard,
    /// Its network.
    pub network: NetworkId,
    /// Administrative state.
    pub admin_state_up: bool,
    /// Its MAC address.
    pub mac: Mac,
    /// Its addresses.
    pub fixed_ips: Vec<FixedIp>,
    /// Its security groups.
    pub groups: Vec<GroupId>,
    /// Its allowed address pairs.
    pub allowed_pairs: Vec<AllowedPair>,
    /// Whether rules and anti-spoofing apply.
    pub port_security: bool,
    /// Its DHCP and DNS settings.
    pub dhcp: Dhcp,
    /// The node set by an administrator. Informational only: nodes act only on bound ports.
    pub requested_node: String,
    /// The binding profile set by an administrator: a JSON object, or empty. Informational only.
    pub binding_profile: String,
    /// Whether its NIC is an SR-IOV virtual function (`binding:vnic_type` is `direct`).
    pub is_direct: bool,
    /// Its own QoS policy, which replaces its network's.
    pub qos_policy: Option<QosPolicyId>,
    /// The trunk whose parent port it is.
    pub trunk: Option<TrunkId>,
    /// The device that it is attached to.
    pub holder: Holder,
}

impl Port {
    /// An enabled, unattached port with port security, and without addresses or groups.
    pub fn minimal(id: PortId, standard: Standard, network: NetworkId, mac: Mac) -> Port {
        Port {
            id,
            standard,
            network,
            admin_state_up: true,
            mac,
            fixed_ips: Vec::new(),
            groups: Vec::new(),
            allowed_pairs: Vec::new(),
            port_security: true,
            dhcp: Dhcp::default(),
            requested_node: String::new(),
            binding_profile: String::new(),
            is_direct: false,
            qos_policy: None,
            trunk: None,
            holder: Holder::Free { device_id: String::new(), device_owner: String::new() },
        }
    }

    /// Its addresses sorted as text, the order that clients know from Neutron.
    pub fn shown_ips(&self) -> Vec<FixedIp> {
        let mut fixed = self.fixed_ips.clone();
        fixed.sort_by_cached_key(|fixed| (fixed.address.to_string(), fixed.subnet));
        fixed
    }

    /// The node that it is bound to. A subport is never bound itself: see [`crate::trunk::node_of`].
    pub fn node(&self) -> Option<&str> {
        match &self.holder {
            Holder::Server { node, .. } | Holder::Balancer { node, .. } => node.as_deref(),
            Holder::Free { .. } | Holder::Router(_) | Holder::Gateway(_) | Holder::Floating(_) | Holder::Subport(_) => {
                None
            }
        }
    }

    /// The node that has its tap. The traffic of a direct port bypasses the node's networks.
    pub fn tap_node(&self) -> Option<&str> {
        self.node().filter(|_| !self.is_direct)
    }

    /// The server that it is attached to.
    pub fn server(&self) -> Option<GuestId> {
        match &self.holder {
            Holder::Server { server, .. } => Some(*server),
            Holder::Free { .. }
            | Holder::Router(_)
            | Holder::Gateway(_)
            | Holder::Floating(_)
            | Holder::Balancer { .. }
            | Holder::Subport(_) => None,
        }
    }

    /// The load balancer that it belongs to, and its purpose there.
    pub fn balancer(&self) -> Option<(BalancerId, BalancerPortRole)> {
        match &self.holder {
            Holder::Balancer { balancer, role, .. } => Some((*balancer, *role)),
            Holder::Free { .. }
            | Holder::Server { .. }
            | Holder::Router(_)
            | Holder::Gateway(_)
            | Holder::Floating(_)
            | Holder::Subport(_) => None,
        }
    }

    /// For a load balancer's port, the sentences that follow a refusal because of it. Empty for any other.
    pub(crate) fn release_hint(&self) -> String {
        let Some((balancer, _)) = self.balancer() else { return String::new() };
        format!(
            ". The port {} belongs to the load balancer {balancer}: delete that first. If it is deleted, a host that ran \
             it is unreachable, and an operator must reconnect or fence the host that `mainstay why {balancer}` names",
            self.id
        )
    }

    /// Its trunk, if it is a subport.
    pub fn subport(&self) -> Option<Subport> {
        if let Holder::Subport(subport) = self.holder { Some(subport) } else { None }
    }

    /// Its NIC index on its server.
    pub fn nic(&self) -> u32 {
        match &self.holder {
            Holder::Server { nic, .. } => *nic,
            Holder::Free { .. }
            | Holder::Router(_)
            | Holder::Gateway(_)
            | Holder::Floating(_)
            | Holder::Balancer { .. }
            | Holder::Subport(_) => 0,
        }
    }

    /// Its `device_id` in the API.
    pub fn device_id(&self) -> String {
        match &self.holder {
            Holder::Free { device_id, .. } => device_id.clone(),
            Holder::Server { server, .. } => server.to_string(),
            Holder::Router(router) | Holder::Gateway(router) => router.to_string(),
            Holder::Floating(ip) => ip.to_string(),
            Holder::Balancer { balancer, .. } => balancer_device(*balancer),
            Holder::Subport(subport) => subport.trunk.to_string(),
        }
    }

    /// Its `device_owner` in the API.
    pub fn device_owner(&self) -> String {
        self.holder.device_owner()
    }
}

impl Port {
    /// Its description for its node, with the given addresses, filtering state, rules and metadata.
    pub(crate) fn described(
        &self,
        guest: GuestId,
        addresses: Vec<IpNet>,
        (secured, rules): (bool, Vec<Rule>),
        metadata: Documents,
    ) -> PortState {
        let pair = |pair: &AllowedPair| {
            let mac = pair.mac.filter(|mac| *mac != self.mac).map(|mac| mac.to_string());
            node_spec::AllowedPair { address: pair.address.trunc(), mac }
        };
        let (foreign, own): (Vec<_>, Vec<_>) = self.allowed_pairs.iter().map(pair).partition(|pair| pair.mac.is_some());
        PortState {
            id: self.id,
            network: self.network,
            guest,
            mac: self.mac.to_string(),
            addresses,
            allowed_pairs: own.into_iter().chain(foreign).collect(),
            host_name: self.effective_host_name(),
            domain: plain_domain(&self.dhcp.domain).unwrap_or_default(),
            project: self.standard.project.to_string(),
            secured,
            rules,
            stateless: false,
            metadata,
            dhcp_options: self.dhcp.options().collect(),
            dhcpv6_options: self.dhcp.options_v6().collect(),
            floating: Vec::new(),
            qos: None,
            trunk: None,
        }
    }

    /// The host name sent by DHCP: its own, or one generated from its first address.
    pub fn effective_host_name(&self) -> String {
        if !self.dhcp.host_name.is_empty() {
            return self.dhcp.host_name.clone();
        }
        match self.fixed_ips.first() {
            Some(fixed) => host_name_of(fixed.address),
            None => format!("host-{}", self.mac.to_string().replace(':', "-")),
        }
    }
}

/// The `device_id` of a load balancer's ports.
pub(crate) fn balancer_device(balancer: BalancerId) -> String {
    format!("lb-{balancer}")
}

fn holder_out(holder: &Holder) -> pb::port::Holder {
    match holder {
        Holder::Free { device_id, device_owner } => {
            pb::port::Holder::Free(pb::FreeHolder { device_id: device_id.clone(), device_owner: device_owner.clone() })
        }
        Holder::Server { server, created_for_server, node, zone, nic } => pb::port::Holder::Server(pb::ServerHolder {
            server: bits(server.as_uuid()),
            created_for_server: *created_for_server,
            node: node.clone().unwrap_or_default(),
            zone: zone.clone(),
            nic: *nic,
        }),
        Holder::Router(router) => pb::port::Holder::Router(pb::RouterHolder { router: bits(router.as_uuid()) }),
        Holder::Gateway(router) => pb::port::Holder::Gateway(pb::GatewayHolder { router: bits(router.as_uuid()) }),
        Holder::Floating(ip) => pb::port::Holder::Floating(pb::FloatingHolder { floating_ip: bits(ip.as_uuid()) }),
        Holder::Balancer { balancer, node, role } => {
            let role = match role {
                BalancerPortRole::CreatedVip => pb::BalancerPortRole::CreatedVip,
                BalancerPortRole::AdoptedVip => pb::BalancerPortRole::AdoptedVip,
                BalancerPortRole::Members => pb::BalancerPortRole::Members,
            };
            let (balancer, node) = (bits(balancer.as_uuid()), node.clone().unwrap_or_default());
            pb::port::Holder::Balancer(pb::BalancerHolder { balancer, node, role: role.into() })
        }
        Holder::Subport(Subport { trunk, parent, vlan }) => pb::port::Holder::Subport(pb::SubportHolder {
            trunk: bits(trunk.as_uuid()),
            parent: bits(parent.as_uuid()),
            vlan: u32::from(*vlan),
        }),
    }
}

fn holder_in(stored: Option<pb::port::Holder>) -> Result<Holder, String> {
    match stored.ok_or("it has no holder")? {
        pb::port::Holder::Free(free) => Ok(Holder::Free { device_id: free.device_id, device_owner: free.device_owner }),
        pb::port::Holder::Server(stored_holder) => Ok(Holder::Server {
            server: GuestId::from_uuid(uuid(&stored_holder.server)?),
            created_for_server: stored_holder.created_for_server,
            node: (!stored_holder.node.is_empty()).then_some(stored_holder.node),
            zone: stored_holder.zone,
            nic: stored_holder.nic,
        }),
        pb::port::Holder::Router(stored_holder) => {
            Ok(Holder::Router(RouterId::from_uuid(uuid(&stored_holder.router)?)))
        }
        pb::port::Holder::Gateway(stored_holder) => {
            Ok(Holder::Gateway(RouterId::from_uuid(uuid(&stored_holder.router)?)))
        }
        pb::port::Holder::Floating(stored_holder) => {
            Ok(Holder::Floating(FloatingIpId::from_uuid(uuid(&stored_holder.floating_ip)?)))
        }
        pb::port::Holder::Balancer(stored_holder) => {
            let role = match stored_holder.role() {
                pb::BalancerPortRole::CreatedVip => BalancerPortRole::CreatedVip,
                pb::BalancerPortRole::AdoptedVip => BalancerPortRole::AdoptedVip,
                pb::BalancerPortRole::Members => BalancerPortRole::Members,
                pb::BalancerPortRole::Unspecified => return Err("its role is unknown".into()),
            };
            let balancer = BalancerId::from_uuid(uuid(&stored_holder.balancer)?);
            Ok(Holder::Balancer {
                balancer,
                node: (!stored_holder.node.is_empty()).then_some(stored_holder.node),
                role,
            })
        }
        pb::port::Holder::Subport(stored_holder) => Ok(Holder::Subport(Subport {
            trunk: TrunkId::from_uuid(uuid(&stored_holder.trunk)?),
            parent: PortId::from_uuid(uuid(&stored_holder.parent)?),
            vlan: u16::try_from(stored_holder.vlan).map_err(|_| "its VLAN id is out of range")?,
        })),
    }
}

impl Record for Port {
    const TABLE: &'static str = "port/";
    const ABOUT: About<Port> = About::<Self>::new("port", WrittenBy::Both, quota_limit(Resource::Port))
        .with_events(events("port"))
        .with_redaction(Redaction::Included)
        .audited(AuditRank(80), |stored| super::summarize(stored.standard));
    const VERSION: u8 = 2;
    type Stored = pb::Port;
    type Id = PortId;

    fn id(&self) -> String {
        self.id.to_string()
    }

    fn to_stored(&self) -> pb::Port {
        let option = |(name, value): (&String, &String)| pb::DhcpOption { name: name.clone(), value: value.clone() };
        pb::Port {
            id: bits(self.id.as_uuid()),
            standard: standard_out(&self.standard),
            network: bits(self.network.as_uuid()),
            admin_state_up: self.admin_state_up,
            mac: Bytes::copy_from_slice(self.mac.as_bytes()),
            fixed_ips: self
                .fixed_ips
                .iter()
                .map(|fixed| pb::FixedIp { subnet: bits(fixed.subnet.as_uuid()), address: fixed.address.to_string() })
                .collect(),
            groups: self.groups.iter().map(|group| bits(group.as_uuid())).collect(),
            allowed_pairs: self
                .allowed_pairs
                .iter()
                .map(|pair| pb::AllowedPair {
                    address: pair.address.to_string(),
                    mac: text(pair.mac),
                    with_length: pair.with_length,
                })
                .collect(),
            port_security: self.port_security,
            host_name: self.dhcp.host_name.clone(),
            host_name_of_server: self.dhcp.is_of_server,
            dns_domain: self.dhcp.domain.clone(),
            requested_node: self.requested_node.clone(),
            holder: Some(holder_out(&self.holder)),
            dhcp_options: self.dhcp.options.iter().map(option).collect(),
            dhcpv6_options: self.dhcp.options_v6.iter().map(option).collect(),
            binding_profile: self.binding_profile.clone(),
            direct: self.is_direct,
            qos_policy: self.qos_policy.map(|id| bits(id.as_uuid())).unwrap_or_default(),
            trunk: self.trunk.map(|id| bits(id.as_uuid())).unwrap_or_default(),
        }
    }

    fn from_stored(stored: pb::Port) -> Result<Port, String> {
        let fixed = |fixed: &pb::FixedIp| {
            let subnet = SubnetId::from_uuid(uuid(&fixed.subnet)?);
            Ok::<_, String>(FixedIp { subnet, address: parsed(&fixed.address)? })
        };
        let pair = |pair: &pb::AllowedPair| {
            let (address, mac) = (parsed(&pair.address)?, optional(&pair.mac)?);
            Ok::<_, String>(AllowedPair { address, mac, with_length: pair.with_length })
        };
        let mac: [u8; 6] = stored.mac.as_ref().try_into().map_err(|_| "its MAC address is malformed")?;
        Ok(Port {
            id: PortId::from_uuid(uuid(&stored.id)?),
            standard: standard_in(stored.standard)?,
            network: NetworkId::from_uuid(uuid(&stored.network)?),
            admin_state_up: stored.admin_state_up,
            mac: Mac::from_bytes(mac),
            fixed_ips: stored.fixed_ips.iter().map(fixed).collect::<Result<_, _>>()?,
            groups: stored.groups.iter().map(|id| uuid(id).map(GroupId::from_uuid)).collect::<Result<_, _>>()?,
            allowed_pairs: stored.allowed_pairs.iter().map(pair).collect::<Result<_, _>>()?,
            port_security: stored.port_security,
            dhcp: Dhcp {
                host_name: stored.host_name,
                is_of_server: stored.host_name_of_server,
                domain: stored.dns_domain,
                options: stored.dhcp_options.into_iter().map(|option| (option.name, option.value)).collect(),
                options_v6: stored.dhcpv6_options.into_iter().map(|option| (option.name, option.value)).collect(),
            },
            requested_node: stored.requested_node,
            binding_profile: stored.binding_profile,
            is_direct: stored.direct,
            qos_policy: optional_id(&stored.qos_policy)?.map(QosPolicyId::from_uuid),
            trunk: optional_id(&stored.trunk)?.map(TrunkId::from_uuid),
            holder: holder_in(stored.holder)?,
        })
    }
}
