//! Runs the gate's test executables while others are still being built.
//!
//! Many tests mostly wait for processes or the kernel. Each executable has a [`Lane`], and the compiler has the lowest
//! priority, so that it computes while they wait.

use std::process::{Command, Stdio};
use std::sync::{Mutex, RwLock, mpsc};

use anyhow::{Context, ensure};

use super::count::{self, Count};
use super::suites::{LONG_TARGETS, SLOW_CELL_TESTS};
use crate::build::{self, Executable};
use crate::run;

/// How many executables of [`Lane::Shared`] run at once.
const SHARED_AT_ONCE: usize = 2;
/// The test that repeats the stage `tidy` for a plain `cargo test`.
const TIDY_TEST: &str = "tidy::tests::repository_has_no_tidy_violations";
const NO_PANIC: &str = "no runner has panicked";

/// How an executable shares the machine.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Lane {
    /// The simulator only computes and has no real-time limit: it runs beside all others, at the lowest priority.
    Background,
    /// The tests of single crates run beside each other.
    Shared,
    /// Whole cells and QEMU have time limits: one executable runs at a time.
    Exclusive,
}

impl Lane {
    fn of(executable: &Executable) -> Lane {
        match executable.package.file_name().and_then(|name| name.to_str()) {
            Some("sim") => Lane::Background,
            Some("tests" | "driver-qemu") => Lane::Exclusive,
            _ => Lane::Shared,
        }
    }
}

#[derive(Default)]
struct Results {
    total: Count,
    failed: Vec<String>,
}

struct Runner<'a> {
    test_args: &'a [String],
    /// Shared executables hold it for reading, exclusive ones for writing.
    machine: RwLock<()>,
    results: Mutex<Results>,
}

impl Runner<'_> {
    /// Runs executables until the queue is closed.
    fn drain(&self, queue: &Mutex<mpsc::Receiver<Executable>>) {
        loop {
            let Ok(executable) = queue.lock().expect(NO_PANIC).recv() else { return };
            if let Err(error) = self.run(&executable) {
                self.results.lock().expect(NO_PANIC).failed.push(format!("{} ({error:#})", executable.name));
            }
        }
    }

    fn run(&self, executable: &Executable) -> anyhow::Result<()> {
        let lane = Lane::of(executable);
        let _shared = (lane == Lane::Shared).then(|| self.machine.read());
        let _exclusive = (lane == Lane::Exclusive).then(|| self.machine.write());
        println!("     Running {}", executable.path.display());
        let mut command = if lane == Lane::Background {
            run::in_background(&executable.path)
        } else {
            run::command(&executable.path)
        };
        command.args(["--skip", TIDY_TEST]).args(self.test_args).stdin(Stdio::null());
        // A test that is selected by name runs in any case.
        if self.test_args.is_empty() {
            command.args(SLOW_CELL_TESTS.iter().flat_map(|name| ["--skip", name]));
        }
        command.current_dir(&executable.package).env("CARGO_MANIFEST_DIR", &executable.package);
        let (count, status) = if lane == Lane::Exclusive {
            count::streamed(&mut command)?
        } else {
            let output = command.stderr(Stdio::inherit()).output().context("cannot start it")?;
            // The lock prevents the outputs of two executables from mixing.
            let _stdout = std::io::stdout().lock();
            println!("    Finished {}", executable.path.display());
            (count::print(output.stdout.as_slice())?, output.status)
        };
        self.results.lock().expect(NO_PANIC).total += count;
        ensure!(status.success(), "{status}");
        Ok(())
    }
}

/// Runs the builds in order, and the tests that they produce. A failing executable does not stop the others. Any
/// warning of the compiler or a lint is a failure.
pub(super) fn build_and_run(builds: Vec<Command>, test_args: &[String]) -> anyhow::Result<Count> {
    let runner = Runner { test_args, machine: RwLock::default(), results: Mutex::default() };
    let (foreground, foreground_queue) = mpsc::channel();
    let (background, background_queue) = mpsc::channel();
    let foreground_queue = Mutex::new(foreground_queue);
    let background_queue = Mutex::new(background_queue);
    let warnings = std::thread::scope(|scope| {
        scope.spawn(|| runner.drain(&background_queue));
        for _ in 0..SHARED_AT_ONCE {
            scope.spawn(|| runner.drain(&foreground_queue));
        }
        // It owns the senders, so the queues close when the builds end.
        let mut enqueue = move |executable: Executable| {
            if executable.is_test && !LONG_TARGETS.contains(&executable.name.as_str()) {
                let queue = if Lane::of(&executable) == Lane::Background { &background } else { &foreground };
                queue.send(executable).expect("the queues outlive the builds");
            }
        };
        builds.into_iter().map(|mut cargo| build::stream(&mut cargo, &mut enqueue)).sum::<anyhow::Result<usize>>()
    })?;
    let Results { total, failed } = runner.results.into_inner().expect(NO_PANIC);
    ensure!(failed.is_empty(), "{total}. Tests failed in {}", failed.join(", "));
    ensure!(warnings == 0, "the build has warnings, and none are allowed: `cargo xtask fix` fixes some of them");
    Ok(total)
}
