//! Actions on volumes and their attachments.
//!
//! A volume is in a guest's logged specification from the start of the attach action until the end of the detach
//! action. In between, the guest may or may not write to it; another guest never may. A volume stays `fresh` until its
//! first action has succeeded: if that is undone, or yields to a removal, the data created for it is deleted.
//!
//! A volume in a pool can be taken from a guest while its node is unreachable. The log then wrongly lists it as
//! attached; the attachment epoch stored in the pool is authoritative. So such volumes are not refused here because of
//! another guest, and a later attachment replaces an earlier one. The same holds for a volume that another node
//! exports.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use driver::adoption::Adoption;
use driver::{
    DriverError, GuestSpec, ImageFormat, ImageId, Op, Volume, VolumeExport, VolumeId, VolumeLocation, failure,
};
use node_spec::message::{self, bytes, id};
use proto::agent::state::v1::{self as stored, Unit, action_begun::Action as Log};
use proto::agent::v1::{self as wire, PerformRequest, perform_request::Action as Wire};

use super::fields::{grace, millis, required};
use super::rules::Stage::{Apply, Erase};
use super::rules::{Context, Decision, NO_SUCH_GUEST, Plan, PortChecks, Rules};
use crate::ids::Subject;
use crate::status::PowerState;

/// An action on a volume. The command's subject is the guest that the volume is attached to, or else the volume.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum VolumeAction {
    /// Attach it, whether the guest runs or not.
    Attach(Arc<Volume>),
    /// Detach it.
    Detach {
        /// The volume.
        volume: VolumeId,
        /// How long to wait for the guest OS to release it before refusing; `None`: force detach.
        grace: Option<Duration>,
        /// Whether to delete the volume's data too. Implies a force detach.
        erase: bool,
        /// The epoch of the attachment to end; a later attachment is unaffected. 0: any.
        attachment_epoch: u64,
    },
    /// Extend it.
    Grow {
        /// The volume.
        volume: VolumeLocation,
        /// Its new size.
        gib: u64,
    },
    /// Delete an unattached volume with its data.
    Erase(VolumeLocation),
    /// Create a volume as a copy of it. A volume migrates as a copy of itself in another location.
    Copy {
        /// The source volume.
        from: VolumeLocation,
        /// The volume to create. If it is not fresh, the copy replaces its data.
        to: Arc<Volume>,
    },
    /// Upload it as the content of an image.
    Upload {
        /// The volume.
        volume: VolumeLocation,
        /// The image.
        image: ImageId,
        /// The format of the image file.
        format: ImageFormat,
        /// The volume's source, if it has no data yet.
        unallocated: Option<Arc<Volume>>,
    },
    /// Start or end its export to a guest on another node.
    Export(VolumeId, VolumeExport),
    /// Adopt its RBD image from OpenStack, or hand that back.
    Adopt(Arc<Adoption>),
}

impl Rules for VolumeAction {
    fn plan(&self) -> Plan {
        // A guest that failed to release a volume still has it, and a grown volume is not shrunk.
        let once = Plan::new(&[Apply], &[]);
        match self {
            // A refused adoption has changed nothing, and any other must be completed.
            Self::Attach(volume) if volume.own_disk.is_some() => Plan { resumes: true, persists: true, ..once },
            Self::Attach(_) => Plan { undo: &[Apply, Erase], ..once },
            Self::Detach { grace, erase, .. } => {
                Plan { stages: &[Apply, Erase], insists: *erase || grace.is_none(), ..once }
            }
            Self::Grow { .. } | Self::Adopt(_) => once,
            Self::Erase(_) => Plan::removal(&[Erase]),
            Self::Copy { .. } => Plan { undo: &[Erase], reads_volume: true, ..once },
            Self::Upload { .. } => Plan { reads_volume: true, ..once },
            Self::Export(_, export) => Plan { insists: export.key.is_none(), ..once },
        }
    }

    fn claimed_volumes(&self) -> Vec<VolumeId> {
        match self {
            Self::Attach(volume) => vec![volume.id],
            Self::Detach { volume, erase, .. } => erase.then_some(*volume).into_iter().collect(),
            Self::Grow { volume, .. } | Self::Upload { volume, .. } | Self::Erase(volume) => vec![volume.volume],
            Self::Copy { from, to } => vec![from.volume, to.id],
            Self::Adopt(adoption) => vec![adoption.volume],
            Self::Export(volume, export) => export.key.iter().map(|_| *volume).collect(),
        }
    }

