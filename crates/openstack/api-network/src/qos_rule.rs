//! The rules of QoS policies: bandwidth limits, DSCP marks and minimum bandwidths.

mod alias;

use api::body::{Count, Text};
use api::{Caller, Fault, Repeat, Routes, Support};
use http::StatusCode;
use networks::qos::{self as decide, QosAction, QosRule};
use networks::{
    InputError, NetError, NetResourceKind, Plan, QosPolicy, QosPolicyId, QosRuleId, Requester, RuleDirection, plan,
};
use store::Reader;
use world::ids::uuid::Uuid;

use crate::Networking;
use crate::nested::{self, Nested, listable};
use crate::resource::{ApiObject, Field, Object, RenderContext, fields};

/// The name of a rule type.
pub(crate) const BANDWIDTH_LIMIT: &str = "bandwidth_limit";
/// The name of a rule type.
pub(crate) const DSCP_MARKING: &str = "dscp_marking";
/// The name of a rule type.
pub(crate) const MINIMUM_BANDWIDTH: &str = "minimum_bandwidth";
/// The collections of Neutron's other rule types.
const UNSUPPORTED: [&str; 2] = ["minimum_packet_rate_rules", "packet_rate_limit_rules"];
const PARENT: (&str, NetResourceKind) = ("qos/policies", NetResourceKind::QosPolicy);

pub(crate) fn routes() -> Routes<Networking> {
    let supported = nested::routes::<BandwidthLimit>()
        .merge(nested::routes::<DscpMarking>())
        .merge(nested::routes::<MinimumBandwidth>())
        .merge(alias::routes());
    UNSUPPORTED.iter().fold(supported, |routes, collection| {
        let path = format!("/v2.0/qos/policies/{{id}}/{collection}");
        routes.get(&path, refuse).is(Support::Refused).post(&path, refuse, Repeat::harmless()).is(Support::Refused)
    })
}

/// Minimum packet rate and packet rate limit rules are not supported.
async fn refuse(_caller: Caller) -> Result<StatusCode, Fault> {
    Err(Fault::not_implemented(
        "This cloud does not support minimum packet rate and packet rate limit rules. It has bandwidth limit and \
         DSCP marking rules.",
    ))
}

/// A bandwidth limit rule with the id of its policy.
struct BandwidthLimit {
    policy: QosPolicyId,
    id: QosRuleId,
    direction: RuleDirection,
    max_kbps: u32,
    max_burst_kbits: u32,
}

/// A DSCP marking rule with the id of its policy.
struct DscpMarking {
    policy: QosPolicyId,
    id: QosRuleId,
    mark: u8,
}

/// A minimum bandwidth rule with the id of its policy.
struct MinimumBandwidth {
    policy: QosPolicyId,
    id: QosRuleId,
    direction: RuleDirection,
    min_kbps: u32,
}

/// A policy's rules, by type.
fn by_type(policy: &QosPolicy) -> (Vec<BandwidthLimit>, Vec<DscpMarking>, Vec<MinimumBandwidth>) {
    let (mut limits, mut marks, mut minimums) = (Vec::new(), Vec::new(), Vec::new());
    for &QosRule { id, action } in &policy.rules {
        match action {
            QosAction::BandwidthLimit { direction, max_kbps, max_burst_kbits } => {
                limits.push(BandwidthLimit { policy: policy.id, id, direction, max_kbps, max_burst_kbits });
            }
            QosAction::DscpMarking(mark) => marks.push(DscpMarking { policy: policy.id, id, mark }),
            QosAction::MinimumBandwidth { direction, min_kbps } => {
                minimums.push(MinimumBandwidth { policy: policy.id, id, direction, min_kbps });
            }
        }
    }
    (limits, marks, minimums)
}

