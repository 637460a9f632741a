//! The conversions between a balancer's spec and its messages.

use proto::agent::v1 as message;
use proto::agent::v1::balancer_persistence::By;
use proto::agent::v1::balancer_policy::Action;

use super::{
    Algorithm, BalancerId, BalancerSpec, Comparison, CookieName, DomainName, ExpectedCodes, HttpCheck, HttpMethod,
    InsertHeaders, L7Rule, Listener, ListenerId, ListenerProtocol, ListenerTls, Member, MemberId, Monitor, MonitorType,
    Pattern, Persistence, Policy, PolicyAction, PolicyId, Pool, PoolId, PoolProtocol, PoolTls, RedirectCode,
    RedirectUrl, RuleId, RuleType, SpecError, Timeouts, Token, UrlPath,
};
use crate::message::{
    DecodeError, Result, all, bytes, decode_error, id, optional, parse, parse_all, text, texts, to_u8, to_u16,
};

impl From<SpecError> for DecodeError {
    fn from(error: SpecError) -> DecodeError {
        decode_error(error.0)
    }
}

fn unless_empty<T>(text: &str, new: fn(&str) -> Result<T, SpecError>) -> Result<Option<T>> {
    Ok(if text.is_empty() { None } else { Some(new(text)?) })
}

impl From<&BalancerSpec> for message::BalancerSpec {
    fn from(spec: &BalancerSpec) -> message::BalancerSpec {
        message::BalancerSpec {
            id: bytes(spec.id.as_uuid()),
            vips: texts(&spec.vips),
            listeners: spec.listeners.iter().map(Into::into).collect(),
            pools: spec.pools.iter().map(Into::into).collect(),
        }
    }
}

impl TryFrom<message::BalancerSpec> for BalancerSpec {
    type Error = DecodeError;
    fn try_from(spec: message::BalancerSpec) -> Result<BalancerSpec> {
        Ok(BalancerSpec {
            id: BalancerId::from_uuid(id(&spec.id)?),
            vips: parse_all(&spec.vips)?,
            listeners: all(spec.listeners)?,
            pools: all(spec.pools)?,
        })
    }
}

impl From<&Listener> for message::BalancerListener {
    fn from(listener: &Listener) -> message::BalancerListener {
        message::BalancerListener {
            id: bytes(listener.id.as_uuid()),
            is_enabled: listener.is_enabled,
            protocol: listener.protocol.number(),
            port: listener.port.into(),
            connection_limit: listener.connection_limit,
            client_data_timeout_ms: listener.timeouts.client_data_ms,
            member_connect_timeout_ms: listener.timeouts.member_connect_ms,
            member_data_timeout_ms: listener.timeouts.member_data_ms,
            tcp_inspect_timeout_ms: listener.timeouts.tcp_inspect_ms,
            allowed_cidrs: texts(&listener.allowed_cidrs),
            inserts_forwarded_for: listener.insert_headers.forwarded_for,
            inserts_forwarded_port: listener.insert_headers.forwarded_port,
            inserts_forwarded_proto: listener.insert_headers.forwarded_proto,
            default_pool: listener.default_pool.map(|pool| bytes(pool.as_uuid())).unwrap_or_default(),
            policies: listener.policies.iter().map(Into::into).collect(),
            tls: listener.tls.as_ref().map(Into::into),
        }
    }
}

impl TryFrom<message::BalancerListener> for Listener {
    type Error = DecodeError;
    fn try_from(listener: message::BalancerListener) -> Result<Listener> {
        let pool = &listener.default_pool;
        let default_pool = if pool.is_empty() { None } else { Some(PoolId::from_uuid(id(pool)?)) };
        Ok(Listener {
            id: ListenerId::from_uuid(id(&listener.id)?),
            is_enabled: listener.is_enabled,
            protocol: ListenerProtocol::from_number(listener.protocol)?,
            port: to_u16(listener.port)?,
            connection_limit: listener.connection_limit,
            timeouts: Timeouts {
                client_data_ms: listener.client_data_timeout_ms,
                member_connect_ms: listener.member_connect_timeout_ms,
                member_data_ms: listener.member_data_timeout_ms,
                tcp_inspect_ms: listener.tcp_inspect_timeout_ms,
            },
            allowed_cidrs: parse_all(&listener.allowed_cidrs)?,
            insert_headers: InsertHeaders {
                forwarded_for: listener.inserts_forwarded_for,
                forwarded_port: listener.inserts_forwarded_port,
                forwarded_proto: listener.inserts_forwarded_proto,
            },
            default_pool,
            policies: all(listener.policies)?,
            tls: listener.tls.map(ListenerTls::try_from).transpose()?,
        })
    }
}

