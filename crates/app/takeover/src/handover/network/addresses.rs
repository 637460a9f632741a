//! Removes addresses from the source's allocation pools of shared subnets, and returns them.
//!
//! Neutron replaces all pools at once, and `If-Match` rejects only a request that begins after another has ended: of two
//! that overlap, both succeed and the later one wins. So each change is read again after a pause, and repeated if it is
//! lost. A cutover checks it again at its fence and before the activation, and a commit before its deletions.

use std::cell::Cell;
use std::net::IpAddr;
use std::time::Duration;

use networks::address::{self, Pool};
use serde_json::{Value, json};

use super::resource::{Resource, raise_revision};
use crate::document::{Document, Inventory, ItemKind};
use crate::handover::HandoverError;
use crate::json::{get_list, get_text};
use crate::neutron::{describe_addresses, format_pools, parse_pools, stays};
use crate::source::{Call, Source, SourceError};

/// The pause after a change, as a multiple of its duration. An overlapping request is as slow, and Neutron retries it.
const SETTLE_FACTOR: u32 = 10;
const SETTLE_MAX: Duration = Duration::from_secs(10);
/// The time for which a lost change is repeated.
const CHANGE_WAIT_MAX: Duration = Duration::from_secs(300);

fn read_pools(object: &Value, name: &str) -> Result<Vec<Pool>, SourceError> {
    parse_pools(&object[name]).ok_or_else(|| SourceError::malformed("a subnet", format!("its {name} are invalid")))
}

fn find_subnet(addresses: &Document) -> Result<Resource<'_>, SourceError> {
    let subnet = Resource::new(ItemKind::Subnet, get_text(&addresses.body, "subnet_id"));
    subnet.ok_or_else(|| SourceError::malformed(addresses.key(), "it names no subnet"))
}

/// Changes the pools of the subnet of `addresses`. A deleted subnet needs no change.
fn change_pools(
    source: &Source,
    addresses: &Document,
    change: impl Fn(&[Pool]) -> Vec<Pool>,
) -> Result<(), HandoverError> {
    let subnet = find_subnet(addresses)?;
    source.wait_until(&format!("the allocation pools of {subnet} to retain a change"), CHANGE_WAIT_MAX, || {
        let start = steps::now();
        let is_written = Cell::new(false);
        subnet.update(source, |body| {
            let current = read_pools(body, "allocation_pools")?;
            let wanted = change(&current);
            if address::merge(wanted.iter().copied()) == address::merge(current) {
                return Ok(None);
            }
            is_written.set(true);
            Ok(Some(raise_revision(body, json!({ "allocation_pools": format_pools(&wanted) }))))
        })?;
        if is_written.get() {
            steps::pause((start.elapsed() * SETTLE_FACTOR).min(SETTLE_MAX));
        }
        Ok((!is_written.get()).then_some(()))
    })
}

pub(super) fn reserve(source: &Source, addresses: &Document) -> Result<(), HandoverError> {
    let ranges = read_pools(&addresses.body, "ranges")?;
    change_pools(source, addresses, |pools| address::subtract(pools, &ranges))
}

fn restore(source: &Source, addresses: &Document) -> Result<(), HandoverError> {
    let original = read_pools(&addresses.body, "allocation_pools")?;
    let returned = address::intersect(&original, &read_pools(&addresses.body, "ranges")?);
    change_pools(source, addresses, |pools| join_pools(&[pools, &returned].concat(), &original))
}

/// Merges `pools`, except where two `original` pools were adjacent: Terraform compares the boundaries.
fn join_pools(pools: &[Pool], original: &[Pool]) -> Vec<Pool> {
    let mut joined = address::merge(pools.iter().copied());
    let ends: Vec<IpAddr> = address::merge(original.iter().copied()).iter().map(Pool::last).collect();
    for boundary in original.iter().map(Pool::last).filter(|last| !ends.contains(last)) {
        let below = Vec::from_iter(joined.first().and_then(|lowest| Pool::new(lowest.first(), boundary)));
        joined = [address::intersect(&joined, &below), address::subtract(&joined, &below)].concat();
    }
    joined
}

pub(super) fn verify(source: &Source, addresses: &Document) -> Result<(), HandoverError> {
    let subnet = find_subnet(addresses)?;
    let Some(current) = subnet.read(source)? else { return Ok(()) };
    match address::intersect(&read_pools(&current, "allocation_pools")?, &read_pools(&addresses.body, "ranges")?)
        .first()
    {
        Some(range) => Err(HandoverError::Breached {
            resource: subnet.to_string(),
            cause: format!("its allocation pools contain {range} again"),
        }),
        None => Ok(()),
    }
}