/// The rules as their policy shows them.
pub(crate) fn of_policy(policy: &QosPolicy, context: &RenderContext<'_>) -> Result<Vec<Object>, NetError> {
    let (limits, marks, minimums) = by_type(policy);
    let limits = limits.iter().map(|rule| rule.object(context, &[]));
    let marks = marks.iter().map(|rule| rule.object(context, &[]));
    limits.chain(marks).chain(minimums.iter().map(|rule| rule.object(context, &[]))).collect()
}

impl ApiObject for BandwidthLimit {
    const ONE: &'static str = "bandwidth_limit_rule";
    const MANY: &'static str = "bandwidth_limit_rules";
    const PATH: &'static str = "bandwidth_limit_rules";
    const FIELDS: &'static [&'static [Field<BandwidthLimit>]] = &[fields![
        "id" => |it| it.id.to_string(),
        "qos_policy_id" => |it| it.policy.to_string(),
        "type" => |_| BANDWIDTH_LIMIT,
        "max_kbps" => |it| it.max_kbps,
        "max_burst_kbps" => |it| it.max_burst_kbits,
        "direction" => |it| direction_name(it.direction),
    ]];
}

impl ApiObject for DscpMarking {
    const ONE: &'static str = "dscp_marking_rule";
    const MANY: &'static str = "dscp_marking_rules";
    const PATH: &'static str = "dscp_marking_rules";
    const FIELDS: &'static [&'static [Field<DscpMarking>]] = &[fields![
        "id" => |it| it.id.to_string(),
        "qos_policy_id" => |it| it.policy.to_string(),
        "type" => |_| DSCP_MARKING,
        "dscp_mark" => |it| it.mark,
    ]];
}

impl ApiObject for MinimumBandwidth {
    const ONE: &'static str = "minimum_bandwidth_rule";
    const MANY: &'static str = "minimum_bandwidth_rules";
    const PATH: &'static str = "minimum_bandwidth_rules";
    const FIELDS: &'static [&'static [Field<MinimumBandwidth>]] = &[fields![
        "id" => |it| it.id.to_string(),
        "qos_policy_id" => |it| it.policy.to_string(),
        "type" => |_| MINIMUM_BANDWIDTH,
        "min_kbps" => |it| it.min_kbps,
        "direction" => |it| direction_name(it.direction),
    ]];
}

listable!(BandwidthLimit, QosRule);
listable!(MinimumBandwidth, QosRule);
listable!(DscpMarking, QosRule);

/// A rate or a burst size.
type Kilobits = Count<0, 2_147_483_647>;

api::body! {
    /// A bandwidth limit rule to create. Administrators only.
    struct BandwidthLimitCreate in "bandwidth_limit_rule" / "bandwidth_limit_rules" up to 100 {
        /// In kilobits per second; 0: unlimited.
        "max_kbps" => max_kbps: Kilobits,
        /// In kilobits; 0: the default.
        "max_burst_kbps" => max_burst_kbits: Option<Kilobits>,
        /// `egress` (the default) or `ingress`, from the server's point of view.
        "direction" => direction: Option<Text<0, 255>>,
    }
}

api::body! {
    /// Changes to a bandwidth limit rule. Administrators only.
    struct BandwidthLimitUpdate in "bandwidth_limit_rule" {
        /// In kilobits per second; 0: unlimited.
        "max_kbps" => max_kbps: Option<Kilobits>,
        /// In kilobits; 0: the default.
        "max_burst_kbps" => max_burst_kbits: Option<Kilobits>,
        /// `egress` or `ingress`, from the server's point of view.
        "direction" => direction: Option<Text<0, 255>>,
    }
}

api::body! {
    /// A DSCP marking rule to create. Administrators only.
    struct DscpMarkingCreate in "dscp_marking_rule" / "dscp_marking_rules" up to 100 {
        "dscp_mark" => mark: Count<0, 63>,
    }
}

api::body! {
    /// Changes to a DSCP marking rule. Administrators only.
    struct DscpMarkingUpdate in "dscp_marking_rule" {
        "dscp_mark" => mark: Option<Count<0, 63>>,
    }
}

