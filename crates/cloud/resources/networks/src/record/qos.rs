//! The stored record of a QoS policy, with its rules.

use node_spec::Direction;
use node_spec::qos::{BandwidthLimit, PortQos};
use proto::network::state::v1 as pb;
use store::{About, AuditRank, Record, RecordLimit, Redaction, WrittenBy};

use crate::keys;
use crate::name::{QosPolicyId, QosRuleId};
use crate::standard::{Standard, bits, events, standard_in, standard_out, uuid};

/// The type and the parameters of a QoS rule.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum QosAction {
    /// Limits the bandwidth in one direction.
    BandwidthLimit {
        /// The direction, from the guest's point of view.
        direction: Direction,
        /// The rate in kilobits per second; 0: unlimited.
        max_kbps: u32,
        /// The burst size in kilobits; 0: the default.
        max_burst_kbits: u32,
    },
    /// Sets this DSCP mark on the guest's packets.
    DscpMarking(u8),
    /// Requests a guaranteed bandwidth in one direction. Nodes cannot provide it, so its policy cannot be assigned.
    MinimumBandwidth {
        /// The direction, from the guest's point of view.
        direction: Direction,
        /// The rate in kilobits per second.
        min_kbps: u32,
    },
}

/// A rule of a QoS policy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct QosRule {
    /// Its id.
    pub id: QosRuleId,
    /// Its type and parameters.
    pub action: QosAction,
}

/// Rules for the traffic of ports, floating IPs and gateways.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QosPolicy {
    /// Its id.
    pub id: QosPolicyId,
    /// Name, owner, times.
    pub standard: Standard,
    /// Whether every project may use it.
    pub shared: bool,
    /// Whether new networks of its project get it.
    pub is_default: bool,
    /// Its rules, oldest first: at most one of each type and direction.
    pub rules: Vec<QosRule>,
}

impl QosPolicy {
    /// Its rules, as nodes need them. `None` if they have no effect.
    pub(crate) fn described(&self) -> Option<PortQos> {
        let mut qos = PortQos::default();
        for rule in &self.rules {
            match rule.action {
                QosAction::BandwidthLimit { direction, max_kbps, max_burst_kbits } => {
                    let limit = if direction == Direction::Ingress { &mut qos.ingress } else { &mut qos.egress };
                    *limit = BandwidthLimit::new(max_kbps, max_burst_kbits);
                }
                QosAction::DscpMarking(mark) => qos.dscp = Some(mark),
                // A policy with such a rule is never assigned.
                QosAction::MinimumBandwidth { .. } => {}
            }
        }
        (qos != PortQos::default()).then_some(qos)
    }
}

fn rule_out(rule: &QosRule) -> pb::QosRule {
    let action = match rule.action {
        QosAction::BandwidthLimit { direction, max_kbps, max_burst_kbits } => {
            let ingress = direction == Direction::Ingress;
            pb::qos_rule::Action::BandwidthLimit(pb::BandwidthLimitRule { ingress, max_kbps, max_burst_kbits })
        }
        QosAction::DscpMarking(mark) => pb::qos_rule::Action::DscpMark(mark.into()),
        QosAction::MinimumBandwidth { direction, min_kbps } => {
            let ingress = direction == Direction::Ingress;
            pb::qos_rule::Action::MinimumBandwidth(pb::MinimumBandwidthRule { ingress, min_kbps })
        }
    };
    pb::QosRule { id: bits(rule.id.as_uuid()), action: Some(action) }
}

fn rule_in(stored: pb::QosRule) -> Result<QosRule, String> {
    let direction = |ingress: bool| if ingress { Direction::Ingress } else { Direction::Egress };
    let action = match stored.action.ok_or("the type of a rule is unknown to this release")? {
        pb::qos_rule::Action::BandwidthLimit(pb::BandwidthLimitRule { ingress, max_kbps, max_burst_kbits }) => {
            QosAction::BandwidthLimit { direction: direction(ingress), max_kbps, max_burst_kbits }
        }
        pb::qos_rule::Action::DscpMark(mark) => {
            QosAction::DscpMarking(u8::try_from(mark).map_err(|_| "its DSCP mark is too large")?)
        }
        pb::qos_rule::Action::MinimumBandwidth(pb::MinimumBandwidthRule { ingress, min_kbps }) => {
            QosAction::MinimumBandwidth { direction: direction(ingress), min_kbps }
        }
    };
    Ok(QosRule { id: QosRuleId::from_uuid(uuid(&stored.id)?), action })
}

impl Record for QosPolicy {
    const TABLE: &'static str = "net-qos/";
    const ABOUT: About<QosPolicy> = About::<Self>::new("QoS policy", WrittenBy::Both, RecordLimit::Operators)
        .with_events(events("policy"))
        // It adds 0, so that its counter has an owner.
        .counted(|it| vec![(keys::qos_use(it.id), 0)])
        .with_redaction(Redaction::Included)
        .audited(AuditRank(140), |stored| super::summarize(stored.standard));
    type Stored = pb::QosPolicy;
    type Id = QosPolicyId;

    fn id(&self) -> String {
        self.id.to_string()
    }

    fn to_stored(&self) -> pb::QosPolicy {
        pb::QosPolicy {
            id: bits(self.id.as_uuid()),
            standard: standard_out(&self.standard),
            shared: self.shared,
            is_default: self.is_default,
            rules: self.rules.iter().map(rule_out).collect(),
        }
    }

    fn from_stored(stored: pb::QosPolicy) -> Result<QosPolicy, String> {
        Ok(QosPolicy {
            id: QosPolicyId::from_uuid(uuid(&stored.id)?),
            standard: standard_in(stored.standard)?,
            shared: stored.shared,
            is_default: stored.is_default,
            rules: stored.rules.into_iter().map(rule_in).collect::<Result<_, _>>()?,
        })
    }
}
