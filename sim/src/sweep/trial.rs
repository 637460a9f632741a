//! One run of a script, with the faults of a plan.

use std::collections::BTreeSet;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use recording::Recorder;

use super::{Script, script};
use crate::cell::{Answer, Cell, Daemon, Shape, Size};
use crate::churn::{self, Oracle};
use crate::exec::points::{Boundary, Failure, Hook};
use crate::exec::{Exec, Limits, Process};
use crate::net::LATE_NANOS;
use crate::run::text_of;
use crate::store::WorkflowId;
use crate::{content, recycling};

/// One node on each of two machines; each control role has a process of its own, so that every hop is a boundary.
const fn size(script: Script, coordinators: usize) -> Size {
    let control = Shape::Apart { apis: 1, coordinators, instances: 1 };
    let upgraded = script.is_upgraded();
    let large = matches!(script, Script::Wide(_));
    Size { control, agents: 2, nodes: 1, bucket: matches!(script, Script::Import), upgraded, large }
}

/// Number of coordinators that the faults of `plan` require.
pub(super) fn coordinators(plan: &[Injection]) -> usize {
    if plan.iter().any(|injection| matches!(injection.fault, FaultKind::Lost | FaultKind::PauseUnreplaced)) {
        2
    } else {
        1
    }
}

/// Limits of one run.
const LIMITS: Limits = Limits { steps: 2_000_000, nanos: 6 * 3600 * 1_000_000_000 };
/// How long a killed process stays down.
const RESTART_DELAY: Duration = Duration::from_millis(300);
/// How long a process is paused: longer than any timeout and any operation's time budget.
const PAUSE_NANOS: u64 = 1_200_000_000_000;
/// All operations must finish within this time.
const ENDS_WITHIN: Duration = Duration::from_secs(2 * 3600);
/// Polling interval: short at first, to measure the recovery time, and longer later.
const POLL_FAST: Duration = Duration::from_millis(50);
const POLL_SLOW: Duration = Duration::from_secs(1);
const FAST_POLLS: u32 = 200;
/// Time for in-flight reports to arrive and for keepalives to detect dead peers.
const SETTLING: Duration = Duration::from_secs(30);

/// The fault injected into a process at a boundary.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FaultKind {
    /// It is killed, and started again a moment later.
    Crash,
    /// It is paused for longer than any timeout; a replacement is started if its role allows a second instance.
    Pause,
    /// Paused processes resume, after their replacement has reached this boundary.
    Wake,
    /// A coordinator is killed permanently: the other one must take over.
    Lost,
    /// A coordinator is paused for longer than any timeout and not replaced: the other one must take over, and then it
    /// resumes.
    PauseUnreplaced,
    /// The owner of the script's server deletes it.
    Delete,
    /// All guests power themselves off.
    GuestsEnd,
    /// An agent is killed, and its machine's guests power themselves off while it is down.
    GuestsEndUnseen,
    /// The effect fails, as do the next ones at the same point, this many times in total.
    Fail(Failure, u32),
}

/// A fault and the boundary at which it is injected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct Injection {
    /// The boundary's number.
    pub at: usize,
    /// The fault to inject.
    pub fault: FaultKind,
}

impl Injection {
    /// Whether messages are still in flight when the operation has finished.
    fn delays_messages(&self) -> bool {
        matches!(self.fault, FaultKind::Fail(Failure::DoneLate | Failure::DoneAgain, _))
    }
}

impl std::fmt::Display for Injection {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.fault {
            FaultKind::Crash => write!(f, "{}:crash", self.at),
            FaultKind::Pause => write!(f, "{}:pause", self.at),
            FaultKind::Lost => write!(f, "{}:gone", self.at),
            FaultKind::PauseUnreplaced => write!(f, "{}:held", self.at),
            FaultKind::Wake => write!(f, "{}:wake", self.at),
            FaultKind::Delete => write!(f, "{}:delete", self.at),
            FaultKind::GuestsEnd => write!(f, "{}:guests-end", self.at),
            FaultKind::GuestsEndUnseen => write!(f, "{}:guests-end-unseen", self.at),
            FaultKind::Fail(failure, times) => {
                write!(f, "{}:{}:{times}", self.at, failure.name().replace(", ", "-").replace(' ', "-"))
            }
        }
    }
}