    fn decide(&self, context: &Context<'_>, _ports: PortChecks<'_>) -> Decision {
        let done_if = |done| if done { Decision::Done } else { Decision::Proceed };
        match self {
            Self::Attach(_) if context.spec.is_none() => Decision::refused(NO_SUCH_GUEST),
            // A cell that was restored from a backup does not know of a later adoption.
            Self::Attach(new)
                if new.own_disk.is_some()
                    && let Some(other) =
                        context.volumes().iter().find(|it| it.own_disk == new.own_disk && it.id != new.id) =>
            {
                Decision::refused(match &other.pool {
                    None => node_spec::failure!(DiskIsVolume(other.id), "the disk is the volume {} already", other.id),
                    Some(pool) => format!("the disk has moved to the pool {pool}, as the volume {}", other.id).into(),
                })
            }
            // A volume that is still fresh came with an action that yielded to a removal, and may not exist.
            Self::Attach(new) => done_if(context.volume(new.id).is_some_and(|old| !old.fresh && !new.supersedes(old))),
            Self::Detach { volume, erase, attachment_epoch: epoch, .. } => {
                let is_other = *epoch > 0 && context.volume(*volume).is_some_and(|it| it.attachment_epoch != *epoch);
                done_if(is_other || (!erase && !may_have(context, *volume)))
            }
            Self::Grow { volume, gib } => match context.volume(volume.volume).map(|volume| volume.gib) {
                Some(size) if size > *gib => {
                    Decision::Refused(format!("the volume has {size} GiB, and cannot shrink").into())
                }
                size => done_if(size == Some(*gib)),
            },
            Self::Copy { from, to } if find_reverted(context, from, to).is_some() => match context.power_state {
                PowerState::Stopped => Decision::Proceed,
                PowerState::Running | PowerState::Paused | PowerState::Absent => {
                    Decision::refused(failure!(VolumeInUse, "the volume {} is in use: its guest runs", to.id))
                }
            },
            Self::Copy { from: VolumeLocation { volume, .. }, .. }
            | Self::Upload { volume: VolumeLocation { volume, .. }, .. } => {
                if context.subject == Subject::Volume(*volume) || context.volume(*volume).is_some_and(|it| !it.fresh) {
                    return Decision::Proceed;
                }
                // It is attached to another guest, or is about to be; a retry names the right one.
                Decision::Later(format!("the volume {volume} is not attached to the guest").into())
            }
            Self::Erase(_) if context.spec.is_some() => {
                Decision::refused("the command targets a volume but names a guest")
            }
            Self::Erase(_) | Self::Export(..) | Self::Adopt(_) => Decision::Proceed,
        }
    }

    fn begin(&self, spec: &mut Arc<GuestSpec>) {
        let Self::Attach(new) = self else { return };
        match spec.volumes.iter().find(|old| old.id == new.id) {
            Some(old) if !new.supersedes(old) => {}
            Some(_) => change(spec, new.id, |old| old.clone_from(new)),
            None => Arc::make_mut(spec).volumes.push((**new).clone()),
        }
    }

    fn call(&self, context: &Context<'_>, undoing: bool) -> Result<Option<Op>, DriverError> {
        let holder = |volume| context.subject.guest().filter(|_| may_have(context, volume));
        Ok(Some(match self {
            Self::Attach(volume) if undoing => Op::Detach(context.guest()?, volume.id, None),
            Self::Attach(volume) => Op::Attach(context.spec()?, Arc::clone(volume)),
            Self::Detach { volume, grace, erase, .. } => {
                return Ok(holder(*volume).map(|guest| Op::Detach(guest, *volume, grace.filter(|_| !erase))));
            }
            Self::Grow { volume, gib } => Op::Grow(holder(volume.volume), volume.clone(), *gib),
            Self::Erase(_) => return Ok(None),
            Self::Copy { from, to } => {
                // With the guest's epoch, the new data belongs to the same attachment.
                let attachment_epoch =
                    find_reverted(context, from, to).map_or(to.attachment_epoch, |it| it.attachment_epoch);
                Op::Copy(holder(from.volume), from.clone(), Arc::new(Volume { attachment_epoch, ..(**to).clone() }))
            }
            Self::Upload { volume, image, format, unallocated } => match unallocated {
                Some(unallocated) => Op::UploadUnallocated(Arc::clone(unallocated), (*image, *format)),
                None => Op::Upload(holder(volume.volume), volume.clone(), (*image, *format)),
            },
            Self::Export(volume, export) => Op::Export(*volume, export.clone()),
            Self::Adopt(adoption) => Op::Adopt(Arc::clone(adoption)),
        }))
    }

