//! Installs and clears the flow cache of a network (`rules/flow_cache.rs`).
//!
//! Traffic does not depend on the cache. So the inspection that follows each change of a device installs it, where it
//! delays neither a boot nor a migration, and a kernel without egress hooks (before Linux 5.16) only causes a warning.

use std::io::ErrorKind;

use super::{Network, NodeNet};
use crate::error::NetError;
use crate::netlink::elements::Change;
use crate::plan::Plan;
use crate::rules::flow_cache::{TABLE, build_table, list_sets};
use crate::sys::in_namespace;
use crate::{netns, nft, rtnetlink};

/// Conntrack sees only a sample of a cached connection's segments.
const CONNTRACK_SETTINGS: [(&str, &str); 4] = [
    // It cannot follow their sequence numbers.
    ("netfilter/nf_conntrack_tcp_be_liberal", "1"),
    ("netfilter/nf_conntrack_tcp_ignore_invalid_rst", "1"),
    // It may miss the last ACK or window update, and would then forget an idle connection after five minutes.
    ("netfilter/nf_conntrack_tcp_timeout_unacknowledged", "86400"),
    ("netfilter/nf_conntrack_tcp_timeout_max_retrans", "86400"),
];

impl NodeNet {
    /// Connects the cache to the network's present devices.
    pub(super) fn ensure_flow_cache(&self, network: &mut Network, plan: &Plan<'_>) -> Result<(), NetError> {
        let namespace = self.tag.network(plan.id());
        let table = build_table(plan, &rtnetlink::links(Some(&namespace))?);
        if table != network.flow_cache {
            if let Err(error) = install(&namespace, &table) {
                tracing::warn!(network = %plan.id(), %error, "a network runs without its flow cache");
            }
            // Even after a failure, which would only be repeated with the same devices.
            network.flow_cache = table;
        }
        Ok(())
    }

    /// Discards the verdicts of the rules and group members that were just replaced.
    pub(super) fn clear_flow_cache(&self, plan: &Plan<'_>) -> Result<(), NetError> {
        let namespace = self.tag.network(plan.id());
        let mut change = Change::of_netdev(TABLE);
        list_sets().for_each(|set| change.clear(&set));
        match in_namespace(&netns::path(&namespace), || change.apply()) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
            result => result.map_err(NetError::io(format!("clear the flow cache of {namespace}"))),
        }
    }
}

fn install(namespace: &str, table: &str) -> Result<(), NetError> {
    netns::settings(namespace, &CONNTRACK_SETTINGS)?;
    let name = format!("table netdev {TABLE}");
    // Adding it first lets the deletion succeed if it does not exist yet.
    nft::apply(Some(namespace), &format!("{name}\ndelete {name}\n{name} {{\n{table}}}\n"))
}