impl From<Injection> for String {
    fn from(injection: Injection) -> String {
        injection.to_string()
    }
}

impl TryFrom<String> for Injection {
    type Error = String;

    fn try_from(text: String) -> Result<Injection, String> {
        text.parse()
    }
}

impl std::str::FromStr for Injection {
    type Err = String;

    fn from_str(text: &str) -> Result<Injection, String> {
        let unknown = || format!("{text:?} is not NUMBER:FAULT or NUMBER:FAILURE:TIMES");
        let mut parts = text.split(':');
        let at = parts.next().and_then(|at| at.parse().ok()).ok_or_else(unknown)?;
        let failure = |name: &str| match name {
            "refused" => Some(Failure::Refused),
            "not-done" => Some(Failure::NotDone),
            "done-not-said" => Some(Failure::DoneUnacknowledged),
            "done-late" => Some(Failure::DoneLate),
            "done-again" => Some(Failure::DoneAgain),
            _ => None,
        };
        let fault = match (parts.next().ok_or_else(unknown)?, parts.next()) {
            ("crash", None) => FaultKind::Crash,
            ("pause", None) => FaultKind::Pause,
            ("gone", None) => FaultKind::Lost,
            ("held", None) => FaultKind::PauseUnreplaced,
            ("wake", None) => FaultKind::Wake,
            ("delete", None) => FaultKind::Delete,
            ("guests-end", None) => FaultKind::GuestsEnd,
            ("guests-end-unseen", None) => FaultKind::GuestsEndUnseen,
            (name, Some(times)) => {
                FaultKind::Fail(failure(name).ok_or_else(unknown)?, times.parse().map_err(|_| unknown())?)
            }
            _ => return Err(unknown()),
        };
        Ok(Injection { at, fault })
    }
}

/// A boundary that a run reached.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Point {
    /// The process that reached it.
    pub who: Daemon,
    /// Which side of which effect.
    pub boundary: Boundary,
    /// The effect's subject.
    pub detail: String,
}

/// The result of a run.
#[derive(Clone, Debug, Default)]
pub struct Trial {
    /// The boundaries, in order.
    pub points: Vec<Point>,
    /// Whether every fault was injected.
    pub injected: bool,
    /// Operations that did not finish.
    pub stuck: Vec<String>,
    /// Other violations.
    pub violations: Vec<String>,
    /// Effects from the last fault until all operations finished.
    pub recovery_effects: usize,
    /// Simulated nanoseconds from the last fault (for a pause, its end) until all operations finished.
    pub recovery_nanos: u64,
    /// Workflows that ran after the script's preparation.
    pub workflows: BTreeSet<WorkflowId>,
    /// Their steps that were undone, as workflow and position.
    pub undone: BTreeSet<(WorkflowId, usize)>,
    /// The event log.
    pub lines: Vec<String>,
    /// A hash of the order and the times at which tasks ran.
    pub fingerprint: u64,
}

/// Called with each boundary's number, until it returns the plan of the run.
pub(super) type ChoosePlan = Box<dyn FnMut(usize) -> Option<Vec<Injection>> + Send>;

#[derive(Default)]
struct Progress {
    points: Vec<Point>,
    plan: Vec<Injection>,
    choose: Option<ChoosePlan>,
    /// The number of faults of the plan that were injected.
    injected: usize,
    failing: Option<(Point, Failure, u32)>,
    /// Time and boundary of the last injected fault.
    last: (u64, usize),
    /// Unanswered requests sent by an injected fault.
    pending_requests: usize,
}

impl Progress {
    fn new(plan: &[Injection]) -> Progress {
        Progress { plan: plan.to_vec(), ..Progress::default() }
    }
}

/// Runs `script` with the faults of `plan`, which is sorted by boundary number.
pub fn run(script: Script, seed: u64, plan: &[Injection]) -> Trial {
    run_among(script, 0, seed, plan)
}

