//! Converts recordings to and from `mainstay.agent.recording.v1`.

use driver::{DriverError, Failure, GuestId, NetworkId, ObservedState, Run, StopCause};
use node_spec::message::{Result, bytes, decode_error, id};
use proto::agent::recording::v1::{self as wire, event::Event as Wire};
use proto::agent::state::v1::{self as stored, PowerState};
use world::Wall;

use super::capture::{Event, RawRecording};
use super::redact::{redact_begun, redacted_record};
use super::text;
use crate::codec::{decode_begun, decode_entry, encode_begun};
use crate::command::Command;
use crate::decide::{Conflicts, VolumeConflict};
use crate::entry::{ActionBegun, Entry};

impl RawRecording {
    /// Encodes it without keys and tenants' data, as taken at `time` on `node`, which runs `release`.
    pub fn encode(&self, node: &str, release: &str, time: Wall) -> wire::Recording {
        let start = self.events.first().map(|first| first.time);
        let events = self.events.iter().map(|timed| wire::Event {
            elapsed_us: start.map_or(0, |start| timed.time.since(start).as_micros().try_into().unwrap_or(u64::MAX)),
            counters: timed.counters.as_ref().map(|it| stored::Counters {
                floor: it.floor,
                run: it.run.0,
                generation: it.generation.0,
                ..it.watermarks.to_stored()
            }),
            event: Some(encode_event(&timed.event)),
        });
        wire::Recording {
            node: node.to_owned(),
            subject: bytes(self.subject.as_uuid()),
            release: release.to_owned(),
            time_us: time.as_micros(),
            error: self.error.clone().unwrap_or_default(),
            state: encode_state(&self.state),
            events: events.collect(),
            is_truncated: self.is_truncated,
            is_unknown_guest: self.is_unknown_guest,
        }
    }
}

fn encode_state(entries: &[Entry]) -> Vec<stored::Record> {
    entries.iter().filter_map(redacted_record).collect()
}

pub(super) fn decode_state(records: &[stored::Record]) -> Result<Vec<Entry>> {
    let entry = |record: &stored::Record| record.entry.clone().ok_or_else(|| decode_error("an unknown log record"));
    records.iter().map(|record| decode_entry(entry(record)?)).collect()
}

pub(super) fn encode_event(event: &Event) -> Wire {
    match event {
        Event::Command(command, state) => {
            Wire::Command(wire::Command { command: Some(encode_command(command)), state: encode_state(state) })
        }
        Event::Recovery { observed, has_booted, resumes_guests } => Wire::Recovery(wire::Recovery {
            observed: Some(encode_observed(*observed)),
            has_booted: *has_booted,
            resumes_guests: *resumes_guests,
        }),
        Event::Restoration => Wire::Restoration(stored::Unit {}),
        Event::Logged(is_durable) => Wire::Logged(*is_durable),
        Event::Called(result) => Wire::Called(encode_result(result)),
        Event::Observed(result) => Wire::Observed(result.as_ref().map_or_else(encode_error, |it| encode_observed(*it))),
        Event::NetworkCalled(result) => Wire::NetworkCalled(encode_result(result)),
        Event::RunEnded(guest, run, cause) => {
            let cause = match cause {
                StopCause::PoweredOff => Failure::default(),
                StopCause::Died(how) => how.clone(),
            };
            Wire::RunEnded(stored::RunEnded {
                guest: bytes(guest.as_uuid()),
                run: run.0,
                cause: cause.to_string(),
                end_cause: cause.cause(),
            })
        }
        Event::PlacedElsewhere(is_elsewhere) => Wire::PlacedElsewhere(*is_elsewhere),
        Event::BackoffElapsed => Wire::BackoffElapsed(stored::Unit {}),
        Event::Conflicts(Conflicts { volume, address }) => {
            let (attached_volume_error, busy_volume_error) = match volume.clone() {
                Some(VolumeConflict::Attached(reason)) => (reason, String::new()),
                Some(VolumeConflict::Busy(reason)) => (String::new(), reason),
                None => (String::new(), String::new()),
            };
            let address_error = address.clone().unwrap_or_default();
            Wire::Conflicts(wire::Conflicts { attached_volume_error, busy_volume_error, address_error })
        }
        Event::PendingNetworks(networks) => {
            Wire::PendingNetworks(stored::NetworkIds { ids: networks.iter().map(|it| bytes(it.as_uuid())).collect() })
        }
        Event::Decision(decision) => Wire::Decision(text::decision(decision)),
    }
}

