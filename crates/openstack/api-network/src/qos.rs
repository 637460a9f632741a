//! QoS policies, and the supported rule types.

use api::body::{LenientBool, OrNull};
use api::{Caller, Dialect, Fault, Json, One, Path, Routes};
use networks::policy::{Object, ObjectKind, delete_excess};
use networks::qos::{self as decide, Change, DSCP_MARKS};
use networks::{
    NetError, NetResourceKind, Networks, OwnedResource, Plan, ProjectId, QosPolicy, QosPolicyId, Requester, keys,
};
use serde_json::{Value, json};

use crate::edit::{self, Batch, Editable};
use crate::kinds::{Label, Project, owner};
use crate::list::{Listable, Query, Source};
use crate::policy::list_visible;
use crate::qos_rule::{self, BANDWIDTH_LIMIT, DSCP_MARKING, MINIMUM_BANDWIDTH};
use crate::resource::{ApiObject, Extension, Field, RenderContext, Resource, fields, standard};
use crate::{Networking, common, tags};

pub(crate) fn routes() -> Routes<Networking> {
    Routes::new(Dialect::Neutron)
        .get("/v2.0/qos/policies", common::list::<QosPolicy>)
        .merge(edit::routes::<QosPolicy>())
        .merge(tags::routes::<QosPolicy>())
        // Neutron serves the tags under both paths.
        .merge(tags::routes_under::<QosPolicy>("policies"))
        .get("/v2.0/qos/rule-types", common::list::<RuleType>)
        .get("/v2.0/qos/rule-types/{type}", rule_type)
}

impl ApiObject for QosPolicy {
    const ONE: &'static str = "policy";
    const MANY: &'static str = "policies";
    const PATH: &'static str = "qos/policies";
    const EXTENSIONS: &'static [Extension] = &[
        ("qos", "Quality of Service", "Bandwidth limits and DSCP marks for ports and networks"),
        ("qos-bw-limit-direction", "Direction for QoS bandwidth limit rule", "Limits ingress or egress traffic"),
        ("qos-default", "QoS default policy", "A project may have a default policy for its new networks"),
        ("qos-fip", "Floating IP QoS", "Floating IPs have QoS policies"),
        ("qos-fip-network-policy", "QoS floating IP network policy ID", "Floating IPs inherit their network's policy"),
        ("qos-gateway-ip", "Router gateway IP QoS", "The gateways of routers have QoS policies"),
        ("qos-port-network-policy", "QoS port network policy ID", "Ports show the policy of their network"),
        ("qos-rule-type-details", "Details of QoS rule types", "Shows the parameters of a rule type"),
        ("qos-rule-type-filter", "Filters for QoS rule types", "Accepts all_rules and all_supported"),
        ("qos-rules-alias", "Quality of Service rules alias API", "Rules have paths without their policy"),
    ];
    const FIELDS: &'static [&'static [Field<QosPolicy>]] = &[
        fields![
            "id" => |it| it.id.to_string(),
            "shared" => |it, context| it.is_shared_with(context.reader, &context.requester.project),
            "is_default" => |it| it.is_default,
            "rules" => |it, context| qos_rule::of_policy(it, context)?,
        ],
        &standard(),
    ];
}

impl Resource for QosPolicy {
    fn sources(context: &RenderContext<'_>, query: &Query) -> Result<Vec<Source>, NetError> {
        Ok(list_visible(context, query, keys::QOS_POLICIES, ObjectKind::QosPolicy))
    }
}

api::body! {
    /// A QoS policy to create. Administrators only.
    pub(crate) struct QosPolicyCreate in "policy" {
        "name" => name: OrNull<Label>,
        "description" => description: OrNull<Label>,
        "project_id" => project: Option<Project>,
        /// The old name of `project_id`.
        "tenant_id" => tenant: Option<Project>,
        /// Whether every project may use it.
        "shared" => shared: Option<LenientBool>,
        /// Whether new networks of its project get it.
        "is_default" => is_default: Option<LenientBool>,
    }
}

api::body! {
    /// Changes to a QoS policy. Administrators only.
    pub(crate) struct QosPolicyUpdate in "policy" {
        "name" => name: Option<Label>,
        "description" => description: Option<Label>,
        /// Whether every project may use it.
        "shared" => shared: Option<LenientBool>,
        /// Whether new networks of its project get it.
        "is_default" => is_default: Option<LenientBool>,
    }
}

impl Editable for QosPolicy {
    type CreateBody = One<QosPolicyCreate>;
    type New = (Option<ProjectId>, Change);
    type UpdateBody = QosPolicyUpdate;
    type Change = Change;

