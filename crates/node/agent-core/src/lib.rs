//! The decision logic of a node, without I/O.
//!
//! [`Core`] is fed [`Input`]s (commands, results of its effects, guest events) and returns [`Effect`]s (append to the
//! log, call the driver, reply, report). The shell executes them and feeds back the results. No call is made before its
//! intent is durable in the log ([`Entry::ActionBegun`]), and no outcome is reported before it is logged
//! ([`Entry::Ended`]); so after a crash at any moment, the next [`Core`] can continue from the log.
//!
//! ```text
//!   order ──▶ Begun ──(durable)──▶ networks ▶ prepare ▶ run ──▶ Ended ──(durable)──▶ reply
//!                                      │ fails for good
//!                                      └─▶ undo: absent, networks away ──▶ Ended: refused
//! ```
//!
//! - [`State`] is the logged state, and the content of a compacted log: entries are applied to it once they are
//!   durable. Three numbers run ahead of the log, because that can only reject more: epochs, the floor (the low-water
//!   mark of operations) and the cell generation.
//! - A guest has one action at a time; further commands for it wait in a short queue. A queued removal makes the
//!   running action give up at its next stage boundary.
//! - A guest's logged specification lists a volume from before it is attached until after it is released; so two guests
//!   never share a volume.
//! - It also determines whether the guest may run here: not while it is incoming, nor after it has departed. After a
//!   host boot nothing is started until a coordinator has listed the guests that were placed on other nodes.
//! - Networks are received in parts (the network, each port, group members) and applied whole, with one call at a time
//!   per network; actions wait until their networks are new enough.
//!
//! Out of scope: I/O, clocks, tasks and wire types.

mod action;
mod admit;
mod codec;
mod command;
mod compact;
mod core;
mod described;
mod entry;
mod migration;
mod nets;
mod nics;
mod recover;
mod remote;
mod reports;
mod running;
mod state;
#[cfg(test)]
mod tests;
mod volumes;

pub use codec::{CodecError, decode, encode};
pub use command::{
    Action, Answer, Command, Epoch, Generation, GuestStatus, ImageId, OperationId, Outcome, PowerState, Refusal,
    StatusReport, Step,
};
pub use compact::rewrite_due;
pub use core::{AppendId, CallId, Core, Effect, Input, Op, Ticket};
pub use described::Descriptions;
pub use entry::{ActionBegun, Entry};
pub use remote::RemoteSnapshot;
pub use state::State;
