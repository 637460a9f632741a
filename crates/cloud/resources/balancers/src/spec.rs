//! The desired state of a balancer's node, derived from the records.

use std::collections::BTreeSet;

use node_spec::balancer::{
    self as node, BalancerSpec, Ciphers, ClientHeader, CookieName, DomainName, ExpectedCodes, Pattern, RedirectCode,
    RedirectUrl, SpecError, Token, UrlPath,
};

use crate::choice::{HttpVersion, ListenerProtocol, PersistenceType};
use crate::model::{Action, Common, HttpCheck, L7Policy, L7Rule, Listener, Member, Monitor, Persistence, Pool};
use crate::tls::TlsSettings;
use crate::tree::BalancerTree;

/// The names of the headers that a listener can insert.
pub(crate) const INSERTED_HEADERS: [&str; 3] = ["X-Forwarded-For", "X-Forwarded-Port", "X-Forwarded-Proto"];

/// The objects that a spec contains.
#[derive(Clone, Copy)]
enum Selection {
    /// Without disabled monitors, policies and rules.
    Enabled,
    All,
}

impl Selection {
    fn includes(self, object: &Common) -> bool {
        match self {
            Selection::Enabled => object.admin_state_up,
            Selection::All => true,
        }
    }
}

impl BalancerTree {
    /// The configuration for its node. It fails only for records that [`crate::decide`] has not validated.
    pub fn spec(&self) -> Result<BalancerSpec, SpecError> {
        self.spec_of(Selection::Enabled)
    }

    /// Checks that a node could serve it, also with all its objects enabled.
    pub(crate) fn validate_spec(&self) -> Result<(), SpecError> {
        self.spec_of(Selection::All)?.validate()
    }

    fn spec_of(&self, selection: Selection) -> Result<BalancerSpec, SpecError> {
        let (balancer, is_up) = (&self.balancer, self.balancer.common.admin_state_up);
        let listeners = balancer.listeners.iter().map(|it| listener_spec(it, is_up, selection));
        let pools = balancer.pools.iter().map(|it| pool_spec(it, self.members(it.id), is_up, selection));
        Ok(BalancerSpec {
            id: balancer.id,
            vips: balancer.vips().map(|vip| vip.address).collect(),
            listeners: listeners.collect::<Result<_, _>>()?,
            pools: pools.collect::<Result<_, _>>()?,
        })
    }
}

fn listener_spec(listener: &Listener, is_up: bool, selection: Selection) -> Result<node::Listener, SpecError> {
    let [forwarded_for, forwarded_port, forwarded_proto] = INSERTED_HEADERS.map(|name| inserts_header(listener, name));
    let policies = listener.policies.iter().filter(|policy| selection.includes(&policy.common));
    Ok(node::Listener {
        id: listener.id,
        is_enabled: is_up && listener.common.admin_state_up,
        protocol: listener.protocol,
        port: listener.port,
        connection_limit: listener.connection_limit,
        timeouts: listener.timeouts,
        allowed_cidrs: listener.allowed_cidrs.clone(),
        insert_headers: node::InsertHeaders { forwarded_for, forwarded_port, forwarded_proto },
        default_pool: listener.default_pool,
        tls: (listener.protocol == ListenerProtocol::TerminatedHttps)
            .then(|| build_listener_tls(listener))
            .transpose()?,
        policies: policies.map(|policy| policy_spec(policy, selection)).collect::<Result<_, _>>()?,
    })
}

fn inserts_header(listener: &Listener, name: &str) -> bool {
    listener.insert_headers.get(name).is_some_and(|value| value.eq_ignore_ascii_case("true"))
}

fn build_listener_tls(listener: &Listener) -> Result<node::ListenerTls, SpecError> {
    let tls = &listener.tls;
    let certificates = tls.settings.certificate.iter().chain(&tls.sni).map(|reference| reference.file);
    // Clients often repeat the default certificate in the SNI list.
    let mut seen = BTreeSet::new();
    Ok(node::ListenerTls {
        certificates: certificates.filter(|file| seen.insert(*file)).collect(),
        options: build_options(&tls.settings)?,
        client_authentication: tls.client_authentication,
        client_trust: build_trust(&tls.settings),
        client_headers: ClientHeader::ALL.iter().copied().filter(|it| inserts_header(listener, it.name())).collect(),
        hsts: tls.hsts,
    })
}

fn build_pool_tls(settings: &TlsSettings) -> Result<node::PoolTls, SpecError> {
    let certificate = settings.certificate.as_ref().map(|reference| reference.file);
    Ok(node::PoolTls { certificate, trust: build_trust(settings), options: build_options(settings)? })
}

