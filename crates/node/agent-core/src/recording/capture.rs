//! Captures the inputs and decisions of each busy subject.

use std::collections::{BTreeMap, VecDeque};

use driver::{DriverError, GuestId, NetworkId, Nic, ObservedState, Op, Run, StopCause};
use world::Mono;

use crate::command::Command;
use crate::core::{Core, Phase};
use crate::decide::Conflicts;
use crate::effect::{AppendId, CallFor, CallId, Continuation, Input, Ticket};
use crate::entry::Entry;
use crate::ids::{Generation, OperationId, Step, SubjectId};
use crate::status::Answer;
use crate::watermarks::Watermarks;

/// A recording takes no further input once it has this many events: a removal may be retried forever.
const EVENTS_MAX: usize = 512;
/// The events of a build without retries.
const EVENTS_USUAL: usize = 16;

/// An input, a lookup or a decision.
#[derive(Clone, Debug)]
pub(crate) enum Event {
    /// With the logged state of its operation and of the networks of its new NICs.
    Command(Box<Command>, Vec<Entry>),
    Recovery {
        observed: Option<ObservedState>,
        has_booted: bool,
        resumes_guests: bool,
    },
    /// A load balancer is applied again without a command.
    Restoration,
    /// `false`: the disk was full.
    Logged(bool),
    Called(Result<(), DriverError>),
    Observed(Result<Option<ObservedState>, DriverError>),
    NetworkCalled(Result<(), DriverError>),
    RunEnded(GuestId, Run, StopCause),
    PlacedElsewhere(bool),
    BackoffElapsed,
    Conflicts(Conflicts),
    PendingNetworks(Vec<NetworkId>),
    Decision(Decision),
}

/// An effect on behalf of a subject.
#[derive(Clone, Debug)]
pub(crate) enum Decision {
    Log(Vec<Entry>),
    Call(Op),
    Observe,
    Reply(OperationId, Step, Answer),
}

/// The counters that all subjects of a node share.
#[derive(Clone, Debug)]
pub(super) struct Counters {
    pub(super) floor: u64,
    pub(super) run: Run,
    pub(super) generation: Generation,
    pub(super) watermarks: Watermarks,
}

#[derive(Clone, Debug)]
pub(super) struct TimedEvent {
    pub(super) time: Mono,
    /// Only with an input.
    pub(super) counters: Option<Counters>,
    pub(super) event: Event,
}

/// A recording that is not encoded yet. It still contains keys and tenants' data.
#[derive(Clone, Debug)]
pub struct RawRecording {
    pub(super) subject: SubjectId,
    pub(super) state: Vec<Entry>,
    pub(super) is_unknown_guest: bool,
    pub(super) events: Vec<TimedEvent>,
    pub(super) is_truncated: bool,
    pub(super) error: Option<String>,
    /// Whether it has a failure that no copy of it has yet.
    has_new_failure: bool,
    pending_appends: usize,
}

impl RawRecording {
    /// The guest or volume.
    pub fn subject(&self) -> SubjectId {
        self.subject
    }

    /// Whether a command was refused, or an action without a caller failed.
    pub fn has_failed(&self) -> bool {
        self.error.is_some()
    }

    /// The operations of its commands.
    pub fn operations(&self) -> impl Iterator<Item = OperationId> {
        self.events.iter().filter_map(|timed| {
            if let Event::Command(command, _) = &timed.event { Some(command.operation) } else { None }
        })
    }

    fn push(&mut self, timed: TimedEvent) {
        // Only before an input, so that each recorded input has all its decisions.
        self.is_truncated |= timed.counters.is_some() && self.events.len() >= EVENTS_MAX;
        if !self.is_truncated {
            self.events.push(timed);
        }
    }

    fn fail(&mut self, error: String) {
        self.has_new_failure |= !self.is_truncated || self.error.is_none();
        self.error = Some(error);
    }

    /// Whether it began with the start of the agent, so that it may have no caller.
    fn is_recovery(&self) -> bool {
        self.events.first().is_some_and(|it| {
            matches!(it.event, Event::Recovery { .. } | Event::PlacedElsewhere(_) | Event::Restoration)
        })
    }
}

/// The recorded results of lookups, which a replay uses in place of the other subjects.
#[derive(Default)]
pub(super) struct Lookups {
    pub(super) conflicts: VecDeque<Conflicts>,
    pub(super) pending_networks: VecDeque<Vec<NetworkId>>,
}

/// The recordings of a core.
#[derive(Default)]
pub(crate) struct Recorder {
    pub(super) open: BTreeMap<SubjectId, RawRecording>,
    tickets: BTreeMap<Ticket, (SubjectId, OperationId, Step)>,
    /// The subjects of the current input.
    touched: Vec<SubjectId>,
    finished: Vec<RawRecording>,
    /// Set in a replay.
    pub(super) lookups: Option<Lookups>,
}