api::body! {
    /// A minimum bandwidth rule to create. Administrators only. Its policy cannot be assigned.
    struct MinimumBandwidthCreate in "minimum_bandwidth_rule" / "minimum_bandwidth_rules" up to 100 {
        /// In kilobits per second.
        "min_kbps" => min_kbps: Kilobits,
        /// `egress` (the default) or `ingress`, from the server's point of view.
        "direction" => direction: Option<Text<0, 255>>,
    }
}

api::body! {
    /// Changes to a minimum bandwidth rule. Administrators only.
    struct MinimumBandwidthUpdate in "minimum_bandwidth_rule" {
        /// In kilobits per second.
        "min_kbps" => min_kbps: Option<Kilobits>,
        /// `egress` or `ingress`, from the server's point of view.
        "direction" => direction: Option<Text<0, 255>>,
    }
}

fn direction_name(direction: RuleDirection) -> &'static str {
    match direction {
        RuleDirection::Ingress => "ingress",
        RuleDirection::Egress => "egress",
    }
}

fn direction(requested: Option<&str>, default: RuleDirection) -> Result<RuleDirection, NetError> {
    match requested {
        None => Ok(default),
        Some("ingress") => Ok(RuleDirection::Ingress),
        Some("egress") => Ok(RuleDirection::Egress),
        Some(other) => {
            Err(InputError::of_attribute("direction", format!("'{other:.64}' is not in ['ingress', 'egress']")))
        }
    }
}

/// A number whose range the schema has checked, or `default` if it is absent.
fn number<T: TryFrom<i64>>(requested: Option<i64>, default: T) -> T {
    requested.and_then(|number| T::try_from(number).ok()).unwrap_or(default)
}

