//! The results of the checks, as text and as JSON.

use std::fmt;

use serde_json::{Value, json};

/// The result of one check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// It passed.
    Ok,
    /// Guests run, but slower or without a feature.
    Warning,
    /// The node is not fit for guests.
    Failed,
}

impl Outcome {
    fn name(self) -> &'static str {
        match self {
            Outcome::Ok => "ok",
            Outcome::Warning => "warning",
            Outcome::Failed => "failed",
        }
    }
}

/// One line of the report.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    /// The name of the check.
    pub check: &'static str,
    /// Its result.
    pub outcome: Outcome,
    /// The observation.
    pub detail: String,
    /// The repair; empty if it passed.
    pub fix: String,
}

impl Finding {
    /// A check that passed.
    pub fn ok(check: &'static str, detail: impl Into<String>) -> Finding {
        Finding { check, outcome: Outcome::Ok, detail: detail.into(), fix: String::new() }
    }

    /// A warning.
    pub fn warning(check: &'static str, detail: impl Into<String>, fix: impl Into<String>) -> Finding {
        Finding { check, outcome: Outcome::Warning, detail: detail.into(), fix: fix.into() }
    }

    /// A check that failed.
    pub fn failed(check: &'static str, detail: impl Into<String>, fix: impl Into<String>) -> Finding {
        Finding { outcome: Outcome::Failed, ..Finding::warning(check, detail, fix) }
    }
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{:8} {:16} {}", self.outcome.name(), self.check, self.detail)?;
        if self.fix.is_empty() { Ok(()) } else { writeln!(f, "{:25} fix: {}", "", self.fix) }
    }
}

/// The findings so far.
pub struct Report<'a> {
    findings: Vec<Finding>,
    observer: &'a dyn Fn(&Finding),
}

impl<'a> Report<'a> {
    /// An empty report, whose `observer` receives each finding at once.
    pub fn new(observer: &'a dyn Fn(&Finding)) -> Report<'a> {
        Report { findings: Vec::new(), observer }
    }

    /// Adds a finding.
    pub fn add(&mut self, finding: Finding) {
        (self.observer)(&finding);
        self.findings.push(finding);
    }

    /// Whether no check has failed.
    pub fn has_passed(&self) -> bool {
        self.findings.iter().all(|finding| finding.outcome != Outcome::Failed)
    }

    /// The report as one document.
    pub fn to_json(&self) -> Value {
        let line = |it: &Finding| json!({ "check": it.check, "result": it.outcome.name(), "detail": it.detail, "fix": it.fix });
        json!({ "passed": self.has_passed(), "checks": self.findings.iter().map(line).collect::<Vec<_>>() })
    }
}
