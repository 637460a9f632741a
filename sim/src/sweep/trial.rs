//! One run of a script, with the harm that a plan orders.

use std::collections::BTreeSet;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

use super::{Script, script};
use crate::cell::{Cell, Shape, Size, Who};
use crate::churn::{self, Oracle};
use crate::exec::points::{Boundary, Failure, Hook};
use crate::exec::{Exec, Limits, Process};
use crate::net::KEPT_NANOS;
use crate::run::text_of;

/// One node on each of two machines; each control role has a process of its own, so that every hop is a boundary.
const fn size(script: Script, coordinators: usize) -> Size {
    let control = Shape::Apart { apis: 1, coordinators, instances: 1 };
    Size { control, agents: 2, nodes: 1, bucket: matches!(script, Script::Import) }
}

/// Coordinators that there must be for the harm of `plan`.
fn coordinators(plan: &[Strike]) -> usize {
    if plan.iter().any(|strike| matches!(strike.harm, Harm::Gone | Harm::Held)) { 2 } else { 1 }
}

/// What a run may take.
const LIMITS: Limits = Limits { steps: 2_000_000, nanos: 6 * 3600 * 1_000_000_000 };
/// How long a killed process stays away.
const AWAY: Duration = Duration::from_millis(300);
/// How long a process is held: longer than any timeout and any budget of a work.
const HELD_NANOS: u64 = 1_200_000_000_000;
/// Within this all work must have ended.
const ENDS_WITHIN: Duration = Duration::from_secs(2 * 3600);
/// Between two looks whether it has: often at first, so that a recovery's time is known, and then less so.
const LOOK: Duration = Duration::from_millis(50);
const LOOK_LATER: Duration = Duration::from_secs(1);
const LOOKS_SOON: u32 = 200;
/// Reports that are still on their way have arrived by then, and ends that only keepalives find out are found out.
const SETTLING: Duration = Duration::from_secs(30);

/// What is done to a process that comes to a boundary.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Harm {
    /// It is killed, and started again a moment later.
    Crash,
    /// It is held for longer than any timeout; if another of its name can be, one is started meanwhile.
    Pause,
    /// Those who were held go on, now that somebody else has come so far under their name.
    Wake,
    /// It is a coordinator that is killed and does not come back: the other one has to take over.
    Gone,
    /// It is a coordinator that is held for longer than any timeout, and nobody has its name meanwhile: the other one has to
    /// take over, and then it comes back.
    Held,
    /// The owner of the script's server deletes it.
    Delete,
    /// All guests power themselves off.
    GuestsEnd,
    /// It is an agent that is killed; its machine's guests power themselves off while it is away.
    GuestsEndUnseen,
    /// The effect fails, and so do the next ones at the same place, so many times in all.
    Fail(Failure, u32),
}

/// A harm and the number of the boundary where it is done.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Strike {
    /// The number.
    pub at: usize,
    /// What is done.
    pub harm: Harm,
}

impl Strike {
    /// Whether messages are still on their way when the work has ended.
    fn keeps_messages(&self) -> bool {
        matches!(self.harm, Harm::Fail(Failure::DoneLate | Failure::DoneAgain, _))
    }
}

impl std::fmt::Display for Strike {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.harm {
            Harm::Crash => write!(f, "{}:crash", self.at),
            Harm::Pause => write!(f, "{}:pause", self.at),
            Harm::Gone => write!(f, "{}:gone", self.at),
            Harm::Held => write!(f, "{}:held", self.at),
            Harm::Wake => write!(f, "{}:wake", self.at),
            Harm::Delete => write!(f, "{}:delete", self.at),
            Harm::GuestsEnd => write!(f, "{}:guests-end", self.at),
            Harm::GuestsEndUnseen => write!(f, "{}:guests-end-unseen", self.at),
            Harm::Fail(failure, times) => {
                write!(f, "{}:{}:{times}", self.at, failure.name().replace(", ", "-").replace(' ', "-"))
            }
        }
    }
}

impl std::str::FromStr for Strike {
    type Err = String;

    fn from_str(text: &str) -> Result<Strike, String> {
        let unknown = || format!("{text:?} is not NUMBER:HARM or NUMBER:FAILURE:TIMES");
        let mut parts = text.split(':');
        let at = parts.next().and_then(|at| at.parse().ok()).ok_or_else(unknown)?;
        let failure = |name: &str| match name {
            "refused" => Some(Failure::Refused),
            "not-done" => Some(Failure::NotDone),
            "done-not-said" => Some(Failure::DoneAndNotSaid),
            "done-late" => Some(Failure::DoneLate),
            "done-again" => Some(Failure::DoneAgain),
            _ => None,
        };
        let harm = match (parts.next().ok_or_else(unknown)?, parts.next()) {
            ("crash", None) => Harm::Crash,
            ("pause", None) => Harm::Pause,
            ("gone", None) => Harm::Gone,
            ("held", None) => Harm::Held,
            ("wake", None) => Harm::Wake,
            ("delete", None) => Harm::Delete,
            ("guests-end", None) => Harm::GuestsEnd,
            ("guests-end-unseen", None) => Harm::GuestsEndUnseen,
            (name, Some(times)) => {
                Harm::Fail(failure(name).ok_or_else(unknown)?, times.parse().map_err(|_| unknown())?)
            }
            _ => return Err(unknown()),
        };
        Ok(Strike { at, harm })
    }
}

