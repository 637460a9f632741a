//! The address of a syslog receiver.

use std::fmt;
use std::net::Ipv6Addr;

use super::physnets::is_plain;

/// The port of syslog, over UDP and by convention over TCP.
const DEFAULT_PORT: u16 = 514;
/// The longest path of a Unix socket.
const PATH_BYTES_MAX: usize = 107;

/// A syslog receiver: `unix:/dev/log`, `udp://HOST:PORT` or `tcp://HOST:PORT`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Syslog {
    /// The path of a Unix datagram socket.
    Unix(String),
    /// `HOST:PORT` over UDP.
    Udp(String),
    /// `HOST:PORT` over TCP.
    Tcp(String),
}

impl Syslog {
    /// Parses an address. The port is optional, and so is `unix:`.
    pub fn parse(text: &str) -> Option<Syslog> {
        let text = text.trim();
        let (scheme, rest) = if text.starts_with('/') { ("unix", text) } else { text.split_once(':')? };
        let rest = rest.strip_prefix("//").unwrap_or(rest);
        match scheme.to_ascii_lowercase().as_str() {
            "unix" => {
                let is_path = rest.starts_with('/') && rest.len() <= PATH_BYTES_MAX && !rest.contains(char::is_control);
                is_path.then(|| Syslog::Unix(rest.to_owned()))
            }
            "udp" => host_and_port(rest).map(Syslog::Udp),
            "tcp" => host_and_port(rest).map(Syslog::Tcp),
            _ => None,
        }
    }
}

fn host_and_port(text: &str) -> Option<String> {
    let text = text.trim_end_matches('/').to_ascii_lowercase();
    let (host, port) = match text.rsplit_once(':') {
        Some((host, port)) if !port.ends_with(']') => (host, port.parse().ok().filter(|port| *port > 0)?),
        Some(_) | None => (text.as_str(), DEFAULT_PORT),
    };
    let is_host = match host.strip_prefix('[').and_then(|host| host.strip_suffix(']')) {
        Some(address) => address.parse::<Ipv6Addr>().is_ok(),
        None => is_plain(host, 253),
    };
    is_host.then(|| format!("{host}:{port}"))
}

impl fmt::Display for Syslog {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Syslog::Unix(path) => write!(f, "unix:{path}"),
            Syslog::Udp(address) => write!(f, "udp://{address}"),
            Syslog::Tcp(address) => write!(f, "tcp://{address}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_normalized_or_rejected() {
        let canonical = |text: &str| Syslog::parse(text).map(|syslog| syslog.to_string());
        for text in ["/dev/log", "unix:/dev/log", "UNIX:///dev/log"] {
            assert_eq!(canonical(text).as_deref(), Some("unix:/dev/log"));
        }
        assert_eq!(canonical(" UDP://Logs.Example.org ").as_deref(), Some("udp://logs.example.org:514"));
        assert_eq!(canonical("tcp:[FD00::1]:601").as_deref(), Some("tcp://[fd00::1]:601"));
        for bad in ["logs.example.org:514", "tcp://", "tcp://a:0", "udp://a b", "unix:log", "tls://a", "udp://fd00::1"]
        {
            assert_eq!(canonical(bad), None, "{bad}");
        }
    }
}
