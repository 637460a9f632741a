//! Which addresses the cloud fetches from on behalf of its users. Pure.
//!
//! A public address is one that is reachable from the whole internet. Any other may mean something else to the fetching
//! machine than to the user: a service of the operator, the metadata service of an underlying cloud, another tenant.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use config::Networks;
use url::{Host, Url};

use super::WebError;
use crate::import::without_query;

/// The maximum length of a URL.
const URL_CHARS_MAX: usize = 2048;
/// The ports allowed for public addresses, as elsewhere in OpenStack.
const PORTS: [u16; 2] = [80, 443];

/// Non-public IPv4 ranges: network, prefix length, description.
const NON_PUBLIC_V4: &[([u8; 4], u32, &str)] = &[
    ([0, 0, 0, 0], 8, "unspecified"),
    ([10, 0, 0, 0], 8, PRIVATE),
    ([100, 64, 0, 0], 10, "in the private network of a provider"),
    ([127, 0, 0, 0], 8, LOOPBACK),
    ([168, 63, 129, 16], 32, "a cloud metadata address"),
    ([169, 254, 169, 254], 32, "a cloud metadata address"),
    ([169, 254, 0, 0], 16, LINK_LOCAL),
    ([172, 16, 0, 0], 12, PRIVATE),
    ([192, 0, 0, 0], 24, RESERVED),
    ([192, 0, 2, 0], 24, DOCUMENTATION),
    ([192, 88, 99, 0], 24, RESERVED),
    ([192, 168, 0, 0], 16, PRIVATE),
    ([198, 18, 0, 0], 15, "reserved for benchmarks"),
    ([198, 51, 100, 0], 24, DOCUMENTATION),
    ([203, 0, 113, 0], 24, DOCUMENTATION),
    ([224, 0, 0, 0], 4, MULTICAST),
    ([240, 0, 0, 0], 4, RESERVED),
];

/// The same for IPv6. In addition, everything outside [`GLOBAL_V6`] is reserved.
const NON_PUBLIC_V6: &[([u16; 4], u32, &str)] = &[
    ([0x2001, 0, 0, 0], 23, "in a tunnel or reserved"),
    ([0x2001, 0xdb8, 0, 0], 32, DOCUMENTATION),
    ([0x2002, 0, 0, 0], 16, "in a tunnel or reserved"),
    ([0x3fff, 0, 0, 0], 20, DOCUMENTATION),
    ([0xfc00, 0, 0, 0], 7, PRIVATE),
    ([0xfe80, 0, 0, 0], 10, LINK_LOCAL),
    ([0xfec0, 0, 0, 0], 10, PRIVATE),
    ([0xff00, 0, 0, 0], 8, MULTICAST),
];
const GLOBAL_V6: ([u16; 4], u32) = ([0x2000, 0, 0, 0], 3);

const DOCUMENTATION: &str = "reserved for documentation";
const LINK_LOCAL: &str = "link-local";
const LOOPBACK: &str = "loopback";
const MULTICAST: &str = "multicast";
const PRIVATE: &str = "in a private network";
const RESERVED: &str = "reserved";

/// Parses a URL, and runs the checks that need only the URL.
///
/// # Errors
/// If it is not a URL, or one that is never fetched.
pub fn parse(text: &str) -> Result<Url, WebError> {
    let shown: String = text.chars().take(100).collect();
    let malformed = |reason: String| WebError::Malformed { url: shown.clone(), reason };
    if text.chars().count() > URL_CHARS_MAX {
        return Err(malformed(format!("it has more than {URL_CHARS_MAX} characters")));
    }
    check_parts(Url::parse(text).map_err(|error| malformed(error.to_string()))?)
}

/// The target of a redirect from `from`.
pub(super) fn redirect_target(from: &Url, location: &str) -> Result<Url, WebError> {
    let shown: String = without_query(location).chars().take(100).collect();
    let joined = from.join(location).ok().filter(|url| url.as_str().len() <= URL_CHARS_MAX);
    check_parts(joined.ok_or(WebError::Malformed { url: shown, reason: "it is the target of a redirect".into() })?)
}

