//! A load balancer as its node serves it: listeners, pools, members, health monitors and L7 policies.
//!
//! Tenants' text has types with validating constructors (`text`). [`BalancerSpec::validate`] checks the numbers, the
//! limits and the references (`rules`); the control plane calls it before a commit, and the node before it applies a
//! spec. Disabled monitors, policies and rules are omitted from a spec. A disabled balancer has only disabled listeners.

mod ciphers;
mod names;
mod regex;
mod rules;
mod status;
#[cfg(test)]
mod tests;
mod text;
mod tls;
mod tls_wire;
mod wire;

use std::collections::BTreeSet;
use std::net::IpAddr;

use ipnet::IpNet;

pub use ciphers::Ciphers;
pub use names::{
    Algorithm, AlpnProtocol, ClientAuthentication, ClientHeader, Comparison, HttpMethod, ListenerProtocol, MonitorType,
    PoolProtocol, RuleType, TlsVersion,
};
pub use regex::RegexShape;
pub use rules::{
    ALLOWED_CIDRS_MAX, CERTIFICATES_MAX, CONNECTIONS_MAX, LISTENERS_MAX, MEMBERS_MAX, POLICIES_MAX, POLICY_RULES_MAX,
    POOLS_MAX, RULES_MAX, TIMEOUT_MAX_MS, TLS_FILES_MAX, VIPS_MAX, WEIGHT_MAX, check_member_address,
};
pub use status::{BalancerHealth, BalancerStats, ListenerStats};
pub use text::{CookieName, DomainName, ExpectedCodes, Pattern, RedirectCode, RedirectUrl, SpecError, Token, UrlPath};
pub use tls::{Hsts, ListenerTls, PoolTls, TlsFile, TlsOptions, Trust};

pub use crate::ids::{BalancerId, ListenerId, MemberId, PolicyId, PoolId, RuleId, TlsFileId};

/// Begins the part of a node's refusal that tenants may see.
pub const TLS_REJECTION: &str = "HAProxy rejects the TLS settings";

/// The whole configuration of a load balancer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BalancerSpec {
    /// The balancer.
    pub id: BalancerId,
    /// The addresses on which every listener accepts traffic.
    pub vips: Vec<IpAddr>,
    /// Its listeners.
    pub listeners: Vec<Listener>,
    /// Its pools. The members of a pool without a listener are monitored too.
    pub pools: Vec<Pool>,
}

impl BalancerSpec {
    /// The pool with this id.
    pub fn pool(&self, id: PoolId) -> Option<&Pool> {
        self.pools.iter().find(|pool| pool.id == id)
    }

    /// The files that a node needs with it.
    pub fn list_tls_files(&self) -> BTreeSet<TlsFileId> {
        self.list_tls_file_uses().collect()
    }

    /// The same, with a file repeated for each use.
    fn list_tls_file_uses(&self) -> impl Iterator<Item = TlsFileId> {
        let listeners = self.listeners.iter().filter_map(|listener| listener.tls.as_ref());
        let pools = self.pools.iter().filter_map(|pool| pool.tls.as_ref());
        listeners.flat_map(ListenerTls::list_files).chain(pools.flat_map(PoolTls::list_files))
    }
}

/// A port on the VIPs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listener {
    /// The listener.
    pub id: ListenerId,
    /// A disabled listener has a closed port, and retains its statistics.
    pub is_enabled: bool,
    /// The protocol of its clients.
    pub protocol: ListenerProtocol,
    /// The TCP or UDP port.
    pub port: u16,
    /// The most concurrent connections or UDP flows; `None` and 0: no limit of its own.
    pub connection_limit: Option<u32>,
    /// Its timeouts; not for UDP.
    pub timeouts: Timeouts,
    /// The sources that may connect; empty: all.
    pub allowed_cidrs: Vec<IpNet>,
    /// The headers that it adds to HTTP requests.
    pub insert_headers: InsertHeaders,
    /// The pool for traffic that no policy matches.
    pub default_pool: Option<PoolId>,
    /// The L7 policies of an HTTP listener, by position. Rejections precede redirects, which precede pools.
    pub policies: Vec<Policy>,
    /// Present exactly with [`ListenerProtocol::TerminatedHttps`].
    pub tls: Option<ListenerTls>,
}

impl Listener {
    /// An enabled listener with Octavia's defaults.
    pub fn new(id: ListenerId, protocol: ListenerProtocol, port: u16, default_pool: Option<PoolId>) -> Listener {
        Listener {
            id,
            is_enabled: true,
            protocol,
            port,
            connection_limit: None,
            timeouts: Timeouts::default(),
            allowed_cidrs: Vec::new(),
            insert_headers: InsertHeaders::default(),
            default_pool,
            policies: Vec::new(),
            tls: None,
        }
    }

    /// The default pool and the pools of its policies, possibly repeated.
    pub fn pools(&self) -> impl Iterator<Item = PoolId> {
        let redirected = self.policies.iter().filter_map(|policy| match policy.action {
            PolicyAction::RedirectToPool(pool) => Some(pool),
            PolicyAction::Reject | PolicyAction::RedirectToUrl(..) | PolicyAction::RedirectPrefix(..) => None,
        });
        self.default_pool.into_iter().chain(redirected)
    }
}

/// The timeouts of a listener, in milliseconds; 0: none.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Timeouts {
    /// Inactivity of a client.
    pub client_data_ms: u32,
    /// Connecting to a member.
    pub member_connect_ms: u32,
    /// Inactivity of a member.
    pub member_data_ms: u32,
    /// Waiting for content to inspect.
    pub tcp_inspect_ms: u32,
}

