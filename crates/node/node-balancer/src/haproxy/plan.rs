//! HAProxy's configuration for a spec, for versions 2.6 and 3.0.
//!
//! A listener is a frontend. A pool has a backend for each combination of mode and timeouts among its listeners; their
//! servers track those of one further backend, which only runs the checks. Proxies and servers are named by their ids.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hasher};
use std::net::SocketAddr;

use ipnet::IpNet;
use node_spec::balancer::{
    Algorithm, BalancerSpec, CONNECTIONS_MAX, Comparison, L7Rule, Listener, ListenerId, ListenerProtocol, MemberId,
    Monitor, MonitorType, Persistence, Policy, PolicyAction, Pool, PoolId, PoolProtocol, PoolTls, RuleId,
    TLS_FILES_MAX, TLS_REJECTION,
};
use rustix::process::{Resource, getrlimit};

use super::acl::{self, REGEX_SCRIPT};
use super::headers;
use super::text::{argument, log_format, word};
use super::tls::{self, TlsInputs};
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
    /// Whether its PROXY headers describe the TLS of the client.
    describes_tls: bool,
    connect_ms: u32,
    data_ms: u32,
}

/// A part of a spec that only HAProxy can validate completely.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Part {
    ListenerTls(ListenerId),
    PoolTls(PoolId),
    Rule(RuleId),
}