/// A boundary that a run came to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Point {
    /// Whose it is.
    pub who: Who,
    /// Which side of which effect.
    pub boundary: Boundary,
    /// What the effect is about.
    pub detail: String,
}

/// What came of a run.
#[derive(Clone, Debug, Default)]
pub struct Trial {
    /// The boundaries, in order.
    pub points: Vec<Point>,
    /// Whether each strike was made.
    pub struck: bool,
    /// Work that did not end.
    pub stuck: Vec<String>,
    /// What was wrong otherwise.
    pub complaints: Vec<String>,
    /// Effects from the last strike to the end of all work.
    pub recovery_effects: usize,
    /// Simulated nanoseconds from the last strike (a pause: from its end) to the end of all work.
    pub recovery_nanos: u64,
    /// Kinds of work that ran.
    pub kinds: BTreeSet<String>,
    /// Steps that were undone, as kind and step.
    pub undone: BTreeSet<(String, usize)>,
    /// The event log.
    pub lines: Vec<String>,
}

#[derive(Default)]
struct Seen {
    points: Vec<Point>,
    plan: Vec<Strike>,
    failing: Option<(Point, Failure, u32)>,
    /// When the last strike was made, and at which boundary.
    last: (u64, usize),
    /// Requests that a strike has sent, and that were not answered yet.
    asking: usize,
}

/// Runs `script` with the harm that `plan` orders, by rising numbers.
pub fn run(script: Script, seed: u64, plan: &[Strike]) -> Trial {
    run_in(script, size(script, coordinators(plan)), 0, seed, plan)
}

/// Runs `script` unharmed in a cell with two coordinators.
pub fn run_with_two(script: Script, seed: u64) -> Trial {
    run_in(script, size(script, 2), 0, seed, &[])
}

/// Runs `script` in a cell that has so many other servers.
pub fn run_among(script: Script, others: usize, seed: u64, plan: &[Strike]) -> Trial {
    run_in(script, size(script, coordinators(plan)), others, seed, plan)
}

fn run_in(script: Script, size: Size, others: usize, seed: u64, plan: &[Strike]) -> Trial {
    let exec = Exec::new(seed, false);
    let (cell, exited) = Cell::new(&exec, size);
    let seen = Arc::new(Mutex::new(Seen { plan: plan.to_vec(), ..Seen::default() }));
    let oracle = Arc::new(Mutex::new(Oracle::default()));
    let scene = play(script, others, Arc::clone(&cell), exited, Arc::clone(&seen), oracle, plan.to_vec());
    let played = catch_unwind(AssertUnwindSafe(|| exec.block_on(cell.outside_process, LIMITS, scene)));
    let mut trial = match played {
        Ok(Ok(trial)) => trial,
        Ok(Err(stuck)) => Trial { stuck: vec![stuck.to_string()], ..Trial::default() },
        Err(panic) => Trial { complaints: vec![format!("a task panicked: {}", text_of(&*panic))], ..Trial::default() },
    };
    let seen = std::mem::take(&mut *seen.lock());
    trial.recovery_effects = seen.points.len().saturating_sub(seen.last.1);
    trial.struck = seen.plan.is_empty();
    trial.points = seen.points;
    let works = cell.store.works();
    (trial.kinds, trial.undone) = (works.kinds(), works.undone);
    trial.complaints.extend(cell.noticed());
    trial.lines = exec.lines();
    cell.end();
    trial
}

