//! Allocation of a port's addresses: as requested, or one of each IP version that the network has.

use std::net::IpAddr;
use std::sync::Arc;

use store::{Reader, Revision};

use crate::address::{self, Search};
use crate::error::{InputError, NetError};
use crate::keys;
use crate::name::{Mac, SubnetId};
use crate::network::Network;
use crate::plan::{self, Plan};
use crate::port::{COMPUTE, FixedIp, ROUTER_INTERFACE};
use crate::reservation;
use crate::subnet::Subnet;

/// Maximum addresses per port. Each is one operation in the transaction that creates the port.
pub const FIXED_IPS_MAX: usize = 8;
/// The first draws, which avoid the addresses of deleted ports. The scan that follows all draws must skip no free address.
const AVOIDING_DRAWS: usize = address::DRAWS - 4;

/// A requested address of a port: by subnet, by address, or both.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct IpRequest {
    /// The subnet to allocate from.
    pub subnet: Option<SubnetId>,
    /// The exact address.
    pub address: Option<IpAddr>,
}

/// The context for allocating a port's addresses.
pub(super) struct AddressAllocator<'a> {
    pub(super) network: &'a Network,
    pub(super) subnets: &'a [(Arc<Subnet>, Revision)],
    pub(super) mac: Mac,
    pub(super) router: bool,
    /// The port's device owner.
    pub(super) device_owner: &'a str,
    /// The addresses that the port already has and may keep.
    pub(super) existing: &'a [FixedIp],
}

impl<'a> AddressAllocator<'a> {
    /// Whether the port may have addresses of a subnet. A router interface always may, since it serves the other ports.
    fn may_use(&self, subnet: &Subnet) -> bool {
        self.device_owner == ROUTER_INTERFACE
            || subnet.is_for(self.device_owner)
            // The port of a server without a host has no zone yet.
            || (self.device_owner == COMPUTE && subnet.is_for_servers())
            || self.existing.iter().any(|existing| existing.subnet == subnet.id)
    }

