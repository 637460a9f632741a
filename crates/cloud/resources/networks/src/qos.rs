//! QoS policies and their rules, and their assignment to ports, networks, floating IPs and gateways.
//!
//! Only administrators change policies. A project may assign its own and the shared ones. A resource's own policy
//! replaces that of its network. The rules are stored in the policy's record.
//!
//! Nodes cannot guarantee bandwidth. As with a Neutron backend that lacks the feature, a policy can store a minimum
//! bandwidth rule, but such a policy is never assigned and never a project's default.

use std::mem::discriminant;

use node_spec::qos::PortQos;
use store::{Reader, Record, Revision};

use crate::error::{InputError, NetError};
use crate::keys::{self, PortTerm};
use crate::kind::NetResourceKind;
use crate::name::{NetworkId, ProjectId, QosPolicyId, QosRuleId};
use crate::plan::{self, Plan};
use crate::policy::{Object, delete_with_object, wildcard};
use crate::record::floating::FloatingIp;
use crate::record::network::Network;
use crate::record::port::{Holder, Port};
use crate::record::router::Router;
use crate::standard::{OwnedResource, Standard, bits, uuid};

pub use crate::record::qos::{QosAction, QosPolicy, QosRule};

/// The DSCP marks that Neutron accepts.
pub const DSCP_MARKS: [u8; 22] = [0, 8, 10, 12, 14, 16, 18, 20, 22, 24, 26, 28, 30, 32, 34, 36, 38, 40, 44, 46, 48, 56];

/// The attributes of a new policy, or the changes to one.
#[derive(Clone, Debug, Default)]
pub struct Change {
    /// Name.
    pub name: Option<String>,
    /// Description.
    pub description: Option<String>,
    /// Whether every project may use it.
    pub shared: Option<bool>,
    /// Whether new networks of its project get it.
    pub is_default: Option<bool>,
}

fn require_admin(plan: &Plan<'_>) -> Result<(), NetError> {
    if plan.requester.admin {
        Ok(())
    } else {
        Err(NetError::Forbidden("only an administrator may change QoS policies".into()))
    }
}

/// The policy with `id`, if the caller may change it.
pub fn editable(plan: &Plan<'_>, id: QosPolicyId) -> Result<(QosPolicy, Revision), NetError> {
    let found = plan::visible::<QosPolicy>(plan.reader, plan.requester, &id)?;
    require_admin(plan).map(|()| found)
}

/// Creates a policy without rules, in `project` or the caller's.
pub fn create(plan: &mut Plan<'_>, project: Option<ProjectId>, new: Change) -> Result<QosPolicy, NetError> {
    require_admin(plan)?;
    let (name, description) = (new.name.unwrap_or_default(), new.description.unwrap_or_default());
    let mut policy = QosPolicy {
        id: QosPolicyId::from_uuid(plan.draw_id()),
        standard: Standard::new(name, description, plan.requester.owner_of_new(project)?, plan.now()),
        shared: new.shared.unwrap_or(false),
        is_default: false,
        rules: Vec::new(),
    };
    set_default(plan, &mut policy, new.is_default.unwrap_or(false))?;
    plan.txn.create(policy.key(), policy.encode());
    Ok(policy)
}

/// Changes a policy.
pub fn update(plan: &mut Plan<'_>, id: QosPolicyId, change: Change) -> Result<QosPolicy, NetError> {
    let (mut policy, revision) = editable(plan, id)?;
    if let Some(shared) = change.shared {
        match wildcard::follow(plan, Object::QosPolicy(id), shared) {
            Err(NetError::InUse { by, .. }) => return Err(NetError::in_use(NetResourceKind::QosPolicy, &id, by)),
            other => other?,
        }
    }
    if let Some(is_default) = change.is_default {
        set_default(plan, &mut policy, is_default)?;
    }
    if policy.is_default {
        check_enforceable(plan, &policy)?;
    }
    policy.shared = change.shared.unwrap_or(policy.shared);
    policy.standard.name = change.name.unwrap_or(policy.standard.name);
    policy.standard.description = change.description.unwrap_or(policy.standard.description);
    plan.save(&mut policy, revision);
    Ok(policy)
}

