//! HAProxy's configuration for a spec, for versions 2.6 and 3.0.
//!
//! A listener is a frontend. A pool has a backend for each combination of mode and timeouts among its listeners; their
//! servers track those of one further backend, which only runs the checks. Proxies and servers are named by their ids.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hasher};
use std::net::SocketAddr;

use ipnet::IpNet;
use node_spec::balancer::{
    Algorithm, BalancerSpec, CONNECTIONS_MAX, Comparison, L7Rule, Listener, ListenerProtocol, MemberId, Monitor,
    MonitorType, Persistence, Policy, PolicyAction, Pool, PoolId, PoolProtocol, RuleId,
};
use rustix::process::{Resource, getrlimit};

use super::acl::{self, REGEX_SCRIPT};
use super::text::{argument, log_format, word};
use crate::health::{
    CheckStates, agent_monitor, check_host, check_target, enabled_members, haproxy_monitor, is_failed,
};

/// The descriptors that a process inherits.
pub(super) const CONFIG_FD: i32 = 3;
pub(super) const STATE_FD: i32 = 4;
pub(super) const ADMIN_FD: i32 = 5;
pub(super) const FIRST_LISTENER_FD: i32 = 6;
/// The descriptors that HAProxy needs besides those of listeners, checks and connections.
const SPARE_DESCRIPTORS: usize = 256;
/// How long an old process may drain its connections.
const DRAIN_TIMEOUT: &str = "24h";
/// The most clients whose member a pool remembers.
const TABLE_SIZE: &str = "10k";
/// Consistent hashing uses 20 bits of a server's number.
const SERVER_NUMBERS: u128 = (1 << 20) - 1;

/// Appends a formatted line.
macro_rules! put {
    ($plan:expr, $($line:tt)+) => {{
        let line = format!($($line)+);
        $plan.push(&line);
    }};
}

/// The settings that HAProxy has per backend, and Octavia per listener.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Backend {
    pool: PoolId,
    is_http: bool,
    connect_ms: u32,
    data_ms: u32,
}

/// A configuration, with the facts needed to start and to query its process.
#[derive(Default)]
pub(crate) struct Plan {
    /// Empty if the balancer needs no HAProxy.
    pub(super) text: String,
    /// The addresses of the listening sockets, in the order of their descriptors.
    pub(super) sockets: Vec<SocketAddr>,
    /// The descriptor of the script for regular expressions, if a rule has one.
    pub(super) script_fd: Option<i32>,
    /// The rules by line number.
    pub(super) rule_lines: BTreeMap<usize, RuleId>,
    /// The rules that HAProxy has rejected, which it omits.
    invalid_rules: BTreeSet<RuleId>,
    /// The names of the stick tables.
    pub(super) tables: BTreeSet<String>,
    backends: Vec<Backend>,
    lines: usize,
}

/// The name of the backend that checks a pool.
pub(super) fn check_backend(pool: PoolId) -> String {
    format!("checks-{pool}")
}

fn backend_name(index: usize, pool: PoolId) -> String {
    format!("pool-{pool}-{index}")
}

fn mode(is_http: bool) -> &'static str {
    if is_http { "http" } else { "tcp" }
}

fn proxy_protocol(pool: &Pool) -> &'static str {
    match pool.protocol {
        PoolProtocol::Proxy => " send-proxy",
        PoolProtocol::ProxyV2 => " send-proxy-v2",
        PoolProtocol::Tcp | PoolProtocol::Udp | PoolProtocol::Http | PoolProtocol::Https => "",
    }
}

/// The most connections of a process that needs `other` descriptors too.
fn connections_max(other: usize) -> u64 {
    let limit = getrlimit(Resource::Nofile).maximum.unwrap_or(u64::MAX);
    (limit.saturating_sub((other + SPARE_DESCRIPTORS) as u64) / 2).clamp(1, CONNECTIONS_MAX.into())
}

/// The numbers of a pool's servers. They depend on the members' ids, so hashing and stick tables survive changes.
fn server_numbers(pool: &Pool) -> BTreeMap<MemberId, u128> {
    let (mut numbers, mut taken) = (BTreeMap::new(), BTreeSet::new());
    for member in pool.members.iter().map(|member| member.id).collect::<BTreeSet<_>>() {
        let mut number = member.as_uuid().as_u128() % SERVER_NUMBERS + 1;
        while !taken.insert(number) {
            number = number % SERVER_NUMBERS + 1;
        }
        numbers.insert(member, number);
    }
    numbers
}