impl From<&Pool> for message::BalancerPool {
    fn from(pool: &Pool) -> message::BalancerPool {
        message::BalancerPool {
            id: bytes(pool.id.as_uuid()),
            is_enabled: pool.is_enabled,
            // A node that would ignore `tls` must fail to decode the pool.
            protocol: if pool.tls.is_none() { pool.protocol.number() } else { 0 },
            protocol_in_tls: if pool.tls.is_some() { pool.protocol.number() } else { 0 },
            tls: pool.tls.as_ref().map(Into::into),
            algorithm: pool.algorithm.number(),
            persistence: pool.persistence.as_ref().map(Into::into),
            members: pool.members.iter().map(Into::into).collect(),
            monitor: pool.monitor.as_ref().map(Into::into),
        }
    }
}

impl TryFrom<message::BalancerPool> for Pool {
    type Error = DecodeError;
    fn try_from(pool: message::BalancerPool) -> Result<Pool> {
        Ok(Pool {
            id: PoolId::from_uuid(id(&pool.id)?),
            is_enabled: pool.is_enabled,
            protocol: PoolProtocol::from_number(if pool.tls.is_some() { pool.protocol_in_tls } else { pool.protocol })?,
            tls: pool.tls.map(PoolTls::try_from).transpose()?,
            algorithm: Algorithm::from_number(pool.algorithm)?,
            persistence: pool.persistence.map(Persistence::try_from).transpose()?,
            members: all(pool.members)?,
            monitor: pool.monitor.map(Monitor::try_from).transpose()?,
        })
    }
}

impl From<&Persistence> for message::BalancerPersistence {
    fn from(persistence: &Persistence) -> message::BalancerPersistence {
        let by = match persistence {
            Persistence::SourceIp { timeout_seconds } => By::SourceIpTimeout(timeout_seconds.unwrap_or(0)),
            Persistence::HttpCookie => By::HttpCookie(true),
            Persistence::AppCookie(name) => By::AppCookie(name.to_string()),
        };
        message::BalancerPersistence { by: Some(by) }
    }
}

impl TryFrom<message::BalancerPersistence> for Persistence {
    type Error = DecodeError;
    fn try_from(persistence: message::BalancerPersistence) -> Result<Persistence> {
        Ok(match persistence.by.ok_or_else(|| decode_error("an unknown type of session persistence"))? {
            By::SourceIpTimeout(seconds) => {
                Persistence::SourceIp { timeout_seconds: (seconds != 0).then_some(seconds) }
            }
            By::HttpCookie(_) => Persistence::HttpCookie,
            By::AppCookie(name) => Persistence::AppCookie(CookieName::new(&name)?),
        })
    }
}

impl From<&Member> for message::BalancerMember {
    fn from(member: &Member) -> message::BalancerMember {
        message::BalancerMember {
            id: bytes(member.id.as_uuid()),
            is_enabled: member.is_enabled,
            address: member.address.to_string(),
            port: member.port.into(),
            weight: member.weight.into(),
            is_backup: member.is_backup,
            monitor_address: text(member.monitor_address),
            monitor_port: member.monitor_port.map(u32::from),
        }
    }
}

impl TryFrom<message::BalancerMember> for Member {
    type Error = DecodeError;
    fn try_from(member: message::BalancerMember) -> Result<Member> {
        Ok(Member {
            id: MemberId::from_uuid(id(&member.id)?),
            is_enabled: member.is_enabled,
            address: parse(&member.address)?,
            port: to_u16(member.port)?,
            weight: to_u16(member.weight)?,
            is_backup: member.is_backup,
            monitor_address: optional(&member.monitor_address)?,
            monitor_port: member.monitor_port.map(to_u16).transpose()?,
        })
    }
}

