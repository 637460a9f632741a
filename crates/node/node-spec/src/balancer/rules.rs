//! The limits of a balancer, and the combinations that a node can serve.

use std::collections::BTreeSet;
use std::net::IpAddr;

use super::text::{SpecError, consists_of};
use super::{
    Algorithm, BalancerSpec, ClientAuthentication, Comparison, InsertHeaders, L7Rule, Listener, ListenerProtocol,
    ListenerTls, Member, Monitor, MonitorType, Persistence, Pool, PoolProtocol, RuleType, TlsOptions, TlsVersion,
};

/// The most VIPs of a balancer.
pub const VIPS_MAX: usize = 16;
/// The most listeners of a balancer.
pub const LISTENERS_MAX: usize = 100;
/// The most pools of a balancer.
pub const POOLS_MAX: usize = 100;
/// The most members of a balancer, in all its pools.
pub const MEMBERS_MAX: usize = 2000;
/// The most L7 policies of a balancer.
pub const POLICIES_MAX: usize = 200;
/// The most L7 rules of a balancer.
pub const RULES_MAX: usize = 400;
/// The most rules of an L7 policy, as in Octavia.
pub const POLICY_RULES_MAX: usize = 50;
/// The most allowed ranges of a listener.
pub const ALLOWED_CIDRS_MAX: usize = 256;
/// The most certificates of a listener.
pub const CERTIFICATES_MAX: usize = 100;
/// The most TLS files of a balancer. Each use of a file counts, since HAProxy loads it for each.
pub const TLS_FILES_MAX: usize = 400;
/// The most concurrent TCP connections of a balancer.
pub const CONNECTIONS_MAX: u32 = 20_000;
/// The largest weight of a member, as in Octavia.
pub const WEIGHT_MAX: u16 = 256;
/// The longest timeout or interval, in milliseconds: 24 days, as in Octavia.
pub const TIMEOUT_MAX_MS: u32 = 24 * 24 * 3600 * 1000;

macro_rules! require {
    ($condition:expr, $($message:tt)+) => {
        let is_met: bool = $condition;
        if !is_met {
            return Err(SpecError(format!($($message)+)));
        }
    };
}

impl ListenerProtocol {
    /// Whether the balancer reads the HTTP requests of such a listener.
    pub fn is_http(self) -> bool {
        matches!(self, ListenerProtocol::Http | ListenerProtocol::TerminatedHttps)
    }

    /// Whether such a listener can use such a pool. The table is Octavia's.
    pub fn accepts(self, pool: PoolProtocol) -> bool {
        let is_proxy = matches!(pool, PoolProtocol::Proxy | PoolProtocol::ProxyV2);
        match self {
            ListenerProtocol::Tcp => pool != PoolProtocol::Udp,
            ListenerProtocol::Udp => pool == PoolProtocol::Udp,
            ListenerProtocol::Http | ListenerProtocol::TerminatedHttps => is_proxy || pool == PoolProtocol::Http,
            ListenerProtocol::Https => is_proxy || matches!(pool, PoolProtocol::Https | PoolProtocol::Tcp),
        }
    }
}

impl PoolProtocol {
    /// Whether such a pool can have such a monitor. The table is Octavia's.
    pub fn accepts(self, monitor: MonitorType) -> bool {
        match monitor {
            MonitorType::Tcp | MonitorType::Http => true,
            MonitorType::Https | MonitorType::Ping | MonitorType::TlsHello => self != PoolProtocol::Udp,
            MonitorType::UdpConnect => self == PoolProtocol::Udp,
        }
    }
}

/// Refuses an address that cannot be that of a member or of its health check.
pub fn check_member_address(address: IpAddr) -> Result<(), SpecError> {
    let is_special = match address {
        IpAddr::V4(v4) => v4.is_link_local() || v4.is_broadcast() || v4.octets()[0] == 0,
        IpAddr::V6(v6) => v6.is_unicast_link_local() || v6.to_ipv4_mapped().is_some(),
    };
    require!(
        !(is_special || address.is_unspecified() || address.is_loopback() || address.is_multicast()),
        "{address} cannot be the address of a member. Use a unicast address that is not loopback or link-local"
    );
    Ok(())
}

fn are_distinct<T: Ord>(values: impl IntoIterator<Item = T>) -> bool {
    let mut seen = BTreeSet::new();
    values.into_iter().all(|value| seen.insert(value))
}

