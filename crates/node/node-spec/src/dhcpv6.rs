//! Extra DHCPv6 options of a port: their names, and the encoding of their values.

use std::net::Ipv6Addr;

use bytes::Bytes;
use proto::agent::v1 as message;

use crate::message::{DecodeError, to_u16};

/// A DHCPv6 option.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Dhcpv6Option {
    /// Its code.
    pub code: u16,
    /// Its octets.
    pub value: Vec<u8>,
}

/// Encodes a value. `None` if it is invalid.
type Encoder = fn(&str) -> Option<Vec<u8>>;

/// Options by their dnsmasq names, which Neutron's clients use.
const OPTIONS: [(&str, u16, Encoder); 15] = [
    ("sip-server-domain", 21, domains),
    ("sip-server", 22, addresses),
    ("dns-server", 23, addresses),
    ("domain-search", 24, domains),
    ("nis-server", 27, addresses),
    ("nis+-server", 28, addresses),
    ("nis-domain", 29, domain),
    ("nis+-domain", 30, domain),
    ("sntp-server", 31, addresses),
    ("information-refresh-time", 32, seconds),
    ("posix-timezone", 41, text),
    ("tzdb-timezone", 42, text),
    ("ntp-server", 56, time_servers),
    ("bootfile-url", 59, text),
    ("bootfile-param", 60, strings),
];
/// The dnsmasq names of options that are part of the protocol. If treated as unknown names, they would be dropped
/// silently.
const RESERVED_NAMES: &str = "client-id server-id ia-na ia-ta iaaddr oro preference unicast status rapid-commit \
    user-class vendor-class vendor-opts FQDN";
/// The longest label of a domain name.
const LABEL_BYTES_MAX: usize = 63;

/// Whether the option is part of the protocol: identifiers, addresses, prefix delegation and the client's name.
fn is_reserved(code: u16) -> bool {
    matches!(code, 0..=20 | 25 | 26 | 39)
}

impl Dhcpv6Option {
    /// Parses an option from a name or code and a value; `None`: no DHCPv6 server knows the name. Returns the reason if
    /// it cannot be set.
    pub fn parse(name: &str, value: &str) -> Result<Option<Dhcpv6Option>, String> {
        let number = name.parse::<u16>().ok().filter(|code| !is_reserved(*code));
        let known = OPTIONS.iter().find(|(known, code, _)| *known == name || Some(*code) == number);
        let (code, encoded) = match (known, number) {
            (Some((_, code, encode)), _) => (*code, encode(value)),
            // The format of other options is unknown: guess it, as dnsmasq does.
            (None, Some(code)) => (code, addresses(value).or_else(|| text(value))),
            (None, None) => {
                let is_option = name.bytes().all(|byte| byte.is_ascii_digit())
                    || RESERVED_NAMES.split(' ').any(|reserved| reserved == name);
                return if is_option { Err(format!("DHCPv6 option '{name:.64}' cannot be set")) } else { Ok(None) };
            }
        };
        let value =
            encoded.ok_or_else(|| format!("'{value:.64}' is not a valid value of the DHCPv6 option '{name}'"))?;
        Ok(Some(Dhcpv6Option { code, value }))
    }
}

/// Concatenates the encodings of comma-separated items.
fn list(value: &str, encode: Encoder) -> Option<Vec<u8>> {
    let items: Option<Vec<Vec<u8>>> = value.split(',').map(|item| encode(item.trim())).collect();
    items.map(|items| items.concat())
}

fn with_length(octets: &[u8]) -> Option<Vec<u8>> {
    Some([&u16::try_from(octets.len()).ok()?.to_be_bytes()[..], octets].concat())
}

fn text(value: &str) -> Option<Vec<u8>> {
    (!value.is_empty()).then(|| value.as_bytes().to_vec())
}

fn strings(value: &str) -> Option<Vec<u8>> {
    list(value, |item| with_length(&text(item)?))
}

fn seconds(value: &str) -> Option<Vec<u8>> {
    value.trim().parse().ok().map(|number: u32| number.to_be_bytes().to_vec())
}

