//! Security groups, for microversions before 2.36, and as servers show them in all.
//!
//! Requests use the same logic as the networking API. Egress rules are omitted: this legacy format cannot express them.

use std::net::IpAddr;
use std::sync::Arc;

use api::body::{Any, IgnoredMembers, OneAmongOthers, OrNull, Text};
use api::{Body, Caller, Dialect, Fault, Json, Param, Parameters, Path, QueryParams, Repeat, RequestCx, Routes};
use http::StatusCode;
use ipnet::IpNet;
use networks::group::{self, NewRule};
use networks::keys::{GROUPS, GroupTerm};
use networks::{GroupId, NetError, Remote, Requester, RuleDirection, SecurityGroup, SecurityRule, plan};
use serde_json::{Value, json};
use store::{DecodeError, Reader, Record};

use crate::body_types::{Id, text_of};
use crate::common::{self, Call, until};
use crate::{Compute, fault};

const PAGE_ENTRIES_MAX: usize = 1000;
/// The first version without these paths.
const UNTIL: u16 = 36;

pub(crate) fn routes() -> Routes<Arc<Compute>> {
    Routes::new(Dialect::Nova)
        .get("/os-security-groups", list)
        .post("/os-security-groups", create, Repeat::creates(SecurityGroup::TABLE, StatusCode::OK))
        .get("/os-security-groups/{id}", show)
        .put("/os-security-groups/{id}", update)
        .delete("/os-security-groups/{id}", delete)
        .post("/os-security-group-rules", create_rule, Repeat::custom())
        .replay("/os-security-group-rules", replay_create_rule)
        .delete("/os-security-group-rules/{id}", delete_rule)
}

fn requester(caller: &Caller) -> Result<Requester, Fault> {
    common::require_role(caller, "reader", "os_compute_api:os-security-groups")?;
    Ok(Requester { project: caller.project()?.clone(), admin: caller.is_admin() })
}

/// The requester of a change.
fn editor(cx: &RequestCx, caller: &Caller) -> Result<Requester, Fault> {
    until(cx.microversion, UNTIL)?;
    common::member(caller)?;
    requester(caller)
}

/// Nova returns 400 for most errors that the networking API reports as conflicts.
fn to_fault(error: NetError) -> Fault {
    if matches!(error, NetError::NotFound { .. }) {
        Fault::not_found(error.to_string())
    } else if matches!(error, NetError::InUse { .. } | NetError::RuleExists(_)) {
        Fault::bad_request(error.to_string())
    } else {
        fault::network(error)
    }
}

fn id_of<T: std::str::FromStr>(text: &str) -> Result<T, Fault> {
    text.parse().map_err(|_| Fault::bad_request("Security group id should be uuid"))
}

/// A group with the rules that this format can express.
pub(crate) fn shown(reader: &Reader<'_>, group: &SecurityGroup) -> Result<Value, DecodeError> {
    let incoming = group.rules.iter().filter(|rule| rule.direction == RuleDirection::Ingress);
    let rules = incoming.map(|rule| shown_rule(reader, group, rule)).collect::<Result<Vec<_>, _>>()?;
    Ok(json!({
        "id": group.id.to_string(),
        "name": group.standard.name,
        "description": group.standard.description,
        "tenant_id": group.standard.project.as_str(),
        "rules": rules,
    }))
}

fn shown_rule(reader: &Reader<'_>, group: &SecurityGroup, rule: &SecurityRule) -> Result<Value, DecodeError> {
    let (range, remote) = match rule.remote {
        Remote::Any => (json!({ "cidr": if rule.ipv6 { "::/0" } else { "0.0.0.0/0" } }), json!({})),
        Remote::Prefix(prefix) => (json!({ "cidr": prefix.to_string() }), json!({})),
        // This API has no attribute for address groups.
        Remote::AddressGroup(_) => (json!({}), json!({})),
        Remote::Group(id) => {
            let remote = reader.get::<SecurityGroup>(&id)?.map(|(remote, _)| remote.standard);
            let named = |it: networks::Standard| json!({ "name": it.name, "tenant_id": it.project.as_str() });
            (json!({}), remote.map_or_else(|| json!({}), named))
        }
    };
    let (from, to) = match (&rule.protocol, rule.port_min, rule.port_max) {
        // All of them.
        (Some(protocol), None, None) if matches!(protocol.as_str(), "tcp" | "udp") => (json!(1), json!(65_535)),
        (Some(_), None, None) => (json!(-1), json!(-1)),
        (Some(_), Some(kind), None) => (json!(kind), json!(-1)),
        (_, from, to) => (json!(from), json!(to)),
    };
    Ok(json!({
        "id": rule.id.to_string(),
        "parent_group_id": group.id.to_string(),
        "ip_protocol": rule.protocol,
        "from_port": from,
        "to_port": to,
        "ip_range": range,
        "group": remote,
    }))
}

