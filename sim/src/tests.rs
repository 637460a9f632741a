//! Self-tests of the simulator: runs are deterministic, its store conforms, and the core workflows survive crashes
//! at a sample of the boundaries between effects. The suites that take minutes are under `tests/`.

mod logins;

use std::sync::Arc;

use async_trait::async_trait;
use store::Store;
use store::conformance::{self, Fault, Faults, Subject};
use store::engine::Engine;
use world::World;

use crate::cell::Daemon;
use crate::disk::SimDisk;
use crate::exec::points::{Boundary, Failure};
use crate::exec::{Exec, Limits, Process};
use crate::overload::SMALLEST_SEED;
use crate::run::{self, Scenario};
use crate::store::StoreDisk;
use crate::sweep::sample::survives_crashes;
use crate::sweep::script::OutageCase;
use crate::sweep::trial::{self, FaultKind, Injection};
use crate::sweep::{DedicatedCase, Script, Wide};

#[test]
fn run_is_deterministic() {
    let fault = [Injection { at: 20, fault: FaultKind::Crash }];
    let (once, again) = (trial::run(Script::Boot, 7, &fault), trial::run(Script::Boot, 7, &fault));
    assert!(once.injected && once.lines.len() > 100, "{once:?}");
    assert_eq!(once.lines, again.lines);
    assert_ne!(once.lines, trial::run(Script::Boot, 8, &fault).lines);
}

#[test]
fn boot_survives_crashes() {
    survives_crashes(Script::Boot, 40);
}

#[test]
fn delete_survives_crashes() {
    survives_crashes(Script::Delete, 40);
}

#[test]
fn posted_password_survives_crashes() {
    survives_crashes(Script::PostPassword, 5);
}

#[test]
fn servers_return_after_outages() {
    for script in Script::all().filter(|script| matches!(script, Script::Outage(_))) {
        let trial = trial::run(script, 1, &[]);
        assert_eq!((trial.violations, trial.stuck), (Vec::new(), Vec::new()), "{}", script.name());
    }
    assert_eq!(run::scenario(Scenario::Outages, 1, None, false).complaints, Vec::<String>::new());
}

#[test]
fn purge_clears_the_entry_of_a_server_whose_loss_was_unnoticed() {
    let deletion = Injection { at: 0, fault: FaultKind::Delete };
    let trial = trial::run(Script::Outage(OutageCase::RebuildLost), 1, &[deletion]);
    assert!(trial.lines.iter().any(|line| line.contains("purge")), "{:?}", trial.lines);
    assert_eq!((trial.violations, trial.stuck), (Vec::new(), Vec::new()));
}

#[test]
fn undo_does_not_plan_a_lost_server() {
    let script = Script::Outage(OutageCase::RebuildLost);
    let points = trial::run(script, 1, &[]).points;
    let inventory = points.iter().position(|point| point.detail == "TakeStock").unwrap();
    // A run ends with an undo if its fault is at an even boundary.
    let deletion = Injection { at: (inventory + 4).next_multiple_of(2), fault: FaultKind::Delete };
    let trial = trial::run(script, 1, &[deletion]);
    assert_eq!((trial.violations, trial.stuck), (Vec::new(), Vec::new()));
}

#[test]
fn every_change_script_reaches_its_result() {
    for script in Script::all().filter(|script| matches!(script, Script::Change(_))) {
        let trial = trial::run(script, 1, &[]);
        assert_eq!((trial.violations, trial.stuck), (Vec::new(), Vec::new()), "{}", script.name());
    }
}

#[test]
fn rollback_ends_with_written_volumes() {
    for case in crate::sweep::StoppedRollbackCase::ALL {
        let trial = trial::run(Script::StoppedRollback(case), 1, &[]);
        assert_eq!((trial.violations, trial.stuck), (Vec::new(), Vec::new()), "{case:?}");
    }
}

#[test]
fn dedicated_servers_hold_exactly_their_claims() {
    for script in Script::all().filter(|script| matches!(script, Script::Dedicated(_))) {
        let trial = trial::run(script, 1, &[]);
        assert_eq!((trial.violations, trial.stuck), (Vec::new(), Vec::new()), "{}", script.name());
    }
}

#[test]
fn rejected_revert_leaves_the_guest_with_its_claims() {
    let script = Script::Dedicated(DedicatedCase::Revert);
    let is_reconfigure =
        |point: &trial::Point| point.boundary == Boundary::ActionBegun && point.detail == "reconfigure";
    let at = trial::run(script, 1, &[]).points.iter().position(is_reconfigure).expect("the guest is reconfigured");
    let trial = trial::run(script, 1, &[Injection { at, fault: FaultKind::Fail(Failure::Refused, 1) }]);
    assert_eq!((trial.injected, trial.violations, trial.stuck), (true, Vec::new(), Vec::new()));
}

#[test]
fn every_data_script_preserves_content() {
    for script in Script::all().filter(|script| matches!(script, Script::Data(_))) {
        let trial = trial::run(script, 1, &[]);
        assert_eq!((trial.violations, trial.stuck), (Vec::new(), Vec::new()), "{}", script.name());
    }
}

/// The suite `sweep` injects faults into them.
#[test]
fn balancer_scripts_reach_their_results() {
    let swept = Script::all().filter(|script| matches!(script, Script::Balancer(_)));
    for script in swept.chain(crate::sweep::script::BalancerCase::FAULTS.map(Script::Balancer)) {
        let trial = trial::run(script, 1, &[]);
        assert_eq!((trial.violations, trial.stuck), (Vec::new(), Vec::new()), "{}", script.name());
    }
}

