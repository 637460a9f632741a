//! The node's health: runs the driver's self-check, and counts failed builds. Both are reported in the node's offer.
//!
//! The check runs when the agent starts, after a failed start, with backoff while it fails, and otherwise at an interval.
//! Only the check can exclude the node from scheduling, because no tenant has any input to it.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use agent_core::{Action, Answer, GuestAction, Refusal};
use driver::{DriverError, GuestId, GuestSpec, Hypervisor};
use node_spec::health::{FailingBuilds, NodeHealth};
use parking_lot::Mutex;
use throttle::Backoff;
use tokio::sync::Notify;
use world::{Wall, World};

use crate::offer::Offer;

/// The time between the self-checks of a healthy node.
pub const SELF_CHECK_INTERVAL: Duration = Duration::from_secs(60);
/// Consecutive failures of the check that exclude the node.
const FAILURES_MAX: u32 = 3;
const BACKOFF_MIN: Duration = Duration::from_millis(500);
const BACKOFF_MAX: Duration = Duration::from_secs(15);
/// The minimum pause after a passed check. It bounds the load that a tenant's failing starts can cause.
const PAUSE_MIN: Duration = Duration::from_secs(1);
/// How many images and sizes of successful builds are remembered.
const SHAPES_MAX: usize = 32;

/// The results of a node's self-checks and builds.
#[derive(Default)]
pub(crate) struct SelfCheck {
    results: Mutex<Results>,
    start_failed: Notify,
}

/// A command that starts a guest, with the guest's specification if it is a new guest on this node.
pub(crate) struct StartAttempt(Option<Arc<GuestSpec>>);

impl StartAttempt {
    /// `None` if the action starts no guest.
    pub(crate) fn of(action: &Action) -> Option<StartAttempt> {
        use GuestAction::{Build, Reboot, Reconfigure, Restore, Start};
        // An incoming migration can fail because of its source.
        let built = action.builds().filter(|spec| spec.incoming_migration().is_none());
        matches!(action, Action::Guest(Build(_) | Restore(..) | Start | Reboot(_) | Reconfigure(_)))
            .then(|| StartAttempt(built.cloned()))
    }
}

impl SelfCheck {
    /// Checks the node forever.
    pub(crate) async fn run(&self, world: &World, hypervisor: &dyn Hypervisor, offer: &Offer, interval: Duration) {
        self.update(offer, |_| ());
        let mut backoff = Backoff::new(BACKOFF_MIN, BACKOFF_MAX);
        loop {
            let result = hypervisor.check_start().await;
            self.update(offer, |results| results.checked(&result));
            if result.is_ok() {
                offer.note_disk_capacity(hypervisor.capacity().disk_gib);
                backoff.reset();
                let _either_ends_the_wait = world.timeout(interval, self.next_failed_start(world)).await;
            } else {
                world.sleep(backoff.step()).await;
            }
        }
    }

    /// Completes after a start has failed, but not within [`PAUSE_MIN`].
    async fn next_failed_start(&self, world: &World) {
        let earliest = world.now() + PAUSE_MIN;
        self.start_failed.notified().await;
        world.sleep_until(earliest).await;
    }

    /// Counts the answer to a command that starts a guest.
    pub(crate) fn record(&self, offer: &Offer, attempt: StartAttempt, answer: &Answer, now: Wall) {
        match (&attempt.0, answer) {
            (Some(spec), Ok(_)) => self.update(offer, |results| results.built(spec)),
            (Some(spec), Err(Refusal::No(error))) => self.update(offer, |results| results.failed(spec, error, now)),
            (Some(_), Err(Refusal::NotNow(_) | Refusal::Unknown(_))) | (None, _) => {}
        }
        if answer.is_err() {
            self.start_failed.notify_one();
        }
    }

    /// Whether the last check has failed.
    pub(crate) fn is_failing(&self) -> bool {
        self.results.lock().check_failures > 0
    }

    fn update(&self, offer: &Offer, change: impl FnOnce(&mut Results)) {
        let mut results = self.results.lock();
        change(&mut results);
        offer.set_health(results.health());
    }
}

