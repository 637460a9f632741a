//! Reports an unconfirmed clock of this process, and compares it with the confirmed clocks of the coordinators.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use names::{Directory, Listing};
use pki::{Identity, Role};
use proto::health::v1::CheckRequest;
use proto::health::v1::health_service_client::HealthServiceClient;
use telemetry::problems::ProblemKind;
use telemetry::{Cx, Ring};
use world::clock_guard::{ClockGuard, ClockState, REPORTED_JUMP_MIN};
use world::duration::describe;
use world::{Mono, Wall};

/// The interval at which the guard is read. Other processes are asked only while it is unconfirmed.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// A later answer would not be within the guard's tolerance.
const ANSWER_WAIT_MAX: Duration = Duration::from_secs(2);
/// A virtual machine steps its clock by less after a snapshot or a migration, which must not fail `status --check` for an hour.
const WARNED_JUMP_MIN: Duration = Duration::from_secs(600);
/// Shorter shutdowns are routine, and delay expiry by too little to mention.
const REPORTED_SHUTDOWN_MIN: Duration = Duration::from_secs(6 * 3600);

/// The parts of a control process that the comparison uses.
pub struct ClockCheck {
    /// The process's guard.
    pub guard: ClockGuard,
    /// Whether it has just joined, so that the guard has nothing but trust in its own clock.
    pub is_new: bool,
    /// Its identity.
    pub own: Identity,
    /// Its spans.
    pub ring: Arc<Ring>,
    /// Channels to other processes.
    pub peers: Arc<dyn rpc::Peers>,
    /// The cell's processes.
    pub directory: Arc<Directory>,
}

struct PeerTime {
    time: Wall,
    received: Mono,
}

impl ClockCheck {
    /// Runs it for the lifetime of the process.
    pub fn start(self, health: &rpc::Health) {
        let guard = self.guard.clone();
        health.offer_clock(&guard);
        health.add_mixed_problem_source(move || Vec::from_iter(find_problem(&guard.state())));
        self.ring.world().clone().spawn("clock check", self.run());
    }

    async fn run(mut self) {
        loop {
            if (self.is_new || !self.guard.state().is_reference())
                && let Some(time) = self.ask_coordinators().await
            {
                self.guard.accept(time);
                self.is_new = false;
            }
            self.ring.world().sleep(CHECK_INTERVAL).await;
        }
    }

    /// The median of the confirmed clocks; of two, the earlier one, which deletes less.
    async fn ask_coordinators(&self) -> Option<Wall> {
        let mut others = self.directory.of(Role::Coordinator);
        others.retain(|listing| listing.identity != self.own && listing.takes_calls());
        let calls: Vec<_> = others.iter().map(|listing| self.ask(listing)).collect();
        let answers = join_all(calls).await;
        let now = self.ring.world().now();
        let mut times: Vec<Wall> = answers.into_iter().flatten().map(|it| it.time + now.since(it.received)).collect();
        times.sort_by_key(|time| time.sort_key());
        times.get(times.len().checked_sub(1)? / 2).copied()
    }

    async fn ask(&self, listing: &Listing) -> Option<PeerTime> {
        let deadline = self.ring.world().now() + ANSWER_WAIT_MAX;
        let cx = Cx::root(&self.ring, None, deadline);
        let mut client = HealthServiceClient::new(self.peers.channel(&listing.target()?, &cx));
        let answer = client.check(CheckRequest {}).await.ok()?.into_inner();
        // This process may have been paused with the answer in its socket.
        let received = self.ring.world().now();
        (answer.is_clock_reference && received <= deadline)
            .then_some(PeerTime { time: Wall::from_micros(answer.now_us), received })
    }
}

/// The problem of a clock, with its fix.
pub fn find_problem(state: &ClockState) -> Option<(ProblemKind, String)> {
    let time = state.bounds();
    let ahead = time.wall().apparent_since(time.estimate());
    let behind = time.estimate().apparent_since(time.wall());
    if ahead.max(behind) > REPORTED_JUMP_MIN {
        let direction = if ahead > behind { "ahead" } else { "back" };
        let text = format!(
            "its clock has jumped {direction} by {}, which expiry and schedules ignore. Check `timedatectl` there. If the new \
             time is right, run `mainstay clock confirm` there",
            describe(ahead.max(behind))
        );
        let kind =
            if ahead.max(behind) > WARNED_JUMP_MIN { ProblemKind::ClockJump } else { ProblemKind::ClockUnconfirmed };
        return Some((kind, text));
    }
    let gap = time.estimate().apparent_since(time.expected());
    (gap > if state.was_off { REPORTED_SHUTDOWN_MIN } else { REPORTED_JUMP_MIN }).then(|| {
let text = format!("its clock has advanced by {} while it was stopped, so expired data is retained for another {}. If the time is \
             right, run `mainstay clock confirm` there", describe(gap), describe(state.probation_left()));
(ProblemKind::ClockUnconfirmed, text)
})
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_large_jump_is_a_warning() {
        let kinds = [30, 120, -120, 3600, -3600].map(|seconds| {
            let state =
                ClockState { offset_ns: seconds * 1_000_000_000, ..ClockState::confirmed(Wall::from_micros(1 << 50)) };
            find_problem(&state).map_or("", |(kind, _)| kind.name())
        });
        assert_eq!(kinds, ["", "clock-unconfirmed", "clock-unconfirmed", "clock-jump", "clock-jump"]);
    }
}
