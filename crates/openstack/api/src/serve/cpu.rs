//! Polls CPU-heavy futures on a bounded number of blocking threads, so that the async workers stay responsive.
//!
//! Each poll is one job, and owners get equal shares of the threads' time. A future that waits occupies no thread.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use throttle::{FairQueue, Ticket};
use tokio::runtime::Handle;
use tokio::sync::{Notify, oneshot};
use world::{BoxFuture, World};

use super::owner::Owner;

/// Requests that take this many microseconds of CPU time on average are heavy.
const HEAVY_MICROS: u32 = 2_000;
/// The cap on one sample, so that a stalled machine affects only the next few requests.
const SAMPLE_MICROS_MAX: u32 = 64_000;
/// The number of averages. Pairs of owner and route that share one are merely misjudged.
const ESTIMATES: usize = 16_384;

type Job = Box<dyn FnOnce() + Send>;

/// A queue of jobs, and the threads that run them.
pub(super) struct CpuPool {
    world: World,
    threads_max: usize,
    owner_threads_max: usize,
    state: Mutex<PoolState>,
}

#[derive(Default)]
struct PoolState {
    queue: FairQueue<Owner, Job>,
    /// The owners of the running jobs, each with its number of them.
    running: BTreeMap<Owner, usize>,
    threads: usize,
}

/// Removes a job from the queue when its caller is dropped.
struct QueuedJob<'a>(&'a CpuPool, Ticket);

impl Drop for QueuedJob<'_> {
    fn drop(&mut self) {
        // The job is dropped after the lock is released.
        let _cancelled = self.0.state.lock().queue.remove(self.1);
    }
}

struct Wakeup(Notify);

impl Wake for Wakeup {
    fn wake(self: Arc<Self>) {
        self.0.notify_one();
    }
}

impl CpuPool {
    pub(super) fn new(world: &World, threads_max: usize, owner_threads_max: usize) -> Arc<CpuPool> {
        Arc::new(CpuPool { world: world.clone(), threads_max, owner_threads_max, state: Mutex::default() })
    }

    /// Runs `future` to its end. Returns its output and the time spent polling it, or `None` if it has panicked.
    pub(super) async fn run<T: Send + 'static>(
        self: &Arc<Self>,
        owner: &Owner,
        mut future: BoxFuture<'static, T>,
    ) -> Option<(T, Duration)> {
        let (wakeup, mut spent) = (Arc::new(Wakeup(Notify::new())), Duration::ZERO);
        loop {
            let (waker, world) = (Waker::from(Arc::clone(&wakeup)), self.world.clone());
            let (reply, polled) = oneshot::channel();
            let job = move || {
                let start = world.now();
                let poll = future.as_mut().poll(&mut Context::from_waker(&waker));
                let _cancelled = reply.send((future, poll, world.now().since(start)));
            };
            let queued = self.submit(owner, Box::new(job));
            let (returned, poll, took) = polled.await.ok()?;
            drop(queued);
            spent += took;
            match poll {
                Poll::Ready(output) => return Some((output, spent)),
                Poll::Pending => future = returned,
            }
            wakeup.0.notified().await;
        }
    }

    fn submit(self: &Arc<Self>, owner: &Owner, job: Job) -> QueuedJob<'_> {
        let mut state = self.state.lock();
        let ticket = state.queue.push(owner.clone(), 1, job);
        if state.threads < self.threads_max && self.may_start(&state.running, owner) {
            state.threads += 1;
            drop(state);
            let pool = Arc::clone(self);
            let _detached = Handle::current().spawn_blocking(move || pool.run_jobs());
        }
        QueuedJob(self, ticket)
    }

    fn may_start(&self, running: &BTreeMap<Owner, usize>, owner: &Owner) -> bool {
        running.get(owner).is_none_or(|count| *count < self.owner_threads_max)
    }

    /// Runs jobs until none may start.
    fn run_jobs(&self) {
        let mut state = self.state.lock();
        loop {
            let PoolState { queue, running, .. } = &mut *state;
            let Some((owner, job)) = queue.pop_where(|owner, _| self.may_start(running, owner)) else { break };
            *running.entry(owner.clone()).or_default() += 1;
            let start = self.world.now();
            // The caller learns of a panic from its closed channel.
            let _panicked = MutexGuard::unlocked(&mut state, || catch_unwind(AssertUnwindSafe(job)));
            state.queue.charge(&owner, u64::try_from(self.world.now().since(start).as_micros()).unwrap_or(u64::MAX));
            if let Some(count) = state.running.remove(&owner).filter(|count| *count > 1) {
                state.running.insert(owner, count - 1);
            }
        }
        state.threads -= 1;
    }
}

