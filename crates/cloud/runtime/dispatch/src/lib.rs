//! The one place that starts operations, and the one place that sends commands to nodes.
//!
//! - `operation`: signs a new operation, chooses its coordinator, and adds it to a transaction.
//! - `claims`: the statement that an operation's signature covers.
//! - `command`: signs a step's command, sends it under the operation's fencing token, and classifies the outcome.
//! - `quiesce`: the same for freezing and releasing a guest.
//! - [`backlog`]: counts unfinished operations by project.
//!
//! Other crates neither build a `coordinator::NewOperation` nor call the agent's `Perform`, so a rule for all operations
//! or all commands belongs here.
//!
//! Out of scope: the meaning of an operation or a command; running operations (`coordinator`); node sessions (`nodes`).

pub mod backlog;
mod claims;
mod command;
mod operation;
mod quiesce;

pub use command::{
    COMMAND_TIMEOUT, Command, CommandOutcome, KeyLookup, Subject, agent, host_of, is_member, retry_during_restart,
    send, sign,
};
pub use operation::{AssignedOperation, FOREVER, NoCoordinator, OperationRequest, Owners, VERSION};
pub use quiesce::{quiesce, unquiesce};
