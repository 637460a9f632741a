//! Translates "No valid host was found", which counts the hosts by the reason for their rejection.

use crate::{Explanation, FailureKind};

const START: &str = "No valid host was found";
/// Precedes the counts if the servers of one request were to be placed together.
const NOT_RESERVED: &str = " together. No capacity was reserved: ";
const TOGETHER: &str = "No valid host was found for all servers together, so none was created";
const LAST_HOST: &str = "; the last host tried: ";
const SMALLER: &str = "Try a smaller flavor, another zone or fewer constraints, or ask your operator for capacity.";
const LOOSER: &str = "Try another zone, flavor or image, or fewer constraints, or contact your operator.";
const LATER: &str = "Try again later, or contact your operator.";

/// Reasons that no change of the request removes.
const BROKEN: &str = "it cannot start guests";
const UNAVAILABLE: &str = "unavailable";
/// A host that was proposed, but lacked the capacity when it was claimed.
const TRIED: &str = "it was tried already";

/// Reasons that follow from the request, and name no host.
const PLAIN: [&str; 9] = [
    TRIED,
    "the request names another host",
    "the request names another availability zone",
    "its server group allows no other member there",
    "its server group is elsewhere",
    "a server is there that the hint different_host names",
    "no server is there that the hint same_host names",
    "it is in none of the requested aggregates",
    "it is reserved for other projects",
];

/// Reasons that end with the name of a resource class or a trait.
const NAMING: [&str; 3] = ["too little ", "it lacks the trait ", "it has the forbidden trait "];

/// `None` if `reason` is about something else. `explain_host` translates the error of a host that was tried.
pub(crate) fn explain(reason: &str, explain_host: fn(&str) -> Explanation) -> Option<Explanation> {
    let (_, rest) = reason.split_once(START)?;
    if let Some((_, error)) = rest.split_once(LAST_HOST) {
        let last = explain_host(error);
        return Some(match last.kind {
            // No other host would do better.
            FailureKind::Tenant => last,
            FailureKind::Capacity | FailureKind::Infrastructure => {
                Explanation { cause: format!("{START}. {}", last.cause), ..last }
            }
        });
    }
    let (start, list) = rest.split_once(NOT_RESERVED).map_or((START, rest), |(_, list)| (TOGETHER, list));
    let counts = counts(list);
    // Without counts, the last attempt to place the servers together has failed on a full host.
    let is_full = start == TOGETHER && counts.is_empty() && !list.is_empty();
    let advice = if is_full { SMALLER } else { advice(&counts) };
    let counts: Vec<String> = counts.iter().map(|(count, reason)| format!("{count} × {reason}")).collect();
    let cause = if counts.is_empty() { start.to_owned() } else { format!("{start}. {}", counts.join(", ")) };
    Some(Explanation { kind: FailureKind::Capacity, cause, advice })
}

/// The next step: a change of the request only if some host has rejected the request itself.
fn advice(counts: &[(u64, &str)]) -> &'static str {
    if counts.iter().any(|(_, reason)| *reason == TRIED || reason.starts_with("too little ")) {
        SMALLER
    } else if counts.iter().all(|(_, reason)| [BROKEN, UNAVAILABLE].contains(reason)) {
        LATER
    } else {
        LOOSER
    }
}

/// The items of `2 × too little VCPU, 1 × disabled: TEXT`, merged by the reason that a tenant sees.
fn counts(list: &str) -> Vec<(u64, &str)> {
    let mut merged: Vec<(u64, &str)> = Vec::new();
    // An operator's text may contain commas. Its further parts have no count.
    for (count, reason) in list.trim_start_matches(['.', ' ']).split(", ").filter_map(|item| item.split_once(" × ")) {
        let (Ok(count), reason) = (count.parse::<u64>(), for_tenants(reason)) else { continue };
        match merged.iter_mut().find(|(_, known)| *known == reason) {
            Some((sum, _)) => *sum = sum.saturating_add(count),
            None => merged.push((count, reason)),
        }
    }
    merged
}

fn for_tenants(reason: &str) -> &str {
    let is_name =
        |name: &str| name.bytes().all(|byte| byte.is_ascii_uppercase() || byte.is_ascii_digit() || byte == b'_');
    if PLAIN.contains(&reason) || NAMING.iter().any(|start| reason.strip_prefix(start).is_some_and(is_name)) {
        reason
    } else if reason.starts_with("its address is not in") {
        "its address is not in the range of the hint build_near_host_ip"
    } else if reason.starts_with("none of its aggregates") {
        "it is in no aggregate that the flavor requires"
    } else if reason.contains(BROKEN) {
        BROKEN
    } else {
        UNAVAILABLE
    }
}