/// Runs `script` with a plan that is chosen during the run.
pub(super) fn run_choosing(script: Script, coordinators: usize, seed: u64, choose: ChoosePlan) -> Trial {
    run_in(script, size(script, coordinators), 0, seed, Progress { choose: Some(choose), ..Progress::default() }).0
}

/// [`run`], for the recordings of its operations.
pub fn recorders(script: Script, seed: u64, plan: &[Injection]) -> Vec<Arc<Recorder>> {
    run_in(script, size(script, coordinators(plan)), 0, seed, Progress::new(plan)).1
}

/// Runs `script` without faults in a cell with two coordinators.
pub fn run_with_two(script: Script, seed: u64) -> Trial {
    run_in(script, size(script, 2), 0, seed, Progress::default()).0
}

/// Runs `script` in a cell with `others` other servers.
pub fn run_among(script: Script, others: usize, seed: u64, plan: &[Injection]) -> Trial {
    run_in(script, size(script, coordinators(plan)), others, seed, Progress::new(plan)).0
}

fn run_in(script: Script, size: Size, others: usize, seed: u64, progress: Progress) -> (Trial, Vec<Arc<Recorder>>) {
    let exec = Exec::new(seed, false);
    let (cell, exited) = Cell::new(&exec, size);
    let progress = Arc::new(Mutex::new(progress));
    let oracle = Arc::new(Mutex::new(Oracle::default()));
    let scene = play(script, others, Arc::clone(&cell), exited, Arc::clone(&progress), oracle);
    let played = catch_unwind(AssertUnwindSafe(|| exec.block_on(cell.outside_process, LIMITS, scene)));
    let mut trial = match played {
        Ok(Ok(trial)) => trial,
        Ok(Err(stuck)) => Trial { stuck: vec![stuck.to_string()], ..Trial::default() },
        Err(panic) => Trial { violations: vec![format!("a task panicked: {}", text_of(&*panic))], ..Trial::default() },
    };
    let progress = std::mem::take(&mut *progress.lock());
    trial.recovery_effects = progress.points.len().saturating_sub(progress.last.1);
    trial.injected = progress.injected == progress.plan.len();
    trial.points = progress.points;
    trial.violations.extend(cell.violations());
    (trial.lines, trial.fingerprint) = (exec.lines(), exec.fingerprint());
    cell.end();
    (trial, cell.take_recorders())
}

