//! The fault plan, derived from a seed.
//!
//! A round contains every kind of fault for the cell's processes, in random order. A long storm repeats rounds.

use std::time::Duration;

use crate::SeededRng;

/// Longer than every inter-process timeout: keepalives (client 8 s, server 15 s), store responses (10 s), node
/// registration (5 s).
const PAST_KEEPALIVES: Duration = Duration::from_secs(17);
/// Also longer than one attempt of an operation and a tenant's request timeout.
const PAST_ATTEMPTS: Duration = Duration::from_secs(65);
/// Storms of at least this duration include long pauses.
const LONG: Duration = Duration::from_secs(300);
/// How long a disk stays full.
const FULL: Duration = Duration::from_secs(4);

/// The process layout of a cell.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Layout {
    /// One for all control roles and one for the fake nodes.
    Together,
    /// One for each role, and one for the fake nodes.
    Split,
    /// One for all control roles and one for the node, which has real guests.
    Guests,
}

impl Layout {
    /// Its name in output.
    pub fn name(self) -> &'static str {
        match self {
            Layout::Together => "control in one process, fake nodes",
            Layout::Split => "one process per role, fake nodes",
            Layout::Guests => "control in one process, real guests",
        }
    }

    /// The driver's name on the command line.
    pub fn driver(self) -> &'static str {
        match self {
            Layout::Together | Layout::Split => "fake",
            Layout::Guests => "qemu",
        }
    }

    fn processes(self) -> &'static [&'static str] {
        match self {
            Layout::Together | Layout::Guests => &["control", "agents"],
            Layout::Split => &["store", "scheduler", "coordinator", "api", "agents"],
        }
    }
}

/// One fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    /// `kill -9` of one process.
    Kill(&'static str),
    /// `kill -9` of all at once.
    KillAll,
    /// SIGSTOP, and after this long SIGCONT.
    Pause(&'static str, Duration),
    /// SIGSTOP of the agents, `kill -9` and restart of control, then SIGCONT: commands from the previous control
    /// process run under the new one.
    PauseAcrossKill,
    /// SIGSTOP of the coordinator and start of a replacement with the same name; after this long SIGCONT, and both run.
    Supersede(Duration),
    /// The disk of this directory is full for this long.
    Fill(&'static str, Duration),
}

/// One round with every kind of fault.
pub(super) fn round(layout: Layout, rng: &mut SeededRng, span: Duration) -> Vec<Fault> {
    let pause = if span >= LONG && rng.below(3) == 0 { PAST_ATTEMPTS } else { PAST_KEEPALIVES };
    let mut faults = Vec::new();
    for process in layout.processes() {
        faults.extend([Fault::Kill(process), Fault::Kill(process), Fault::Pause(process, pause)]);
    }
    faults.extend([Fault::KillAll, Fault::Fill("agents", FULL)]);
    match layout {
        Layout::Together => faults.extend([Fault::PauseAcrossKill, Fault::Fill("store", FULL)]),
        Layout::Split => faults.extend([Fault::Supersede(pause), Fault::Fill("store", FULL)]),
        Layout::Guests => faults.push(Fault::PauseAcrossKill),
    }
    shuffled(faults, rng)
}

/// The plan that runs on every change: each kind of fault once, with the fewest useful pauses.
pub(super) fn short(layout: Layout, rng: &mut SeededRng) -> Vec<Fault> {
    let mut faults: Vec<Fault> = layout.processes().iter().map(|process| Fault::Kill(process)).collect();
    faults.push(Fault::KillAll);
    match layout {
        Layout::Together => {
            faults.extend([Fault::Fill("agents", FULL), Fault::Fill("store", FULL), Fault::PauseAcrossKill]);
            faults.extend(layout.processes().iter().map(|process| Fault::Pause(process, PAST_KEEPALIVES)));
            faults.extend((0..4).map(|_| kill(layout, rng)));
        }
        Layout::Split => faults.extend([Fault::Supersede(PAST_KEEPALIVES), Fault::Pause("store", PAST_KEEPALIVES)]),
        Layout::Guests => {
            faults.extend([
                Fault::Fill("agents", FULL),
                Fault::PauseAcrossKill,
                Fault::Pause("agents", PAST_KEEPALIVES),
            ]);
        }
    }
    shuffled(faults, rng)
}

/// A kill of a random process, or of all.
pub(super) fn kill(layout: Layout, rng: &mut SeededRng) -> Fault {
    let processes = layout.processes();
    processes.get(rng.below(processes.len() + 1)).map_or(Fault::KillAll, |process| Fault::Kill(process))
}

fn shuffled(mut faults: Vec<Fault>, rng: &mut SeededRng) -> Vec<Fault> {
    for last in (1..faults.len()).rev() {
        faults.swap(last, rng.below(last + 1));
    }
    faults
}
