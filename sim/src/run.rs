//! One seed, from its start to its verdict.

use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};

use planted::Bug;

use crate::cell::{Cell, Shape, Size};
use crate::churn::{self, Counts, Workload};
use crate::exec::{Exec, Limits};
use crate::forecast;
use crate::lost;
use crate::overload::{self, Protection};

/// A workload, and the cell that it runs on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Scenario {
    /// Servers are created, deleted, started and stopped while everything fails; one control process.
    Churn,
    /// The same where each control role has processes of its own: two with the API, two coordinators, two liveness
    /// instances. Coordinators also die permanently or are partitioned, so that the other has to take over.
    Apart,
    /// The same with three equal control processes on etcd, which fails too. Their views load slowly.
    Cluster,
    /// The etcd engine and loading views without a cell, under a load that reaches their shortcuts.
    Merging,
    /// Deletion, expiry, pressure and undo race under the same faults.
    Undo,
    /// Wall clocks drift and jump, on running and on booting hosts, and the cell is off for over a year.
    Clocks,
    /// Each node of a random cell is fenced, and the result is compared with its forecast.
    Forecast,
    /// An agent's log is lost while its guests run.
    LostLog,
    /// Hosts lose power and return in any order, while a prober compares the guests with the status.
    Outages,
    /// Floods, impatient clients and faults meet a store and nodes of finite throughput. Odd seeds have a process for
    /// each control role.
    Overload,
    /// The same without admission control. It runs only when it is named, because many of its seeds must fail.
    Unprotected,
}

impl Scenario {
    /// Those in which faults are drawn at random.
    pub const STORMS: [Scenario; 3] = [Scenario::Churn, Scenario::Apart, Scenario::Cluster];

    /// All that must pass.
    pub const ALL: [Scenario; 10] = [
        Scenario::Clocks,
        Scenario::Forecast,
        Scenario::Outages,
        Scenario::Churn,
        Scenario::Apart,
        Scenario::Cluster,
        Scenario::Merging,
        Scenario::Undo,
        Scenario::LostLog,
        Scenario::Overload,
    ];

    /// Its name on the command line.
    pub const fn name(self) -> &'static str {
        match self {
            Scenario::Churn => "churn",
            Scenario::Apart => "apart",
            Scenario::Cluster => "cluster",
            Scenario::Merging => "merging",
            Scenario::Undo => "undo",
            Scenario::LostLog => "lost-log",
            Scenario::Clocks => "clocks",
            Scenario::Forecast => "forecast",
            Scenario::Outages => "outages",
            Scenario::Overload => "overload",
            Scenario::Unprotected => "unprotected",
        }
    }

    /// Two machines with two nodes each.
    const fn size(self, seed: u64) -> Size {
        let large = matches!(self, Scenario::Overload | Scenario::Unprotected);
        let control = match self {
            // Its nodes lose power one at a time, so each has a machine of its own.
            Scenario::Forecast => {
                let agents = 3 + (seed % 4) as usize;
                return Size { control: Shape::Together, agents, nodes: 1, bucket: false, upgraded: true, large };
            }
            Scenario::Churn | Scenario::LostLog | Scenario::Merging => Shape::Together,
            Scenario::Cluster => Shape::Cluster,
            Scenario::Overload | Scenario::Unprotected if seed.is_multiple_of(2) => Shape::Together,
            Scenario::Apart
            | Scenario::Undo
            | Scenario::Clocks
            | Scenario::Outages
            | Scenario::Overload
            | Scenario::Unprotected => Shape::Apart { apis: 2, coordinators: 2, instances: 2 },
        };
        if matches!(self, Scenario::Outages | Scenario::Clocks | Scenario::Undo) {
            return Size { control, agents: 3, nodes: 1, bucket: false, upgraded: true, large };
        }
        Size { control, agents: 2, nodes: 2, bucket: matches!(self, Scenario::Apart), upgraded: large, large }
    }
}