/// An address, with or without dnsmasq's brackets.
fn address(item: &str) -> Option<Ipv6Addr> {
    item.strip_prefix('[').and_then(|item| item.strip_suffix(']')).unwrap_or(item).parse().ok()
}

fn addresses(value: &str) -> Option<Vec<u8>> {
    list(value, |item| Some(address(item)?.octets().to_vec()))
}

/// A domain name as uncompressed labels (RFC 1035).
fn domain(name: &str) -> Option<Vec<u8>> {
    let mut encoded = Vec::new();
    for label in name.strip_suffix('.').unwrap_or(name).split('.') {
        let is_plain = label.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte));
        if !is_plain || !(1..=LABEL_BYTES_MAX).contains(&label.len()) {
            return None;
        }
        encoded.push(u8::try_from(label.len()).ok()?);
        encoded.extend_from_slice(label.as_bytes());
    }
    encoded.push(0);
    Some(encoded)
}

fn domains(value: &str) -> Option<Vec<u8>> {
    list(value, domain)
}

/// A suboption for each NTP server: an address, a multicast address or a name (RFC 5908).
fn time_servers(value: &str) -> Option<Vec<u8>> {
    list(value, |item| {
        let (code, octets): (u16, Vec<u8>) = match address(item) {
            Some(server) => (if server.is_multicast() { 2 } else { 1 }, server.octets().to_vec()),
            None => (3, domain(item)?),
        };
        Some([code.to_be_bytes().to_vec(), with_length(&octets)?].concat())
    })
}

impl From<&Dhcpv6Option> for message::DhcpOption {
    fn from(option: &Dhcpv6Option) -> message::DhcpOption {
        message::DhcpOption { code: option.code.into(), value: Bytes::copy_from_slice(&option.value) }
    }
}

impl TryFrom<message::DhcpOption> for Dhcpv6Option {
    type Error = DecodeError;
    fn try_from(option: message::DhcpOption) -> Result<Dhcpv6Option, DecodeError> {
        // The length field of an option has 16 bits.
        to_u16(u32::try_from(option.value.len()).unwrap_or(u32::MAX))?;
        Ok(Dhcpv6Option { code: to_u16(option.code)?, value: option.value.to_vec() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SERVER: [u8; 16] = [0xfd, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 9];

    #[track_caller]
    fn check(name: &str, value: &str, code: u16, parts: &[&[u8]]) {
        assert_eq!(Dhcpv6Option::parse(name, value), Ok(Some(Dhcpv6Option { code, value: parts.concat() })));
    }

    #[test]
    fn options_are_read_by_name_and_number() {
        check("dns-server", "[fd00::9], fd00::9", 23, &[&SERVER, &SERVER]);
        check("24", "a.org.,b", 24, &[b"\x01a\x03org\0", b"\x01b\0"]);
        check("information-refresh-time", "3600", 32, &[&[0, 0, 0x0e, 0x10]]);
        check("ntp-server", "fd00::9,t.org", 56, &[&[0, 1, 0, 16], &SERVER, b"\0\x03\0\x07\x01t\x03org\0"]);
        check("bootfile-url", "tftp://[fd00::9]/a,b", 59, &[b"tftp://[fd00::9]/a,b"]);
        check("bootfile-param", "ro,x=1", 60, &[b"\0\x02ro", b"\0\x03x=1"]);
        check("88", "[fd00::9]", 88, &[&SERVER]);
        check("1000", "some text", 1000, &[b"some text"]);
        assert_eq!(Dhcpv6Option::parse("colour", "red"), Ok(None));
    }

    #[test]
    fn reserved_options_and_invalid_values_are_refused() {
        for (name, value) in [
            ("2", "fd00::9"),
            ("server-id", "x"),
            ("65536", "x"),
            ("dns-server", "10.0.0.1"),
            ("domain-search", "a..org"),
            ("nis-domain", "a.org,b.org"),
            ("information-refresh-time", "-1"),
            ("bootfile-url", ""),
        ] {
            assert!(Dhcpv6Option::parse(name, value).is_err(), "{name} {value}");
        }
    }
}
