//! The disks that can be copied, and the errors of a copy.

use std::fmt;

use serde_json::Value;

use crate::cell::CellError;
use crate::handover::HandoverError;
use crate::source::{Call, Source, SourceError};

/// A disk in the source.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Disk {
    /// The root disk of a server that boots from an image.
    Root {
        /// The server's id.
        server: String,
    },
    /// A volume.
    Volume {
        /// Its id.
        id: String,
    },
    /// A snapshot of a volume.
    Snapshot {
        /// Its id.
        id: String,
    },
}

impl Disk {
    /// The id of its server, volume or snapshot.
    pub fn id(&self) -> &str {
        match self {
            Disk::Root { server: id } | Disk::Volume { id } | Disk::Snapshot { id } => id,
        }
    }

    pub(super) fn is_root(&self) -> bool {
        matches!(self, Disk::Root { .. })
    }

    pub(super) fn locate(&self) -> Call {
        match self {
            Disk::Root { server } => Call::compute("servers").segment(server),
            Disk::Volume { id } => Call::volume("volumes").segment(id),
            Disk::Snapshot { id } => Call::volume("snapshots").segment(id),
        }
    }

    /// The source's description of its server, volume or snapshot, unless that was deleted.
    pub(super) fn read(&self, source: &Source) -> Result<Option<Value>, SourceError> {
        Ok(source.find(self.locate())?.map(|body| body[self.noun()].clone()))
    }

    /// Its size. It is 0 if the disk was deleted, or if a flavor leaves the size to the image.
    pub(super) fn read_gib(&self, source: &Source) -> Result<i64, SourceError> {
        let body = self.read(source)?.unwrap_or_default();
        let size = if self.is_root() { &body["flavor"]["disk"] } else { &body["size"] };
        Ok(size.as_i64().unwrap_or_default())
    }

    fn noun(&self) -> &'static str {
        match self {
            Disk::Root { .. } => "server",
            Disk::Volume { .. } => "volume",
            Disk::Snapshot { .. } => "snapshot",
        }
    }
}

impl fmt::Display for Disk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{} {}", if self.is_root() { "the root disk of " } else { "" }, self.noun(), self.id())
    }
}

/// Why a copy is not complete.
#[derive(Debug, thiserror::Error)]
pub enum CopyError {
    /// A call of the source failed.
    #[error(transparent)]
    Source(#[from] SourceError),
    /// A server's state cannot be read.
    #[error(transparent)]
    Handover(#[from] HandoverError),
    /// A call of the cell failed.
    #[error(transparent)]
    Cell(#[from] CellError),
    /// One disk or image cannot be copied.
    #[error("cannot copy {resource}: {cause}")]
    Failed {
        /// Its kind and id.
        resource: String,
        /// The cause and the fix.
        cause: String,
    },
}

impl CopyError {
    pub(super) fn failed(resource: impl fmt::Display, cause: impl fmt::Display) -> CopyError {
        CopyError::Failed { resource: resource.to_string(), cause: cause.to_string() }
    }
}