async fn respond(cloud: &Compute, group: &SecurityGroup) -> Result<Json<Value>, Fault> {
    let shown = cloud.view.read(|reader| shown(reader, group)).await??;
    Ok(Json(json!({ "security_group": shown })))
}

/// The query parameters of the security group list.
struct ListParameters;

impl Parameters for ListParameters {
    const ALL: &'static [Param] = &[
        Param::new("all_tenants", "Groups of all projects, regardless of the value. For administrators."),
        Param::new("limit", "The maximum number of entries, up to 1000."),
        Param::new("offset", "The number of entries to skip."),
    ];
}

/// `GET /os-security-groups`, in the order of projects and names.
async fn list(
    Call { cloud, cx, caller }: Call,
    QueryParams { pairs, .. }: QueryParams<ListParameters>,
) -> Result<Json<Value>, Fault> {
    until(cx.microversion, UNTIL)?;
    let requester = requester(&caller)?;
    let (limit, offset) = common::window(&pairs, PAGE_ENTRIES_MAX)?;
    let all = requester.admin && common::last(&pairs, "all_tenants").is_some();
    // A project's default group is created on first access.
    cloud
        .networks
        .decide(&requester, |plan| plan.default_group(&requester.project).map(drop))
        .await
        .map_err(to_fault)?;
    let found = cloud.view.read(|reader| {
        let term = GroupTerm::Project(&requester.project).text();
        let mut found = if all {
            reader.all::<SecurityGroup>().map(|found| found.map(|(group, _)| group)).collect::<Result<Vec<_>, _>>()?
        } else {
            reader
                .by::<SecurityGroup>(GROUPS, &term)
                .map(|found| found.map(|(group, _)| group))
                .collect::<Result<_, _>>()?
        };
        found.sort_by(|one, other| {
            let sort_key =
                |group: &SecurityGroup| (group.standard.project.to_string(), group.standard.name.clone(), group.id);
            sort_key(one).cmp(&sort_key(other))
        });
        found.iter().skip(offset).take(limit).map(|group| shown(reader, group)).collect::<Result<Vec<_>, DecodeError>>()
    });
    Ok(Json(json!({ "security_groups": found.await?? })))
}

/// `GET /os-security-groups/{id}`
async fn show(Call { cloud, cx, caller }: Call, Path(id): Path<String>) -> Result<Json<Value>, Fault> {
    until(cx.microversion, UNTIL)?;
    let (requester, id) = (requester(&caller)?, id_of::<GroupId>(&id)?);
    let found = cloud.networks.read(|reader| plan::visible::<SecurityGroup>(reader, &requester, &id)).await;
    respond(&cloud, &found.map_err(to_fault)?.0).await
}

api::body! {
    /// The attributes of a security group.
    struct SecurityGroupBody in "security_group" {
        "name" => name: Text<0, 255>,
        "description" => description: Text<0, 255>,
        "*" => _rest: IgnoredMembers,
    }
}

/// `POST /os-security-groups`
async fn create(
    Call { cloud, cx, caller }: Call,
    Body(SecurityGroupBody { name, description, .. }): Body<OneAmongOthers<SecurityGroupBody>>,
) -> Result<Json<Value>, Fault> {
    let requester = editor(&cx, &caller)?;
    let created =
        cloud.networks.decide(&requester, |plan| group::create(plan, name.clone(), description.clone(), None));
    respond(&cloud, &created.await.map_err(to_fault)?).await
}

/// `PUT /os-security-groups/{id}`
async fn update(
    Call { cloud, cx, caller }: Call,
    Path(id): Path<String>,
    Body(SecurityGroupBody { name, description, .. }): Body<OneAmongOthers<SecurityGroupBody>>,
) -> Result<Json<Value>, Fault> {
    let (requester, id) = (editor(&cx, &caller)?, id_of::<GroupId>(&id)?);
    let update =
        |plan: &mut plan::Plan<'_>| group::update(plan, id, Some(name.clone()), Some(description.clone()), None);
    respond(&cloud, &cloud.networks.decide(&requester, update).await.map_err(to_fault)?).await
}

/// `DELETE /os-security-groups/{id}`
async fn delete(Call { cloud, cx, caller }: Call, Path(id): Path<String>) -> Result<StatusCode, Fault> {
    let (requester, id) = (editor(&cx, &caller)?, id_of::<GroupId>(&id)?);
    cloud.networks.decide(&requester, |plan| group::delete(plan, id)).await.map_err(to_fault)?;
    Ok(StatusCode::ACCEPTED)
}

