//! Records every input of an operation's steps, and feeds recorded inputs back to the same steps.
//!
//! The unit is the *transition*: one attempt at a step, with the commit that follows. It has the coordinator's state before
//! it, so it replays by itself, and a long recording can omit transitions. While a transition runs, its task has a [`Tape`].
//!
//! - [`Tape`]: the events of one transition, as they are recorded or replayed.
//! - [`RecordedView`], [`peers`], [`call`], [`world_of`], [`commit()`]: the store, other processes, time and randomness, through
//!   the tape of the running task. Without a tape they pass through. Values in memory use [`world::inputs`].
//! - [`Recorder`]: the recordings of a process, in memory and, for operations that had failures, on disk.
//! - [`offline`]: a world and peers that never respond, under a replay.
//!
//! Out of scope: workflows, and the comparison of a replay with its recording.

mod calls;
mod clock;
mod commit;
mod log;
pub mod offline;
mod recorder;
mod script;
mod tape;
mod view;

pub use calls::{call, peers};
pub use clock::{backoff, world_of};
pub use commit::{CommitFailure, commit};
pub use recorder::{DescribeOperation, OperationRecording, Query, Recorder, SubjectName};
pub use tape::Tape;
pub use view::RecordedView;
