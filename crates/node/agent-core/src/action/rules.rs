//! The interface between the actions and the state machine that admits, executes and logs them.
//!
//! An action runs through the stages of its [`Plan`], between two log records. If a stage fails permanently, it runs
//! through the plan's undo stages instead of the remaining ones.
//!
//! ```text
//!   Logging ▶ stages ──────────────────────▶ Recording
//!               └─ fails ─▶ undo stages ───▶ Recording
//! ```

use std::sync::Arc;
use std::time::Duration;

use driver::{
    BalancerPlacement, DriverError, Failure, GuestId, GuestSpec, MigrationState, MissingDisks, NetworkId, Nic, Op,
    PortId, Volume, VolumeId, VolumeLocation,
};
use proto::agent::state::v1 as stored;

use crate::balancer_table::LoggedBalancer;
use crate::ids::Subject;
use crate::status::PowerState;

pub(crate) const NO_SUCH_GUEST: &str = "this node has no such guest";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stage {
    /// Waiting for the log to record its start, or the run number under which it starts the guest.
    Logging,
    /// The guest is stopped.
    Halt,
    /// Waiting for the guest's networks to be applied.
    Networks,
    Prepare,
    Run,
    /// The action's own driver call: [`Rules::call`].
    Apply,
    /// The guest's state is queried, because a failed call may have taken effect anyway.
    Observe,
    /// The data of volumes is deleted, one by one: [`Rules::erased_volumes`].
    Erase,
    /// Unused networks are removed.
    RemoveNetworks,
    /// Waiting for the log to record its outcome.
    Recording,
}

/// How an action is executed.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Plan {
    pub(crate) stages: &'static [Stage],
    /// The stages of its undo or, if there is nothing to undo, those that determine its outcome.
    pub(crate) undo: &'static [Stage],
    /// Whether it removes its subject.
    pub(crate) removes: bool,
    /// Whether it is retried until it succeeds, and never refused permanently.
    pub(crate) insists: bool,
    /// Whether a retry continues where it has failed.
    pub(crate) resumes: bool,
    /// Whether only a refusal by the driver ends its retries.
    pub(crate) persists: bool,
    /// Whether it reads a volume through the guest that has it attached.
    pub(crate) reads_volume: bool,
    /// Whether [`Stage::Prepare`] creates disks.
    pub(crate) missing_disks: MissingDisks,
    /// The graceful shutdown timeout of [`Stage::Halt`].
    pub(crate) grace: Option<Duration>,
    /// The power state that shows that a failed action took effect anyway.
    pub(crate) evidence: Option<PowerState>,
    /// The power state after its undo; `None`: as observed, or unchanged.
    pub(crate) undone: Option<PowerState>,
}

impl Plan {
    pub(crate) fn new(stages: &'static [Stage], undo: &'static [Stage]) -> Plan {
        Plan { stages, undo, ..Plan::default() }
    }

    /// The plan of an action that removes its subject.
    pub(crate) fn removal(stages: &'static [Stage]) -> Plan {
        Plan { stages, removes: true, insists: true, ..Plan::default() }
    }

    /// Whether it starts the guest.
    pub(crate) fn starts(&self) -> bool {
        self.stages.contains(&Stage::Run)
    }

    /// Whether it creates the guest's missing resources, and sets its run number.
    pub(crate) fn prepares(&self) -> bool {
        self.stages.contains(&Stage::Prepare)
    }
}

/// The admission decision on a command.
pub(crate) enum Decision {
    /// It is already satisfied.
    Done,
    /// It can never be satisfied, for this reason.
    Refused(Failure),
    /// It cannot be done in the current state, for this reason. A retry may succeed.
    Later(Failure),
    /// It needs the driver, and keeps the guest's run number.
    Proceed,
    /// It needs the driver and a new run number.
    Start,
}

impl Decision {
    pub(crate) fn refused(reason: impl Into<Failure>) -> Decision {
        Decision::Refused(reason.into())
    }
}

