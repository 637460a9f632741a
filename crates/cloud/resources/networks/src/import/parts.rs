//! Adds the parts that a stored record lacks, as many as fit a transaction: rules, subports, routes, port forwardings
//! and RBAC policies.

use std::collections::BTreeSet;

use store::Record;

use super::blueprint::{Blueprint, edit, give_id, read};
use super::create::request_target;
use crate::error::NetError;
use crate::floating::FloatingIp;
use crate::floating::forwarding::{self, NewForwarding};
use crate::group::{self, NewRule, RULES_MAX, SecurityGroup, SecurityRule};
use crate::keys::{self, GroupTerm};
use crate::kind::{NetResourceKind, Resource};
use crate::name::{GroupId, PortId, RuleId};
use crate::plan::Plan;
use crate::policy::{self, Policy};
use crate::port::{Holder, Port};
use crate::router::{self, Interface};
use crate::trunk::{self, NewSubport, Trunk};
use crate::{quota, sharing};

/// The most operations that one more part adds, together with those that end the transaction.
const PART_OPERATIONS: usize = 16;
/// Subports per transaction. Each adds two operations.
pub(super) const SUBPORTS_AT_ONCE: usize = 32;
/// Port forwardings per transaction. Each rewrites the record, which may have a thousand.
const FORWARDINGS_AT_ONCE: usize = 32;

pub(super) fn add_batch(plan: &mut Plan<'_>, blueprint: &Blueprint) -> Result<(), NetError> {
    match blueprint {
        Blueprint::Rules(group) => sync_rules(plan, group),
        Blueprint::Routes(router) => router::add_routes(plan, router.id, &router.routes).map(drop),
        Blueprint::Port(port) => attach_interface(plan, port),
        Blueprint::Trunk { trunk, subports } => add_subports(plan, trunk, subports),
        Blueprint::FloatingIp(ip) => add_forwardings(plan, ip),
        Blueprint::AddressScope(_)
        | Blueprint::SubnetPool(_)
        | Blueprint::QosPolicy(_)
        | Blueprint::AddressGroup(_)
        | Blueprint::SecurityGroup(_)
        | Blueprint::Network(_)
        | Blueprint::Subnet(_)
        | Blueprint::Router { .. } => Ok(()),
    }
}

/// A rule's match criteria never change, so its id stands for them.
pub(super) fn list_rule_ids(group: &SecurityGroup) -> BTreeSet<RuleId> {
    group.rules.iter().map(|rule| rule.id).collect()
}

fn sync_rules(plan: &mut Plan<'_>, wanted: &SecurityGroup) -> Result<(), NetError> {
    if wanted.rules.len() > RULES_MAX {
        return Err(NetError::Invalid(format!("A security group has at most {RULES_MAX} rules. Split it.")));
    }
    let wanted_ids = list_rule_ids(wanted);
    let stored_ids = list_rule_ids(&read(plan.reader, wanted)?.0);
    if stored_ids == wanted_ids {
        return Ok(());
    }
    edit(plan, wanted, |plan, group| {
        quota::release(&mut plan.txn, &group.standard.project, Resource::SecurityRule, group.rules.len() as u64);
        group.rules.retain(|rule| wanted_ids.contains(&rule.id));
        for rule in wanted.rules.iter().filter(|rule| !stored_ids.contains(&rule.id)) {
            if !plan.has_capacity(PART_OPERATIONS) {
                break;
            }
            add_rule(plan, group, rule)?;
        }
        quota::claim(
            plan.reader,
            &mut plan.txn,
            &group.standard.project,
            Resource::SecurityRule,
            group.rules.len() as u64,
        )
    })
}

pub(crate) fn request_rule(group: GroupId, wanted: &SecurityRule) -> NewRule {
    NewRule {
        group,
        direction: wanted.direction,
        ipv6: wanted.ipv6,
        protocol: wanted.protocol.clone(),
        port_min: wanted.port_min,
        port_max: wanted.port_max,
        remote: wanted.remote,
        description: wanted.description.clone(),
    }
}

