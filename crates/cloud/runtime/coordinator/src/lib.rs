//! Runs every accepted operation to completion, across crashes, with exactly-once effect.
//!
//! An *operation* is a record created in the same transaction as the change that it serves. Its *workflow* is a list of
//! steps, each with a `run`, some with an `undo`. A step either changes the store, and then its journal entry is part of that
//! same transaction; or it calls another process with the operation's id, epoch and command number, and can be resent.
//!
//! - [`record`]: operations and journals as they are stored; transaction fragments that accept, abort and queue operations.
//! - [`mod@carry`]: converting operations when the cell moves to another store.
//! - [`floor`]: which operations have ended, so that nodes can forget them.
//! - [`name`]: which process acts under an owner's name.
//! - [`period`]: signing periods. `verify`: whether an operation's signature was valid when it was created. Pure.
//! - [`progress`]: an operation's position and next step, from its journal alone. Pure.
//! - [`workflow`]: the parts of a workflow.
//! - [`queue`]: each project's share of the coordinator and of the nodes.
//! - [`rendezvous`]: which coordinator is to run an operation.
//! - [`takeover`]: which coordinator takes over operations without a live owner, and when. Pure.
//! - [`run`]: the shell that drives operations, and takes over those of earlier incarnations and of dead coordinators.
//!   It records each transition, and a [`Replayer`] runs a recorded one again.
//!
//! An owner acts under its *epoch*, a fencing token. A takeover raises it, and each commit of an owner has the
//! unchanged operation record as a precondition. So a superseded owner can no longer change anything, and a false
//! failure detection only costs time.
//!
//! Deliberately absent: any knowledge of servers, images or networks; leases; clocks as proof of anything.

pub mod carry;
pub mod floor;
pub mod name;
pub mod period;
pub mod progress;
pub mod queue;
pub mod record;
pub mod rendezvous;
pub mod run;
pub mod takeover;
mod verify;
pub mod workflow;

pub use carry::{CarryMode, carry};
pub use record::{Epoch, JournalEntry, NewOperation, Operation, OperationId, STEP_OPS_MAX};
pub use run::{Coordinator, Options, Replayer};
pub use workflow::{
    Advance, Conclusion, Effect, NoConclusion, Outcome, Step, StepCx, StepError, StepTime, UndoableStep, Workflow,
};

/// The prefixes of this crate's keys that hold only a mark or an id. Bundles and recordings show them unredacted.
pub const CLAIMS: &[&str] = &["w/busy/", "w/next/"];

store::tables! {
    /// All tables of this crate.
    pub TABLES: record::Operation, record::JournalEntry, name::Owner, period::SigningPeriod
}
