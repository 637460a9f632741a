//! Fences the floating IP of a load balancer that has failed over from a node which still runs it.
//!
//! Such a node has no agent or no coordinator, but it is on the external network. So each placement broadcasts a fencing
//! token there, and the kernel of a node with a lower token stops using the address in ARP. A token is an ARP packet with
//! the experimental hardware type and operation of RFC 5494, which other hosts ignore and port security drops. The load
//! balancer's id and the token follow its addresses.
//!
//! Each floating IP of a load balancer's port has a table, which is removed when the port loses the address.

use std::fs::File;
use std::net::{IpAddr, Ipv4Addr};

use driver::{BalancerId, BalancerInstance, NetworkId, PortId, PortState};

use super::tables::{Table, Tables};
use super::{Agent, Routers};
use crate::error::NetError;
use crate::names::{Mac, ROUTER_UPLINK};
use crate::plan::v4;
use crate::sys::{frame_socket, in_namespace};
use crate::{advert, netns, rtnetlink};

const PREFIX: &str = "arp fencing_";
/// The set that has the address once a higher token has arrived.
const FENCED: &str = "fenced";
pub(crate) const HARDWARE_TYPE: u8 = 36;
const OPERATION: u8 = 24;

/// The claim of one placement to a floating IP, or to its ports on a provider network.
pub(crate) struct Token {
    address: Ipv4Addr,
    balancer: BalancerId,
    value: u128,
}

impl Token {
    pub(crate) fn new(instance: &BalancerInstance, address: Ipv4Addr) -> Token {
        Token { address, balancer: instance.id(), value: instance.placement.fencing_token() }
    }

    /// The conditions of a rule for the tokens of later placements, for any address.
    pub(crate) fn match_higher(&self) -> String {
        let balancer = self.balancer.as_uuid().as_u128();
        let value = self.value;
        format!(
            "arp htype {HARDWARE_TYPE} arp operation {OPERATION} @nh,224,128 {balancer:#x} @nh,352,128 > {value:#x}"
        )
    }

    pub(crate) fn frame(&self, mac: Mac) -> Vec<u8> {
        let (mac, address) = (&mac.0[..], &self.address.octets()[..]);
        let kind = [8, 6, 0, HARDWARE_TYPE, 8, 0, 6, 4, 0, OPERATION];
        let (balancer, value) = (self.balancer.as_uuid().as_bytes(), self.value.to_be_bytes());
        [&[0xff; 6], mac, &kind, mac, address, &[0; 6], address, balancer, &value].concat()
    }

    /// The rules that record a higher token, and then hide the address. They are replaced only in a new placement.
    fn rules(&self) -> String {
        let (address, balancer, value) = (self.address, self.balancer.as_uuid().as_u128(), self.value);
        format!(
            "  set {FENCED} {{ type ipv4_addr; flags dynamic; size 1; }}
  chain arriving {{
    type filter hook input priority filter;
    iifname {ROUTER_UPLINK} arp htype {HARDWARE_TYPE} arp saddr ip {address} @nh,224,128 {balancer:#x} \
     @nh,352,128 > {value:#x} add @{FENCED} {{ arp saddr ip }}
    arp daddr ip @{FENCED} drop
  }}
  chain leaving {{
    type filter hook output priority filter;
    arp saddr ip @{FENCED} arp saddr ip set 0.0.0.0
  }}
"
        )
    }
}

fn network_prefix(network: NetworkId) -> String {
    format!("{PREFIX}{}_", network.simple())
}

fn table_name(network: NetworkId, port: PortId, address: Ipv4Addr) -> String {
    format!("{}{}_{:08x}", network_prefix(network), port.simple(), address.to_bits())
}

fn address_in(table: &str) -> Option<IpAddr> {
    let bits = u32::from_str_radix(table.rsplit_once('_')?.1, 16).ok()?;
    Some(Ipv4Addr::from_bits(bits).into())
}

impl Routers {
    /// Claims the floating IPs of a load balancer's port for its placement. Their network must stay locked meanwhile.
    pub(crate) fn claim_floating_ips(
        &self,
        agent: &Agent<'_>,
        instance: &BalancerInstance,
        port: &PortState,
    ) -> Result<(), NetError> {
        for floating in &port.floating {
            let Some(address) = v4(floating.address) else { continue };
            let token = Token::new(instance, address);
            let table = Table::new(&table_name(port.network, port.id, address), token.rules());
            self.with(&floating.router, |_| claim(agent, &agent.tag.router(&floating.router), &table, &token))?;
        }
        Ok(())
    }
}

fn claim(agent: &Agent<'_>, namespace: &str, table: &Table, token: &Token) -> Result<(), NetError> {
    if !netns::path(namespace).exists() {
        return Ok(());
    }
    let Some(mac) = rtnetlink::link(Some(namespace), ROUTER_UPLINK)?.and_then(|link| link.mac) else { return Ok(()) };
    let (mut tables, address) = (Tables::read(namespace)?, IpAddr::V4(token.address));
    if !tables.answered().contains(&address) {
        return Ok(());
    }
    let mut frames = vec![token.frame(mac)];
    if !tables.has(table) {
        // The address is not new if this placement replaces a stale one, but the neighbours know another node.
        frames.push(advert::announcement(mac, address));
    }
    let socket = in_namespace(&netns::path(namespace), || frame_socket(ROUTER_UPLINK, false));
    let socket = socket.map_err(NetError::io(format!("announce a floating IP of {namespace}")))?;
    agent.services.announce(File::from(socket), frames);
    // Last, since the table also records the announcement.
    tables.ensure(table)
}

/// Removes the tables of `network` whose floating IP is no longer that of one of `ports`.
pub(super) fn remove_former<'p>(
    tables: &mut Tables<'_>,
    network: NetworkId,
    ports: impl Iterator<Item = &'p PortState>,
) -> Result<(), NetError> {
    let mut former = tables.names(&network_prefix(network));
    for port in ports {
        for address in port.floating.iter().filter_map(|floating| v4(floating.address)) {
            former.remove(&table_name(network, port.id, address));
        }
    }
    former.iter().try_for_each(|name| tables.ensure(&Table::new(name, String::new())))
}

/// The floating IPs that placements have claimed, and thereby announced.
pub(super) fn claimed(tables: &Tables<'_>) -> Vec<IpAddr> {
    tables.names(PREFIX).iter().map(String::as_str).filter_map(address_in).collect()
}