/// Deletes a policy that is not assigned, with its rules.
pub fn delete(plan: &mut Plan<'_>, id: QosPolicyId) -> Result<(), NetError> {
    let (mut policy, revision) = editable(plan, id)?;
    check_unused(plan, id)?;
    delete_with_object(plan, Object::QosPolicy(id))?;
    set_default(plan, &mut policy, false)?;
    let uses = keys::qos_use(id);
    if plan.reader.entry(&uses).is_some() {
        plan.txn.delete(uses);
    }
    plan.txn.remove(policy.key(), revision);
    Ok(())
}

fn set_default(plan: &mut Plan<'_>, policy: &mut QosPolicy, is_default: bool) -> Result<(), NetError> {
    if std::mem::replace(&mut policy.is_default, is_default) == is_default {
        return Ok(());
    }
    let key = keys::default_qos_policy(&policy.standard.project);
    if !is_default {
        plan.txn.delete(key);
    } else if plan.reader.entry(&key).is_none() {
        plan.txn.create(key, bits(policy.id.as_uuid()));
    } else {
        return Err(NetError::DefaultQosPolicyExists(policy.standard.project.to_string()));
    }
    Ok(())
}

/// The type and id of a resource that has the policy, and whose project `matches`. Requires that the policy is not
/// assigned before the commit.
pub(crate) fn find_user(
    plan: &mut Plan<'_>,
    id: QosPolicyId,
    matches: impl Fn(&ProjectId) -> bool,
) -> Result<Option<(NetResourceKind, String)>, NetError> {
    plan.require_unchanged(keys::qos_use(id));
    let found = [
        (NetResourceKind::Network, find_in::<Network>(plan.reader, keys::NETWORKS, id, &matches)?),
        (NetResourceKind::Port, find_in::<Port>(plan.reader, keys::PORTS, id, &matches)?),
        (NetResourceKind::FloatingIp, find_in::<FloatingIp>(plan.reader, keys::FLOATING, id, &matches)?),
        (NetResourceKind::Router, find_in::<Router>(plan.reader, keys::ROUTERS, id, &matches)?),
    ];
    Ok(found.into_iter().find_map(|(kind, user)| Some((kind, user?))))
}

fn find_in<R: OwnedResource>(
    reader: &Reader<'_>,
    index: &'static str,
    id: QosPolicyId,
    matches: &impl Fn(&ProjectId) -> bool,
) -> Result<Option<String>, NetError> {
    for found in reader.by::<R>(index, &keys::with_qos_policy(id)) {
        let (user, _) = found?;
        if matches(&user.standard().project) {
            return Ok(Some(user.id()));
        }
    }
    Ok(None)
}

/// Checks that no resource uses the policy, until the commit.
fn check_unused(plan: &mut Plan<'_>, id: QosPolicyId) -> Result<(), NetError> {
    let Some((kind, user)) = find_user(plan, id, |_| true)? else { return Ok(()) };
    Err(NetError::in_use(NetResourceKind::QosPolicy, &id, format!("remove it from the {kind} {user} first")))
}

/// Whether nodes can enforce all rules of the policy.
fn is_enforceable(policy: &QosPolicy) -> bool {
    !policy.rules.iter().any(|rule| matches!(rule.action, QosAction::MinimumBandwidth { .. }))
}

/// Checks that the policy is not assigned, if nodes cannot enforce it.
fn check_enforceable(plan: &mut Plan<'_>, policy: &QosPolicy) -> Result<(), NetError> {
    if is_enforceable(policy) {
        return Ok(());
    }
    if policy.is_default {
        let user = format!("new networks of the project {}", policy.standard.project);
        return Err(NetError::QosRuleNotSupported { kind: NetResourceKind::Network, user });
    }
    let Some((kind, id)) = find_user(plan, policy.id, |_| true)? else { return Ok(()) };
    Err(NetError::QosRuleNotSupported { kind, user: format!("the {kind} {id}") })
}

