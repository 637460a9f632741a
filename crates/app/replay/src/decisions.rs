//! The events of a transition as decisions, which are compared, and inputs, which are only shown. Pure.

use std::collections::BTreeMap;

use bytes::Bytes;
use prost::Message;
use prost_reflect::{DynamicMessage, MethodDescriptor};
use proto::agent::v1::PerformRequest;
use proto::recording::v1::change::Operation;
use proto::recording::v1::event::Kind;
use proto::recording::v1::precondition::Condition;
use proto::recording::v1::{self as wire, CommitOutcome, StepOutcome};

use crate::fields::{Fields, shorten};

/// The method that sends commands to nodes.
const PERFORM: &str = "/mainstay.agent.v1.AgentService/Perform";

/// One line in the account of a transition.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Item {
    pub(crate) role: Role,
    pub(crate) text: String,
    pub(crate) fields: Fields,
    /// Set for a command to a node.
    pub(crate) command: Option<Command>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    /// An output of the coordinator.
    Decision,
    /// A response, or another input that explains a decision.
    Input,
    /// An input that is shown on request only.
    Detail,
}

/// The identity of a command to a node.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Command {
    pub(crate) node: String,
    pub(crate) operation: Bytes,
    pub(crate) number: u32,
}

/// Describes the transitions of one workflow.
pub(crate) struct Describer {
    pub(crate) steps: Vec<&'static str>,
    /// The message of the workflow's state.
    pub(crate) state_type: Option<&'static str>,
}

impl Item {
    fn new(role: Role, text: impl Into<String>) -> Item {
        Item { role, text: text.into(), fields: Fields::default(), command: None }
    }
}

impl Describer {
    /// The action that a coordinator takes at `position`.
    pub(crate) fn next_action(&self, position: &wire::Position) -> String {
        let step = position.ahead_step.map_or(position.next_step, |step| step.saturating_add(1));
        match &position.undo {
            Some(wire::Undo { step: Some(step), .. }) => format!("undo {}", self.step(*step)),
            Some(_) => "end as failed".to_owned(),
            None if step as usize >= self.steps.len() => "end".to_owned(),
            None => format!("run {}", self.step(step)),
        }
    }

    pub(crate) fn items(&self, transition: &wire::Transition) -> Vec<Item> {
        let abort = transition.before.iter().filter_map(|before| before.abort.as_ref());
        let mut items: Vec<_> = abort.map(|reason| Item::new(Role::Input, format!("aborted: {reason}"))).collect();
        for event in transition.events.iter().filter_map(|event| event.kind.as_ref()) {
            match event {
                Kind::Read(read) => items.push(self.read(read)),
                Kind::Call(call) => items.extend(describe_call(call)),
                Kind::Input(input) => items.push(describe_input(input)),
                Kind::Step(result) => items.push(Item::new(Role::Decision, self.step_result(result))),
                Kind::Commit(commit) => items.extend(self.commit(commit)),
                Kind::Retry(reason) => {
                    items.push(Item::new(Role::Decision, format!("retry after a backoff: {reason}")))
                }
                Kind::Times(_) => {}
            }
        }
        let has_ended = transition.events.iter().any(|event| event.kind.as_ref().is_some_and(ends_operation));
        items.extend(transition.after.as_ref().filter(|_| !has_ended).map(|after| self.position(after)));
        items
    }

    fn step(&self, step: u32) -> String {
        self.steps.get(step as usize).map_or_else(|| format!("step {step}"), |name| format!("{name:?}"))
    }

    fn step_result(&self, result: &wire::StepResult) -> String {
        let effect = if result.may_have_effect { "may have had an effect" } else { "had no effect" };
        let reason = &result.reason;
        match (result.outcome(), result.resume) {
            (StepOutcome::Done, _) => "the step is done".to_owned(),
            (StepOutcome::Again, _) => "a part of the step is done".to_owned(),
            (StepOutcome::Failed, None) => format!("the step failed permanently and {effect}: {reason}"),
            (StepOutcome::Failed, Some(step)) => {
                format!("the step failed and {effect}; go back to {}: {reason}", self.step(step))
            }
            (StepOutcome::Retry, _) => format!("the step can be retried and {effect}: {reason}"),
            (StepOutcome::Interrupted | StepOutcome::Unspecified, _) => {
                "the step is interrupted by a change of the operation".to_owned()
            }
        }
    }

