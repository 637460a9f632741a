//! Applies the changes that another cloud has made to a shared resource since its import.

use super::blueprint::{Blueprint, edit, read};
use super::compare::compare_records;
use super::create::to_lengths;
use crate::error::NetError;
use crate::network::SegmentChange;
use crate::plan::Plan;
use crate::{address_group, group, network, pool, qos, subnet};

/// Updates the stored record, if it differs. [`super::stage_batch`] updates its rules and policies.
pub fn refresh(plan: &mut Plan<'_>, blueprint: &Blueprint) -> Result<(), NetError> {
    if compare_records(plan.reader, blueprint)?.is_empty() {
        return Ok(());
    }
    plan.bypass_bin();
    match blueprint {
        Blueprint::AddressScope(_) => {}
        Blueprint::SubnetPool(wanted) => {
            let (stored, _) = read(plan.reader, wanted)?;
            let change = pool::Change {
                // A prefix that the other cloud has removed may have subnets here.
                prefixes: Some([stored.prefixes, wanted.prefixes.clone()].concat()),
                lengths: to_lengths(wanted),
                quota: Some(wanted.quota),
                scope: Some(wanted.scope),
                ..pool::Change::default()
            };
            pool::update(plan, wanted.id, change)?;
        }
        Blueprint::QosPolicy(wanted) => edit(plan, wanted, |plan, policy| qos::set_rules(plan, policy, &wanted.rules))?,
        Blueprint::AddressGroup(wanted) => edit(plan, wanted, |_, group| {
            group.addresses.clone_from(&wanted.addresses);
            address_group::check_size(group)
        })?,
        Blueprint::SecurityGroup(wanted) => {
            group::update(plan, wanted.id, None, None, Some(wanted.is_stateless))?;
        }
        Blueprint::Network(wanted) => {
            let provider = wanted.provider.as_ref();
            let change = network::Change {
                admin_state_up: Some(wanted.admin_state_up),
                mtu: Some(wanted.mtu),
                port_security: Some(wanted.port_security),
                dns_domain: Some(wanted.dns_domain.clone()),
                qos_policy: Some(wanted.qos_policy),
                segment: SegmentChange {
                    number: provider.and_then(|it| it.vlan).map(i64::from),
                    ..SegmentChange::default()
                },
                ..network::Change::default()
            };
            network::update(plan, wanted.id, change)?;
        }
        Blueprint::Subnet(wanted) => {
            let change = subnet::Change {
                gateway: Some(wanted.gateway),
                dhcp: Some(wanted.dhcp),
                name_servers: Some(wanted.name_servers.clone()),
                routes: Some(wanted.routes.clone()),
                service_types: Some(wanted.service_types.clone()),
                ..subnet::Change::default()
            };
            subnet::update(plan, wanted.id, change)?;
        }
        Blueprint::Rules(_)
        | Blueprint::Port(_)
        | Blueprint::Trunk { .. }
        | Blueprint::Router { .. }
        | Blueprint::Routes(_)
        | Blueprint::FloatingIp(_) => return Ok(()),
    }
    let wanted = blueprint.standard();
    let now = plan.now();
    blueprint.record().edit_standard(plan, &|standard| {
        standard.name.clone_from(&wanted.name);
        standard.description.clone_from(&wanted.description);
        standard.tags.clone_from(&wanted.tags);
        standard.touch(now);
    })
}
