//! Replays the transitions of an operation in order, and with each command the node's recording of it.

use std::collections::BTreeSet;
use std::sync::Arc;

use async_trait::async_trait;
use coordinator::{Replayer, Workflow};
use migration::Fencer;
use nodes::NodeSessions;
use pki::Role as ProcessRole;
use proto::agent::recording::v1 as node;
use proto::recording::v1::{self as wire, Outcome};
use rpc::Target;
use secrets::Vault;
use servers::workflow;

use crate::decisions::{Command, Describer, Item, Role, unrecorded_keys};
use crate::evidence::{Evidence, RecordedOperation};
use crate::report::{Divergence, LineType, Report};

/// The answer of a vault or fence device to changed code that asks for more than was recorded.
const NOT_RECORDED: &str = "the recording lacks this input";

struct NoFencer;

#[async_trait]
impl Fencer for NoFencer {
    async fn power_off(&self, _node: &str) -> Result<(), String> {
        Err(NOT_RECORDED.to_owned())
    }
}

fn workflows() -> Vec<Workflow> {
    let context = workflow::Context {
        sessions: NodeSessions::new(),
        scheduler: Target::any(ProcessRole::Scheduler),
        local_scheduler: None,
        picks: networks::Picks::default(),
        vault: Vault::new(|| Err(NOT_RECORDED.to_owned())),
    };
    let fencer: Arc<dyn Fencer> = Arc::new(NoFencer);
    let balancers = balancer_workflows::workflows(&balancer_workflows::Context::default());
    workflow::all(&context).into_iter().chain(migration::workflows(&context, &fencer)).chain(balancers).collect()
}

/// Replays operations with this release's workflows.
pub struct Replay<'a> {
    replayer: Replayer,
    evidence: &'a Evidence,
    keeps_going: bool,
}

/// The state of one operation's replay.
#[derive(Default)]
pub(crate) struct Progress<'a> {
    pub(crate) report: Report,
    keeps_going: bool,
    commands: BTreeSet<Command>,
    /// The nodes' recordings that were replayed.
    pub(crate) node_recordings: Vec<&'a node::Recording>,
    /// The number of transitions visited, in all recordings.
    visited: usize,
    /// That number at the latest divergence.
    visited_at_divergence: Option<usize>,
}

impl Progress<'_> {
    fn is_stopped(&self) -> bool {
        !self.keeps_going && self.report.divergence.is_some()
    }

    /// The number of transitions up to the last divergence, or of all.
    pub(crate) fn relevant_transitions(&self) -> usize {
        self.visited_at_divergence.unwrap_or(self.visited)
    }

    /// Returns the type of the divergent line. Only the first of a transition is marked.
    fn diverge(&mut self, divergence: Divergence) -> LineType {
        self.report.divergence.get_or_insert(divergence);
        let is_first = self.visited_at_divergence.replace(self.visited) != Some(self.visited);
        if is_first { LineType::Divergent } else { LineType::Decision }
    }
}

impl<'a> Replay<'a> {
    /// A replay of operations in `evidence`.
    pub fn new(evidence: &'a Evidence) -> Replay<'a> {
        Replay { replayer: Replayer::new(workflows(), records::indexes()), evidence, keeps_going: false }
    }

    /// The same replay, which continues after a divergence. Each later transition starts from its recorded state.
    #[must_use]
    pub fn keep_going(self) -> Replay<'a> {
        Replay { keeps_going: true, ..self }
    }

    /// Replays `operation`.
    pub fn run(&self, operation: &RecordedOperation) -> Report {
        self.progress_of(operation).report
    }

