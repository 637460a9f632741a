//! The failure "No valid host was found", which counts the hosts by the reason for their rejection.

use node_spec::{Cause, Failure, FailureCode};
use proto::failure::v1::{RejectedHosts, Rejection};
use proto::scheduler::v1::Refusal;

use crate::messages::{LOOSER, SMALLER, rejection_template};
use crate::{Explanation, cause_of, legacy};

/// The failure of a server that no node can run. `last_error` is that of the last host tried.
pub fn no_valid_host(refusals: &[Refusal], last_error: Option<&Failure>) -> Failure {
    let hosts = if refusals.is_empty() { "There are no hosts".to_owned() } else { describe(refusals).join(", ") };
    let text = format!("No valid host was found. {hosts}");
    match last_error {
        Some(last) => {
            let cause = Cause { is_of_last_host: true, ..cause_of(last) };
            Failure::from_fields(format!("{text}; the last host tried: {last}"), Some(cause))
        }
        None => Failure::from_fields(text, Some(count_hosts(FailureCode::NoValidHost, refusals))),
    }
}

/// The failure to place `servers` together. `shortage` describes a proposed host that was full.
pub fn no_valid_host_together(servers: usize, shortage: Option<String>, refusals: &[Refusal]) -> Failure {
    let is_full = shortage.is_some() && refusals.is_empty();
    let code = if is_full { FailureCode::NoCapacityTogether } else { FailureCode::NoValidHostTogether };
    let reasons: Vec<String> = shortage.into_iter().chain(describe(refusals)).collect();
    let reasons = reasons.join(", ");
    let text = format!("No valid host was found for {servers} servers together. No capacity was reserved: {reasons}");
    Failure::from_fields(text, Some(count_hosts(code, refusals)))
}

fn describe(refusals: &[Refusal]) -> Vec<String> {
    refusals.iter().map(|refusal| format!("{} × {}", refusal.count, refusal.reason)).collect()
}

fn count_hosts(code: FailureCode, refusals: &[Refusal]) -> Cause {
    let mut rejected = Vec::new();
    for refusal in refusals {
        // The number is compared, since the accessor also returns `Unspecified` for a value of a later release.
        let hosts = if refusal.rejection == i32::from(Rejection::Unspecified) {
            legacy::classify_rejection(&refusal.reason, refusal.count)
        } else {
            RejectedHosts { rejection: refusal.rejection, name: refusal.name.clone(), count: refusal.count }
        };
        // Each disabled host may have its own reason, and a cause has a limited size.
        merge(&mut rejected, hosts);
    }
    Cause { code: code.into(), rejected, ..Cause::default() }
}

fn merge(merged: &mut Vec<RejectedHosts>, hosts: RejectedHosts) {
    match merged.iter_mut().find(|known| known.rejection == hosts.rejection && known.name == hosts.name) {
        Some(known) => known.count = known.count.saturating_add(hosts.count),
        None => merged.push(hosts),
    }
}

/// Appends the counts. A change of the request is advised only if some host has rejected the request itself.
pub(crate) fn add_counts(explanation: &mut Explanation, rejected: Vec<RejectedHosts>) {
    let mut shown = Vec::new();
    for hosts in rejected {
        merge(&mut shown, for_tenants(hosts));
    }
    for (index, hosts) in shown.iter().enumerate() {
        let separator = if index == 0 { '.' } else { ',' };
        let reason = rejection_template(hosts.rejection()).replace("{}", &hosts.name);
        explanation.cause = format!("{}{separator} {} × {reason}", explanation.cause, hosts.count);
    }
    // A host that was tried had been proposed, but lacked the capacity when it was claimed.
    if shown.iter().any(|hosts| matches!(hosts.rejection(), Rejection::Tried | Rejection::Insufficient)) {
        explanation.advice = SMALLER;
    } else if shown.iter().any(|hosts| !matches!(hosts.rejection(), Rejection::Broken | Rejection::Unavailable)) {
        explanation.advice = LOOSER;
    }
}

/// Counts hosts as unavailable if their reason is unknown, or names anything but a resource class or a trait.
fn for_tenants(hosts: RejectedHosts) -> RejectedHosts {
    let is_name = hosts.name.bytes().all(|byte| byte.is_ascii_uppercase() || byte.is_ascii_digit() || byte == b'_');
    if is_name && hosts.rejection() != Rejection::Unspecified {
        return hosts;
    }
    RejectedHosts { rejection: Rejection::Unavailable.into(), name: String::new(), count: hosts.count }
}
