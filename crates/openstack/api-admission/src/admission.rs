//! The shell around the scheduler: waiting, timers, jitter and reports.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use throttle::{BudgetSettings, Report, RetryBudget};
use tokio::sync::oneshot;
use world::{Mono, World};

use crate::backlog::Backlog;
use crate::cost::Usage;
use crate::flow::{Class, Flow};
use crate::lane::LaneKey;
use crate::pool::{self, MinimumSlots};
use crate::refusal::{self, CAPACITY_LIMIT, Cause, Refusal, SHARE_LIMIT};
use crate::retry::RetryState;
use crate::scheduler::{Decision, Rejection, Scheduler};

/// The interval at which waits and slots are checked while requests are queued.
const TICK: Duration = Duration::from_millis(100);
/// Shorter waits are not reported.
const REPORTED_WAIT_MIN: Duration = Duration::from_millis(250);
/// The refusals that are sent at once even to a client that ignores `Retry-After`. The rate follows that of successful
/// creates, so that it takes the same small part of a slow and of a fast machine.
const PROMPT_REFUSALS: BudgetSettings =
    BudgetSettings { burst: 500, per_second: 50, percent: 50, ..BudgetSettings::DEFAULT };
/// The reads that run without first yielding to the runtime. So few cannot form a queue there.
const PROMPT_READS: BudgetSettings = BudgetSettings { burst: 8, per_second: 250, ..BudgetSettings::DEFAULT };

type Queue = Scheduler<oneshot::Sender<Decision>>;

/// The admission control of one process. Clones share it.
#[derive(Clone)]
pub struct Admission(Arc<AdmissionState>);

struct AdmissionState {
    world: World,
    report: Report,
    backlog: Option<Arc<dyn Backlog>>,
    scheduler: Mutex<Queue>,
    /// Whether the timer task runs. It changes only under the scheduler's lock.
    is_ticking: AtomicBool,
    prompt_refusals: RetryBudget,
    prompt_reads: RetryBudget,
}

/// An admitted request. Dropping it ends the request.
pub struct Ticket {
    admission: Admission,
    id: u64,
    class: Class,
    usage: Usage,
}

impl Admission {
    /// Without a `backlog`, creates wait only for slots.
    pub fn new(world: &World, report: &Report, backlog: Option<Arc<dyn Backlog>>) -> Admission {
        let shared = Arc::new(AdmissionState {
            world: world.clone(),
            report: report.clone(),
            scheduler: Mutex::new(Scheduler::new(backlog.clone())),
            backlog,
            is_ticking: AtomicBool::new(false),
            prompt_refusals: RetryBudget::new(PROMPT_REFUSALS),
            prompt_reads: RetryBudget::new(PROMPT_READS),
        });
        for (index, name) in pool::NAMES.into_iter().enumerate() {
            let shared = Arc::downgrade(&shared);
            report.gauge(name, move || shared.upgrade().map(|it| it.scheduler.lock().load(index)).unwrap_or_default());
        }
        Admission(shared)
    }

    /// Sizes the queue for a server with this many connections.
    pub fn set_connections_max(&self, connections: usize) {
        self.0.scheduler.lock().set_connections_max(connections);
    }

    /// Sets the fewest slots for changes.
    pub fn set_changes_min(&self, min: MinimumSlots) {
        self.update(|scheduler, now| scheduler.set_changes_min(now, min));
    }

    /// Waits until the request may start. Dropping the future removes the request from the queue.
    ///
    /// `retry` is the state of the request's connection.
    pub async fn admit(&self, flow: &Flow, class: Class, retry: Option<&RetryState>) -> Result<Ticket, Refusal> {
        let AdmissionState { world, report, prompt_refusals, .. } = &*self.0;
        let key = Arc::new(LaneKey { class, flow: flow.clone() });
        let mut decision = None;
        let id = self.update(|scheduler, now| {
            scheduler.arrive(now, &key, || {
                let (sender, receiver) = oneshot::channel();
                decision = Some(receiver);
                sender
            })
        });
        let ticket = Ticket { admission: self.clone(), id, class, usage: Usage::default() };
        let Some(decision) = decision else { return Ok(ticket) };
        match decision.await.expect("the scheduler decides every request whose ticket exists") {
            Ok(waited) => {
                if waited >= REPORTED_WAIT_MIN {
                    report.delayed(world.now(), SHARE_LIMIT, flow.subject(), waited);
                }
                Ok(ticket)
            }
            Err(rejection) => {
                drop(ticket);
                let refusal = self.refuse(&key, rejection);
                let is_prompt = prompt_refusals.try_retry(world.now());
                if let Some(retry) = retry {
                    if !is_prompt {
                        retry.hold(world).await;
                    }
                    retry.set(world.now() + refusal.retry_after);
                }
                Err(refusal)
            }
        }
    }

