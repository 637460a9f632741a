//! The stored form of listeners, L7 policies and L7 rules.

use node_spec::balancer::Timeouts;
use proto::balancer::state::v1 as pb;

use super::fields::{bytes, choice, common_in, common_out, each, parsed, pool_id_in, pool_id_out, short, uuid};
use super::tls;
use crate::choice::ActionType;
use crate::id::{ListenerId, PolicyId, RuleId};
use crate::model::{Action, L7Policy, L7Rule, Listener, Redirect};

pub(super) fn listener_out(listener: &Listener) -> pb::Listener {
    pb::Listener {
        id: bytes(listener.id.as_uuid()),
        common: Some(common_out(&listener.common)),
        protocol: listener.protocol.to_string(),
        port: listener.port.into(),
        connection_limit: listener.connection_limit,
        default_pool: pool_id_out(listener.default_pool),
        insert_headers: listener.insert_headers.clone(),
        client_data_ms: listener.timeouts.client_data_ms,
        member_connect_ms: listener.timeouts.member_connect_ms,
        member_data_ms: listener.timeouts.member_data_ms,
        tcp_inspect_ms: listener.timeouts.tcp_inspect_ms,
        allowed_cidrs: listener.allowed_cidrs.iter().map(ToString::to_string).collect(),
        policies: listener.policies.iter().map(policy_out).collect(),
        tls: tls::encode_listener(&listener.tls),
    }
}

pub(super) fn listener_in(stored: pb::Listener) -> Result<Listener, String> {
    Ok(Listener {
        id: ListenerId::from_uuid(uuid(&stored.id)?),
        common: common_in(stored.common)?,
        protocol: choice(&stored.protocol)?,
        port: short(stored.port)?,
        connection_limit: stored.connection_limit,
        default_pool: pool_id_in(&stored.default_pool)?,
        insert_headers: stored.insert_headers,
        timeouts: Timeouts {
            client_data_ms: stored.client_data_ms,
            member_connect_ms: stored.member_connect_ms,
            member_data_ms: stored.member_data_ms,
            tcp_inspect_ms: stored.tcp_inspect_ms,
        },
        allowed_cidrs: each(stored.allowed_cidrs, |cidr| parsed(&cidr))?,
        policies: each(stored.policies, policy_in)?,
        tls: stored.tls.map(tls::decode_listener).transpose()?.unwrap_or_default(),
    })
}

fn policy_out(policy: &L7Policy) -> pb::L7Policy {
    let redirect = policy.action.redirect();
    pb::L7Policy {
        id: bytes(policy.id.as_uuid()),
        common: Some(common_out(&policy.common)),
        action: policy.action.kind().to_string(),
        redirect_pool: pool_id_out(policy.action.pool()),
        redirect_location: redirect.map(|redirect| redirect.location.clone()).unwrap_or_default(),
        redirect_code: redirect.map_or(0, |redirect| redirect.code.into()),
        rules: policy.rules.iter().map(rule_out).collect(),
    }
}

fn policy_in(stored: pb::L7Policy) -> Result<L7Policy, String> {
    let redirect = Redirect { location: stored.redirect_location, code: short(stored.redirect_code)? };
    let action = match choice::<ActionType>(&stored.action)? {
        ActionType::Reject => Action::Reject,
        ActionType::RedirectToPool => Action::Pool(pool_id_in(&stored.redirect_pool)?.ok_or("a policy has no pool")?),
        ActionType::RedirectToUrl => Action::Url(redirect),
        ActionType::RedirectPrefix => Action::Prefix(redirect),
    };
    Ok(L7Policy {
        id: PolicyId::from_uuid(uuid(&stored.id)?),
        common: common_in(stored.common)?,
        action,
        rules: each(stored.rules, rule_in)?,
    })
}

fn rule_out(rule: &L7Rule) -> pb::L7Rule {
    pb::L7Rule {
        id: bytes(rule.id.as_uuid()),
        common: Some(common_out(&rule.common)),
        kind: rule.kind.to_string(),
        comparison: rule.comparison.to_string(),
        key: rule.key.clone(),
        value: rule.value.clone(),
        invert: rule.invert,
    }
}

fn rule_in(stored: pb::L7Rule) -> Result<L7Rule, String> {
    Ok(L7Rule {
        id: RuleId::from_uuid(uuid(&stored.id)?),
        common: common_in(stored.common)?,
        kind: choice(&stored.kind)?,
        comparison: choice(&stored.comparison)?,
        key: stored.key,
        value: stored.value,
        invert: stored.invert,
    })
}