    fn erased_volumes(&self, context: &Context<'_>) -> Vec<VolumeLocation> {
        Vec::from_iter(match self {
            // Only when it is undone. Data that existed before is retained.
            Self::Attach(new) | Self::Copy { to: new, .. } => new.fresh.then(|| new.location()),
            Self::Detach { volume, erase, .. } => erase.then(|| context.location(*volume)),
            Self::Erase(volume) => Some(volume.clone()),
            Self::Grow { .. } | Self::Upload { .. } | Self::Export(..) | Self::Adopt(_) => None,
        })
    }

    fn reached(&self, _logged: PowerState) -> Option<PowerState> {
        self.plan().removes.then_some(PowerState::Absent)
    }

    fn end(&self, spec: &mut Arc<GuestSpec>, done: bool) {
        match self {
            Self::Attach(new) if done => change(spec, new.id, |volume| volume.fresh = false),
            Self::Attach(new) => Arc::make_mut(spec).volumes.retain(|volume| volume.id != new.id),
            Self::Detach { volume: old, .. } if done => Arc::make_mut(spec).volumes.retain(|volume| volume.id != *old),
            Self::Grow { volume, gib } if done => change(spec, volume.volume, |volume| volume.gib = *gib),
            Self::Detach { .. }
            | Self::Grow { .. }
            | Self::Erase(_)
            | Self::Copy { .. }
            | Self::Upload { .. }
            | Self::Export(..)
            | Self::Adopt(_) => {}
        }
    }

    fn to_log(&self, record: &mut stored::ActionBegun) -> Log {
        if let Self::Grow { volume, .. } | Self::Erase(volume) | Self::Upload { volume, .. } = self {
            record.pool = volume.pool.clone().unwrap_or_default();
        }
        match self {
            Self::Attach(volume) => Log::Attach((&**volume).into()),
            Self::Detach { volume, grace, erase, attachment_epoch } => Log::Detach(stored::Detach {
                volume: bytes(volume.as_uuid()),
                grace_ms: millis(*grace),
                erase: *erase,
                attachment_epoch: *attachment_epoch,
            }),
            Self::Grow { volume, gib } => Log::Grow(stored::Grow { volume: bytes(volume.volume.as_uuid()), gib: *gib }),
            Self::Erase(_) => Log::Erase(Unit {}),
            Self::Copy { from, to } => Log::Copy(stored::Copy {
                from: bytes(from.volume.as_uuid()),
                volume: Some((&**to).into()),
                from_pool: from.source_pool_for(to),
            }),
            Self::Upload { volume, image, format, unallocated } => Log::Upload(stored::Upload {
                volume: bytes(volume.volume.as_uuid()),
                image: bytes(image.as_uuid()),
                format: wire::ImageFormat::from(*format).into(),
                unallocated: unallocated.as_deref().map(Into::into),
            }),
            Self::Export(_, export) => Log::Export(export.into()),
            Self::Adopt(adoption) => Log::AdoptVolume((&**adoption).into()),
        }
    }
}

impl VolumeAction {
    /// Its volume, if the action is possible without a guest.
    pub(super) fn standalone_volume(&self) -> Option<VolumeId> {
        match self {
            Self::Attach(_) | Self::Detach { .. } => None,
            Self::Grow { volume, .. } | Self::Erase(volume) | Self::Upload { volume, .. } => Some(volume.volume),
            Self::Copy { from, .. } => Some(from.volume),
            Self::Export(volume, _) => Some(*volume),
            Self::Adopt(adoption) => Some(adoption.volume),
        }
    }