    pub(crate) fn progress_of(&self, operation: &RecordedOperation) -> Progress<'a> {
        let mut progress = Progress { keeps_going: self.keeps_going, ..Progress::default() };
        introduce(operation, &mut progress.report);
        let mut previous = None;
        for recording in &operation.recordings {
            if !progress.is_stopped() {
                introduce_coordinator(recording, previous.replace(recording), &mut progress.report);
                self.recording(recording, &mut progress);
            }
        }
        if progress.report.divergence.is_none() {
            self.conclude(operation, &mut progress.report);
        }
        progress
    }

    fn recording(&self, recording: &wire::Recording, progress: &mut Progress<'a>) {
        // This release may redact more than the one that made the recording.
        let recording = records::REDACTOR.typed(recording);
        let summary = recording.summary.clone().unwrap_or_default();
        let steps = match self.replayer.workflow(&recording) {
            Ok(workflow) => workflow.step_names(),
            Err(reason) => {
                progress.diverge(Divergence { location: reason, ..Divergence::default() });
                return;
            }
        };
        let describer = Describer { steps, state_type: records::REDACTOR.state_type(&summary.kind) };
        let mut expected = 1;
        for transition in &recording.transitions {
            if progress.is_stopped() {
                return;
            }
            if transition.number > expected {
                let omitted = transition.number - expected;
                progress.report.add(LineType::Note, 1, format!("(transitions omitted from the recording: {omitted})"));
            }
            expected = transition.number.saturating_add(1);
            progress.visited += 1;
            let action = describer.next_action(&transition.before.clone().unwrap_or_default());
            let seconds = transition.began_us.saturating_sub(summary.began_us) as f64 / 1e6;
            progress.report.add(LineType::Heading, 1, format!("{}. {action}, at {seconds:.3} s", transition.number));
            let location = format!("transition {} of {}, {action}", transition.number, summary.coordinator);
            self.transition(&recording, transition, (&describer, &location), progress);
        }
    }

    fn transition(
        &self,
        recording: &wire::Recording,
        recorded: &wire::Transition,
        (describer, location): (&Describer, &str),
        progress: &mut Progress<'a>,
    ) {
        let divergence = |recorded: &str, replayed: &str, differences| Divergence {
            location: location.to_owned(),
            recorded: recorded.to_owned(),
            replayed: replayed.to_owned(),
            differences,
        };
        if recorded.is_truncated {
            progress.report.skipped += 1;
            progress.report.add(LineType::Note, 2, "(not replayed: its inputs exceeded the size of a recording)");
            return;
        }
        let replayed = match self.replayer.replay(recording, recorded) {
            Ok(replayed) => redacted(recording, replayed),
            Err(reason) => {
                progress.diverge(divergence("", "", vec![reason]));
                return;
            }
        };
        progress.report.transitions += 1;
        let unrecorded = || {
            let keys = unrecorded_keys(recorded, &replayed).into_iter();
            keys.map(|key| format!("this build reads {key}, which the recording lacks; it was taken as absent"))
        };
        let mut expected = describer.items(recorded).into_iter().filter(|item| item.role == Role::Decision);
        for item in describer.items(&replayed) {
            let line_type = match item.role {
                Role::Input => LineType::Input,
                Role::Detail => LineType::Detail,
                Role::Decision => match expected.next() {
                    Some(old) if old == item => LineType::Decision,
                    // The recording was taken while the transition was in progress.
                    None if recorded.after.is_none() => LineType::Decision,
                    None => progress.diverge(divergence("no further decision", &item.text, unrecorded().collect())),
                    Some(old) => {
                        let fields = if old.text == item.text { old.fields.differences(&item.fields) } else { vec![] };
                        progress.diverge(divergence(&old.text, &item.text, unrecorded().chain(fields).collect()))
                    }
                },
            };
            self.show(item, line_type, progress);
        }
        if let Some(old) = expected.next() {
            let waits = "waits for an input that the recording lacks";
            let instead = if replayed.after.is_none() { waits } else { "no further decision" };
            let line_type = progress.diverge(divergence(&old.text, instead, unrecorded().collect()));
            if replayed.after.is_none() {
                progress.report.add(line_type, 2, waits);
            }
        } else if recorded.after.is_none() {
            let seconds = recorded.took_us as f64 / 1e6;
            progress.report.add(LineType::Note, 2, format!("(still in progress after {seconds:.1} s)"));
        }
    }

    fn show(&self, item: Item, line_type: LineType, progress: &mut Progress<'a>) {
        let arrow = if item.role == Role::Decision { "-> " } else { "" };
        progress.report.add(line_type, 2, format!("{arrow}{}", item.text));
        item.fields.lines().for_each(|line| progress.report.add(LineType::Detail, 4, line));
        // Resends of a command share the node's recording.
        if let Some(command) = item.command
            && !progress.is_stopped()
            && progress.commands.insert(command.clone())
        {
            self.command(&command, progress);
        }
    }

    fn command(&self, command: &Command, progress: &mut Progress<'a>) {
        let Command { node, operation, number } = command;
        let found = agent_core::recording::find(&self.evidence.commands, node, operation, *number);
        if found.is_empty() {
            progress.report.add(LineType::Note, 4, format!("(the bundle has no recording of this command on {node})"));
        }
        for recording in found {
            if progress.node_recordings.iter().any(|replayed| std::ptr::eq(*replayed, recording)) {
                continue;
            }
            progress.node_recordings.push(recording);
            progress.report.commands += 1;
            let replay = agent_core::recording::replay(recording);
            for line in &replay.lines {
                let line_type = if line.starts_with("-> ") { LineType::Decision } else { LineType::Input };
                progress.report.add(line_type, 4, format!("{node}: {line}"));
            }
            if let Some(difference) = replay.divergence {
                let location = format!("the agent of {node}");
                let divergence = Divergence { location, differences: vec![difference.clone()], ..<_>::default() };
                let line_type = progress.diverge(divergence);
                progress.report.add(line_type, 4, format!("{node}: {difference}"));
            }
        }
    }

    fn conclude(&self, operation: &RecordedOperation, report: &mut Report) {
        let summary = &operation.summary;
        for start in self.evidence.failed_starts.iter().filter(|start| start.guest == summary.subject) {
            report.add(LineType::Note, 0, format!("QEMU failed to start: {}", start.error));
            report.add(LineType::Note, 1, format!("version: {}", start.version));
            report.add(LineType::Note, 1, format!("command line: {}", start.command_line.join(" ")));
            start.output.lines().for_each(|line| report.add(LineType::Note, 1, format!("output: {line}")));
        }
        let error = &summary.error;
        let conclusion = match summary.outcome() {
            Outcome::Succeeded => "The operation succeeded".to_owned(),
            Outcome::Failed => format!("The operation failed: {error}"),
            Outcome::TakenOver => {
                "Another coordinator took the operation over; the bundle lacks its recording".to_owned()
            }
            Outcome::Running | Outcome::Unspecified if error.is_empty() => {
                "The recording ends before the operation".to_owned()
            }
            Outcome::Running | Outcome::Unspecified => {
                format!("The recording ends before the operation. Its last error: {error}")
            }
        };
        report.add(LineType::Note, 0, conclusion);
    }
}

