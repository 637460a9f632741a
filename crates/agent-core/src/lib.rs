//! What a node decides, without doing anything itself.
//!
//! [`Core`] is fed [`Input`]s (orders, results of what it asked for, news of guests) and answers with [`Effect`]s
//! (append to the log, call the driver, reply, report). The shell does them and feeds back what came of it. Nothing is
//! called before the log says durably that it will be ([`Entry::Begun`]), and nobody is told of an end before the log
//! knows it ([`Entry::Ended`]); so a crash at any moment leaves a log from which the next [`Core`] goes on.
//!
//! ```text
//!   order ──▶ Begun ──(durable)──▶ networks ▶ prepare ▶ run ──▶ Ended ──(durable)──▶ reply
//!                                      │ fails for good
//!                                      └─▶ undo: absent, networks away ──▶ Ended: refused
//! ```
//!
//! - [`State`] is what the log says, and what a rewritten log will say: entries are applied to it when they are
//!   durable. Three numbers run ahead of the log, because running ahead only refuses more: epochs, the floor and the
//!   generation of the cell.
//! - A guest has one act at a time; further orders for it wait in a short queue. A removal that waits makes the act
//!   before it give up at its next boundary.
//! - A guest's description in the log says which volumes it has, from before it is given one until after it has let go; so no two
//!   guests ever have one volume.
//! - It also says whether the guest may run here: not while it is arriving, nor after it has left. After a boot of the machine nothing is
//!   started until a coordinator has said which guests are elsewhere now.
//! - Networks are told in parts (the network, each port, the members of groups) and made whole, one call at a time each;
//!   acts wait until theirs are as new as they need.
//!
//! Deliberately absent: I/O, clocks, tasks, and wire types.

mod across;
mod act;
mod admit;
mod cards;
mod codec;
mod compact;
mod core;
mod described;
mod doing;
mod entry;
mod moves;
mod nets;
mod news;
mod order;
mod recover;
mod state;
#[cfg(test)]
mod tests;
mod volumes;

pub use across::Others;
pub use codec::{CodecError, decode, encode};
pub use compact::rewrite_due;
pub use core::{AppendId, CallId, Core, Effect, Input, Op, Ticket};
pub use described::Descriptions;
pub use entry::{Begun, Entry};
pub use order::{Act, Answer, Epoch, Generation, ImageId, Life, Note, Order, Outcome, Reached, Refusal, Step, WorkId};
pub use state::State;
