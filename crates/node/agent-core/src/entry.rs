//! The entries of the log.

use std::sync::Arc;

use bytes::Bytes;
use driver::{
    BalancerId, BalancerPlacement, Failure, GroupId, GroupState, GuestId, GuestSpec, NetworkId, NetworkSpec, PortState,
    RouterState, Run, VersionedState,
};
use node_spec::GroupChange;

use crate::action::Action;
use crate::balancer_table::LoggedBalancer;
use crate::ids::{Epoch, Generation, OperationId, Step, Subject, SubjectId};
use crate::status::{Outcome, PowerState};
use crate::watermarks::Watermarks;

/// An action that has begun.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ActionBegun {
    /// The operation.
    pub operation: OperationId,
    /// Its owner's epoch.
    pub epoch: Epoch,
    /// The step.
    pub step: Step,
    /// The creation revision of the operation.
    pub created: u64,
    /// The floor sent with the command.
    pub floor: u64,
    /// The guest, volume or load balancer.
    pub subject: Subject,
    /// The action.
    pub action: Action,
    /// The run that the action starts or keeps; 0: it starts none.
    pub run: Run,
    /// The desired state of its networks, unless already in the log. Part of the same record, so that no crash leaves a
    /// network that no action is responsible for.
    pub networks: Vec<VersionedState<NetworkSpec>>,
    /// The guest's ports, likewise.
    pub ports: Vec<VersionedState<PortState>>,
}

impl ActionBegun {
    /// A copy without its networks and ports.
    pub(crate) fn without_descriptions(&self) -> ActionBegun {
        ActionBegun { action: self.action.clone(), networks: Vec::new(), ports: Vec::new(), ..*self }
    }
}

/// One record of a node's log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Entry {
    /// The host boot during which the guests were last managed.
    Boot(String),
    /// The format level of the cell. It concerns the whole log, not one node.
    Format(proto::release::Format),
    /// The encoded signatures of a verified command, with ids in place of keys. It is evidence, and changes no state.
    SignedCommand(Bytes),
    /// An encoded key that signed commands refer to. It concerns the whole log.
    SigningKey(Bytes),
    /// Monotonic counters, with which a compacted log starts.
    Counters {
        /// Low-water mark: operations created below this revision have ended.
        floor: u64,
        /// The highest run number assigned on this node.
        run: Run,
        /// The highest cell generation that this node has served.
        generation: Generation,
        /// The forgotten history above the floor.
        watermarks: Watermarks,
    },
    /// The desired state of a network, without its ports.
    Network(VersionedState<NetworkSpec>),
    /// A port of a guest or load balancer of this node. Ignored if its owner is gone.
    Port(VersionedState<PortState>),
    /// The members of a group that rules refer to.
    Group(VersionedState<GroupState>),
    /// Members that a group has gained and lost. Ignored if the group is gone or newer.
    GroupChange(GroupChange),
    /// A router that connects networks on this node.
    Router(VersionedState<RouterState>),
    /// No rule here refers to the group any more.
    GroupGone(GroupId),
    /// An action begins.
    Begun(ActionBegun),
    /// The running action cannot complete, and is undone from here on, even by the next process.
    Undoing {
        /// Its subject.
        subject: SubjectId,
        /// Why.
        reason: Failure,
    },
    /// An action has ended.
    Ended {
        /// The operation.
        operation: OperationId,
        /// The step.
        step: Step,
        /// Its subject.
        subject: SubjectId,
        /// The outcome.
        outcome: Outcome,
        /// Networks removed with it.
        networks_gone: Vec<NetworkId>,
    },
    /// A command that began no action carried a newer owner epoch or floor.
    Seen {
        /// The operation.
        operation: OperationId,
        /// Its owner's epoch.
        epoch: Epoch,
        /// Its creation revision.
        created: u64,
        /// The floor.
        floor: u64,
    },
    /// A guest is about to be started under a new run number, within the running action or after a boot.
    RunRaised {
        /// The guest.
        guest: GuestId,
        /// The number.
        run: Run,
    },
    /// A run ended by itself.
    RunEnded {
        /// The guest.
        guest: GuestId,
        /// The run.
        run: Run,
        /// The human-readable cause.
        cause: Failure,
    },
    /// The cell has acknowledged the end of a run.
    Reported {
        /// The guest.
        guest: GuestId,
        /// The run.
        run: Run,
    },
    /// The state of a guest when the log was compacted.
    Guest {
        /// Its specification.
        spec: Arc<GuestSpec>,
        /// Its newest run.
        run: Run,
        /// Its power state.
        power_state: PowerState,
        /// The end of a run that the cell has not acknowledged yet.
        unreported_end: Option<(Run, Failure)>,
    },
    /// The state of a load balancer when the log was compacted.
    Balancer(LoggedBalancer),
    /// The cell has confirmed the placement of a load balancer.
    BalancerConfirmed {
        /// The balancer.
        balancer: BalancerId,
        /// The host boot during which it did.
        boot: String,
    },
    /// The last removal of a load balancer when the log was compacted.
    BalancerRemoved(BalancerId, BalancerPlacement),
    /// The state of an operation when the log was compacted.
    Operation {
        /// The operation.
        operation: OperationId,
        /// Its creation revision.
        created: u64,
        /// The highest epoch seen.
        epoch: Epoch,
        /// The highest step begun.
        step: Step,
        /// Steps that ended.
        ended: Vec<(Step, Outcome)>,
    },
}
