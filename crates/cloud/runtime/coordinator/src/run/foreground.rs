//! Starts the operations of quiet projects on the foreground runtime.
//!
//! A boot is woken a dozen times. During a flood, each time it would wait behind all other runnable operations, however early it
//! gets its turns. The foreground runtime serves the API, so it takes only a few operations, and each only for a moment.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{Either, select};
use parking_lot::Mutex;
use world::{BoxFuture, Mono, World};

use crate::queue::Flow;

/// A quiet project has at most this many operations in this coordinator, including the new one.
const QUIET_OPERATIONS_MAX: usize = 4;
/// The mean time between two starts in the foreground. Without it, a flood from many projects would all be quiet.
const START_INTERVAL: Duration = Duration::from_millis(20);
/// How far those starts may be ahead of that rate.
const BURST: Duration = Duration::from_millis(200);
/// After this time an operation continues on the main runtime.
const STAY_MAX: Duration = Duration::from_secs(1);

/// Chooses the runtime of each operation's task.
pub(super) struct Spawner {
    main: World,
    foreground: Option<World>,
    activity: Arc<Mutex<Activity>>,
}

#[derive(Default)]
struct Activity {
    /// The number of operations of each project that has any.
    by_project: BTreeMap<Arc<str>, usize>,
    /// When the starts so far would have ended at [`START_INTERVAL`].
    due: Mono,
}

impl Activity {
    /// Counts an operation. Returns whether it may start in the foreground.
    fn begin(&mut self, now: Mono, project: &Arc<str>) -> bool {
        let count = self.by_project.entry(Arc::clone(project)).or_default();
        *count += 1;
        let is_admitted = *count <= QUIET_OPERATIONS_MAX && self.due < now + BURST;
        if is_admitted {
            self.due = self.due.max(now) + START_INTERVAL;
        }
        is_admitted
    }

    fn end(&mut self, project: &str) {
        match self.by_project.get_mut(project) {
            Some(count) if *count > 1 => *count -= 1,
            Some(_) | None => drop(self.by_project.remove(project)),
        }
    }
}

impl Spawner {
    pub(super) fn new(main: &World, foreground: Option<World>) -> Spawner {
        Spawner { main: main.clone(), foreground, activity: Arc::default() }
    }

    /// Runs the task of an operation. `flow` is `None` if the view does not show the operation yet.
    pub(super) fn spawn(&self, flow: Option<Flow>, work: impl Future<Output = ()> + Send + 'static) {
        let (Some(foreground), Some(Flow::Project(project))) = (&self.foreground, flow) else {
            return self.main.spawn("work", work);
        };
        let is_quiet = self.activity.lock().begin(self.main.now(), &project);
        let activity = Arc::clone(&self.activity);
        let counted = async move {
            work.await;
            activity.lock().end(&project);
        };
        if is_quiet {
            foreground.spawn("work", run_briefly(self.main.clone(), Box::pin(counted)));
        } else {
            self.main.spawn("work", counted);
        }
    }
}

async fn run_briefly(main: World, work: BoxFuture<'static, ()>) {
    if let Either::Right(((), unfinished)) = select(work, main.sleep(STAY_MAX)).await {
        main.spawn("work", unfinished);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn busy_project_is_quiet_again_when_its_operations_end() {
        let mut activity = Activity::default();
        let project = Arc::from("busy");
        let admitted = [(); 6].map(|()| activity.begin(Mono::START, &project));
        assert_eq!(admitted, [true, true, true, true, false, false]);
        assert!(activity.begin(Mono::START, &Arc::from("other")));
        (0..6).for_each(|_| activity.end(&project));
        assert!(!activity.by_project.contains_key(&project));
        assert!(activity.begin(Mono::START, &project));
    }

    #[test]
    fn flood_of_quiet_projects_is_limited_by_rate() {
        let mut activity = Activity::default();
        let is_admitted =
            |number: &u64| activity.begin(Mono::START + Duration::from_millis(*number), &number.to_string().into());
        assert_eq!((0..1000).filter(is_admitted).count(), 60);
    }

    #[test]
    fn long_operation_finishes_on_the_main_runtime() {
        world_sim::run(async {
            let world = world_sim::world();
            let spawner = Spawner::new(&world, Some(world.clone()));
            let sleeper = world.clone();
            spawner.spawn(Some(Flow::Project("slow".into())), async move { sleeper.sleep(3 * STAY_MAX).await });
            world.sleep(2 * STAY_MAX).await;
            assert_eq!(spawner.activity.lock().by_project.len(), 1);
            world.sleep(2 * STAY_MAX).await;
            assert!(spawner.activity.lock().by_project.is_empty());
        });
    }
}
