//! A port's stored DHCP and DNS settings, and the form in which nodes receive them.

use std::collections::BTreeMap;
use std::net::IpAddr;

use node_spec::Dhcpv6Option;
use node_spec::port::DhcpOption;

/// The DHCP and DNS settings of a port.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Dhcp {
    /// The host name. If empty, it is generated from the first address.
    pub host_name: String,
    /// Whether the host name comes from the attached server and is cleared with it.
    pub is_of_server: bool,
    /// The DNS domain, as given. If empty, the network's applies.
    pub domain: String,
    /// Extra options as given: names (or numbers as text) and values. Unknown names are stored but never sent, as in
    /// Neutron.
    pub options: BTreeMap<String, String>,
    /// The same for DHCPv6.
    pub options_v6: BTreeMap<String, String>,
}

impl Dhcp {
    /// The options sent to the guest. They were validated when they were set.
    pub(super) fn options(&self) -> impl Iterator<Item = DhcpOption> {
        self.options.iter().filter_map(|(name, value)| DhcpOption::parse(name, value).ok().flatten())
    }

    /// The DHCPv6 options sent to the guest.
    pub(super) fn options_v6(&self) -> impl Iterator<Item = Dhcpv6Option> {
        self.options_v6.iter().filter_map(|(name, value)| Dhcpv6Option::parse(name, value).ok().flatten())
    }
}

/// A domain in lower case without a trailing dot. `None` if it is empty.
pub(crate) fn plain_domain(domain: &str) -> Option<String> {
    let domain = domain.strip_suffix('.').unwrap_or(domain).to_ascii_lowercase();
    (!domain.is_empty()).then_some(domain)
}

/// The generated host name of an unnamed port with this first address.
pub(crate) fn host_name_of(address: IpAddr) -> String {
    format!("host-{}", address.to_string().replace(['.', ':'], "-"))
}
