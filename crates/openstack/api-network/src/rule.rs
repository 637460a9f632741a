//! Rules of security groups.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use api::body::{Any, BodyItems, Count, OrNull, Text};
use api::{Fault, Json, OneOrMany};
use http::StatusCode;
use networks::group::{self as decide, NewRule};
use networks::keys::{self, GroupTerm};
use networks::plan::Plan;
use networks::{
    AddressGroupId, GroupId, NetError, NetResourceKind, Remote, Requester, RuleDirection, RuleId, SecurityGroup,
    SecurityRule,
};
use networks::{InputError, ProjectId};
use serde_json::{Value, json};
use store::{Reader, Record};
use world::ids::uuid::Uuid;

use crate::Call;
use crate::body::Body;
use crate::common::{self, ChangeRequest, editor, id_of, viewer};
use crate::fault::fault;
use crate::if_match::IfMatch;
use crate::kinds::{AnyRange, Id, Label, Project, Range, refuse_choice};
use crate::list::{Listable, Query};
use crate::resource::{ApiObject, Field, RenderContext, fields};
use crate::tags::Taggable;

/// A rule as the API shows it, with its group's id and project.
#[derive(Clone, Debug)]
pub(crate) struct Rule {
    group: GroupId,
    project: ProjectId,
    rule: SecurityRule,
}

impl Rule {
    fn of(group: &SecurityGroup, rule: &SecurityRule) -> Rule {
        Rule { group: group.id, project: group.standard.project.clone(), rule: rule.clone() }
    }

    pub(crate) fn all_of(group: &SecurityGroup) -> impl Iterator<Item = Rule> {
        group.rules.iter().map(|rule| Rule::of(group, rule))
    }

    fn prefix(&self) -> Option<String> {
        match self.rule.remote {
            Remote::Prefix(prefix) => Some(prefix.to_string()),
            Remote::Any | Remote::Group(_) | Remote::AddressGroup(_) => None,
        }
    }

    fn remote_group(&self) -> Option<String> {
        match self.rule.remote {
            Remote::Group(id) => Some(id.to_string()),
            Remote::Any | Remote::Prefix(_) | Remote::AddressGroup(_) => None,
        }
    }
}

impl ApiObject for Rule {
    const ONE: &'static str = "security_group_rule";
    const MANY: &'static str = "security_group_rules";
    const PATH: &'static str = "security-group-rules";
    const FIELDS: &'static [&'static [Field<Rule>]] = &[fields![
        "id" => |it| it.rule.id.to_string(),
        "tenant_id" => |it| it.project.as_str(),
        "project_id" => |it| it.project.as_str(),
        "security_group_id" => |it| it.group.to_string(),
        "direction" => |it| match it.rule.direction {
            RuleDirection::Ingress => "ingress",
            RuleDirection::Egress => "egress",
        },
        "ethertype" => |it| if it.rule.ipv6 { "IPv6" } else { "IPv4" },
        "protocol" => |it| it.rule.protocol,
        "port_range_min" => |it| it.rule.port_min,
        "port_range_max" => |it| it.rule.port_max,
        "remote_ip_prefix" => |it| it.prefix(),
        "normalized_cidr" => |it| match it.rule.remote.normalized() {
            Remote::Prefix(prefix) => Some(prefix.to_string()),
            Remote::Any | Remote::Group(_) | Remote::AddressGroup(_) => None,
        },
        "remote_group_id" => |it| it.remote_group(),
        "remote_address_group_id" => |it| match it.rule.remote {
            Remote::AddressGroup(id) => Some(id.to_string()),
            Remote::Any | Remote::Prefix(_) | Remote::Group(_) => None,
        },
        "description" => |it| it.rule.description,
        "created_at" => |it| api::time::rfc3339(it.rule.created),
        "updated_at" => |it| api::time::rfc3339(it.rule.updated),
        "revision_number" => |it| it.rule.revision,
        "tags" => |it| it.rule.tags,
    ]];
}

impl Taggable for Rule {
    type TaggedId = Uuid;

    fn tags(reader: &Reader<'_>, requester: &Requester, id: Uuid) -> Result<BTreeSet<String>, NetError> {
        Ok(decide::find_rule(reader, requester, RuleId::from_uuid(id))?.1.tags)
    }

    fn set_tags(
        plan: &mut Plan<'_>,
        id: Uuid,
        if_match: IfMatch,
        change: impl Fn(&mut BTreeSet<String>),
    ) -> Result<BTreeSet<String>, NetError> {
        Ok(decide::set_rule_tags(plan, RuleId::from_uuid(id), if_match.revision(), change)?.tags)
    }
}

