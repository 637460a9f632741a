//! The direct hand-over of a migrating guest from its source to its destination, without a coordinator.

use driver::{GuestId, MigrationState, MigrationStep, Power};

use crate::action::Action;
use crate::command::Command;
use crate::core::Core;
use crate::effect::Effect;
use crate::ids::{Epoch, OperationId, Step, Subject};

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
            created: self.state.own_command_revision(),
            subject: Subject::Guest(guest),
            action: Action::Migration(MigrationStep::Activate {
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
}