fn introduce(operation: &RecordedOperation, report: &mut Report) {
    let wire::Summary { operation, kind, subject, subject_name, request_id, .. } = &operation.summary;
    let subject = if subject_name.is_empty() { subject.clone() } else { format!("{subject_name} ({subject})") };
    let request = if request_id.is_empty() { String::new() } else { format!(", request {request_id}") };
    report.add(LineType::Note, 0, format!("Operation {operation}: {kind} of {subject}{request}"));
}

fn introduce_coordinator(recording: &wire::Recording, previous: Option<&wire::Recording>, report: &mut Report) {
    let Some(summary) = &recording.summary else { return };
    let is_direct = |previous: &wire::Summary| previous.epoch.saturating_add(1) >= summary.epoch;
    if summary.has_predecessor && !previous.and_then(|previous| previous.summary.as_ref()).is_some_and(is_direct) {
        let entries = recording.transitions.first().and_then(|first| first.before.as_ref()).map_or(0, |it| it.entries);
        let note = format!(
            "The operation was taken over, and the bundle lacks the recording of its previous coordinator (journal entries by \
             then: {entries})"
        );
        report.add(LineType::Note, 0, note);
    }
    let wire::Summary { coordinator, release, epoch, began_us, .. } = summary;
    let began = audit_archive::json::timestamp(*began_us);
    report.add(LineType::Note, 0, format!("Coordinator {coordinator}, release {release}, epoch {epoch}, from {began}"));
}

/// A replayed transition of `recording`, redacted like the recorded one.
fn redacted(recording: &wire::Recording, replayed: wire::Transition) -> wire::Transition {
    let (summary, operation) = (recording.summary.clone(), recording.operation.clone());
    let whole = wire::Recording { summary, operation, transitions: vec![replayed] };
    records::REDACTOR.typed(&whole).transitions.pop().unwrap_or_default()
}
