//! Recording and replay of the core's decisions, one subject at a time.
//!
//! A recording covers a subject from the input that makes it busy until it is idle again: its logged state, then
//! every input and decision. Other subjects affect it only through the node's counters, their conflicts with its
//! commands, and shared networks. These are recorded as inputs too, so a recording replays exactly without the rest of the
//! node.
//!
//! Recording only clones handles. Encoding and redaction happen when a recording is stored or exported.
//!
//! Out of scope: retention, and the decisions on the networks themselves.

mod capture;
mod codec;
mod redact;
mod replay;
mod text;

pub use proto::agent::recording::v1::Recording;
use proto::agent::recording::v1::event::Event;
use proto::agent::state::v1::ActionBegun;

pub use capture::RawRecording;
pub(crate) use capture::{Decision, Event as RawEvent, Recorder};
pub use redact::redacted_record;
pub use replay::{Replay, replay};

/// The commands in `recording`, including resent ones.
pub fn commands(recording: &Recording) -> impl Iterator<Item = &ActionBegun> {
    recording.events.iter().filter_map(|event| {
        if let Some(Event::Command(received)) = &event.event { received.command.as_ref() } else { None }
    })
}

/// Whether `recording` has a command of `operation`.
pub fn has_operation(recording: &Recording, operation: &[u8]) -> bool {
    commands(recording).any(|command| command.operation == operation)
}

/// The recordings in which `node` received this step of `operation`, oldest first.
pub fn find<'a>(recordings: &'a [Recording], node: &str, operation: &[u8], step: u32) -> Vec<&'a Recording> {
    let has_step = |recording: &Recording| commands(recording).any(|it| it.operation == operation && it.step == step);
    let mut found: Vec<_> = recordings.iter().filter(|it| it.node == node && has_step(it)).collect();
    found.sort_by_key(|recording| recording.time_us);
    found
}