/// The suite `sweep` injects faults into them.
#[test]
fn isolated_node_loses_only_servers_in_ceph() {
    for script in Script::all().filter(|script| matches!(script, Script::Isolation(_))) {
        let trial = trial::run(script, 1, &[]);
        assert_eq!((trial.violations, trial.stuck), (Vec::new(), Vec::new()), "{}", script.name());
    }
}

/// The suite `sweep` injects faults into them.
#[test]
fn trunk_and_port_scripts_reach_their_results() {
    let trunks = Script::all().filter(|script| matches!(script, Script::Trunk(_)));
    for script in trunks.chain([Script::DeletePort, Script::DeleteDuringDeletePort]) {
        let trial = trial::run(script, 1, &[]);
        assert_eq!((trial.violations, trial.stuck), (Vec::new(), Vec::new()), "{}", script.name());
    }
}

#[test]
fn provider_network_scripts_reach_their_results() {
    for script in Script::all().filter(|script| matches!(script, Script::Provider(_))) {
        let trial = trial::run(script, 1, &[]);
        assert_eq!((trial.violations, trial.stuck), (Vec::new(), Vec::new()), "{}", script.name());
    }
}

#[test]
fn takeover_scripts_reach_their_results() {
    for script in crate::sweep::script::TakeoverCase::ALL.map(Script::Takeover) {
        let trial = trial::run(script, 1, &[]);
        assert_eq!((trial.violations, trial.stuck), (Vec::new(), Vec::new()), "{}", script.name());
    }
}

#[test]
fn undo_scripts_reach_their_results() {
    for script in crate::sweep::script::UndoCase::ALL.map(Script::Undo) {
        let trial = trial::run(script, 1, &[]);
        assert_eq!((trial.violations, trial.stuck), (Vec::new(), Vec::new()), "{}", script.name());
    }
}

#[test]
fn erase_neither_trusts_nor_awaits_a_removed_node() {
    use crate::sweep::script::RemovedNodeCase::{Destination, NfsErase};
    for script in [Destination, NfsErase].map(Script::RemovedNode) {
        let trial = trial::run(script, 1, &[]);
        assert_eq!((trial.violations, trial.stuck), (Vec::new(), Vec::new()), "{}", script.name());
    }
}

#[test]
fn changes_in_batches_survive_crashes() {
    for script in Wide::ALL.map(Script::Wide) {
        let trial = trial::run(script, 1, &[]);
        let commits = trial.points.iter().filter(|point| point.boundary == Boundary::CommitAsked).count();
        assert!(commits >= 3, "{} has {commits} commits only", script.name());
        assert_eq!((trial.violations, trial.stuck), (Vec::new(), Vec::new()), "{}", script.name());
        // One crash each, of the process that commits, before its second batch.
        let is_commit = |point: &trial::Point| point.boundary == Boundary::CommitAsked;
        let mut after = trial.points.iter().enumerate().skip_while(|(_, point)| !is_commit(point));
        let is_writer =
            |who| who == if script == Script::Wide(Wide::Enrol) { Daemon::Coordinator(0) } else { Daemon::Api(0) };
        let (at, _) = after.find(|(_, point)| is_writer(point.who)).expect("it continues after its first batch");
        let crashed = trial::run(script, 1, &[Injection { at, fault: FaultKind::Crash }]);
        assert_eq!((crashed.violations, crashed.stuck), (Vec::new(), Vec::new()), "{} at {at}", script.name());
    }
}

#[test]
fn overload_ends_with_its_triggers() {
    let report = run::scenario(Scenario::Overload, SMALLEST_SEED, None, false);
    assert_eq!(report.complaints, Vec::<String>::new());
    assert!(report.counts.refused > 50, "the cell was not overloaded: {:?}", report.counts);
}

struct SimulatedCell {
    exec: Exec,
    process: Process,
    world: World,
}

struct Switch(Arc<StoreDisk>);

impl Faults for Switch {
    fn fail_next(&self, fault: Fault) {
        self.0.fail_next(fault);
    }
}

impl SimulatedCell {
    fn open(&self) -> (Engine, Arc<StoreDisk>) {
        let disk = StoreDisk::new(&self.exec);
        let (core, journal) = disk.open(self.process).expect("no fault was injected");
        let (engine, committer) = Engine::new(core, journal);
        self.world.spawn("committer", async move { drop(committer.run().await) });
        (engine, disk)
    }
}

#[async_trait]
impl Subject for SimulatedCell {
    fn world(&self) -> World {
        self.world.clone()
    }

    async fn open_empty(&self) -> Arc<dyn Store> {
        Arc::new(self.open().0)
    }

    async fn open_faulty(&self) -> Option<(Arc<dyn Store>, Arc<dyn Faults>)> {
        let (engine, disk) = self.open();
        Some((Arc::new(engine), Arc::new(Switch(disk))))
    }
}

#[test]
fn simulated_store_conforms() {
    let exec = Exec::new(1, false);
    let (process, world) = exec.process("subject", &SimDisk::new(1, "subject"));
    let subject = SimulatedCell { exec: exec.clone(), process, world };
    let limits = Limits { steps: 50_000_000, nanos: 100 * 3600 * 1_000_000_000 };
    exec.block_on(process, limits, async move { conformance::run(&subject).await }).expect("the suite ends");
    exec.end();
}

#[test]
fn wrong_clocks_do_no_lasting_harm() {
    assert_eq!(run::scenario(Scenario::Clocks, 1, None, false).complaints, Vec::<String>::new());
}