impl BalancerSpec {
    /// Checks that a node can serve it, apart from the syntax of regular expressions.
    pub fn validate(&self) -> Result<(), SpecError> {
        let members = || self.pools.iter().flat_map(|pool| &pool.members);
        let policies = || self.listeners.iter().flat_map(|listener| &listener.policies);
        for (what, count, limit) in [
            ("VIPs", self.vips.len(), VIPS_MAX),
            ("listeners", self.listeners.len(), LISTENERS_MAX),
            ("pools", self.pools.len(), POOLS_MAX),
            ("members", members().count(), MEMBERS_MAX),
            ("L7 policies", policies().count(), POLICIES_MAX),
            ("L7 rules", policies().map(|policy| policy.rules.len()).sum::<usize>(), RULES_MAX),
            ("certificates, CA bundles and CRLs", self.list_tls_file_uses().count(), TLS_FILES_MAX),
        ] {
            require!(count <= limit, "A load balancer can have at most {limit} {what}");
        }
        require!(!self.vips.is_empty() && are_distinct(&self.vips), "A load balancer needs distinct VIP addresses");
        require!(
            are_distinct(self.listeners.iter().map(|listener| listener.id))
                && are_distinct(self.pools.iter().map(|pool| pool.id))
                && are_distinct(members().map(|member| member.id))
                && are_distinct(policies().flat_map(|policy| &policy.rules).map(|rule| rule.id)),
            "The parts of a load balancer need distinct ids"
        );
        require!(
            are_distinct(self.listeners.iter().map(|it| (it.protocol == ListenerProtocol::Udp, it.port))),
            "Two listeners use the same port. Choose another port"
        );
        for listener in &self.listeners {
            listener.validate()?;
            for id in listener.pools() {
                let missing = || SpecError(format!("Pool {id} is not a pool of this load balancer"));
                let (ours, theirs) = (listener.protocol, self.pool(id).ok_or_else(missing)?.protocol);
                require!(ours.accepts(theirs), "A listener of protocol {ours} cannot use a pool of protocol {theirs}");
            }
        }
        for pool in &self.pools {
            pool.validate()?;
            let is_used = self.listeners.iter().any(|listener| listener.default_pool == Some(pool.id));
            for member in pool.members.iter().filter(|_| is_used && pool.protocol == PoolProtocol::Udp) {
                require!(
                    self.vips.iter().any(|vip| vip.is_ipv4() == member.address.is_ipv4()),
                    "Member {} of a UDP pool must have the IP version of a VIP",
                    member.address
                );
            }
        }
        Ok(())
    }
}

impl Listener {
    /// Checks its own attributes and its policies.
    pub fn validate(&self) -> Result<(), SpecError> {
        require!(self.port != 0, "The port of a listener must be between 1 and 65535");
        let timeouts = self.timeouts;
        let all =
            [timeouts.client_data_ms, timeouts.member_connect_ms, timeouts.member_data_ms, timeouts.tcp_inspect_ms];
        require!(all.iter().all(|ms| *ms <= TIMEOUT_MAX_MS), "A timeout can be at most {TIMEOUT_MAX_MS} ms");
        require!(
            self.allowed_cidrs.len() <= ALLOWED_CIDRS_MAX,
            "A listener can have at most {ALLOWED_CIDRS_MAX} allowed CIDRs"
        );
        let is_terminated = self.protocol == ListenerProtocol::TerminatedHttps;
        require!(!is_terminated || self.tls.is_some(), "A TERMINATED_HTTPS listener needs a certificate");
        require!(is_terminated || self.tls.is_none(), "Only a TERMINATED_HTTPS listener can have TLS settings");
        self.tls.iter().try_for_each(ListenerTls::validate)?;
        if !self.protocol.is_http() {
            require!(
                self.insert_headers == InsertHeaders::default(),
                "Only an HTTP or TERMINATED_HTTPS listener can insert headers"
            );
            require!(self.policies.is_empty(), "Only an HTTP or TERMINATED_HTTPS listener can have L7 policies");
        }
        for policy in &self.policies {
            require!(policy.rules.len() <= POLICY_RULES_MAX, "An L7 policy can have at most {POLICY_RULES_MAX} rules");
            policy.rules.iter().try_for_each(L7Rule::validate)?;
        }
        Ok(())
    }
}

impl ListenerTls {
    fn validate(&self) -> Result<(), SpecError> {
        require!(
            (1..=CERTIFICATES_MAX).contains(&self.certificates.len()),
            "A TERMINATED_HTTPS listener needs 1 to {CERTIFICATES_MAX} certificates"
        );
        require!(
            self.client_authentication == ClientAuthentication::None || self.client_trust.is_some(),
            "Client authentication needs a CA. Set client_ca_tls_container_ref"
        );
        self.options.validate()
    }
}

impl TlsOptions {
    /// Checks that a node can obey them.
    pub fn validate(&self) -> Result<(), SpecError> {
        let versions = &self.versions;
        require!(!versions.is_empty(), "The list of TLS versions is empty. Use TLSv1.2, TLSv1.3 or both");
        require!(!versions.contains(&TlsVersion::Ssl3), "SSLv3 is not supported. Remove it from the TLS versions");
        for omitted in TlsVersion::ALL.iter().filter(|version| !versions.contains(version)) {
            // HAProxy takes a range, and would enable the versions in a gap.
            let is_gap = versions.iter().any(|it| it < omitted) && versions.iter().any(|it| it > omitted);
            require!(!is_gap, "TLS versions must be consecutive. Add {omitted}, or remove the older versions");
        }
        require!(
            !self.list_usable_versions().is_empty(),
            "None of the ciphers belongs to one of the TLS versions. Names that start with TLS_ are for TLSv1.3 only"
        );
        require!(!self.alpn.is_empty(), "The list of ALPN protocols is empty. Use h2, http/1.1 or both");
        Ok(())
    }
}

