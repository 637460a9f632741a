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
    let proxy = Proxy::new(&setting.address).ok().filter(is_supported).and_then(|proxy| force_tunnel(&proxy));
    // The value may contain a password.
    proxy.map(Some).with_context(|| format!("{} is not an HTTP proxy such as http://HOST:PORT", setting.variable))
}

/// Makes plain HTTP use `CONNECT` too, which is the only method that the manual requires of a proxy.
fn force_tunnel(proxy: &Proxy) -> Option<Proxy> {
    let mut builder = Proxy::builder(proxy.protocol()).host(proxy.host()).port(proxy.port()).force_tunnel(true);
    if let Some(username) = proxy.username() {
        builder = builder.username(username);
    }
    if let Some(password) = proxy.password() {
        builder = builder.password(password);
    }
    builder.build().ok()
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

    #[test]
    fn tunnel_keeps_the_address_and_the_credentials() {
        let environment = |name: &str| (name == "http_proxy").then(|| "http://user:p%40ss@[::1]:3128".to_owned());
        let proxy = select(&"http://mirror/".parse().unwrap(), environment).unwrap().unwrap();
        assert!(proxy.force_tunnel());
        assert_eq!((proxy.host(), proxy.port()), ("[::1]", 3128));
        assert_eq!((proxy.username(), proxy.password()), (Some("user"), Some("p@ss")));
    }
}