async fn play(
    script: Script,
    others: usize,
    cell: Arc<Cell>,
    mut exited: tokio::sync::mpsc::UnboundedReceiver<Who>,
    seen: Arc<Mutex<Seen>>,
    oracle: Arc<Mutex<Oracle>>,
    plan: Vec<Strike>,
) -> Trial {
    let world = cell.outside.clone();
    cell.everybody().into_iter().for_each(|who| cell.start(who));
    let keeper = Arc::clone(&cell);
    world.spawn("keeper", async move {
        while let Some(who) = exited.recv().await {
            keeper.kill(who);
            keeper.outside.sleep(AWAY).await;
            keeper.start(who);
        }
    });
    if let Err(left) = ends(&cell).await {
        return Trial { stuck: left, ..Trial::default() };
    }
    script.prepare(&cell, others, &oracle).await;
    if let Err(left) = ends(&cell).await {
        return Trial { stuck: left, ..Trial::default() };
    }
    world.sleep(SETTLING).await;

    cell.exec.note("sweep", "begin", script.name());
    cell.exec.set_hook(Some(hook(&cell, &seen, &oracle)));
    script.act(&cell, &oracle).await;
    let mut ended = ends(&cell).await;
    while seen.lock().asking > 0 {
        world.sleep(LOOK).await;
        ended = ends(&cell).await;
    }
    cell.exec.set_hook(None);
    let now = cell.exec.now();
    let mut trial = Trial { recovery_nanos: now.saturating_sub(seen.lock().last.0), ..Trial::default() };
    cell.exec.note("sweep", "ended", "");
    trial.stuck = ended.err().unwrap_or_default();
    if plan.iter().any(Strike::keeps_messages) {
        world.sleep(Duration::from_nanos(KEPT_NANOS)).await;
        trial.stuck.extend(ends(&cell).await.err().unwrap_or_default());
    }
    cell.heal();
    world.sleep(SETTLING).await;
    trial.complaints = churn::judge(&cell, &oracle, false).await;
    // What only the next start settles is settled.
    cell.restart();
    trial.stuck.extend(ends(&cell).await.err().unwrap_or_default());
    trial.complaints.extend(churn::judge(&cell, &oracle, true).await);
    if plan.is_empty() {
        trial.complaints.extend(script.missed(&cell));
    }
    trial
}

/// Waits until nothing is left to do; what is, if that takes too long.
pub(super) async fn ends(cell: &Cell) -> Result<(), Vec<String>> {
    let start = cell.outside.now();
    let mut looks = 0;
    loop {
        crate::content::write(cell);
        let left = [churn::left(cell), churn::held(cell)].concat();
        if left.is_empty() {
            return Ok(());
        }
        if cell.outside.now().since(start) > ENDS_WITHIN {
            return Err(left);
        }
        looks += 1;
        cell.outside.sleep(if looks < LOOKS_SOON { LOOK } else { LOOK_LATER }).await;
    }
}

fn hook(cell: &Arc<Cell>, seen: &Arc<Mutex<Seen>>, oracle: &Arc<Mutex<Oracle>>) -> Hook {
    let (cell, seen, oracle) = (Arc::clone(cell), Arc::clone(seen), Arc::clone(oracle));
    Arc::new(move |process, boundary, detail| {
        let who = cell.who(process)?;
        let strike = {
            let seen = &mut *seen.lock();
            let point = Point { who, boundary, detail: detail.to_owned() };
            let number = seen.points.len();
            cell.exec.note(&who.to_string(), "boundary", &format!("{number}: {} {detail}", boundary.name()));
            let strike = seen.plan.first().copied().filter(|strike| strike.at == number);
            if let Some(strike) = strike {
                seen.plan.remove(0);
                let held = matches!(strike.harm, Harm::Pause | Harm::Held);
                let end = if held { HELD_NANOS } else { 0 };
                seen.last = (cell.exec.now() + end, number + 1);
                if let Harm::Fail(failure, times) = strike.harm {
                    seen.failing = Some((point.clone(), failure, times));
                }
            }
            let fails = seen.failing.as_mut().filter(|(place, _, times)| *place == point && *times > 0);
            let failure = fails.map(|(_, failure, times)| {
                *times -= 1;
                *failure
            });
            seen.points.push(point);
            if let Some(failure) = failure {
                cell.exec.note(&who.to_string(), "fault", failure.name());
                return Some(failure);
            }
            strike?
        };
        if strike.harm == Harm::Delete {
            seen.lock().asking += 1;
            let (cell, seen, oracle) = (Arc::clone(&cell), Arc::clone(&seen), Arc::clone(&oracle));
            cell.outside.clone().spawn("delete", async move {
                script::delete(&cell, &oracle).await;
                seen.lock().asking -= 1;
            });
        }
        strike_at(&cell, who, process, strike.harm);
        None
    })
}

fn strike_at(cell: &Arc<Cell>, who: Who, process: Process, harm: Harm) {
    match harm {
        Harm::Crash => crash(cell, who, process),
        Harm::GuestsEnd => cell.guests_end(&cell.nodes()),
        Harm::GuestsEndUnseen => {
            crash(cell, who, process);
            cell.guests_end(&cell.nodes_of(who));
        }
        Harm::Pause => {
            if cell.pause(who, HELD_NANOS) {
                cell.replace(who);
            }
        }
        Harm::Gone => {
            cell.goes_for_good(who);
            cell.kill_process(process);
        }
        Harm::Held => {
            cell.pause(who, HELD_NANOS);
        }
        Harm::Wake => cell.wake_strays(),
        Harm::Fail(..) | Harm::Delete => {}
    }
}

fn crash(cell: &Arc<Cell>, who: Who, process: Process) {
    cell.kill_process(process);
    let again = Arc::clone(cell);
    cell.outside.spawn("restart", async move {
        again.outside.sleep(AWAY).await;
        again.start(who);
    });
}
