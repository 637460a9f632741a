//! A port's DHCP and DNS settings: its name and extra options.

use std::collections::BTreeMap;

use node_spec::port::DhcpOption;

use crate::domain;
use crate::error::NetError;
use crate::record::dhcp::{Dhcp, wire_option};

/// Maximum octets of a port's options, including those that are never sent. Simple guests accept only 576-octet
/// replies, which must also hold the node's own options.
const DHCP_OCTETS_MAX: usize = 200;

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
}

impl Dhcp {
    /// The settings after applying `change`.
    pub(crate) fn changed(mut self, change: DhcpChange) -> Result<Dhcp, NetError> {
        let invalid = |reason: String| NetError::Invalid(format!("Invalid input for extra_dhcp_opts: {reason}."));
        for (name, value) in change.options {
            match value {
                Some(value) => {
                    if let Some(set) = DhcpOption::parse(&name, &value).map_err(invalid)? {
                        // An option may be given by name or number, and is sent only once.
                        self.options
                            .retain(|name, value| wire_option(name, value).is_none_or(|it| it.code != set.code));
                    }
                    self.options.insert(name, value);
                }
                None => drop(self.options.remove(&name)),
            }
        }
        let octets = |(name, value): (&String, &String)| {
            2 + wire_option(name, value).map_or(name.len() + value.len(), |option| option.value.len())
        };
        let octets: usize = self.options.iter().map(octets).sum();
        if octets > DHCP_OCTETS_MAX {
            return Err(invalid(format!(
                "they take {octets} octets, but guests are only sure to accept {DHCP_OCTETS_MAX}"
            )));
        }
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
