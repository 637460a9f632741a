//! A port's DHCP and DNS settings: its name and extra options.

use std::collections::BTreeMap;
use std::net::Ipv6Addr;

use node_spec::Dhcpv6Option;
use node_spec::port::DhcpOption;

use crate::domain;
use crate::error::NetError;
use crate::record::dhcp::Dhcp;
use crate::record::port::FixedIp;

/// The code of an option and the length of its value; `None`: it is never sent. An error says why it cannot be set.
type ParsedOption = Result<Option<(u16, usize)>, String>;

/// The rules for the extra options of one IP version.
struct OptionRules {
    parse: fn(&str, &str) -> ParsedOption,
    /// The octets of an option's code and length.
    header_octets: usize,
    /// Maximum octets of a port's options, including those that are never sent. Replies must also hold the node's own.
    octets_max: usize,
}

/// Simple guests accept only 576-octet replies.
const DHCPV4: OptionRules = OptionRules { parse: parse_v4, header_octets: 2, octets_max: 200 };
/// For a port that has only IPv6 addresses, and so gets no DHCPv4 replies.
const UNUSED_DHCPV4: OptionRules = OptionRules { parse: parse_unused_v4, ..DHCPV4 };
/// Replies fit the smallest MTU of IPv6.
const DHCPV6: OptionRules = OptionRules { parse: parse_v6, header_octets: 4, octets_max: 500 };

fn parse_v4(name: &str, value: &str) -> ParsedOption {
    Ok(DhcpOption::parse(name, value)?.map(|option| (option.code.into(), option.value.len())))
}

/// Clients omit `ip_version` on IPv6 networks too. Neutron then stores a DHCPv4 option with an IPv6 address.
fn parse_unused_v4(name: &str, value: &str) -> ParsedOption {
    match parse_v4(name, value) {
        Err(_) if value.parse::<Ipv6Addr>().is_ok() => Ok(None),
        parsed => parsed,
    }
}

fn parse_v6(name: &str, value: &str) -> ParsedOption {
    match Dhcpv6Option::parse(name, value)? {
        Some(option) => Ok(Some((option.code, option.value.len()))),
        None if parse_v4(name, value) == Ok(None) => Ok(None),
        None => Err(format!("'{name}' is an option of ip_version 4 only")),
    }
}

impl OptionRules {
    fn apply(
        &self,
        options: &mut BTreeMap<String, String>,
        changes: BTreeMap<String, Option<String>>,
    ) -> Result<(), String> {
        let sent = |name: &str, value: &str| (self.parse)(name, value).ok().flatten();
        for (name, value) in changes {
            let Some(value) = value else {
                options.remove(&name);
                continue;
            };
            if let Some((code, _)) = (self.parse)(&name, &value)? {
                // An option may be given by name or number, and is sent only once.
                options.retain(|name, value| sent(name, value).is_none_or(|(other, _)| other != code));
            }
            options.insert(name, value);
        }
        let octets = |(name, value): (&String, &String)| {
            self.header_octets + sent(name, value).map_or(name.len() + value.len(), |(_, length)| length)
        };
        let (octets, most) = (options.iter().map(octets).sum::<usize>(), self.octets_max);
        if octets > most {
            return Err(format!("they take {octets} octets, but guests are only sure to accept {most}"));
        }
        Ok(())
    }
}

/// Changes to [`Dhcp`].
#[derive(Clone, Debug, Default)]
pub struct DhcpChange {
    /// The host name.
    pub host_name: Option<String>,
    /// The attached server's host name, used unless the port's owner sets another.
    pub server_name: Option<String>,
    /// Its domain.
    pub domain: Option<String>,
    /// Options to set or remove. Others are unchanged.
    pub options: BTreeMap<String, Option<String>>,
    /// The same for DHCPv6.
    pub options_v6: BTreeMap<String, Option<String>>,
}

impl From<Dhcp> for DhcpChange {
    fn from(Dhcp { host_name, is_of_server: _, domain, options, options_v6 }: Dhcp) -> DhcpChange {
        DhcpChange {
            host_name: Some(host_name),
            server_name: None,
            domain: Some(domain),
            options: options.into_iter().map(|(name, value)| (name, Some(value))).collect(),
            options_v6: options_v6.into_iter().map(|(name, value)| (name, Some(value))).collect(),
        }
    }
}

impl DhcpChange {
    /// Checks the options with an empty value, which suppress those of the node.
    pub(super) fn check_empty_values(&self) -> Result<(), NetError> {
        let all = self.options.iter().chain(&self.options_v6);
        for (name, _) in all.filter(|(_, value)| value.as_deref() == Some("")) {
            if DhcpOption::suppressing(name).is_none() {
                let reason = format!("extra_dhcp_opts: '{name}' cannot be empty. Use null to remove it.");
                return Err(NetError::Invalid(reason));
            }
        }
        Ok(())
    }
}

impl Dhcp {
    /// The settings after applying `change`, for a port with these addresses.
    pub(crate) fn changed(mut self, change: DhcpChange, fixed_ips: &[FixedIp]) -> Result<Dhcp, NetError> {
        let invalid = |reason: String| NetError::Invalid(format!("extra_dhcp_opts: {reason}."));
        let is_ipv6_only = !fixed_ips.is_empty() && fixed_ips.iter().all(|fixed| fixed.address.is_ipv6());
        let dhcpv4 = if is_ipv6_only { UNUSED_DHCPV4 } else { DHCPV4 };
        dhcpv4.apply(&mut self.options, change.options).map_err(invalid)?;
        DHCPV6.apply(&mut self.options_v6, change.options_v6).map_err(invalid)?;
        if let Some(host_name) = change.host_name {
            domain::check_host_name(&host_name)?;
            (self.host_name, self.is_of_server) = (host_name, false);
        }
        if let Some(name) = change.server_name {
            self.follow_server(&name);
        }
        if let Some(domain) = change.domain {
            domain::check(&domain)?;
            self.domain = domain;
        }
        Ok(self)
    }

    /// Adopts the attached server's name, unless the port's owner has set another.
    pub(crate) fn follow_server(&mut self, host_name: &str) {
        if self.host_name.is_empty() || self.is_of_server {
            (self.host_name, self.is_of_server) = (host_name.to_owned(), true);
        }
    }

    /// Clears the name of a detached server.
    pub(crate) fn leave_server(&mut self) {
        if std::mem::take(&mut self.is_of_server) {
            self.host_name.clear();
        }
    }
}