fn check_parts(mut url: Url) -> Result<Url, WebError> {
    if !matches!(url.scheme(), "http" | "https") {
        return Err(WebError::Scheme { scheme: url.scheme().to_owned() });
    }
    if !url.username().is_empty() || url.password().is_some() {
        return Err(WebError::Credentials);
    }
    url.set_fragment(None);
    Ok(url)
}

/// A URL's host, for messages.
pub(super) fn host(url: &Url) -> String {
    url.host_str().unwrap_or_default().to_owned()
}

pub(super) fn port(url: &Url) -> u16 {
    // Both schemes have a default port.
    url.port_or_known_default().unwrap_or_default()
}

/// The IP address that is written as the host, if one is.
pub(super) fn literal(url: &Url) -> Option<IpAddr> {
    match url.host()? {
        Host::Domain(_) => None,
        Host::Ipv4(address) => Some(address.into()),
        Host::Ipv6(address) => Some(address.into()),
    }
}

/// Whether images may be fetched from `address`, to which `url` resolves.
///
/// # Errors
/// The reason, if they may not.
pub fn admit(url: &Url, address: IpAddr, allowed: &Networks) -> Result<(), WebError> {
    let (port, effective) = (port(url), effective(address));
    if allowed.has(address, port) || allowed.has(effective, port) {
        return Ok(());
    }
    if let Some(kind) = non_public_kind(effective) {
        return Err(WebError::NotPublic { address, kind });
    }
    if PORTS.contains(&port) { Ok(()) } else { Err(WebError::Port { host: host(url), port }) }
}

/// The effective address: some IPv6 addresses embed an IPv4 address.
fn effective(address: IpAddr) -> IpAddr {
    let IpAddr::V6(v6) = address else { return address };
    let (head, last) = (&v6.segments()[..6], v6.to_bits() as u32);
    let is_nat64 = *head == [0x64, 0xff9b, 0, 0, 0, 0];
    // An IPv4-compatible address, the older form of a mapped one. `::` and `::1` are not.
    let is_compatible = *head == [0; 6] && last > 0xffff;
    if is_nat64 || is_compatible { Ipv4Addr::from_bits(last).into() } else { v6.to_canonical() }
}

/// The description of a non-public address.
fn non_public_kind(address: IpAddr) -> Option<&'static str> {
    match address {
        IpAddr::V4(address) => {
            let within = |net: &[u8; 4], length| {
                same_prefix(u32::from_be_bytes(*net).into(), address.to_bits().into(), length, 32)
            };
            NON_PUBLIC_V4.iter().find(|(net, length, _)| within(net, *length)).map(|(_, _, kind)| *kind)
        }
        IpAddr::V6(Ipv6Addr::LOCALHOST) => Some(LOOPBACK),
        IpAddr::V6(address) => {
            let within = |net: &[u16; 4], length| {
                let net = net.iter().fold(0, |bits, part| bits << 16 | u128::from(*part)) << 64;
                same_prefix(net, address.to_bits(), length, 128)
            };
            let found = NON_PUBLIC_V6.iter().find(|(net, length, _)| within(net, *length)).map(|(_, _, kind)| *kind);
            found.or_else(|| (!within(&GLOBAL_V6.0, GLOBAL_V6.1)).then_some(RESERVED))
        }
    }
}

/// Whether two addresses of `bits` bits share a prefix of `length` bits.
fn same_prefix(one: u128, other: u128, length: u32, bits: u32) -> bool {
    (one ^ other) >> (bits - length) == 0
}

#[cfg(test)]
mod tests {
    use super::*;