api::body! {
    /// An ingress rule. It needs a protocol and ports, unless it names a group.
    struct Rule in "security_group_rule" {
        /// The group that the rule belongs to.
        "parent_group_id" => parent: Id<GroupId>,
        /// The source group.
        "group_id" => group: OrNull<Id<GroupId>>,
        /// The source addresses, if it names no group; all of IPv4 by default.
        "cidr" => cidr: OrNull<Text<0, 64>>,
        /// `tcp`, `udp` or `icmp`.
        "ip_protocol" => protocol: Option<Any>,
        /// The first port, or an ICMP type; -1: all.
        "from_port" => from: Option<Any>,
        /// The last port, or an ICMP code; -1: all.
        "to_port" => to: Option<Any>,
        "*" => _rest: IgnoredMembers,
    }
}

impl Rule {
    /// The rule as the networking API knows it.
    fn to_new_rule(&self) -> Result<NewRule, Fault> {
        let text = |value: &Option<Value>| value.clone().and_then(text_of).filter(|text| !text.is_empty());
        let protocol = text(&self.protocol).map(|protocol| protocol.to_ascii_lowercase());
        let (from, to) = (port("from_port", text(&self.from))?, port("to_port", text(&self.to))?);
        let is_complete = protocol.is_some() && from.is_some() && to.is_some();
        let remote = match (self.group, self.cidr.as_deref().filter(|cidr| !cidr.is_empty())) {
            (Some(group), _) => Remote::Group(group),
            (None, _) if !is_complete => {
                return Err(Fault::bad_request("Not enough parameters to build a valid rule."));
            }
            (None, None) => Remote::Any,
            (None, Some(cidr)) => {
                let address = || cidr.parse::<IpAddr>().ok().map(IpNet::from);
                let range = networks::address::parse_range(cidr).or_else(address);
                Remote::Prefix(range.ok_or_else(|| Fault::bad_request(format!("Invalid cidr {cidr}.")))?)
            }
        };
        if let Some(unknown) = protocol.as_deref().filter(|name| !["tcp", "udp", "icmp"].contains(name)) {
            return Err(Fault::bad_request(format!("Invalid IP protocol {unknown}.")));
        }
        let number = |port: Option<i32>| port.filter(|port| *port != -1).map(u16::try_from).transpose();
        let wrong = |_| Fault::bad_request(format!("Invalid port range {}:{}.", from.unwrap_or(-1), to.unwrap_or(-1)));
        Ok(NewRule {
            group: self.parent,
            direction: RuleDirection::Ingress,
            ipv6: matches!(remote, Remote::Prefix(IpNet::V6(_))),
            protocol,
            port_min: number(from).map_err(wrong)?,
            port_max: number(to).map_err(wrong)?,
            remote,
            description: String::new(),
        })
    }
}

fn port(name: &str, text: Option<String>) -> Result<Option<i32>, Fault> {
    let wrong = |_| Fault::bad_request(format!("Invalid input for {name}: it is not an integer."));
    text.map(|text| text.parse().map_err(wrong)).transpose()
}

async fn answer_rule(cloud: &Compute, (group, rule): (SecurityGroup, SecurityRule)) -> Result<Json<Value>, Fault> {
    let shown = cloud.view.read(|reader| shown_rule(reader, &group, &rule)).await??;
    Ok(Json(json!({ "security_group_rule": shown })))
}

/// `POST /os-security-group-rules`
async fn create_rule(
    Call { cloud, cx, caller }: Call,
    Body(rule): Body<OneAmongOthers<Rule>>,
) -> Result<Json<Value>, Fault> {
    let (requester, new) = (editor(&cx, &caller)?, rule.to_new_rule()?);
    let created = cloud.networks.decide(&requester, |plan| {
        let created = group::add_rules(plan, std::slice::from_ref(&new))?;
        let (group, _) = plan::owned::<SecurityGroup>(plan.reader(), plan.requester(), &new.group)?;
        Ok(created.into_iter().next().map(|(_, rule)| (group, rule)))
    });
    let created = created.await.map_err(to_fault)?;
    answer_rule(&cloud, created.ok_or_else(|| Fault::internal("no rule was created"))?).await
}

/// Replays `POST /os-security-group-rules` for a repeated request.
async fn replay_create_rule(
    Call { cloud, caller, .. }: Call,
    Body(rule): Body<OneAmongOthers<Rule>>,
) -> Result<Json<Value>, Fault> {
    let (requester, new) = (requester(&caller)?, rule.to_new_rule()?);
    let found = cloud.networks.read(|reader| group::rule_like(reader, &requester, new.clone())).await;
    let (group, rule) = found.map_err(to_fault)?;
    answer_rule(&cloud, (Arc::unwrap_or_clone(group), rule)).await
}

/// `DELETE /os-security-group-rules/{id}`
async fn delete_rule(Call { cloud, cx, caller }: Call, Path(id): Path<String>) -> Result<StatusCode, Fault> {
    let requester = editor(&cx, &caller)?;
    let id = id_of(&id)?;
    cloud.networks.decide(&requester, |plan| group::delete_rule(plan, id, None)).await.map_err(to_fault)?;
    Ok(StatusCode::ACCEPTED)
}
