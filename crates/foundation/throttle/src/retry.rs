//! Retry budgets, exponential backoff and jitter.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use world::{Mono, World};

/// The balance of a budget is counted in these fractions of a retry, so that a nanosecond earns a whole number.
const RETRY: u64 = 1_000_000_000;

/// A random time between half of `span` and `span`, so that clients that failed together do not return together.
pub fn jitter(world: &World, span: Duration) -> Duration {
    match u64::try_from(span.as_micros() / 2).unwrap_or(u64::MAX) {
        0 => span,
        half => span - Duration::from_micros(world.random_below(half)),
    }
}

/// Pauses that double up to a maximum.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Backoff {
    first: Duration,
    max: Duration,
    next: Duration,
}

impl Backoff {
    /// Pauses from `first` to `max`.
    pub const fn new(first: Duration, max: Duration) -> Backoff {
        Backoff { first, max, next: first }
    }

    /// The next pause, without jitter.
    pub fn step(&mut self) -> Duration {
        let pause = self.next.min(self.max);
        self.next = pause.saturating_mul(2);
        pause
    }

    /// Returns to the first pause, after a success.
    pub fn reset(&mut self) {
        self.next = self.first;
    }
}

/// The parameters of a [`RetryBudget`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BudgetSettings {
    /// The retries in a full budget.
    pub burst: u32,
    /// The retries that each second adds.
    pub per_second: u32,
    /// The retries that 100 successes add.
    pub percent: u32,
    /// The least backoff while the budget is empty.
    pub slow: Duration,
}

impl BudgetSettings {
    /// For a client with many concurrent calls.
    pub const DEFAULT: BudgetSettings =
        BudgetSettings { burst: 100, per_second: 20, percent: 20, slow: Duration::from_secs(1) };
}

/// A token bucket for the retries of one client. First attempts are free. Clones share the bucket.
#[derive(Clone, Debug)]
pub struct RetryBudget {
    settings: BudgetSettings,
    bucket: Arc<Mutex<Bucket>>,
}

#[derive(Debug, Default)]
struct Bucket {
    spent: u64,
    refilled: Mono,
}

impl Default for RetryBudget {
    fn default() -> RetryBudget {
        RetryBudget::new(BudgetSettings::DEFAULT)
    }
}

impl RetryBudget {
    /// A full budget.
    pub fn new(settings: BudgetSettings) -> RetryBudget {
        RetryBudget { settings, bucket: Arc::default() }
    }

    /// Records a success, which earns a fraction of a retry.
    pub fn succeeded(&self) {
        let mut bucket = self.bucket.lock();
        bucket.spent = bucket.spent.saturating_sub(RETRY / 100 * u64::from(self.settings.percent));
    }

    /// Spends one retry. Returns false if the budget is empty.
    pub fn try_retry(&self, now: Mono) -> bool {
        let mut bucket = self.bucket.lock();
        let elapsed = now.as_nanos().saturating_sub(bucket.refilled.as_nanos());
        bucket.spent = bucket.spent.saturating_sub(elapsed.saturating_mul(self.settings.per_second.into()));
        bucket.refilled = bucket.refilled.max(now);
        let allowed = bucket.spent + RETRY <= RETRY * u64::from(self.settings.burst);
        if allowed {
            bucket.spent += RETRY;
        }
        allowed
    }

    /// The pause before a retry that must happen eventually: `backoff`, or at least [`BudgetSettings::slow`] if the budget
    /// is empty, with [`jitter`]. A retry that is that slow anyway is free, so calls to a dead peer do not drain the budget.
    pub fn pause(&self, world: &World, backoff: Duration) -> Duration {
        let slow = self.settings.slow;
        jitter(world, if backoff >= slow || self.try_retry(world.now()) { backoff } else { slow })
    }

