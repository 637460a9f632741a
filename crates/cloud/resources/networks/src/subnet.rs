//! Creating, updating and deleting subnets, and validating their CIDR, gateway and allocation pools.

mod slaac;

use std::cell::RefCell;
use std::net::{IpAddr, Ipv4Addr};

use ipnet::IpNet;
use store::Record;

use crate::address::{self, Pool};
use crate::error::{InputError, NetError};
use crate::keys::{self, PortTerm};
use crate::name::{NetworkId, ProjectId, SubnetId, SubnetPoolId};
use crate::network;
use crate::network::Network;
use crate::plan::{self, Plan};
use crate::pool::{self, AllocationRequest};
use crate::provider_ports;
use crate::quota::{self, Resource};
use crate::record::port::BALANCER;
use crate::standard::Standard;

pub use crate::record::subnet::{Ipv6Mode, Subnet};
pub use slaac::{assign_slaac_batch, remove_slaac_batch};

/// Maximum pools, name servers or routes per subnet.
const LIST_MAX: usize = 20;
/// Maximum pools of an imported subnet, which receives scattered addresses. Its record stays below the size limit.
pub(crate) const IMPORTED_POOLS_MAX: usize = 2000;
/// The metadata address, which no subnet may contain.
const METADATA: Ipv4Addr = Ipv4Addr::new(169, 254, 169, 254);

/// The gateway of a new subnet.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Gateway {
    /// The first address, if the range has more than one.
    #[default]
    First,
    /// None.
    None,
    /// This address.
    At(IpAddr),
}

/// The source of a new subnet's CIDR.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Range {
    /// An explicit CIDR. Host bits are cleared.
    Own(IpNet),
    /// A subnet pool.
    Pool(AllocationRequest),
}

/// A subnet to create.
#[derive(Clone, Debug)]
pub struct NewSubnet {
    /// Its network.
    pub network: NetworkId,
    /// Name.
    pub name: String,
    /// Description.
    pub description: String,
    /// Its owner, if that is not the caller's project.
    pub project: Option<ProjectId>,
    /// The range.
    pub range: Range,
    /// The gateway.
    pub gateway: Gateway,
    /// Whether DHCP is enabled.
    pub dhcp: bool,
    /// Allocation pools. `None` means all addresses except the gateway.
    pub pools: Option<Vec<Pool>>,
    /// Name servers.
    pub name_servers: Vec<IpAddr>,
    /// Routes.
    pub routes: Vec<(IpNet, IpAddr)>,
    /// Router advertisements.
    pub ra_mode: Option<Ipv6Mode>,
    /// How guests get IPv6 addresses.
    pub address_mode: Option<Ipv6Mode>,
    /// The device owners whose ports get its addresses. If empty, all.
    pub service_types: Vec<String>,
}

impl NewSubnet {
    /// A request for an unnamed subnet with DHCP and the default gateway.
    pub fn minimal(network: NetworkId, range: Range) -> NewSubnet {
        NewSubnet {
            network,
            name: String::new(),
            description: String::new(),
            project: None,
            range,
            gateway: Gateway::First,
            dhcp: true,
            pools: None,
            name_servers: Vec::new(),
            routes: Vec::new(),
            ra_mode: None,
            address_mode: None,
            service_types: Vec::new(),
        }
    }
}

/// Changes to a subnet.
#[derive(Clone, Debug, Default)]
pub struct Change {
    /// Name.
    pub name: Option<String>,
    /// Description.
    pub description: Option<String>,
    /// Gateway. `Some(None)` removes it.
    pub gateway: Option<Option<IpAddr>>,
    /// Whether DHCP is enabled.
    pub dhcp: Option<bool>,
    /// Pools.
    pub pools: Option<Vec<Pool>>,
    /// Name servers.
    pub name_servers: Option<Vec<IpAddr>>,
    /// Routes.
    pub routes: Option<Vec<(IpNet, IpAddr)>>,
    /// The device owners whose ports get its addresses.
    pub service_types: Option<Vec<String>>,
}

fn invalid<T>(reason: String) -> Result<T, NetError> {
    Err(NetError::Invalid(reason))
}

/// Checks that the CIDR is usable for guests.
fn check_cidr(cidr: &IpNet) -> Result<(), NetError> {
    if cidr.prefix_len() == 0 {
        return invalid("0 is not allowed as CIDR prefix length".into());
    }
    let special = cidr.addr().is_multicast() || cidr.addr().is_loopback() || cidr.addr().is_unspecified();
    let local = cidr.contains(&IpAddr::V4(METADATA)) || IpNet::V6(link_local()).contains(&cidr.addr());
    if special || local {
        return invalid(format!("The cidr '{cidr}' is reserved for special use."));
    }
    Ok(())
}

