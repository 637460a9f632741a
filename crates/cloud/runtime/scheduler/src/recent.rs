//! The last decisions with their reasons, in a bounded ring buffer.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use scheduler_core::{Choice, Refusals};
use telemetry::TraceId;
use world::Wall;

use crate::policies::DescribedPolicy;

/// The number of decisions retained. 4096 × about 1 KiB = 4 MiB.
const DECISIONS_MAX: usize = 4096;

/// A decision and its inputs.
#[derive(Debug)]
pub struct DecisionRecord {
    /// The hosts, best first.
    pub choices: Vec<Choice>,
    /// Why other hosts were rejected, if that was computed.
    pub refusals: Option<Refusals>,
    /// The store revision that the decision used.
    pub revision: u64,
    pub(crate) at: Wall,
    pub(crate) trace: TraceId,
    pub(crate) subject: Bytes,
    pub(crate) policy: Arc<DescribedPolicy>,
    /// The program that chose, if one did.
    pub(crate) program: Option<Arc<str>>,
    pub(crate) weighed: usize,
}

impl DecisionRecord {
    /// A description of the policy or program that chose.
    pub(crate) fn decided_by(&self) -> String {
        match &self.program {
            Some(address) => format!("the program at {address}, among those of {}", self.policy.text),
            None => self.policy.text.to_string(),
        }
    }
}

#[derive(Default)]
pub(crate) struct RecentDecisions {
    ring: Mutex<Ring>,
}

#[derive(Default)]
struct Ring {
    entries: VecDeque<Arc<DecisionRecord>>,
    count: u64,
}

impl RecentDecisions {
    pub(crate) fn note(&self, decided: &Arc<DecisionRecord>) {
        let mut ring = self.ring.lock();
        if ring.entries.len() == DECISIONS_MAX {
            ring.entries.pop_front();
        }
        ring.entries.push_back(Arc::clone(decided));
        ring.count += 1;
    }

    /// The decisions about `subject`, oldest first.
    pub(crate) fn about(&self, subject: &[u8]) -> Vec<Arc<DecisionRecord>> {
        self.ring.lock().entries.iter().filter(|decided| decided.subject == subject).cloned().collect()
    }

    /// The total number of decisions.
    pub(crate) fn count(&self) -> u64 {
        self.ring.lock().count
    }
}