impl Listable for Rule {
    const KIND: NetResourceKind = NetResourceKind::SecurityRule;

    fn walk<'a>(
        context: &'a RenderContext<'a>,
        query: &Query,
        from: Option<&str>,
        back: bool,
    ) -> Result<Box<dyn Iterator<Item = Result<Rule, NetError>> + 'a>, NetError> {
        let (reader, requester) = (context.reader, context.requester);
        if let Some(Ok(group)) = query.only("security_group_id").map(str::parse::<GroupId>) {
            let group =
                reader.get::<SecurityGroup>(&group)?.map(|(group, _)| group).filter(|group| owns(requester, group));
            let behind = |rule: &Rule| {
                from.is_none_or(|from| (rule.id_text().as_str() < from) == back && rule.id_text() != from)
            };
            let mut rules: Vec<Rule> = group.iter().flat_map(Rule::all_of).filter(behind).collect();
            rules.sort_by_key(|rule| rule.rule.id);
            if back {
                rules.reverse();
            }
            return Ok(Box::new(rules.into_iter().map(Ok)));
        }
        let prefix = if requester.admin { keys::RULES.to_owned() } else { keys::rules_of(&requester.project) };
        let from = from.map(|from| format!("{prefix}{from}"));
        let between = if back { (None, from.as_deref()) } else { (from.as_deref(), None) };
        let terms = reader.terms_under(keys::GROUPS, &prefix, between);
        let terms: Box<dyn Iterator<Item = _>> = if back { Box::new(terms.rev()) } else { Box::new(terms) };
        // Groups are decoded once, not for each of their rules.
        let groups: RefCell<BTreeMap<&store::Key, Rc<SecurityGroup>>> = RefCell::default();
        Ok(Box::new(terms.filter_map(move |(term, key)| {
            let id: RuleId = term.strip_prefix(&prefix)?.parse().ok()?;
            let known = groups.borrow().get(key).cloned();
            let group = match known {
                Some(group) => group,
                None => match SecurityGroup::decode_entry(reader.entry(key)?) {
                    Ok((group, _)) => Rc::clone(groups.borrow_mut().entry(key).or_insert(Rc::new(group))),
                    Err(error) => return Some(Err(error.into())),
                },
            };
            group.rules.iter().find(|rule| rule.id == id).map(|rule| Ok(Rule::of(&group, rule)))
        })))
    }

    fn find(context: &RenderContext<'_>, id: &str) -> Result<Option<Rule>, NetError> {
        let Ok(id) = id.parse::<RuleId>() else { return Ok(None) };
        let found = context.reader.by::<SecurityGroup>(keys::GROUPS, &GroupTerm::Rule(id).text()).next().transpose()?;
        let group = found.map(|(group, _)| group).filter(|group| owns(context.requester, group));
        Ok(group.and_then(|group| Rule::all_of(&group).find(|rule| rule.rule.id == id)))
    }

    fn id_text(&self) -> String {
        self.rule.id.to_string()
    }
}

fn owns(requester: &Requester, group: &SecurityGroup) -> bool {
    requester.owns(&group.standard.project)
}

api::body! {
    /// A rule to create.
    pub(crate) struct RuleCreate in "security_group_rule" / "security_group_rules" up to 1000 {
        "security_group_id" => group: Id<GroupId>,
        /// `ingress` or `egress`.
        "direction" => direction: Text<0, 255>,
        /// `IPv4` or `IPv6`.
        "ethertype" => ethertype: OrNull<Text<0, 255>>,
        /// A name or a number.
        "protocol" => protocol: Option<Any>,
        "port_range_min" => port_min: OrNull<Count<0, 65_535>>,
        "port_range_max" => port_max: OrNull<Count<0, 65_535>>,
        "remote_ip_prefix" => remote_prefix: OrNull<Range>,
        "remote_group_id" => remote_group: OrNull<Text<0, 255>>,
        "remote_address_group_id" => address_group: OrNull<Text<0, 255>>,
        "description" => description: Option<Label>,
        "project_id" => _project: Option<Project>,
        /// The old name of `project_id`.
        "tenant_id" => _tenant: Option<Project>,
    }
}