    /// Reports a refusal, and words it.
    fn refuse(&self, key: &LaneKey, Rejection { cause, delay, waiting }: Rejection) -> Refusal {
        let AdmissionState { world, report, backlog, .. } = &*self.0;
        if let (Cause::Backlog, Some(backlog), Some(project)) = (cause, backlog, key.gated_project()) {
            let (drained, message) = backlog.refusal(project, waiting);
            return Refusal { cause, retry_after: self.jittered(drained.max(delay)), message };
        }
        let retry_after = self.jittered(delay);
        let (limit, message) = match cause {
            Cause::OverShare | Cause::Backlog => (SHARE_LIMIT, refusal::over_share_message(key, retry_after)),
            Cause::Overloaded => (CAPACITY_LIMIT, refusal::overloaded_message(key, retry_after)),
        };
        report.refused(world.now(), limit, key.flow.subject());
        Refusal { cause, retry_after, message }
    }

    /// Rounds `delay` up to seconds, and adds up to a quarter of it or one second.
    fn jittered(&self, delay: Duration) -> Duration {
        let seconds = (delay.as_secs_f64().ceil() as u64).max(1);
        Duration::from_secs(seconds + self.0.world.random_below((seconds / 4).max(1) + 1))
    }

    /// Applies an event, delivers the resulting decisions, and starts the timer task if requests wait.
    fn update<T>(&self, event: impl FnOnce(&mut Queue, Mono) -> T) -> T {
        let AdmissionState { world, scheduler, is_ticking, .. } = &*self.0;
        let mut scheduler = scheduler.lock();
        let result = event(&mut scheduler, world.now());
        let decided = std::mem::take(&mut scheduler.decided);
        let needs_timer = scheduler.queued() > 0 && !is_ticking.swap(true, Ordering::Relaxed);
        drop(scheduler);
        for (sender, decision) in decided {
            // The ticket of a request whose client has gone frees the slot.
            let _gone = sender.send(decision);
        }
        if needs_timer {
            world.spawn("api admission", self.clone().tick_while_queued());
        }
        result
    }

    fn tick_while_queued(self) -> world::BoxFuture<'static, ()> {
        Box::pin(async move {
            let AdmissionState { world, backlog, is_ticking, .. } = &*self.0;
            let mut seen = 0;
            loop {
                let due = world.now() + TICK;
                while let Some(backlog) = backlog.as_ref().filter(|_| world.now() < due)
                    && let Ok(changes) = world.timeout_at(due, backlog.changed(seen)).await
                {
                    seen = changes;
                    self.update(|scheduler, now| scheduler.backlog_changed(now));
                }
                world.sleep_until(due).await;
                let continues = self.update(|scheduler, now| {
                    scheduler.tick(now);
                    let continues = scheduler.queued() > 0;
                    is_ticking.store(continues, Ordering::Relaxed);
                    continues
                });
                if !continues {
                    return;
                }
            }
        })
    }

    /// The number of requests and of lanes.
    #[cfg(test)]
    pub(crate) fn size(&self) -> (usize, usize) {
        self.0.scheduler.lock().size()
    }
}

impl Ticket {
    /// Decides whether the request must yield to the runtime before it runs. Call it once.
    ///
    /// A read may finish without ever waiting. Unless it yields, a flood of them queues in the runtime instead of the fair
    /// queue. But a yield waits behind all runnable tasks, such as a flood of creates, so infrequent reads are exempt.
    pub fn must_yield(&self) -> bool {
        let AdmissionState { world, prompt_reads, .. } = &*self.admission.0;
        self.class == Class::Read && !prompt_reads.try_retry(world.now())
    }

    /// Frees the slot, because the request now waits for a client or a node. It still counts toward its flow's bound.
    pub fn release_slot(&self) {
        self.admission.update(|scheduler, now| scheduler.release_slot(now, self.id));
    }

    /// Ends the request, and charges its flow for `usage`.
    pub fn finish(mut self, usage: Usage) {
        self.usage = usage;
        if usage.succeeded && matches!(self.class, Class::Create | Class::Change) {
            self.admission.0.prompt_refusals.succeeded();
        }
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        self.admission.update(|scheduler, now| scheduler.leave(now, self.id, self.usage));
    }
}
