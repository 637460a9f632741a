//! Decides when a committer forwards its transactions to another process. Pure.
//!
//! etcd has no bounded adds, so committers that change one counter race, and the loser wastes a round of consensus. A frequent
//! loser therefore forwards to the winner, which merges the transactions of both. The winner is usually the busiest process, or
//! the one nearest to etcd. A process that forwards accepts no transactions of others, so there are no chains.

use std::time::Duration;

use world::Mono;

/// How long a batch may take. It bounds the pause when the writer hangs, or its host is lost.
pub(crate) const FORWARD_WAIT_MAX: Duration = Duration::from_millis(600);
/// The lost races among the last eight commits from which a committer forwards. A single one may be due to a rare writer.
const LOSSES_MIN: u32 = 2;
/// After this time without a batch, the load that caused the races has probably ended.
const IDLE_MAX: Duration = Duration::from_secs(1);
/// How long a committer forwards to no process after a call has failed. The winner may reach etcd, but not this process.
const FAILURE_PAUSE: Duration = Duration::from_secs(10);

/// Where the transactions of one committer go.
#[derive(Debug, Default)]
pub(crate) struct Route {
    /// One bit for each of the last commits, which is set if it lost a race.
    losses: u8,
    writer: Option<String>,
    /// The time of the last lost race or batch.
    used_at: Mono,
    paused_until: Mono,
}

impl Route {
    /// The process to which the next batch goes. `None`: this one commits it.
    pub(crate) fn find_writer(&mut self, now: Mono) -> Option<&str> {
        if self.writer.is_some() && now.since(self.used_at) > IDLE_MAX {
            self.end();
        }
        self.writer.as_deref()
    }

    pub(crate) fn record_commit(&mut self) {
        self.losses <<= 1;
    }

    /// `winner` is another process that accepts forwarded transactions.
    pub(crate) fn record_lost_race(&mut self, winner: Option<&str>, now: Mono) {
        self.losses = self.losses << 1 | 1;
        if self.losses.count_ones() >= LOSSES_MIN && now >= self.paused_until {
            self.writer = winner.map(str::to_owned);
            self.used_at = now;
        }
    }

    /// The writer has decided on all transactions of a batch.
    pub(crate) fn record_batch(&mut self, now: Mono) {
        self.used_at = now;
    }

    /// The writer has returned a transaction, or does not know its outcome. The next lost race selects a writer again.
    pub(crate) fn record_refusal(&mut self) {
        self.writer = None;
    }

    /// The writer was not reached, or has not answered in time.
    pub(crate) fn record_failure(&mut self, now: Mono) {
        self.end();
        self.paused_until = now + FAILURE_PAUSE;
    }

    fn end(&mut self) {
        self.writer = None;
        self.losses = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const START: Mono = Mono::START;

    fn lose_twice(route: &mut Route, now: Mono) -> bool {
        route.record_lost_race(Some("c1"), now);
        route.record_lost_race(Some("c1"), now);
        route.find_writer(now).is_some()
    }

    #[test]
    fn only_a_frequent_loser_forwards() {
        for (commits_between, expected) in [(0, Some("c2")), (6, Some("c2")), (7, None)] {
            let mut route = Route::default();
            route.record_lost_race(Some("c1"), START);
            assert_eq!(route.find_writer(START), None);
            (0..commits_between).for_each(|_| route.record_commit());
            route.record_lost_race(Some("c2"), START);
            assert_eq!(route.find_writer(START), expected, "{commits_between}");
        }
    }

    #[test]
    fn forwarding_ends_with_the_load() {
        let mut route = Route::default();
        assert!(lose_twice(&mut route, START));
        route.record_batch(START + IDLE_MAX);
        assert_eq!(route.find_writer(START + IDLE_MAX * 2), Some("c1"));
        assert_eq!(route.find_writer(START + IDLE_MAX * 3), None);
    }

    #[test]
    fn unreachable_winner_is_not_called_again_at_once() {
        let mut route = Route::default();
        assert!(lose_twice(&mut route, START));
        route.record_failure(START);
        assert!(!lose_twice(&mut route, START + FAILURE_PAUSE / 2));
        assert!(lose_twice(&mut route, START + FAILURE_PAUSE));
    }
}
