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
use throttle::FairQueue;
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

/// The number of cores, and at least two.
pub(super) fn cores() -> usize {
    std::thread::available_parallelism().map_or(2, usize::from).max(2)
}

/// The order of one owner's jobs.
#[derive(Clone, Copy, PartialEq, Eq)]
enum JobOrder {
    /// The order of arrival.
    Oldest,
    /// Futures that have started, then alternately the oldest and the newest. The oldest therefore cannot starve, and
    /// half of the time goes to clients that are still waiting, however long the queue is.
    BothEnds,
}

/// A queue of jobs, and the threads that run them.
pub(super) struct CpuPool {
    world: World,
    threads_max: usize,
    owner_threads_max: usize,
    order: JobOrder,
    state: Mutex<PoolState>,
}

#[derive(Default)]
struct PoolState {
    /// One turn for each queued job. Its owner's [`Jobs`] decide which job takes it.
    queue: FairQueue<Owner, ()>,
    jobs: BTreeMap<Owner, Jobs>,
    submitted: u64,
    /// The owners of the running jobs, each with its number of them.
    running: BTreeMap<Owner, usize>,
    threads: usize,
}

/// The queued jobs of one owner, by number.
#[derive(Default)]
struct Jobs {
    /// These go first.
    started: BTreeMap<u64, Job>,
    others: BTreeMap<u64, Job>,
    is_newest_next: bool,
}

impl Jobs {
    fn pop(&mut self, order: JobOrder) -> Option<Job> {
        if let Some((_, job)) = self.started.pop_first() {
            return Some(job);
        }
        let is_newest = self.is_newest_next;
        self.is_newest_next = order == JobOrder::BothEnds && !is_newest;
        let next = if is_newest { self.others.pop_last() } else { self.others.pop_first() };
        next.map(|(_, job)| job)
    }

    fn remove(&mut self, number: u64) -> Option<Job> {
        self.started.remove(&number).or_else(|| self.others.remove(&number))
    }
}

impl PoolState {
    /// Removes the job of `owner` that `choose` selects.
    fn take(&mut self, owner: &Owner, choose: impl FnOnce(&mut Jobs) -> Option<Job>) -> Option<Job> {
        let jobs = self.jobs.get_mut(owner)?;
        let job = choose(jobs);
        if jobs.started.is_empty() && jobs.others.is_empty() {
            self.jobs.remove(owner);
        }
        job
    }
}

/// Removes a job from the queue when its caller is dropped.
struct QueuedJob<'a> {
    pool: &'a CpuPool,
    owner: &'a Owner,
    number: u64,
}

impl Drop for QueuedJob<'_> {
    fn drop(&mut self) {
        let mut state = self.pool.state.lock();
        let cancelled = state.take(self.owner, |jobs| jobs.remove(self.number));
        if cancelled.is_some() {
            state.queue.pop_newest(self.owner);
        }
        // The job is dropped after the lock is released.
        drop(state);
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
        let (world, order) = (world.clone(), JobOrder::Oldest);
        Arc::new(CpuPool { world, threads_max, owner_threads_max, order, state: Mutex::default() })
    }

    /// A pool for short futures whose clients give up after a while. One owner may use all threads.
    pub(super) fn for_handshakes(world: &World, threads_max: usize) -> Arc<CpuPool> {
        let (world, order) = (world.clone(), JobOrder::BothEnds);
        Arc::new(CpuPool { world, threads_max, owner_threads_max: threads_max, order, state: Mutex::default() })
    }

    /// Runs `future` to its end. Returns its output and the time spent polling it, or `None` if it has panicked.
    pub(super) async fn run<T: Send + 'static>(
        self: &Arc<Self>,
        owner: &Owner,
        mut future: BoxFuture<'static, T>,
    ) -> Option<(T, Duration)> {
        let (wakeup, mut spent) = (Arc::new(Wakeup(Notify::new())), Duration::ZERO);
        let mut has_started = false;
        loop {
            let (waker, world) = (Waker::from(Arc::clone(&wakeup)), self.world.clone());
            let (reply, polled) = oneshot::channel();
            let job = move || {
                let start = world.now();
                let poll = future.as_mut().poll(&mut Context::from_waker(&waker));
                let _cancelled = reply.send((future, poll, world.now().since(start)));
            };
            let queued = self.submit(owner, Box::new(job), has_started);
            let (returned, poll, took) = polled.await.ok()?;
            drop(queued);
            spent += took;
            has_started = true;
            match poll {
                Poll::Ready(output) => return Some((output, spent)),
                Poll::Pending => future = returned,
            }
            wakeup.0.notified().await;
        }
    }

    fn submit<'a>(self: &'a Arc<Self>, owner: &'a Owner, job: Job, has_started: bool) -> QueuedJob<'a> {
        let mut state = self.state.lock();
        state.submitted += 1;
        let number = state.submitted;
        state.queue.push(owner.clone(), 1, ());
        let jobs = state.jobs.entry(owner.clone()).or_default();
        let list = if has_started && self.order == JobOrder::BothEnds { &mut jobs.started } else { &mut jobs.others };
        list.insert(number, job);
        if state.threads < self.threads_max && self.may_start(&state.running, owner) {
            state.threads += 1;
            drop(state);
            let pool = Arc::clone(self);
            let _detached = Handle::current().spawn_blocking(move || pool.run_jobs());
        }
        QueuedJob { pool: self, owner, number }
    }

    fn may_start(&self, running: &BTreeMap<Owner, usize>, owner: &Owner) -> bool {
        running.get(owner).is_none_or(|count| *count < self.owner_threads_max)
    }

    /// Runs jobs until none may start.
    fn run_jobs(&self) {
        let mut state = self.state.lock();
        loop {
            let PoolState { queue, running, .. } = &mut *state;
            let Some((owner, ())) = queue.pop_where(|owner, _| self.may_start(running, owner)) else { break };
            let Some(job) = state.take(&owner, |jobs| jobs.pop(self.order)) else { continue };
            *state.running.entry(owner.clone()).or_default() += 1;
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
    async fn handshakes_resume_first_then_run_from_both_ends() {
        let world = world::os::OsHost::world(Handle::current(), &std::env::temp_dir());
        for (pool, expected) in
            [(CpuPool::for_handshakes(&world, 1), [5, 0, 4, 2, 3]), (CpuPool::new(&world, 1, 1), [0, 2, 3, 4, 5])]
        {
            // The test takes the place of the only thread.
            pool.state.lock().threads = 1;
            let (owner, (ran, order)) = (owner("one"), mpsc::channel::<u32>());
            let mut queued = Vec::new();
            for number in 0..6 {
                let ran = ran.clone();
                queued.push(pool.submit(&owner, Box::new(move || ran.send(number).unwrap()), number == 5));
            }
            drop(queued.remove(1));
            assert_eq!(pool.state.lock().queue.len(), 5);
            pool.run_jobs();
            assert_eq!(order.try_iter().collect::<Vec<_>>(), expected);
            assert!(pool.state.lock().jobs.is_empty());
        }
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
