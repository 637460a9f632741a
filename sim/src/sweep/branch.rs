//! Runs many plans of one script in forked processes.
//!
//! Until its first fault, a run equals the fault-free one, and that part is most of its cost. So the fault-free run
//! forks at each boundary, once for every plan that begins there. The child injects the plan's faults, and sends its
//! [`Outcome`] through a pipe. A child that sends none is replaced by a whole run, which shows the cause.

use std::collections::{BTreeMap, VecDeque};
use std::io::{self, PipeReader, PipeWriter, Read as _, Write as _};
use std::sync::Arc;

use parking_lot::Mutex;
use rustix::process::{Pid, WaitOptions, waitpid};

use super::Script;
use super::outcome::Outcome;
use super::trial::{self, Injection};

/// A running child.
struct Child {
    plan: usize,
    pid: Pid,
    output: PipeReader,
}

#[derive(Default)]
struct Branches {
    /// The plans that have not started, with their indexes, by their first boundary.
    waiting: BTreeMap<usize, Vec<(usize, Vec<Injection>)>>,
    running: VecDeque<Child>,
    finished: BTreeMap<usize, Outcome>,
    /// In a child: its plan, and the pipe to its parent.
    own: Option<(Vec<Injection>, PipeWriter)>,
}

/// The outcome of each plan, with at most `processes` children at a time.
///
/// # Panics
/// If the process has a second thread, or cannot fork.
pub(super) fn run_all(script: Script, seed: u64, processes: usize, plans: &[Vec<Injection>]) -> Vec<Outcome> {
    let threads = std::fs::read_dir("/proc/self/task").map(Iterator::count);
    assert_eq!(threads.ok(), Some(1), "a sweep forks, so its process must have one thread");
    let mut by_size: BTreeMap<usize, Branches> = BTreeMap::new();
    for (index, plan) in plans.iter().enumerate() {
        let Some(first) = plan.first() else { continue };
        let branches = by_size.entry(trial::coordinators(plan)).or_default();
        branches.waiting.entry(first.at).or_default().push((index, plan.clone()));
    }
    let mut finished = BTreeMap::new();
    for (coordinators, branches) in by_size {
        let branches = Arc::new(Mutex::new(branches));
        let shared = Arc::clone(&branches);
        let choose = move |boundary| shared.lock().fork_at(boundary, processes).expect("the sweep can fork");
        let trial = trial::run_choosing(script, coordinators, seed, Box::new(choose));
        let mut branches = branches.lock();
        if let Some((plan, mut pipe)) = branches.own.take() {
            let sent = serde_json::to_vec(&Outcome::of(&plan, &trial)).is_ok_and(|json| pipe.write_all(&json).is_ok());
            exit_child(sent);
        }
        branches.wait_until(0);
        finished.append(&mut branches.finished);
    }
    let whole_run = |plan: &[Injection]| Outcome::of(plan, &trial::run(script, seed, plan));
    plans.iter().enumerate().map(|(index, plan)| finished.remove(&index).unwrap_or_else(|| whole_run(plan))).collect()
}

impl Branches {
    /// Starts the plans that begin at `boundary`. Returns its plan in each child, and `None` in the parent.
    fn fork_at(&mut self, boundary: usize, processes: usize) -> io::Result<Option<Vec<Injection>>> {
        for (index, plan) in self.waiting.remove(&boundary).unwrap_or_default() {
            self.wait_until(processes.saturating_sub(1));
            let (output, input) = io::pipe()?;
            let Some(pid) = fork()? else {
                self.own = Some((plan.clone(), input));
                return Ok(Some(plan));
            };
            self.running.push_back(Child { plan: index, pid, output });
        }
        Ok(None)
    }

    /// Collects the oldest children, until at most `running` are left.
    fn wait_until(&mut self, running: usize) {
        for mut child in self.running.drain(..self.running.len().saturating_sub(running)) {
            let mut json = Vec::new();
            let _partial_output_is_not_valid = child.output.read_to_end(&mut json);
            let _the_output_shows_success = waitpid(Some(child.pid), WaitOptions::empty());
            self.finished.extend(serde_json::from_slice(&json).ok().map(|outcome| (child.plan, outcome)));
        }
    }
}

/// The child's id in the parent, and `None` in the child.
#[expect(unsafe_code, reason = "there is no safe `fork`")]
fn fork() -> io::Result<Option<Pid>> {
    // SAFETY: `run_all` has checked that the process has one thread, and the simulation starts none. So the child
    // inherits no lock or allocator state that another thread was changing.
    match unsafe { libc::fork() } {
        ..0 => Err(io::Error::last_os_error()),
        pid => Ok(Pid::from_raw(pid)),
    }
}

#[expect(unsafe_code, reason = "`exit` would run the parent's exit handlers")]
fn exit_child(success: bool) -> ! {
    // SAFETY: `_exit` has no preconditions.
    unsafe { libc::_exit(i32::from(!success)) }
}