/// Adds a rule to a policy.
pub fn add_rule(plan: &mut Plan<'_>, id: QosPolicyId, action: QosAction) -> Result<QosRule, NetError> {
    require_admin(plan)?;
    let (stored, revision) = editable(plan, id)?;
    let mut policy = plan.take_planned(stored)?;
    check_rule(&policy, action)?;
    let rule = QosRule { id: QosRuleId::from_uuid(plan.draw_id()), action };
    policy.rules.push(rule);
    check_enforceable(plan, &policy)?;
    plan.save(&mut policy, revision);
    Ok(rule)
}

/// Replaces all rules of a policy. The caller writes its record.
pub(crate) fn set_rules(plan: &mut Plan<'_>, policy: &mut QosPolicy, rules: &[QosRule]) -> Result<(), NetError> {
    policy.rules.clear();
    for rule in rules {
        check_rule(policy, rule.action)?;
        policy.rules.push(*rule);
    }
    check_enforceable(plan, policy)
}

/// Replaces the parameters of the policy's rule that has the id of `rule`.
pub fn update_rule(plan: &mut Plan<'_>, id: QosPolicyId, rule: QosRule) -> Result<(), NetError> {
    let (mut policy, revision) = editable(plan, id)?;
    let index = position(&policy, rule.id)?;
    policy.rules.remove(index);
    check_rule(&policy, rule.action)?;
    policy.rules.insert(index, rule);
    plan.save(&mut policy, revision);
    Ok(())
}

/// Deletes a rule of a policy.
pub fn delete_rule(plan: &mut Plan<'_>, id: QosPolicyId, rule: QosRuleId) -> Result<(), NetError> {
    let (mut policy, revision) = editable(plan, id)?;
    let index = position(&policy, rule)?;
    policy.rules.remove(index);
    plan.save(&mut policy, revision);
    Ok(())
}

fn position(policy: &QosPolicy, id: QosRuleId) -> Result<usize, NetError> {
    policy.rules.iter().position(|rule| rule.id == id).ok_or_else(|| NetError::missing(NetResourceKind::QosRule, &id))
}

/// Checks a rule that `policy` does not have.
fn check_rule(policy: &QosPolicy, action: QosAction) -> Result<(), NetError> {
    if let QosAction::DscpMarking(mark) = action
        && !DSCP_MARKS.contains(&mark)
    {
        return Err(InputError::of_attribute("dscp_mark", format!("{mark} is not in {DSCP_MARKS:?}")));
    }
    let slot = |action: QosAction| match action {
        QosAction::BandwidthLimit { direction, .. } | QosAction::MinimumBandwidth { direction, .. } => {
            (discriminant(&action), Some(direction))
        }
        QosAction::DscpMarking(_) => (discriminant(&action), None),
    };
    for other in &policy.rules {
        if slot(other.action) == slot(action) {
            return Err(NetError::QosRuleExists(other.id.to_string()));
        }
        check_rates(action, other.action)?;
        check_rates(other.action, action)?;
    }
    Ok(())
}

/// Checks that a minimum bandwidth does not exceed a limit in its direction. Other pairs of rules pass.
fn check_rates(minimum: QosAction, limit: QosAction) -> Result<(), NetError> {
    if let QosAction::MinimumBandwidth { direction, min_kbps } = minimum
        && let QosAction::BandwidthLimit { direction: limited, max_kbps, .. } = limit
        && direction == limited
        && (1..min_kbps).contains(&max_kbps)
    {
        return Err(NetError::QosRatesConflict { min_kbps, max_kbps });
    }
    Ok(())
}

