//! The traffic counters of taps. They are read without a network's lock, so a scrape never delays a change.

use std::collections::BTreeMap;

use driver::stats::{NicStats, parse_net_dev};
use driver::{NetworkId, Nic, PortId};

use super::NodeNet;
use crate::{names, netns, sys};

impl NodeNet {
    /// The traffic of those of `nics` that have a tap.
    pub(crate) fn traffic(&self, nics: &[Nic]) -> BTreeMap<PortId, NicStats> {
        let mut by_network: BTreeMap<NetworkId, Vec<&Nic>> = BTreeMap::new();
        for nic in nics {
            by_network.entry(nic.network).or_default().push(nic);
        }
        let mut found = BTreeMap::new();
        for (network, nics) in by_network {
            let read = || std::fs::read_to_string("/proc/thread-self/net/dev");
            // The network may have been removed in the meantime.
            let Ok(text) = sys::in_namespace(&netns::path(&self.tag.network(network)), read) else { continue };
            let taps = parse_net_dev(&text);
            for nic in nics {
                // A tap receives the frames that its guest transmits.
                if let Some(&(transmitted, received)) = taps.get(names::tap(nic.port).as_str()) {
                    found.insert(nic.port, NicStats { port: nic.port, mac: nic.mac.clone(), received, transmitted });
                }
            }
        }
        found
    }
}