/// The DHCP server needs an address in addition to a guest's.
fn check_dhcp(subnet: &Subnet) -> Result<(), NetError> {
    if subnet.dhcp && subnet.cidr.max_prefix_len() - subnet.cidr.prefix_len() < 2 {
        return invalid(format!(
            "Subnet has a prefix length that is incompatible with DHCP service enabled. Disable it for {}.",
            subnet.cidr
        ));
    }
    Ok(())
}

fn link_local() -> ipnet::Ipv6Net {
    ipnet::Ipv6Net::new_assert(std::net::Ipv6Addr::new(0xfe80, 0, 0, 0, 0, 0, 0, 0), 10)
}

fn check_modes(subnet: &Subnet) -> Result<(), NetError> {
    let modes = [subnet.ra_mode, subnet.address_mode];
    if modes == [None, None] {
        return Ok(());
    }
    let IpNet::V6(net) = subnet.cidr else {
        return invalid("ipv6_ra_mode and ipv6_address_mode are for IPv6 subnets only.".into());
    };
    if !subnet.dhcp {
        return invalid("ipv6_ra_mode or ipv6_address_mode cannot be set when enable_dhcp is set to False.".into());
    }
    if let [Some(ra), Some(address)] = modes
        && ra != address
    {
        return invalid("ipv6_ra_mode and ipv6_address_mode must be the same when both are set.".into());
    }
    if net.prefix_len() != 64 && modes.iter().flatten().any(|mode| mode.derives_addresses()) {
        return invalid(format!("Invalid CIDR {net} for IPv6 address mode: EUI-64 addresses need a /64 prefix."));
    }
    Ok(())
}

fn check_gateway(subnet: &Subnet, network: &Network) -> Result<(), NetError> {
    let cidr = &subnet.cidr;
    let Some(gateway) = subnet.gateway else { return Ok(()) };
    // The gateway of a single-address CIDR lies outside it.
    if address::is_router(cidr, gateway) || address::default_gateway(cidr) == Some(gateway) {
        return Ok(());
    }
    let is_unicast = !gateway.is_unspecified() && !gateway.is_loopback() && !gateway.is_multicast();
    let is_special = gateway == METADATA || gateway == Ipv4Addr::BROADCAST;
    let is_outside =
        !cidr.contains(&gateway) && gateway.is_ipv4() == cidr.addr().is_ipv4() && is_unicast && !is_special;
    // A hoster's router is often on the link, but not in the rented block. On other networks nothing would answer for it.
    if is_outside && (network.provider.is_some() || network.external) {
        return Ok(());
    }
    let hint = if is_outside {
        " Only a provider network or an external one can have a gateway outside its subnet."
    } else {
        ""
    };
    invalid(format!("Gateway is not valid on subnet. {gateway} is not a host address of {cidr}.{hint}"))
}

fn check_pool_count(plan: &Plan<'_>, pools: &[Pool]) -> Result<(), NetError> {
    let max = if plan.is_import() { IMPORTED_POOLS_MAX } else { LIST_MAX };
    if pools.len() > max {
        return invalid(format!("A subnet has at most {max} allocation pools."));
    }
    Ok(())
}

fn check_pools(subnet: &Subnet) -> Result<(), NetError> {
    for (position, pool) in subnet.pools.iter().enumerate() {
        if pool.first().is_ipv4() != subnet.cidr.addr().is_ipv4() {
            return Err(InputError::Pool(pool.first(), pool.last()).into());
        }
        if !address::is_host(&subnet.cidr, pool.first()) || !address::is_host(&subnet.cidr, pool.last()) {
            return Err(InputError::PoolOutOfBounds(pool.to_string(), subnet.cidr).into());
        }
        if let Some(gateway) = subnet.gateway.filter(|gateway| pool.contains(*gateway)) {
            return Err(NetError::GatewayInPool { gateway, pool: pool.to_string() });
        }
        if let Some(other) = subnet.pools.iter().skip(position + 1).find(|other| other.overlaps(pool)) {
            let text = format!("Found overlapping allocation pools: {pool} {other} for subnet {}.", subnet.cidr);
            return Err(NetError::Overlap(text));
        }
    }
    Ok(())
}