/// Moving averages of the CPU time of each owner's requests to each route, in microseconds.
pub(super) struct CostEstimates(Box<[AtomicU32]>);

impl Default for CostEstimates {
    fn default() -> CostEstimates {
        CostEstimates(std::iter::repeat_with(AtomicU32::default).take(ESTIMATES).collect())
    }
}

impl CostEstimates {
    pub(super) fn index(owner: &Owner, route: &str) -> usize {
        let mut hasher = DefaultHasher::new();
        (owner, route).hash(&mut hasher);
        hasher.finish() as usize % ESTIMATES
    }

    pub(super) fn is_heavy(&self, index: usize) -> bool {
        self.0[index].load(Ordering::Relaxed) >= HEAVY_MICROS
    }

    /// Of two concurrent samples, one may be lost.
    pub(super) fn record(&self, index: usize, spent: Duration) {
        let sample = u32::try_from(spent.as_micros()).unwrap_or(u32::MAX).min(SAMPLE_MICROS_MAX);
        let average = &self.0[index];
        average.store((average.load(Ordering::Relaxed) * 7 + sample) / 8, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use futures_util::FutureExt;
    use futures_util::future::join_all;

    use super::*;

    fn owner(name: &str) -> Owner {
        Owner::Project(name.parse().unwrap())
    }

    fn pool() -> Arc<CpuPool> {
        CpuPool::new(&world::os::OsHost::world(Handle::current(), &std::env::temp_dir()), 2, 1)
    }

    #[tokio::test]
    async fn busy_owner_leaves_a_thread_to_others() {
        let (pool, busy) = (pool(), owner("busy"));
        let (release, released) = mpsc::channel();
        let (released, started) = (Arc::new(Mutex::new(released)), Arc::new(AtomicU32::new(0)));
        let blocking = |_| {
            let (released, started) = (Arc::clone(&released), Arc::clone(&started));
            let block = async move {
                started.fetch_add(1, Ordering::Relaxed);
                released.lock().recv().unwrap()
            };
            pool.run::<()>(&busy, Box::pin(block))
        };
        let mut many = Box::pin(join_all((0..8).map(blocking)));
        assert!(many.as_mut().now_or_never().is_none());
        let waiting = async {
            tokio::task::yield_now().await;
            7
        };
        assert_eq!(pool.run(&owner("quiet"), Box::pin(waiting)).await.unwrap().0, 7);
        assert!(started.load(Ordering::Relaxed) <= 1);
        (0..8).for_each(|_| release.send(()).unwrap());
        assert!(many.await.iter().all(Option::is_some));
    }

    #[tokio::test]
    async fn panic_costs_no_thread() {
        let (pool, owner) = (pool(), owner("one"));
        for _ in 0..3 {
            assert!(pool.run::<()>(&owner, Box::pin(async { panic!("a defect") })).await.is_none());
        }
        assert!(pool.run(&owner, Box::pin(async {})).await.is_some());
    }

    #[test]
    fn estimate_follows_recent_requests() {
        let (estimates, index) = (CostEstimates::default(), CostEstimates::index(&owner("one"), "/servers"));
        estimates.record(index, Duration::from_millis(10));
        assert!(!estimates.is_heavy(index), "one request may have been preempted");
        estimates.record(index, Duration::from_secs(10));
        assert!(estimates.is_heavy(index));
        assert!(!estimates.is_heavy(CostEstimates::index(&owner("other"), "/servers")));
        (0..16).for_each(|_| estimates.record(index, Duration::from_micros(200)));
        assert!(!estimates.is_heavy(index));
    }
}
