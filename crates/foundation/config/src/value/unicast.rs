//! An IP address that clients on other hosts can connect to.

use std::net::IpAddr;

/// Parses such an address. IPv6 may have the brackets of a URL.
pub fn parse_unicast_address(text: &str) -> Option<IpAddr> {
    let text = text.trim();
    let bare = text.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).unwrap_or(text);
    let address = bare.parse::<IpAddr>().ok()?.to_canonical();
    let is_link_scoped = match address {
        IpAddr::V4(address) => address.is_link_local() || address.is_broadcast(),
        IpAddr::V6(address) => address.is_unicast_link_local(),
    };
    let is_special = is_link_scoped || address.is_unspecified() || address.is_loopback() || address.is_multicast();
    (!is_special).then_some(address)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_addresses_that_clients_can_reach_are_accepted() {
        for (text, canonical) in
            [(" 10.0.0.9 ", "10.0.0.9"), ("[FD00:0::9]", "fd00::9"), ("::ffff:10.0.0.9", "10.0.0.9")]
        {
            assert_eq!(parse_unicast_address(text).unwrap().to_string(), canonical);
        }
        for text in
            ["10.0.0.9/24", "10.0.0.9:8774", "cloud", "0.0.0.0", "::1", "fe80::1", "224.0.0.1", "255.255.255.255"]
        {
            assert_eq!(parse_unicast_address(text), None, "{text}");
        }
    }
}
