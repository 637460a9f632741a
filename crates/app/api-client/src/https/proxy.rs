//! The proxy of the environment, for ureq. Pure.
//!
//! ureq's own selection ignores the URL's scheme, and knows neither subdomains nor networks in `no_proxy`.

use anyhow::Context;
use ureq::{Proxy, ProxyProtocol};
use url::Url;

/// The proxy for `url`, if any. `environment` returns the value of a variable.
pub fn select(url: &Url, environment: impl Fn(&str) -> Option<String>) -> anyhow::Result<Option<Proxy>> {
    let Some(setting) = rpc::proxy::find(url.scheme(), url.host_str().unwrap_or_default(), environment) else {
        return Ok(None);
    };
    let is_supported = |proxy: &Proxy| matches!(proxy.protocol(), ProxyProtocol::Http | ProxyProtocol::Https);
    let proxy = Proxy::new(&setting.address).ok().filter(is_supported);
    // The value may contain a password.
    proxy.map(Some).with_context(|| format!("{} is not an HTTP proxy such as http://HOST:PORT", setting.variable))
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