/// The node's state of a command's subject.
pub(crate) struct Context<'a> {
    pub(crate) subject: Subject,
    /// The logged specification of the guest.
    pub(crate) spec: Option<&'a Arc<GuestSpec>>,
    pub(crate) power_state: PowerState,
    /// Whether it is a guest that exists on the node but not in the log.
    pub(crate) is_unknown_guest: bool,
    /// The logged state of the load balancer.
    pub(crate) balancer: Option<&'a LoggedBalancer>,
    /// The last placement of the load balancer that was removed from this node.
    pub(crate) removed_balancer: Option<BalancerPlacement>,
}

impl Context<'_> {
    pub(crate) fn guest(&self) -> Result<GuestId, DriverError> {
        self.subject.guest().ok_or_else(|| DriverError::Refused(NO_SUCH_GUEST.into()))
    }

    pub(crate) fn spec(&self) -> Result<Arc<GuestSpec>, DriverError> {
        self.spec.cloned().ok_or_else(|| DriverError::Refused(NO_SUCH_GUEST.into()))
    }

    /// The volumes that are attached according to the log.
    pub(crate) fn volumes(&self) -> &[Volume] {
        self.spec.map_or(&[], |spec| &spec.volumes)
    }

    pub(crate) fn volume(&self, id: VolumeId) -> Option<&Volume> {
        self.volumes().iter().find(|volume| volume.id == id)
    }

    /// The location of a volume: the node's local disk, unless its attachment names a pool.
    pub(crate) fn location(&self, volume: VolumeId) -> VolumeLocation {
        self.volume(volume).map_or(VolumeLocation { volume, pool: None }, Volume::location)
    }

    /// Refuses an action that can be refused while the guest is incoming or has departed.
    pub(crate) fn refuse_while_migrating(&self, plan: Plan) -> Option<Decision> {
        let migrates = self.spec.is_some_and(|spec| spec.migration_state != MigrationState::Resident);
        (migrates && !plan.insists).then(|| Decision::refused("the guest is migrating between this node and another"))
    }
}

/// Checks of the network descriptions that a command carries.
pub(crate) struct PortChecks<'a> {
    /// Why its ports cannot be on this node, if another guest has one of their addresses.
    pub(crate) address_conflict: Option<String>,
    /// Why they are invalid for these NICs, if they are.
    pub(crate) misdescribed: &'a dyn Fn(&[Nic]) -> Option<String>,
}

/// The behaviour of the actions on one type of subject.
pub(crate) trait Rules {
    fn plan(&self) -> Plan;

    /// Decides a command based on the guest's migration state, before any other check; `None`: that does not affect it.
    fn decide_placement(&self, context: &Context<'_>) -> Option<Decision> {
        context.refuse_while_migrating(self.plan())
    }

    /// Volumes that it attaches, changes or deletes: no other guest may have them.
    fn claimed_volumes(&self) -> Vec<VolumeId> {
        Vec::new()
    }

    /// Decides a command whose claimed volumes are available.
    fn decide(&self, context: &Context<'_>, ports: PortChecks<'_>) -> Decision;

    /// Changes the guest's logged specification when the action has begun.
    fn begin(&self, spec: &mut Arc<GuestSpec>);

    /// The driver call of [`Stage::Apply`], for the action or its undo; `None`: the stage is skipped.
    fn call(&self, context: &Context<'_>, undoing: bool) -> Result<Option<Op>, DriverError>;

    /// The volumes that [`Stage::Erase`] deletes: the same ones until the action has ended.
    fn erased_volumes(&self, _context: &Context<'_>) -> Vec<VolumeLocation> {
        Vec::new()
    }

    /// The NICs that it adds.
    fn new_nics(&self) -> &[Nic] {
        &[]
    }

    /// The networks that it removes, unless another local NIC uses them.
    fn released_networks(&self) -> &[NetworkId] {
        &[]
    }

    /// The port whose NIC is gone when it has ended. `done`: it succeeded; otherwise it was undone.
    fn removed_port(&self, _done: bool) -> Option<PortId> {
        None
    }

    /// The power state after its success, given the logged one; `None`: as observed, or unchanged.
    fn reached(&self, _logged: PowerState) -> Option<PowerState> {
        None
    }

    /// Changes the logged specification of a guest that still exists when the action has ended.
    fn end(&self, _spec: &mut Arc<GuestSpec>, _done: bool) {}

    /// Encodes it for the log. Some actions also use other fields of `record`.
    fn to_log(&self, record: &mut stored::ActionBegun) -> stored::action_begun::Action;
}
