//! Selects the HTTP proxy for a server outside the cell from the environment, as curl does. Pure.

use std::net::IpAddr;

use ipnet::IpNet;

/// A proxy that the environment names.
pub struct ProxySetting {
    /// The variable's name.
    pub variable: String,
    /// Its value, which may contain a password.
    pub address: String,
}

/// The proxy for a URL with this scheme and host, if any. `environment` returns the value of a variable.
pub fn find(scheme: &str, host: &str, environment: impl Fn(&str) -> Option<String>) -> Option<ProxySetting> {
    let read = |name: &str| {
        environment(name).or_else(|| environment(&name.to_uppercase())).filter(|value| !value.trim().is_empty())
    };
    let host = host.trim_matches(['[', ']']);
    if read("no_proxy").unwrap_or_default().to_lowercase().split([',', ' ']).any(|entry| covers(entry, host)) {
        return None;
    }
    let mut variables = [format!("{scheme}_proxy"), "all_proxy".to_owned()].into_iter();
    variables.find_map(|variable| Some(ProxySetting { address: read(&variable)?.trim().to_owned(), variable }))
}

/// Whether an entry of `no_proxy` applies to a host.
fn covers(entry: &str, host: &str) -> bool {
    if let (Ok(network), Ok(address)) = (entry.parse::<IpNet>(), host.parse::<IpAddr>()) {
        return network.contains(&address);
    }
    let domain = entry.trim_matches(['*', '.', '[', ']']);
    entry == "*" || (!domain.is_empty() && (host == domain || host.ends_with(&format!(".{domain}"))))
}
