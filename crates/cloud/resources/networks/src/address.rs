//! Address arithmetic: pools, allocation, overlap and derivation. Pure.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use ipnet::IpNet;

use crate::name::Mac;

/// Random draws before scanning the pools in order. While a pool is less than half full, one allocation in a million
/// needs more.
pub(crate) const DRAWS: usize = 20;
/// Maximum addresses to scan. Larger than any pool that can fill up, since a cell has fewer ports.
const WALK_MAX: u128 = 1 << 20;
/// The same for a brief search.
const BRIEF_WALK_MAX: u128 = 256;

/// How far the search for a free address goes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Search {
    /// It has a constant cost, and may miss the last addresses of pools larger than a /24.
    Brief,
    /// It finds the last free address.
    Complete,
}

/// An inclusive range of addresses of one family, with `first` <= `last`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Pool {
    first: IpAddr,
    last: IpAddr,
}

impl Pool {
    /// The range, if its ends are of one family and in order.
    pub fn new(first: IpAddr, last: IpAddr) -> Option<Pool> {
        (first.is_ipv4() == last.is_ipv4() && first <= last).then_some(Pool { first, last })
    }

    /// Its first address.
    pub fn first(&self) -> IpAddr {
        self.first
    }

    /// Its last address.
    pub fn last(&self) -> IpAddr {
        self.last
    }

    /// Whether `address` is in it.
    pub fn contains(&self, address: IpAddr) -> bool {
        address.is_ipv4() == self.first.is_ipv4() && self.first <= address && address <= self.last
    }

    /// Whether the two share an address.
    pub fn overlaps(&self, other: &Pool) -> bool {
        self.contains(other.first) || other.contains(self.first)
    }

    /// How many addresses it has.
    pub fn size(&self) -> u128 {
        number(self.last) - number(self.first) + 1
    }
}

impl std::fmt::Display for Pool {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}-{}", self.first, self.last)
    }
}

impl From<IpAddr> for Pool {
    fn from(address: IpAddr) -> Pool {
        Pool { first: address, last: address }
    }
}

/// A text that is no range of addresses.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not a range of addresses. Write FIRST-LAST in ascending order, a CIDR, or one address")]
pub struct ParsePoolError(String);

impl std::str::FromStr for Pool {
    type Err = ParsePoolError;

    fn from_str(text: &str) -> Result<Pool, ParsePoolError> {
        if let Some(cidr) = parse_range(text.trim()) {
            return Ok(Pool { first: cidr.network(), last: cidr.broadcast() });
        }
        let (first, last) = text.split_once('-').unwrap_or((text, text));
        let ends = first.trim().parse().ok().zip(last.trim().parse().ok());
        ends.and_then(|(first, last)| Pool::new(first, last)).ok_or_else(|| ParsePoolError(text.to_owned()))
    }
}

/// The fewest pools that have the same addresses, in ascending order.
pub fn merge(pools: impl IntoIterator<Item = Pool>) -> Vec<Pool> {
    let mut merged: Vec<Pool> = pools.into_iter().collect();
    merged.sort_by_key(Pool::first);
    merged.dedup_by(|next, previous| {
        let is_joined = next.first.is_ipv4() == previous.first.is_ipv4()
            && number(next.first) <= number(previous.last).saturating_add(1);
        if is_joined {
            previous.last = previous.last.max(next.last);
        }
        is_joined
    });
    merged
}

/// The addresses of `pools` that are not in `removed`. The other boundaries of the pools stay.
pub fn subtract(pools: &[Pool], removed: &[Pool]) -> Vec<Pool> {
    let gaps = merge(removed.iter().copied());
    let mut remaining = Vec::new();
    for pool in pools {
        let v4 = pool.first.is_ipv4();
        let mut next = Some(pool.first);
        for gap in gaps.iter().filter(|gap| gap.overlaps(pool)) {
            if let Some(first) = next.filter(|first| *first < gap.first) {
                remaining.push(Pool { first, last: from_number(number(gap.first) - 1, v4) });
            }
            next = (gap.last < pool.last).then(|| from_number(number(gap.last) + 1, v4));
        }
        remaining.extend(next.map(|first| Pool { first, last: pool.last }));
    }
    remaining
}