impl Default for Timeouts {
    fn default() -> Timeouts {
        Timeouts { client_data_ms: 50_000, member_connect_ms: 5_000, member_data_ms: 50_000, tcp_inspect_ms: 0 }
    }
}

/// The headers that an HTTP listener adds to requests.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct InsertHeaders {
    /// `X-Forwarded-For`.
    pub forwarded_for: bool,
    /// `X-Forwarded-Port`.
    pub forwarded_port: bool,
    /// `X-Forwarded-Proto`.
    pub forwarded_proto: bool,
}

/// Members that serve the same content.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Pool {
    /// The pool.
    pub id: PoolId,
    /// A disabled pool gets no traffic and no checks.
    pub is_enabled: bool,
    /// The protocol of its members.
    pub protocol: PoolProtocol,
    /// How it chooses a member.
    pub algorithm: Algorithm,
    /// Session persistence.
    pub persistence: Option<Persistence>,
    /// Its members.
    pub members: Vec<Member>,
    /// The health check of its members.
    pub monitor: Option<Monitor>,
    /// The TLS to its members; `None`: it sends them the traffic as it is.
    pub tls: Option<PoolTls>,
}

impl Pool {
    /// An enabled round-robin pool without persistence and monitor.
    pub fn new(id: PoolId, protocol: PoolProtocol, members: Vec<Member>) -> Pool {
        let algorithm = Algorithm::RoundRobin;
        Pool { id, is_enabled: true, protocol, algorithm, persistence: None, members, monitor: None, tls: None }
    }
}

/// Sends a client to the member that it used before. Traffic that is not handled as HTTP has no cookies, and is
/// recognized by its source address instead.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Persistence {
    /// By source address.
    SourceIp {
        /// For how long an idle client is remembered; `None`: 360 s for UDP, otherwise until the table is full.
        timeout_seconds: Option<u32>,
    },
    /// By a cookie that the balancer inserts.
    HttpCookie,
    /// By the application's cookie of this name.
    AppCookie(CookieName),
}

/// A backend.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    /// The member.
    pub id: MemberId,
    /// A disabled member gets no new connections and no checks.
    pub is_enabled: bool,
    /// Its address.
    pub address: IpAddr,
    /// Its port.
    pub port: u16,
    /// Its share of new connections, up to [`WEIGHT_MAX`]; with 0 it drains.
    pub weight: u16,
    /// A backup member is used only while no other member is available.
    pub is_backup: bool,
    /// The address for health checks, instead of `address`.
    pub monitor_address: Option<IpAddr>,
    /// The port for health checks, instead of `port`.
    pub monitor_port: Option<u16>,
}

impl Member {
    /// An enabled member of weight 1.
    pub fn new(id: MemberId, address: IpAddr, port: u16) -> Member {
        let (monitor_address, monitor_port) = (None, None);
        Member { id, is_enabled: true, address, port, weight: 1, is_backup: false, monitor_address, monitor_port }
    }
}

/// The health check of a pool's members. A new member counts as healthy until a check fails.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Monitor {
    /// The type of check.
    pub kind: MonitorType,
    /// The interval of checks; 0 counts as 1.
    pub delay_seconds: u32,
    /// The deadline of a check; 0 counts as 1.
    pub timeout_seconds: u32,
    /// The consecutive successes that make a failed member healthy: 1 to 10.
    pub max_retries: u8,
    /// The consecutive failures that make a member failed: 1 to 10.
    pub max_retries_down: u8,
    /// Used by the types HTTP and HTTPS.
    pub http: HttpCheck,
}

/// The request of an HTTP or HTTPS check, and its expected response. The default is Octavia's.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HttpCheck {
    /// The method.
    pub method: HttpMethod,
    /// The path, with an optional query.
    pub path: UrlPath,
    /// The statuses of a healthy member.
    pub expected_codes: ExpectedCodes,
    /// HTTP/1.1 instead of HTTP/1.0.
    pub is_http11: bool,
    /// The `Host` header.
    pub domain_name: Option<DomainName>,
}

impl Default for HttpCheck {
    fn default() -> HttpCheck {
        HttpCheck {
            method: HttpMethod::Get,
            path: UrlPath::default(),
            expected_codes: ExpectedCodes::default(),
            is_http11: false,
            domain_name: None,
        }
    }
}

/// An L7 policy: an action for the requests that match all of its rules. Without rules it matches none.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Policy {
    /// The policy.
    pub id: PolicyId,
    /// Its action.
    pub action: PolicyAction,
    /// Its rules.
    pub rules: Vec<L7Rule>,
}

/// The action of an L7 policy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PolicyAction {
    /// Respond with 403.
    Reject,
    /// Forward to this pool.
    RedirectToPool(PoolId),
    /// Redirect to this URL.
    RedirectToUrl(RedirectUrl, RedirectCode),
    /// Redirect to this prefix, followed by the request's path and query.
    RedirectPrefix(RedirectUrl, RedirectCode),
}

/// A condition on an HTTP request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct L7Rule {
    /// The rule.
    pub id: RuleId,
    /// The part of the request that it examines.
    pub kind: RuleType,
    /// The name of the header, the cookie or the subject's field; `None` for the other types.
    pub key: Option<Token>,
    /// The comparison with `value`.
    pub comparison: Comparison,
    /// The text or regular expression (PCRE).
    pub value: Pattern,
    /// Whether the result is negated.
    pub is_inverted: bool,
}
