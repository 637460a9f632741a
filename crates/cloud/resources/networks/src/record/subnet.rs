//! The stored record of a subnet.

use std::net::IpAddr;

use ipnet::IpNet;
use proto::network::state::v1 as pb;
use store::{About, AuditRank, Record, Redaction, WrittenBy};

use super::port::COMPUTE;
use crate::address::{self, Pool};
use crate::keys;
use crate::kind::Resource;
use crate::name::{Mac, NetworkId, SubnetId, SubnetPoolId};
use crate::standard::{
    Standard, bits, events, optional, optional_id, parsed, quota_limit, standard_in, standard_out, text, uuid,
};

/// How guests get IPv6 addresses from the node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ipv6Mode {
    /// SLAAC: addresses are derived from MAC addresses.
    Slaac,
    /// SLAAC, with further options by DHCPv6.
    DhcpStateless,
    /// Addresses from the pools, assigned by DHCPv6.
    DhcpStateful,
}

impl Ipv6Mode {
    /// Whether guests form their addresses themselves.
    pub fn derives_addresses(self) -> bool {
        match self {
            Ipv6Mode::Slaac | Ipv6Mode::DhcpStateless => true,
            Ipv6Mode::DhcpStateful => false,
        }
    }
}

/// An address range of a network.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Subnet {
    /// Its id.
    pub id: SubnetId,
    /// Name, owner, times.
    pub standard: Standard,
    /// Its network.
    pub network: NetworkId,
    /// The range.
    pub cidr: IpNet,
    /// The router's address.
    pub gateway: Option<IpAddr>,
    /// Whether DHCP is enabled.
    pub dhcp: bool,
    /// Allocation pools.
    pub pools: Vec<Pool>,
    /// Name servers announced to guests.
    pub name_servers: Vec<IpAddr>,
    /// Routes announced to guests: (destination, next hop).
    pub routes: Vec<(IpNet, IpAddr)>,
    /// Router advertisements by the node.
    pub ra_mode: Option<Ipv6Mode>,
    /// How guests get IPv6 addresses. `None`: allocated from the pools and configured by other means.
    pub address_mode: Option<Ipv6Mode>,
    /// The subnet pool that the CIDR was allocated from.
    pub subnet_pool: Option<SubnetPoolId>,
    /// The `device_owner` values whose ports get its addresses. If empty, all.
    pub service_types: Vec<String>,
}

impl Subnet {
    /// A subnet with DHCP, and without a gateway or allocation pools.
    pub fn minimal(id: SubnetId, standard: Standard, network: NetworkId, cidr: IpNet) -> Subnet {
        Subnet {
            id,
            standard,
            network,
            cidr,
            gateway: None,
            dhcp: true,
            pools: Vec::new(),
            name_servers: Vec::new(),
            routes: Vec::new(),
            ra_mode: None,
            address_mode: None,
            subnet_pool: None,
            service_types: Vec::new(),
        }
    }

    /// Whether addresses are derived from MAC addresses instead of allocated.
    pub fn derives_addresses(&self) -> bool {
        self.address_mode.is_some_and(Ipv6Mode::derives_addresses)
    }

    /// Whether `address` is the SLAAC address of a port with MAC address `mac`.
    pub fn is_derived(&self, mac: Mac, address: IpAddr) -> bool {
        self.derives_addresses() && address::derived(&self.cidr, mac) == Some(address)
    }

    /// Whether ports with this `device_owner` may have its addresses. A type that ends with a colon matches as a
    /// prefix.
    pub fn is_for(&self, device_owner: &str) -> bool {
        let is_match = |kind: &String| kind == device_owner || (kind.ends_with(':') && device_owner.starts_with(kind));
        self.service_types.is_empty() || self.service_types.iter().any(is_match)
    }

    /// Whether servers of any availability zone may have addresses of it.
    pub(crate) fn is_for_servers(&self) -> bool {
        self.service_types.is_empty() || self.service_types.iter().any(|kind| kind.starts_with(COMPUTE))
    }

    /// The gateway, if it is on-link. The default of a single-address CIDR is not.
    pub fn on_link_gateway(&self) -> Option<IpAddr> {
        self.gateway.filter(|gateway| {
            self.cidr.contains(gateway) || Some(*gateway) != crate::address::default_gateway(&self.cidr)
        })
    }

    /// 4 or 6.
    pub fn ip_version(&self) -> u8 {
        match self.cidr {
            IpNet::V4(_) => 4,
            IpNet::V6(_) => 6,
        }
    }
}

