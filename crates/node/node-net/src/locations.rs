//! The scope of a change when remote ports are added, migrated or removed.
//!
//! A node's state for remote ports derives from their locations: node, MAC address and IP addresses. A change therefore
//! affects only the locations that share one of these with a changed port. All others yield the same state before and
//! after, and need no recomputation.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

use driver::PortLocation;

/// The locations that a change affects, before and after it.
pub(crate) struct LocationDiff {
    pub(crate) before: Vec<Arc<PortLocation>>,
    pub(crate) now: Vec<Arc<PortLocation>>,
}

impl LocationDiff {
    /// Compares two location lists in the same order. Locations with a `watched` address are always included.
    pub(crate) fn between<'p>(
        before: impl IntoIterator<Item = &'p Arc<PortLocation>>,
        now: impl IntoIterator<Item = &'p Arc<PortLocation>>,
        watched: impl IntoIterator<Item = IpAddr>,
    ) -> LocationDiff {
        let (before, now): (Vec<_>, Vec<_>) = (before.into_iter().collect(), now.into_iter().collect());
        let changed = || [middle(&before, &now), middle(&now, &before)].into_iter().flatten();
        let nodes: BTreeSet<&str> = changed().map(|location| &*location.node).collect();
        let macs: BTreeSet<[u8; 6]> = changed().map(|location| location.mac).collect();
        let addresses = changed().flat_map(|location| location.addresses.iter().copied());
        let addresses: BTreeSet<IpAddr> = addresses.chain(watched).collect();
        let is_concerned = |location: &&&Arc<PortLocation>| {
            nodes.contains(&*location.node)
                || macs.contains(&location.mac)
                || location.addresses.iter().any(|address| addresses.contains(address))
        };
        let concerned = |locations: &[&Arc<PortLocation>]| {
            locations.iter().filter(is_concerned).map(|location| Arc::clone(location)).collect()
        };
        LocationDiff { before: concerned(&before), now: concerned(&now) }
    }
}

/// The part of `one` between the common prefix and the common suffix.
fn middle<'a, 'p>(one: &'a [&'p Arc<PortLocation>], other: &[&'p Arc<PortLocation>]) -> &'a [&'p Arc<PortLocation>] {
    let same = |(one, other): &(&&Arc<PortLocation>, &&Arc<PortLocation>)| one == other;
    let beginning = one.iter().zip(other).take_while(same).count();
    let (one, other) = (&one[beginning..], &other[beginning..]);
    let end = one.iter().rev().zip(other.iter().rev()).take_while(same).count();
    &one[..one.len() - end]
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::{hosts, samples};

    fn location(number: u8, node: &str) -> Arc<PortLocation> {
        let addresses = vec![[10, 0, 0, number].into()];
        let plain = (*hosts::port_location(&samples::port(1, number), 0)).clone();
        Arc::new(PortLocation { node: node.into(), mac: [2, 0, 0, 0, 0, number], addresses, ..plain })
    }

    fn ports(locations: &[Arc<PortLocation>]) -> Vec<u8> {
        locations.iter().map(|location| location.mac[5]).collect()
    }

    #[test]
    fn diff_includes_locations_related_to_changed_ports() {
        let before = [location(1, "a"), location(2, "b"), location(3, "b"), location(4, "c"), location(5, "d")];
        // Port 3 migrates from b to c.
        let mut now = before.clone();
        now[2] = location(3, "c");
        let changed = LocationDiff::between(&before, &now, []);
        assert_eq!((ports(&changed.before), ports(&changed.now)), (vec![2, 3, 4], vec![2, 3, 4]));
        let changed = LocationDiff::between(&before, &now, [[10, 0, 0, 5].into()]);
        assert_eq!(ports(&changed.now), [2, 3, 4, 5]);
        // Port 5 is deleted, and another port already has its address.
        let successor =
            Arc::new(PortLocation { addresses: before[4].addresses.clone(), ..(*location(6, "a")).clone() });
        let before = [&before[..], &[successor]].concat();
        let now = [&before[..4], &before[5..]].concat();
        let changed = LocationDiff::between(&before, &now, []);
        assert_eq!((ports(&changed.before), ports(&changed.now)), (vec![5, 6], vec![6]));
        let changed = LocationDiff::between(&now, &now, []);
        assert_eq!((ports(&changed.before), ports(&changed.now)), (vec![], vec![]));
    }
}
