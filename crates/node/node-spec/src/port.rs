//! A guest's port on its node.

use std::borrow::Cow;
use std::net::Ipv4Addr;
use std::sync::Arc;

use bytes::Bytes;
use ipnet::IpNet;
use proto::agent::v1 as message;

use crate::VersionedState;
use crate::dhcpv6::Dhcpv6Option;
use crate::documents::Documents;
use crate::guest::GuestSpec;
use crate::ids::{GuestId, NetworkId, PortId};
use crate::message::{DecodeError, Result, all, bytes, id, parse, parse_all, texts, to_u8};
use crate::qos::PortQos;
use crate::router::FloatingAddress;
use crate::rule::Rule;
use crate::trunk::TrunkRole;

/// One port that is bound to this node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PortState {
    /// Its id.
    pub id: PortId,
    /// The network that it is on.
    pub network: NetworkId,
    /// The guest that uses it.
    pub guest: GuestId,
    /// Its MAC address, lower case with colons. The only other MAC addresses that pass its tap are those of allowed
    /// pairs.
    pub mac: String,
    /// Its addresses, each with the prefix length of its subnet. No other address passes its tap, except the link-local
    /// IPv6 address derived from the MAC.
    pub addresses: Vec<IpNet>,
    /// Allowed address pairs; those with the port's own MAC address come first.
    pub allowed_pairs: Vec<AllowedPair>,
    /// The host name sent by DHCP, which guests of the same project on the network can resolve.
    pub host_name: String,
    /// The domain of the host name, without a trailing dot; empty: the network's domain.
    pub domain: String,
    /// The owning project; empty: unknown, so the name does not resolve for any guest.
    pub project: String,
    /// Whether rules and anti-spoofing apply (`port_security_enabled`).
    pub secured: bool,
    /// Its security group rules.
    pub rules: Vec<Rule>,
    /// Whether its rules apply to every packet, including replies.
    pub stateless: bool,
    /// The documents that the metadata service serves to this port: path (without the leading slash) and content.
    pub metadata: Documents,
    /// Extra DHCP options; they override the node's own.
    pub dhcp_options: Vec<DhcpOption>,
    /// Extra DHCPv6 options; they override the node's own.
    pub dhcpv6_options: Vec<Dhcpv6Option>,
    /// Its floating IPs.
    pub floating: Vec<FloatingAddress>,
    /// The rules of its QoS policy. Boxed, since most ports have none.
    pub qos: Option<Box<PortQos>>,
    /// Its role in a trunk. Boxed, since most ports have none.
    pub trunk: Option<Box<TrunkRole>>,
}

/// Addresses that a port may use in addition to its own.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AllowedPair {
    /// The addresses.
    pub address: IpNet,
    /// Their MAC address, in the same format as the port's; `None`: the port's.
    pub mac: Option<String>,
}

impl From<IpNet> for AllowedPair {
    fn from(address: IpNet) -> AllowedPair {
        AllowedPair { address, mac: None }
    }
}

/// A DHCPv4 option.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DhcpOption {
    /// Its code; [`DhcpOption::NEXT_SERVER`] is a pseudo-code.
    pub code: u8,
    /// Its octets.
    pub value: Vec<u8>,
}

/// The encoding of an option's value.
#[derive(Clone, Copy)]
enum ValueFormat {
    Text,
    Addresses,
    Octet,
    Short,
    /// May be negative.
    Seconds,
}

/// Options by their dnsmasq names, which Neutron's clients use.
const DHCP_OPTIONS: [(&str, u8, ValueFormat); 19] = [
    ("time-offset", 2, ValueFormat::Seconds),
    ("router", 3, ValueFormat::Addresses),
    ("dns-server", 6, ValueFormat::Addresses),
    ("log-server", 7, ValueFormat::Addresses),
    ("boot-file-size", 13, ValueFormat::Short),
    ("domain-name", 15, ValueFormat::Text),
    ("root-path", 17, ValueFormat::Text),
    ("ip-forward-enable", 19, ValueFormat::Octet),
    ("default-ttl", 23, ValueFormat::Octet),
    ("mtu", 26, ValueFormat::Short),
    ("ntp-server", 42, ValueFormat::Addresses),
    ("netbios-ns", 44, ValueFormat::Addresses),
    ("vendor-class", 60, ValueFormat::Text),
    ("tftp-server", 66, ValueFormat::Text),
    ("bootfile-name", 67, ValueFormat::Text),
    ("posix-timezone", 100, ValueFormat::Text),
    ("tzdb-timezone", 101, ValueFormat::Text),
    ("tftp-server-address", 150, ValueFormat::Addresses),
    ("server-ip-address", DhcpOption::NEXT_SERVER, ValueFormat::Addresses),
];
/// The dnsmasq names of unsupported options. If treated as unknown names, they would be dropped silently.
const UNSUPPORTED_DHCP_NAMES: &str = "netmask lpr-server hostname swap-server extension-path non-local-source-routing policy-filter max-datagram-reassembly \
    all-subnets-local broadcast router-discovery router-solicitation static-route trailer-encapsulation arp-timeout \
    ethernet-encap tcp-ttl tcp-keepalive nis-domain nis-server vendor-encap netbios-dd netbios-nodetype netbios-scope \
    x-windows-fs x-windows-dm lease-time server-identifier T1 T2 client-id nis+-domain nis+-server mobile-ip-home \
    smtp-server pop3-server nntp-server irc-server user-class client-arch client-machine-id domain-search sip-server \
    classless-static-route vendor-id-encap ipv6-only";