#[derive(Default)]
struct Results {
    /// Whether a check of this process has passed.
    has_passed: bool,
    /// Consecutive failures of the check.
    check_failures: u32,
    /// The error with which they have reached the limit. Later errors are only logged: they may differ every time, in a
    /// process id or a path, and each would cost a commit.
    exclusion: Option<String>,
    failing_builds: Option<FailingBuilds>,
    /// Of the latest successful builds.
    shapes: VecDeque<Shape>,
}

/// The parts of a guest's specification that its tenant chooses, and that can make its start fail.
#[derive(PartialEq, Eq)]
struct Shape {
    image: String,
    size: (u32, u64, u64),
    devices: (usize, usize),
    hardware: node_spec::hardware::Properties,
}

impl Shape {
    fn of(spec: &GuestSpec) -> Shape {
        Shape {
            image: spec.image.sha256.clone(),
            size: (spec.vcpus, spec.memory_mib, spec.disk_gib),
            devices: (spec.nics.len(), spec.volumes.len()),
            hardware: spec.hardware.clone(),
        }
    }
}

impl Results {
    fn checked(&mut self, result: &Result<(), DriverError>) {
        let Err(error) = result else {
            if self.exclusion.take().is_some() {
                tracing::info!("the self-check passes again: the node returns to scheduling");
                // The repair has removed their cause.
                self.failing_builds = None;
            }
            (self.has_passed, self.check_failures) = (true, 0);
            return;
        };
        self.check_failures = self.check_failures.saturating_add(1);
        tracing::warn!(%error, failures = self.check_failures, "the self-check cannot start a guest");
        if self.check_failures == FAILURES_MAX {
            tracing::error!(%error, "the node cannot start guests, and is excluded from scheduling");
            self.exclusion = Some(error.to_string());
        }
    }

    fn built(&mut self, spec: &GuestSpec) {
        self.failing_builds = None;
        let shape = Shape::of(spec);
        // The content of a boot volume is unknown.
        if spec.has_disk() && !self.shapes.contains(&shape) {
            self.shapes.truncate(SHAPES_MAX - 1);
            self.shapes.push_front(shape);
        }
    }

    fn failed(&mut self, spec: &GuestSpec, error: &str, at: Wall) {
        let earlier = self.failing_builds.take();
        let worked_before =
            earlier.as_ref().is_some_and(|builds| builds.worked_before) || self.shapes.contains(&Shape::of(spec));
        let mut guests: Vec<GuestId> = earlier.map(|builds| builds.guests).unwrap_or_default();
        // A command may be sent again.
        guests.retain(|guest| *guest != spec.id);
        guests.push(spec.id);
        if guests.len() > FailingBuilds::GUESTS_MAX {
            guests.remove(0);
        }
        self.failing_builds = Some(FailingBuilds { guests, error: error.to_owned(), at, worked_before });
    }

    fn health(&self) -> NodeHealth {
        let is_excluded = self.exclusion.is_some();
        let is_reported = |builds: &&FailingBuilds| is_excluded || builds.guests.len() >= FailingBuilds::GUESTS_MIN;
        NodeHealth {
            self_check_failure: self.exclusion.clone(),
            is_pending: !self.has_passed && !is_excluded,
            failing_builds: self.failing_builds.as_ref().filter(is_reported).cloned(),
        }
    }
}

#[cfg(test)]
mod tests {
    use agent_core::{GuestStatus, PowerState};
    use driver::Run;
    use driver_fake::FakeMachine;
    use proto::agent::v1 as wire;
    use world::ids::uuid::Uuid;

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    /// The self-check of a fake node, running on simulated time.
    struct Rig {
        world: World,
        machine: Arc<FakeMachine>,
        check: SelfCheck,
        offer: Offer,
    }

    impl Rig {
        fn start(is_broken: bool) -> Arc<Rig> {
            let world = world_sim::world();
            let machine = FakeMachine::new(&world);
            let rig = Arc::new(Rig { world, machine, check: SelfCheck::default(), offer: Offer::default() });
            rig.set_broken(is_broken);
            let task = Arc::clone(&rig);
            rig.world.spawn("self-check", async move {
                let driver = task.machine.driver("n1");
                task.check.run(&task.world, &*driver, &task.offer, SELF_CHECK_INTERVAL).await;
            });
            rig
        }

