//! Security groups, address groups, QoS policies and RBAC policies.

use networks::group::DEFAULT_NAME;
use networks::import::Blueprint;
use networks::policy::Object;
use networks::qos::{QosAction, QosRule};
use networks::{AddressGroup, Policy, QosPolicy, Remote, RuleDirection, SecurityGroup, SecurityRule};

use super::attributes::{AddressRange, Translation, is_shared, parse_each, read_number};
use crate::members::{Members, Refusal};
use crate::neutron::POLICIES;

pub(super) fn read_security_group(
    members: &Members<'_>,
    translation: &mut Translation<'_>,
) -> Result<SecurityGroup, Refusal> {
    members.ignore(&["shared"]);
    let mut rules = Vec::new();
    for rule in members.list("security_group_rules")? {
        rules.push(read_rule(&Members::new(rule), translation)?);
    }
    Ok(SecurityGroup {
        id: members.parse("id")?,
        standard: translation.read_standard(members)?,
        is_default: members.text("name")? == DEFAULT_NAME,
        is_stateless: members.flag("stateful")? == Some(false),
        rules,
    })
}

fn read_rule(members: &Members<'_>, translation: &mut Translation<'_>) -> Result<SecurityRule, Refusal> {
    members.ignore(&["security_group_id", "normalized_cidr", "belongs_to_default_sg"]);
    let standard = translation.read_standard(members)?;
    let prefix = members.parse_optional("remote_ip_prefix")?.map(|AddressRange(prefix)| Remote::Prefix(prefix));
    let group = members.parse_optional("remote_group_id")?.map(Remote::Group);
    let addresses = members.parse_optional("remote_address_group_id")?.map(Remote::AddressGroup);
    let rule = SecurityRule {
        id: members.parse("id")?,
        direction: read_direction(members)?,
        ipv6: match members.text("ethertype")? {
            "IPv4" => false,
            "IPv6" => true,
            other => return Err(Refusal::new(format_args!("a rule has the ethertype {other}. Delete that rule"))),
        },
        protocol: members.parse_optional("protocol")?,
        port_min: members.number("port_range_min")?,
        port_max: members.number("port_range_max")?,
        remote: group.or(addresses).or(prefix).unwrap_or(Remote::Any),
        description: standard.description,
        created: standard.created,
        tags: standard.tags,
        revision: standard.revision,
        updated: standard.updated,
    };
    match members.text("protocol")? {
        "ip" | "any" => translation.translate(format_args!("its rule {} for all protocols shows no protocol", rule.id)),
        "0" | "hopopt" => translation.translate(format_args!(
            "its rule {} admits only protocol 0. For all protocols, use a rule without one",
            rule.id
        )),
        _ => {}
    }
    // It may restrict the rule, which would then admit more traffic here.
    match members.list_unread().first() {
        Some(name) => {
            Err(Refusal::new(format_args!("its rule {} has the unknown attribute {name}. Replace that rule", rule.id)))
        }
        None => Ok(rule),
    }
}

fn read_direction(members: &Members<'_>) -> Result<RuleDirection, Refusal> {
    match members.text("direction")? {
        "ingress" => Ok(RuleDirection::Ingress),
        "egress" => Ok(RuleDirection::Egress),
        other => Err(Refusal::new(format_args!("a rule has the direction {other:?}. Delete that rule"))),
    }
}

pub(super) fn read_address_group(
    members: &Members<'_>,
    translation: &mut Translation<'_>,
) -> Result<AddressGroup, Refusal> {
    members.ignore(&["shared"]);
    Ok(AddressGroup {
        id: members.parse("id")?,
        standard: translation.read_standard(members)?,
        addresses: parse_each(members, "addresses")?.into_iter().map(|AddressRange(range)| range.trunc()).collect(),
    })
}

pub(super) fn read_qos_policy(members: &Members<'_>, translation: &mut Translation<'_>) -> Result<QosPolicy, Refusal> {
    let mut rules = Vec::new();
    for rule in members.list("rules")?.iter().map(Members::new) {
        rule.ignore(&["qos_policy_id", "project_id", "tenant_id"]);
        let id = rule.parse("id")?;
        let action = match rule.text("type")? {
            "bandwidth_limit" => QosAction::BandwidthLimit {
                direction: read_direction(&rule)?,
                max_kbps: read_number(&rule, "max_kbps")?,
                max_burst_kbits: rule.number("max_burst_kbps")?.unwrap_or(0),
            },
            "dscp_marking" => QosAction::DscpMarking(read_number(&rule, "dscp_mark")?),
            // A policy with a minimum bandwidth could be stored, but no port or network could have it.
            other => {
                translation.leave(format_args!("its {other} rule {id} is not imported: nodes cannot enforce it"));
                continue;
            }
        };
        translation.leave_unread(&rule);
        rules.push(QosRule { id, action });
    }
    Ok(QosPolicy {
        id: members.parse("id")?,
        standard: translation.read_standard(members)?,
        shared: is_shared(members)?,
        is_default: members.flag("is_default")?.unwrap_or(false),
        rules,
    })
}

pub(super) fn read_rbac_policies(
    members: &Members<'_>,
    blueprint: &Blueprint,
    translation: &mut Translation<'_>,
) -> Result<Vec<Policy>, Refusal> {
    let Some(shared) = blueprint.object() else { return Ok(Vec::new()) };
    let standard = blueprint.standard();
    let mut policies = Vec::new();
    for policy in members.list(POLICIES)?.iter().map(Members::new) {
        policy.ignore(&["object_id", "object_type", "tenant_id"]);
        let id = policy.parse("id")?;
        let object = match (policy.text("action")?, shared) {
            ("access_as_shared", _) => Some(shared),
            ("access_as_external", Object::Network(network)) => Some(Object::ExternalNetwork(network)),
            _ => None,
        };
        // Neutron accepts any text as the target.
        let Some((object, target)) = object.zip(policy.parse("target_tenant").ok()) else {
            translation
                .leave(format_args!("its RBAC policy {id} has an unknown action or target, and is not imported"));
            continue;
        };
        let project = policy.parse_optional("project_id")?.unwrap_or_else(|| standard.project.clone());
        translation.leave_unread(&policy);
        policies.push(Policy { id, project, object, target, created: standard.created });
    }
    Ok(policies)
}