impl RuleType {
    /// Whether such a rule has a key.
    pub fn needs_key(self) -> bool {
        matches!(self, RuleType::Header | RuleType::Cookie | RuleType::SslDnField)
    }
}

impl L7Rule {
    /// Checks that its key and its comparison suit its type.
    pub fn validate(&self) -> Result<(), SpecError> {
        let kind = self.kind;
        let needs_key = kind.needs_key();
        require!(!needs_key || self.key.is_some(), "An L7 rule of type {kind} needs a key");
        require!(needs_key || self.key.is_none(), "An L7 rule of type {kind} has no key");
        require!(
            kind != RuleType::FileType || matches!(self.comparison, Comparison::EqualTo | Comparison::Regex),
            "An L7 rule of type FILE_TYPE must compare with EQUAL_TO or REGEX"
        );
        let value = self.value.as_str();
        let is_equality = self.comparison == Comparison::EqualTo;
        match kind {
            RuleType::SslConnHasCert => {
                require!(
                    value.eq_ignore_ascii_case("true"),
                    "L7rule value is not a boolean True string. Use True, and invert the rule for the opposite"
                );
                require!(is_equality, "L7rule type {kind} only supports the EQUAL_TO compare type");
            }
            RuleType::SslVerifyResult => {
                let is_number = !value.starts_with('+') && value.parse::<u32>().is_ok();
                require!(is_number, "L7rule type {kind} needs a int value, which is >= 0");
                require!(is_equality, "L7rule type {kind} only supports the EQUAL_TO compare type");
            }
            RuleType::SslDnField => {
                let key = self.key.as_ref().map_or("", |key| key.as_str());
                let is_field = key.starts_with(|c: char| c.is_ascii_alphabetic()) && consists_of(key, usize::MAX, "-");
                require!(is_field, "Invalid L7rule distinguished name field. Use a key such as CN, O or OU");
            }
            RuleType::HostName | RuleType::Path | RuleType::FileType | RuleType::Header | RuleType::Cookie => {}
        }
        Ok(())
    }
}

impl Pool {
    /// Checks its own attributes, its members and its monitor.
    pub fn validate(&self) -> Result<(), SpecError> {
        let protocol = self.protocol;
        require!(
            protocol != PoolProtocol::Udp || self.algorithm != Algorithm::LeastConnections,
            "LEAST_CONNECTIONS is not supported for UDP pools. Use ROUND_ROBIN, SOURCE_IP or SOURCE_IP_PORT"
        );
        match &self.persistence {
            None => {}
            Some(Persistence::SourceIp { timeout_seconds }) => {
                let limit = TIMEOUT_MAX_MS / 1000;
                require!(
                    timeout_seconds.is_none_or(|seconds| (1..=limit).contains(&seconds)),
                    "A persistence timeout must be between 1 and {limit} seconds"
                );
            }
            Some(Persistence::HttpCookie | Persistence::AppCookie(_)) => {
                require!(protocol != PoolProtocol::Udp, "A UDP pool has no cookies. Use SOURCE_IP persistence");
            }
        }
        if let Some(tls) = &self.tls {
            require!(protocol != PoolProtocol::Udp, "A UDP pool cannot use TLS. Disable tls_enabled");
            tls.options.validate()?;
        }
        if let Some(monitor) = &self.monitor {
            let kind = monitor.kind;
            require!(protocol.accepts(kind), "A pool of protocol {protocol} cannot have a monitor of type {kind}");
            monitor.validate()?;
        }
        self.members.iter().try_for_each(Member::validate)
    }
}

impl Member {
    /// Checks its addresses, ports and weight.
    pub fn validate(&self) -> Result<(), SpecError> {
        require!(self.port != 0 && self.monitor_port != Some(0), "The port of a member must be between 1 and 65535");
        require!(self.weight <= WEIGHT_MAX, "The weight of a member can be at most {WEIGHT_MAX}");
        check_member_address(self.address)?;
        self.monitor_address.map_or(Ok(()), check_member_address)
    }
}

impl Monitor {
    /// Checks its numbers.
    pub fn validate(&self) -> Result<(), SpecError> {
        let limit = TIMEOUT_MAX_MS / 1000;
        require!(
            self.delay_seconds.max(self.timeout_seconds) <= limit,
            "The delay and the timeout of a health monitor can be at most {limit} seconds"
        );
        require!(
            (1..=10).contains(&self.max_retries) && (1..=10).contains(&self.max_retries_down),
            "max_retries and max_retries_down must be between 1 and 10"
        );
        Ok(())
    }
}
