//! Runs the gate's test executables.
//!
//! Cargo runs them one after another, and many of them mostly wait for processes or the kernel. Here each
//! has a [`Lane`], so that one computes while another waits.

use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc;

use anyhow::{Context, bail};
use serde_json::Value;

use super::count::{self, Count};
use crate::run;

/// How many executables of [`Lane::Shared`] run at once.
const SHARED_AT_ONCE: usize = 2;
/// The test that repeats the stage `tidy` for a plain `cargo test`.
const TIDY_TEST: &str = "tidy::tests::repository_has_no_tidy_violations";

/// How an executable shares the machine.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Lane {
    /// The simulator only computes and has no real-time limit: it runs beside all others, at the lowest priority.
    Background,
    /// The tests of single crates run beside each other.
    Shared,
    /// Whole cells and QEMU keep the cores busy and have time limits: one executable runs at a time.
    Exclusive,
}

/// A built test executable.
#[derive(Debug, PartialEq)]
struct Executable {
    path: PathBuf,
    /// The directory of its package, in which Cargo would run it.
    package: PathBuf,
}

impl Executable {
    /// Reads one of Cargo's JSON messages.
    fn of(message: &str) -> Option<Executable> {
        let message: Value = serde_json::from_str(message).ok()?;
        let path = message["executable"].as_str().filter(|_| message["profile"]["test"] == true)?;
        let package = Path::new(message["manifest_path"].as_str()?).parent()?;
        Some(Executable { path: path.into(), package: package.into() })
    }

    fn lane(&self) -> Lane {
        match self.package.file_name().and_then(|name| name.to_str()) {
            Some("sim") => Lane::Background,
            Some("tests" | "driver-qemu") => Lane::Exclusive,
            _ => Lane::Shared,
        }
    }

    /// Prints the output of a finished run. Returns its counts, and whether it has passed.
    fn report(&self, output: std::io::Result<Output>) -> anyhow::Result<(Count, bool)> {
        let output = output.with_context(|| format!("cannot run {}", self.path.display()))?;
        println!("    Finished {}", self.path.display());
        eprint!("{}", String::from_utf8_lossy(&output.stderr));
        Ok((count::print(output.stdout.as_slice())?, output.status.success()))
    }

    fn command(&self, niceness: &str) -> Command {
        let mut command = run::command("nice");
        command.args(["-n", niceness]).arg(&self.path).args(["--skip", TIDY_TEST]).stdin(Stdio::null());
        command.current_dir(&self.package).env("CARGO_MANIFEST_DIR", &self.package);
        command
    }
}

/// Runs the tests that a `cargo test` command selects. A failing executable does not stop the others.
pub(super) fn run(cargo_test: &mut Command) -> anyhow::Result<Count> {
    let messages = run::output(cargo_test.args(["--no-run", "--message-format=json"]))?;
    let mut executables: Vec<Executable> = messages.lines().filter_map(Executable::of).collect();
    executables.sort_by(|one, other| one.path.cmp(&other.path));
    let in_lane = |lane: Lane| -> Vec<&Executable> { executables.iter().filter(|it| it.lane() == lane).collect() };
    let (background, shared, exclusive) = (in_lane(Lane::Background), in_lane(Lane::Shared), in_lane(Lane::Exclusive));
    let next_shared = AtomicUsize::new(0);

    let (mut total, mut failed) = (Count::default(), Vec::new());
    let mut record = |executable: &Executable, (count, has_passed): (Count, bool)| {
        total += count;
        if !has_passed {
            failed.push(executable.path.display().to_string());
        }
    };
    std::thread::scope(|scope| {
        let outputs = scope.spawn(|| background.iter().map(|it| it.command("19").output()).collect::<Vec<_>>());
        let (sender, finished) = mpsc::channel::<(&Executable, std::io::Result<Output>)>();
        for _ in 0..SHARED_AT_ONCE {
            let (sender, shared, next) = (sender.clone(), &shared, &next_shared);
            scope.spawn(move || {
                while let Some(&executable) = shared.get(next.fetch_add(1, Ordering::Relaxed)) {
                    println!("     Running {}", executable.path.display());
                    let output = executable.command("0").stderr(Stdio::inherit()).output();
                    if sender.send((executable, output)).is_err() {
                        break;
                    }
                }
            });
        }
        drop(sender);
        for (executable, output) in finished {
            record(executable, executable.report(output)?);
        }
        for executable in &exclusive {
            println!("     Running {}", executable.path.display());
            let (count, status) = count::streamed(&mut executable.command("0"))?;
            record(executable, (count, status.success()));
        }
        let outputs = outputs.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
        for (executable, output) in background.iter().zip(outputs) {
            record(executable, executable.report(output)?);
        }
        anyhow::Ok(())
    })?;
    if !failed.is_empty() {
        println!("{total}");
        bail!("tests failed in {}", failed.join(", "));
    }
    Ok(total)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_test_executables_are_selected() {
        let message = |executable: &str, test: bool| {
            format!(r#"{{"manifest_path":"/r/sim/Cargo.toml","executable":{executable},"profile":{{"test":{test}}}}}"#)
        };
        let expected = Executable { path: "/r/sim-1".into(), package: "/r/sim".into() };
        assert_eq!(Executable::of(&message(r#""/r/sim-1""#, true)), Some(expected));
        assert_eq!(Executable::of(&message(r#""/r/sweep""#, false)), None);
        assert_eq!(Executable::of(&message("null", true)), None);
    }
}
