//! The instance quotas that may have been in force for a project, while an administrator keeps changing them.

use std::time::{Duration, Instant};

use super::Outcome;

/// The lowest quota that the administrator sets.
pub(super) const INSTANCES_MIN: usize = 3;
/// The highest one, which is also the default of a new project.
pub(super) const INSTANCES_MAX: usize = 10;
/// An unacknowledged change may still take effect for this long, which exceeds a request's lifetime.
const TAKES_EFFECT_WITHIN: Duration = Duration::from_secs(90);

struct Quota {
    instances: usize,
    /// `None`: it may still be in force.
    until: Option<Instant>,
}

/// Quotas in the order of their requests.
pub(super) struct QuotaHistory(Vec<Quota>);

impl QuotaHistory {
    pub(super) fn new(instances: usize) -> QuotaHistory {
        QuotaHistory(vec![Quota { instances, until: None }])
    }

    /// The highest quota that may have been in force at some moment since `from`.
    pub(super) fn highest_since(&self, from: Instant) -> usize {
        let candidates = self.0.iter().filter(|quota| quota.until.is_none_or(|until| until >= from));
        candidates.map(|quota| quota.instances).max().expect("the last acknowledged quota has no end")
    }

    /// Records a change before it is sent: it may take effect before its response arrives.
    pub(super) fn begin_change(&mut self, instances: usize) {
        self.0.push(Quota { instances, until: None });
    }

    pub(super) fn end_change(&mut self, outcome: Outcome, now: Instant) {
        let changed = self.0.pop().expect("a change has begun");
        match outcome {
            Outcome::Accepted => {
                // Earlier quotas are no longer in force, except those that may still take effect.
                for earlier in &mut self.0 {
                    earlier.until.get_or_insert(now);
                }
                self.0.push(changed);
            }
            Outcome::Refused => {}
            Outcome::Unknown => self.0.push(Quota { until: Some(now + TAKES_EFFECT_WITHIN), ..changed }),
        }
        self.0.retain(|quota| quota.until.is_none_or(|until| until + TAKES_EFFECT_WITHIN > now));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unacknowledged_quota_counts_until_it_expires() {
        let start = Instant::now();
        let mut history = QuotaHistory::new(10);
        for (instances, outcome) in [(7, Outcome::Unknown), (3, Outcome::Accepted), (9, Outcome::Refused)] {
            history.begin_change(instances);
            history.end_change(outcome, start);
        }
        assert_eq!([0, 1, 91].map(|seconds| history.highest_since(start + Duration::from_secs(seconds))), [10, 7, 3]);
    }
}