fn check_name_servers(subnet: &Subnet) -> Result<(), NetError> {
    if subnet.name_servers.len() > LIST_MAX {
        return Err(InputError::TooManyNameServers(LIST_MAX).into());
    }
    for (position, server) in subnet.name_servers.iter().enumerate() {
        if subnet.name_servers.iter().take(position).any(|other| other == server) {
            return Err(InputError::of_attribute("dns_nameservers", format!("Duplicate nameserver '{server}'")));
        }
        if server.is_ipv4() != subnet.cidr.addr().is_ipv4() {
            return invalid(format!("The name server {server} does not match the subnet's IP version."));
        }
    }
    Ok(())
}

fn check_routes(subnet: &Subnet) -> Result<(), NetError> {
    if subnet.routes.len() > LIST_MAX {
        return Err(InputError::TooManyHostRoutes(LIST_MAX).into());
    }
    for (position, (to, by)) in subnet.routes.iter().enumerate() {
        if subnet.routes.iter().take(position).any(|(other, hop)| (other.trunc(), hop) == (to.trunc(), by)) {
            return Err(InputError::of_attribute("host_routes", format!("Duplicate hostroute '{to}' via '{by}'")));
        }
        let v4 = subnet.cidr.addr().is_ipv4();
        if to.addr().is_ipv4() != v4 || by.is_ipv4() != v4 {
            return invalid(format!("The host route {to} via {by} does not match the subnet's IP version."));
        }
    }
    Ok(())
}

fn check_service_types(subnet: &Subnet) -> Result<(), NetError> {
    if subnet.service_types.len() > LIST_MAX {
        return invalid(format!("A subnet has at most {LIST_MAX} service types."));
    }
    // neutron-lib knows only a few services, but Neutron's own API tests use others.
    match subnet.service_types.iter().find(|kind| !kind.contains(':') && *kind != BALANCER) {
        Some(kind) => Err(InputError::ServiceType(kind.clone()).into()),
        None => Ok(()),
    }
}

/// Creates a subnet. For a SLAAC subnet on a large network, call [`assign_slaac_batch`] afterwards.
pub fn create(plan: &mut Plan<'_>, new: NewSubnet) -> Result<Subnet, NetError> {
    Ok(create_many(plan, &[new])?.remove(0))
}

/// Creates subnets in one transaction, like [`create`]. They must not overlap each other either.
pub fn create_many(plan: &mut Plan<'_>, all: &[NewSubnet]) -> Result<Vec<Subnet>, NetError> {
    let created = RefCell::new(Vec::new());
    let subnets = plan.each(all, |plan, new| {
        let (network, _) = plan::owned::<Network>(plan.reader, plan.requester, &new.network)?;
        provider_ports::check_new_subnet(plan, &network)?;
        let subnet = build(plan, &network, new.clone(), &created.borrow())?;
        created.borrow_mut().push(subnet.clone());
        Ok(subnet)
    })?;
    slaac::assign(plan, &subnets)?;
    Ok(subnets)
}

fn build(plan: &mut Plan<'_>, network: &Network, new: NewSubnet, pending: &[Subnet]) -> Result<Subnet, NetError> {
    let project = plan.requester.owner_of_new(new.project.clone())?;
    let (cidr, subnet_pool) = match &new.range {
        Range::Own(cidr) => (cidr.trunc(), None),
        Range::Pool(wanted) => {
            let (cidr, pool) = pool::allocate(plan, wanted, &project, pending)?;
            (cidr, Some(pool))
        }
    };
    check_cidr(&cidr)?;
    let subnet = described(plan, network, new, project, (cidr, subnet_pool));
    check_gateway(&subnet, network)?;
    check_dhcp(&subnet)?;
    check_modes(&subnet)?;
    check_pool_count(plan, &subnet.pools)?;
    check_pools(&subnet)?;
    check_name_servers(&subnet)?;
    check_routes(&subnet)?;
    check_service_types(&subnet)?;
    network::mtu::check_version(network, subnet.ip_version())?;
    let others = plan.subnets(network.id)?;
    let others = others.iter().map(|(other, _)| other).chain(pending.iter().filter(|o| o.network == network.id));
    pool::check_affinity(plan, &subnet, others.clone())?;
    if let Some(other) = others.clone().find(|other| address::overlap(&other.cidr, &subnet.cidr)) {
        return Err(NetError::Invalid(format!(
            "Requested subnet with cidr: {} for network: {} overlaps with another subnet ({}).",
            subnet.cidr, network.id, other.cidr
        )));
    }
    quota::claim(plan.reader, &mut plan.txn, &subnet.standard.project, Resource::Subnet, 1)?;
    network::touch(plan, network.id)?;
    plan.txn.create(subnet.key(), subnet.encode());
    Ok(subnet)
}

