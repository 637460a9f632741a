//! The address of a request's client: the peer of the connection, or the client that trusted proxies name.
//!
//! Each proxy appends its own peer to a header, and the client chooses everything before that. So the header is read from
//! the right, and only for as long as the hop that wrote an entry is trusted. Bytes further left are never interpreted.

use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

use http::HeaderMap;
use parking_lot::RwLock;

/// A request extension: the address of the client. An IPv4 address is never IPv6-mapped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClientAddress(pub IpAddr);

/// The header in which proxies name the client. A proxy passes the other one on as the client wrote it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProxyHeader {
    /// `X-Forwarded-For`.
    XForwardedFor,
    /// `Forwarded`, as in RFC 7239.
    Forwarded,
}

impl ProxyHeader {
    /// The rightmost hop that is not trusted. At an entry without an address, it is the proxy that wrote the entry.
    pub fn client(self, peer: IpAddr, headers: &HeaderMap, is_trusted: &dyn Fn(IpAddr) -> bool) -> IpAddr {
        let name = match self {
            ProxyHeader::XForwardedFor => "x-forwarded-for",
            ProxyHeader::Forwarded => "forwarded",
        };
        let entries = headers.get_all(name).iter().rev().flat_map(|line| split_from_right(line.as_bytes(), b','));
        let mut hops = entries.filter(|entry| !entry.is_empty()).map(|entry| self.address_in(entry));
        let mut client = peer.to_canonical();
        while is_trusted(client)
            && let Some(Some(hop)) = hops.next()
        {
            client = hop;
        }
        client
    }

    fn address_in(self, entry: &[u8]) -> Option<IpAddr> {
        match self {
            ProxyHeader::XForwardedFor => address(entry),
            ProxyHeader::Forwarded => {
                let mut nodes = split_from_right(entry, b';').filter_map(|pair| {
                    pair.split_at_checked(4)
                        .filter(|(name, _)| name.eq_ignore_ascii_case(b"for="))
                        .map(|(_, node)| node)
                });
                // A second `for` can come from a client's text that the proxy has quoted badly.
                nodes.next().filter(|_| nodes.next().is_none()).and_then(address)
            }
        }
    }
}

/// The trimmed parts of `text` between separators outside quoted strings, last part first.
fn split_from_right(text: &[u8], separator: u8) -> impl Iterator<Item = &[u8]> {
    let mut rest = Some(text);
    std::iter::from_fn(move || {
        let text = rest.take()?;
        let mut is_quoted = false;
        for (at, byte) in text.iter().enumerate().rev() {
            if *byte == separator && !is_quoted {
                rest = Some(&text[..at]);
                return Some(text[at + 1..].trim_ascii());
            }
            // An opening quote follows `=`, so a quote after a backslash is inside the string.
            if *byte == b'"' && !(is_quoted && text[..at].ends_with(b"\\")) {
                is_quoted = !is_quoted;
            }
        }
        Some(text.trim_ascii())
    })
}

/// Parses an address with optional quotes, brackets, IPv6 zone and port.
fn address(node: &[u8]) -> Option<IpAddr> {
    let node = str::from_utf8(node).ok()?;
    let node = node.strip_prefix('"').and_then(|rest| rest.strip_suffix('"')).unwrap_or(node);
    let (host, port) = match node.strip_prefix('[') {
        Some(rest) => match rest.split_once(']')? {
            (host, "") => (host, None),
            (host, rest) => (host, Some(rest.strip_prefix(':')?)),
        },
        None => match node.split_once(':') {
            Some((host, port)) if !port.contains(':') => (host, Some(port)),
            Some(_) | None => (node, None),
        },
    };
    // RFC 7239 also allows an obfuscated port, which starts with an underscore.
    if port.is_some_and(|port| port.parse::<u16>().is_err() && !port.starts_with('_')) {
        return None;
    }
    let host = host.split_once('%').map_or(host, |(host, _zone)| host);
    host.parse::<IpAddr>().ok().map(|address| address.to_canonical())
}

/// Whether an address is that of a trusted proxy.
type IsTrusted = Box<dyn Fn(IpAddr) -> bool + Send + Sync>;

/// The proxies that may name the client; none by default. Cloning shares them.
#[derive(Clone, Default)]
pub struct TrustedProxies(Arc<RwLock<Option<(ProxyHeader, IsTrusted)>>>);

impl TrustedProxies {
    /// Applies from the next request on, also on open connections.
    pub fn replace(&self, header: ProxyHeader, is_trusted: impl Fn(IpAddr) -> bool + Send + Sync + 'static) {
        *self.0.write() = Some((header, Box::new(is_trusted)));
    }