    fn position(&self, after: &wire::Position) -> Item {
        let sent = if after.maybe_sent { ", whose command may have been sent" } else { "" };
        let mut item = Item::new(Role::Decision, format!("next: {}{sent}", self.next_action(after)));
        let state = if after.ahead_step.is_some() { &after.ahead_state } else { &after.state };
        item.fields.add_message("state", self.state_type, state, None);
        item.fields.insert("journal entries", after.entries);
        item
    }

    fn read(&self, read: &wire::Read) -> Item {
        if let Some(error) = &read.error {
            return Item::new(Role::Input, format!("read failed: {error}"));
        }
        let mut item = Item::new(Role::Detail, format!("read at revision {}", read.revision));
        for entry in &read.entries {
            match entry.counter {
                Some(counter) => item.fields.insert(text(&entry.key), counter),
                None => self.add_record(&mut item.fields, &entry.key, &entry.record),
            }
        }
        read.absent.iter().for_each(|key| item.fields.insert(text(key), "absent"));
        item
    }

    fn commit(&self, commit: &wire::Commit) -> Vec<Item> {
        let mut fields = Fields::default();
        let mut counts = [("write", BTreeMap::new()), ("delete", BTreeMap::new()), ("adjust", BTreeMap::new())];
        for change in &commit.changes {
            let table = records::table_of(&change.key).map(|table| table.name);
            let (verb, name) = match &change.operation {
                Some(Operation::Put(value)) => {
                    fields.insert(format!("write {}", text(&change.key)), "yes");
                    self.add_record(&mut fields, &change.key, value);
                    (0, table.unwrap_or("key"))
                }
                None => {
                    fields.insert(format!("delete {}", text(&change.key)), "yes");
                    (1, table.unwrap_or("key"))
                }
                Some(Operation::Add(delta)) => {
                    let limit = change.limit.map(|limit| format!(" up to {limit}")).unwrap_or_default();
                    fields.insert(format!("add {}", text(&change.key)), format!("{delta}{limit}"));
                    (2, "counter")
                }
            };
            *counts[verb].1.entry(name).or_insert(0_usize) += 1;
        }
        for precondition in &commit.preconditions {
            let condition = match precondition.condition {
                Some(Condition::Exists(true)) => "present".to_owned(),
                Some(Condition::Exists(false)) | None => "absent".to_owned(),
                Some(Condition::Revision(revision)) => format!("revision {revision}"),
                Some(Condition::Counter(number)) => format!("value {number}"),
            };
            fields.insert(format!("require {}", text(&precondition.key)), condition);
        }
        let parts = counts.iter().filter(|(_, names)| !names.is_empty()).map(|(verb, names)| {
            let counted = |(name, count): (&&str, &usize)| match count {
                1 => (*name).to_owned(),
                _ => format!("{count} × {name}"),
            };
            format!("{verb} {}", names.iter().map(counted).collect::<Vec<_>>().join(", "))
        });
        let parts: Vec<String> = parts.collect();
        let summary = if parts.is_empty() { "the same again".to_owned() } else { parts.join("; ") };
        let detail = &commit.detail;
        let failure = match commit.outcome() {
            CommitOutcome::Committed => None,
            CommitOutcome::Unspecified => Some("no response".to_owned()),
            CommitOutcome::Conflict => Some(format!("conflict on {detail}")),
            CommitOutcome::OverLimit => Some(format!("{detail} would pass its limit")),
            CommitOutcome::NotNow => Some(format!("not now: {detail}")),
            CommitOutcome::Unknown => Some(format!("outcome unknown: {detail}")),
            CommitOutcome::Invalid => Some(format!("refused: {detail}")),
        };
        let decision = Item { fields, ..Item::new(Role::Decision, format!("commit: {summary}")) };
        [decision].into_iter().chain(failure.map(|text| Item::new(Role::Input, format!("store: {text}")))).collect()
    }

    fn add_record(&self, fields: &mut Fields, key: &[u8], value: &[u8]) {
        let message = records::table_of(key).and_then(|table| table.message);
        let name = message.map(|(package, name)| format!("{package}.{name}"));
        // A record begins with its version.
        let bytes = value.get(usize::from(name.is_some())..).unwrap_or_default();
        fields.add_message(&text(key), name.as_deref(), bytes, self.state_type);
    }
}

