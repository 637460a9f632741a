//! The actions that commands request, by subject.
//!
//! Each subject's module has its enum, its [`Rules`], and its conversions from the wire and to and from the log. A
//! decoder takes only its own subject's actions out of a message.

mod backup;
mod balancer;
mod fields;
mod guest;
mod migration;
mod port;
mod relocation;
pub(crate) mod rules;
mod volume;

use driver::{GuestId, GuestSpec, MigrationStep};
use node_spec::message::Result;
use proto::agent::state::v1 as stored;
use proto::agent::v1::PerformRequest;

pub use backup::BackupAction;
pub use balancer::BalancerAction;
pub use guest::{Disposal, GuestAction, RestoreOptions};
pub use port::PortAction;
pub use relocation::RelocationAction;
use rules::Rules;
pub use volume::VolumeAction;

use crate::ids::{Subject, SubjectId};

/// The action of a command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// On a guest as a whole.
    Guest(GuestAction),
    /// On a volume, or on its attachment to a guest.
    Volume(VolumeAction),
    /// Of a streamed backup.
    Backup(BackupAction),
    /// Of the migration of an attached volume.
    Relocation(RelocationAction),
    /// On a NIC of a guest.
    Port(PortAction),
    /// A step of a guest's migration.
    Migration(MigrationStep),
    /// On a load balancer.
    Balancer(BalancerAction),
}

impl Action {
    pub(crate) fn rules(&self) -> &dyn Rules {
        match self {
            Action::Guest(action) => action,
            Action::Volume(action) => action,
            Action::Backup(action) => action,
            Action::Relocation(action) => action,
            Action::Port(action) => action,
            Action::Migration(step) => step,
            Action::Balancer(action) => action,
        }
    }

    /// The subject of a command with this action. Messages have one id field for all types of subject.
    pub(crate) fn subject(&self, id: SubjectId) -> Subject {
        if matches!(self, Action::Balancer(_)) {
            return Subject::Balancer(id.as_balancer());
        }
        let unattached = if let Action::Volume(action) = self { action.standalone_volume() } else { None };
        let unattached =
            if let Action::Backup(action) = self { Some(action.standalone_volume(id)) } else { unattached };
        let volume = unattached.map(Subject::Volume).filter(|volume| volume.id() == id);
        volume.unwrap_or(Subject::Guest(GuestId::from_uuid(*id.as_uuid())))
    }

    /// The guest that it builds.
    pub fn builds(&self) -> Option<&std::sync::Arc<GuestSpec>> {
        if let Action::Guest(action) = self { action.builds() } else { None }
    }

    /// Whether its operation continues after the subject is gone. If such an action yielded to a removal, a retry is
    /// answered after that removal.
    pub(crate) fn outlives_guest(&self) -> bool {
        matches!(self, Action::Volume(_) | Action::Backup(_) | Action::Port(_) | Action::Balancer(_))
            && !self.rules().plan().removes
    }

    /// The action to execute on the guest `spec`: clearing a copy means destroying the guest, if it is that copy.
    pub(crate) fn resolved(self, spec: Option<&GuestSpec>) -> Action {
        if let Action::Migration(MigrationStep::Clear { below, only_incoming, networks, volumes, retain_as }) = &self
            && let Some(spec) = spec
            && spec.placement_epoch < *below
            && (!only_incoming || spec.incoming_migration().is_some())
        {
            return Action::Guest(GuestAction::Destroy {
                networks: networks.clone(),
                volumes: volumes.clone(),
                disks: retain_as.map_or(Disposal::Erase, Disposal::RetainAs),
            });
        }
        self
    }

    /// Takes the action out of a request. `None`: it is unknown to this release.
    pub(crate) fn from_wire(request: &mut PerformRequest) -> Result<Option<Action>> {
        let guest = GuestAction::from_wire(request)?.map(Action::Guest);
        let volume = VolumeAction::from_wire(request)?.map(Action::Volume);
        let volume = volume.or(BackupAction::from_wire(request)?.map(Action::Backup));
        let volume = volume.or(RelocationAction::from_wire(request)?.map(Action::Relocation));
        let port = PortAction::from_wire(request)?.map(Action::Port);
        let balancer = BalancerAction::from_wire(request)?.map(Action::Balancer);
        Ok(guest.or(volume).or(port).or(balancer).or(migration::from_wire(request)?.map(Action::Migration)))
    }

    /// Takes the action out of a log record. `None`: it is unknown to this release.
    pub(crate) fn from_log(record: &mut stored::ActionBegun) -> Result<Option<Action>> {
        let guest = GuestAction::from_log(record)?.map(Action::Guest);
        let volume = VolumeAction::from_log(record)?.map(Action::Volume);
        let volume = volume.or(BackupAction::from_log(record)?.map(Action::Backup));
        let volume = volume.or(RelocationAction::from_log(record)?.map(Action::Relocation));
        let port = PortAction::from_log(record)?.map(Action::Port);
        let balancer = BalancerAction::from_log(record)?.map(Action::Balancer);
        Ok(guest.or(volume).or(port).or(balancer).or(migration::from_log(record)?.map(Action::Migration)))
    }
}