    pub(super) fn client(&self, peer: IpAddr, headers: &HeaderMap) -> ClientAddress {
        ClientAddress(match &*self.0.read() {
            Some((header, is_trusted)) => header.client(peer, headers, is_trusted),
            None => peer.to_canonical(),
        })
    }
}

impl fmt::Debug for TrustedProxies {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TrustedProxies").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use http::HeaderValue;

    use super::*;

    const PROXY: &str = "10.0.0.1";

    /// The client of a request from `peer`, if 10.0.0.0/8 is trusted.
    fn client(header: ProxyHeader, peer: &str, lines: &[(&'static str, &[u8])]) -> String {
        let mut headers = HeaderMap::new();
        for (name, value) in lines {
            headers.append(*name, HeaderValue::from_bytes(value).unwrap());
        }
        let is_trusted = |address: IpAddr| address.to_string().starts_with("10.");
        header.client(peer.parse().unwrap(), &headers, &is_trusted).to_string()
    }

    #[test]
    fn rightmost_untrusted_hop_is_the_client() {
        for (line, wanted) in [
            ("203.0.113.7", "203.0.113.7"),
            ("192.0.2.1, 203.0.113.7,10.0.0.2", "203.0.113.7"),
            ("10.0.0.9, 203.0.113.7", "203.0.113.7"),
            ("10.0.0.3, 10.0.0.2", "10.0.0.3"),
            ("203.0.113.7:4711", "203.0.113.7"),
            ("203.0.113.7 ,\t, ::ffff:10.0.0.2,", "203.0.113.7"),
            ("[::FFFF:203.0.113.7]:80", "203.0.113.7"),
            ("2001:DB8::1", "2001:db8::1"),
            ("[2001:db8::1]", "2001:db8::1"),
            ("[fe80::1%eth0]:443", "fe80::1"),
            ("\"garbage, 203.0.113.7", "203.0.113.7"),
            ("192.0.2.1, unknown, 10.0.0.2", "10.0.0.2"),
            ("192.0.2.1, 203.0.113.7:99999", PROXY),
            ("192.0.2.1, 010.0.0.1", PROXY),
            ("192.0.2.1 203.0.113.7", PROXY),
            ("[2001:db8::1", PROXY),
            ("", PROXY),
        ] {
            let found = client(ProxyHeader::XForwardedFor, PROXY, &[("x-forwarded-for", line.as_bytes())]);
            assert_eq!(found, wanted, "{line}");
        }
    }

    #[test]
    fn forwarded_is_read_as_in_rfc_7239() {
        for (line, wanted) in [
            ("for=203.0.113.7", "203.0.113.7"),
            ("for=192.0.2.1, proto=https; For=\"[2001:db8::1]:443\";by=10.0.0.1, for=10.0.0.2", "2001:db8::1"),
            ("for=\"203.0.113.7:_port\"", "203.0.113.7"),
            ("for=203.0.113.7;host=\"a,for=192.0.2.1;\"", "203.0.113.7"),
            ("for=203.0.113.7;host=\"a\\\",for=192.0.2.1;b=\\\\\"", "203.0.113.7"),
            ("for=192.0.2.1;host=\", for=\"203.0.113.7\"", "203.0.113.7"),
            ("for=203.0.113.7;for=192.0.2.1", PROXY),
            ("for=192.0.2.1, for=_hidden", PROXY),
            ("for=192.0.2.1, by=10.0.0.1", PROXY),
            ("203.0.113.7", PROXY),
        ] {
            assert_eq!(client(ProxyHeader::Forwarded, PROXY, &[("forwarded", line.as_bytes())]), wanted, "{line}");
        }
    }

    #[test]
    fn lines_are_one_list_and_only_one_header_counts() {
        let lines: [(&str, &[u8]); 4] = [
            ("x-forwarded-for", b"192.0.2.1"),
            ("x-forwarded-for", b"\xff\xfe, 203.0.113.7"),
            ("x-forwarded-for", b"10.0.0.2"),
            ("forwarded", b"for=198.51.100.1"),
        ];
        assert_eq!(client(ProxyHeader::XForwardedFor, "::ffff:10.0.0.1", &lines), "203.0.113.7");
        assert_eq!(client(ProxyHeader::Forwarded, PROXY, &lines), "198.51.100.1");
        assert_eq!(client(ProxyHeader::Forwarded, PROXY, &lines[..3]), PROXY);
        assert_eq!(client(ProxyHeader::XForwardedFor, PROXY, &lines[3..]), PROXY);
        for header in [ProxyHeader::XForwardedFor, ProxyHeader::Forwarded] {
            assert_eq!(client(header, "::ffff:192.0.2.9", &lines), "192.0.2.9", "the peer is not trusted");
        }
    }
}
