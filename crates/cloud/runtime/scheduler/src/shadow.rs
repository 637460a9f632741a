//! A policy in shadow mode: it decides on real requests, without effect, and differences from the real decision are recorded.
//!
//! A declarative policy decides on the same table as the real one, so every difference comes from the policies. Doing
//! this for every request of a busy scheduler would double its load, so only a limited number per second is tested; the
//! others are counted.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use scheduler_core::{Choice, Policy, Weigher};
use world::{Mono, Wall};

use crate::policies::DescribedPolicy;

/// The maximum number of shadow decisions per second: a hundredth of a scheduler's throughput, and more than most cells
/// need.
const TRIALS_PER_SECOND: u32 = 1000;
/// The number of differences retained.
const DIFFERENCES_MAX: usize = 32;

/// The shadow policy, if any, and its comparison results.
#[derive(Default)]
pub(crate) struct Shadow(Mutex<Option<Trial>>);

struct Trial {
    /// `None`: a program decides.
    policy: Option<Arc<DescribedPolicy>>,
    text: Arc<str>,
    second: Mono,
    tried: u32,
    report: Report,
}

/// How two policies compare.
#[derive(Clone, Debug, Default)]
pub(crate) struct Report {
    pub(crate) policy: Arc<str>,
    pub(crate) since: Wall,
    pub(crate) compared: u64,
    pub(crate) agreed: u64,
    pub(crate) among: u64,
    pub(crate) one_sided: u64,
    pub(crate) skipped: u64,
    /// Summed utilization of the chosen hosts after placement: for the real policy, and for the shadow.
    pub(crate) fullness: (f64, f64),
    /// (subject, chosen, preferred), the newest first.
    pub(crate) differences: VecDeque<(Bytes, Arc<str>, Arc<str>)>,
}

/// The policy or program in shadow mode.
pub(crate) enum ShadowTarget {
    Policy(Arc<DescribedPolicy>),
    Program,
}

impl Shadow {
    /// Sets the policy, or the program at `address`, that runs in shadow mode; `None`: nothing does. Results of the previous
    /// one are forgotten.
    pub(crate) fn configure(&self, policy: Option<Policy>, address: &str, now: Wall) {
        let policy = policy.filter(|_| address.is_empty()).map(DescribedPolicy::new);
        let text: Arc<str> = match &policy {
            Some(named) => Arc::clone(&named.text),
            None if address.is_empty() => return *self.0.lock() = None,
            None => format!("the program at {address}").into(),
        };
        let mut trial = self.0.lock();
        if trial.as_ref().is_some_and(|trial| trial.text == text) {
            return;
        }
        let report = Report { policy: Arc::clone(&text), since: now, ..Report::default() };
        *trial = Some(Trial { policy, text, second: Mono::START, tried: 0, report });
    }

    /// The shadow policy or program to run for the current decision, within the rate limit.
    pub(crate) fn next_target(&self, now: Mono) -> Option<ShadowTarget> {
        let mut trial = self.0.lock();
        let trial = trial.as_mut()?;
        if now.since(trial.second) >= Duration::from_secs(1) {
            (trial.second, trial.tried) = (now, 0);
        }
        if trial.tried >= TRIALS_PER_SECOND {
            trial.report.skipped += 1;
            return None;
        }
        trial.tried += 1;
        Some(trial.policy.as_ref().map_or(ShadowTarget::Program, |policy| ShadowTarget::Policy(Arc::clone(policy))))
    }

    /// Records the real choice and the shadow's choice.
    pub(crate) fn note(&self, subject: &Bytes, chosen: &[Choice], preferred: &[Choice]) {
        let mut trial = self.0.lock();
        let Some(Trial { report, .. }) = &mut *trial else { return };
        report.compared += 1;
        let name = |choice: Option<&Choice>| choice.map(|choice| Arc::clone(&choice.host)).unwrap_or_default();
        let (ours, theirs) = (chosen.first(), preferred.first());
        match (ours, theirs) {
            (Some(ours), Some(theirs)) => {
                report.fullness.0 += fullness(ours);
                report.fullness.1 += fullness(theirs);
                report.agreed += u64::from(ours.host == theirs.host);
                report.among += u64::from(chosen[1..].iter().any(|choice| choice.host == theirs.host));
            }
            (None, None) => report.agreed += 1,
            (Some(_), None) | (None, Some(_)) => report.one_sided += 1,
        }
        if name(ours) != name(theirs) {
            report.differences.push_front((subject.clone(), name(ours), name(theirs)));
            report.differences.truncate(DIFFERENCES_MAX);
        }
    }

    /// Records that the program did not respond.
    pub(crate) fn skip(&self) {
        if let Some(trial) = &mut *self.0.lock() {
            trial.report.skipped += 1;
        }
    }

    /// The comparison, if a shadow policy is configured.
    pub(crate) fn report(&self) -> Option<Report> {
        self.0.lock().as_ref().map(|trial| trial.report.clone())
    }
}

/// The utilization of a host's scarcest resource after placement.
fn fullness(choice: &Choice) -> f64 {
    let spread = Weigher::ALL.iter().position(|weigher| *weigher == Weigher::Spread);
    1.0 - spread.map_or(0.0, |at| choice.scores[at])
}
