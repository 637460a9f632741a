//! Runs the client's commands, either in one process each as a user would, or many in one process.

use std::io::{BufRead as _, BufReader, Write as _};
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};

use anyhow::Context;
use serde_json::Value;

use super::output::CommandOutput;
use crate::run;

/// A script that runs commands from its standard input.
const SHELL: &str = include_str!("shell.py");

/// The client, authenticated with one cell's `clouds.yaml`.
pub(super) struct Openstack {
    mode: ClientMode,
    ran: usize,
}

enum ClientMode {
    /// The real program, started for each command.
    Program { program: PathBuf, login: Vec<(String, String)> },
    /// One process that has the client loaded.
    Shell { child: Child, words: ChildStdin, answers: BufReader<ChildStdout> },
}

/// The environment variables with which the client logs in as the administrator.
pub(super) fn admin(home: &Path) -> Vec<(String, String)> {
    let clouds = home.join("clouds.yaml").display().to_string();
    let login = [("OS_CLOUD", "mainstay"), ("OS_CLIENT_CONFIG_FILE", &clouds), ("PYTHONWARNINGS", "ignore")];
    login.into_iter().map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
}

/// As [`admin`], but as another user in another project.
pub(super) fn user(home: &Path, name: &str, password: &str, project: &str) -> Vec<(String, String)> {
    let own = [("OS_USERNAME", name), ("OS_PASSWORD", password), ("OS_PROJECT_NAME", project)];
    let own = own.into_iter().map(|(name, value)| (name.to_owned(), value.to_owned()));
    admin(home).into_iter().chain(own).collect()
}

impl Openstack {
    /// A client that starts the real program for each command.
    pub(super) fn program(programs: &Path, login: Vec<(String, String)>) -> Openstack {
        Openstack { mode: ClientMode::Program { program: programs.join("openstack"), login }, ran: 0 }
    }

    /// A client that is loaded once for many commands.
    pub(super) fn shell(programs: &Path, login: Vec<(String, String)>) -> anyhow::Result<Openstack> {
        let mut python = command(programs.join("python"), &login);
        python.args(["-c", SHELL]).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::inherit());
        let mut child = python.spawn().context("cannot start the client")?;
        let (words, answers) = (child.stdin.take(), child.stdout.take());
        let words = words.context("the client's input")?;
        let answers = BufReader::new(answers.context("the client's output")?);
        Ok(Openstack { mode: ClientMode::Shell { child, words, answers }, ran: 0 })
    }

    /// How many commands it ran.
    pub(super) fn ran(&self) -> usize {
        self.ran
    }

    /// Runs a command whose arguments are separated by spaces.
    pub(super) fn execute(&mut self, line: &str) -> anyhow::Result<CommandOutput> {
        let words: Vec<&str> = line.split_whitespace().collect();
        self.ran += 1;
        self.run(&words).with_context(|| format!("openstack {line}"))
    }

    fn run(&mut self, words: &[&str]) -> anyhow::Result<CommandOutput> {
        match &mut self.mode {
            ClientMode::Program { program, login } => {
                let output = command(&*program, login).args(words).stdin(Stdio::null()).output()?;
                let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
                let status = output.status.code().map_or(-1, i64::from);
                Ok(CommandOutput { status, out: text(&output.stdout), err: text(&output.stderr) })
            }
            ClientMode::Shell { words: to, answers, .. } => {
                writeln!(to, "{}", serde_json::to_string(words)?)?;
                let mut line = String::new();
                answers.read_line(&mut line)?;
                let answer: Value = serde_json::from_str(&line).context("the client's process exited")?;
                let text = |name: &str| answer[name].as_str().unwrap_or_default().to_owned();
                Ok(CommandOutput {
                    status: answer["status"].as_i64().unwrap_or(-1),
                    out: text("out"),
                    err: text("err"),
                })
            }
        }
    }

    /// Runs a command that must succeed.
    pub(super) fn done(&mut self, line: &str) -> anyhow::Result<()> {
        self.stdout(line).map(drop)
    }

    /// Runs a command that must succeed, and returns its output.
    pub(super) fn stdout(&mut self, line: &str) -> anyhow::Result<String> {
        self.execute(line)?.done().with_context(|| format!("openstack {line}"))
    }

    /// Runs a command that must succeed, and returns its JSON output.
    pub(super) fn json(&mut self, line: &str) -> anyhow::Result<Value> {
        self.execute(&format!("{line} -f json"))?.json().with_context(|| format!("openstack {line}"))
    }

    /// Runs a command whose output must have these fields, and returns all of it.
    pub(super) fn shows(&mut self, line: &str, wanted: &Value) -> anyhow::Result<Value> {
        let found = self.json(line)?;
        super::output::check(&found, wanted).with_context(|| format!("openstack {line}"))?;
        Ok(found)
    }

    /// Runs a list command in which one row must have these fields, and returns the list.
    pub(super) fn lists(&mut self, line: &str, wanted: &Value) -> anyhow::Result<Value> {
        let found = self.json(line)?;
        super::output::row(&found, wanted).with_context(|| format!("openstack {line}"))?;
        Ok(found)
    }

    /// Runs a command that must fail with a message that contains `expected`.
    pub(super) fn refused(&mut self, line: &str, expected: &str) -> anyhow::Result<()> {
        self.execute(line)?.refused(expected).with_context(|| format!("openstack {line}"))
    }
}

/// A command with this login, and without the caller's own `OS_` variables.
pub(super) fn command(program: impl AsRef<std::ffi::OsStr>, login: &[(String, String)]) -> Command {
    let mut command = run::command(program);
    for (name, _) in std::env::vars_os() {
        if name.to_str().is_some_and(|name| name.starts_with("OS_")) {
            command.env_remove(name);
        }
    }
    command.envs(login.iter().map(|(name, value)| (name, value)));
    command
}

impl Drop for Openstack {
    fn drop(&mut self) {
        if let ClientMode::Shell { child, .. } = &mut self.mode {
            // It may have exited already.
            let _gone = child.kill();
            let _status = child.wait();
        }
    }
}