/// Ensures that the source allocates none of the projects' addresses again, even if their ports are deleted there.
pub fn reserve_addresses(source: &Source, originals: &Inventory) -> Result<(), HandoverError> {
    originals.of_kind(ItemKind::AddressRange).try_for_each(|addresses| reserve(source, addresses))
}

/// Reverses [`reserve_addresses`].
pub fn return_addresses(source: &Source, originals: &Inventory) -> Result<(), HandoverError> {
    originals.of_kind(ItemKind::AddressRange).try_for_each(|addresses| restore(source, addresses))
}

/// Removes an unused range from the source's pools for good. The import of the returned document gives it to the cell.
pub fn hand_over_range(source: &Source, shared: &Inventory, range: Pool) -> Result<Document, HandoverError> {
    let refuse = |cause: String| HandoverError::Failed { resource: format!("the range {range}"), cause };
    let subnets = shared.of_kind(ItemKind::Subnet).filter(|subnet| subnet.project.is_none() && !stays(subnet));
    let mut candidates =
        subnets.filter_map(|subnet| Some(describe_addresses(subnet, None, &select_hosts(&subnet.body, range)?)));
    let addresses = candidates
        .next()
        .ok_or_else(|| refuse("no shared subnet has these host addresses. Choose a range within one".into()))?;
    if candidates.next().is_some() {
        return Err(refuse("several shared subnets contain it. Use --leave with all but one of them".into()));
    }
    let refuse_user = |user: String| refuse(format!("the source's {user}. Choose an unused range"));
    if let Some(user) = find_user(source, &addresses)? {
        return Err(refuse_user(user));
    }
    reserve(source, &addresses)?;
    // A port may have been created before the pools changed.
    if let Some(user) = find_user(source, &addresses)? {
        restore(source, &addresses)?;
        return Err(refuse_user(user));
    }
    Ok(addresses)
}

/// The addresses of `range` that ports can have, if the subnet contains it.
fn select_hosts(subnet: &Value, range: Pool) -> Option<Vec<Pool>> {
    let cidr = address::parse_range(get_text(subnet, "cidr"))?;
    let gateway = get_text(subnet, "gateway_ip").parse::<IpAddr>().ok();
    let hosts = address::intersect(&[range], &address::default_pools(&cidr, gateway.as_slice()));
    (cidr.contains(&range.first()) && cidr.contains(&range.last()) && !hosts.is_empty()).then_some(hosts)
}

/// Describes a port that has one of the addresses.
fn find_user(source: &Source, addresses: &Document) -> Result<Option<String>, SourceError> {
    let subnet = get_text(&addresses.body, "subnet_id");
    let ranges = read_pools(&addresses.body, "ranges")?;
    for port in
        source.list(Call::network("ports").query("network_id", get_text(&addresses.body, "network_id")), "ports")?
    {
        let fixed_ips = get_list(&port, "fixed_ips").iter().filter(|fixed| fixed["subnet_id"] == subnet);
        let mut used = fixed_ips.filter_map(|fixed| get_text(fixed, "ip_address").parse::<IpAddr>().ok());
        if let Some(address) = used.find(|address| ranges.iter().any(|range| range.contains(*address))) {
            return Ok(Some(format!("port {} has {address}", get_text(&port, "id"))));
        }
    }
    Ok(None)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Vec<Pool> {
        text.split(',').map(|pool| pool.parse().unwrap()).collect()
    }

    #[test]
    fn interleaved_rollbacks_restore_adjacent_pools() {
        let original = parse("10.0.0.10-10.0.0.19, 10.0.0.20-10.0.0.29, 10.0.0.40");
        let first = parse("10.0.0.12, 10.0.0.40");
        let second = parse("10.0.0.13, 10.0.0.20");
        let seen_by_second = address::subtract(&original, &first);
        let without_both = address::subtract(&seen_by_second, &second);
        let without_second = join_pools(&[without_both, first].concat(), &original);
        assert_eq!(without_second, address::subtract(&original, &second));
        assert_eq!(join_pools(&[without_second, second].concat(), &seen_by_second), original);
    }

    #[test]
    fn range_for_the_cell_omits_gateway_and_network() {
        let subnet = json!({ "cidr": "10.0.0.0/24", "gateway_ip": "10.0.0.1" });
        assert_eq!(select_hosts(&subnet, parse("10.0.0.0/28")[0]), Some(parse("10.0.0.2-10.0.0.15")));
        assert_eq!(select_hosts(&subnet, parse("10.0.0.200-10.0.1.5")[0]), None);
    }
}
