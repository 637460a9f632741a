//! The sets and maps in which a network's rules look up its ports.

use std::fmt;

use super::braces;
use crate::netlink::elements::Family;

macro_rules! sets {
    ($($(#[$doc:meta])* $set:ident = $family:ident $name:literal $kind:literal;)+) => {
        /// A set or map. It is displayed as a rule references it.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub(super) enum Set {
            $($(#[$doc])* $set),+
        }

        impl Set {
            pub(super) const ALL: &[Set] = &[$(Set::$set),+];

            pub(super) fn family(self) -> Family {
                match self { $(Set::$set => Family::$family),+ }
            }

            pub(super) fn name(self) -> &'static str {
                match self { $(Set::$set => $name),+ }
            }

            fn kind(self) -> &'static str {
                match self { $(Set::$set => $kind),+ }
            }
        }
    };
}

sets! {
    /// The mark of each tap and router interface.
    Marks = Bridge "marks" "type ifname : mark";
    /// The same for the IPv4 sources whose packets need neither another check nor a rewrite.
    PlainSources = Bridge "plain_sources" "type ifname . ether_addr . ipv4_addr : mark";
    /// The devices that need other checks than the default ones.
    SourceChecks = Bridge "source_checks" "type ifname : verdict";
    /// Each port's own addresses, without its allowed address pairs.
    OwnMacs = Bridge "own_macs" "type mark . ether_addr";
    OwnV4 = Bridge "own_v4" "type mark . ipv4_addr";
    OwnV6 = Bridge "own_v6" "type mark . ipv6_addr";
    OwnTargets = Bridge "own_targets" "typeof meta mark . @th,64,128";
    /// The chains that mark a frame with its receiver.
    Receivers = Bridge "receivers" "type ifname : verdict";
    /// The taps that receive no tagged frames.
    Untagged = Bridge "untagged" "type ifname";
    /// The devices that the node's own frames may reach, by their mark.
    Outputs = Bridge "outputs" "type mark . ifname";
    PortMacs = Bridge "port_macs" "type ether_addr";
    PairMacs = Bridge "pair_macs" "type ether_addr";
    /// The addresses that other nodes may not claim.
    LocalMacs = Bridge "local_macs" "type ether_addr";
    LocalV4 = Bridge "local_v4" "type ipv4_addr";
    LocalTargets = Bridge "local_targets" "typeof @th,64,128";
    /// The frames that may enter the flow cache.
    CachedSenders = Bridge "cached_senders" "type mark . ether_addr";
    CachedReceivers = Bridge "cached_receivers" "type ifname . ether_addr";

    /// The chains of stateful security groups.
    Egress = Inet "egress_rules" "type mark : verdict";
    Ingress = Inet "ingress_rules" "type mark : verdict";
    HostV4 = Inet "host_rules_v4" "type ipv4_addr : verdict";
    HostV6 = Inet "host_rules_v6" "type ipv6_addr : verdict";
    /// The destination addresses that identify a port to the node's services.
    MarkersV4 = Inet "markers_v4" "type mark : ipv4_addr";
    MarkersV6 = Inet "markers_v6" "type mark : ipv6_addr";
    /// Each port's mark twice, since a rule cannot compare two marks.
    EqualMarks = Inet "equal_marks" "type mark . mark";
    StatelessPorts = Inet "stateless_ports" "type mark";
    StatelessRules = Inet "stateless_rules" "type mark : verdict";
    StatelessHostV4 = Inet "stateless_host_rules_v4" "type ipv4_addr : verdict";
    StatelessHostV6 = Inet "stateless_host_rules_v6" "type ipv6_addr : verdict";
    StatelessMacs = Inet "stateless_macs" "type ether_addr";
    TrackedMacs = Inet "tracked_macs" "type ether_addr";
    /// The chains that record and check the owners of connections.
    Owners = Inet "owners" "type mark : verdict";
    SecuredPorts = Inet "secured_ports" "type mark";
    /// The uplink and the unsecured ports, behind which the site's DHCP server may be.
    DhcpServers = Inet "dhcp_servers" "type mark";
    /// The uplink and all ports.
    DhcpPeers = Inet "dhcp_peers" "type mark";
    /// The ports whose DHCP server is the node, and the others.
    ServedV4 = Inet "served_v4" "type mark";
    UnservedV4 = Inet "unserved_v4" "type mark";
    ServedV6 = Inet "served_v6" "type mark";
    UnservedV6 = Inet "unserved_v6" "type mark";
}

impl Set {
    pub(super) fn declare(self, text: &mut String, elements: &[String]) {
        declare(text, self.name(), self.kind(), elements);
    }
}

impl fmt::Display for Set {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "@{}", self.name())
    }
}

/// Writes a set or a map. `kind` is its type and flags.
pub(super) fn declare<T: fmt::Display>(text: &mut String, name: &str, kind: &str, elements: &[T]) {
    let keyword = if kind.contains(" : ") { "map" } else { "set" };
    // nft rejects an empty list.
    let elements = if elements.is_empty() { String::new() } else { format!(" elements = {};", braces(elements)) };
    push_line!(text, "  {keyword} {name} {{ {kind};{elements} }}");
}