fn list_regex_rules(listener: &Listener) -> impl Iterator<Item = &L7Rule> {
    listener.policies.iter().flat_map(|policy| &policy.rules).filter(|rule| rule.comparison == Comparison::Regex)
}

/// The policies that can match, in Octavia's order: by action, and then by position.
fn order_policies<'a>(spec: &BalancerSpec, listener: &'a Listener) -> Vec<&'a Policy> {
    let rank = |policy: &Policy| match policy.action {
        PolicyAction::Reject => Some(0),
        PolicyAction::RedirectToUrl(..) | PolicyAction::RedirectPrefix(..) => Some(1),
        PolicyAction::RedirectToPool(pool) => spec.pool(pool)?.is_enabled.then_some(2),
    };
    let mut policies: Vec<&Policy> = listener.policies.iter().collect();
    policies.retain(|policy| !policy.rules.is_empty() && rank(policy).is_some());
    policies.sort_by_key(|policy| rank(policy));
    policies
}

impl Plan {
    /// The configuration for a valid spec.
    pub(crate) fn of(spec: &BalancerSpec) -> Plan {
        Plan::omitting(spec, BTreeSet::new())
    }

    /// The same configuration without a rule that HAProxy has rejected.
    pub(super) fn without(&self, spec: &BalancerSpec, rule: RuleId) -> Plan {
        Plan::omitting(spec, self.invalid_rules.iter().copied().chain([rule]).collect())
    }

    /// Why it differs from its spec, if it does.
    pub(crate) fn problem(&self) -> Option<String> {
        let rule = self.invalid_rules.first()?;
        Some(format!("HAProxy cannot compile the value of L7 rule {rule}. Correct or delete the rule"))
    }

    fn omitting(spec: &BalancerSpec, invalid_rules: BTreeSet<RuleId>) -> Plan {
        let is_served = |listener: &&Listener| listener.is_enabled && listener.protocol != ListenerProtocol::Udp;
        let listeners: Vec<&Listener> = spec.listeners.iter().filter(is_served).collect();
        let checked: Vec<_> = spec.pools.iter().filter_map(|pool| Some((pool, haproxy_monitor(pool)?))).collect();
        let mut plan = Plan { invalid_rules, ..Plan::default() };
        if listeners.is_empty() && checked.is_empty() {
            return plan;
        }
        let checks: usize = checked.iter().map(|(pool, _)| pool.members.len()).sum();
        let sockets = listeners.len() * spec.vips.len();
        let connections = connections_max(sockets + checks);
        let has_regex = listeners.iter().any(|listener| list_regex_rules(listener).next().is_some());
        // After the sockets, which an agent of another release must find at the same numbers.
        plan.script_fd = has_regex.then_some(FIRST_LISTENER_FD + sockets as i32);
        plan.global(connections);
        for listener in listeners {
            plan.frontend(spec, listener, connections);
        }
        let backends = plan.backends.iter().filter_map(|backend| Some((*backend, spec.pool(backend.pool)?)));
        let backends: Vec<(Backend, &Pool)> = backends.collect();
        for (index, (backend, pool)) in backends.into_iter().enumerate() {
            plan.backend(&backend_name(index, pool.id), backend, pool);
        }
        for (pool, monitor) in checked {
            plan.checks(spec, pool, monitor);
        }
        plan
    }

    /// Identifies the configuration; `None` if it is empty. Another release may compute another digest, and reload.
    pub(super) fn digest(&self) -> Option<u64> {
        let mut hasher = DefaultHasher::new();
        hasher.write(self.text.as_bytes());
        hasher.write(REGEX_SCRIPT.as_bytes());
        (!self.text.is_empty()).then(|| hasher.finish())
    }

