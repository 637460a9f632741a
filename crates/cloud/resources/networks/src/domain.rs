//! DNS names of ports: a host name and its domain. Guests on a network resolve each other by them.
//!
//! Out of scope: serving DNS. Each node does that from its network and port descriptions.

use std::net::IpAddr;

use crate::error::{InputError, NetError};
use crate::record::dhcp::{host_name_of, plain_domain};
use crate::record::network::Network;
use crate::record::port::Port;

/// The domain of ports if neither they nor their network set one, as in Neutron.
pub const DEFAULT: &str = "openstacklocal";

/// Maximum length of a full name (RFC 1035).
const NAME_MAX: usize = 253;
/// The advice for an invalid name.
const SYNTAX: &str = "Use labels of up to 63 letters, digits and inner hyphens";

/// The DNS name of one address of a port.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Assignment {
    /// The address.
    pub address: IpAddr,
    /// The host name.
    pub host_name: String,
    /// The FQDN, with a trailing dot.
    pub full_name: String,
}

/// The names of a port on `network`, in the display order of its addresses. A port without a name gets a generated one
/// per address.
pub fn assignments(port: &Port, network: &Network) -> Vec<Assignment> {
    let domain = plain_domain(&port.dhcp.domain).unwrap_or_else(|| of_network(network));
    let assign = |address: IpAddr| {
        let own = &port.dhcp.host_name;
        let host_name = if own.is_empty() { host_name_of(address) } else { own.clone() };
        Assignment { address, full_name: format!("{host_name}.{domain}."), host_name }
    };
    port.shown_ips().iter().map(|fixed| assign(fixed.address)).collect()
}

/// The domain of a network's ports, in the form that nodes expect.
pub(crate) fn of_network(network: &Network) -> String {
    plain_domain(&network.dns_domain).unwrap_or_else(|| DEFAULT.to_owned())
}

/// Validates a domain. It may end with a dot, as Neutron requires.
pub(crate) fn check(domain: &str) -> Result<(), NetError> {
    if domain.is_empty() || is_name(domain.strip_suffix('.').unwrap_or(domain)) {
        return Ok(());
    }
    Err(InputError::of_attribute("dns_domain", format!("'{domain:.64}' not a valid PQDN or FQDN. {SYNTAX}")))
}

/// Validates a host name.
pub(crate) fn check_host_name(name: &str) -> Result<(), NetError> {
    if name.is_empty() || is_name(name) {
        return Ok(());
    }
    Err(InputError::of_attribute("dns_name", format!("'{name:.64}' not a valid PQDN or FQDN. {SYNTAX}")))
}

/// Whether this is a valid DNS host name: dot-separated labels of letters, digits and hyphens.
fn is_name(name: &str) -> bool {
    let label = |label: &str| {
        (1..=63).contains(&label.len())
            && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
            && !label.starts_with('-')
            && !label.ends_with('-')
    };
    name.len() <= NAME_MAX && name.split('.').all(label)
}
