//! The default network of a new cell: shared with all projects and reachable from the host.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use ipnet::{IpNet, Ipv4Net, Ipv6Net};
use store::Record;

use crate::address::{self, Pool};
use crate::cloud::Networks;
use crate::error::NetError;
use crate::keys;
use crate::name::{NetworkId, ProjectId, SubnetId};
use crate::network::Network;
use crate::plan::{Plan, Requester};
use crate::quota::{self, Resource};
use crate::segment;
use crate::standard::Standard;
use crate::subnet::{Ipv6Mode, Subnet};

/// Its name.
pub const SHARED_NETWORK: &str = "private";

/// Private blocks (RFC 1918), largest first. The next is tried when the host already routes all of one.
const BLOCKS: [(Ipv4Addr, u8); 3] =
    [(Ipv4Addr::new(10, 0, 0, 0), 8), (Ipv4Addr::new(172, 16, 0, 0), 12), (Ipv4Addr::new(192, 168, 0, 0), 16)];
/// Size of the IPv4 subnet: 16,000 addresses, and a thousand candidate ranges. Cells on one machine then rarely
/// collide, even if one is stopped and thus invisible while the other is created.
const PREFIX: u8 = 18;
/// Addresses at each end of the subnet that are not allocated to guests: for the host and for manual use.
const RESERVED: u32 = 16;
/// Maximum draws of an IPv6 prefix. Hardly any of the 2^40 prefixes are taken.
const DRAWS: usize = 8;

impl Networks {
    /// Whether the shared network was ever created, even if it was deleted since.
    pub async fn has_shared_network(&self) -> Result<bool, NetError> {
        self.read(|reader| Ok(reader.entry(&keys::shared_network(SHARED_NETWORK)).is_some())).await
    }

    /// Creates the shared network and its subnets, owned by `project`, in one commit, unless that was done before. Its
    /// ranges are drawn to avoid `elsewhere`, the ranges that the host already routes. They are stored in the subnets
    /// and never redrawn.
    pub async fn bootstrap(&self, project: &ProjectId, elsewhere: &[IpNet]) -> Result<(), NetError> {
        let requester = Requester { project: project.clone(), admin: true };
        let mtu = self.default_mtu();
        self.decide(&requester, |plan| shared_network(plan, elsewhere, mtu)).await
    }
}

fn shared_network(plan: &mut Plan<'_>, elsewhere: &[IpNet], mtu: u16) -> Result<(), NetError> {
    let marker = keys::shared_network(SHARED_NETWORK);
    if plan.reader.entry(&marker).is_some() {
        return Ok(());
    }
    let no_range =
        || NetError::NoAddress("no private range is free: this host already has routes to all of them".into());
    let free = free_ranges(PREFIX, elsewhere);
    // The bound is at least 1, even if no range is free.
    let draw = plan.world.random_below(free.len().max(1) as u64);
    let range = *usize::try_from(draw).ok().and_then(|at| free.get(at)).ok_or_else(no_range)?;
    let (first, last) = (u32::from(range.network()), u32::from(range.broadcast()));
    let pool = (Ipv4Addr::from(first + RESERVED), Ipv4Addr::from(last - RESERVED));
    let now = plan.now();
    let standard = |name: &str| Standard::new(name.to_owned(), String::new(), plan.requester.project.clone(), now);
    let network = Network {
        shared: true,
        host_address: Some(Ipv4Addr::from(last - 1)),
        ..Network::minimal(NetworkId::random(plan.world), standard(SHARED_NETWORK), mtu)
    };
    let v4 = Subnet {
        gateway: address::default_gateway(&IpNet::V4(range)),
        pools: Pool::new(IpAddr::V4(pool.0), IpAddr::V4(pool.1)).into_iter().collect(),
        ..Subnet::minimal(SubnetId::random(plan.world), standard("private-v4"), network.id, IpNet::V4(range))
    };
    let cidr = unique_local(plan, elsewhere).ok_or_else(no_range)?;
    let gateway = address::default_gateway(&cidr);
    let v6 = Subnet {
        id: SubnetId::random(plan.world),
        standard: standard("private-v6"),
        cidr,
        gateway,
        pools: address::default_pools(&cidr, &gateway.into_iter().collect::<Vec<_>>()),
        ra_mode: Some(Ipv6Mode::Slaac),
        address_mode: Some(Ipv6Mode::Slaac),
        ..v4.clone()
    };
    plan.txn.create(marker, bytes::Bytes::copy_from_slice(network.id.as_uuid().as_bytes()));
    segment::allocate(plan, *network.id.as_uuid())?;
    plan.txn.create(network.key(), network.encode());
    plan.txn.create(v4.key(), v4.encode());
    plan.txn.create(v6.key(), v6.encode());
    quota::claim(plan.reader, &mut plan.txn, &plan.requester.project, Resource::Network, 1)?;
    quota::claim(plan.reader, &mut plan.txn, &plan.requester.project, Resource::Subnet, 2)
}

/// The ranges of this size that do not overlap `elsewhere`, from the first private block that has any.
pub fn free_ranges(prefix: u8, elsewhere: &[IpNet]) -> Vec<Ipv4Net> {
    let free = |range: &Ipv4Net| !elsewhere.iter().any(|other| address::overlap(&IpNet::V4(*range), other));
    BLOCKS
        .iter()
        .filter_map(|(block, length)| Ipv4Net::new_assert(*block, *length).subnets(prefix).ok())
        .map(|ranges| ranges.filter(free).collect::<Vec<_>>())
        .find(|ranges| !ranges.is_empty())
        .unwrap_or_default()
}

/// A unique local prefix (RFC 4193): fd00::/8, 40 random bits, and subnet 0.
fn unique_local(plan: &Plan<'_>, elsewhere: &[IpNet]) -> Option<IpNet> {
    let draw = || {
        let [a, b, c, d, e]: [u8; 5] = plan.world.random();
        let network = Ipv6Addr::from([0xfd, a, b, c, d, e, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0]);
        IpNet::V6(Ipv6Net::new_assert(network, 64))
    };
    (0..DRAWS).map(|_| draw()).find(|range| !elsewhere.iter().any(|other| address::overlap(range, other)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn nets(text: &str) -> Vec<IpNet> {
        text.split_whitespace().map(|net| net.parse().unwrap()).collect()
    }

    #[test]
    fn ranges_routed_by_host_are_avoided() {
        let all = free_ranges(PREFIX, &[]);
        assert_eq!((all.len(), all[0].to_string()), (1024, "10.0.0.0/18".to_owned()));
        // A host address, an adjacent network, another cell's range, and irrelevant routes.
        let some = free_ranges(PREFIX, &nets("10.0.3.4/32 10.1.0.0/16 10.77.64.0/18 192.0.2.0/24 fd00::/64"));
        assert_eq!(some.len(), 1024 - 1 - 4 - 1);
        assert!(some.iter().all(|range| !range.contains(&Ipv4Addr::new(10, 77, 100, 1))));
        let next = free_ranges(PREFIX, &nets("10.0.0.0/8 172.16.0.0/13"));
        assert_eq!((next.len(), next[0].to_string()), (32, "172.24.0.0/18".to_owned()));
        assert_eq!(free_ranges(PREFIX, &nets("10.0.0.0/9 10.128.0.0/9 172.16.0.0/12 192.168.0.0/16")), []);
        assert_eq!(free_ranges(PREFIX, &nets("0.0.0.0/1 128.0.0.0/1")), [], "some VPNs route everything this way");
    }
}
