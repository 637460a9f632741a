//! A guest that becomes another on its node: larger, from another image, or started from one that rescues it.

use std::sync::Arc;
use std::time::Duration;

use proto::agent::v1 as message;

use crate::guest::GuestSpec;
use crate::message::{Result, Unreadable, unreadable};
use crate::volume::Volume;

/// A guest is stopped, made another, and perhaps started.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refit {
    /// What it is from now on. It keeps the volumes that it has, unless later attachments are named.
    pub spec: Arc<GuestSpec>,
    /// What becomes of its disk.
    pub disk: DiskChange,
    /// Whether it is started.
    pub starts: bool,
    /// How long its system may take to shut down; `None`: it is not asked.
    pub grace: Option<Duration>,
}

/// What becomes of the disk that a guest boots from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DiskChange {
    /// Nothing.
    Same,
    /// It begins anew from the image; or, if it is this volume, from what that names.
    Anew(Option<Box<Volume>>),
    /// It grows to its size. If it does, what it was before is kept: no disk can be made smaller.
    Grown,
    /// What was kept takes its place.
    Earlier,
}

impl From<&Refit> for message::Refit {
    fn from(refit: &Refit) -> message::Refit {
        let (disk, root) = match &refit.disk {
            DiskChange::Same => (message::DiskChange::Unspecified, None),
            DiskChange::Anew(root) => (message::DiskChange::Anew, root.as_deref().map(Into::into)),
            DiskChange::Grown => (message::DiskChange::Grown, None),
            DiskChange::Earlier => (message::DiskChange::Earlier, None),
        };
        let grace_ms = refit.grace.map_or(0, |grace| u32::try_from(grace.as_millis()).unwrap_or(u32::MAX));
        message::Refit { spec: Some((&*refit.spec).into()), disk: disk.into(), root, starts: refit.starts, grace_ms }
    }
}

impl TryFrom<message::Refit> for Refit {
    type Error = Unreadable;
    fn try_from(refit: message::Refit) -> Result<Refit> {
        let disk = match message::DiskChange::try_from(refit.disk) {
            Ok(message::DiskChange::Unspecified) => DiskChange::Same,
            Ok(message::DiskChange::Anew) => {
                DiskChange::Anew(refit.root.map(TryInto::try_into).transpose()?.map(Box::new))
            }
            Ok(message::DiskChange::Grown) => DiskChange::Grown,
            Ok(message::DiskChange::Earlier) => DiskChange::Earlier,
            Err(_) => return Err(unreadable("a change of a disk that this release does not know")),
        };
        let spec = refit.spec.ok_or_else(|| unreadable("a guest without a description"))?.try_into()?;
        let grace = (refit.grace_ms > 0).then(|| Duration::from_millis(refit.grace_ms.into()));
        Ok(Refit { spec: Arc::new(spec), disk, starts: refit.starts, grace })
    }
}