/// Decodes an input or a lookup. `None`: it is a decision, which exists only as text.
pub(super) fn decode_event(event: &Wire) -> Result<Option<Event>> {
    Ok(Some(match event {
        Wire::Command(received) => {
            let command = received.command.clone().ok_or_else(|| decode_error("an empty command"))?;
            Event::Command(Box::new(decode_command(command)?), decode_state(&received.state)?)
        }
        Wire::Recovery(recovery) => Event::Recovery {
            observed: recovery.observed.as_ref().and_then(decode_observed),
            has_booted: recovery.has_booted,
            resumes_guests: recovery.resumes_guests,
        },
        Wire::Restoration(_) => Event::Restoration,
        Wire::Logged(is_durable) => Event::Logged(*is_durable),
        Wire::Called(result) => Event::Called(decode_result(result)),
        Wire::Observed(result) => Event::Observed(decode_result(result).map(|()| decode_observed(result))),
        Wire::NetworkCalled(result) => Event::NetworkCalled(decode_result(result)),
        Wire::RunEnded(ended) => {
            let failure = Failure::from_optional_fields(ended.cause.clone(), ended.end_cause.clone());
            let cause = failure.map_or(StopCause::PoweredOff, StopCause::Died);
            Event::RunEnded(GuestId::from_uuid(id(&ended.guest)?), Run(ended.run), cause)
        }
        Wire::PlacedElsewhere(is_elsewhere) => Event::PlacedElsewhere(*is_elsewhere),
        Wire::BackoffElapsed(_) => Event::BackoffElapsed,
        Wire::Conflicts(conflicts) => {
            let attached = non_empty(&conflicts.attached_volume_error).map(VolumeConflict::Attached);
            let busy = non_empty(&conflicts.busy_volume_error).map(VolumeConflict::Busy);
            Event::Conflicts(Conflicts { volume: attached.or(busy), address: non_empty(&conflicts.address_error) })
        }
        Wire::PendingNetworks(networks) => Event::PendingNetworks(
            networks.ids.iter().map(|it| id(it).map(NetworkId::from_uuid)).collect::<Result<_>>()?,
        ),
        Wire::Decision(_) => return Ok(None),
    }))
}

fn non_empty(text: &str) -> Option<String> {
    (!text.is_empty()).then(|| text.to_owned())
}

fn encode_command(command: &Command) -> stored::ActionBegun {
    let Command { operation, epoch, step, floor, created, subject, action, networks, ports } = command.clone();
    let begun = ActionBegun { operation, epoch, step, created, floor, subject, action, run: Run(0), networks, ports };
    let mut encoded = encode_begun(&begun);
    redact_begun(&mut encoded);
    encoded
}

fn decode_command(encoded: stored::ActionBegun) -> Result<Command> {
    let ActionBegun { operation, epoch, step, created, floor, subject, action, networks, ports, .. } =
        decode_begun(encoded)?;
    Ok(Command { operation, epoch, step, floor, created, subject, action, networks, ports })
}

fn encode_result(result: &Result<(), DriverError>) -> wire::DriverResult {
    result.as_ref().err().map(encode_error).unwrap_or_default()
}

fn encode_error(error: &DriverError) -> wire::DriverResult {
    let is_refused = matches!(error, DriverError::Refused(_));
    wire::DriverResult {
        error: Some(error.to_string()),
        cause: error.failure().cause(),
        is_refused,
        ..wire::DriverResult::default()
    }
}

fn decode_result(result: &wire::DriverResult) -> Result<(), DriverError> {
    match result.error.clone().map(|text| Failure::from_fields(text, result.cause.clone())) {
        None => Ok(()),
        Some(reason) if result.is_refused => Err(DriverError::Refused(reason)),
        Some(reason) => Err(DriverError::Failed(reason)),
    }
}

fn encode_observed(observed: Option<ObservedState>) -> wire::DriverResult {
    let (power_state, run) = match observed {
        Some(ObservedState::Running(run)) => (PowerState::Running, run.0),
        Some(ObservedState::Paused(run)) => (PowerState::Paused, run.0),
        Some(ObservedState::Stopped) => (PowerState::Stopped, 0),
        None => (PowerState::Absent, 0),
    };
    wire::DriverResult { power_state: power_state.into(), run, ..wire::DriverResult::default() }
}

fn decode_observed(result: &wire::DriverResult) -> Option<ObservedState> {
    match result.power_state() {
        PowerState::Running => Some(ObservedState::Running(Run(result.run))),
        PowerState::Paused => Some(ObservedState::Paused(Run(result.run))),
        PowerState::Stopped => Some(ObservedState::Stopped),
        PowerState::Absent | PowerState::Unspecified => None,
    }
}
