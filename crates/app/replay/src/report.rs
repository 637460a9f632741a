//! The result of replaying an operation, and its text. Pure.

use std::fmt::Write;

use serde_json::{Value, json};
use telemetry::problems::printable;

use crate::evidence::RecordedOperation;

/// The most differing fields that are shown.
const DIFFERENCES_MAX: usize = 12;

/// The first decision in which this release differs from the recording.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Divergence {
    /// The transition, or the node.
    pub location: String,
    /// The recorded decision; empty if the differences describe it.
    pub recorded: String,
    /// This release's decision.
    pub replayed: String,
    /// The fields that differ, and other explanations.
    pub differences: Vec<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LineType {
    /// The start of a coordinator's recording, or a remark on the recordings.
    Note,
    /// The start of a transition.
    Heading,
    /// A decision of the coordinator or an agent.
    Decision,
    /// The same, if it differs from the recording.
    Divergent,
    Input,
    /// Shown on request only.
    Detail,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Line {
    pub(crate) line_type: LineType,
    pub(crate) depth: usize,
    pub(crate) text: String,
}

/// The decisions of a replayed operation.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Report {
    pub(crate) lines: Vec<Line>,
    /// The first divergence.
    pub divergence: Option<Divergence>,
    /// The number of transitions that were replayed.
    pub transitions: usize,
    /// The number of nodes' recordings that were replayed.
    pub commands: usize,
    /// The number of transitions that exceeded a recording's limits, and could not be replayed.
    pub skipped: usize,
}

impl Report {
    pub(crate) fn add(&mut self, line_type: LineType, depth: usize, text: impl AsRef<str>) {
        self.lines.push(Line { line_type, depth, text: printable(text.as_ref()) });
    }

    /// The inputs and decisions, for a terminal. `is_verbose` adds the records and messages.
    pub fn text(&self, is_verbose: bool) -> String {
        let mut text = String::new();
        for line in &self.lines {
            let marker = match line.line_type {
                LineType::Detail if !is_verbose => continue,
                LineType::Divergent => '!',
                LineType::Note | LineType::Heading | LineType::Decision | LineType::Input | LineType::Detail => ' ',
            };
            let margin = if line.depth == 0 { String::new() } else { format!("{marker:<0$}", 2 * line.depth) };
            let _infallible = writeln!(text, "{margin}{}", line.text);
        }
        text
    }

    /// The decisions alone.
    pub(crate) fn decisions(&self) -> String {
        let is_decision =
            |line: &&Line| matches!(line.line_type, LineType::Heading | LineType::Decision | LineType::Divergent);
        let lines = self.lines.iter().filter(is_decision);
        lines.map(|line| format!("{}{}\n", "  ".repeat(line.depth.saturating_sub(1)), line.text)).collect()
    }

    /// The first divergence, or the statement that there is none.
    pub fn verdict(&self) -> String {
        let Some(divergence) = &self.divergence else {
            let Report { transitions, commands, skipped, .. } = self;
            let skipped = if *skipped > 0 { format!(", too large to replay: {skipped}") } else { String::new() };
            return format!(
                "No divergence: this build decides as recorded (transitions: {transitions}, node commands: {commands}{skipped})\n"
            );
        };
        let mut lines = vec![format!("First divergence: {}", divergence.location)];
        if divergence.recorded != divergence.replayed {
            lines.push(format!("  recorded: {}", divergence.recorded));
            lines.push(format!("  replayed: {}", divergence.replayed));
        } else if !divergence.recorded.is_empty() {
            lines.push(format!("  in: {}", divergence.recorded));
        }
        lines.extend(divergence.differences.iter().take(DIFFERENCES_MAX).map(|difference| format!("  {difference}")));
        if let Some(more @ 1..) = divergence.differences.len().checked_sub(DIFFERENCES_MAX) {
            lines.push(format!("  and {more} more; --json lists them"));
        }
        lines.iter().map(|line| format!("{}\n", printable(line))).collect()
    }

    /// The report on `operation` as JSON.
    pub fn json(&self, operation: &RecordedOperation, is_verbose: bool) -> Value {
        let summary = &operation.summary;
        let divergence = self.divergence.as_ref().map(|Divergence { location, recorded, replayed, differences }| {
            json!({ "location": location, "recorded": recorded, "replayed": replayed, "differences": differences })
        });
        json!({
            "operation": summary.operation,
            "kind": summary.kind,
            "subject": summary.subject,
            "subject_name": summary.subject_name,
            "request_id": summary.request_id,
            "outcome": operation.outcome(),
            "error": summary.error,
            "transitions": self.transitions,
            "node_commands": self.commands,
            "skipped_transitions": self.skipped,
            "lines": self.text(is_verbose).lines().collect::<Vec<_>>(),
            "divergence": divergence,
        })
    }
}
