//! The cause and the next step that a tenant sees instead of the reason that an operation has stored.
//!
//! Stored reasons are for operators: they quote QEMU, Ceph and nodes, with host names and paths. They are translated when
//! shown, so that those of earlier releases are covered too. An explanation is built only from this crate's own texts, and
//! from numbers, ids and resource names at known positions; an unknown reason gets a general one.
//!
//! Out of scope: other errors of requests that are refused at once, which are worded for tenants at their source.

mod no_valid_host;
mod rules;
#[cfg(test)]
mod tests;

use std::fmt;

use rules::{Cause, RULES, UNKNOWN};

/// The party or the resource that a failure is due to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FailureKind {
    /// The request, the image or the guest OS: the tenant can fix it.
    Tenant,
    /// No host has the capacity or the features.
    Capacity,
    /// A host, its storage or the control plane has failed.
    Infrastructure,
}

/// A failure as a tenant sees it. It is displayed as the cause, followed by the next step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Explanation {
    /// The kind of failure.
    pub kind: FailureKind,
    /// The cause: one or two sentences, without the final full stop.
    pub cause: String,
    /// The next step, as whole sentences.
    pub advice: &'static str,
}

impl Explanation {
    /// The whole message, with the id of the failed request unless that is empty.
    pub fn with_request(&self, request_id: &str) -> String {
        if request_id.is_empty() { self.to_string() } else { format!("{self} Request ID: {request_id}") }
    }
}

impl fmt::Display for Explanation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}. {}", self.cause, self.advice)
    }
}

/// Translates a stored reason.
pub fn explain(reason: &str) -> Explanation {
    explain_no_valid_host(reason).unwrap_or_else(|| by_rules(reason))
}

/// Translates the reason why servers found no host. `None` if `reason` is about something else.
pub fn explain_no_valid_host(reason: &str) -> Option<Explanation> {
    no_valid_host::explain(reason, by_rules)
}

/// The explanation for a request to a server whose host is unreachable.
pub fn host_unreachable() -> Explanation {
    by_rules("is unreachable")
}

fn by_rules(reason: &str) -> Explanation {
    let matched = RULES.iter().find_map(|rule| Some((rule, rule.patterns.iter().find_map(|it| find(it, reason))?)));
    let (rule, text) = matched.unwrap_or((&UNKNOWN, ""));
    let cause = match rule.cause {
        Cause::Text(cause) => cause.to_owned(),
        Cause::Matched => {
            let mut letters = text.chars();
            letters.next().map(|first| first.to_ascii_uppercase()).into_iter().chain(letters).collect()
        }
    };
    Explanation { kind: rule.kind, cause, advice: rule.advice }
}

/// The first part of `text` that matches `pattern`. Each `{}` in it, which is followed by a space, stands for a number,
/// an id or an address.
fn find<'t>(pattern: &str, text: &'t str) -> Option<&'t str> {
    const VALUE_CHARS_MAX: usize = 45;
    let mut literals = pattern.split("{}");
    let first = literals.next()?;
    text.match_indices(first).find_map(|(start, _)| {
        let mut rest = &text[start + first.len()..];
        for literal in literals.clone() {
            let after = rest.trim_start_matches(|letter: char| letter.is_ascii_hexdigit() || "-.:".contains(letter));
            (1..=VALUE_CHARS_MAX).contains(&(rest.len() - after.len())).then_some(())?;
            rest = after.strip_prefix(literal)?;
        }
        Some(&text[start..text.len() - rest.len()])
    })
}