fn build_trust(settings: &TlsSettings) -> Option<node::Trust> {
    let revocations = settings.revocations.as_ref().map(|reference| reference.file);
    Some(node::Trust { authorities: settings.authorities.as_ref()?.file, revocations })
}

fn build_options(settings: &TlsSettings) -> Result<node::TlsOptions, SpecError> {
    let ciphers = settings.ciphers.as_deref().map(Ciphers::new).transpose()?.unwrap_or_default();
    Ok(node::TlsOptions { versions: settings.versions.clone(), ciphers, alpn: settings.alpn.clone() })
}

fn policy_spec(policy: &L7Policy, selection: Selection) -> Result<node::Policy, SpecError> {
    let action = match &policy.action {
        Action::Reject => node::PolicyAction::Reject,
        Action::Pool(pool) => node::PolicyAction::RedirectToPool(*pool),
        Action::Url(to) => {
            node::PolicyAction::RedirectToUrl(RedirectUrl::new(&to.location)?, RedirectCode::new(to.code)?)
        }
        Action::Prefix(to) => {
            node::PolicyAction::RedirectPrefix(RedirectUrl::new(&to.location)?, RedirectCode::new(to.code)?)
        }
    };
    let rules = policy.rules.iter().filter(|rule| selection.includes(&rule.common));
    Ok(node::Policy { id: policy.id, action, rules: rules.map(rule_spec).collect::<Result<_, _>>()? })
}

fn rule_spec(rule: &L7Rule) -> Result<node::L7Rule, SpecError> {
    // As in Octavia, a rule retains its key while its type needs none.
    let key = rule.key.as_deref().map(Token::new).transpose()?;
    Ok(node::L7Rule {
        id: rule.id,
        kind: rule.kind,
        key: key.filter(|_| rule.kind.needs_key()),
        comparison: rule.comparison,
        value: Pattern::new(&rule.value)?,
        is_inverted: rule.invert,
    })
}

fn pool_spec(pool: &Pool, members: &[Member], is_up: bool, selection: Selection) -> Result<node::Pool, SpecError> {
    let monitor = pool.monitor.as_ref().filter(|monitor| selection.includes(&monitor.common));
    Ok(node::Pool {
        id: pool.id,
        is_enabled: is_up && pool.common.admin_state_up,
        protocol: pool.protocol,
        algorithm: pool.algorithm,
        persistence: pool.persistence.as_ref().map(persistence_spec).transpose()?,
        members: members.iter().map(member_spec).collect(),
        monitor: monitor.map(monitor_spec).transpose()?,
        tls: pool.tls.is_enabled.then(|| build_pool_tls(&pool.tls.settings)).transpose()?,
    })
}

fn persistence_spec(persistence: &Persistence) -> Result<node::Persistence, SpecError> {
    Ok(match persistence.kind {
        PersistenceType::SourceIp => node::Persistence::SourceIp { timeout_seconds: persistence.timeout },
        PersistenceType::HttpCookie => node::Persistence::HttpCookie,
        PersistenceType::AppCookie => {
            node::Persistence::AppCookie(CookieName::new(persistence.cookie_name.as_deref().unwrap_or_default())?)
        }
    })
}

fn member_spec(member: &Member) -> node::Member {
    node::Member {
        id: member.id,
        is_enabled: member.common.admin_state_up,
        address: member.address,
        port: member.port,
        weight: member.weight,
        is_backup: member.backup,
        monitor_address: member.monitor_address,
        monitor_port: member.monitor_port,
    }
}

fn monitor_spec(monitor: &Monitor) -> Result<node::Monitor, SpecError> {
    Ok(node::Monitor {
        kind: monitor.kind,
        delay_seconds: monitor.delay,
        timeout_seconds: monitor.timeout,
        max_retries: u8::try_from(monitor.max_retries).unwrap_or(u8::MAX),
        max_retries_down: u8::try_from(monitor.max_retries_down).unwrap_or(u8::MAX),
        http: monitor.http.as_ref().map(http_spec).transpose()?.unwrap_or_default(),
    })
}

fn http_spec(http: &HttpCheck) -> Result<node::HttpCheck, SpecError> {
    Ok(node::HttpCheck {
        method: http.method,
        path: UrlPath::new(&http.url_path)?,
        expected_codes: ExpectedCodes::new(&http.expected_codes)?,
        is_http11: http.version == Some(HttpVersion::Http11),
        domain_name: http.domain_name.as_deref().map(DomainName::new).transpose()?,
    })
}
