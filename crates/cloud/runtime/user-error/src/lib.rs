//! The cause and the next step that a tenant sees instead of the text of a [`Failure`].
//!
//! That text is for operators: it quotes QEMU, Ceph and nodes, with host names and paths. An explanation is built from the
//! failure's code when it is shown, and contains only this crate's own texts, numbers, ids and resource names. An unknown
//! code gets a general one. The crate keeps this wording, and the patterns for earlier releases, out of the node layer.
//!
//! Out of scope: other errors of requests that are refused at once, which are worded for tenants at their source.

mod legacy;
mod messages;
mod no_valid_host;
#[cfg(test)]
mod tests;

use std::fmt;

use messages::{NO_VALID_HOST, Template};
pub use no_valid_host::{no_valid_host, no_valid_host_together};
use node_spec::{Cause, Failure, FailureCode};

/// The length of the longest value, an IPv6 address.
const VALUE_CHARS_MAX: usize = 45;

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

/// The code of a failure, even of one from a release that sends only a text.
pub fn code_of(failure: &Failure) -> FailureCode {
    cause_of(failure).code()
}

/// Translates a failure for a tenant.
pub fn explain(failure: &Failure) -> Explanation {
    let cause = cause_of(failure);
    let mut explanation = fill(cause.code(), &cause.values);
    // After a tenant's own error, no other host would do better.
    if cause.is_of_last_host && explanation.kind != FailureKind::Tenant {
        explanation.cause = format!("{NO_VALID_HOST}. {}", explanation.cause);
    }
    if matches!(cause.code(), FailureCode::NoValidHost | FailureCode::NoValidHostTogether) {
        no_valid_host::add_counts(&mut explanation, cause.rejected);
    }
    explanation
}

/// The explanation for a request to a server whose host is unreachable.
pub fn host_unreachable() -> Explanation {
    fill(FailureCode::HostUnreachable, &[])
}

/// The cause of `failure`. Its text counts only if it has no code.
fn cause_of(failure: &Failure) -> Cause {
    failure.cause().unwrap_or_else(|| legacy::classify(failure))
}

fn fill(code: FailureCode, values: &[String]) -> Explanation {
    // Values may come from a node, which must not be able to send tenants a text.
    let is_valid = values.len() == Failure::value_count(code) && values.iter().all(|value| is_value(value));
    let Template { kind, cause, advice } = messages::template(if is_valid { code } else { FailureCode::General });
    let cause = values.iter().fold(cause.to_owned(), |cause, value| cause.replacen("{}", value, 1));
    Explanation { kind, cause, advice }
}

/// Whether `text` looks like a number, an id or an address.
fn is_value(text: &str) -> bool {
    (1..=VALUE_CHARS_MAX).contains(&text.len()) && text.chars().all(is_value_char)
}

fn is_value_char(letter: char) -> bool {
    letter.is_ascii_hexdigit() || "-.:".contains(letter)
}
