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

use driver::{GuestId, GuestSpec, MigrationState, MigrationStep, Power, Run};

use crate::admit::Decision;
use crate::command::{Action, Command, Epoch, GuestStatus, OperationId, Outcome, PowerState, Step};
use crate::core::{Core, Effect, Op};
use crate::volumes;

/// `step` has begun.
pub(crate) fn begun(spec: &mut Arc<GuestSpec>, step: &MigrationStep) {
    match step {
        MigrationStep::Activate { .. } | MigrationStep::RollBack { .. } => {
            Arc::make_mut(spec).migration_state = MigrationState::Resident
        }
        MigrationStep::Send(_) | MigrationStep::Clear { .. } | MigrationStep::Confirm => {}
    }
}

/// `action` has succeeded.
pub(crate) fn done(spec: &mut Arc<GuestSpec>, action: &Action) {
    if let Action::Migrate(MigrationStep::Send(outgoing)) = action {
        Arc::make_mut(spec).migration_state = MigrationState::Departed(outgoing.clone());
    }
}

/// A guest's specification once a reconfiguration to `spec` has begun. It keeps its placement epoch, and any config
/// drive, so that its disks keep their names.
pub(crate) fn reconfigured(previous: &GuestSpec, spec: &Arc<GuestSpec>) -> Arc<GuestSpec> {
    let mut next = volumes::built(&previous.volumes, spec);
    let changed = Arc::make_mut(&mut next);
    (changed.placement_epoch, changed.migration_state) = (previous.placement_epoch, MigrationState::Resident);
    changed.config_drive |= previous.config_drive;
    next
}

impl Core {
    /// The activation command on behalf of a migration's source, if `key` matches that of an incoming guest.
    pub fn activation_command(&self, guest: GuestId, key: &str) -> Option<Command> {
        let spec = &self.state.guests.get(&guest)?.spec;
        let incoming =
            spec.incoming_migration().filter(|incoming| incoming.power != Power::Off && incoming.key == key)?;
        // It belongs to no operation of the cell: its validity depends only on the guest.
        let operation = OperationId::from_uuid(world::ids::uuid::Uuid::from_u128(
            guest.as_uuid().as_u128() ^ u128::from(spec.placement_epoch),
        ));
        Some(Command {
            operation,
            epoch: Epoch(self.state.generation.first()),
            step: Step(0),
            floor: self.state.floor,
            created: self.state.floor,
            guest,
            action: Action::Migrate(MigrationStep::Activate {
                placement_epoch: spec.placement_epoch,
                power: incoming.power,
            }),
            networks: Vec::new(),
            ports: Vec::new(),
        })
    }

    /// Whether `guest` has departed for `placement_epoch`, and its copy is still here.
    pub fn has_left(&self, guest: GuestId, placement_epoch: u64) -> bool {
        let migration_state = self.state.guests.get(&guest).map(|guest| &guest.spec.migration_state);
        matches!(migration_state, Some(MigrationState::Departed(outgoing)) if outgoing.placement_epoch == placement_epoch)
    }

    /// Notifies the destination of a live migration that the guest has departed, so that it need not wait for a
    /// coordinator.
    pub(crate) fn hand_over(&self, guest: GuestId, out: &mut Vec<Effect>) {
        if let Some(MigrationState::Departed(outgoing)) =
            self.state.guests.get(&guest).map(|guest| &guest.spec.migration_state)
            && outgoing.power != Power::Off
        {
            out.push(Effect::HandOver(guest, outgoing.clone()));
        }
    }

    /// Turns a command to clear a copy into one to destroy it, if the local guest is that copy.
    pub(crate) fn resolved(&self, command: Command) -> Command {
        let Action::Migrate(MigrationStep::Clear { below, only_incoming: only_arriving, networks, volumes }) =
            &command.action
        else {
            return command;
        };
        let spec = self.state.guests.get(&command.guest).map(|guest| &guest.spec);
        if !spec.is_some_and(|spec| {
            spec.placement_epoch < *below && (!only_arriving || spec.incoming_migration().is_some())
        }) {
            return command;
        }
        Command { action: Action::Destroy { networks: networks.clone(), volumes: volumes.clone() }, ..command }
    }

