//! Shares a coordinator among projects. An operation needs two resources, each with a queue of its own:
//!
//! - a *turn* while it uses the CPU and the store. Turns are few, and their number follows measured latency (`turns`).
//! - a *command slot* while a node executes its command. Slots are many, since a command may take minutes (`slots`).
//!
//! An operation never holds one while it waits for the other, and holds neither while it waits for a timer or for another
//! operation. So the queues cannot deadlock. Nothing here is stored: after a restart the operations queue again.

mod slots;
mod turns;

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::Mutex;
use throttle::{Load, Report, Subject};
use tokio::sync::{Notify, oneshot};
use world::{Mono, World};

use crate::record::Operation;

use slots::{Demand, SlotId, Slots};
pub(crate) use turns::Lane;
use turns::{TurnId, Turns};

/// The names of the two limits in the [`Report`].
const TURNS: &str = "operation-turns";
const SLOTS: &str = "node-commands";

/// Shorter waits are not reported.
const REPORTED_WAIT_MIN: Duration = Duration::from_millis(250);

/// The project that requested `operation`; `None` for operators, for the cell's own operations, and for unsigned ones.
///
/// The signature is not verified: the result only orders and counts operations.
pub fn project_of(operation: &Operation) -> Option<String> {
    operation.decode_claims().map(|claims| claims.project).filter(|project| !project.is_empty())
}

/// A group of operations that gets one share.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Flow {
    /// The operations of a project.
    Project(Arc<str>),
    /// The operations of one workflow that name no project.
    Workflow(Arc<str>),
}

/// The properties of an operation that decide its share.
#[derive(Clone, Debug)]
pub(crate) struct Class {
    pub(crate) flow: Flow,
    /// Whether an operator or the cell itself has started it.
    pub(crate) is_internal: bool,
}

impl Class {
    pub(crate) fn of(operation: &Operation) -> Class {
        match operation.decode_claims() {
            Some(claims) if !claims.project.is_empty() => {
                Class { flow: Flow::Project(claims.project.into()), is_internal: false }
            }
            claims => Class {
                flow: Flow::Workflow(operation.kind.as_str().into()),
                is_internal: claims.is_some_and(|claims| !claims.is_user),
            },
        }
    }
}

type Waiter = oneshot::Sender<()>;

/// Both queues of one coordinator.
pub(crate) struct Queues {
    world: World,
    turns: Mutex<Turns<Waiter>>,
    slots: Mutex<Slots<Waiter>>,
    /// Notified when an operation has to wait for a turn.
    turn_awaited: Notify,
    report: OnceLock<Report>,
}

impl Queues {
    /// Queues that allow at most `ceiling` turns, and as many commands.
    pub(crate) fn start(world: &World, ceiling: usize) -> Arc<Queues> {
        let queues = Arc::new(Queues {
            world: world.clone(),
            turns: Mutex::new(Turns::new(ceiling)),
            slots: Mutex::new(Slots::new(ceiling)),
            turn_awaited: Notify::new(),
            report: OnceLock::new(),
        });
        world.spawn("overdue turns", Arc::clone(&queues).replace_overdue_turns());
        queues
    }

    pub(crate) fn set_ceiling(&self, ceiling: usize) {
        self.change_turns(|turns, _| turns.set_ceiling(ceiling));
        self.change_slots(|slots| slots.set_ceiling(ceiling));
        self.turn_awaited.notify_one();
    }

    pub(crate) fn set_turns_min(&self, min: usize) {
        self.change_turns(|turns, _| turns.set_min(min));
    }

    pub(crate) fn report_to(self: &Arc<Self>, report: &Report) {
        self.report.get_or_init(|| report.clone());
        let gauge = |name, load: fn(&Queues) -> Load| {
            let queues = Arc::downgrade(self);
            report.gauge(name, move || queues.upgrade().map(|queues| load(&queues)).unwrap_or_default());
        };
        gauge(TURNS, |queues| queues.turns.lock().load());
        gauge(SLOTS, |queues| queues.slots.lock().load());
    }

    /// Its timer runs only while operations wait.
    async fn replace_overdue_turns(self: Arc<Self>) {
        loop {
            match self.change_turns(Turns::mark_overdue) {
                Some(when) => self.world.sleep_until(when).await,
                None => self.turn_awaited.notified().await,
            }
        }
    }

    /// Applies `change`, and wakes the operations that get a turn as a result.
    fn change_turns<T>(&self, change: impl FnOnce(&mut Turns<Waiter>, Mono) -> T) -> T {
        let (now, mut turns) = (self.world.now(), self.turns.lock());
        let result = change(&mut turns, now);
        while let Some(waiter) = turns.grant(now) {
            let _cancelled = waiter.send(());
        }
        result
    }

