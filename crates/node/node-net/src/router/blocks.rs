//! The division of a router's SNAT ports among its nodes.
//!
//! The ports form 64 blocks, and block `n` belongs to node index `n`. From format 3 on, the blocks above the highest
//! index are *spare*: they are dealt out in turn to as many indexes as the next power of two. So they change owners only
//! when the number of nodes doubles or halves, and their connections are then redirected (`router/redirects.rs`).
//!
//! A node uses its spare blocks only for busy destinations. All other connections are unaffected by such changes.

use std::ops::RangeInclusive;

use super::Router;
use super::tables::Table;
use crate::names::ROUTER_UPLINK;

/// The number of ports in a block.
const BLOCK: u16 = 1024;
/// The highest block, and so the highest node index that has one.
const LAST: u16 = 63;
/// Mark on the first packet of a connection to a busy destination.
pub(super) const TO_BUSY_DESTINATION: u32 = 2;

/// The owners of a router's blocks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Blocks {
    /// The number of indexes that share the blocks.
    owners: u16,
}

impl Blocks {
    pub(super) fn of(router: &Router<'_>) -> Blocks {
        let highest = router.nodes.keys().next_back().copied().max(router.state.node_index);
        Blocks::for_indexes_up_to(highest.filter(|_| router.has_redirects()).unwrap_or(LAST))
    }

    fn for_indexes_up_to(highest: u16) -> Blocks {
        Blocks { owners: highest.clamp(1, LAST).next_power_of_two() }
    }

    /// The blocks of a node index. The first is its own, and the others are spare.
    pub(super) fn of_node(self, node_index: u16) -> impl Iterator<Item = u16> {
        (node_index..=LAST).step_by(self.owners.into()).filter(move |_| has_block(node_index))
    }

    /// The node index that replies to this port are steered to. `None`: they stay at the gateway node.
    pub(super) fn owner(self, port: u16) -> Option<u16> {
        Some((port / BLOCK).checked_sub(1)? % self.owners + 1)
    }
}

pub(super) fn has_block(node_index: u16) -> bool {
    (1..=LAST).contains(&node_index)
}

fn range(block: u16) -> RangeInclusive<u16> {
    (block * BLOCK).max(1)..=block * BLOCK + (BLOCK - 1)
}

/// A block's ports, in nft syntax.
pub(super) fn ports(block: u16) -> String {
    format!("{}-{}", range(block).start(), range(block).end())
}

/// The rules that mark connections to busy destinations. A node's own block then holds at most 384 open connections to
/// each, and about 500 that have closed in the last two minutes, for which the kernel retains the port.
///
/// The table has a fixed text, so that its counts outlive changes of the router. `counts_open` needs `nft_connlimit`.
pub(super) fn load_table(is_used: bool, counts_open: bool) -> Table {
    let (kind, key) = ("inet_proto . ipv4_addr . inet_service", "meta l4proto . ip daddr . th dport");
    let mark = format!("meta mark set {TO_BUSY_DESTINATION}");
    let open =
        if counts_open { format!("    add @open {{ {key} ct count over 384 }} {mark}\n") } else { String::new() };
    let text = format!(
        "  set recent {{ type {kind}; flags dynamic, timeout; timeout 2m; size 65535; }}
  set open {{ type {kind}; flags dynamic; size 65535; }}
  chain leaving {{
    type nat hook postrouting priority 98;
    meta nfproto ipv4 iifname \"l*\" oifname {ROUTER_UPLINK} meta l4proto {{ tcp, udp }} goto counting
  }}
  chain counting {{
    update @recent {{ {key} limit rate over 2/second burst 256 packets }} {mark} accept
{open}  }}
"
    );
    Table::new("inet snat_load", if is_used { text } else { String::new() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_block_has_one_owner() {
        for (highest, of_first) in [(1, 63), (2, 32), (3, 16), (16, 4), (32, 2), (33, 1), (5000, 1)] {
            let blocks = Blocks::for_indexes_up_to(highest);
            assert_eq!(blocks.of_node(1).count(), of_first, "{highest} nodes");
            for node_index in 1..=highest.min(LAST) {
                assert_eq!(blocks.of_node(node_index).next(), Some(node_index), "the block of format 2 stays");
                let mut ports =
                    blocks.of_node(node_index).flat_map(|block| [*range(block).start(), *range(block).end()]);
                assert!(ports.all(|port| blocks.owner(port) == Some(node_index)));
            }
            assert_eq!((blocks.owner(1023), blocks.of_node(0).count(), blocks.of_node(64).count()), (None, 0, 0));
        }
    }
}