pub(crate) fn add_rule(plan: &mut Plan<'_>, group: &mut SecurityGroup, wanted: &SecurityRule) -> Result<(), NetError> {
    if plan.reader.count_by(keys::GROUPS, &GroupTerm::Rule(wanted.id).text()) > 0 {
        return Err(NetError::in_use(
            NetResourceKind::SecurityRule,
            &wanted.id,
            "another group has a rule with its id",
        ));
    }
    give_id(plan, wanted.id.as_uuid());
    let new = request_rule(group.id, wanted);
    match group::add_rule(plan, group, new) {
        Err(NetError::Input(cause)) => {
            return Err(NetError::Invalid(format!("Replace its rule {}: {cause}", wanted.id)));
        }
        other => other?,
    };
    if let Some(added) = group.rules.last_mut() {
        added.created = wanted.created;
        added.updated = wanted.updated;
        added.revision = wanted.revision;
        added.tags.clone_from(&wanted.tags);
    }
    Ok(())
}

fn attach_interface(plan: &mut Plan<'_>, wanted: &Port) -> Result<(), NetError> {
    let Holder::Router(router) = wanted.holder else { return Ok(()) };
    let (stored, _) = read(plan.reader, wanted)?;
    if stored.holder == wanted.holder {
        return Ok(());
    }
    router::add_interface(plan, router, Interface::Port(wanted.id))?;
    // That clears the port's security attributes. They have no effect on an interface, but clients compare them.
    edit(plan, wanted, |_, port| {
        *port = Port { holder: Holder::Router(router), ..stored };
        Ok(())
    })
}

fn add_subports(plan: &mut Plan<'_>, wanted: &Trunk, subports: &[NewSubport]) -> Result<(), NetError> {
    let (stored, _) = read(plan.reader, wanted)?;
    let attached: BTreeSet<PortId> =
        trunk::subports_of(plan.reader, stored.parent)?.iter().map(|(port, _)| port.id).collect();
    let missing = subports.iter().filter(|subport| !attached.contains(&subport.port));
    let batch: Vec<NewSubport> = missing.take(SUBPORTS_AT_ONCE).copied().collect();
    if !batch.is_empty() {
        trunk::add_subports(plan, wanted.id, &batch)?;
    } else if stored.admin_state_up != wanted.admin_state_up {
        // Last, because a disabled trunk accepts no subports.
        let change = trunk::Change { admin_state_up: Some(wanted.admin_state_up), ..trunk::Change::default() };
        trunk::update(plan, wanted.id, change)?;
    }
    Ok(())
}

fn add_forwardings(plan: &mut Plan<'_>, wanted: &FloatingIp) -> Result<(), NetError> {
    let (stored, _) = read(plan.reader, wanted)?;
    let missing = wanted.forwardings.iter().filter(|it| stored.forwardings.iter().all(|other| other.id != it.id));
    for added in missing.take(FORWARDINGS_AT_ONCE) {
        if !plan.has_capacity(PART_OPERATIONS) {
            break;
        }
        give_id(plan, added.id.as_uuid());
        let target = request_target(&added.target);
        forwarding::create(
            plan,
            wanted.id,
            NewForwarding { target, ports: added.ports, description: added.description.clone() },
        )?;
    }
    Ok(())
}

pub(super) fn is_same_share(one: &Policy, other: &Policy) -> bool {
    one.object == other.object && one.target == other.target
}

/// Adds the missing policies, and then deletes those that an earlier import has added and that are no longer wanted.
pub(super) fn sync_policies(plan: &mut Plan<'_>, blueprint: &Blueprint, wanted: &[Policy]) -> Result<(), NetError> {
    let Some(object) = blueprint.object() else { return Ok(()) };
    // An imported policy is as old as its object, which distinguishes it from one that was created here.
    let created = blueprint.standard().created;
    for added in wanted {
        let is_stored =
            plan.reader.entry(&added.key()).is_some() || sharing::has(plan.reader, added.object, &added.target);
        if !is_stored && plan.has_capacity(PART_OPERATIONS) {
            policy::import(plan, &Policy { created, ..added.clone() })?;
        }
    }
    if !plan.txn.ops.is_empty() {
        return Ok(());
    }
    for stored in policy::on(plan.reader, object)? {
        let is_revoked = stored.created == created && !wanted.iter().any(|other| is_same_share(other, &stored));
        // A policy stays while resources here depend on it.
        if is_revoked && plan.fits(|plan| policy::delete(plan, stored.id)).is_ok() {
            return policy::delete(plan, stored.id);
        }
    }
    Ok(())
}
