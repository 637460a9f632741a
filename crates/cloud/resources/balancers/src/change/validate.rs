//! The rules that relate the objects of a balancer to each other, and to its networks.

use std::collections::BTreeSet;

use ipnet::IpNet;
use networks::{Subnet, SubnetId};
use node_spec::balancer::{RegexShape, TLS_FILES_MAX};
use store::Reader;

use super::edit::check_count;
use crate::choice::{Algorithm, Comparison, PoolProtocol, RuleType};
use crate::error::BalancerError;
use crate::limits::{BACKEND_MEMBERS_MAX, MEMBER_SUBNETS_MAX};
use crate::tree::BalancerTree;

/// Checks that a node can serve `tree`.
pub(super) fn check(tree: &BalancerTree) -> Result<(), BalancerError> {
    let balancer = &tree.balancer;
    if balancer.pools.iter().any(|it| it.protocol == PoolProtocol::Udp && it.algorithm == Algorithm::LeastConnections) {
        let text = "LEAST_CONNECTIONS is not supported for UDP pools. Use ROUND_ROBIN, SOURCE_IP or SOURCE_IP_PORT.";
        return Err(BalancerError::Unsupported(text.to_owned()));
    }
    // The spec lacks those of pools without TLS.
    check_count("certificates, CAs and revocation lists", balancer.list_tls_files().len(), TLS_FILES_MAX)?;
    tree.validate_spec().map_err(|error| BalancerError::Invalid(format!("{error}.")))?;
    if let Some(member) = tree.all_members().find(|member| balancer.vips().any(|vip| vip.address == member.address)) {
        let text = format!("{} is a VIP of this load balancer, and cannot be its member.", member.address);
        return Err(BalancerError::Invalid(text));
    }
    let rules = balancer.policies().flat_map(|(_, policy)| &policy.rules);
    for rule in rules {
        if rule.comparison == Comparison::Regex {
            RegexShape::parse(&rule.value).map_err(|error| BalancerError::Invalid(format!("{error}.")))?;
        }
        // Octavia ignores the key of other types that need none.
        if rule.key.is_some() && matches!(rule.kind, RuleType::SslConnHasCert | RuleType::SslVerifyResult) {
            return Err(BalancerError::Invalid(format!("L7rule type {} does not use the \"key\" field.", rule.kind)));
        }
    }
    if backend_members(tree) > BACKEND_MEMBERS_MAX {
        return Err(BalancerError::Limit(format!(
            "A load balancer can have at most {BACKEND_MEMBERS_MAX} members, where a pool counts again for each \
             listener with another protocol or other member timeouts. Give those listeners the same member timeouts."
        )));
    }
    Ok(())
}

/// The members that a node holds: it copies a pool for each protocol and pair of member timeouts of its listeners.
fn backend_members(tree: &BalancerTree) -> usize {
    let mut backends = BTreeSet::new();
    for listener in &tree.balancer.listeners {
        let is_http = listener.protocol.is_http();
        let timeouts = (listener.timeouts.member_connect_ms, listener.timeouts.member_data_ms);
        backends.extend(tree.balancer.pools_of(listener).map(|pool| (pool.id, is_http, timeouts)));
    }
    backends.iter().map(|(pool, ..)| tree.members(*pool).len()).sum()
}

/// Checks the subnets that a change adds. All subnets share one routing table, so their ranges must not overlap.
pub(super) fn check_subnets(
    reader: &Reader<'_>,
    tree: &BalancerTree,
    before: Option<&BalancerTree>,
) -> Result<(), BalancerError> {
    let subnets = |tree: &BalancerTree| tree.required_subnets().into_values().flatten().collect::<BTreeSet<_>>();
    let (required, known) = (subnets(tree), before.map(subnets).unwrap_or_default());
    if required.is_subset(&known) {
        return Ok(());
    }
    check_count("subnets with members, besides those of its VIPs", required.len(), MEMBER_SUBNETS_MAX)?;
    let mut ranges: Vec<(SubnetId, IpNet)> = Vec::new();
    for id in tree.balancer.vips().map(|vip| vip.subnet).chain(required) {
        let Some((subnet, _)) = reader.shared::<Subnet>(&id)? else { continue };
        let cidr = subnet.cidr;
        if let Some((other, _)) = ranges.iter().find(|(_, other)| other.contains(&cidr) || cidr.contains(other)) {
            return Err(BalancerError::Invalid(format!(
                "The subnets {id} and {other} overlap, so one load balancer cannot use both."
            )));
        }
        ranges.push((id, cidr));
    }
    Ok(())
}