fn described(
    plan: &mut Plan<'_>,
    network: &Network,
    new: NewSubnet,
    project: ProjectId,
    (cidr, subnet_pool): (IpNet, Option<SubnetPoolId>),
) -> Subnet {
    let gateway = match new.gateway {
        Gateway::First => address::default_gateway(&cidr),
        Gateway::None => None,
        Gateway::At(address) => Some(address),
    };
    let host = network.host_address.map(IpAddr::V4);
    let reserved: Vec<IpAddr> = gateway.into_iter().chain(host).collect();
    Subnet {
        id: SubnetId::from_uuid(plan.draw_id()),
        standard: Standard::new(new.name, new.description, project, plan.now()),
        network: network.id,
        cidr,
        gateway,
        dhcp: new.dhcp,
        pools: new.pools.unwrap_or_else(|| address::default_pools(&cidr, &reserved)),
        name_servers: new.name_servers,
        routes: new.routes,
        ra_mode: new.ra_mode,
        address_mode: new.address_mode,
        subnet_pool,
        service_types: new.service_types,
    }
}

/// Changes a subnet.
pub fn update(plan: &mut Plan<'_>, id: SubnetId, change: Change) -> Result<Subnet, NetError> {
    let (mut subnet, revision) = plan::owned::<Subnet>(plan.reader, plan.requester, &id)?;
    if let Some(gateway) = change.gateway
        && gateway != subnet.gateway
    {
        change_gateway(plan, &subnet, gateway)?;
        subnet.gateway = gateway;
        if let Some((network, _)) = plan.reader.get::<Network>(&subnet.network)? {
            check_gateway(&subnet, &network)?;
        }
    }
    subnet.standard.name = change.name.unwrap_or(subnet.standard.name);
    subnet.standard.description = change.description.unwrap_or(subnet.standard.description);
    subnet.dhcp = change.dhcp.unwrap_or(subnet.dhcp);
    if let Some(pools) = change.pools.filter(|pools| *pools != subnet.pools) {
        check_pool_count(plan, &pools)?;
        if !address::subtract(&pools, &subnet.pools).is_empty() {
            plan.refuse_shared(&subnet, "only `mainstay import openstack prepare --addresses` extends its pools")?;
        }
        subnet.pools = pools;
    }
    if let Some(servers) = change.name_servers {
        subnet.name_servers = servers;
        check_name_servers(&subnet)?;
    }
    // Earlier releases accepted routes that are invalid here. They stay until the list changes.
    if let Some(routes) = change.routes.filter(|routes| *routes != subnet.routes) {
        subnet.routes = routes;
        check_routes(&subnet)?;
    }
    subnet.service_types = change.service_types.unwrap_or(subnet.service_types);
    check_dhcp(&subnet)?;
    check_modes(&subnet)?;
    check_pools(&subnet)?;
    check_service_types(&subnet)?;
    plan.save(&mut subnet, revision);
    Ok(subnet)
}

/// The gateway may change if no router has the old address. A port may have the new one, unless the nodes themselves
/// are the gateway.
fn change_gateway(plan: &mut Plan<'_>, subnet: &Subnet, to: Option<IpAddr>) -> Result<(), NetError> {
    for (port, _) in plan::ports(plan.reader, PortTerm::Interfaces(subnet.network))? {
        let old = port.fixed_ips.iter().find(|fixed| Some(fixed.address) == subnet.gateway);
        if let Some(old) = old {
            return Err(NetError::GatewayInUse { gateway: old.address, port: port.id.to_string() });
        }
    }
    let network = plan.reader.get::<Network>(&subnet.network)?;
    if let Some(to) = to
        && network.is_some_and(|(network, _)| network.host_address.is_some())
    {
        // With host access, the nodes answer as the gateway.
        let key = keys::address(subnet.id, to);
        if plan.reader.entry(&key).is_some() {
            return Err(NetError::AddressInUse(to));
        }
        plan.txn.absent(key);
    }
    Ok(())
}

/// Deletes a subnet. Allocated addresses block the deletion; SLAAC addresses are removed from their ports. If many
/// ports have one, call [`remove_slaac_batch`] first.
pub fn delete(plan: &mut Plan<'_>, id: SubnetId) -> Result<(), NetError> {
    let (subnet, revision) = plan::owned::<Subnet>(plan.reader, plan.requester, &id)?;
    slaac::remove_all(plan, &subnet)?;
    // Requires that no port of the network is created or changes addresses meanwhile.
    plan.require_unchanged(keys::network_use(subnet.network));
    network::touch(plan, subnet.network)?;
    quota::release(&mut plan.txn, &subnet.standard.project, Resource::Subnet, 1);
    pool::release(&mut plan.txn, &subnet);
    plan.txn.remove(subnet.key(), revision);
    Ok(())
}
