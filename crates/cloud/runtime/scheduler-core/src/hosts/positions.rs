//! The positions of hosts in the table, ordered by a hash of their names.
//!
//! Ordered linear probing: each host is at the home position of its hash, or right after the hosts that sort before it.
//! So the same hosts have the same positions in every table, regardless of insertion order, and adding or removing a
//! host moves only its neighbours.

use crate::mix;

/// An empty position.
const VACANT: u32 = u32::MAX;
/// The minimum number of home positions.
const SPAN_MIN: usize = 64;

/// A host's sort key: hash and name.
pub(crate) type SortKey<'a> = (u64, &'a str);

/// The hosts that were relocated, with their new positions.
pub(crate) type Relocations = Vec<(u32, usize)>;

/// The position table.
#[derive(Clone, Debug)]
pub(crate) struct Positions {
    at: Vec<u32>,
    count: usize,
    /// The number of home positions.
    span: usize,
}

impl Default for Positions {
    fn default() -> Positions {
        Positions { at: vec![VACANT; SPAN_MIN], count: 0, span: SPAN_MIN }
    }
}

/// The hash that orders a host of this name.
pub(crate) fn order(name: &str) -> u64 {
    // FNV-1a, whose upper bits are poorly distributed for short names until mixed.
    let hash = name
        .bytes()
        .fold(0xcbf2_9ce4_8422_2325, |hash: u64, byte| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3));
    mix(hash)
}

/// Keeps the load factor at most 3/4; otherwise many hosts end up far from their home.
fn span_for(count: usize) -> usize {
    (count + count.div_ceil(3)).next_power_of_two().max(SPAN_MIN)
}

impl Positions {
    /// The home position of the hash `order`.
    pub(crate) fn home(&self, order: u64) -> usize {
        // Below the span, which is a usize.
        ((u128::from(order) * self.span as u128) >> 64) as usize
    }

    /// The host at `position`.
    pub(crate) fn get(&self, position: usize) -> Option<u32> {
        self.at.get(position).copied().filter(|host| *host != VACANT)
    }

    /// One past the last position.
    pub(crate) fn end(&self) -> usize {
        self.at.len()
    }

    pub(crate) fn len(&self) -> usize {
        self.count
    }

    /// Assigns `host` a position.
    pub(crate) fn insert<'a>(&mut self, host: u32, order: impl Fn(u32) -> SortKey<'a>) -> Relocations {
        self.count += 1;
        if span_for(self.count) != self.span {
            return self.rehash(Some(host), order);
        }
        let mut position = self.home(order(host).0);
        while self.get(position).is_some_and(|other| order(other) < order(host)) {
            position += 1;
        }
        let (mut moved, mut displaced) = (Relocations::new(), host);
        while displaced != VACANT {
            if position == self.at.len() {
                self.at.push(VACANT);
            }
            moved.push((displaced, position));
            displaced = std::mem::replace(&mut self.at[position], displaced);
            position += 1;
        }
        moved
    }

    /// Removes the host at `position`.
    pub(crate) fn remove<'a>(&mut self, position: usize, order: impl Fn(u32) -> SortKey<'a>) -> Relocations {
        self.count -= 1;
        self.at[position] = VACANT;
        if span_for(self.count) != self.span {
            return self.rehash(None, order);
        }
        let (mut moved, mut next) = (Relocations::new(), position + 1);
        while let Some(host) = self.get(next).filter(|host| self.home(order(*host).0) < next) {
            self.at.swap(next - 1, next);
            moved.push((host, next - 1));
            next += 1;
        }
        moved
    }

    /// Repositions all hosts for the current table size.
    fn rehash<'a>(&mut self, new: Option<u32>, order: impl Fn(u32) -> SortKey<'a>) -> Relocations {
        let mut hosts: Vec<u32> = self.at.iter().copied().filter(|host| *host != VACANT).chain(new).collect();
        hosts.sort_unstable_by_key(|host| order(*host));
        self.span = span_for(self.count);
        self.at.clear();
        self.at.resize(self.span, VACANT);
        let (mut moved, mut next) = (Relocations::with_capacity(hosts.len()), 0);
        for host in hosts {
            let position = self.home(order(host).0).max(next);
            if position >= self.at.len() {
                self.at.resize(position + 1, VACANT);
            }
            self.at[position] = host;
            moved.push((host, position));
            next = position + 1;
        }
        moved
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn positions_are_independent_of_insertion_order(
            changes in prop::collection::vec(0..300_u32, 1..800),
        ) {
            let names: Vec<String> = (0..300).map(|number| format!("n{number}")).collect();
            // Few home positions and many collisions, as in a large cell.
            let order = |host: u32| (order(&names[host as usize]) & 0xff << 56, names[host as usize].as_str());
            let (mut positions, mut expected) = (Positions::default(), std::collections::BTreeMap::new());
            for host in changes {
                let moved = match expected.remove(&host) {
                    Some(position) => positions.remove(position, order),
                    None => positions.insert(host, order),
                };
                expected.extend(moved);
                prop_assert!(expected.iter().all(|(host, position)| positions.get(*position) == Some(*host)));
                prop_assert_eq!(positions.len(), expected.len());
            }
            let mut rebuilt = Positions { count: expected.len(), ..Positions::default() };
            rebuilt.at = expected.keys().copied().collect();
            let rebuilt: std::collections::BTreeMap<_, _> = rebuilt.rehash(None, order).into_iter().collect();
            prop_assert_eq!(expected, rebuilt);
        }
    }
}
