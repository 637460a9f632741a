//! A configuration value that lists addresses and networks, each with one port or all ports.

use std::fmt;
use std::net::IpAddr;

use ipnet::IpNet;

/// Addresses and networks, each optionally with a port: `127.0.0.1:8080, 10.0.0.0/8, [fd00::/8]:443`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Networks(Vec<(IpNet, Option<u16>)>);

impl Networks {
    pub(crate) fn parse(text: &str) -> Option<Networks> {
        let parts = text.split(',').map(str::trim).filter(|_| !text.trim().is_empty());
        parts.map(entry).collect::<Option<_>>().map(Networks)
    }

    /// How many there are.
    pub(crate) fn count(&self) -> usize {
        self.0.len()
    }

    /// Whether this port of an address is among them.
    pub fn has(&self, address: IpAddr, port: u16) -> bool {
        self.0.iter().any(|(network, only)| network.contains(&address) && only.is_none_or(|only| only == port))
    }
}

fn entry(text: &str) -> Option<(IpNet, Option<u16>)> {
    let (host, port) = match text.strip_prefix('[') {
        Some(rest) => match rest.split_once(']')? {
            (host, "") => (host, None),
            (host, port) => (host, Some(port.strip_prefix(':')?)),
        },
        None if network(text).is_some() => (text, None),
        // Without brackets a port would look like a part of an IPv6 address.
        None => text.rsplit_once(':').filter(|(host, _)| !host.contains(':')).map(|(host, port)| (host, Some(port)))?,
    };
    let plain = |port: &str| port.bytes().all(|byte| byte.is_ascii_digit()).then(|| port.parse().ok()).flatten();
    let port = match port {
        Some(port) => Some(plain(port).filter(|port| *port > 0)?),
        None => None,
    };
    Some((network(host)?, port))
}

/// Leading zeros are rejected as ambiguous: some programs read such numbers as octal.
fn network(text: &str) -> Option<IpNet> {
    let Some((address, length)) = text.split_once('/') else { return text.parse::<IpAddr>().ok().map(IpNet::from) };
    let is_plain = length == "0" || !length.starts_with(['0', '+']);
    // The address parser is already strict.
    let network = IpNet::new(address.parse().ok()?, length.parse().ok()?).ok()?;
    is_plain.then(|| network.trunc())
}

impl fmt::Display for Networks {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let one = |(network, port): &(IpNet, Option<u16>)| {
            let whole = network.prefix_len() == network.max_prefix_len();
            let host = if whole { network.addr().to_string() } else { network.to_string() };
            match port {
                Some(port) if host.contains(':') => format!("[{host}]:{port}"),
                Some(port) => format!("{host}:{port}"),
                None => host,
            }
        };
        f.write_str(&self.0.iter().map(one).collect::<Vec<_>>().join(", "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(text: &str, canonical: Option<&str>) {
        let found = Networks::parse(text);
        assert_eq!(found.as_ref().map(Networks::to_string).as_deref(), canonical, "{text:?}");
        if let Some(found) = found {
            assert_eq!(Networks::parse(&found.to_string()), Some(found), "the text round-trips");
        }
    }

    #[test]
    fn networks_are_read_with_and_without_ports() {
        check("", Some(""));
        check(" 127.0.0.1:8080 ,10.1.2.3/8", Some("127.0.0.1:8080, 10.0.0.0/8"));
        check("::1, [::1]:80, [fd00::/8]:443, [fd00::/8]", Some("::1, [::1]:80, [fd00::/8]:443, fd00::/8"));
        check("10.0.0.0/8:443", Some("10.0.0.0/8:443"));
        for bad in [
            "10.0.0.0/33",
            "010.0.0.0/8",
            "10.0.0.0/08",
            "10.0.0.1:0",
            "10.0.0.1:65536",
            "10.0.0.1:",
            "fd00::/8:443",
            "example.com",
            "[::1",
            ",",
        ] {
            check(bad, None);
        }
    }

    #[test]
    fn a_port_of_an_address_is_found() {
        let networks = Networks::parse("127.0.0.1:8080, 10.0.0.0/8").unwrap();
        let has = |address: &str, port| networks.has(address.parse().unwrap(), port);
        assert!(has("127.0.0.1", 8080) && has("10.200.0.1", 80) && has("10.200.0.1", 8080));
        assert!(!has("127.0.0.1", 80) && !has("127.0.0.2", 8080) && !has("11.0.0.1", 80) && !has("::1", 8080));
    }
}