async fn play(
    script: Script,
    others: usize,
    cell: Arc<Cell>,
    mut exited: tokio::sync::mpsc::UnboundedReceiver<Daemon>,
    progress: Arc<Mutex<Progress>>,
    oracle: Arc<Mutex<Oracle>>,
) -> Trial {
    let world = cell.outside.clone();
    cell.daemons().into_iter().for_each(|who| cell.start(who));
    let supervisor = Arc::clone(&cell);
    world.spawn("supervisor", async move {
        while let Some(who) = exited.recv().await {
            supervisor.kill(who);
            supervisor.outside.sleep(RESTART_DELAY).await;
            supervisor.start(who);
        }
    });
    if let Err(left) = wait_idle(&cell).await {
        return Trial { stuck: left, ..Trial::default() };
    }
    if script.has_no_bin() {
        recycling::set_retention(&cell, Duration::ZERO).await;
    }
    script.prepare(&cell, others, &oracle).await;
    if let Err(left) = wait_idle(&cell).await {
        return Trial { stuck: left, ..Trial::default() };
    }
    world.sleep(SETTLING).await;

    let _no_faults_reach_the_preparation = cell.store.take_operations();
    cell.exec.note("sweep", "begin", script.name());
    cell.exec.set_hook(Some(hook(script, &cell, &progress, &oracle)));
    script.execute(&cell, &oracle).await;
    let mut ended = wait_idle(&cell).await;
    while progress.lock().pending_requests > 0 {
        world.sleep(POLL_FAST).await;
        ended = wait_idle(&cell).await;
    }
    cell.exec.set_hook(None);
    let now = cell.exec.now();
    let mut trial = Trial { recovery_nanos: now.saturating_sub(progress.lock().last.0), ..Trial::default() };
    cell.exec.note("sweep", "ended", "");
    trial.stuck = ended.err().unwrap_or_default();
    let plan = progress.lock().plan.clone();
    if plan.iter().any(Injection::delays_messages) {
        world.sleep(Duration::from_nanos(LATE_NANOS)).await;
        trial.stuck.extend(wait_idle(&cell).await.err().unwrap_or_default());
    }
    cell.heal();
    world.sleep(SETTLING).await;
    trial.violations = churn::judge(&cell, &oracle, false).await;
    // Some state is only reconciled at the next start.
    cell.restart();
    trial.stuck.extend(wait_idle(&cell).await.err().unwrap_or_default());
    if matches!(script, Script::Balancer(_) | Script::Provider(_)) {
        // A load balancer in error is applied again when its node connects.
        world.sleep(SETTLING).await;
    }
    // The cell is idle once a replica's record is gone, but its file is removed after that commit is acknowledged.
    world.sleep(POLL_FAST).await;
    let mut after_restart = churn::judge(&cell, &oracle, true).await;
    if !after_restart.is_empty() {
        // An image service serves before it has compared its records with its files, and retries that after an error.
        // Only the checks of that comparison get more time.
        after_restart = churn::judge(&cell, &oracle, false).await;
        world.sleep(SETTLING).await;
        after_restart.extend(churn::judge(&cell, &oracle, true).await);
    }
    trial.violations.extend(after_restart);
    trial.violations.append(&mut oracle.lock().complaints);
    if plan.is_empty() {
        trial.violations.extend(script.missed(&cell));
    }
    let operations = cell.store.take_operations();
    trial.workflows = operations.workflows();
    trial.undone = operations.undone;
    if trial.violations.is_empty() && trial.stuck.is_empty() {
        let restores = plan.first().is_none_or(|injection| injection.at.is_multiple_of(2));
        trial.violations = Box::pin(empty_bin(&cell, &oracle, restores)).await;
    }
    trial
}

/// Restores or purges whatever a run has deleted, without faults, and returns the violations. The sweep deletes a server at
/// every boundary of every workflow, so this covers the entries of servers in every state.
async fn empty_bin(cell: &Cell, oracle: &Mutex<Oracle>, restores: bool) -> Vec<String> {
    let entries = recycling::list_entries(cell);
    if entries.is_empty() {
        return Vec::new();
    }
    oracle.lock().restorable.clear();
    // The nodes have just restarted, and the scheduler may not know of them yet.
    cell.outside.sleep(SETTLING).await;
    let mut accepted = Vec::new();
    if restores {
        // Replaced disks return only by their id.
        let mut replaced = content::records::<recycle_bin::BinEntry>(cell);
        replaced.retain(|entry| entry.is_replaced() && !servers::recycle::replaced::is_unconfirmed(entry));
        for only in replaced.iter().map(|entry| Some(&entry.id)).chain([None]) {
            if let Answer::Received(Ok(run)) = recycling::request_undo(cell, oracle, only).await {
                accepted.push(run.id);
            }
            if only.is_some() {
                let _checked_below = wait_idle(cell).await;
            }
        }
    } else {
        oracle.lock().replaced_disk = None;
        recycling::purge(cell, entries).await;
    }
    let mut violations = wait_idle(cell).await.err().unwrap_or_default();
    cell.outside.sleep(SETTLING).await;
    violations.extend(churn::judge(cell, oracle, false).await);
    for run in content::records::<undo::UndoRun>(cell).into_iter().filter(|run| accepted.contains(&run.id)) {
        violations.extend(run.problems.iter().map(|it| format!("{} {} was planned: {}", it.kind, it.id, it.reason)));
    }
    let action = if restores { "undo" } else { "purge" };
    violations.into_iter().map(|text| format!("after the final {action}: {text}")).collect()
}

