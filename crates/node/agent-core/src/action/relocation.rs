//! The actions that migrate an attached volume. Their subject is its guest.
//!
//! The guest's logged specification names the old location until the migration has ended. The driver refuses only while
//! the old location has every write, so a refusal is undone, and any other failure is retried indefinitely.

use std::sync::Arc;

use driver::{DriverError, GuestSpec, Op, Volume, VolumeId, VolumeLocation};
use node_spec::message::{self, bytes};
use proto::agent::state::v1::{self as stored, action_begun::Action as Log};
use proto::agent::v1::{self as wire, PerformRequest, perform_request::Action as Wire};

use super::rules::Stage::Apply;
use super::rules::{Context, Decision, Plan, PortChecks, Rules};
use super::volume::location;

const NOT_ATTACHED: &str = "the volume is not attached to the guest";

/// An action of the migration of an attached volume.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RelocationAction {
    /// Copy the volume of the attachment with this epoch to this location, and switch the guest to it.
    Relocate(VolumeLocation, u64),
    /// Delete the copy in this location, unless the guest uses it.
    EraseCopy(VolumeLocation),
}

impl Rules for RelocationAction {
    fn plan(&self) -> Plan {
        match self {
            Self::Relocate(..) => Plan { resumes: true, persists: true, ..Plan::new(&[Apply], &[Apply]) },
            Self::EraseCopy(_) => Plan { insists: true, ..Plan::new(&[Apply], &[]) },
        }
    }

    fn claimed_volumes(&self) -> Vec<VolumeId> {
        vec![self.location().volume]
    }

    fn decide(&self, context: &Context<'_>, _ports: PortChecks<'_>) -> Decision {
        let location = self.location();
        match (self, context.volume(location.volume).filter(|volume| !volume.fresh)) {
            (Self::Relocate(_, epoch), Some(volume)) if volume.attachment_epoch > *epoch => {
                Decision::refused("the volume has since been attached again")
            }
            (_, Some(volume)) if volume.is_stored_in(location.pool.as_deref()) => Decision::Done,
            (_, Some(_)) => Decision::Proceed,
            (Self::Relocate(..), None) => Decision::refused(NOT_ATTACHED),
            // It is unknown which copy is in use.
            (Self::EraseCopy(_), None) => Decision::Done,
        }
    }

    fn begin(&self, _spec: &mut Arc<GuestSpec>) {}

    fn call(&self, context: &Context<'_>, undoing: bool) -> Result<Option<Op>, DriverError> {
        let (guest, location) = (context.guest()?, self.location());
        let current = context.volume(location.volume).ok_or_else(|| DriverError::Refused(NOT_ATTACHED.into()))?;
        let current = Arc::new(current.clone());
        Ok(Some(match self {
            Self::Relocate(_, epoch) if !undoing => {
                let to = Arc::new(relocated(&current, location, *epoch));
                Op::Relocate(guest, current, to)
            }
            Self::Relocate(..) | Self::EraseCopy(_) => Op::EraseCopy(guest, current, location.clone()),
        }))
    }

    fn end(&self, spec: &mut Arc<GuestSpec>, done: bool) {
        if let Self::Relocate(location, epoch) = self
            && done
            && let Some(volume) = Arc::make_mut(spec).volumes.iter_mut().find(|it| it.id == location.volume)
        {
            *volume = relocated(volume, location, *epoch);
        }
    }

    fn to_log(&self, _record: &mut stored::ActionBegun) -> Log {
        let location = self.location();
        let (volume, pool) = (bytes(location.volume.as_uuid()), location.pool.clone().unwrap_or_default());
        match self {
            Self::Relocate(_, epoch) => {
                Log::RelocateVolume(wire::RelocateVolume { volume, pool, attachment_epoch: *epoch })
            }
            Self::EraseCopy(_) => Log::EraseVolumeCopy(wire::EraseVolumeCopy { volume, pool }),
        }
    }
}

impl RelocationAction {
    fn location(&self) -> &VolumeLocation {
        let (Self::Relocate(location, _) | Self::EraseCopy(location)) = self;
        location
    }

    pub(super) fn from_wire(request: &mut PerformRequest) -> message::Result<Option<Self>> {
        Ok(Some(match request.action.take() {
            Some(Wire::RelocateVolume(it)) => Self::Relocate(location(&it.volume, &it.pool)?, it.attachment_epoch),
            Some(Wire::EraseVolumeCopy(it)) => Self::EraseCopy(location(&it.volume, &it.pool)?),
            other => {
                request.action = other;
                return Ok(None);
            }
        }))
    }

    pub(super) fn from_log(record: &mut stored::ActionBegun) -> message::Result<Option<Self>> {
        Ok(Some(match record.action.take() {
            Some(Log::RelocateVolume(it)) => Self::Relocate(location(&it.volume, &it.pool)?, it.attachment_epoch),
            Some(Log::EraseVolumeCopy(it)) => Self::EraseCopy(location(&it.volume, &it.pool)?),
            other => {
                record.action = other;
                return Ok(None);
            }
        }))
    }
}

fn relocated(volume: &Volume, to: &VolumeLocation, attachment_epoch: u64) -> Volume {
    Volume { pool: to.pool.clone(), exporter: None, attachment_epoch, ..volume.clone() }
}
