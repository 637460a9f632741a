//! The scenario `overload`: no mix of load and faults may leave a state that sustains itself.
//!
//! The store and the nodes have a finite throughput. Impatient tenants create servers at about half of it, from the
//! start to the end; with all their retries they would exceed it. For a while, a seeded [`Mix`] of triggers is added:
//! a flood, a slow store, slow nodes, crashes and an outage. Within a bounded time after that, goodput, queues and
//! retries must be normal again. Then the tenants stop, and the [`invariants`](crate::invariants) must hold.
//!
//! Creates pass through the product's admission control and backlog. Without admission control the retries keep the
//! store busy with requests whose clients have gone, which shows that the check can fail.

mod clients;
mod mix;
mod triggers;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use coordinator::Operation;
use parking_lot::Mutex;
use placement::quota::Limits;
use servers::{Server, VmState};
use store::core::Core;
use store::{Record, Txn};
use tokio::sync::mpsc::UnboundedReceiver;
use world::Mono;

use crate::cell::{Answer, Cell, Daemon};
use crate::churn::{self, Counts};
use clients::{Clients, Task};
use mix::Mix;

pub use mix::SMALLEST_SEED;

/// The cell is judged by the tasks that began within a window of this length.
const WINDOW: Duration = Duration::from_secs(5);
/// The time that those tasks get to finish.
const GRACE: Duration = Duration::from_secs(3);
/// The bound on recovery: this much for failure detection and backoffs, plus a multiple of the triggers' duration for
/// the accepted operations, which finish while the tenants use half of the capacity.
const RECOVERY_MIN: Duration = Duration::from_secs(60);
const RECOVERY_PER_TRIGGER: u32 = 6;
/// In a normal cell, the unfinished operations are those of at most this much time.
const QUEUED_MAX: Duration = Duration::from_secs(3);
/// A normal cell runs at most this many times the tasks' steps that it ran before the triggers. Every retry is a step.
const ACTIVITY_MAX: f64 = 2.0;
const ENDS_WITHIN: Duration = Duration::from_secs(1800);
const POLL_INTERVAL: Duration = Duration::from_millis(500);
const RESTART_PAUSE: Duration = Duration::from_millis(100);

/// Whether creates pass through admission control.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protection {
    /// They do, as in the product.
    On,
    /// Every request is executed at once.
    Off,
}

/// Runs the scenario to its end, and returns the violations.
pub async fn run(
    cell: Arc<Cell>,
    mut exited: UnboundedReceiver<Daemon>,
    protection: Protection,
) -> (Vec<String>, Counts) {
    let mix = Mix::of(cell.exec.seed());
    cell.exec.note("scenario", "mix", &format!("{mix:?}"));
    let supervisor = Arc::clone(&cell);
    cell.outside.spawn("supervisor", async move {
        while let Some(daemon) = exited.recv().await {
            supervisor.kill(daemon);
            supervisor.outside.sleep(RESTART_PAUSE).await;
            supervisor.start(daemon);
        }
    });
    let (oracle, counts, tasks) = (Mutex::default(), Mutex::default(), Mutex::default());
    let clients = Arc::new(Clients { cell, mix, protection, oracle, counts, tasks, stopped: Mutex::new(false) });
    let mut complaints = match play(&clients).await {
        Ok(()) => churn::judge(&clients.cell, &clients.oracle, false).await,
        Err(complaint) => vec![format!("{complaint}; {:?}", clients.mix)],
    };
    complaints.extend(clients.oracle.lock().complaints.iter().cloned());
    let (commits, taken) = (clients.cell.store.revision().as_u64(), clients.cell.store.taken_over());
    let counts = Counts { commits, taken, ..*clients.counts.lock() };
    (complaints, counts)
}