impl From<&Monitor> for message::BalancerMonitor {
    fn from(monitor: &Monitor) -> message::BalancerMonitor {
        let http = &monitor.http;
        message::BalancerMonitor {
            kind: monitor.kind.number(),
            delay_seconds: monitor.delay_seconds,
            timeout_seconds: monitor.timeout_seconds,
            max_retries: monitor.max_retries.into(),
            max_retries_down: monitor.max_retries_down.into(),
            http: (*http != HttpCheck::default()).then(|| message::BalancerHttpCheck {
                method: http.method.number(),
                path: http.path.to_string(),
                expected_codes: http.expected_codes.to_string(),
                is_http11: http.is_http11,
                domain_name: text(http.domain_name.as_ref()),
            }),
        }
    }
}

impl TryFrom<message::BalancerMonitor> for Monitor {
    type Error = DecodeError;
    fn try_from(monitor: message::BalancerMonitor) -> Result<Monitor> {
        let http = match monitor.http {
            None => HttpCheck::default(),
            Some(http) => HttpCheck {
                method: HttpMethod::from_number(http.method)?,
                path: UrlPath::new(&http.path)?,
                expected_codes: ExpectedCodes::new(&http.expected_codes)?,
                is_http11: http.is_http11,
                domain_name: unless_empty(&http.domain_name, DomainName::new)?,
            },
        };
        Ok(Monitor {
            kind: MonitorType::from_number(monitor.kind)?,
            delay_seconds: monitor.delay_seconds,
            timeout_seconds: monitor.timeout_seconds,
            max_retries: to_u8(monitor.max_retries)?,
            max_retries_down: to_u8(monitor.max_retries_down)?,
            http,
        })
    }
}

impl From<&Policy> for message::BalancerPolicy {
    fn from(policy: &Policy) -> message::BalancerPolicy {
        let (action, code) = match &policy.action {
            PolicyAction::Reject => (Action::Reject(true), 0),
            PolicyAction::RedirectToPool(pool) => (Action::RedirectPool(bytes(pool.as_uuid())), 0),
            PolicyAction::RedirectToUrl(url, code) => (Action::RedirectUrl(url.to_string()), code.get()),
            PolicyAction::RedirectPrefix(url, code) => (Action::RedirectPrefix(url.to_string()), code.get()),
        };
        message::BalancerPolicy {
            id: bytes(policy.id.as_uuid()),
            action: Some(action),
            redirect_code: code.into(),
            rules: policy.rules.iter().map(Into::into).collect(),
        }
    }
}

impl TryFrom<message::BalancerPolicy> for Policy {
    type Error = DecodeError;
    fn try_from(policy: message::BalancerPolicy) -> Result<Policy> {
        let code = RedirectCode::new(to_u16(policy.redirect_code)?);
        let action = match policy.action.ok_or_else(|| decode_error("an unknown action of an L7 policy"))? {
            Action::Reject(_) => PolicyAction::Reject,
            Action::RedirectPool(pool) => PolicyAction::RedirectToPool(PoolId::from_uuid(id(&pool)?)),
            Action::RedirectUrl(url) => PolicyAction::RedirectToUrl(RedirectUrl::new(&url)?, code?),
            Action::RedirectPrefix(url) => PolicyAction::RedirectPrefix(RedirectUrl::new(&url)?, code?),
        };
        Ok(Policy { id: PolicyId::from_uuid(id(&policy.id)?), action, rules: all(policy.rules)? })
    }
}

impl From<&L7Rule> for message::BalancerRule {
    fn from(rule: &L7Rule) -> message::BalancerRule {
        message::BalancerRule {
            id: bytes(rule.id.as_uuid()),
            kind: rule.kind.number(),
            key: text(rule.key.as_ref()),
            comparison: rule.comparison.number(),
            value: rule.value.to_string(),
            is_inverted: rule.is_inverted,
        }
    }
}

impl TryFrom<message::BalancerRule> for L7Rule {
    type Error = DecodeError;
    fn try_from(rule: message::BalancerRule) -> Result<L7Rule> {
        Ok(L7Rule {
            id: RuleId::from_uuid(id(&rule.id)?),
            kind: RuleType::from_number(rule.kind)?,
            key: unless_empty(&rule.key, Token::new)?,
            comparison: Comparison::from_number(rule.comparison)?,
            value: Pattern::new(&rule.value)?,
            is_inverted: rule.is_inverted,
        })
    }
}
