//! Runs the gate's test executables.
//!
//! Cargo runs them one after another, and many of them mostly wait for processes or the kernel. The simulator's tests
//! only compute and have no real-time limit, so they run meanwhile at the lowest priority.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, bail};
use serde_json::Value;

use super::count::{self, Count};
use crate::run;

/// The directory of the package whose tests run in the background.
const SIMULATOR: &str = "sim";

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

    fn command(&self, niceness: &str) -> Command {
        let mut command = run::command("nice");
        command.args(["-n", niceness]).arg(&self.path).stdin(Stdio::null());
        command.current_dir(&self.package).env("CARGO_MANIFEST_DIR", &self.package);
        command
    }
}

/// Runs the tests that a `cargo test` command selects. A failing executable does not stop the others.
pub(super) fn run(cargo_test: &mut Command) -> anyhow::Result<Count> {
    let messages = run::output(cargo_test.args(["--no-run", "--message-format=json"]))?;
    let mut executables: Vec<Executable> = messages.lines().filter_map(Executable::of).collect();
    executables.sort_by(|one, other| one.path.cmp(&other.path));
    let (background, foreground): (Vec<_>, Vec<_>) =
        executables.into_iter().partition(|executable| executable.package.ends_with(SIMULATOR));

    let (mut total, mut failed) = (Count::default(), Vec::new());
    let mut record = |executable: &Executable, (count, has_passed): (Count, bool)| {
        total += count;
        if !has_passed {
            failed.push(executable.path.display().to_string());
        }
    };
    std::thread::scope(|scope| {
        let outputs = scope.spawn(|| background.iter().map(|it| it.command("19").output()).collect::<Vec<_>>());
        for executable in &foreground {
            println!("     Running {}", executable.path.display());
            let (count, status) = count::streamed(&mut executable.command("0"))?;
            record(executable, (count, status.success()));
        }
        let outputs = outputs.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
        for (executable, output) in background.iter().zip(outputs) {
            let output = output.with_context(|| format!("cannot run {}", executable.path.display()))?;
            println!("     Running {}", executable.path.display());
            eprint!("{}", String::from_utf8_lossy(&output.stderr));
            record(executable, (count::print(output.stdout.as_slice())?, output.status.success()));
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