/// The addresses of `pools` that are also in `others`.
pub fn intersect(pools: &[Pool], others: &[Pool]) -> Vec<Pool> {
    subtract(pools, &subtract(pools, others))
}

/// Parses a CIDR. Leading zeros are rejected, because some programs read them as octal.
pub fn parse_range(text: &str) -> Option<IpNet> {
    let (address, length) = text.split_once('/')?;
    let is_plain = length == "0" || !length.starts_with(['0', '+']);
    // The address parser is already strict.
    IpNet::new(address.parse().ok()?, length.parse().ok()?).ok().filter(|_| is_plain)
}

/// Chooses an address of `pools` that satisfies `free`. It is drawn at random, so that concurrent creates rarely
/// collide. If draws keep failing, returns the next free address after a random start. `None` if the search finds none.
pub fn choose(
    pools: &[Pool],
    search: Search,
    mut below: impl FnMut(u64) -> u64,
    mut free: impl FnMut(IpAddr) -> bool,
) -> Option<IpAddr> {
    let total: u128 = pools.iter().map(Pool::size).fold(0, u128::saturating_add);
    if total == 0 {
        return None;
    }
    let drawable = u64::try_from(total).unwrap_or(u64::MAX);
    for _ in 0..DRAWS {
        let address = nth(pools, u128::from(below(drawable)))?;
        if free(address) {
            return Some(address);
        }
    }
    let start = u128::from(below(drawable));
    let steps = match search {
        Search::Brief => BRIEF_WALK_MAX,
        Search::Complete => WALK_MAX,
    };
    (0..total.min(steps)).filter_map(|step| nth(pools, (start + step) % total)).find(|address| free(*address))
}

fn nth(pools: &[Pool], mut index: u128) -> Option<IpAddr> {
    for pool in pools {
        if index < pool.size() {
            return Some(from_number(number(pool.first) + index, pool.first.is_ipv4()));
        }
        index -= pool.size();
    }
    None
}

/// The first and last usable host address. IPv4 excludes the network and broadcast addresses; IPv6 excludes the first
/// address (subnet-router anycast). Nothing is excluded if that would leave no hosts.
fn hosts(cidr: &IpNet) -> (u128, u128) {
    let (first, last) = (number(cidr.network()), number(cidr.broadcast()));
    match (cidr, last - first) {
        (_, 0) | (IpNet::V4(_), 1) => (first, last),
        (IpNet::V4(_), _) => (first + 1, last - 1),
        (IpNet::V6(_), _) => (first + 1, last),
    }
}

/// The default pools of a CIDR: all host addresses except `reserved`.
pub fn default_pools(cidr: &IpNet, reserved: &[IpAddr]) -> Vec<Pool> {
    let v4 = cidr.addr().is_ipv4();
    let (mut first, last) = hosts(cidr);
    let mut taken: Vec<u128> = reserved.iter().filter(|address| cidr.contains(*address)).map(|a| number(*a)).collect();
    taken.sort_unstable();
    taken.dedup();
    let mut pools = Vec::new();
    for stop in taken {
        if first < stop {
            pools.push(Pool { first: from_number(first, v4), last: from_number(stop - 1, v4) });
        }
        first = first.max(stop + 1);
    }
    if first <= last {
        pools.push(Pool { first: from_number(first, v4), last: from_number(last, v4) });
    }
    pools
}

/// The default gateway of a CIDR: its network address plus one. As in Neutron, for a single-address CIDR this lies
/// outside it. `None` on overflow.
pub fn default_gateway(cidr: &IpNet) -> Option<IpAddr> {
    let last = if cidr.addr().is_ipv4() { u128::from(u32::MAX) } else { u128::MAX };
    let gateway = number(cidr.network()).checked_add(1).filter(|gateway| *gateway <= last)?;
    Some(from_number(gateway, cidr.addr().is_ipv4()))
}

