//! The decision logic of a node, without I/O.
//!
//! [`Core`] is fed [`Input`]s (commands, results of its effects, guest events) and returns [`Effect`]s (append to the
//! log, call the driver, reply, report). The shell executes them and feeds back the results. No call is made before its
//! intent is durable in the log ([`Entry::Begun`]), and no outcome is reported before it is logged
//! ([`Entry::Ended`]); so after a crash at any moment, the next [`Core`] can continue from the log.
//!
//! ```text
//!   command ──▶ Begun ──(durable)──▶ networks ▶ prepare ▶ run ──▶ Ended ──(durable)──▶ reply
//!                                        │ fails permanently
//!                                        └─▶ undo: remove guest, volumes, networks ──▶ Ended: refused
//! ```
//!
//! - [`State`] is the logged state, and the content of a compacted log: entries are applied to it once they are
//!   durable. Three numbers run ahead of the log, because that can only reject more: epochs, the floor (the low-water
//!   mark of operations) with its [`Watermarks`], and the cell generation.
//! - A [`Subject`] (a guest, a load balancer or an unattached volume) has one [`Action`] at a time; further commands for
//!   it wait in a short queue. A queued removal makes the running action give up at its next stage boundary.
//! - A guest's logged specification lists a volume from before it is attached until after it is released; so two guests
//!   never share a volume.
//! - It also determines whether the guest may run here: not while it is incoming, nor after it has departed. After a
//!   host boot nothing is started until a coordinator has listed the guests that were placed on other nodes.
//! - Load balancers are ordered by placement epoch and generation, and restored without a command (`balancers`).
//! - Networks are received in parts (the network, each port, group members) and applied whole, with one call at a time
//!   per network; actions wait until their networks are new enough. Successive states share their unchanged parts, so
//!   the cost of a change does not depend on the size of the network.
//! - A subport is no NIC: the node has it while the description of its parent lists it. Its network is removed without
//!   an action (`unused_networks`).
//! - The inputs and decisions of each subject are recorded, and can be replayed elsewhere ([`recording`]).
//!
//! Out of scope: I/O, clocks and tasks.

mod action;
mod admit;
mod balancer_table;
mod balancers;
mod codec;
mod command;
mod compact;
mod core;
mod decide;
mod described;
mod effect;
mod entry;
mod execute;
mod hand_over;
mod ids;
mod left_routers;
mod legacy;
mod local_ports;
mod nets;
pub mod recording;
mod recover;
mod relation;
mod remote;
mod reports;
mod restorations;
mod running;
mod state;
mod status;
#[cfg(test)]
mod tests;
mod unused_networks;
mod watermarks;

pub use action::{
    Action, BackupAction, BalancerAction, Disposal, GuestAction, PortAction, RelocationAction, RestoreOptions,
    VolumeAction,
};
pub use balancer_table::LoggedBalancer;
pub use codec::{CodecError, decode, encode};
pub use command::Command;
pub use compact::rewrite_due;
pub use core::Core;
pub use described::Descriptions;
pub use effect::{AppendId, CallId, Effect, Input, NetworksApplied, Ticket};
pub use entry::{ActionBegun, Entry};
pub use ids::{Epoch, Generation, OperationId, Step, Subject, SubjectId};
pub use remote::{RemoteSnapshot, RemoteUpdate};
pub use state::State;
pub use status::{Answer, BalancerStatus, GuestStatus, Outcome, PowerState, Refusal, StatusReport};
pub use watermarks::Watermarks;