/// Replaces the `assigned` policy of a resource by `now`, and requires that `now` stays usable until the commit. A project
/// cannot remove a policy that it could not have assigned. The caller writes the resource's record.
pub(crate) fn assign(
    plan: &mut Plan<'_>,
    kind: NetResourceKind,
    assigned: &mut Option<QosPolicyId>,
    now: Option<QosPolicyId>,
) -> Result<(), NetError> {
    let before = std::mem::replace(assigned, now);
    if before == now {
        return Ok(());
    }
    if let Some(id) = before
        && plan.reader.entry(&QosPolicy::key_of(&id)).is_some()
        && plan::visible::<QosPolicy>(plan.reader, plan.requester, &id).is_err()
    {
        return Err(NetError::Forbidden(format!("only an administrator may remove the QoS policy {id}")));
    }
    if let Some(id) = now {
        let (policy, revision) = plan::visible::<QosPolicy>(plan.reader, plan.requester, &id)?;
        if !is_enforceable(&policy) {
            return Err(NetError::QosRuleNotSupported { kind, user: format!("this {kind}") });
        }
        plan.txn.unchanged(policy.key(), revision);
        plan.txn.add(keys::qos_use(id), 0, None);
    }
    Ok(())
}

/// Sets the policy of a port. The caller writes its record.
pub(crate) fn set_on_port(plan: &mut Plan<'_>, port: &mut Port, now: Option<QosPolicyId>) -> Result<(), NetError> {
    if now.is_some() && (port.holder.is_external() || matches!(port.holder, Holder::Router(_))) {
        return Err(NetError::Unsupported(
            "qos_policy_id on the ports of routers and floating IPs (unlike on gateways and floating IPs themselves)"
                .into(),
        ));
    }
    assign(plan, NetResourceKind::Port, &mut port.qos_policy, now)
}

/// Sets the policy of a network. The caller writes its record.
pub(crate) fn set_on_network(
    plan: &mut Plan<'_>,
    network: &mut Network,
    now: Option<QosPolicyId>,
) -> Result<(), NetError> {
    if network.qos_policy.is_none() && now.is_some() && network.provider.is_some() {
        plan.require_unchanged(keys::network_use(network.id));
        let ports = plan::ports(plan.reader, PortTerm::Network(network.id))?;
        if ports.iter().any(|(port, _)| port.is_direct) {
            let by = "it has ports of binding:vnic_type 'direct', which cannot obey a QoS policy";
            return Err(NetError::in_use(NetResourceKind::Network, &network.id, by));
        }
    }
    assign(plan, NetResourceKind::Network, &mut network.qos_policy, now)
}

/// The policy that new networks of `project` get.
pub(crate) fn default_of(reader: &Reader<'_>, project: &ProjectId) -> Option<QosPolicyId> {
    let id = reader.entry(&keys::default_qos_policy(project))?.record()?;
    uuid(id).ok().map(QosPolicyId::from_uuid)
}

/// The policy that has a rule, whether or not the caller may see it.
pub fn find_by_rule(reader: &Reader<'_>, rule: QosRuleId) -> Result<Option<QosPolicyId>, NetError> {
    let found = reader.by::<QosPolicy>(keys::QOS_POLICIES, &keys::with_qos_rule(rule)).next().transpose()?;
    Ok(found.map(|(policy, _)| policy.id))
}

/// The policy that floating IPs and gateways inherit from their external network.
pub fn find_inherited(reader: &Reader<'_>, network: NetworkId) -> Result<Option<QosPolicyId>, NetError> {
    Ok(reader.shared::<Network>(&network)?.and_then(|(network, _)| network.qos_policy))
}

/// The rules of a policy, for nodes. `None` if they have no effect.
pub(crate) fn describe(reader: &Reader<'_>, id: Option<QosPolicyId>) -> Result<Option<PortQos>, NetError> {
    let Some(id) = id else { return Ok(None) };
    Ok(reader.shared::<QosPolicy>(&id)?.and_then(|(policy, _)| policy.described()))
}

/// The rules of a floating IP or a gateway on `network`, which may have its `own` policy.
pub(crate) fn describe_external(
    reader: &Reader<'_>,
    own: Option<QosPolicyId>,
    network: NetworkId,
) -> Result<Option<PortQos>, NetError> {
    describe(reader, if own.is_some() { own } else { find_inherited(reader, network)? })
}