/// Options that only the node sets (addresses, leases, message types), that clients send, or that have an attribute of
/// their own.
const RESERVED_DHCP_OPTIONS: [u8; 14] = [0, 1, 12, 28, 50, 51, 52, 53, 54, 55, 58, 59, 61, 121];

impl DhcpOption {
    /// Pseudo-code for the next boot server, which is a header field of replies.
    pub const NEXT_SERVER: u8 = 255;

    /// The option that an empty value of `name` stands for. It replaces the node's own, and is not sent either.
    pub fn suppressing(name: &str) -> Option<DhcpOption> {
        let code = match name {
            "router" => 3,
            "classless-static-route" => 121,
            _ => return None,
        };
        Some(DhcpOption { code, value: Vec::new() })
    }

    /// Parses an option from a name or code and a value; `None`: no DHCP server knows the name. Returns the reason if
    /// it cannot be set.
    pub fn parse(name: &str, value: &str) -> Result<Option<DhcpOption>, String> {
        if let Some(option) = DhcpOption::suppressing(name).filter(|_| value.is_empty()) {
            return Ok(Some(option));
        }
        let number = name.parse::<u8>().ok().filter(|code| *code != DhcpOption::NEXT_SERVER);
        let known = DHCP_OPTIONS.iter().find(|(known, code, _)| *known == name || Some(*code) == number);
        let addresses = value.split(',').map(|address| address.trim().parse::<Ipv4Addr>());
        let addresses = addresses.collect::<Result<Vec<_>, _>>().ok();
        // The format of other options is unknown: guess it, as dnsmasq does.
        let guessed = || {
            let form = if addresses.is_some() { ValueFormat::Addresses } else { ValueFormat::Text };
            number.filter(|code| !RESERVED_DHCP_OPTIONS.contains(code)).map(|code| (code, form))
        };
        let Some((code, form)) = known.map(|(_, code, form)| (*code, *form)).or_else(guessed) else {
            let is_option = name.bytes().all(|byte| byte.is_ascii_digit())
                || UNSUPPORTED_DHCP_NAMES.split(' ').any(|absent| absent == name);
            return if is_option { Err(format!("DHCP option '{name:.64}' cannot be set")) } else { Ok(None) };
        };
        let written = match form {
            ValueFormat::Text => Some(value.as_bytes().to_vec()).filter(|text| !text.is_empty()),
            ValueFormat::Addresses => addresses.map(|all| all.iter().flat_map(Ipv4Addr::octets).collect()),
            ValueFormat::Octet => value.trim().parse().ok().map(|number: u8| vec![number]),
            ValueFormat::Short => value.trim().parse().ok().map(|number: u16| number.to_be_bytes().to_vec()),
            ValueFormat::Seconds => value.trim().parse().ok().map(|number: i32| number.to_be_bytes().to_vec()),
        };
        let value = written.ok_or_else(|| format!("'{value:.64}' is not a valid value of the DHCP option '{name}'"))?;
        Ok(Some(DhcpOption { code, value }))
    }
}

impl From<&VersionedState<PortState>> for message::PortState {
    fn from(port: &VersionedState<PortState>) -> message::PortState {
        let value = &port.value;
        let document = |(path, content): (&str, Cow<'_, [u8]>)| message::MetadataFile {
            path: path.to_owned(),
            content: content.into_owned().into(),
        };
        let option = |option: &DhcpOption| message::DhcpOption {
            code: option.code.into(),
            value: Bytes::copy_from_slice(&option.value),
        };
        let own = value.allowed_pairs.iter().filter(|pair| pair.mac.is_none());
        let foreign = |pair: &AllowedPair| {
            pair.mac.clone().map(|mac| message::ForeignPair { address: pair.address.to_string(), mac })
        };
        message::PortState {
            id: bytes(value.id.as_uuid()),
            network: bytes(value.network.as_uuid()),
            revision: port.revision,
            guest: bytes(value.guest.as_uuid()),
            mac: value.mac.clone(),
            addresses: texts(&value.addresses),
            allowed_pairs: own.map(|pair| pair.address.to_string()).collect(),
            foreign_pairs: value.allowed_pairs.iter().filter_map(foreign).collect(),
            host_name: value.host_name.clone(),
            domain: value.domain.clone(),
            project: value.project.clone(),
            secured: value.secured,
            rules: value.rules.iter().map(Into::into).collect(),
            stateless: value.stateless,
            metadata: value.metadata.iter().map(document).collect(),
            packed_metadata: Bytes::new(),
            dhcp_options: value.dhcp_options.iter().map(option).collect(),
            dhcpv6_options: value.dhcpv6_options.iter().map(Into::into).collect(),
            floating: value.floating.iter().map(Into::into).collect(),
            qos: value.qos.as_deref().map(Into::into),
            trunk: value.trunk.as_deref().map(Into::into),
        }
    }
}