/// Whether `event` is the commit that removes the operation.
fn ends_operation(event: &Kind) -> bool {
    let Kind::Commit(commit) = event else { return false };
    let table = <coordinator::Operation as store::Record>::TABLE.as_bytes();
    let removes = |change: &wire::Change| change.operation.is_none() && change.key.starts_with(table);
    commit.outcome() == CommitOutcome::Committed && commit.changes.iter().any(removes)
}

fn describe_input(input: &wire::Input) -> Item {
    let (name, values) = (text(&input.name), shorten(&input.values.join(", ")));
    match (input.is_complete, name.as_str()) {
        (false, "timer") => Item::new(Role::Detail, "timer: not expired"),
        (true, "timer") => Item::new(Role::Input, "timer: expired"),
        (false, _) => Item::new(Role::Input, format!("{name}: none")),
        (true, _) => Item::new(Role::Detail, format!("{name}: {}", if values.is_empty() { "-" } else { &values })),
    }
}

fn describe_call(call: &wire::Call) -> [Item; 2] {
    let method = method_of(&call.method);
    let (input, output) = (method.as_ref().map(MethodDescriptor::input), method.as_ref().map(MethodDescriptor::output));
    let name = call.method.rsplit('/').next().unwrap_or_default();
    let request = input.clone().and_then(|input| DynamicMessage::decode(input, &*call.request).ok());
    let action = request.as_ref().and_then(|request| {
        let is_action = |field: &prost_reflect::FieldDescriptor| {
            field.containing_oneof().is_some_and(|oneof| oneof.name() == "action")
        };
        request.fields().map(|(field, _)| field).find(is_action)
    });
    let action = action.map(|field| format!(" ({})", field.name())).unwrap_or_default();
    let mut decision = Item::new(Role::Decision, format!("call {}: {name}{action}", call.target));
    decision.fields.add_message("", input.as_ref().map(|input| input.full_name()), &call.request, None);
    decision.command = command_of(call);
    let mut response = Item::new(Role::Input, "no response");
    if let Some(error) = &call.error {
        let verdict = match error.verdict.as_str() {
            "no" => "refused",
            "not-now" => "not now",
            _ => "outcome unknown",
        };
        response.text = format!("response: {verdict}: {}", error.reason);
    } else if let Some(message) = &call.response {
        response.fields.add_message("", output.as_ref().map(|output| output.full_name()), message, None);
        let fields = shorten(&response.fields.lines().collect::<Vec<_>>().join(", "));
        response.text = format!("response: {}", if fields.is_empty() { "done" } else { &fields });
    }
    [decision, response]
}

fn command_of(call: &wire::Call) -> Option<Command> {
    let node = call.target.strip_prefix("agent/").filter(|_| call.method == PERFORM)?;
    let operation = PerformRequest::decode(call.request.clone()).ok()?.operation?;
    Some(Command { node: node.to_owned(), operation: operation.operation, number: operation.step })
}

/// The method with the path `/package.Service/Method`.
fn method_of(path: &str) -> Option<MethodDescriptor> {
    let (service, name) = path.strip_prefix('/')?.split_once('/')?;
    records::REDACTOR.pool().get_service_by_name(service)?.methods().find(|method| method.name() == name)
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

/// The keys that `replayed` reads and `recorded` knows nothing about.
pub(crate) fn unrecorded_keys(recorded: &wire::Transition, replayed: &wire::Transition) -> Vec<String> {
    let is_known = |key: &Bytes| {
        reads(recorded).any(|read| {
            read.absent.contains(key)
                || read.entries.iter().any(|entry| entry.key == key)
                || read.ranges.iter().any(|range| *key >= range.start && range.end.as_ref().is_none_or(|end| key < end))
                || read.indexed_tables.contains(key)
        })
    };
    let starts = reads(replayed).flat_map(|read| read.ranges.iter().map(|range| &range.start));
    let keys = reads(replayed).flat_map(|read| read.absent.iter().chain(&read.indexed_tables)).chain(starts);
    keys.filter(|key| !is_known(key)).map(|key| text(key)).collect()
}

fn reads(transition: &wire::Transition) -> impl Iterator<Item = &wire::Read> {
    transition
        .events
        .iter()
        .filter_map(|event| if let Some(Kind::Read(read)) = &event.kind { Some(read) } else { None })
}