    /// Decides a command based on the migration state; `None`: that does not affect it.
    pub(crate) fn decide_migration(&self, command: &Command) -> Option<Decision> {
        let known = self.state.guests.get(&command.guest);
        let (power_state, run) = known.map_or((PowerState::Absent, Run(0)), |guest| (guest.power_state, guest.run));
        let done = || {
            Decision::Now(Outcome::Done(GuestStatus {
                power_state,
                run: if power_state.is_up() { run } else { Run(0) },
            }))
        };
        let refused = |reason: &str| Decision::Now(Outcome::Refused { reason: reason.to_owned(), left: power_state });
        let Some(spec) = known.map(|guest| &guest.spec) else {
            let Action::Migrate(step) = &command.action else { return None };
            return Some(match step {
                MigrationStep::Send(_) | MigrationStep::Activate { .. } => refused("this node has no such guest"),
                MigrationStep::RollBack { .. } | MigrationStep::Clear { .. } | MigrationStep::Confirm => done(),
            });
        };
        Some(match (&command.action, &spec.migration_state) {
            (Action::Build(new), _) if new.placement_epoch != spec.placement_epoch => {
                refused("another copy of the guest is on this node")
            }
            (Action::Build(new), MigrationState::Resident | MigrationState::Departed(_))
                if new.incoming_migration().is_some() =>
            {
                done()
            }
            (Action::Build(new), MigrationState::Incoming(_)) if new.incoming_migration().is_some() => return None,

            (Action::Migrate(MigrationStep::Send(to)), MigrationState::Departed(left))
                if left.placement_epoch == to.placement_epoch =>
            {
                done()
            }
            (Action::Migrate(MigrationStep::Send(to)), MigrationState::Resident)
                if spec.placement_epoch >= to.placement_epoch =>
            {
                refused("the guest has migrated since")
            }
            (Action::Migrate(MigrationStep::Send(to)), MigrationState::Resident) => {
                match (to.power, power_state.is_up()) {
                    (Power::Off, true) => refused("the guest runs"),
                    (Power::Running | Power::Paused, false) => refused("the guest is no longer running"),
                    (Power::Off, false) | (Power::Running | Power::Paused, true) => Decision::Action(run),
                }
            }

            (Action::Migrate(MigrationStep::Activate { placement_epoch, .. }), _)
                if *placement_epoch != spec.placement_epoch =>
            {
                refused("it is another copy of the guest")
            }
            (Action::Migrate(MigrationStep::Activate { .. }), MigrationState::Incoming(_)) if !power_state.is_up() => {
                refused("the destination QEMU exited before the migration completed")
            }
            (
                Action::Migrate(MigrationStep::Activate { .. }),
                MigrationState::Incoming(_) | MigrationState::Resident,
            ) => Decision::Action(run),

            (Action::Migrate(MigrationStep::RollBack { placement_epoch, .. }), MigrationState::Departed(left))
                if left.placement_epoch == *placement_epoch =>
            {
                Decision::Action(run)
            }
            (Action::Migrate(MigrationStep::Confirm), MigrationState::Resident) => Decision::Action(run),
            (
                Action::Migrate(
                    MigrationStep::Activate { .. }
                    | MigrationStep::RollBack { .. }
                    | MigrationStep::Clear { .. }
                    | MigrationStep::Confirm,
                ),
                _,
            ) => done(),

            (_, MigrationState::Resident) => return None,
            (action, MigrationState::Incoming(_) | MigrationState::Departed(_)) if action.insists() => return None,
            (_, MigrationState::Incoming(_) | MigrationState::Departed(_)) => {
                refused("the guest is migrating between this node and another")
            }
        })
    }

    /// The driver call for the running migration step.
    pub(crate) fn migration_op(&self, guest: GuestId) -> Option<Op> {
        let running = self.actions.get(&guest)?;
        let Some(Action::Migrate(step)) = running.action() else { return None };
        Some(match step {
            MigrationStep::Send(outgoing) if running.undoing.is_some() => Op::RollBack(guest, outgoing.power),
            MigrationStep::Send(outgoing) => Op::Send(self.spec(guest)?, outgoing.clone()),
            MigrationStep::Activate { power, .. } => Op::Activate(self.spec(guest)?, *power),
            MigrationStep::RollBack { power, .. } => Op::RollBack(guest, *power),
            MigrationStep::Confirm => Op::Confirm(guest),
            MigrationStep::Clear { .. } => return None,
        })
    }

    pub(crate) fn reconfigure_op(&self, guest: GuestId) -> Option<Op> {
        let Some(Action::Reconfigure(reconfigure)) = self.actions.get(&guest)?.action() else { return None };
        Some(Op::Reconfigure(self.spec(guest)?, reconfigure.disk.clone()))
    }
}
