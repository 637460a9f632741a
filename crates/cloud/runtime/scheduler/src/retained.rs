//! The disk space that the recycle bin occupies on each node. It is not claimed, so a request may displace it.

use std::collections::BTreeMap;

use recycle_bin::{BinEntry, GIB, Location};
use scheduler_core::hosts::Changes;
use store::{Entry, Key, Record};

/// The sums by node, and the share of each entry: the event of a removal has only the key.
#[derive(Default)]
pub(crate) struct RetainedDisks {
    shares: BTreeMap<Key, Share>,
    gib_by_node: BTreeMap<String, u64>,
}

struct Share {
    node: String,
    gib: u64,
}

impl RetainedDisks {
    /// Applies a change of a bin entry.
    pub(crate) fn apply(&mut self, changes: &mut Changes<'_>, key: &Key, entry: Option<&Entry>) {
        if let Some(previous) = self.shares.remove(key) {
            self.update(changes, &previous.node, |sum| sum - previous.gib);
        }
        if let Some(share) = entry.and_then(read_share) {
            self.update(changes, &share.node, |sum| sum + share.gib);
            self.shares.insert(key.clone(), share);
        }
    }

    fn update(&mut self, changes: &mut Changes<'_>, node: &str, change: impl FnOnce(u64) -> u64) {
        let sum = change(self.gib_by_node.remove(node).unwrap_or(0));
        if sum > 0 {
            self.gib_by_node.insert(node.to_owned(), sum);
        }
        changes.retained(node, sum);
    }
}

/// A restoring entry claims its space, and a releasing one is about to free it. No entry has disks on two nodes.
fn read_share(stored: &Entry) -> Option<Share> {
    let (entry, _) = BinEntry::decode_entry(stored).ok().filter(|(entry, _)| entry.is_retained())?;
    entry.holdings.into_iter().find_map(|holding| {
        let Location::Node(node) = holding.location else { return None };
        Some(Share { node, gib: holding.amount.div_ceil(GIB) })
    })
}
