//! The stored record of a network.

use std::net::{IpAddr, Ipv4Addr};

use proto::network::state::v1 as pb;
use store::{About, AuditRank, Record, Redaction, WrittenBy};

use super::subnet::Subnet;
use crate::kind::Resource;
use crate::name::{NetworkId, QosPolicyId};
use crate::standard::{
    Standard, bits, events, optional, optional_id, quota_limit, standard_in, standard_out, text, uuid,
};

/// A layer 2 network.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Network {
    /// Its id.
    pub id: NetworkId,
    /// Name, owner, times.
    pub standard: Standard,
    /// Administrative state.
    pub admin_state_up: bool,
    /// Whether every project may use it.
    pub shared: bool,
    /// MTU in bytes.
    pub mtu: u16,
    /// Default port security of new ports.
    pub port_security: bool,
    /// The address by which node hosts reach it, if it has host access.
    pub host_address: Option<Ipv4Addr>,
    /// Availability zone hints. They have no effect, since a network exists wherever its servers are.
    pub zone_hints: Vec<String>,
    /// The DNS domain of its ports, as given. If empty, the default domain applies.
    pub dns_domain: String,
    /// Whether it is external: routers may have their gateway on it.
    pub external: bool,
    /// Whether it is external only for the projects that RBAC policies name.
    pub is_restricted: bool,
    /// Whether it is the default external network.
    pub is_default: bool,
    /// Its provider segment. `None` for an overlay network.
    pub provider: Option<Provider>,
    /// The QoS policy of its ports that have none.
    pub qos_policy: Option<QosPolicyId>,
}

impl Network {
    /// An enabled, private tenant network with port security.
    pub fn minimal(id: NetworkId, standard: Standard, mtu: u16) -> Network {
        Network {
            id,
            standard,
            admin_state_up: true,
            shared: false,
            mtu,
            port_security: true,
            host_address: None,
            zone_hints: Vec::new(),
            dns_domain: String::new(),
            external: false,
            is_restricted: false,
            is_default: false,
            provider: None,
            qos_policy: None,
        }
    }

    /// Neutron's name for the type of its segment.
    pub fn segment_type(&self) -> &'static str {
        match &self.provider {
            Some(Provider { vlan: Some(_), .. }) => "vlan",
            Some(Provider { vlan: None, .. }) => "flat",
            None => "vxlan",
        }
    }

    /// Whether every project may use it as an external network.
    pub fn is_external_for_all(&self) -> bool {
        self.external && !self.is_restricted
    }

    /// Whether the nodes themselves own `address`. With host access they are also the network's gateway.
    pub(crate) fn is_of_node(&self, subnet: &Subnet, address: IpAddr) -> bool {
        let own = self.host_address.map(IpAddr::V4);
        own.is_some() && [own, subnet.gateway].contains(&Some(address))
    }
}

impl Record for Network {
    const TABLE: &'static str = "net/";
    const ABOUT: About<Network> = About::<Self>::new("network", WrittenBy::Both, quota_limit(Resource::Network))
        .with_events(events("network"))
        .counted(|it| vec![(Resource::Network.use_key(&it.standard.project), 1)])
        .with_redaction(Redaction::Included)
        .audited(AuditRank(60), |stored| super::summarize(stored.standard));
    const VERSION: u8 = 2;
    type Stored = pb::Network;
    type Id = NetworkId;

    fn id(&self) -> String {
        self.id.to_string()
    }

    fn to_stored(&self) -> pb::Network {
        pb::Network {
            id: bits(self.id.as_uuid()),
            standard: standard_out(&self.standard),
            admin_state_up: self.admin_state_up,
            shared: self.shared,
            mtu: u32::from(self.mtu),
            port_security: self.port_security,
            host_address: text(self.host_address),
            zone_hints: self.zone_hints.clone(),
            dns_domain: self.dns_domain.clone(),
            external: self.external,
            is_restricted: self.is_restricted,
            is_default: self.is_default,
            provider: self.provider.as_ref().map(Provider::to_stored),
            qos_policy: self.qos_policy.map(|id| bits(id.as_uuid())).unwrap_or_default(),
        }
    }

    fn from_stored(stored: pb::Network) -> Result<Network, String> {
        Ok(Network {
            id: NetworkId::from_uuid(uuid(&stored.id)?),
            standard: standard_in(stored.standard)?,
            admin_state_up: stored.admin_state_up,
            shared: stored.shared,
            mtu: u16::try_from(stored.mtu).map_err(|_| "its MTU is too large")?,
            port_security: stored.port_security,
            host_address: optional(&stored.host_address)?,
            zone_hints: stored.zone_hints,
            dns_domain: stored.dns_domain,
            external: stored.external,
            is_restricted: stored.is_restricted,
            is_default: stored.is_default,
            provider: stored.provider.map(Provider::from_stored).transpose()?,
            qos_policy: optional_id(&stored.qos_policy)?.map(QosPolicyId::from_uuid),
        })
    }
}

/// A provider segment: a physical network outside the cell.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Provider {
    /// The name of the physical network.
    pub physical: String,
    /// The VLAN id. `None` for a flat (untagged) network.
    pub vlan: Option<u16>,
}

impl Provider {
    fn to_stored(&self) -> pb::Provider {
        pb::Provider { physical: self.physical.clone(), vlan: u32::from(self.vlan.unwrap_or_default()) }
    }

    fn from_stored(stored: pb::Provider) -> Result<Provider, String> {
        let vlan = u16::try_from(stored.vlan).map_err(|_| "its VLAN id is too large")?;
        Ok(Provider { physical: stored.physical, vlan: Some(vlan).filter(|vlan| *vlan > 0) })
    }
}