fn mode_out(mode: Option<Ipv6Mode>) -> i32 {
    let stored = match mode {
        None => pb::Ipv6Mode::Unspecified,
        Some(Ipv6Mode::Slaac) => pb::Ipv6Mode::Slaac,
        Some(Ipv6Mode::DhcpStateless) => pb::Ipv6Mode::Dhcpv6Stateless,
        Some(Ipv6Mode::DhcpStateful) => pb::Ipv6Mode::Dhcpv6Stateful,
    };
    stored.into()
}

fn mode_in(stored: i32) -> Result<Option<Ipv6Mode>, String> {
    match pb::Ipv6Mode::try_from(stored) {
        Ok(pb::Ipv6Mode::Unspecified) => Ok(None),
        Ok(pb::Ipv6Mode::Slaac) => Ok(Some(Ipv6Mode::Slaac)),
        Ok(pb::Ipv6Mode::Dhcpv6Stateless) => Ok(Some(Ipv6Mode::DhcpStateless)),
        Ok(pb::Ipv6Mode::Dhcpv6Stateful) => Ok(Some(Ipv6Mode::DhcpStateful)),
        Err(_) => Err(format!("its IPv6 mode is {stored}")),
    }
}

impl Record for Subnet {
    const TABLE: &'static str = "subnet/";
    const ABOUT: About<Subnet> = About::<Self>::new("subnet", WrittenBy::Both, quota_limit(Resource::Subnet))
        .with_events(events("subnet"))
        .counted(|it| {
            let pool = it.subnet_pool.map(|pool| (keys::pool_use(pool), 1));
            [(Resource::Subnet.use_key(&it.standard.project), 1)].into_iter().chain(pool).collect()
        })
        .with_redaction(Redaction::Included)
        .audited(AuditRank(70), |stored| super::summarize(stored.standard));
    const VERSION: u8 = 3;
    type Stored = pb::Subnet;
    type Id = SubnetId;

    fn id(&self) -> String {
        self.id.to_string()
    }

    fn to_stored(&self) -> pb::Subnet {
        let pool = |pool: &Pool| pb::Pool { first: pool.first().to_string(), last: pool.last().to_string() };
        pb::Subnet {
            id: bits(self.id.as_uuid()),
            standard: standard_out(&self.standard),
            network: bits(self.network.as_uuid()),
            cidr: self.cidr.to_string(),
            gateway: text(self.gateway),
            dhcp: self.dhcp,
            pools: self.pools.iter().map(pool).collect(),
            name_servers: self.name_servers.iter().map(ToString::to_string).collect(),
            routes: self
                .routes
                .iter()
                .map(|(to, by)| pb::Route { destination: to.to_string(), next_hop: by.to_string() })
                .collect(),
            ra_mode: mode_out(self.ra_mode),
            address_mode: mode_out(self.address_mode),
            subnet_pool: self.subnet_pool.map(|pool| bits(pool.as_uuid())).unwrap_or_default(),
            service_types: self.service_types.clone(),
        }
    }

    fn from_stored(stored: pb::Subnet) -> Result<Subnet, String> {
        let pool = |pool: &pb::Pool| {
            Pool::new(parsed(&pool.first)?, parsed(&pool.last)?)
                .ok_or_else(|| "a pool's first address is after its last".to_owned())
        };
        let route = |route: &pb::Route| Ok::<_, String>((parsed(&route.destination)?, parsed(&route.next_hop)?));
        Ok(Subnet {
            id: SubnetId::from_uuid(uuid(&stored.id)?),
            standard: standard_in(stored.standard)?,
            network: NetworkId::from_uuid(uuid(&stored.network)?),
            cidr: parsed(&stored.cidr)?,
            gateway: optional(&stored.gateway)?,
            dhcp: stored.dhcp,
            pools: stored.pools.iter().map(pool).collect::<Result<_, _>>()?,
            name_servers: stored.name_servers.iter().map(|address| parsed(address)).collect::<Result<_, _>>()?,
            routes: stored.routes.iter().map(route).collect::<Result<_, _>>()?,
            ra_mode: mode_in(stored.ra_mode)?,
            address_mode: mode_in(stored.address_mode)?,
            subnet_pool: optional_id(&stored.subnet_pool)?.map(SubnetPoolId::from_uuid),
            service_types: stored.service_types,
        })
    }
}