impl Core {
    /// Takes the recordings of subjects that have become idle, and a copy of each open one that has a new failure.
    pub fn take_recordings(&mut self) -> Vec<RawRecording> {
        std::mem::take(&mut self.recorder.finished)
    }

    /// The recordings of the subjects that are busy.
    pub fn open_recordings(&self) -> impl Iterator<Item = &RawRecording> {
        self.recorder.open.values()
    }

    /// Records an input that concerns one subject, before it is handled. Inputs that wait for the discovery of guests
    /// are recorded when they are fed again.
    pub(crate) fn record_input(&mut self, input: &Input) {
        if matches!(self.phase, Phase::Finding { .. }) {
            return;
        }
        match input {
            Input::Command(ticket, command) => {
                let subject = command.subject.id();
                self.open_recording(subject);
                self.recorder.tickets.insert(*ticket, (subject, command.operation, command.step));
                let mut state = Vec::from_iter(self.state.operation_entry(command.operation));
                state.extend(self.network_entries(command.action.rules().new_nics()));
                self.record_event(subject, Event::Command(Box::new(command.clone()), state));
            }
            Input::Ended(guest, run, cause) => {
                self.open_recording((*guest).into());
                self.record_event((*guest).into(), Event::RunEnded(*guest, *run, cause.clone()));
            }
            Input::Appended(id) => self.record_logged(*id, true),
            Input::AppendFull(id) => self.record_logged(*id, false),
            Input::Called(id, result) => self.record_result(*id, || Event::Called(result.clone())),
            Input::Observed(id, result) => self.record_result(*id, || Event::Observed(result.clone())),
            // These concern no subject, or are recorded for each subject that they reach.
            Input::Networks(..)
            | Input::Found(_)
            | Input::Stalled(..)
            | Input::Reported(..)
            | Input::Served(_)
            | Input::OperationsEnded(..)
            | Input::PlacedElsewhere(_)
            | Input::BalancerCurrent(..)
            | Input::Tick => {}
        }
    }

    fn record_logged(&mut self, id: AppendId, is_durable: bool) {
        let Some(subject) = self.appends.get(&id).and_then(|(_, then)| self.append_subject(then)) else { return };
        if let Some(recording) = self.recorder.open.get_mut(&subject) {
            recording.pending_appends = recording.pending_appends.saturating_sub(1);
        }
        self.record_event(subject, Event::Logged(is_durable));
    }

    fn record_result(&mut self, id: CallId, event: impl FnOnce() -> Event) {
        if let Some(CallFor::Action(subject)) = self.calls.get(&id).copied() {
            self.record_event(subject, event());
        }
    }

    /// Starts the recording of a subject that needs work after the start of the agent.
    pub(crate) fn record_recovery(&mut self, subject: SubjectId, observed: Option<ObservedState>) {
        self.open_recording(subject);
        self.record_placement(subject);
        let is_balancer = self.state.balancers.get(subject).is_some();
        let has_booted =
            if is_balancer { self.restorations.is_unconfirmed(subject) } else { self.state.boot != self.boot };
        let resumes_guests = self.resume_after_boot;
        self.record_event(subject, Event::Recovery { observed, has_booted, resumes_guests });
    }

    /// Records whether `subject` was placed on another node, if a coordinator has sent the list.
    pub(crate) fn record_placement(&mut self, subject: SubjectId) {
        if let Some(is_elsewhere) = self.elsewhere.as_ref().map(|elsewhere| elsewhere.contains(&subject)) {
            self.record_event(subject, Event::PlacedElsewhere(is_elsewhere));
        }
    }

    /// Records an input of `subject`.
    pub(crate) fn record_event(&mut self, subject: SubjectId, event: Event) {
        let Some(recording) = self.recorder.open.get_mut(&subject) else { return };
        if let Event::Called(Err(error)) | Event::NetworkCalled(Err(error)) = &event
            && recording.is_recovery()
        {
            recording.fail(error.to_string());
        }
        let counters = Counters {
            floor: self.state.floor,
            run: self.state.run,
            generation: self.state.generation,
            watermarks: self.state.watermarks.clone(),
        };
        recording.push(TimedEvent { time: self.now, counters: Some(counters), event });
        self.recorder.touched.push(subject);
    }

    fn record_output(&mut self, subject: SubjectId, event: Event) {
        if let Some(recording) = self.recorder.open.get_mut(&subject) {
            recording.push(TimedEvent { time: self.now, counters: None, event });
        }
    }

    pub(crate) fn record_decision(&mut self, subject: SubjectId, decision: Decision) {
        self.record_output(subject, Event::Decision(decision));
    }

