//! The async runtimes of a process that serves requests.
//!
//! A runtime has no priorities, so a request would wait behind the steps of all running operations. A control process
//! therefore has a second, foreground runtime for the public API and for the view, which every read waits for. The
//! operations of quiet projects also start there.

use std::sync::Arc;
use std::time::Duration;

use tokio::runtime::{Builder, Handle, Runtime};
use world::{BoxFuture, Disk, Host, Mono, TimeBounds, Wall, World};

/// The number of tasks that a busy worker polls between two checks of sockets and timers.
///
/// Under overload no worker is idle, so a new request is noticed only at such a check. With tokio's default of 61, a short
/// read waits for dozens of unrelated tasks before admission control sees it.
const EVENT_INTERVAL: u32 = 4;
/// Idle threads never exit. A worker becomes idle after it has blocked on NFS, and the tools that it has started with
/// `--pdeathsig` are killed when that thread exits, not only when the process does.
const THREAD_KEEP_ALIVE: Duration = Duration::from_secs(1 << 32);

/// Starts one worker for each CPU.
pub fn start() -> std::io::Result<Runtime> {
    Builder::new_multi_thread().event_interval(EVENT_INTERVAL).thread_keep_alive(THREAD_KEEP_ALIVE).enable_all().build()
}

/// The same for an agent. It serves no public API, so it saves the system calls of a short [`EVENT_INTERVAL`].
pub fn start_for_agents() -> std::io::Result<Runtime> {
    Builder::new_multi_thread().thread_keep_alive(THREAD_KEEP_ALIVE).enable_all().build()
}

/// Starts the foreground runtime. Its tasks use the timers of the main one, so it must be dropped first.
pub fn start_foreground() -> std::io::Result<Runtime> {
    Builder::new_multi_thread().thread_name("foreground").event_interval(EVENT_INTERVAL).enable_all().build()
}

/// A world that differs from `world` only in that its tasks run on `runtime`.
pub fn world_on(runtime: &Handle, world: &World) -> World {
    World::new(Arc::new(OtherRuntime { runtime: runtime.clone(), world: world.clone() }))
}

struct OtherRuntime {
    runtime: Handle,
    world: World,
}

impl Host for OtherRuntime {
    fn spawn(&self, _name: &'static str, task: BoxFuture<'static, ()>) {
        let _detached = self.runtime.spawn(task);
    }

    fn now(&self) -> Mono {
        self.world.now()
    }

    fn wall(&self) -> Wall {
        self.world.wall()
    }

    fn time(&self) -> TimeBounds {
        self.world.time()
    }

    fn sleep_until(&self, when: Mono) -> BoxFuture<'static, ()> {
        self.world.sleep_until(when)
    }

    fn fill_random(&self, bytes: &mut [u8]) {
        self.world.fill_random(bytes);
    }

    fn disk(&self) -> Arc<dyn Disk> {
        self.world.disk()
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::oneshot;
    use world::os::OsHost;

    use super::*;

    #[test]
    fn foreground_task_runs_while_the_main_runtime_is_blocked() {
        // No thread drives this runtime.
        let blocked = Builder::new_current_thread().build().unwrap();
        let foreground = start_foreground().unwrap();
        let world = world_on(foreground.handle(), &OsHost::world(blocked.handle().clone(), &std::env::temp_dir()));
        let (sender, thread) = oneshot::channel();
        world.spawn("test", async move { sender.send(std::thread::current().name().map(str::to_owned)).unwrap() });
        assert_eq!(thread.blocking_recv().unwrap().as_deref(), Some("foreground"));
    }
}
