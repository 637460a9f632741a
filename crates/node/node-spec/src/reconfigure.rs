//! Reconfiguration of a guest on its node: resize, rebuild or rescue.

use std::sync::Arc;
use std::time::Duration;

use proto::agent::v1 as message;

use crate::guest::GuestSpec;
use crate::ids::GuestId;
use crate::message::{DecodeError, Result, decode_error, decode_guest, encode_guest};
use crate::volume::Volume;

/// Stop a guest, change its specification, and optionally start it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reconfigure {
    /// The new specification. The guest keeps its volumes, unless the specification names later attachments.
    pub spec: Arc<GuestSpec>,
    /// The change to its disk.
    pub disk: DiskChange,
    /// Whether to start it afterwards.
    pub starts: bool,
    /// Timeout for a graceful shutdown; `None`: stop it immediately.
    pub grace: Option<Duration>,
    /// The local disks that it recreates are retained as those of this other guest; `None`: they are erased.
    pub retain_as: Option<GuestId>,
}

/// The change to a guest's own disks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DiskChange {
    /// No change.
    Unchanged,
    /// Recreate it from the image or, if it is this volume, from the volume's source.
    Rebuild(Option<Box<Volume>>),
    /// Grow it to the new size. If it grows, the previous disk is retained, because disks cannot shrink.
    Grow,
    /// Replace it with the retained pre-resize disk.
    Revert,
    /// Recreate only the ephemeral and swap disks.
    RecreateLocal,
}

impl From<&Reconfigure> for message::Reconfigure {
    fn from(reconfigure: &Reconfigure) -> message::Reconfigure {
        let (disk, root) = match &reconfigure.disk {
            DiskChange::Unchanged => (message::DiskChange::Unspecified, None),
            DiskChange::Rebuild(root) => (message::DiskChange::Rebuild, root.as_deref().map(Into::into)),
            DiskChange::Grow => (message::DiskChange::Grow, None),
            DiskChange::Revert => (message::DiskChange::Revert, None),
            DiskChange::RecreateLocal => (message::DiskChange::RecreateLocal, None),
        };
        let grace_ms = reconfigure.grace.map_or(0, |grace| u32::try_from(grace.as_millis()).unwrap_or(u32::MAX));
        message::Reconfigure {
            spec: Some((&*reconfigure.spec).into()),
            disk: disk.into(),
            root,
            starts: reconfigure.starts,
            grace_ms,
            retain_as: encode_guest(reconfigure.retain_as),
        }
    }
}

impl TryFrom<message::Reconfigure> for Reconfigure {
    type Error = DecodeError;
    fn try_from(reconfigure: message::Reconfigure) -> Result<Reconfigure> {
        let disk = match message::DiskChange::try_from(reconfigure.disk) {
            Ok(message::DiskChange::Unspecified) => DiskChange::Unchanged,
            Ok(message::DiskChange::Rebuild) => {
                DiskChange::Rebuild(reconfigure.root.map(TryInto::try_into).transpose()?.map(Box::new))
            }
            Ok(message::DiskChange::Grow) => DiskChange::Grow,
            Ok(message::DiskChange::Revert) => DiskChange::Revert,
            Ok(message::DiskChange::RecreateLocal) => DiskChange::RecreateLocal,
            Err(_) => return Err(decode_error("a disk change unknown to this release")),
        };
        let spec = reconfigure.spec.ok_or_else(|| decode_error("a guest without a specification"))?.try_into()?;
        let grace = (reconfigure.grace_ms > 0).then(|| Duration::from_millis(reconfigure.grace_ms.into()));
        let retain_as = decode_guest(&reconfigure.retain_as)?;
        Ok(Reconfigure { spec: Arc::new(spec), disk, starts: reconfigure.starts, grace, retain_as })
    }
}