async fn play(clients: &Arc<Clients>) -> Result<(), String> {
    let (cell, mix) = (&clients.cell, &clients.mix);
    // A retransmission would look like overload, so segments are lost only during the triggers.
    cell.net.set_lossless(true);
    cell.daemons().into_iter().for_each(|daemon| cell.start(daemon));
    until_nothing(cell, Cell::absent).await?;
    lift_quotas(cell, mix.projects()).await?;
    cell.store.limit_throughput(mix.commit);
    cell.nodes().iter().for_each(|node| cell.start_times.set(node, mix.start));

    cell.outside.spawn("tenants", Arc::clone(clients).run_tenants());
    let calm = observe(clients).await;
    if let Some(symptom) = calm.symptom(mix, &calm) {
        return Err(format!("the cell is overloaded before the triggers: {symptom}"));
    }
    triggers::run(clients).await;
    let ended = cell.outside.now();
    let bound = RECOVERY_MIN + mix.span * RECOVERY_PER_TRIGGER;
    loop {
        let waited = cell.outside.now().since(ended);
        let Some(symptom) = observe(clients).await.symptom(mix, &calm) else {
            cell.exec.note("scenario", "healed", &format!("after {} s", waited.as_secs()));
            clients.counts.lock().healing = waited.as_secs();
            break;
        };
        cell.exec.note("scenario", "not normal", &symptom);
        if waited >= bound {
            return Err(format!("overload sustains itself {} s after its triggers: {symptom}", waited.as_secs()));
        }
    }
    *clients.stopped.lock() = true;
    cell.outside.sleep(mix.patience * mix.attempts).await;
    until_nothing(cell, churn::pending).await
}

/// Waits until `pending` lists nothing.
async fn until_nothing(cell: &Cell, pending: fn(&Cell) -> Vec<String>) -> Result<(), String> {
    let begun = cell.outside.now();
    while let Some(first) = pending(cell).into_iter().next() {
        if cell.outside.now().since(begun) > ENDS_WITHIN {
            return Err(format!("after {ENDS_WITHIN:?} this is still pending: {first}"));
        }
        cell.outside.sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

async fn lift_quotas(cell: &Cell, projects: Vec<String>) -> Result<(), String> {
    let mut txn = Txn::new();
    for project in projects {
        let limits = BTreeMap::from(["instances", "cores", "ram"].map(|resource| (resource.to_owned(), -1)));
        let limits = Limits { project, limits };
        txn.create(limits.key(), limits.encode());
    }
    match cell.ask(|control| Box::pin(async move { control.servers.view().store().commit(txn).await })).await {
        Answer::Received(Ok(_)) => Ok(()),
        failed @ (Answer::Received(Err(_)) | Answer::Down | Answer::Broken) => {
            Err(format!("the quotas cannot be lifted: {failed:?}"))
        }
    }
}

/// The state of the cell after a window and its grace period.
struct Observation {
    /// The tenants' tasks that began in the window.
    tasks: usize,
    /// Those whose server is ACTIVE.
    done: usize,
    /// Their requests.
    attempts: u32,
    /// Unfinished operations of all projects.
    operations: usize,
    steps: u64,
}

async fn observe(clients: &Clients) -> Observation {
    let cell = &clients.cell;
    let (begun, steps): (Mono, u64) = (cell.outside.now(), cell.exec.steps());
    cell.outside.sleep(WINDOW + GRACE).await;
    let (durable, all) = (cell.store.durable(), clients.tasks.lock());
    let tasks: Vec<&Task> = all.iter().filter(|task| (begun..begun + WINDOW).contains(&task.begun)).collect();
    Observation {
        tasks: tasks.len(),
        done: tasks.iter().filter(|task| task.server.as_ref().is_some_and(|id| is_active(&durable, id))).count(),
        attempts: tasks.iter().map(|task| task.attempts).sum(),
        operations: durable.range(&Operation::all(), usize::MAX).entries.len(),
        steps: cell.exec.steps() - steps,
    }
}

fn is_active(durable: &Core, id: &str) -> bool {
    let server = durable.get(&Server::key_of_text(&id)).and_then(|entry| Server::decode_entry(&entry).ok());
    server.is_some_and(|(server, _)| server.state.kind() == VmState::Active)
}

impl Observation {
    /// Describes the observation, unless it is as normal as the `calm` one.
    fn symptom(&self, mix: &Mix, calm: &Observation) -> Option<String> {
        let Observation { tasks, done, attempts, operations, steps } = *self;
        let activity = steps as f64 / calm.steps as f64;
        let is_normal = tasks > 0
            && done == tasks
            && attempts as usize == tasks
            && operations as f64 <= QUEUED_MAX.div_duration_f64(mix.interval())
            && activity <= ACTIVITY_MAX;
        let symptom = format!(
            "{done} of {tasks} tasks are done after {attempts} requests, {operations} operations are unfinished, and \
             the cell is {activity:.1} times as active as before"
        );
        (!is_normal).then_some(symptom)
    }
}
