//! The actions of a streamed backup.
//!
//! Only the capture involves the volume's guest. The others have the backup as their subject and claim no volume, so they
//! delay no other command, however long they take.

use std::sync::Arc;

use bytes::Bytes;
use driver::{BackupJob, CaptureId, DriverError, GuestSpec, ImageId, Op, VolumeId, VolumeLocation};
use node_spec::message::{self, bytes, id};
use proto::agent::state::v1::{self as stored, action_begun::Action as Log};
use proto::agent::v1::{self as wire, PerformRequest, perform_request::Action as Wire};

use super::rules::Stage::Apply;
use super::rules::{Context, Decision, Plan, PortChecks, Rules};
use super::volume::location;
use crate::ids::{Subject, SubjectId};

/// An action of a streamed backup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BackupAction {
    /// Take a capture. The subject is the guest that the volume is attached to, or else the volume.
    Capture(VolumeLocation, CaptureId),
    /// Stream a capture to the image service.
    Stream(Arc<BackupJob>),
    /// Delete the captures of a volume, except this one.
    Retain(VolumeLocation, Option<CaptureId>),
}

impl Rules for BackupAction {
    fn plan(&self) -> Plan {
        // A capture that is left behind is deleted by the next `Retain`.
        let once = Plan::new(&[Apply], &[]);
        match self {
            Self::Capture(..) => Plan { reads_volume: true, ..once },
            // The agent refuses a backup that makes no progress.
            Self::Stream(_) => Plan { resumes: true, persists: true, ..once },
            Self::Retain(..) => once,
        }
    }

    fn claimed_volumes(&self) -> Vec<VolumeId> {
        match self {
            Self::Capture(volume, _) => vec![volume.volume],
            Self::Stream(_) | Self::Retain(..) => Vec::new(),
        }
    }

    fn decide(&self, context: &Context<'_>, _ports: PortChecks<'_>) -> Decision {
        let Self::Capture(VolumeLocation { volume, .. }, _) = self else { return Decision::Proceed };
        if context.subject == Subject::Volume(*volume) || context.volume(*volume).is_some_and(|it| !it.fresh) {
            return Decision::Proceed;
        }
        // It is attached to another guest, or is about to be; a retry names the right one.
        Decision::Later(format!("the volume {volume} is not attached to the guest").into())
    }

    fn begin(&self, _spec: &mut Arc<GuestSpec>) {}

    fn call(&self, context: &Context<'_>, _undoing: bool) -> Result<Option<Op>, DriverError> {
        Ok(Some(match self {
            Self::Capture(volume, capture) => Op::Capture(context.subject.guest(), volume.clone(), *capture),
            Self::Stream(job) => Op::BackUp(Arc::clone(job)),
            Self::Retain(volume, capture) => Op::RetainCapture(volume.clone(), *capture),
        }))
    }

    fn to_log(&self, _record: &mut stored::ActionBegun) -> Log {
        let fields = |it: &VolumeLocation| (bytes(it.volume.as_uuid()), it.pool.clone().unwrap_or_default());
        match self {
            Self::Capture(volume, capture) => {
                let (volume, pool) = fields(volume);
                Log::CaptureVolume(wire::CaptureVolume { volume, pool, capture: bytes(capture.as_uuid()) })
            }
            Self::Stream(job) => Log::BackUpVolume((&**job).into()),
            Self::Retain(volume, capture) => {
                let (volume, pool) = fields(volume);
                let capture = capture.map(|capture| bytes(capture.as_uuid())).unwrap_or_default();
                Log::RetainCapture(wire::RetainCapture { volume, pool, capture })
            }
        }
    }
}

impl BackupAction {
    /// The volume or backup that is the subject of a command for `target`, unless that is a guest.
    pub(super) fn standalone_volume(&self, target: SubjectId) -> VolumeId {
        match self {
            Self::Capture(volume, _) => volume.volume,
            Self::Stream(_) | Self::Retain(..) => VolumeId::from_uuid(*target.as_uuid()),
        }
    }

    pub(super) fn from_wire(request: &mut PerformRequest) -> message::Result<Option<Self>> {
        Ok(Some(match request.action.take() {
            Some(Wire::CaptureVolume(capture)) => Self::capture(&capture)?,
            Some(Wire::BackUpVolume(job)) => Self::stream(&request.guest, job)?,
            Some(Wire::RetainCapture(retain)) => Self::retain(&retain)?,
            other => {
                request.action = other;
                return Ok(None);
            }
        }))
    }

    pub(super) fn from_log(record: &mut stored::ActionBegun) -> message::Result<Option<Self>> {
        Ok(Some(match record.action.take() {
            Some(Log::CaptureVolume(capture)) => Self::capture(&capture)?,
            Some(Log::BackUpVolume(job)) => Self::stream(&record.guest, job)?,
            Some(Log::RetainCapture(retain)) => Self::retain(&retain)?,
            other => {
                record.action = other;
                return Ok(None);
            }
        }))
    }

    fn capture(it: &wire::CaptureVolume) -> message::Result<Self> {
        Ok(Self::Capture(location(&it.volume, &it.pool)?, CaptureId::from_uuid(id(&it.capture)?)))
    }

    fn stream(backup: &Bytes, job: wire::BackUpVolume) -> message::Result<Self> {
        Ok(Self::Stream(Arc::new(BackupJob::decode(ImageId::from_uuid(id(backup)?), job)?)))
    }

    fn retain(it: &wire::RetainCapture) -> message::Result<Self> {
        let capture = (!it.capture.is_empty()).then(|| id(&it.capture)).transpose()?;
        Ok(Self::Retain(location(&it.volume, &it.pool)?, capture.map(CaptureId::from_uuid)))
    }
}
