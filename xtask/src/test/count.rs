//! Counts passed and failed tests by parsing the runner's output as it streams.

use std::fmt;
use std::io::{BufRead, BufReader};
use std::ops::AddAssign;
use std::process::{Command, ExitStatus, Stdio};

use anyhow::{Context, bail};

/// The totals of a test run.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Count {
    pub(super) passed: u64,
    failed: u64,
}

impl AddAssign for Count {
    fn add_assign(&mut self, other: Count) {
        self.passed += other.passed;
        self.failed += other.failed;
    }
}

impl fmt::Display for Count {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} passed, {} failed", self.passed, self.failed)
    }
}

/// Runs tests with the standard runner, which prints one summary per binary.
pub(super) fn libtest(command: &mut Command) -> anyhow::Result<Count> {
    let (count, status) = streamed(command)?;
    if !status.success() {
        println!("{count}");
        bail!("{} of {} tests failed, or the runner did ({status})", count.failed, count.passed + count.failed);
    }
    Ok(count)
}

/// Runs tests, and prints their output as it arrives.
pub(super) fn streamed(command: &mut Command) -> anyhow::Result<(Count, ExitStatus)> {
    let mut child = command.stdout(Stdio::piped()).spawn().context("cannot start the test runner")?;
    let count = print(BufReader::new(child.stdout.take().context("the test runner has no output")?))?;
    Ok((count, child.wait()?))
}

/// Prints the runner's output, and adds up its summaries.
pub(super) fn print(output: impl BufRead) -> anyhow::Result<Count> {
    let mut count = Count::default();
    for line in output.lines() {
        let line = line?;
        println!("{line}");
        if let Some((_, summary)) = line.split_once("test result:") {
            count += read(summary);
        }
    }
    Ok(count)
}

/// Parses the runner's summary, in which each number precedes its label.
fn read(summary: &str) -> Count {
    let number = |part: &str, label: &str| part.trim().strip_suffix(label)?.trim().parse::<u64>().ok();
    let number_of = |label| summary.split([';', '.']).filter_map(|part| number(part, label)).sum();
    Count { passed: number_of("passed"), failed: number_of("failed") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn summary_gives_both_numbers() {
        let counts = |summary| {
            let Count { passed, failed } = read(summary);
            (passed, failed)
        };
        assert_eq!(counts(" ok. 4 passed; 0 failed; 0 ignored; 0 measured; 0 filtered out; finished in 0.00s"), (4, 0));
        assert_eq!(counts(" FAILED. 4 passed; 1 failed; 0 ignored"), (4, 1));
    }
}