/// Waits until the cell is idle. On timeout, returns the unfinished items.
pub(crate) async fn wait_idle(cell: &Cell) -> Result<(), Vec<String>> {
    let start = cell.outside.now();
    let mut polls = 0;
    loop {
        content::write(cell);
        if !churn::has_pending(cell) && churn::reservations(cell).is_empty() {
            return Ok(());
        }
        if cell.outside.now().since(start) > ENDS_WITHIN {
            return Err([churn::pending(cell), churn::reservations(cell)].concat());
        }
        polls += 1;
        cell.outside.sleep(if polls < FAST_POLLS { POLL_FAST } else { POLL_SLOW }).await;
    }
}

fn hook(script: Script, cell: &Arc<Cell>, progress: &Arc<Mutex<Progress>>, oracle: &Arc<Mutex<Oracle>>) -> Hook {
    let (cell, progress, oracle) = (Arc::clone(cell), Arc::clone(progress), Arc::clone(oracle));
    Arc::new(move |process, boundary, detail| {
        // Reads of the store are most of the importer's boundaries. A fault at one leaves the state of the next commit's call.
        if matches!(script, Script::Takeover(_) | Script::Undo(_)) && detail == "Get" {
            return None;
        }
        if matches!(script, Script::Takeover(case) if !case.is_swept(&cell, &oracle, boundary, detail)) {
            return None;
        }
        let who = cell.daemon_of(process)?;
        let injection = {
            let progress = &mut *progress.lock();
            let point = Point { who, boundary, detail: detail.to_owned() };
            let number = progress.points.len();
            cell.exec.note(&who.to_string(), "boundary", &format!("{number}: {} {detail}", boundary.name()));
            if let Some(plan) = progress.choose.as_mut().and_then(|choose| choose(number)) {
                (progress.plan, progress.choose) = (plan, None);
            }
            let injection = progress.plan.get(progress.injected).copied().filter(|injection| injection.at == number);
            if let Some(injection) = injection {
                progress.injected += 1;
                let paused = matches!(injection.fault, FaultKind::Pause | FaultKind::PauseUnreplaced);
                let end = if paused { PAUSE_NANOS } else { 0 };
                progress.last = (cell.exec.now() + end, number + 1);
                if let FaultKind::Fail(failure, times) = injection.fault {
                    progress.failing = Some((point.clone(), failure, times));
                }
            }
            let fails = progress.failing.as_mut().filter(|(place, _, times)| *place == point && *times > 0);
            let failure = fails.map(|(_, failure, times)| {
                *times -= 1;
                *failure
            });
            progress.points.push(point);
            if let Some(failure) = failure {
                cell.exec.note(&who.to_string(), "fault", failure.name());
                return Some(failure);
            }
            injection?
        };
        if injection.fault == FaultKind::Delete {
            progress.lock().pending_requests += 1;
            let (cell, progress, oracle) = (Arc::clone(&cell), Arc::clone(&progress), Arc::clone(&oracle));
            cell.outside.clone().spawn("delete", async move {
                script::delete(&cell, &oracle).await;
                progress.lock().pending_requests -= 1;
            });
        }
        inject_at(&cell, who, process, injection.fault);
        None
    })
}

fn inject_at(cell: &Arc<Cell>, who: Daemon, process: Process, fault: FaultKind) {
    match fault {
        FaultKind::Crash => crash(cell, who, process),
        FaultKind::GuestsEnd => cell.guests_end(&cell.nodes()),
        FaultKind::GuestsEndUnseen => {
            crash(cell, who, process);
            cell.guests_end(&cell.nodes_of(who));
        }
        FaultKind::Pause => {
            if cell.pause(who, PAUSE_NANOS) {
                cell.replace(who);
            }
        }
        FaultKind::Lost => {
            cell.keep_down(who);
            cell.kill_process(process);
        }
        FaultKind::PauseUnreplaced => {
            cell.pause(who, PAUSE_NANOS);
        }
        FaultKind::Wake => cell.wake_strays(),
        FaultKind::Fail(..) | FaultKind::Delete => {}
    }
}

fn crash(cell: &Arc<Cell>, who: Daemon, process: Process) {
    cell.kill_process(process);
    let again = Arc::clone(cell);
    cell.outside.spawn("restart", async move {
        again.outside.sleep(RESTART_DELAY).await;
        again.start(who);
    });
}
