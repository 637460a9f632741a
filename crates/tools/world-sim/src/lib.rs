//! A [`World`] in which time is simulated and every choice comes from a seed.
//!
//! Tests of anything that takes a `World` run in it: a minute of waiting costs nothing, and a run is reproducible byte
//! for byte. Most of them need only [`run`]. [`exec`] has processes that can be killed and paused, [`disk`] is a disk
//! that loses and tears unsynced data, [`rng`] has reproducible random numbers. Tests of sockets use a real world, and
//! advance its clock with [`hurry`].
//!
//! Out of scope: peers. The simulation of a network provides its own.

pub mod disk;
pub mod exec;
pub mod hurry;
pub mod rng;

use std::cell::RefCell;

use world::World;

use crate::disk::SimDisk;
use crate::exec::{Exec, Limits, Process};

/// The limits of a test: far more than any needs, so that an endless test can be distinguished from a slow one.
const LIMITS: Limits = Limits { steps: 50_000_000, nanos: 100 * 3600 * 1_000_000_000 };

thread_local! {
    /// The executor and world of the test that runs in this thread.
    static PRESENT: RefCell<Option<(Exec, World)>> = const { RefCell::new(None) };
}

/// Runs `test` to its end, in a process of its own with an empty disk. Within it, [`world()`] is that process's.
///
/// # Panics
/// If it does not end: no task can run any more, or a limit was reached.
pub fn run<T: Send + 'static>(test: impl Future<Output = T> + Send + 'static) -> T {
    run_seed(1, test)
}

/// The same with another order of tasks, other delays and other random bytes.
///
/// # Panics
/// As [`run`].
pub fn run_seed<T: Send + 'static>(seed: u64, test: impl Future<Output = T> + Send + 'static) -> T {
    let exec = Exec::new(seed, false);
    let (process, world) = exec.process("test", &SimDisk::new(seed, "test"));
    PRESENT.set(Some((exec.clone(), world)));
    let value = exec.block_on(process, LIMITS, test);
    exec.end();
    PRESENT.set(None);
    value.unwrap_or_else(|stuck| panic!("seed {seed}: {stuck}"))
}

/// The world of the test that runs in this thread.
///
/// # Panics
/// Outside of [`run`].
pub fn world() -> World {
    present().1
}

/// Another process beside the test, with an empty disk. The executor can kill, pause and resume it.
///
/// # Panics
/// Outside of [`run`].
pub fn process(name: &str) -> (Exec, Process, World) {
    let (exec, _) = present();
    let (process, world) = exec.process(name, &SimDisk::new(exec.seed(), name));
    (exec, process, world)
}

fn present() -> (Exec, World) {
    PRESENT.with_borrow(Clone::clone).expect("a test that asks for its world runs in `world_sim::run`")
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn an_hour_passes_in_no_time() {
        let passed = run(async {
            let start = world().now();
            world().sleep(Duration::from_secs(3600)).await;
            world().now().since(start)
        });
        assert_eq!(passed, Duration::from_secs(3600));
    }

    #[test]
    #[should_panic(expected = "no task can run any more")]
    fn endless_wait_is_reported() {
        run(std::future::pending::<()>());
    }
}
