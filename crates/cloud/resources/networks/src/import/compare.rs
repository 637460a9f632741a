//! The differences between a blueprint and its stored record.

use std::collections::BTreeSet;

use store::Reader;

use super::blueprint::{Blueprint, read};
use super::create::request_target;
use super::parts::{is_same_share, list_rule_ids};
use crate::error::NetError;
use crate::policy::{self, Policy};
use crate::port::Port;
use crate::standard::{ImportState, OwnedResource};
use crate::{router, trunk};

/// A stored record beside the wanted one.
struct Comparison<'a, R> {
    stored: R,
    wanted: &'a R,
    differences: Vec<&'static str>,
}

impl<'a, R: OwnedResource> Comparison<'a, R> {
    /// Compares no attribute yet.
    fn open(reader: &Reader<'_>, wanted: &'a R) -> Result<Self, NetError> {
        Ok(Comparison { stored: read(reader, wanted)?.0, wanted, differences: Vec::new() })
    }

    fn check<T: PartialEq>(self, name: &'static str, attribute: impl Fn(&R) -> T) -> Self {
        let is_equal = attribute(&self.stored) == attribute(self.wanted);
        self.require(name, is_equal)
    }

    fn require(mut self, name: &'static str, is_equal: bool) -> Self {
        self.differences.extend((!is_equal).then_some(name));
        self
    }

    /// All differences, with those of the standard attributes.
    fn finish(self) -> Vec<&'static str> {
        self.check("name", |it| it.standard().name.clone())
            .check("description", |it| it.standard().description.clone())
            .check("tags", |it| it.standard().tags.clone())
            .differences
    }
}

/// The attributes in which the stored record differs, by their names in the API.
pub fn list_differences(
    reader: &Reader<'_>,
    blueprint: &Blueprint,
    policies: &[Policy],
) -> Result<Vec<&'static str>, NetError> {
    let mut differences = compare_records(reader, blueprint)?;
    if let Some(object) = blueprint.object() {
        let stored = policy::on(reader, object)?;
        let is_wanted = |stored: &Policy| policies.iter().any(|wanted| is_same_share(wanted, stored));
        if stored.len() != policies.len() || !stored.iter().all(is_wanted) {
            differences.push("RBAC policies");
        }
    }
    Ok(differences)
}