    /// Sleeps for [`RetryBudget::pause`].
    pub async fn wait(&self, world: &World, backoff: Duration) {
        let pause = self.pause(world, backoff);
        if !pause.is_zero() {
            world.sleep(pause).await;
        }
    }
}

/// The pauses of one retry loop: exponential backoff with jitter, within a budget of 20 fast retries and one more each
/// second. The budget slows a loop whose attempts keep succeeding briefly, such as a connection that is closed at once.
#[derive(Debug)]
pub struct Retry {
    backoff: Backoff,
    budget: RetryBudget,
}

impl Retry {
    /// Pauses from `first` to `max`. An empty budget raises them to at most a second, and never beyond `max`.
    pub fn new(first: Duration, max: Duration) -> Retry {
        let settings = BudgetSettings { burst: 20, per_second: 1, percent: 0, slow: max.min(Duration::from_secs(1)) };
        Retry { backoff: Backoff::new(first, max), budget: RetryBudget::new(settings) }
    }

    /// The pause before the next attempt.
    pub fn pause(&mut self, world: &World) -> Duration {
        self.budget.pause(world, self.backoff.step())
    }

    /// Sleeps for [`Retry::pause`].
    pub async fn wait(&mut self, world: &World) {
        world.sleep(self.pause(world)).await;
    }

    /// Returns to the first pause, after a success.
    pub fn reset(&mut self) {
        self.backoff.reset();
    }

    /// Continues the backoff from `pause`.
    pub fn reset_to(&mut self, pause: Duration) {
        self.backoff.next = pause;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SETTINGS: BudgetSettings =
        BudgetSettings { burst: 10, per_second: 2, percent: 20, slow: Duration::from_secs(1) };

    fn drain(budget: &RetryBudget, seconds: u64) -> usize {
        (0..1_000).filter(|_| budget.try_retry(Mono::START + Duration::from_secs(seconds))).count()
    }

    #[test]
    fn time_refills_the_budget_up_to_its_burst() {
        let budget = RetryBudget::new(SETTINGS);
        assert_eq!([0, 0, 3, 1_000].map(|seconds| drain(&budget.clone(), seconds)), [10, 0, 6, 10]);
    }

    #[test]
    fn successes_earn_retries() {
        let budget = RetryBudget::new(SETTINGS);
        drain(&budget, 0);
        (0..16).for_each(|_| budget.succeeded());
        assert_eq!(drain(&budget, 0), 3);
    }

    #[test]
    fn empty_budget_slows_retries_and_spreads_them() {
        world_sim::run(async {
            let (world, budget, backoff) = (world_sim::world(), RetryBudget::new(SETTINGS), Duration::from_millis(20));
            let pauses: Vec<_> = (0..1_010).map(|_| budget.pause(&world, backoff)).collect();
            assert!(pauses[..10].iter().all(|pause| (backoff / 2..=backoff).contains(pause)));
            let mut per_50_ms = [0; 10];
            pauses[10..].iter().for_each(|pause| per_50_ms[(pause.as_micros() as usize - 500_001) / 50_000] += 1);
            assert!(per_50_ms.iter().all(|count| (60..140).contains(count)), "{per_50_ms:?}");
        });
    }

    #[test]
    fn flapping_loop_is_slowed_but_continues() {
        world_sim::run(async {
            let (world, mut retry) =
                (world_sim::world(), Retry::new(Duration::from_millis(10), Duration::from_secs(5)));
            let (end, mut attempts) = (world.now() + Duration::from_secs(60), 0);
            while world.now() < end {
                retry.wait(&world).await;
                retry.reset();
                attempts += 1;
            }
            assert!((100..200).contains(&attempts), "{attempts}");
        });
    }

    #[test]
    fn backoff_doubles_up_to_its_maximum() {
        let mut backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(5));
        assert_eq!([(); 5].map(|()| backoff.step().as_secs()), [1, 2, 4, 5, 5]);
        backoff.reset();
        assert_eq!(backoff.step().as_secs(), 1);
    }
}