impl TryFrom<message::PortState> for VersionedState<PortState> {
    type Error = DecodeError;
    fn try_from(port: message::PortState) -> Result<VersionedState<PortState>> {
        PortState::decode(port, None)
    }
}

impl PortState {
    /// A port with port security, and without addresses or rules.
    pub fn minimal(id: PortId, network: NetworkId, guest: GuestId, mac: String) -> PortState {
        PortState {
            id,
            network,
            guest,
            mac,
            addresses: Vec::new(),
            allowed_pairs: Vec::new(),
            host_name: String::new(),
            domain: String::new(),
            project: String::new(),
            secured: true,
            rules: Vec::new(),
            stateless: false,
            metadata: Documents::default(),
            dhcp_options: Vec::new(),
            dhcpv6_options: Vec::new(),
            floating: Vec::new(),
            qos: None,
            trunk: None,
        }
    }

    /// Decodes a port. Its documents refer to `guest` for the parts that it has too.
    pub fn decode(port: message::PortState, guest: Option<&Arc<GuestSpec>>) -> Result<VersionedState<PortState>> {
        let option =
            |option: &message::DhcpOption| Ok(DhcpOption { code: to_u8(option.code)?, value: option.value.to_vec() });
        let own = parse_all::<IpNet>(&port.allowed_pairs)?.into_iter().map(AllowedPair::from);
        let foreign = port.foreign_pairs.into_iter();
        let foreign = foreign.map(|pair| Ok(AllowedPair { address: parse(&pair.address)?, mac: Some(pair.mac) }));
        let value = PortState {
            id: PortId::from_uuid(id(&port.id)?),
            network: NetworkId::from_uuid(id(&port.network)?),
            guest: GuestId::from_uuid(id(&port.guest)?),
            mac: port.mac,
            addresses: parse_all(&port.addresses)?,
            allowed_pairs: own.map(Ok).chain(foreign).collect::<Result<_>>()?,
            host_name: port.host_name,
            domain: port.domain,
            project: port.project,
            secured: port.secured,
            rules: all(port.rules)?,
            stateless: port.stateless,
            metadata: match port.packed_metadata.is_empty() {
                true => Documents::new(port.metadata.iter().map(|file| (&file.path, &file.content)), guest),
                false => Documents::from_packed(&port.packed_metadata, guest)?,
            },
            dhcp_options: port.dhcp_options.iter().map(option).collect::<Result<_>>()?,
            dhcpv6_options: all(port.dhcpv6_options)?,
            floating: all(port.floating)?,
            qos: port.qos.map(PortQos::try_from).transpose()?.map(Box::new),
            trunk: port.trunk.map(TrunkRole::try_from).transpose()?.map(Box::new),
        };
        Ok(VersionedState::new(port.revision, value))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(name: &str, value: &str, expected: Option<(u8, &[u8])>) {
        let option = DhcpOption::parse(name, value).ok().flatten().map(|option| (option.code, option.value));
        assert_eq!(option, expected.map(|(code, value)| (code, value.to_vec())), "{name} {value}");
    }

    #[test]
    fn dhcp_options_are_read_by_name_and_number() {
        check("bootfile-name", "pxelinux.0", Some((67, b"pxelinux.0")));
        check("server-ip-address", "10.0.0.9", Some((255, &[10, 0, 0, 9])));
        check("ntp-server", "10.0.0.1, 10.0.0.2", Some((42, &[10, 0, 0, 1, 10, 0, 0, 2])));
        check("mtu", "1400", Some((26, &[5, 120])));
        check("26", "1400", Some((26, &[5, 120])));
        check("66", "10.0.0.1", Some((66, b"10.0.0.1")));
        check("time-offset", "-18000", Some((2, &[0xff, 0xff, 0xb9, 0xb0])));
        check("150", "10.0.0.9", Some((150, &[10, 0, 0, 9])));
        check("67", "file", Some((67, b"file")));
        for (name, value) in [
            ("mtu", "70000"),
            ("mtu", "-1"),
            ("router", "here"),
            ("54", "10.0.0.1"),
            ("255", "10.0.0.1"),
            ("domain-search", "example.org"),
            ("67", ""),
        ] {
            assert!(DhcpOption::parse(name, value).is_err(), "{name} {value}");
        }
        check("colour", "red", None);
    }
}