    pub(super) fn from_wire(request: &mut PerformRequest) -> message::Result<Option<Self>> {
        Ok(Some(match request.action.take() {
            Some(Wire::Attach(attach)) => Self::Attach(Arc::new(required(attach.volume, "a volume")?)),
            Some(Wire::Detach(wire::Detach { volume, grace_ms, erase, attachment_epoch })) => {
                Self::Detach { volume: volume_id(&volume)?, grace: grace(grace_ms), erase, attachment_epoch }
            }
            Some(Wire::Grow(grow)) => Self::Grow { volume: location(&grow.volume, &grow.pool)?, gib: grow.gib },
            Some(Wire::Erase(erase)) => Self::Erase(location(&request.guest, &erase.pool)?),
            Some(Wire::Copy(copy)) => Self::copy(&copy.from, copy.from_pool, copy.volume)?,
            Some(Wire::Upload(it)) => {
                Self::upload(location(&it.volume, &it.pool)?, &it.image, it.format(), it.unallocated)?
            }
            Some(Wire::Export(export)) => Self::Export(volume_id(&request.guest)?, export.into()),
            Some(Wire::AdoptVolume(it)) => Self::Adopt(Arc::new(Adoption::decode(volume_id(&request.guest)?, it)?)),
            other => {
                request.action = other;
                return Ok(None);
            }
        }))
    }

    pub(super) fn from_log(record: &mut stored::ActionBegun) -> message::Result<Option<Self>> {
        let pool = &record.pool;
        Ok(Some(match record.action.take() {
            Some(Log::Attach(volume)) => Self::Attach(Arc::new(volume.try_into()?)),
            Some(Log::Detach(stored::Detach { volume, grace_ms, erase, attachment_epoch })) => {
                Self::Detach { volume: volume_id(&volume)?, grace: grace(grace_ms), erase, attachment_epoch }
            }
            Some(Log::Grow(grow)) => Self::Grow { volume: location(&grow.volume, pool)?, gib: grow.gib },
            Some(Log::Erase(_)) => Self::Erase(location(&record.guest, pool)?),
            Some(Log::Copy(copy)) => Self::copy(&copy.from, copy.from_pool, copy.volume)?,
            Some(Log::Upload(it)) => Self::upload(location(&it.volume, pool)?, &it.image, it.format(), it.unallocated)?,
            Some(Log::Export(export)) => Self::Export(volume_id(&record.guest)?, export.into()),
            Some(Log::AdoptVolume(it)) => Self::Adopt(Arc::new(Adoption::decode(volume_id(&record.guest)?, it)?)),
            other => {
                record.action = other;
                return Ok(None);
            }
        }))
    }

    fn copy(from: &Bytes, from_pool: Option<String>, to: Option<wire::Volume>) -> message::Result<Self> {
        let to: Volume = required(to, "a copy")?;
        Ok(Self::Copy { from: to.copied_from(volume_id(from)?, from_pool), to: Arc::new(to) })
    }

    fn upload(
        volume: VolumeLocation,
        image: &Bytes,
        format: wire::ImageFormat,
        unallocated: Option<wire::Volume>,
    ) -> message::Result<Self> {
        let unallocated = unallocated.map(TryInto::try_into).transpose()?.map(Arc::new);
        Ok(Self::Upload { volume, image: ImageId::from_uuid(id(image)?), format: format.try_into()?, unallocated })
    }
}

fn volume_id(volume: &Bytes) -> message::Result<VolumeId> {
    id(volume).map(VolumeId::from_uuid)
}

pub(super) fn location(volume: &Bytes, pool: &str) -> message::Result<VolumeLocation> {
    Ok(VolumeLocation { volume: volume_id(volume)?, pool: node_spec::volume::pool(pool.to_owned()) })
}

/// The guest's own volume, if a copy replaces its data.
fn find_reverted<'a>(context: &'a Context<'_>, from: &VolumeLocation, to: &Volume) -> Option<&'a Volume> {
    context.volume(to.id).filter(|_| !to.fresh && from.volume != to.id)
}

/// Whether the guest may have `volume` attached. A guest unknown to the log may have any volume.
fn may_have(context: &Context<'_>, volume: VolumeId) -> bool {
    context.spec.map_or(context.is_unknown_guest, |_| context.volume(volume).is_some())
}

fn change(spec: &mut Arc<GuestSpec>, id: VolumeId, change: impl Fn(&mut Volume)) {
    if spec.volumes.iter().any(|volume| volume.id == id) {
        Arc::make_mut(spec).volumes.iter_mut().filter(|volume| volume.id == id).for_each(change);
    }
}
