//! Selects the proxy for a URL from the environment, as curl does. Pure.
//!
//! ureq's own selection ignores the URL's scheme, and knows neither subdomains nor networks in `no_proxy`.

use std::net::IpAddr;

use anyhow::Context;
use ipnet::IpNet;
use ureq::{Proxy, ProxyProtocol};
use url::Url;

/// The proxy for `url`, if any. `environment` returns the value of a variable.
pub fn select(url: &Url, environment: impl Fn(&str) -> Option<String>) -> anyhow::Result<Option<Proxy>> {
    let read = |name: &str| {
        environment(name).or_else(|| environment(&name.to_uppercase())).filter(|value| !value.trim().is_empty())
    };
    let host = url.host_str().unwrap_or_default().trim_matches(['[', ']']);
    if read("no_proxy").unwrap_or_default().to_lowercase().split([',', ' ']).any(|entry| covers(entry, host)) {
        return Ok(None);
    }
    for name in [format!("{}_proxy", url.scheme()), "all_proxy".to_owned()] {
        let Some(value) = read(&name) else { continue };
        let is_supported = |proxy: &Proxy| matches!(proxy.protocol(), ProxyProtocol::Http | ProxyProtocol::Https);
        let proxy = Proxy::new(value.trim()).ok().filter(is_supported);
        // The value may contain a password.
        return proxy.map(Some).with_context(|| format!("{name} is not an HTTP proxy such as http://HOST:PORT"));
    }
    Ok(None)
}

/// Whether an entry of `no_proxy` applies to a host.
fn covers(entry: &str, host: &str) -> bool {
    if let (Ok(network), Ok(address)) = (entry.parse::<IpNet>(), host.parse::<IpAddr>()) {
        return network.contains(&address);
    }
    let domain = entry.trim_matches(['*', '.', '[', ']']);
    entry == "*" || (!domain.is_empty() && (host == domain || host.ends_with(&format!(".{domain}"))))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn proxy_depends_on_the_scheme_and_the_exceptions() {
        let environment = |name: &str| match name {
            "HTTPS_PROXY" => Some("proxy:3128".to_owned()),
            "no_proxy" => Some("Corp.example, 10.0.0.0/8,,::1".to_owned()),
            _ => None,
        };
        for (url, port) in [
            ("https://othercorp.example/", Some(3128)),
            ("http://othercorp.example/", None),
            ("https://mirror.corp.example/", None),
            ("https://10.1.2.3/", None),
            ("https://[::1]/", None),
        ] {
            assert_eq!(select(&url.parse().unwrap(), environment).unwrap().map(|proxy| proxy.port()), port, "{url}");
        }
        let socks = |name: &str| (name == "all_proxy").then(|| "socks5://proxy".to_owned());
        assert!(select(&"https://mirror/".parse().unwrap(), socks).is_err());
    }
}
