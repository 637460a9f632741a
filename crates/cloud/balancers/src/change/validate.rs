//! The rules that relate the objects of a balancer to each other, and to its networks.

use std::collections::BTreeSet;

use ipnet::IpNet;
use networks::{Subnet, SubnetId};
use store::Reader;

use super::edit::check_count;
use crate::choice::{Algorithm, Comparison, PoolProtocol};
use crate::error::BalancerError;
use crate::limits::MEMBER_SUBNETS_MAX;
use crate::tree::BalancerTree;

/// Checks that a node can serve `tree`.
pub(super) fn check(tree: &BalancerTree) -> Result<(), BalancerError> {
    let balancer = &tree.balancer;
    if balancer.pools.iter().any(|it| it.protocol == PoolProtocol::Udp && it.algorithm == Algorithm::LeastConnections) {
        let text = "LEAST_CONNECTIONS is not supported for UDP pools. Use ROUND_ROBIN, SOURCE_IP or SOURCE_IP_PORT.";
        return Err(BalancerError::Unsupported(text.to_owned()));
    }
    tree.validate_spec().map_err(|error| BalancerError::Invalid(format!("{error}.")))?;
    if let Some(member) = tree.all_members().find(|member| balancer.vips().any(|vip| vip.address == member.address)) {
        let text = format!("{} is a VIP of this load balancer, and cannot be its member.", member.address);
        return Err(BalancerError::Invalid(text));
    }
    let mut rules = balancer.policies().flat_map(|(_, policy)| &policy.rules);
    if rules.any(|rule| rule.comparison == Comparison::Regex && is_malformed_regex(&rule.value)) {
        let text = "The regular expression of an L7 rule is invalid. Check its brackets, escapes and quantifiers.";
        return Err(BalancerError::invalid(text));
    }
    Ok(())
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

/// Finds the usual mistakes in a PCRE pattern, which would otherwise put the balancer into `ERROR`. Its node checks the
/// whole syntax.
fn is_malformed_regex(pattern: &str) -> bool {
    // Quoted text and comments may contain anything.
    if pattern.contains("\\Q") || pattern.contains("\\c") || pattern.contains('#') {
        return false;
    }
    let (mut depth, mut in_class) = (0_u32, false);
    let mut chars = pattern.chars().peekable();
    while let Some(next) = chars.next() {
        match (next, in_class) {
            ('\\', _) if chars.peek().is_none() => return true,
            ('\\', _) => {
                chars.next();
            }
            ('[', false) => {
                in_class = true;
                chars.next_if_eq(&'^');
                chars.next_if_eq(&']');
            }
            ('[', true) if chars.peek() == Some(&':') => in_class = chars.any(|it| it == ']') && chars.peek().is_some(),
            (']', true) => in_class = false,
            ('(', false) => depth += 1,
            (')', false) if depth == 0 => return true,
            (')', false) => depth -= 1,
            _ => {}
        }
    }
    depth > 0 || in_class || pattern.starts_with(['*', '+', '?'])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_malformed_patterns_are_refused() {
        for valid in [r"^/api/(v1|v2)/", r"\(", r"[(]", r"[]()]", r"[^])]", r"[[:alpha:]()]+", r"(?<=a)b", r"\Q(\E"] {
            assert!(!is_malformed_regex(valid), "{valid}");
        }
        for malformed in ["(", "a)", "[a", r"a\", "*.jpg", "[]", "(a))("] {
            assert!(is_malformed_regex(malformed), "{malformed}");
        }
    }
}
