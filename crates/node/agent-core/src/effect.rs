//! The core's inputs and effects, and the records with which it matches a result to its request.

use std::collections::BTreeSet;
use std::ops::Range;

use driver::{
    BalancerId, BalancerPlacement, DriverError, Failure, FoundGuest, GroupId, GuestId, NetworkId, ObservedState, Op,
    OutgoingMigration, PortId, Run, StopCause,
};
use world::Mono;

use crate::command::Command;
use crate::described::Descriptions;
use crate::entry::Entry;
use crate::ids::{Generation, SubjectId};
use crate::status::{Answer, Refusal, StatusReport};

/// Identifies an append; [`Input::Appended`] reports that it is durable.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct AppendId(pub u64);

/// Identifies a driver call; [`Input::Called`] reports its result.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct CallId(pub u64);

/// Identifies a waiting caller; assigned by the shell.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Ticket(pub u64);

/// The parts of a network call that were skipped. All others are applied.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NetworksApplied {
    /// Ports whose guest is not known here.
    pub ports_unknown: Vec<PortId>,
    /// Networks whose differences start after the node's copy, so that it needs all their ports.
    pub networks_behind: Vec<NetworkId>,
    /// The same for the members of groups.
    pub groups_behind: Vec<GroupId>,
    /// Ports that do not match their summaries.
    pub ports_behind: Vec<PortId>,
}

impl NetworksApplied {
    /// Whether nothing was skipped.
    pub fn is_complete(&self) -> bool {
        *self == NetworksApplied::default()
    }
}

/// An input of the core.
#[derive(Clone, Debug)]
pub enum Input {
    /// A command was received.
    Command(Ticket, Command),
    /// Network descriptions were received.
    Networks(Ticket, Descriptions),
    /// An append is durable. Reported in the order in which the appends were requested.
    Appended(AppendId),
    /// An append was refused for lack of space; none of it will be read back.
    AppendFull(AppendId),
    /// A driver call has returned.
    Called(CallId, Result<(), DriverError>),
    /// A guest's observed state ([`Effect::Observe`]); `None`: it does not exist.
    Observed(CallId, Result<Option<ObservedState>, DriverError>),
    /// The guests found on the node.
    Found(Result<Vec<FoundGuest>, DriverError>),
    /// A guest ended by itself.
    Ended(GuestId, Run, StopCause),
    /// A guest has stalled without a command, for this reason; `None`: it has resumed.
    Stalled(GuestId, Run, Option<Failure>),
    /// The cell has acknowledged the end of a run.
    Reported(GuestId, Run),
    /// The node has connected to a coordinator of this cell generation.
    Served(Generation),
    /// According to a coordinator of this generation, all operations that were created at these revisions have ended.
    OperationsEnded(Generation, Vec<Range<u64>>),
    /// A coordinator lists the guests of this node whose servers have been placed on other nodes.
    PlacedElsewhere(BTreeSet<GuestId>),
    /// A coordinator confirms that a load balancer still has the reported placement.
    BalancerCurrent(BalancerId, BalancerPlacement),
    /// The time requested by [`Effect::WakeAt`] has come.
    Tick,
}

/// An effect that the core requests. Effects are started in the order given.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    /// Append these entries. A crash may preserve any prefix of them.
    Append(AppendId, Vec<Entry>),
    /// Call the driver; for the action on this subject, if there is one.
    Call(CallId, Option<SubjectId>, Op),
    /// List the driver's guests ([`Input::Found`]).
    Find,
    /// Query the driver for a guest's state ([`Input::Observed`]).
    Observe(CallId, GuestId),
    /// End the graceful shutdown of a guest at once. The call that waits for it reports the result.
    EndShutdown(GuestId),
    /// Answer a command.
    Reply(Ticket, Answer),
    /// Answer a network call.
    ReplyNetworks(Ticket, Result<NetworksApplied, Refusal>),
    /// Report to the cell until it acknowledges ([`Input::Reported`]). Replaces any pending report on the guest.
    Report(StatusReport),
    /// Notify the destination that a guest has departed, until it answers or [`crate::Core::has_left`] becomes false.
    HandOver(GuestId, Box<OutgoingMigration>),
    /// The result of [`crate::Core::balancer_statuses`] may have changed.
    BalancersChanged,
    /// The guests found at startup have been handled: the node may connect to coordinators.
    Ready,
    /// Feed [`Input::Tick`] at this moment.
    WakeAt(Mono),
}

/// The next step once an append is durable.
#[derive(Clone, Debug)]
pub(crate) enum Continuation {
    Nothing,
    Begun(SubjectId),
    Raised(SubjectId),
    Undoing(SubjectId),
    Ended(SubjectId),
    Resumed(SubjectId),
    RunEnded(GuestId),
    Answer(Vec<Ticket>, Answer),
    Networks(Ticket, BTreeSet<NetworkId>, NetworksApplied),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Timer {
    Action(SubjectId),
    Network(NetworkId),
    Balancer(BalancerId),
    Find,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CallFor {
    Action(SubjectId),
    Network(NetworkId),
}
