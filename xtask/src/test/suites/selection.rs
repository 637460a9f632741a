//! Runs some of the tests in a long test target.
//!
//! Tests are selected by the beginning of their names. The standard runner matches anywhere in a name, and succeeds if
//! nothing matches, so a renamed test would silently leave its suite.

use std::path::PathBuf;
use std::process::Command;

use anyhow::ensure;

use crate::run::prepend_path;
use crate::test::count;
use crate::{build, paths, run};

/// Tests of one executable.
pub(crate) struct Tests {
    executable: PathBuf,
    names: Vec<String>,
    /// The command that runs them, without their names.
    pub(super) command: Command,
}

impl Tests {
    /// The tests in `tests/tests/suites` whose names begin with one of `prefixes`.
    pub(crate) fn select(prefixes: &[&str]) -> anyhow::Result<Tests> {
        Tests::select_in("suites", prefixes)
    }

    /// The same in another target. The empty prefix selects all tests.
    pub(super) fn select_in(target: &str, prefixes: &[&str]) -> anyhow::Result<Tests> {
        let executable = build::test_executable(target)?;
        let list = run::output(run::command(&executable).arg("--list"))?;
        let mut command = run::command(&executable);
        command.current_dir(paths::root().join("tests"));
        Ok(Tests { executable, names: match_names(&list, prefixes)?, command })
    }

    pub(super) fn except(mut self, prefix: &str) -> Tests {
        self.names.retain(|name| !name.starts_with(prefix));
        self
    }

    /// Runs them in the VM of a subcommand, such as `on-debian`. It resets the arguments and the environment.
    pub(super) fn in_vm(mut self, subcommand: &[&str]) -> anyhow::Result<Tests> {
        self.command = run::command(std::env::current_exe()?);
        self.command.args(subcommand).arg(&self.executable);
        Ok(self)
    }

    /// Prefers the programs in `dir` to the installed ones.
    pub(super) fn with_programs(mut self, dir: PathBuf) -> anyhow::Result<Tests> {
        prepend_path(&mut self.command, dir)?;
        Ok(self)
    }

    /// Names a file to the tests.
    pub(crate) fn with_variable(mut self, name: &str, file: &std::path::Path) -> Tests {
        self.command.env(name, file);
        self
    }

    /// Adds an option of the standard runner.
    pub(crate) fn with_option(mut self, option: &str) -> Tests {
        self.command.arg(option);
        self
    }

    pub(crate) fn run(mut self) -> anyhow::Result<()> {
        // Without a name, the runner would run every suite.
        ensure!(!self.names.is_empty(), "the suite excludes all of its tests");
        let count = count::libtest(self.command.arg("--exact").args(&self.names))?;
        ensure!(count.passed >= self.names.len() as u64, "{} tests were selected, but {count}", self.names.len());
        Ok(())
    }
}

/// The matching names in the output of `--list`. Each prefix must match.
fn match_names(list: &str, prefixes: &[&str]) -> anyhow::Result<Vec<String>> {
    let mut names = Vec::new();
    for prefix in prefixes {
        let before = names.len();
        let listed = list.lines().filter_map(|line| line.strip_suffix(": test"));
        names.extend(listed.filter(|name| name.starts_with(prefix)).map(str::to_owned));
        ensure!(names.len() > before, "no test begins with `{prefix}`. If it was renamed, update its suite");
    }
    Ok(names)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prefix_must_match_the_beginning_of_a_name() {
        let list = "large_migration::one: test\nmigration::two: test\n\n2 tests, 0 benchmarks\n";
        assert_eq!(match_names(list, &["migration::"]).unwrap(), ["migration::two"]);
        assert!(match_names(list, &["migration::", "renamed::"]).is_err());
    }
}