impl Nested for BandwidthLimit {
    const PARENT: (&'static str, NetResourceKind) = PARENT;
    type CreateBody = BandwidthLimitCreate;
    type UpdateBody = BandwidthLimitUpdate;

    fn uuid(&self) -> Uuid {
        *self.id.as_uuid()
    }

    fn all(reader: &Reader<'_>, requester: &Requester, parent: Uuid) -> Result<Vec<BandwidthLimit>, NetError> {
        Ok(by_type(&plan::visible::<QosPolicy>(reader, requester, &QosPolicyId::from_uuid(parent))?.0).0)
    }

    fn is_like(&self, new: &BandwidthLimitCreate) -> bool {
        direction(new.direction.as_deref(), RuleDirection::Egress) == Ok(self.direction)
    }

    fn create(plan: &mut Plan<'_>, parent: Uuid, new: &BandwidthLimitCreate) -> Result<BandwidthLimit, NetError> {
        let policy = QosPolicyId::from_uuid(parent);
        let direction = direction(new.direction.as_deref(), RuleDirection::Egress)?;
        let (max_kbps, max_burst_kbits) = (number(Some(new.max_kbps), 0), number(new.max_burst_kbits, 0));
        let rule = decide::add_rule(plan, policy, QosAction::BandwidthLimit { direction, max_kbps, max_burst_kbits })?;
        Ok(BandwidthLimit { policy, id: rule.id, direction, max_kbps, max_burst_kbits })
    }

    fn update(&self, plan: &mut Plan<'_>, changed: &BandwidthLimitUpdate) -> Result<BandwidthLimit, NetError> {
        let direction = direction(changed.direction.as_deref(), self.direction)?;
        let max_kbps = number(changed.max_kbps, self.max_kbps);
        let max_burst_kbits = number(changed.max_burst_kbits, self.max_burst_kbits);
        let action = QosAction::BandwidthLimit { direction, max_kbps, max_burst_kbits };
        decide::update_rule(plan, self.policy, QosRule { id: self.id, action })?;
        Ok(BandwidthLimit { direction, max_kbps, max_burst_kbits, ..*self })
    }

    fn delete(&self, plan: &mut Plan<'_>) -> Result<(), NetError> {
        decide::delete_rule(plan, self.policy, self.id)
    }
}

impl Nested for DscpMarking {
    const PARENT: (&'static str, NetResourceKind) = PARENT;
    type CreateBody = DscpMarkingCreate;
    type UpdateBody = DscpMarkingUpdate;

    fn uuid(&self) -> Uuid {
        *self.id.as_uuid()
    }

    fn all(reader: &Reader<'_>, requester: &Requester, parent: Uuid) -> Result<Vec<DscpMarking>, NetError> {
        Ok(by_type(&plan::visible::<QosPolicy>(reader, requester, &QosPolicyId::from_uuid(parent))?.0).1)
    }

    /// A policy has only one such rule.
    fn is_like(&self, _new: &DscpMarkingCreate) -> bool {
        true
    }

    fn create(plan: &mut Plan<'_>, parent: Uuid, new: &DscpMarkingCreate) -> Result<DscpMarking, NetError> {
        let (policy, mark) = (QosPolicyId::from_uuid(parent), number(Some(new.mark), 0));
        Ok(DscpMarking { policy, id: decide::add_rule(plan, policy, QosAction::DscpMarking(mark))?.id, mark })
    }

    fn update(&self, plan: &mut Plan<'_>, changed: &DscpMarkingUpdate) -> Result<DscpMarking, NetError> {
        let mark = number(changed.mark, self.mark);
        decide::update_rule(plan, self.policy, QosRule { id: self.id, action: QosAction::DscpMarking(mark) })?;
        Ok(DscpMarking { mark, ..*self })
    }

    fn delete(&self, plan: &mut Plan<'_>) -> Result<(), NetError> {
        decide::delete_rule(plan, self.policy, self.id)
    }
}

impl Nested for MinimumBandwidth {
    const PARENT: (&'static str, NetResourceKind) = PARENT;
    type CreateBody = MinimumBandwidthCreate;
    type UpdateBody = MinimumBandwidthUpdate;

    fn uuid(&self) -> Uuid {
        *self.id.as_uuid()
    }

    fn all(reader: &Reader<'_>, requester: &Requester, parent: Uuid) -> Result<Vec<MinimumBandwidth>, NetError> {
        Ok(by_type(&plan::visible::<QosPolicy>(reader, requester, &QosPolicyId::from_uuid(parent))?.0).2)
    }

    fn is_like(&self, new: &MinimumBandwidthCreate) -> bool {
        direction(new.direction.as_deref(), RuleDirection::Egress) == Ok(self.direction)
    }

    fn create(plan: &mut Plan<'_>, parent: Uuid, new: &MinimumBandwidthCreate) -> Result<MinimumBandwidth, NetError> {
        let (policy, min_kbps) = (QosPolicyId::from_uuid(parent), number(Some(new.min_kbps), 0));
        let direction = direction(new.direction.as_deref(), RuleDirection::Egress)?;
        let rule = decide::add_rule(plan, policy, QosAction::MinimumBandwidth { direction, min_kbps })?;
        Ok(MinimumBandwidth { policy, id: rule.id, direction, min_kbps })
    }

    fn update(&self, plan: &mut Plan<'_>, changed: &MinimumBandwidthUpdate) -> Result<MinimumBandwidth, NetError> {
        let direction = direction(changed.direction.as_deref(), self.direction)?;
        let min_kbps = number(changed.min_kbps, self.min_kbps);
        let action = QosAction::MinimumBandwidth { direction, min_kbps };
        decide::update_rule(plan, self.policy, QosRule { id: self.id, action })?;
        Ok(MinimumBandwidth { direction, min_kbps, ..*self })
    }

    fn delete(&self, plan: &mut Plan<'_>) -> Result<(), NetError> {
        decide::delete_rule(plan, self.policy, self.id)
    }
}
