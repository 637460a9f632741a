//! Rolling upgrades and rollbacks between two real binaries, under load, with fake guests.
//!
//! The previous release creates the cell. One *flip* restarts every member with the other release, in random order,
//! while the [`workload`] runs. After each flip the workload is suspended for a checkpoint: the API must list exactly
//! the acknowledged resources, and the running release's own audit must be clean. [`fence`] then finishes the upgrade
//! and checks that the previous release is locked out. The [`recycle_bin`] is on throughout.
//!
//! Durations are printed and never asserted. Packages and real guests are tested by the suite `installed`.

mod deployment;
mod fence;
mod inventory;
mod recycle_bin;
mod report;
mod scenarios;
mod tenant;
mod workload;

use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use store::Record as _;

use crate::{SeededRng, Signal, pause, until};
use deployment::{Deployment, Release, Role};
use report::Problem;
pub use report::Report;
pub use scenarios::Scenario;
use tenant::states::ServersInStates;
use tenant::undo::OldStack;
use workload::Workload;

const TENANTS: u64 = 6;
/// Steps that the tenants complete between two checkpoints, in addition to those during the flip.
const STEPS_PER_FLIP: usize = 30;
/// How long operations may queue up behind paused agents. The pause has to stay below the keepalive timeout.
const QUEUE_FOR: Duration = Duration::from_secs(1);
/// The cell chooses the owner of an operation, so a member may own none after one pause.
const QUEUE_ATTEMPTS: usize = 5;
/// Longer than one attempt of an operation plus the longest backoff.
const SETTLES_WITHIN: Duration = Duration::from_secs(150);

/// The parameters of a run.
#[derive(Clone, Debug)]
pub struct Options {
    /// The binary of the previous release.
    pub previous: PathBuf,
    /// The binary of the release under test.
    pub current: PathBuf,
    /// How often every member switches to the other release.
    pub flips: u32,
    /// Decides the order of restarts.
    pub seed: u64,
    /// The number of the cluster's network.
    pub network: u8,
    /// Whether to finish the upgrade at the end and test the fence.
    pub finish: bool,
}

/// Runs a scenario in `dir`, which is replaced. The directory is removed if the run passes.
///
/// # Panics
/// If the cell cannot be created. Later failures are in the report.
pub fn run(scenario: Scenario, options: &Options, dir: &Path) -> Report {
    let mut deployment = scenario.create(options, dir);
    let workload = Workload::new(&deployment);
    std::thread::scope(|scope| {
        let _stop = workload.load.finish_on_drop();
        for number in 0..TENANTS {
            let workload = &workload;
            scope.spawn(move || tenant::run(workload, number, options.seed));
        }
        scope.spawn(|| workload.probe());
        let mut run = Run { deployment: &mut deployment, workload: &workload, rng: SeededRng::new(options.seed) };
        // The panic hook has printed the reason; the figures up to that point are still reported.
        if catch_unwind(AssertUnwindSafe(|| run.all(scenario, options))).is_err() {
            workload.report().aborted = true;
        }
        // Ends the probe, and after a failure the tenants.
        workload.load.abort();
    });
    drop(deployment);
    let mut report = workload.report().clone();
    report.requests = workload.load.tally();
    if report.passed() {
        std::fs::remove_dir_all(dir).expect("the scenario's directory can be removed");
    }
    report
}

/// A cell under load.
struct Run<'a> {
    deployment: &'a mut Deployment,
    workload: &'a Workload,
    rng: SeededRng,
}

