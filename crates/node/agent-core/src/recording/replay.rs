//! Feeds a recording's inputs to a new core, and compares its decisions with the recorded ones.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use driver::{GuestId, ObservedState, Run};
use node_spec::message::{self, decode_error, id};
use proto::agent::recording::v1::{Recording, event::Event as Wire};
use proto::agent::state::v1::Counters;
use world::Mono;

use super::capture::{Decision, Event, Lookups};
use super::codec::{decode_event, decode_state, encode_event};
use super::text;
use crate::core::Core;
use crate::effect::{CallFor, CallId, Input, Ticket};
use crate::ids::{Generation, SubjectId};
use crate::remote::RemoteSnapshot;
use crate::state::State;
use crate::status::Answer;
use crate::watermarks::Watermarks;

/// The result of a replay.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Replay {
    /// The inputs, and after `-> ` the decisions that this release makes, up to any divergence.
    pub lines: Vec<String>,
    /// Its last reply.
    pub reply: Option<Answer>,
    /// The first difference from the recording, or why the recording cannot be read.
    pub divergence: Option<String>,
}

/// Runs this release's core on `recording`. The result depends on nothing else.
pub fn replay(recording: &Recording) -> Replay {
    let mut replay = Replay::default();
    replay.divergence = run(recording, &mut replay).err().map(|divergence| text::printable(&divergence));
    replay
}

/// A recorded event.
struct RecordedEvent<'a> {
    encoded: &'a Wire,
    /// `None`: a decision.
    decoded: Option<Event>,
    /// Only with an input.
    counters: Option<&'a Counters>,
}

impl RecordedEvent<'_> {
    fn line(&self) -> String {
        if let Wire::Decision(line) = self.encoded {
            return line.clone();
        }
        self.decoded.as_ref().map(text::event).unwrap_or_default()
    }
}

fn run(recording: &Recording, replay: &mut Replay) -> Result<(), String> {
    let unreadable = |error| {
        format!("this release cannot read the node's recording ({error}): use the release {}", recording.release)
    };
    let events = decode_events(recording).map_err(unreadable)?;
    let mut node = ReplayedNode::open(recording, &events).map_err(unreadable)?;
    let mut outputs = VecDeque::new();
    for (index, recorded) in events.iter().enumerate() {
        let diverges = |actual: &str| format!("event {}: recorded `{}`, but {actual}", index + 1, recorded.line());
        match (outputs.pop_front(), recorded.counters.zip(recorded.decoded.as_ref())) {
            (Some(output), _) => {
                replay.show(&output);
                if encode_event(&output) != *recorded.encoded {
                    return Err(diverges(&format!("the replay has `{}`", text::event(&output))));
                }
            }
            (None, Some((counters, input))) => {
                replay.show(input);
                let fed = node.feed(counters, input.clone());
                outputs = fed.ok_or_else(|| diverges("the replay does not wait for that"))?;
            }
            (None, None) => return Err(diverges("the replay makes no such decision")),
        }
    }
    if let Some(output) = outputs.pop_front() {
        replay.show(&output);
        return Err(format!("the recording ends, but the replay continues with `{}`", text::event(&output)));
    }
    if recording.is_truncated {
        replay.lines.push("the recording reached its size limit here".to_owned());
    }
    Ok(())
}

fn decode_events(recording: &Recording) -> message::Result<Vec<RecordedEvent<'_>>> {
    let mut events = Vec::new();
    for event in &recording.events {
        let encoded = event.event.as_ref().ok_or_else(|| decode_error("an unknown event"))?;
        events.push(RecordedEvent { encoded, decoded: decode_event(encoded)?, counters: event.counters.as_ref() });
    }
    Ok(events)
}

impl Replay {
    fn show(&mut self, event: &Event) {
        if let Event::Decision(Decision::Reply(_, _, answer)) = event {
            self.reply = Some(answer.clone());
        }
        let prefix = if matches!(event, Event::Decision(_)) { "-> " } else { "" };
        self.lines.push(format!("{prefix}{}", text::printable(&text::event(event))));
    }
}

/// A core that knows only the recording's subject.
struct ReplayedNode {
    core: Core,
    subject: SubjectId,
    tickets: u64,
}