/// Whether a host can have `address` in this range.
pub fn is_host(cidr: &IpNet, address: IpAddr) -> bool {
    let (first, last) = hosts(cidr);
    cidr.contains(&address) && (first..=last).contains(&number(address))
}

/// Whether a router can have `address` in this range. Neutron gives IPv6 gateways the subnet-router anycast address.
pub fn is_router(cidr: &IpNet, address: IpAddr) -> bool {
    is_host(cidr, address) || (address.is_ipv6() && address == cidr.network())
}

/// Whether two ranges share an address.
pub fn overlap(one: &IpNet, other: &IpNet) -> bool {
    one.contains(&other.network()) || other.contains(&one.network())
}

/// The SLAAC address (EUI-64) of a host with MAC address `mac` in a /64.
pub fn derived(cidr: &IpNet, mac: Mac) -> Option<IpAddr> {
    let IpNet::V6(net) = cidr else { return None };
    if net.prefix_len() != 64 {
        return None;
    }
    let [a, b, c, d, e, f] = *mac.as_bytes();
    let host = u64::from_be_bytes([a ^ 0x02, b, c, 0xff, 0xfe, d, e, f]);
    Some(IpAddr::V6(Ipv6Addr::from(u128::from(net.network()) | u128::from(host))))
}

fn number(address: IpAddr) -> u128 {
    match address {
        IpAddr::V4(v4) => u128::from(u32::from(v4)),
        IpAddr::V6(v6) => u128::from(v6),
    }
}