    fn allowed(text: &str) -> Networks {
        let settings = config::Settings::defaults();
        let slot = config::Slot { key: "image.import_from".into(), scope: config::Scope::Cell };
        let held = config::StoredValue { schema: 1, text: text.into() };
        settings.take(config::Document { revision: 1, values: [(slot, held)].into(), ..config::Document::default() });
        settings.get(&config::keys::IMAGE_IMPORT_FROM)
    }

    #[track_caller]
    fn check(address: &str, url: &str, by_operator: &str, refused: Option<&str>) {
        let found = admit(&parse(url).unwrap(), address.parse().unwrap(), &allowed(by_operator));
        let text = found.as_ref().err().map(ToString::to_string).unwrap_or_default();
        assert!(refused.map_or(found.is_ok(), |part| text.contains(part)), "{address} {url}: {text:?}");
    }

    #[test]
    fn only_public_addresses_are_fetched_from() {
        let http = "http://images.example.com/web.qcow2";
        for public in ["93.184.215.14", "2606:2800:21f:cb07::1", "64:ff9b::5db8:d70e", "::ffff:93.184.215.14"] {
            check(public, http, "", None);
        }
        for (address, kind) in [
            ("127.0.0.1", "loopback"),
            ("0.0.0.0", "unspecified"),
            ("10.1.2.3", "private"),
            ("172.31.255.255", "private"),
            ("192.168.0.1", "private"),
            ("100.100.100.200", "provider"),
            ("169.254.1.1", "link-local"),
            ("169.254.169.254", "metadata"),
            ("192.0.2.7", "documentation"),
            ("224.0.0.1", "multicast"),
            ("255.255.255.255", "reserved"),
            ("::", "reserved"),
            ("::1", "loopback"),
            ("::127.0.0.1", "loopback"),
            ("::ffff:127.0.0.1", "loopback"),
            ("::ffff:169.254.169.254", "metadata"),
            ("64:ff9b::a9fe:a9fe", "metadata"),
            ("64:ff9b::7f00:1", "loopback"),
            ("64:ff9b:1::1", "reserved"),
            ("2002:7f00:1::", "tunnel"),
            ("2001::1", "tunnel"),
            ("2001:db8::1", "documentation"),
            ("fd00:ec2::254", "private"),
            ("fe80::1", "link-local"),
            ("ff02::1", "multicast"),
            ("100::1", "reserved"),
        ] {
            check(address, http, "", Some(kind));
        }
    }

    #[test]
    fn operators_allow_further_addresses_and_ports() {
        check("127.0.0.1", "http://localhost:8080/x", "127.0.0.1:8080", None);
        check("::ffff:127.0.0.1", "http://localhost:8080/x", "127.0.0.1:8080", None);
        check("127.0.0.1", "http://localhost:8081/x", "127.0.0.1:8080", Some("loopback"));
        check("10.9.9.9", "https://mirror:8443/x", "10.0.0.0/8", None);
        check("93.184.215.14", "https://example.com:8443/x", "", Some("port 8443"));
        check("93.184.215.14", "https://example.com:8443/x", "93.184.215.14:8443", None);
    }

    #[test]
    fn urls_are_normalized_or_rejected() {
        let read = |text: &str| parse(text).map(|url| url.to_string()).map_err(|error| error.to_string());
        assert_eq!(read(" HTTP://Example.COM/a b#part\n").unwrap(), "http://example.com/a%20b");
        assert_eq!(literal(&parse("http://0x7f.1/").unwrap()), Some("127.0.0.1".parse().unwrap()));
        for (bad, text) in [
            ("", "not a valid URL"),
            ("example.com/a", "not a valid URL"),
            ("http://", "not a valid URL"),
            ("file:///etc/passwd", "not by file"),
            ("ftp://example.com/a", "not by ftp"),
            ("http://me:secret@example.com/a", "password"),
            ("http://me@example.com/a", "user name"),
            (&format!("http://example.com/{}", "a".repeat(3000)), "more than 2048 characters"),
        ] {
            let message = read(bad).unwrap_err();
            assert!(message.contains(text), "{bad:?}: {message}");
        }
    }
}