impl Run<'_> {
    fn all(&mut self, scenario: Scenario, options: &Options) {
        self.workload.wait_until_populated(TENANTS);
        let mut servers =
            ServersInStates::create(self.workload).expect("the previous release creates a server in each state");
        self.checkpoint();
        let mut release = Release::Previous;
        for number in 1..=options.flips {
            release = release.other();
            let broken = (number == 1).then(|| servers.break_servers(self.deployment).expect("servers fail"));
            let longest = self.flip(&format!("flip {number}"), release);
            if let Some(broken) = broken {
                servers.repair(self.deployment, broken).expect("the current release repairs them");
            }
            self.workload.report().add_flip(longest);
            self.checkpoint();
        }
        if options.finish {
            if release == Release::Current {
                self.flip("rollback before the last upgrade", Release::Previous);
                self.checkpoint();
            }
            self.add_single_roles(scenario);
            self.finish_and_undo();
        }
        servers.activate_and_delete().expect("each server leaves its state");
        self.workload.delete_everything(TENANTS);
        self.checkpoint();
        if options.finish {
            recycle_bin::purge(self.deployment);
            self.checkpoint();
        }
    }

    /// Upgrades for the last time, and undoes deletions by the previous release.
    fn finish_and_undo(&mut self) {
        let stack = OldStack::create(self.workload).expect("the previous release creates a stack");
        let deleted = stack.delete_into_bin().expect("the previous release deletes the stack");
        fence::check(self);
        recycle_bin::assert_on(self.deployment);
        fence::passed("the recycle bin is on after finish");
        stack.undo(self.deployment, deleted).expect("the stack is restored");
        self.checkpoint();
        stack.delete().expect("the restored stack is usable");
        fence::passed("an undo restores resources that the previous release has deleted");
    }

    /// Adds processes with a single role, which join under the previous release. On the embedded store they use the store of
    /// another process, so that both directions are flipped once more.
    fn add_single_roles(&mut self, scenario: Scenario) {
        let suspended = self.workload.suspend();
        scenario.add_single_roles(self.deployment);
        self.workload.set_endpoints(self.deployment.clients());
        drop(suspended);
        if scenario == Scenario::Single {
            for release in [Release::Current, Release::Previous] {
                let longest = self.flip("separate processes", release);
                self.workload.report().add_pause("separate processes", longest);
                self.checkpoint();
            }
        }
    }

    /// Switches every member to `release`, one at a time. Returns the longest pause in writes.
    fn flip(&mut self, title: &str, release: Release) -> Duration {
        let begun = Instant::now();
        let mut remaining = self.deployment.names();
        let (mut order, mut crossed) = (Vec::new(), Vec::new());
        self.workload.take_longest_pause();
        while !remaining.is_empty() {
            let name = remaining.swap_remove(self.rng.below(remaining.len()));
            let coordinates = |name: &String| self.deployment.member(name).role.coordinates();
            let has_all_nodes =
                self.deployment.member(&name).role == Role::Agent && self.deployment.agent_pids().len() == 1;
            let mut control = self.deployment.members.iter().filter(|member| member.role.coordinates());
            let waits = control.all(|member| member.release.waits_for_agents());
            let _suspended = (has_all_nodes && !waits).then(|| self.workload.suspend());
            if coordinates(&name) && !remaining.iter().any(coordinates) {
                crossed = self.restart_with_operations(&name, release);
            } else {
                self.deployment.restart(&name, release);
            }
            self.deployment.wait_until_healthy();
            order.push(name);
        }
        self.workload.wait_for_steps(STEPS_PER_FLIP);
        let longest = self.workload.take_longest_pause();
        println!(
            "{title}: to the {release} release in {:.1} s ({}); longest pause {:.2} s; {} operations handed over",
            begun.elapsed().as_secs_f64(),
            order.join(" "),
            longest.as_secs_f64(),
            crossed.len()
        );
        self.workload.report().add_handovers(release, crossed);
        if release == Release::Current {
            fence::check_backup(self.deployment);
        }
        longest
    }

    /// Restarts the last coordinator of the outgoing release while it owns operations that wait for paused agents. Only
    /// `release` is left to finish them. Returns their kinds.
    fn restart_with_operations(&mut self, name: &str, release: Release) -> Vec<String> {
        let agents = self.deployment.agent_pids();
        let signal_agents = |which| agents.iter().for_each(|pid| crate::signal(*pid, which));
        let before = self.queue_operations(name, signal_agents);
        if self.deployment.member(name).role == Role::Machine {
            // The agents are part of this member and must exit with it. Its store shows the unfinished operations.
            self.deployment.signal(name, Signal::TERM);
            if self.deployment.member(name).release.waits_for_agents() {
                signal_agents(Signal::TERM);
                signal_agents(Signal::CONT);
                self.deployment.wait_for_exit(name);
            } else {
                // Its scheduler must not see them leave. They exit when they find their standard input closed.
                self.deployment.wait_for_exit(name);
                signal_agents(Signal::CONT);
            }
            let stored = crate::records::read(&self.deployment.member(name).home).records;
            self.deployment.start(name, release);
            let operations = stored.iter().filter(|(key, _)| key.starts_with(coordinator::Operation::TABLE));
            return operations
                .map(|(_, bytes)| coordinator::Operation::decode(bytes).expect("it is valid").kind)
                .collect();
        }
        self.deployment.restart(name, release);
        let after = self.operations(|_| true);
        signal_agents(Signal::CONT);
        before.into_iter().filter(|(id, _)| after.contains_key(id)).map(|(_, kind)| kind).collect()
    }

    /// Sends all requests to a member and pauses the agents, until that member owns operations. Returns those.
    fn queue_operations(&self, name: &str, signal_agents: impl Fn(Signal)) -> BTreeMap<String, String> {
        let is_alone = self.deployment.member(name).role == Role::Machine;
        self.workload.prefer(Some(name));
        let mut owned = BTreeMap::new();
        for attempt in 1..=QUEUE_ATTEMPTS {
            self.workload.wait_for_steps(TENANTS as usize);
            signal_agents(Signal::STOP);
            pause(QUEUE_FOR);
            owned = self.operations(|owner| is_alone || owner == name);
            if !owned.is_empty() || attempt == QUEUE_ATTEMPTS {
                break;
            }
            signal_agents(Signal::CONT);
        }
        self.workload.prefer(None);
        owned
    }

    /// The kinds of the operations in progress by id, for the owners that match.
    fn operations(&self, owner: impl Fn(&str) -> bool) -> BTreeMap<String, String> {
        let listed = until("operations are listed", SETTLES_WITHIN, || self.deployment.query(&["work", "list"]));
        let owned = listed.as_array().into_iter().flatten().filter(|it| owner(&text(&it["owner"])));
        owned.map(|it| (text(&it["id"]), text(&it["kind"]))).collect()
    }

    /// Suspends the workload and compares the cell with the acknowledged requests.
    ///
    /// # Panics
    /// If any problem has been recorded: later results would only be its consequences.
    fn checkpoint(&self) {
        let _suspended = self.workload.suspend();
        self.workload.assert_no_problems();
        let idle = eventually(|| match self.deployment.query(&["work", "list"])? {
            listed if listed.as_array().is_some_and(Vec::is_empty) => Ok(()),
            listed => Err(listed.to_string()),
        });
        if let Err(listed) = idle {
            self.workload.record(Problem::LostOrStuck, format!("operations do not end: {listed}"));
        }
        self.workload.verify();
        match eventually(|| self.deployment.command(&["audit"])) {
            Ok(_) => self.workload.report().clean_audits += 1,
            Err(findings) => self.workload.record(Problem::Audit, findings),
        }
        self.workload.assert_no_problems();
    }
}

/// Repeats `attempt` until it succeeds. Returns its last error after [`SETTLES_WITHIN`].
fn eventually<T>(mut attempt: impl FnMut() -> Result<T, String>) -> Result<T, String> {
    let begun = Instant::now();
    loop {
        match attempt() {
            Err(_) if begun.elapsed() < SETTLES_WITHIN => {
                pause((begun.elapsed() / 4).clamp(Duration::from_millis(50), Duration::from_secs(1)));
            }
            result => return result,
        }
    }
}

/// A JSON string, or the empty string.
fn text(value: &serde_json::Value) -> String {
    value.as_str().unwrap_or_default().to_owned()
}