    const BEFORE_DELETE: &'static [Batch<QosPolicyId>] =
        &[|plan, id| delete_excess(plan, Object::QosPolicy(id), |plan| decide::delete(plan, id))];

    fn parse_new(new: QosPolicyCreate, _: &Requester, _: &Networks) -> Result<Self::New, Fault> {
        let QosPolicyCreate { name, description, project, tenant, shared, is_default } = new;
        Ok((owner(project, tenant)?, Change { name, description, shared, is_default }))
    }

    fn parse_change(changed: QosPolicyUpdate) -> Result<Change, Fault> {
        let QosPolicyUpdate { name, description, shared, is_default } = changed;
        Ok(Change { name, description, shared, is_default })
    }

    fn create(plan: &mut Plan<'_>, all: &[Self::New]) -> Result<Vec<QosPolicy>, NetError> {
        plan.each(all, |plan, (project, new)| decide::create(plan, project.clone(), new.clone()))
    }

    fn update(plan: &mut Plan<'_>, id: QosPolicyId, change: Change) -> Result<QosPolicy, NetError> {
        decide::update(plan, id, change)
    }

    fn delete(plan: &mut Plan<'_>, id: QosPolicyId) -> Result<(), NetError> {
        decide::delete(plan, id)
    }
}

/// A rule type.
#[derive(Clone, Copy)]
struct RuleType(&'static str);

/// The types that a policy can have, by name.
const RULE_TYPES: [RuleType; 3] = [RuleType(BANDWIDTH_LIMIT), RuleType(DSCP_MARKING), RuleType(MINIMUM_BANDWIDTH)];

impl ApiObject for RuleType {
    const ONE: &'static str = "rule_type";
    const MANY: &'static str = "rule_types";
    const PATH: &'static str = "qos/rule-types";
    const FIELDS: &'static [&'static [Field<RuleType>]] = &[
        fields!["type" => |it| it.0],
        // They match either value: `walk` applies the first, and all nodes have the same driver.
        &[
            Field::hidden("all_rules", |_, _| Ok(json!([true, false]))),
            Field::hidden("all_supported", |_, _| Ok(json!([true, false]))),
        ],
    ];
}

impl Listable for RuleType {
    const KIND: NetResourceKind = NetResourceKind::QosRule;

    fn walk<'a>(
        _context: &'a RenderContext<'a>,
        query: &Query,
        from: Option<&str>,
        back: bool,
    ) -> Result<Box<dyn Iterator<Item = Result<RuleType, NetError>> + 'a>, NetError> {
        let mut all = RULE_TYPES.to_vec();
        // Nodes do not enforce it.
        all.retain(|it| it.0 != MINIMUM_BANDWIDTH || query.only("all_rules").is_some_and(world::boolean::is_true));
        all.retain(|it| from.is_none_or(|from| if back { it.0 < from } else { it.0 > from }));
        if back {
            all.reverse();
        }
        Ok(Box::new(all.into_iter().map(Ok)))
    }

    fn find(_context: &RenderContext<'_>, id: &str) -> Result<Option<RuleType>, NetError> {
        Ok(RULE_TYPES.into_iter().find(|it| it.0 == id))
    }

    fn id_text(&self) -> String {
        self.0.to_owned()
    }
}

/// `GET /qos/rule-types/{type}`: the parameters of a rule type. Administrators only.
async fn rule_type(caller: Caller, Path(name): Path<String>) -> Result<Json<Value>, Fault> {
    caller.require_admin()?;
    let parameter = |name: &str, kind: &str, values: Value| json!({ "parameter_name": name, "parameter_type": kind, "parameter_values": values });
    let amount = |name: &str| parameter(name, "range", json!({ "start": 0, "end": i32::MAX }));
    let parameters = match name.as_str() {
        BANDWIDTH_LIMIT => {
            vec![
                amount("max_kbps"),
                amount("max_burst_kbps"),
                parameter("direction", "choices", json!(["ingress", "egress"])),
            ]
        }
        DSCP_MARKING => vec![parameter("dscp_mark", "choices", json!(DSCP_MARKS))],
        MINIMUM_BANDWIDTH => return Ok(Json(json!({ "rule_type": { "type": name, "drivers": [] } }))),
        other => {
            let text = format!("The QoS rule type {other:.64} is not supported by this cloud.");
            return Err(Fault::not_found(text).kind("HTTPNotFound"));
        }
    };
    let drivers = json!([{ "name": "mainstay", "supported_parameters": parameters }]);
    Ok(Json(json!({ "rule_type": { "type": name, "drivers": drivers } })))
}