fn from_number(number: u128, v4: bool) -> IpAddr {
    if v4 {
        let low = u32::try_from(number & u128::from(u32::MAX)).expect("masked to 32 bits");
        IpAddr::V4(Ipv4Addr::from(low))
    } else {
        IpAddr::V6(Ipv6Addr::from(number))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    fn net(text: &str) -> IpNet {
        text.parse().unwrap()
    }

    fn ip(text: &str) -> IpAddr {
        text.parse().unwrap()
    }

    #[track_caller]
    fn check_pools(cidr: &str, reserved: &[&str], expected: &str) {
        let reserved: Vec<IpAddr> = reserved.iter().map(|text| ip(text)).collect();
        let found: Vec<String> = default_pools(&net(cidr), &reserved).iter().map(Pool::to_string).collect();
        assert_eq!(found.join(" "), expected);
    }

    #[test]
    fn default_pools_exclude_reserved_addresses() {
        check_pools("10.0.0.0/24", &["10.0.0.1"], "10.0.0.2-10.0.0.254");
        check_pools("10.0.0.0/24", &["10.0.0.9"], "10.0.0.1-10.0.0.8 10.0.0.10-10.0.0.254");
        check_pools("10.0.0.0/24", &["10.0.0.254", "10.0.0.1"], "10.0.0.2-10.0.0.253");
        check_pools("10.0.0.0/30", &["10.0.0.1", "10.0.0.2"], "");
        check_pools("10.0.0.0/24", &["10.9.9.9"], "10.0.0.1-10.0.0.254");
        check_pools("fd00::/64", &["fd00::1"], "fd00::2-fd00::ffff:ffff:ffff:ffff");
    }

    #[test]
    fn gateway_of_the_smallest_ranges_lies_outside() {
        check_pools("10.0.0.9/32", &[], "10.0.0.9-10.0.0.9");
        check_pools("fd00::9/128", &[], "fd00::9-fd00::9");
        check_pools("10.0.0.8/31", &["10.0.0.9"], "10.0.0.8-10.0.0.8");
        for (range, gateway) in [
            ("10.0.0.9/32", Some("10.0.0.10")),
            ("255.255.255.255/32", None),
            ("fd00::9/128", Some("fd00::a")),
            ("10.0.0.8/31", Some("10.0.0.9")),
            ("fd00::/64", Some("fd00::1")),
        ] {
            assert_eq!(default_gateway(&net(range)), gateway.map(ip), "{range}");
        }
        assert!(is_host(&net("fd00::9/128"), ip("fd00::9")) && !is_host(&net("fd00::/64"), ip("fd00::")));
        assert!(!is_host(&net("10.0.0.0/30"), ip("10.0.0.3")) && !is_host(&net("10.0.0.0/24"), ip("fd00::1")));
    }

    #[test]
    fn a_choice_finds_the_last_free_address_and_then_none() {
        let pools = default_pools(&net("10.0.0.0/28"), &[ip("10.0.0.1"), ip("10.0.0.7")]);
        let mut taken = BTreeSet::new();
        let mut seed = 7_u64;
        let mut below = move |limit: u64| {
            seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            (seed >> 33) % limit
        };
        for _ in 0..12 {
            let address =
                choose(&pools, Search::Complete, &mut below, |address| !taken.contains(&address)).expect("one is free");
            assert!(pools.iter().any(|pool| pool.contains(address)));
            assert!(taken.insert(address));
        }
        assert_eq!(choose(&pools, Search::Complete, &mut below, |address| !taken.contains(&address)), None);
        assert_eq!(choose(&[], Search::Complete, &mut below, |_| true), None);
    }

    #[test]
    fn choice_in_large_range_probes_few_addresses() {
        let pools = default_pools(&net("fd00::/64"), &[]);
        let mut probes = 0;
        let found = choose(
            &pools,
            Search::Complete,
            |limit| limit / 3,
            |_| {
                probes += 1;
                true
            },
        );
        assert!(found.is_some() && probes == 1);
    }

    #[test]
    fn brief_search_of_a_full_pool_has_a_constant_cost() {
        let probes = |cidr: &str| {
            let mut probes = 0;
            let is_free = |_| {
                probes += 1;
                false
            };
            assert_eq!(choose(&default_pools(&net(cidr), &[]), Search::Brief, |limit| limit / 3, is_free), None);
            probes
        };
        assert_eq!(["10.0.0.0/24", "10.0.0.0/16", "10.0.0.0/8"].map(probes), [274, 276, 276]);
    }

    #[test]
    fn ranges_with_leading_zeros_are_refused() {
        assert_eq!(parse_range("10.0.0.0/8"), Some(net("10.0.0.0/8")));
        for text in ["010.0.0.0/8", "10.0.0.0/08", "10.0.0.0/+8", "10.0.0.1", "10.0.0.0/33", ""] {
            assert_eq!(parse_range(text), None, "{text}");
        }
    }

    #[test]
    fn overlap_is_sharing_an_address() {
        for (one, other, expected) in [
            ("10.0.0.0/24", "10.0.0.128/25", true),
            ("10.0.0.128/25", "10.0.0.0/24", true),
            ("10.0.0.0/24", "10.0.1.0/24", false),
            ("10.0.0.0/24", "fd00::/64", false),
            ("fd00::/64", "fd00::/64", true),
        ] {
            assert_eq!(overlap(&net(one), &net(other)), expected, "{one} {other}");
        }
    }

    #[test]
    fn derived_addresses_are_eui_64() {
        let mac: Mac = "fa:16:3e:01:02:03".parse().unwrap();
        assert_eq!(derived(&net("fd00:1::/64"), mac), Some(ip("fd00:1::f816:3eff:fe01:203")));
        assert_eq!(derived(&net("10.0.0.0/24"), mac), None);
    }

    #[test]
    fn pool_arithmetic_handles_the_last_address() {
        let parse = |text: &str| text.split(',').map(|pool| pool.parse().unwrap()).collect::<Vec<Pool>>();
        let all = parse("255.255.255.0/24");
        let removed = parse("255.255.255.255, 255.255.254.0 - 255.255.255.0, 255.255.255.7, ::1");
        let remaining = subtract(&all, &removed);
        assert_eq!(remaining, parse("255.255.255.1-255.255.255.6, 255.255.255.8-255.255.255.254"));
        assert_eq!(merge(remaining.into_iter().chain(intersect(&all, &removed))), all);
        assert!("10.0.0.9-10.0.0.1".parse::<Pool>().is_err());
    }
}