fn described(new: RuleCreate) -> Result<NewRule, Fault> {
    let direction = match new.direction.to_ascii_lowercase().as_str() {
        "ingress" => RuleDirection::Ingress,
        "egress" => RuleDirection::Egress,
        other => return Err(refuse_choice("direction", other, "ingress or egress")),
    };
    let ipv6 = match new.ethertype.as_deref() {
        None => false,
        Some(text) if text.eq_ignore_ascii_case("IPv4") => false,
        Some(text) if text.eq_ignore_ascii_case("IPv6") => true,
        Some(other) => return Err(fault(InputError::Ethertype(other.to_owned()).into())),
    };
    // A malformed id is reported as not found.
    let group = new.remote_group.map(|text| id_of::<GroupId>(&text, NetResourceKind::SecurityGroup)).transpose()?;
    let addresses = new.address_group.map(|text| id_of::<AddressGroupId>(&text, NetResourceKind::AddressGroup));
    let remote = match (new.remote_prefix, group, addresses.transpose()?) {
        (None, None, None) => Remote::Any,
        (Some(AnyRange { range, .. }), None, None) => Remote::Prefix(range),
        (None, Some(group), None) => Remote::Group(group),
        (None, None, Some(addresses)) => Remote::AddressGroup(addresses),
        (Some(_), Some(_), _) | (_, _, Some(_)) => {
            let text = "Only one of remote_ip_prefix or remote_group_id or remote_address_group_id may be provided.";
            return Err(Fault::bad_request(text).kind("SecurityGroupMultipleRemoteEntites"));
        }
    };
    let port = |port: Option<i64>| port.and_then(|port| u16::try_from(port).ok());
    Ok(NewRule {
        group: new.group,
        direction,
        ipv6,
        protocol: protocol(new.protocol)?,
        port_min: port(new.port_min),
        port_max: port(new.port_max),
        remote,
        description: new.description.unwrap_or_default(),
    })
}

fn protocol(requested: Option<Value>) -> Result<Option<String>, Fault> {
    match requested {
        None | Some(Value::Null) => Ok(None),
        Some(Value::String(text)) if (1..=32).contains(&text.len()) => Ok(Some(text)),
        Some(Value::Number(number)) => Ok(Some(number.to_string())),
        Some(other) => Err(fault(InputError::Protocol(other.to_string()).into())),
    }
}

fn shown(context: &RenderContext<'_>, rules: &[Rule], listed: bool) -> Result<Value, NetError> {
    let mut objects = rules.iter().map(|rule| rule.object(context, &[])).collect::<Result<Vec<_>, _>>()?;
    Ok(if listed { json!({ Rule::MANY: objects }) } else { json!({ Rule::ONE: objects.pop() }) })
}

/// `POST /security-group-rules`
pub(crate) async fn create(
    Call { cloud, caller, .. }: Call,
    Body(BodyItems { all, listed }): Body<OneOrMany<RuleCreate>>,
) -> Result<(StatusCode, Json<Value>), Fault> {
    let requester = editor(&caller)?;
    let all = common::each(all, described)?;
    let created = cloud.networks.decide(&requester, |plan| {
        let created = decide::add_rules(plan, &all)?.into_iter().zip(&all);
        let created: Vec<Rule> =
            created.map(|((project, rule), new)| Rule { group: new.group, project, rule }).collect();
        shown(&RenderContext::new(plan.reader(), plan.requester(), &cloud.statuses), &created, listed)
    });
    Ok((StatusCode::CREATED, Json(created.await.map_err(fault)?)))
}

/// A replayed `POST /security-group-rules`: returns the existing rules that match the request.
pub(crate) async fn replay_create(
    Call { cloud, caller, .. }: Call,
    Body(BodyItems { all, listed }): Body<OneOrMany<RuleCreate>>,
) -> Result<(StatusCode, Json<Value>), Fault> {
    let requester = viewer(&caller)?;
    let all = common::each(all, described)?;
    let found = cloud.networks.read(|reader| {
        let found = all.iter().map(|new| {
            let (group, rule) = decide::rule_like(reader, &requester, new.clone())?;
            Ok(Rule::of(&group, &rule))
        });
        let context = RenderContext::new(reader, &requester, &cloud.statuses);
        shown(&context, &found.collect::<Result<Vec<_>, NetError>>()?, listed)
    });
    Ok((StatusCode::CREATED, Json(found.await.map_err(fault)?)))
}

/// `DELETE /security-group-rules/{id}`
pub(crate) async fn delete(request: ChangeRequest) -> Result<StatusCode, Fault> {
    let requester = editor(&request.caller)?;
    let id: RuleId = id_of(&request.path, NetResourceKind::SecurityRule)?;
    let revision = request.if_match.revision();
    request.cloud.networks.decide(&requester, |plan| decide::delete_rule(plan, id, revision)).await.map_err(fault)?;
    Ok(StatusCode::NO_CONTENT)
}