    /// The subnets for addresses that the port does not specify. Those with a matching service type come first.
    fn candidates(&self) -> Vec<&'a Subnet> {
        let usable = self.subnets.iter().map(|(subnet, _)| &**subnet).filter(|subnet| self.may_use(subnet));
        let mut candidates: Vec<&Subnet> = usable.collect();
        candidates.sort_by_key(|subnet| subnet.service_types.is_empty());
        candidates
    }

    /// One allocated address of each of the IP `versions`, and one address in each SLAAC subnet.
    pub(super) fn by_default(&mut self, plan: &mut Plan<'_>, versions: &[u8]) -> Result<Vec<FixedIp>, NetError> {
        let mut found = Vec::new();
        let candidates = self.candidates();
        if candidates.is_empty() && !self.subnets.is_empty() {
            return Err(NetError::NoSubnetFor { network: self.network.id, device_owner: self.device_owner.to_owned() });
        }
        for &version in versions {
            let is_eligible = |subnet: &&Subnet| subnet.ip_version() == version && !subnet.derives_addresses();
            let of_version: Vec<&Subnet> = candidates.iter().copied().filter(is_eligible).collect();
            if of_version.is_empty() {
                continue;
            }
            let mut by_priority =
                of_version.chunk_by(|one, other| one.service_types.is_empty() == other.service_types.is_empty());
            let chosen = by_priority.find_map(|subnets| choose_among(plan, self.network, subnets));
            let chosen = chosen.or_else(|| choose_reserved(plan, self.network, &of_version));
            found.push(chosen.ok_or_else(|| NetError::NoAddress(format!("network {}", self.network.id)))?);
        }
        self.add_derived(&mut found)?;
        Ok(found)
    }

    fn add_derived(&self, found: &mut Vec<FixedIp>) -> Result<(), NetError> {
        if !self.router {
            found.extend(derived(self.candidates(), self.mac, found));
        }
        check_count(found.len())
    }

    /// The addresses in `list`, plus the SLAAC addresses, which the guest forms regardless of its port. An empty list
    /// means no addresses.
    pub(super) fn all(&mut self, plan: &mut Plan<'_>, list: &[IpRequest]) -> Result<Vec<FixedIp>, NetError> {
        let mut found = self.only(plan, list)?;
        if !found.is_empty() {
            self.add_derived(&mut found)?;
        }
        Ok(found)
    }

    /// The addresses in `list`, for an interface that forms none by itself.
    pub(super) fn only(&mut self, plan: &mut Plan<'_>, list: &[IpRequest]) -> Result<Vec<FixedIp>, NetError> {
        check_count(list.len())?;
        let mut found: Vec<FixedIp> = Vec::new();
        // Explicit addresses are reserved before any are chosen automatically.
        for wanted in list.iter().filter(|wanted| wanted.address.is_some()) {
            // Checked first, because its own reservation would look like another port's.
            check_unique(&found, wanted.address)?;
            found.push(self.named(plan, wanted)?);
        }
        for wanted in list.iter().filter(|wanted| wanted.address.is_none()) {
            let Some(id) = wanted.subnet else {
                return Err(NetError::Invalid("IP allocation requires subnet_id or ip_address.".into()));
            };
            let subnet = self.subnet(plan, &id)?;
            let existing = self.existing.iter().find(|existing| existing.subnet == id && !found.contains(existing));
            let address = match existing {
                Some(existing) => Some(existing.address),
                None if subnet.derives_addresses() => address::derived(&subnet.cidr, self.mac),
                None => choose(plan, self.network, subnet, Search::Complete)
                    .or_else(|| Some(choose_reserved(plan, self.network, &[subnet])?.address)),
            };
            let address = address.ok_or_else(|| NetError::NoAddress(format!("subnet {id}")))?;
            check_unique(&found, Some(address))?;
            found.push(FixedIp { subnet: id, address });
        }
        Ok(found)
    }

    fn named(&self, plan: &mut Plan<'_>, wanted: &IpRequest) -> Result<FixedIp, NetError> {
        let address = wanted.address.ok_or_else(|| NetError::Invalid("fixed_ips: an ip_address is missing.".into()))?;
        let subnet = match &wanted.subnet {
            Some(id) => self.subnet(plan, id)?,
            None => {
                let mut subnets = self.subnets.iter().map(|(subnet, _)| &**subnet);
                let containing = subnets.find(|subnet| subnet.cidr.contains(&address));
                let containing = containing.ok_or(InputError::NotInNetwork(address))?;
                self.check_use(plan, containing)?;
                containing
            }
        };
        let fixed = FixedIp { subnet: subnet.id, address };
        if self.existing.contains(&fixed) {
            return Ok(fixed);
        }
        let is_valid = if self.router { address::is_router } else { address::is_host };
        if !is_valid(&subnet.cidr, address) {
            return Err(NetError::Input(match wanted.subnet {
                Some(_) => InputError::NotInSubnet(address, subnet.cidr),
                None => InputError::NotInNetwork(address),
            }));
        }
        if subnet.derives_addresses() && !self.router {
            if address::derived(&subnet.cidr, self.mac) == Some(address) {
                return Ok(fixed);
            }
            return Err(InputError::AutomaticAddress(address, subnet.id).into());
        }
        if !subnet.pools.iter().any(|pool| pool.contains(address)) {
            plan.refuse_shared(subnet, "only the addresses in its allocation pools are available")?;
        }
        let is_moved_to_router = self.router && subnet.gateway == Some(address);
        if self.network.is_of_node(subnet, address) && !is_moved_to_router {
            return Err(NetError::AddressInUse(address));
        }
        let key = keys::address(subnet.id, address);
        if plan.reader.entry(&key).is_some() || !plan.picked.reserve(&key) {
            return Err(NetError::AddressInUse(address));
        }
        Ok(fixed)
    }

    fn subnet(&self, plan: &Plan<'_>, id: &SubnetId) -> Result<&Subnet, NetError> {
        let found = self.subnets.iter().map(|(subnet, _)| &**subnet).find(|subnet| subnet.id == *id);
        let Some(found) = found else {
            plan::visible::<Subnet>(plan.reader, plan.requester, id)?;
            return Err(NetError::Invalid(format!(
                "Failed to create port on network {}, because fixed_ips included invalid subnet {id}. That subnet is \
                 not on the network.",
                self.network.id
            )));
        };
        self.check_use(plan, found)?;
        Ok(found)
    }

    fn check_use(&self, plan: &Plan<'_>, subnet: &Subnet) -> Result<(), NetError> {
        // A port retains its addresses when its owner changes, so an imported or restored one may have any owner.
        if plan.is_import() || self.may_use(subnet) {
            return Ok(());
        }
        let (id, kinds, own) = (subnet.id, subnet.service_types.join(", "), self.device_owner);
        let text = format!("the subnet {id} has addresses only for ports whose device_owner is {kinds}, not '{own}'");
        Err(NetError::Invalid(text))
    }
}