impl ReplayedNode {
    fn open(recording: &Recording, events: &[RecordedEvent<'_>]) -> message::Result<ReplayedNode> {
        let subject = SubjectId::from_uuid(id(&recording.subject)?);
        let effects = &mut Vec::new();
        let mut core = Core::open(Mono::START, State::default(), &RemoteSnapshot::default(), ("", false), effects);
        core.on(Mono::START, Input::Found(Ok(Vec::new())), effects);
        decode_state(&recording.state)?.iter().for_each(|entry| core.state.apply(entry));
        if recording.is_unknown_guest {
            core.unknown_guests.insert(GuestId::from_uuid(*subject.as_uuid()), ObservedState::Stopped);
        }
        let mut lookups = Lookups::default();
        for event in events.iter().filter_map(|event| event.decoded.as_ref()) {
            if let Event::Conflicts(conflicts) = event {
                lookups.conflicts.push_back(conflicts.clone());
            } else if let Event::PendingNetworks(networks) = event {
                lookups.pending_networks.push_back(networks.clone());
            }
        }
        core.recorder.lookups = Some(lookups);
        core.open_recording(subject);
        Ok(ReplayedNode { core, subject, tickets: 0 })
    }

    /// Returns the resulting lookups and decisions. `None`: the core does not wait for `input`.
    fn feed(&mut self, counters: &Counters, input: Event) -> Option<VecDeque<Event>> {
        let (core, subject, effects) = (&mut self.core, self.subject, &mut Vec::new());
        let guest = GuestId::from_uuid(*subject.as_uuid());
        core.state.floor = counters.floor;
        core.state.watermarks = Watermarks::from_stored(counters);
        core.state.run = Run(counters.run);
        core.state.generation = Generation(counters.generation);
        match input {
            Event::Command(command, state) => {
                core.state.operations.remove(&command.operation);
                state.iter().for_each(|entry| core.state.apply(entry));
                self.tickets += 1;
                core.on(Mono::START, Input::Command(Ticket(self.tickets), *command), effects);
            }
            Event::Recovery { observed, has_booted, resumes_guests } => {
                core.resume_after_boot = resumes_guests;
                core.boot = if has_booted { "next".to_owned() } else { String::new() };
                if has_booted && core.state.balancers.get(subject).is_some() {
                    core.restorations.unconfirmed.insert(subject.as_balancer());
                }
                match core.state.unfinished.get(&subject).cloned() {
                    Some(begun) => {
                        let found = BTreeMap::from_iter(observed.map(|observed| (guest, observed)));
                        core.roll_forward(begun, &found, effects);
                    }
                    None => core.adopt(guest, observed, effects),
                }
            }
            Event::Restoration => {
                core.restorations.unconfirmed.clear();
                core.restore_balancer(subject.as_balancer(), effects);
            }
            Event::Logged(is_durable) => {
                let (id, _) = core.appends.iter().find(|(_, (_, then))| core.append_subject(then) == Some(subject))?;
                let input = if is_durable { Input::Appended(*id) } else { Input::AppendFull(*id) };
                core.on(Mono::START, input, effects);
            }
            Event::Called(result) => core.on(Mono::START, Input::Called(pending_call(core, subject)?, result), effects),
            Event::Observed(result) => {
                core.on(Mono::START, Input::Observed(pending_call(core, subject)?, result), effects);
            }
            Event::NetworkCalled(result) => core.networks_changed(subject, result, effects),
            Event::RunEnded(guest, run, cause) => core.on(Mono::START, Input::Ended(guest, run, cause), effects),
            Event::PlacedElsewhere(is_elsewhere) => {
                let elsewhere = BTreeSet::from_iter(is_elsewhere.then_some(guest));
                core.on(Mono::START, Input::PlacedElsewhere(elsewhere), effects);
            }
            Event::BackoffElapsed => core.backoff_elapsed(subject, effects),
            Event::Conflicts(_) | Event::PendingNetworks(_) | Event::Decision(_) => return None,
        }
        let events = core.recorder.open.get_mut(&subject)?.events.drain(..);
        Some(events.filter(|timed| timed.counters.is_none()).map(|timed| timed.event).collect())
    }
}

fn pending_call(core: &Core, subject: SubjectId) -> Option<CallId> {
    core.calls.iter().find(|(_, purpose)| **purpose == CallFor::Action(subject)).map(|(id, _)| *id)
}