    fn change_slots(&self, change: impl FnOnce(&mut Slots<Waiter>)) {
        let mut slots = self.slots.lock();
        change(&mut slots);
        while let Some(waiter) = slots.grant() {
            let _cancelled = waiter.send(());
        }
    }
}

/// A turn, or a position in the queue for one.
struct Turn {
    queues: Arc<Queues>,
    id: TurnId,
}

impl Drop for Turn {
    fn drop(&mut self) {
        self.queues.change_turns(|turns, now| turns.release(now, self.id));
    }
}

/// The permission to have one command in progress on a node. Dropping it releases it.
#[must_use]
pub struct CommandSlot {
    queues: Arc<Queues>,
    id: SlotId,
    demand: Demand,
}

impl Drop for CommandSlot {
    fn drop(&mut self) {
        self.queues.change_slots(|slots| slots.release(self.id, &self.demand));
    }
}

/// One operation's use of the queues.
pub(crate) struct Participant {
    queues: Arc<Queues>,
    class: OnceLock<Class>,
    state: Mutex<ParticipantState>,
}

#[derive(Default)]
struct ParticipantState {
    turn: Option<Turn>,
    /// Whether its latest turn was in the urgent lane.
    is_urgent: bool,
    is_queued: bool,
    waited: Duration,
}

impl Participant {
    pub(crate) fn new(queues: &Arc<Queues>) -> Arc<Participant> {
        Arc::new(Participant { queues: Arc::clone(queues), class: OnceLock::new(), state: Mutex::default() })
    }

    /// The class of `operation`, which must be this participant's.
    pub(crate) fn classify(&self, operation: &Operation) -> &Class {
        self.class.get_or_init(|| Class::of(operation))
    }

    fn flow(&self) -> &Flow {
        &self.class.get().expect("an operation is classified before it queues").flow
    }

    /// Waits for a turn, unless it has one. Dropping the future leaves the queue.
    pub(crate) async fn take_turn(&self, lane: Lane) {
        {
            let mut state = self.state.lock();
            state.is_urgent = lane == Lane::Urgent;
            if state.turn.is_some() {
                return;
            }
        }
        let (id, granted) = self.queues.change_turns(|turns, now| match turns.try_start(now, lane) {
            Some(id) => (id, None),
            None => {
                let (waiter, granted) = oneshot::channel();
                (turns.enqueue(lane, self.flow().clone(), waiter), Some(granted))
            }
        });
        let turn = Turn { queues: Arc::clone(&self.queues), id };
        if let Some(granted) = granted {
            self.queues.turn_awaited.notify_one();
            self.wait(TURNS, granted).await;
        }
        self.state.lock().turn = Some(turn);
    }

    pub(crate) fn end_turn(&self) {
        let _ended = self.state.lock().turn.take();
    }

    /// Ends its turn, and waits for a slot on `node`.
    pub(crate) async fn command_slot(&self, node: &str) -> CommandSlot {
        self.end_turn();
        let demand = Demand { flow: self.flow().clone(), node: node.into(), is_urgent: self.state.lock().is_urgent };
        let (id, granted) = {
            let mut slots = self.queues.slots.lock();
            match slots.try_take(&demand) {
                Some(id) => (id, None),
                None => {
                    let (waiter, granted) = oneshot::channel();
                    (slots.enqueue(&demand, waiter), Some(granted))
                }
            }
        };
        let slot = CommandSlot { queues: Arc::clone(&self.queues), id, demand };
        if let Some(granted) = granted {
            self.wait(SLOTS, granted).await;
        }
        slot
    }

    /// Whether it waits in either queue.
    pub(crate) fn is_queued(&self) -> bool {
        self.state.lock().is_queued
    }

    /// The time that it has spent in queues since the previous call.
    pub(crate) fn take_waited(&self) -> Duration {
        std::mem::take(&mut self.state.lock().waited)
    }

    async fn wait(&self, limit: &'static str, granted: oneshot::Receiver<()>) {
        self.state.lock().is_queued = true;
        let _wait = Wait { participant: self, limit, since: self.queues.world.now() };
        // The sender stays in the queue until it is used.
        let _granted = granted.await;
    }
}

/// Accounts for a wait when it ends, also by cancellation.
struct Wait<'a> {
    participant: &'a Participant,
    limit: &'static str,
    since: Mono,
}

impl Drop for Wait<'_> {
    fn drop(&mut self) {
        let Participant { queues, state, .. } = self.participant;
        let now = queues.world.now();
        let waited = now.since(self.since);
        {
            let mut state = state.lock();
            state.is_queued = false;
            state.waited += waited;
        }
        if let (Some(report), Flow::Project(project)) = (queues.report.get(), self.participant.flow())
            && waited >= REPORTED_WAIT_MIN
        {
            report.delayed(now, self.limit, Subject::Project(project.to_string()), waited);
        }
    }
}