/// The port's SLAAC addresses in those `subnets` in which it has no address yet.
pub(super) fn derived<'a>(
    subnets: impl IntoIterator<Item = &'a Subnet>,
    mac: Mac,
    current: &[FixedIp],
) -> Vec<FixedIp> {
    let lacks = |subnet: &&Subnet| subnet.derives_addresses() && !current.iter().any(|fixed| fixed.subnet == subnet.id);
    let formed = |subnet: &Subnet| Some(FixedIp { subnet: subnet.id, address: address::derived(&subnet.cidr, mac)? });
    subnets.into_iter().filter(lacks).filter_map(formed).collect()
}

fn check_unique(found: &[FixedIp], address: Option<IpAddr>) -> Result<(), NetError> {
    match found.iter().find(|fixed| Some(fixed.address) == address) {
        Some(same) => Err(InputError::of_attribute("fixed_ips", format!("Duplicate IP address '{}'", same.address))),
        None => Ok(()),
    }
}

fn check_count(count: usize) -> Result<(), NetError> {
    if count > FIXED_IPS_MAX {
        Err(NetError::Invalid(format!("Exceeded maximum amount of fixed ips per port: {FIXED_IPS_MAX}.")))
    } else {
        Ok(())
    }
}

/// Chooses and reserves an address of the first subnet that has one. The last addresses of a large subnet are used only
/// when the others are nearly full too, so that a full subnet is not scanned for every port.
fn choose_among(plan: &mut Plan<'_>, network: &Network, subnets: &[&Subnet]) -> Option<FixedIp> {
    let (last, earlier) = subnets.split_last()?;
    let brief = earlier.iter().map(|subnet| (subnet, Search::Brief));
    let complete = [last].into_iter().chain(earlier).map(|subnet| (subnet, Search::Complete));
    brief.chain(complete).find_map(|(subnet, search)| {
        choose(plan, network, subnet, search).map(|address| FixedIp { subnet: subnet.id, address })
    })
}

/// Chooses a free address from the subnet's pools that the recycle bin has not reserved, and picks it.
fn choose(plan: &mut Plan<'_>, network: &Network, subnet: &Subnet, search: Search) -> Option<IpAddr> {
    let world = plan.world;
    let mut probes = 0;
    let is_free = |address| {
        probes += 1;
        let fixed = FixedIp { subnet: subnet.id, address };
        let is_in_bin = |reader: &Reader<'_>| {
            if probes <= AVOIDING_DRAWS {
                reservation::is_in_bin(reader, &fixed)
            } else {
                network.external && reservation::find_holder(reader, &fixed).is_some()
            }
        };
        pick(plan, network, &fixed, is_in_bin)
    };
    address::choose(&subnet.pools, search, |below| world.random_below(below), is_free)
}

/// Chooses and picks an address of full `subnets` that the recycle bin has reserved. Its claim releases the entry.
fn choose_reserved(plan: &mut Plan<'_>, network: &Network, subnets: &[&Subnet]) -> Option<FixedIp> {
    if !network.external {
        return None;
    }
    reservation::choose_victim(plan.reader, network.id, |fixed| {
        let mut pools = subnets.iter().filter(|subnet| subnet.id == fixed.subnet).flat_map(|subnet| &subnet.pools);
        pools.any(|pool| pool.contains(fixed.address)) && pick(plan, network, fixed, |_| false)
    })
}

/// Picks an address, unless a port, the nodes or a concurrent request has it, or it `is_excluded`.
fn pick(
    plan: &mut Plan<'_>,
    network: &Network,
    fixed: &FixedIp,
    is_excluded: impl FnOnce(&Reader<'_>) -> bool,
) -> bool {
    let key = keys::address(fixed.subnet, fixed.address);
    Some(fixed.address) != network.host_address.map(IpAddr::V4)
        && !plan.avoided.contains(&fixed.address)
        && plan.reader.entry(&key).is_none()
        && !is_excluded(plan.reader)
        && plan.picked.reserve(&key)
}