pub(super) fn compare_records(reader: &Reader<'_>, blueprint: &Blueprint) -> Result<Vec<&'static str>, NetError> {
    Ok(match blueprint {
        Blueprint::AddressScope(wanted) => Comparison::open(reader, wanted)?.finish(),
        Blueprint::SubnetPool(wanted) => Comparison::open(reader, wanted)?
            .check("prefixes", |it| ipnet::IpNet::aggregate(&it.prefixes))
            .check("prefix lengths", |it| [it.min_length, it.default_length, it.max_length])
            .check("default_quota", |it| it.quota)
            .check("address_scope_id", |it| it.scope)
            .finish(),
        Blueprint::QosPolicy(wanted) => {
            Comparison::open(reader, wanted)?.check("rules", |it| it.rules.clone()).finish()
        }
        Blueprint::AddressGroup(wanted) => {
            Comparison::open(reader, wanted)?.check("addresses", |it| it.addresses.clone()).finish()
        }
        Blueprint::SecurityGroup(wanted) => {
            Comparison::open(reader, wanted)?.check("stateful", |it| it.is_stateless).finish()
        }
        Blueprint::Rules(wanted) => Comparison::open(reader, wanted)?.check("rules", list_rule_ids).differences,
        Blueprint::Network(wanted) => Comparison::open(reader, wanted)?
            .check("admin_state_up", |it| it.admin_state_up)
            .check("mtu", |it| it.mtu)
            .check("port_security_enabled", |it| it.port_security)
            .check("dns_domain", |it| it.dns_domain.clone())
            .check("provider attributes", |it| it.provider.clone())
            .check("qos_policy_id", |it| it.qos_policy)
            .finish(),
        Blueprint::Subnet(wanted) => {
            let both = Comparison::open(reader, wanted)?;
            // Each cloud has its own pools of a shared subnet.
            let has_pools =
                both.stored.standard.import == Some(ImportState::Shared) || both.stored.pools == wanted.pools;
            both.require("allocation_pools", has_pools)
                .check("gateway_ip", |it| it.gateway)
                .check("enable_dhcp", |it| it.dhcp)
                .check("dns_nameservers", |it| it.name_servers.clone())
                .check("host_routes", |it| it.routes.clone())
                .check("service_types", |it| it.service_types.clone())
                .finish()
        }
        Blueprint::Port(wanted) => compare_ports(Comparison::open(reader, wanted)?),
        Blueprint::Trunk { trunk: wanted, subports } => {
            let stored = trunk::subports_of(reader, wanted.parent)?;
            let stored: BTreeSet<_> =
                stored.iter().filter_map(|(port, _)| Some((port.id, port.subport()?.vlan))).collect();
            let subports: BTreeSet<_> = subports.iter().map(|subport| (subport.port, subport.vlan)).collect();
            Comparison::open(reader, wanted)?
                .check("admin_state_up", |it| it.admin_state_up)
                .require("sub_ports", stored == subports)
                .finish()
        }
        Blueprint::Router { router: wanted, gateway_port } => {
            let addresses = router::gateway_port(reader, wanted.id)?.as_ref().map(Port::shown_ips);
            Comparison::open(reader, wanted)?
                .check("admin_state_up", |it| it.admin_state_up)
                .check("external_gateway_info", |it| it.gateway)
                .require("external_fixed_ips", addresses == gateway_port.as_deref().map(Port::shown_ips))
                .check("routes", |it| it.routes.clone())
                .finish()
        }
        // A router that had no routes has no such blueprint, so they are compared above.
        Blueprint::Routes(_) => Vec::new(),
        Blueprint::FloatingIp(wanted) => Comparison::open(reader, wanted)?
            .check("port_id", |it| it.target.as_ref().map(request_target))
            .check("port_forwardings", |it| {
                it.forwardings.iter().map(|it| (it.id, it.ports, request_target(&it.target))).collect::<Vec<_>>()
            })
            .check("qos_policy_id", |it| it.qos_policy)
            .finish(),
    })
}

fn compare_ports(both: Comparison<'_, Port>) -> Vec<&'static str> {
    let has_name = both.stored.dhcp.is_of_server || both.stored.dhcp.host_name == both.wanted.dhcp.host_name;
    // A trunk compares its own subports, and a load balancer is an item of its own.
    let is_vip = both.stored.balancer().is_some() && both.wanted.device_id().is_empty();
    let has_device = is_vip || both.stored.subport().is_some() || both.stored.device_id() == both.wanted.device_id();
    // The checks below compare the first of these in their own way, and the cell sets the others.
    let Port { standard, fixed_ips, groups, dhcp, holder, trunk, requested_node, binding_profile, .. } =
        both.stored.clone();
    let expected = Port {
        standard,
        fixed_ips,
        groups,
        dhcp,
        holder,
        trunk,
        requested_node,
        binding_profile,
        ..both.wanted.clone()
    };
    let is_equal = expected == both.stored;
    let named = both
        .require("dns_name", has_name)
        .require("device_id", has_device)
        .check("admin_state_up", |it| it.admin_state_up)
        .check("mac_address", |it| it.mac)
        .check("fixed_ips", Port::shown_ips)
        .check("security_groups", |it| it.groups.iter().copied().collect::<BTreeSet<_>>())
        .check("allowed_address_pairs", |it| it.allowed_pairs.clone())
        .check("port_security_enabled", |it| it.port_security)
        .check("extra_dhcp_opts", |it| [it.dhcp.options.clone(), it.dhcp.options_v6.clone()])
        .check("dns_domain", |it| it.dhcp.domain.clone())
        .check("qos_policy_id", |it| it.qos_policy)
        .finish();
    // An attribute without a name in this list counts too.
    if named.is_empty() && !is_equal { vec!["other attributes"] } else { named }
}