        fn set_broken(&self, is_broken: bool) {
            let broken = is_broken.then(|| ("n1".to_owned(), "no firmware".to_owned()));
            self.machine.faults(|faults| faults.broken = broken.into_iter().collect());
        }

        /// The number of the offer, and its health, after this time.
        async fn after(&self, span: Duration) -> (u64, NodeHealth) {
            self.world.sleep(span).await;
            let (number, capacity) = self.offer.current(|| self.machine.driver("n1").capacity());
            (number, NodeHealth::from_facts(&capacity.facts))
        }

        fn build(&self, guest: u128, image: char, succeeds: bool) {
            let image = wire::ImageRef { sha256: image.to_string().repeat(64), format: 2, ..Default::default() };
            let id = node_spec::message::bytes(&Uuid::from_u128(guest));
            let spec = wire::GuestSpec { id, vcpus: 1, memory_mib: 64, image: Some(image), ..Default::default() };
            let action = Action::Guest(GuestAction::Build(Arc::new(spec.try_into().unwrap())));
            let running = GuestStatus { power_state: PowerState::Running, run: Run(1) };
            let answer = if succeeds { Ok(running) } else { Err(Refusal::No("no tap".into())) };
            self.check.record(&self.offer, StartAttempt::of(&action).unwrap(), &answer, self.world.wall());
        }
    }

    #[test]
    fn idle_node_is_excluded_until_its_repair() {
        world_sim::run(async {
            let rig = Rig::start(false);
            assert_eq!(rig.after(SECOND).await, (0, NodeHealth::default()));
            assert_eq!(rig.after(3600 * SECOND).await, (0, NodeHealth::default()), "passed checks send nothing");
            rig.set_broken(true);
            let excluded = rig.after(SELF_CHECK_INTERVAL + 2 * SECOND).await;
            assert_eq!(excluded.1.self_check_failure.as_deref(), Some("QEMU did not start: no firmware"));
            assert_eq!(rig.after(3600 * SECOND).await, excluded, "further failures send nothing");
            rig.set_broken(false);
            assert_eq!(rig.after(BACKOFF_MAX + SECOND).await, (2, NodeHealth::default()));
        });
    }

    #[test]
    fn failed_start_runs_the_check_early() {
        world_sim::run(async {
            let rig = Rig::start(false);
            rig.after(5 * SECOND).await;
            rig.set_broken(true);
            rig.build(1, 'a', false);
            assert_eq!(rig.after(SECOND).await.1, NodeHealth::default(), "two failures exclude no node");
            let (_, health) = rig.after(SECOND).await;
            assert!(health.self_check_failure.is_some());
            assert_eq!(health.failing_builds.unwrap().guests.len(), 1);
            rig.set_broken(false);
            assert_eq!(rig.after(BACKOFF_MAX).await.1, NodeHealth::default());
        });
    }

    #[test]
    fn restarted_agent_has_no_result_until_the_limit() {
        world_sim::run(async {
            let rig = Rig::start(true);
            assert_eq!(rig.after(SECOND).await.1, NodeHealth { is_pending: true, ..NodeHealth::default() });
            let (_, health) = rig.after(SECOND).await;
            assert!(health.self_check_failure.is_some() && !health.is_pending);
        });
    }

    #[test]
    fn failing_builds_are_reported_but_exclude_no_node() {
        world_sim::run(async {
            let rig = Rig::start(false);
            rig.build(1, 'a', true);
            [2, 2, 2, 3].into_iter().for_each(|guest| rig.build(guest, 'b', false));
            assert_eq!(rig.after(SECOND).await.1, NodeHealth::default(), "two guests are too few");
            (4..100).for_each(|guest| rig.build(guest, 'b', false));
            let (_, health) = rig.after(600 * SECOND).await;
            let builds = health.failing_builds.unwrap();
            assert_eq!(health.self_check_failure, None);
            assert_eq!((builds.guests.len(), builds.worked_before), (FailingBuilds::GUESTS_MAX, false));
            rig.build(100, 'a', false);
            assert!(rig.after(SECOND).await.1.failing_builds.unwrap().worked_before);
            rig.build(101, 'a', true);
            assert_eq!(rig.after(SECOND).await.1, NodeHealth::default());
        });
    }
}