impl Part {
    pub(super) fn describe_rejection(self) -> String {
        let advice = "Check its certificates, CA, CRL and ciphers";
        match self {
            Part::ListenerTls(id) => format!("{TLS_REJECTION} of listener {id}. {advice}"),
            Part::PoolTls(id) => format!("{TLS_REJECTION} of pool {id}. {advice}"),
            Part::Rule(id) => format!("HAProxy cannot compile the value of L7 rule {id}. Correct or delete the rule"),
        }
    }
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
    pub(super) tls_inputs: TlsInputs,
    /// On how many sides a connection may have TLS: 0 to 2.
    pub(super) tls_sides: u8,
    /// The parts by line number.
    pub(super) part_lines: BTreeMap<usize, Part>,
    /// The parts that HAProxy has rejected. It omits such a rule or listener, and the members of such a pool.
    invalid_parts: BTreeSet<Part>,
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

fn uses_tls(monitor: &Monitor) -> bool {
    matches!(monitor.kind, MonitorType::Https | MonitorType::TlsHello)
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

    /// The same configuration without a part that HAProxy has rejected.
    pub(super) fn without(&self, spec: &BalancerSpec, part: Part) -> Plan {
        Plan::omitting(spec, self.invalid_parts.iter().copied().chain([part]).collect())
    }

    /// Why it differs from its spec, if it does.
    pub(crate) fn problem(&self) -> Option<String> {
        self.invalid_parts.first().map(|part| part.describe_rejection())
    }

    fn omitting(spec: &BalancerSpec, invalid_parts: BTreeSet<Part>) -> Plan {
        let is_served = |listener: &&Listener| {
            listener.is_enabled
                && listener.protocol != ListenerProtocol::Udp
                && !invalid_parts.contains(&Part::ListenerTls(listener.id))
        };
        let listeners: Vec<&Listener> = spec.listeners.iter().filter(is_served).collect();
        let pools = spec.pools.iter().filter(|pool| !invalid_parts.contains(&Part::PoolTls(pool.id)));
        let checked: Vec<_> = pools.filter_map(|pool| Some((pool, haproxy_monitor(pool)?))).collect();
        let mut plan = Plan { invalid_parts, tls_sides: tls::count_sides(spec), ..Plan::default() };
        if listeners.is_empty() && checked.is_empty() {
            return plan;
        }
        let checks: usize = checked.iter().map(|(pool, _)| pool.members.len()).sum();
        let sockets = listeners.len() * spec.vips.len();
        let tls_files = if plan.tls_sides > 0 { TLS_FILES_MAX + listeners.len() } else { 0 };
        let connections = connections_max(sockets + checks + tls_files);
        let has_regex = listeners.iter().any(|listener| list_regex_rules(listener).next().is_some());
        // After the sockets, which an agent of another release must find at the same numbers.
        plan.script_fd = has_regex.then_some(FIRST_LISTENER_FD + sockets as i32);
        plan.tls_inputs = TlsInputs::new(FIRST_LISTENER_FD + sockets as i32 + 1);
        plan.global(spec, connections);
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

    /// Identifies the configuration apart from the listeners' certificates; `None` if it is empty. Another release may
    /// compute another digest, and reload.
    pub(super) fn digest(&self) -> Option<u64> {
        let mut hasher = DefaultHasher::new();
        hasher.write(self.text.as_bytes());
        hasher.write(REGEX_SCRIPT.as_bytes());
        self.tls_inputs.hash_others(&mut hasher);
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

    fn global(&mut self, spec: &BalancerSpec, connections: u64) {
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
        tls::render_global(spec).into_iter().for_each(|line| self.push(line));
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
        let protocol = spec.pool(pool).map(|pool| pool.protocol);
        let backend = Backend {
            pool,
            is_http: listener.protocol.is_http() || protocol == Some(PoolProtocol::Http),
            describes_tls: listener.tls.is_some() && protocol == Some(PoolProtocol::ProxyV2),
            connect_ms: listener.timeouts.member_connect_ms,
            data_ms: listener.timeouts.member_data_ms,
        };
        let index = self.backends.iter().position(|known| *known == backend).unwrap_or(self.backends.len());
        if index == self.backends.len() {
            self.backends.push(backend);
        }
        backend_name(index, pool)
    }

    fn bind(&mut self, spec: &BalancerSpec, listener: &Listener) {
        let mut sockets = Vec::new();
        let mut addresses = Vec::new();
        for vip in &spec.vips {
            let address = SocketAddr::new(*vip, listener.port);
            sockets.push(format!("fd@{}", FIRST_LISTENER_FD as usize + self.sockets.len()));
            addresses.push(address.to_string());
            self.sockets.push(address);
        }
        let options = listener.tls.as_ref().map(|tls| self.tls_inputs.render_bind(tls)).unwrap_or_default();
        // One line, since HAProxy loads the certificates for each. The comment makes the digest depend on the addresses.
        put!(self, "  bind {}{options} # {}", sockets.join(","), addresses.join(" "));
        if listener.tls.is_some() {
            self.part_lines.insert(self.lines, Part::ListenerTls(listener.id));
        }
    }

    fn frontend(&mut self, spec: &BalancerSpec, listener: &Listener, connections: u64) {
        let is_http = listener.protocol.is_http();
        put!(self, "frontend {}", listener.id);
        put!(self, "  mode {}", mode(is_http));
        self.bind(spec, listener);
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
        headers::render_removals(spec, listener).iter().for_each(|line| self.push(line));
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
            let rules: Vec<&L7Rule> =
                policy.rules.iter().filter(|it| !self.invalid_parts.contains(&Part::Rule(it.id))).collect();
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
        headers::render_insertions(listener).iter().for_each(|line| self.push(line));
        for (index, backend) in switches {
            put!(self, "  use_backend {backend} if {{ var(txn.policy) -m int {index} }}");
        }
    }

    /// Declares the ACL of a rule. It matches if any of its lines does.
    fn declare_acl(&mut self, rule: &L7Rule, action: &PolicyAction) {
        if rule.comparison == Comparison::Regex {
            // No condition uses it. The script compiles on demand, and an error must be found at the start.
            put!(self, "  acl syntax-{} path -m reg -- {}", rule.id, word(rule.value.as_str()));
            self.part_lines.insert(self.lines, Part::Rule(rule.id));
        }
        for expression in acl::render(rule, action) {
            put!(self, "  acl {} {expression}", rule.id);
            self.part_lines.insert(self.lines, Part::Rule(rule.id));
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
        if self.invalid_parts.contains(&Part::PoolTls(pool.id)) {
            return;
        }
        let tls = pool.tls.as_ref().map(|tls| self.tls_inputs.render_server(tls, backend.is_http)).unwrap_or_default();
        let proxy = if backend.describes_tls { " send-proxy-v2-ssl-cn" } else { proxy_protocol(pool) };
        let numbers = server_numbers(pool);
        let has_cookie = backend.is_http && pool.persistence == Some(Persistence::HttpCookie);
        for member in enabled_members(pool) {
            let (id, at) = (member.id, SocketAddr::new(member.address, member.port));
            let backup = if member.is_backup { " backup" } else { "" };
            let cookie = if has_cookie { format!(" cookie {id}") } else { String::new() };
            let track = haproxy_monitor(pool).map(|_| format!(" track {}/{id}", check_backend(pool.id)));
            let options = [backup, proxy, &cookie, &track.unwrap_or_default(), &tls].concat();
            self.push_server(pool, &format!("{id} {at} id {} weight {}{options}", numbers[&id], member.weight));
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
        let options = format!("check inter {interval}s rise {rise} fall {fall}");
        let at_own_port = self.render_check_tls(pool.tls.as_ref(), monitor) + proxy_protocol(pool);
        // As in Octavia, a separate address or port for checks expects no PROXY protocol, and TLS only by the monitor's type.
        let unverified = pool.tls.clone().filter(|_| uses_tls(monitor)).map(|tls| PoolTls { trust: None, ..tls });
        let at_separate_port = self.render_check_tls(unverified.as_ref(), monitor);
        for member in enabled_members(pool) {
            let is_separate = member.monitor_address.is_some() || member.monitor_port.is_some();
            let transport = if is_separate { &at_separate_port } else { &at_own_port };
            self.push_server(pool, &format!("{} {} {options}{transport}", member.id, check_target(member)));
        }
    }

    fn render_check_tls(&mut self, tls: Option<&PoolTls>, monitor: &Monitor) -> String {
        let options = match tls {
            Some(tls) => self.tls_inputs.render_check(tls),
            None if uses_tls(monitor) => " check-ssl verify none".to_owned(),
            None => return String::new(),
        };
        let name = monitor.http.domain_name.as_ref().map(|name| format!(" check-sni {}", word(name.as_str())));
        [options, name.unwrap_or_default()].concat()
    }

    fn push_server(&mut self, pool: &Pool, words: &str) {
        put!(self, "  server {words}");
        if pool.tls.is_some() {
            self.part_lines.insert(self.lines, Part::PoolTls(pool.id));
        }
    }
}
