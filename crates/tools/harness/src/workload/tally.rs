//! The statistics of a workload.

use std::collections::BTreeMap;
use std::fmt;

use super::{Outcome, Reply};

/// Outcomes of the requests of one kind.
#[derive(Clone, Copy, Debug, Default)]
pub struct RequestCounts {
    /// Requests that took effect, or will.
    pub accepted: usize,
    /// Requests that were explicitly rejected.
    pub refused: usize,
    /// Requests with no response or an inconclusive one.
    pub unknown: usize,
}

/// The outcomes of requests, and of their single attempts.
#[derive(Clone, Debug, Default)]
pub struct Tally {
    /// Requests by kind.
    pub requests: BTreeMap<&'static str, RequestCounts>,
    /// Accepted requests other than `GET`.
    pub writes: usize,
    /// Attempts after the first of a request.
    pub retries: usize,
    /// Attempts whose connection was refused.
    pub refused: usize,
    /// Attempts that lost their connection or timed out.
    pub interrupted: usize,
    /// Responses with status 503.
    pub unavailable: usize,
    /// Responses replayed for the same idempotency key.
    pub replayed: usize,
    /// The result of the last request that was not accepted.
    pub last_failure: String,
    /// Contradictions of acknowledged requests, and unexpected responses.
    pub violations: Vec<String>,
}

impl Tally {
    /// The number of accepted requests of one kind.
    pub fn accepted(&self, kind: &str) -> usize {
        self.requests.get(kind).map_or(0, |counts| counts.accepted)
    }

    /// The number of accepted requests of all kinds.
    pub fn total_accepted(&self) -> usize {
        self.requests.values().map(|counts| counts.accepted).sum()
    }

    pub(super) fn count_attempt(&mut self, attempt: usize, reply: &Reply) {
        self.retries += usize::from(attempt > 0);
        match &reply.answer {
            Ok(answer) if answer.status == 503 => self.unavailable += 1,
            Ok(answer) => self.replayed += usize::from(answer.replayed),
            Err(reason) if reason.contains("refused") => self.refused += 1,
            Err(_) => self.interrupted += 1,
        }
    }

    pub(super) fn count_request(&mut self, kind: &'static str, reply: &Reply) {
        let counts = self.requests.entry(kind).or_default();
        match reply.outcome {
            Outcome::Accepted => counts.accepted += 1,
            Outcome::Refused => counts.refused += 1,
            Outcome::Unknown => counts.unknown += 1,
        }
        if reply.outcome != Outcome::Accepted {
            self.last_failure = format!("{kind}: {reply}");
        }
    }
}

impl fmt::Display for Tally {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Tally { requests, refused, interrupted, unavailable, replayed, .. } = self;
        let accepted: Vec<_> = requests.iter().map(|(kind, counts)| format!("{} x {kind}", counts.accepted)).collect();
        write!(f, "{}; of the attempts {refused} were refused, {interrupted} were interrupted, ", accepted.join(", "))?;
        write!(f, "{unavailable} got 503; {replayed} retries were answered by replay")
    }
}
