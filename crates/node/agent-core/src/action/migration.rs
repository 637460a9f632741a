//! Migration: which node may run a guest, and how actions change that.
//!
//! A guest's logged specification has its migration state. Three records change it:
//!
//! | record | from | to |
//! | --- | --- | --- |
//! | the *end* of a successful send | resident | departed |
//! | the *beginning* of an activation | incoming | resident |
//! | the *beginning* of a rollback | departed | resident |
//!
//! So the right to run is given up after the guest was paused, and acquired before it runs. An activation is refused
//! only before it has begun, and then permanently: the received state is gone.

use std::sync::Arc;

use driver::MigrationState::{Departed, Incoming, Resident};
use driver::{DriverError, GuestSpec, MigrationStep, Op, Power, failure};
use node_spec::message;
use proto::agent::state::v1::{self as stored, action_begun::Action as Log};
use proto::agent::v1::{PerformRequest, perform_request::Action as Wire};

use super::rules::Stage::{Apply, Networks, Observe};
use super::rules::{Context, Decision, NO_SUCH_GUEST, Plan, PortChecks, Rules};
use crate::status::PowerState;

impl Rules for MigrationStep {
    fn plan(&self) -> Plan {
        let insisting = Plan { insists: true, ..Plan::new(&[Apply, Observe], &[Apply, Observe]) };
        match self {
            // The guest stays paused until the end is logged, with no stage in between.
            Self::Send(_) => Plan::new(&[Apply], &[Apply, Observe]),
            Self::Activate { .. } => Plan { stages: &[Networks, Apply, Observe], ..insisting },
            Self::RollBack { .. } | Self::Clear { .. } | Self::Confirm => insisting,
        }
    }

    fn decide_placement(&self, context: &Context<'_>) -> Option<Decision> {
        match (self, &context.spec?.migration_state) {
            (Self::Send(to), Departed(left)) if left.placement_epoch == to.placement_epoch => Some(Decision::Done),
            _ => context.refuse_while_migrating(self.plan()),
        }
    }

    fn decide(&self, context: &Context<'_>, _ports: PortChecks<'_>) -> Decision {
        let Some(spec) = context.spec else {
            return match self {
                Self::Send(_) | Self::Activate { .. } => Decision::refused(NO_SUCH_GUEST),
                Self::RollBack { .. } | Self::Clear { .. } | Self::Confirm => Decision::Done,
            };
        };
        let is_up = context.power_state.is_up();
        match (self, &spec.migration_state) {
            (Self::Send(to), _) if spec.placement_epoch >= to.placement_epoch => {
                Decision::refused("the guest has migrated since")
            }
            (Self::Send(to), _) => match (to.power, is_up) {
                (Power::Off, true) => Decision::refused("the guest runs"),
                (Power::Running | Power::Paused, false) => {
                    Decision::refused(failure!(ServerNotRunning, "the guest is no longer running"))
                }
                (Power::Off, false) | (Power::Running | Power::Paused, true) => Decision::Proceed,
            },
            (Self::Activate { placement_epoch, .. }, _) if *placement_epoch != spec.placement_epoch => {
                Decision::refused("it is another copy of the guest")
            }
            (Self::Activate { .. }, Incoming(_)) if !is_up => Decision::refused(failure!(
                TransferFailed,
                "the destination QEMU exited before the migration completed"
            )),
            (Self::Activate { .. }, Incoming(_) | Resident) | (Self::Confirm, Resident) => Decision::Proceed,
            (Self::RollBack { placement_epoch, .. }, Departed(left)) if left.placement_epoch == *placement_epoch => {
                Decision::Proceed
            }
            (Self::Activate { .. } | Self::RollBack { .. } | Self::Clear { .. } | Self::Confirm, _) => Decision::Done,
        }
    }

    fn begin(&self, spec: &mut Arc<GuestSpec>) {
        if let Self::Activate { .. } | Self::RollBack { .. } = self {
            Arc::make_mut(spec).migration_state = Resident;
        }
    }

    fn call(&self, context: &Context<'_>, undoing: bool) -> Result<Option<Op>, DriverError> {
        let guest = context.guest()?;
        Ok(Some(match self {
            Self::Send(outgoing) if undoing => Op::RollBack(guest, outgoing.power),
            Self::Send(outgoing) => Op::Send(context.spec()?, outgoing.clone()),
            Self::Activate { power, .. } => Op::Activate(context.spec()?, *power),
            Self::RollBack { power, .. } => Op::RollBack(guest, *power),
            Self::Confirm => Op::Confirm(guest),
            // It is executed as a destroy, or not at all.
            Self::Clear { .. } => return Ok(None),
        }))
    }

    fn reached(&self, logged: PowerState) -> Option<PowerState> {
        (matches!(self, Self::Send(_)) && logged.is_up()).then_some(PowerState::Paused)
    }

    fn end(&self, spec: &mut Arc<GuestSpec>, done: bool) {
        if done && let Self::Send(outgoing) = self {
            Arc::make_mut(spec).migration_state = Departed(outgoing.clone());
        }
    }

    fn to_log(&self, _record: &mut stored::ActionBegun) -> Log {
        Log::Migration(self.into())
    }
}

pub(super) fn from_wire(request: &PerformRequest) -> message::Result<Option<MigrationStep>> {
    let Some(Wire::Migration(step)) = &request.action else { return Ok(None) };
    step.clone().try_into().map(Some)
}

pub(super) fn from_log(record: &stored::ActionBegun) -> message::Result<Option<MigrationStep>> {
    let Some(Log::Migration(step)) = &record.action else { return Ok(None) };
    step.clone().try_into().map(Some)
}
