//! The operator's view: the result of `mainstay status --check`, and the causes that it names.

use std::fmt;
use std::process::Stdio;

use harness::rig::booted::BootedHost;
use serde_json::Value;

/// A part of the explanation that a fault requires.
#[derive(Debug)]
pub(super) enum Cause {
    /// A problem of this kind and subject, which contains the word `text`.
    Problem { kind: &'static str, subject: String, text: &'static str },
    /// A problem of this kind, whichever host reports it.
    Kind(&'static str),
    /// The etcd member at this address is missing.
    MissingMember(String),
}

pub(super) struct Status {
    pub(super) is_healthy: bool,
    /// Without notices.
    problems: Vec<Value>,
    /// The only output if no control process answers.
    error: String,
}

impl Status {
    pub(super) fn query(host: &BootedHost) -> anyhow::Result<Status> {
        let mut command = host.enter();
        let output =
            command.args(["timeout", "60", "mainstay", "status", "--check", "--json"]).stdin(Stdio::null()).output()?;
        let body: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
        let problems = body["problems"].as_array().into_iter().flatten();
        Ok(Status {
            is_healthy: output.status.success(),
            problems: problems.filter(|problem| problem["severity"] != "notice").cloned().collect(),
            error: String::from_utf8_lossy(&output.stderr).trim().to_owned(),
        })
    }

    /// Whether the check has failed with this cause.
    pub(super) fn names(&self, cause: &Cause) -> bool {
        let is_named = match cause {
            Cause::Kind(kind) => self.problems.iter().any(|problem| problem["kind"] == *kind),
            Cause::Problem { kind, subject, text } => self.problems.iter().any(|problem| {
                // A short name such as `c1` also occurs inside ids.
                let has_text = problem
                    .to_string()
                    .split(|letter: char| !letter.is_alphanumeric() && letter != '-')
                    .any(|word| word == *text);
                problem["kind"] == *kind && problem["subject"] == *subject && has_text
            }),
            Cause::MissingMember(address) => {
                let mut of_etcd = self.problems.iter().filter(|problem| problem["kind"] == "etcd-member-down");
                of_etcd.any(|problem| problem.to_string().contains(address))
                    || (self.error.contains("quorum") && self.error.contains(address))
            }
        };
        is_named && !self.is_healthy
    }

    /// The first command in the message of a problem of this kind.
    pub(super) fn find_command(&self, kind: &str) -> Option<&str> {
        let mut of_kind = self.problems.iter().filter(|problem| problem["kind"] == kind);
        of_kind.find_map(|problem| problem["message"].as_str()?.split('`').nth(1))
    }

    /// Whether the check has failed with a cause for one of these resources, or names a place where traffic or writes stop.
    pub(super) fn explains_any(&self, ids: &[String]) -> bool {
        let mut explained =
            self.problems.iter().filter(|problem| problem["cause"].as_str().is_some_and(|cause| !cause.is_empty()));
        let affects_all =
            |problem: &Value| problem["kind"] == "network-path-broken" || problem["kind"] == "storage-unavailable";
        !self.is_healthy
            && (self.problems.iter().any(affects_all)
                || explained.any(|problem| ids.iter().any(|id| problem["subject"] == *id)))
    }
}

impl fmt::Display for Status {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let verdict = if self.is_healthy { "passes" } else { "fails" };
        write!(formatter, "`status --check` {verdict}. {}", self.error)?;
        self.problems.iter().try_for_each(|problem| write!(formatter, "\n  {problem}"))
    }
}