/// The limits of a run: about ten times the usual steps. The time covers a storm's four idle days, after the 30 for which a
/// wrong clock may delay the expiry of the recycle bin.
const LIMITS: Limits = Limits { steps: 2_000_000, nanos: 38 * 24 * 3600 * 1_000_000_000 };

/// The limits of a run with a planted bug: it need only be seen not to end, and runs that retry for ever are slow.
const LIMITS_PLANTED: Limits = Limits { steps: 400_000, ..LIMITS };

/// The limits of a run with thousands of servers.
const LIMITS_LARGE: Limits = Limits { steps: 20_000_000, ..LIMITS };

/// The result of a seed.
#[derive(Clone, Debug)]
pub struct Report {
    /// The scenario.
    pub scenario: Scenario,
    /// The seed.
    pub seed: u64,
    /// The violations.
    pub complaints: Vec<String>,
    /// Statistics of the run.
    pub counts: Counts,
    /// The activities that kills interrupted.
    pub interrupted: BTreeMap<String, u64>,
    /// How often each [rare path](crate::store::paths) of the store was reached.
    pub paths: BTreeMap<&'static str, u64>,
    /// The event log.
    pub lines: Vec<String>,
    /// Polls of tasks.
    pub steps: u64,
    /// Simulated seconds.
    pub seconds: u64,
    /// Differs if any choice of the run did.
    pub fingerprint: u64,
}

/// Runs `kind` with `seed`, and with `bug` planted. `echo`: events are printed as they happen.
pub fn scenario(kind: Scenario, seed: u64, bug: Option<Bug>, echo: bool) -> Report {
    let _planted = planted::plant(bug);
    let exec = Exec::new(seed, echo);
    let (cell, exited) = Cell::new(&exec, kind.size(seed));
    let limits = match bug {
        _ if kind == Scenario::Clocks => Limits { nanos: u64::MAX, ..LIMITS },
        _ if cell.size.large => LIMITS_LARGE,
        Some(_) => LIMITS_PLANTED,
        None => LIMITS,
    };
    let again = std::sync::Arc::clone(&cell);
    let scenario = async move {
        match kind {
            Scenario::Merging => crate::merging::run(again).await,
            Scenario::Churn | Scenario::Apart | Scenario::Cluster => churn::run(again, exited, Workload::General).await,
            Scenario::Undo => churn::run(again, exited, Workload::Undo).await,
            Scenario::Outages => crate::sweep::script::outages::random::run(again, exited).await,
            Scenario::Clocks => crate::clocks::run(again, exited).await,
            Scenario::Forecast => forecast::run(again).await,
            Scenario::LostLog => lost::run(again, exited).await,
            Scenario::Overload => overload::run(again, exited, Protection::On).await,
            Scenario::Unprotected => overload::run(again, exited, Protection::Off).await,
        }
    };
    let run = catch_unwind(AssertUnwindSafe(|| exec.block_on(cell.outside_process, limits, scenario)));
    let (mut complaints, counts) = match run {
        Ok(Ok(result)) => result,
        Ok(Err(stuck)) => (vec![stuck.to_string()], Counts::default()),
        Err(panic) => (vec![format!("a task panicked: {}", text_of(&*panic))], Counts::default()),
    };
    complaints.extend(cell.violations());
    let report = Report {
        scenario: kind,
        seed,
        complaints,
        counts,
        interrupted: cell.interrupted(),
        paths: cell.paths.sum(),
        lines: exec.lines(),
        steps: exec.steps(),
        seconds: exec.now() / 1_000_000_000,
        fingerprint: exec.fingerprint(),
    };
    cell.end();
    report
}

pub(crate) fn text_of(panic: &(dyn std::any::Any + Send)) -> String {
    let text = panic.downcast_ref::<String>().cloned();
    text.or_else(|| panic.downcast_ref::<&str>().map(|text| (*text).to_owned())).unwrap_or_default()
}
