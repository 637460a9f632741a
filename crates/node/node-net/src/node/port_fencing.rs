//! Fences the ports on provider networks of a load balancer that has failed over from a node which still runs it.
//!
//! Both instances have the same MAC address, and switches would follow the last one that has sent a frame. So each
//! placement broadcasts its fencing token (`router/fencing.rs`), and the kernel of a node with a lower one drops the
//! frames of the port. Each port has a table of its own, so that this outlives changes of the network's rules.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use driver::{BalancerInstance, NetworkSpec, PortId, PortState};

use super::NodeNet;
use crate::error::NetError;
use crate::names::{self, UPLINK};
use crate::router::fencing::Token;
use crate::router::tables::{Table, Tables};
use crate::rules::flow_cache::MARK_PRIORITY;

const PREFIX: &str = "bridge fencing_";

fn table_name(port: PortId) -> String {
    format!("{PREFIX}{}", port.simple())
}

fn build_table(port: &PortState, token: &Token) -> Table {
    let is_higher = token.match_higher();
    let mac = &port.mac;
    let tap = names::tap(port.id);
    // The flow cache would forward the frames of a fenced port for another second.
    let after_marking = MARK_PRIORITY + 1;
    let text = format!(
        "  set fenced {{ type ether_addr; flags dynamic; size 1; }}
  chain arriving {{
    type filter hook prerouting priority -310;
    iifname {UPLINK} {is_higher} add @fenced {{ {mac} }}
    iifname {tap} ether saddr @fenced drop
  }}
  chain uncached {{
    type filter hook forward priority {after_marking};
    iifname {tap} meta mark set 0
  }}
"
    );
    Table::new(&table_name(port.id), text)
}

impl NodeNet {
    /// Claims a connected port of a load balancer for its placement, if its network has an uplink. That network must
    /// stay locked meanwhile.
    pub(super) fn claim_provider_port(
        &self,
        spec: &NetworkSpec,
        instance: &BalancerInstance,
        port: &PortState,
    ) -> Result<(), NetError> {
        let Some(uplink) = &spec.uplink else { return Ok(()) };
        let namespace = self.tag.network(spec.id);
        let token = Token::new(instance, Ipv4Addr::UNSPECIFIED);
        // Not from the port's MAC address, because this placement may be the stale one.
        self.send_on_uplink(&namespace, vec![token.frame(names::uplink_mac(spec.id, &uplink.node))])?;
        let table = build_table(port, &token);
        let mut tables = Tables::read(&namespace)?;
        if !tables.has(&table) {
            self.announce_ports(spec, &[port])?;
        }
        // Last, since the table also records the announcement.
        tables.ensure(&table)
    }
}

/// Removes the tables of all ports but these.
pub(super) fn retain(namespace: &str, ports: &BTreeSet<PortId>) -> Result<(), NetError> {
    let mut tables = Tables::read(namespace)?;
    let mut former = tables.names(PREFIX);
    for port in ports {
        former.remove(&table_name(*port));
    }
    former.iter().try_for_each(|name| tables.ensure(&Table::new(name, String::new())))
}