    /// The backends whose servers the agent checks, each with its pool.
    pub(super) fn pinged_backends<'a>(&self, spec: &'a BalancerSpec) -> Vec<(String, &'a Pool)> {
        let pools = self.backends.iter().enumerate().filter_map(|(index, it)| Some((index, spec.pool(it.pool)?)));
        let pinged = pools.filter(|(_, pool)| agent_monitor(pool).is_some());
        pinged.map(|(index, pool)| (backend_name(index, pool.id), pool)).collect()
    }

    /// A server state file, version 1, with which a new process continues from `states`.
    pub(super) fn server_states(&self, spec: &BalancerSpec, states: &CheckStates) -> String {
        let mut lines = vec!["1\n".to_owned()];
        let mut add = |backend: &str, member: MemberId, at: SocketAddr, weight: u16, state: &str, check: &str| {
            let (address, port) = (at.ip(), at.port());
            lines.push(format!(
                "0 {backend} 0 {member} {address} {state} {weight} {weight} 0 {check} 0 0 0 - {port} -\n"
            ));
        };
        for (pool, monitor) in spec.pools.iter().filter_map(|pool| Some((pool, haproxy_monitor(pool)?))) {
            for (member, state) in enabled_members(pool).filter_map(|member| Some((member, states.get(&member.id)?))) {
                // The operational and the administrative state; the check's status, result, score and flags.
                let (running, result) = if state.is_failed { ("0 0", "8 2") } else { ("2 0", "6 3") };
                let check = format!("{result} {} 6", state.score_under(monitor));
                add(&check_backend(pool.id), member.id, check_target(member), 1, running, &check);
            }
        }
        for (backend, pool) in self.pinged_backends(spec) {
            for member in enabled_members(pool).filter(|member| is_failed(states, member)) {
                // In maintenance, without a check.
                add(&backend, member.id, (member.address, member.port).into(), member.weight, "0 1", "1 0 0 0");
            }
        }
        lines.concat()
    }

    fn push(&mut self, line: &str) {
        self.text.push_str(line);
        self.text.push('\n');
        self.lines += 1;
    }

    fn global(&mut self, connections: u64) {
        self.push("global");
        self.push("  nbthread 1");
        put!(self, "  maxconn {connections}");
        put!(self, "  hard-stop-after {DRAIN_TIMEOUT}");
        self.push("  max-spread-checks 1s");
        // Its built-in HTTP client is unused, but would load all CA certificates.
        self.push("  httpclient.ssl.verify none");
        put!(self, "  stats socket fd@{ADMIN_FD} level admin");
        self.push("  stats timeout 2m");
        put!(self, "  server-state-file /proc/self/fd/{STATE_FD}");
        if let Some(number) = self.script_fd {
            put!(self, "  lua-load /proc/self/fd/{number}");
        }
        self.push("defaults");
        self.push("  load-server-state-from-file global");
        self.push("  retries 3");
        self.push("  option redispatch 1");
        // This binds no address, in either IP version, but sets SO_REUSEADDR on connections to members. Otherwise a new
        // listener could not open a port that one of them has as its source port.
        self.push("  source 0.0.0.0");
    }

    /// The name of the backend through which `listener` uses `pool`.
    fn backend_for(&mut self, spec: &BalancerSpec, listener: &Listener, pool: PoolId) -> String {
        let backend = Backend {
            pool,
            is_http: listener.protocol == ListenerProtocol::Http
                || spec.pool(pool).is_some_and(|pool| pool.protocol == PoolProtocol::Http),
            connect_ms: listener.timeouts.member_connect_ms,
            data_ms: listener.timeouts.member_data_ms,
        };
        let index = self.backends.iter().position(|known| *known == backend).unwrap_or(self.backends.len());
        if index == self.backends.len() {
            self.backends.push(backend);
        }
        backend_name(index, pool)
    }

    fn frontend(&mut self, spec: &BalancerSpec, listener: &Listener, connections: u64) {
        let is_http = listener.protocol == ListenerProtocol::Http;
        put!(self, "frontend {}", listener.id);
        put!(self, "  mode {}", mode(is_http));
        for vip in &spec.vips {
            let address = SocketAddr::new(*vip, listener.port);
            put!(self, "  bind fd@{} # {address}", FIRST_LISTENER_FD as usize + self.sockets.len());
            self.sockets.push(address);
        }
        let limit = listener.connection_limit.filter(|limit| *limit > 0).map_or(connections, u64::from);
        put!(self, "  maxconn {}", limit.min(connections));
        put!(self, "  timeout client {}", listener.timeouts.client_data_ms);
        self.push("  option contstats");
        if !listener.allowed_cidrs.is_empty() {
            // nftables drops these too, but gets its rules after the port opens.
            for range in IpNet::aggregate(&listener.allowed_cidrs) {
                put!(self, "  acl allowed src {range}");
            }
            self.push("  tcp-request connection reject if !allowed");
        }
        if listener.timeouts.tcp_inspect_ms > 0 {
            put!(self, "  tcp-request inspect-delay {}", listener.timeouts.tcp_inspect_ms);
        }
        if is_http {
            // Otherwise a reload closes idle connections, and races with their next requests.
            self.push("  option idle-close-on-response");
            self.http_rules(spec, listener);
        }
        if let Some(pool) = listener.default_pool {
            put!(self, "  default_backend {}", self.backend_for(spec, listener, pool));
        }
    }

    fn http_rules(&mut self, spec: &BalancerSpec, listener: &Listener) {
        if list_regex_rules(listener).next().is_some() {
            // Without memory for the script, no regular expression would match.
            self.push("  http-request deny deny_status 503 unless { str(),lua.begin_request -m found }");
        }
        for condition in list_regex_rules(listener).filter_map(acl::render_value_limit).collect::<BTreeSet<_>>() {
            put!(self, "  http-request deny deny_status 400 if {condition}");
        }
        // HAProxy chooses the backend after it has inserted headers, so a variable records the first match.
        let mut switches = Vec::new();
        for (index, policy) in order_policies(spec, listener).into_iter().enumerate() {
            let rules: Vec<&L7Rule> = policy.rules.iter().filter(|it| !self.invalid_rules.contains(&it.id)).collect();
            // An invalid rule must not open what it protects: it matches in a rejecting policy, and in no other.
            if rules.len() < policy.rules.len() && policy.action != PolicyAction::Reject {
                continue;
            }
            rules.iter().for_each(|rule| self.declare_acl(rule, &policy.action));
            let action = match &policy.action {
                PolicyAction::Reject => "deny".to_owned(),
                PolicyAction::RedirectToUrl(url, code) => {
                    format!("redirect code {} location {}", code.get(), log_format(url))
                }
                PolicyAction::RedirectPrefix(url, code) => {
                    format!("redirect code {} prefix {}", code.get(), log_format(url))
                }
                PolicyAction::RedirectToPool(pool) => {
                    switches.push((index, self.backend_for(spec, listener, *pool)));
                    format!("set-var(txn.policy) int({index})")
                }
            };
            let term = |rule: &L7Rule| format!(" {}{}", if rule.is_inverted { "!" } else { "" }, rule.id);
            let terms: String = rules.into_iter().map(term).collect();
            put!(self, "  http-request {action} if !{{ var(txn.policy) -m found }}{terms}");
        }
        let headers = listener.insert_headers;
        if headers.forwarded_for {
            self.push("  option forwardfor");
        }
        if headers.forwarded_port {
            put!(self, "  http-request set-header X-Forwarded-Port {}", listener.port);
        }
        if headers.forwarded_proto {
            self.push("  http-request set-header X-Forwarded-Proto http");
        }
        for (index, backend) in switches {
            put!(self, "  use_backend {backend} if {{ var(txn.policy) -m int {index} }}");
        }
    }

    /// Declares the ACL of a rule. It matches if any of its lines does.
    fn declare_acl(&mut self, rule: &L7Rule, action: &PolicyAction) {
        if rule.comparison == Comparison::Regex {
            // No condition uses it. The script compiles on demand, and an error must be found at the start.
            put!(self, "  acl syntax-{} path -m reg -- {}", rule.id, word(rule.value.as_str()));
            self.rule_lines.insert(self.lines, rule.id);
        }
        for expression in acl::render(rule, action) {
            put!(self, "  acl {} {expression}", rule.id);
            self.rule_lines.insert(self.lines, rule.id);
        }
    }

    /// Declares a stick table once, and returns its name.
    fn table(&mut self, name: String, key: &str, timeout_seconds: Option<u32>) -> String {
        if self.tables.insert(name.clone()) {
            let expiry = timeout_seconds.map(|seconds| format!(" expire {seconds}s")).unwrap_or_default();
            put!(self, "backend {name}");
            put!(self, "  stick-table type {key} size {TABLE_SIZE}{expiry}");
        }
        name
    }

    /// Declares the table that a backend's session persistence needs, and returns the backend's lines for it.
    fn persistence(&mut self, pool: &Pool, is_http: bool) -> Vec<String> {
        let timeout_seconds = match &pool.persistence {
            None => return Vec::new(),
            Some(Persistence::HttpCookie) if is_http => return vec!["  cookie SRV insert indirect nocache".to_owned()],
            Some(Persistence::AppCookie(name)) if is_http => {
                // Digests have a fixed length, and are safe in admin commands.
                let table = self.table(format!("cookies-{}", pool.id), "string len 41", None);
                let digest = format!("cook({}),sha1,hex table {table}", argument(name.as_str()));
                return vec![format!("  stick store-response res.{digest}"), format!("  stick match req.{digest}")];
            }
            Some(Persistence::HttpCookie | Persistence::AppCookie(_)) => None,
            Some(Persistence::SourceIp { timeout_seconds }) => *timeout_seconds,
        };
        vec![format!("  stick on src table {}", self.table(format!("sources-{}", pool.id), "ipv6", timeout_seconds))]
    }

    fn backend(&mut self, name: &str, backend: Backend, pool: &Pool) {
        let persistence = self.persistence(pool, backend.is_http);
        put!(self, "backend {name}");
        put!(self, "  mode {}", mode(backend.is_http));
        put!(self, "  timeout connect {}", backend.connect_ms);
        put!(self, "  timeout server {}", backend.data_ms);
        self.push("  option allbackups");
        let balance: &[&str] = match pool.algorithm {
            Algorithm::RoundRobin => &["  balance roundrobin"],
            Algorithm::LeastConnections => &["  balance leastconn"],
            Algorithm::SourceIp => &["  balance source", "  hash-type consistent"],
            Algorithm::SourceIpPort => &[
                "  tcp-request content set-var(txn.port) src_port",
                "  balance hash src,concat(:,txn.port)",
                "  hash-type consistent",
            ],
        };
        balance.iter().copied().chain(persistence.iter().map(String::as_str)).for_each(|line| self.push(line));
        let numbers = server_numbers(pool);
        let has_cookie = backend.is_http && pool.persistence == Some(Persistence::HttpCookie);
        for member in enabled_members(pool) {
            let (id, at) = (member.id, SocketAddr::new(member.address, member.port));
            let backup = if member.is_backup { " backup" } else { "" };
            let cookie = if has_cookie { format!(" cookie {id}") } else { String::new() };
            let track = haproxy_monitor(pool).map(|_| format!(" track {}/{id}", check_backend(pool.id)));
            let options = [backup, proxy_protocol(pool), &cookie, &track.unwrap_or_default()].concat();
            put!(self, "  server {id} {at} id {} weight {}{options}", numbers[&id], member.weight);
        }
    }

    fn checks(&mut self, spec: &BalancerSpec, pool: &Pool, monitor: &Monitor) {
        put!(self, "backend {}", check_backend(pool.id));
        for timeout in ["connect", "check", "server"] {
            put!(self, "  timeout {timeout} {}s", monitor.timeout_seconds.max(1));
        }
        let http = &monitor.http;
        if matches!(monitor.kind, MonitorType::Http | MonitorType::Https) {
            // The path is literal. The header is a log format, but contains no `%`.
            let host = check_host(monitor, &spec.vips).map(|host| format!(" hdr Host {}", word(&host)));
            let (path, minor, host) = (word(http.path.as_str()), u8::from(http.is_http11), host.unwrap_or_default());
            let codes = http.expected_codes.ranges().into_iter().map(|it| format!("{}-{}", it.start(), it.end()));
            self.push("  option httpchk");
            put!(self, "  http-check send meth {} uri {path} ver HTTP/1.{minor}{host}", http.method);
            put!(self, "  http-check expect status {}", codes.collect::<Vec<_>>().join(","));
        }
        let (interval, rise, fall) = (monitor.delay_seconds.max(1), monitor.max_retries, monitor.max_retries_down);
        let mut options = format!("check inter {interval}s rise {rise} fall {fall}");
        if matches!(monitor.kind, MonitorType::Https | MonitorType::TlsHello) {
            let name = http.domain_name.as_ref().map(|name| format!(" check-sni {}", word(name.as_str())));
            options = format!("{options} check-ssl verify none{}", name.unwrap_or_default());
        }
        for member in enabled_members(pool) {
            // As in Octavia, a separate address or port for checks does not expect the PROXY protocol.
            let is_separate = member.monitor_address.is_some() || member.monitor_port.is_some();
            let proxy = if is_separate { "" } else { proxy_protocol(pool) };
            put!(self, "  server {} {} {options}{proxy}", member.id, check_target(member));
        }
    }
}