    pub(crate) fn record_append(&mut self, entries: &[Entry], then: &Continuation) {
        let Some(subject) = self.append_subject(then) else { return };
        if let Some(recording) = self.recorder.open.get_mut(&subject) {
            recording.pending_appends += 1;
        }
        self.record_decision(subject, Decision::Log(entries.to_vec()));
    }

    pub(crate) fn record_reply(&mut self, ticket: Ticket, answer: &Answer) {
        let Some((subject, operation, step)) = self.recorder.tickets.remove(&ticket) else { return };
        if let (Err(refusal), Some(recording)) = (answer, self.recorder.open.get_mut(&subject)) {
            recording.fail(refusal.to_string());
        }
        self.record_decision(subject, Decision::Reply(operation, step, answer.clone()));
    }

    /// Records and returns `found`; in a replay, the recorded conflicts instead.
    pub(crate) fn recorded_conflicts(&mut self, subject: SubjectId, found: Conflicts) -> Conflicts {
        let recorded = self.recorder.lookups.as_mut().and_then(|lookups| lookups.conflicts.pop_front());
        let conflicts = recorded.unwrap_or(found);
        self.record_output(subject, Event::Conflicts(conflicts.clone()));
        conflicts
    }

    /// The same for the networks that the action on `subject` must wait for.
    pub(crate) fn recorded_networks(&mut self, subject: SubjectId, found: Vec<NetworkId>) -> Vec<NetworkId> {
        let recorded = self.recorder.lookups.as_mut().and_then(|lookups| lookups.pending_networks.pop_front());
        let networks = recorded.unwrap_or(found);
        self.record_output(subject, Event::PendingNetworks(networks.clone()));
        networks
    }

    /// Finishes the recordings of the subjects that the current input has left idle.
    pub(crate) fn finish_recordings(&mut self) {
        let Recorder { open, touched, finished, lookups, .. } = &mut self.recorder;
        for subject in touched.drain(..).filter(|_| lookups.is_none()) {
            let Some(recording) = open.get_mut(&subject) else { continue };
            if recording.pending_appends == 0 && !self.actions.contains_key(&subject) {
                finished.extend(open.remove(&subject).filter(|it| it.has_failed() || it.operations().next().is_some()));
            } else if std::mem::take(&mut recording.has_new_failure) {
                finished.push(recording.clone());
            }
        }
    }

    /// The subject that waits for an append.
    pub(super) fn append_subject(&self, then: &Continuation) -> Option<SubjectId> {
        match then {
            Continuation::Begun(subject)
            | Continuation::Raised(subject)
            | Continuation::Undoing(subject)
            | Continuation::Ended(subject)
            | Continuation::Resumed(subject) => Some(*subject),
            Continuation::RunEnded(guest) => Some((*guest).into()),
            Continuation::Answer(tickets, _) => self.recorder.tickets.get(tickets.first()?).map(|(it, ..)| *it),
            Continuation::Nothing | Continuation::Networks(..) => None,
        }
    }

    pub(crate) fn open_recording(&mut self, subject: SubjectId) {
        if self.recorder.open.contains_key(&subject) {
            return;
        }
        let recording = RawRecording {
            subject,
            state: self.subject_entries(subject),
            is_unknown_guest: self.unknown_guests.contains_key(&GuestId::from_uuid(*subject.as_uuid())),
            events: Vec::with_capacity(EVENTS_USUAL),
            is_truncated: false,
            error: None,
            has_new_failure: false,
            pending_appends: 0,
        };
        self.recorder.open.insert(subject, recording);
    }

    /// The entries that reproduce the logged state of `subject`.
    fn subject_entries(&self, subject: SubjectId) -> Vec<Entry> {
        let mut entries = Vec::new();
        if let Some(guest) = self.state.guest(subject) {
            entries.push(guest.entry());
            entries.extend(self.network_entries(&guest.spec.nics));
        }
        if let Some(balancer) = self.state.balancers.get(subject) {
            entries.push(Entry::Balancer(balancer.clone()));
            entries.extend(self.network_entries(&balancer.nics));
        }
        let removed = self.state.balancers.removed.get_key_value(&subject.as_balancer());
        entries.extend(removed.map(|(id, ended)| Entry::BalancerRemoved(*id, *ended)));
        if let Some(begun) = self.state.unfinished.get(&subject) {
            entries.extend(self.state.operation_entry(begun.operation));
            entries.push(Entry::Begun(begun.clone()));
        }
        entries
            .extend(self.state.undoing.get(&subject).map(|reason| Entry::Undoing { subject, reason: reason.clone() }));
        entries
    }

    fn network_entries<'a>(&'a self, nics: &'a [Nic]) -> impl Iterator<Item = Entry> + 'a {
        nics.iter().flat_map(|nic| self.state.described.nic_entries(nic))
    }
}
