//! The errors of operations on packs.

use blobstore::Sha256;
use blobstore::blobs::BlobError;
use store::{DecideError, DecodeError, ReadError};

use crate::error::ImageError;
use crate::image::ImageId;

/// Why an operation on the packs of a backup failed.
#[derive(Debug, thiserror::Error)]
pub enum PackError {
    /// The backup was deleted, or another node writes it.
    #[error("the backup {image} expects no data from the node {node}")]
    NotWriter {
        /// The backup's image.
        image: ImageId,
        /// The caller.
        node: String,
    },
    /// No operation on the node needs the pack.
    #[error("no backup or restore on the node {node} needs the pack {hash}")]
    NotReader {
        /// The pack.
        hash: Sha256,
        /// The caller.
        node: String,
    },
    /// The request can never succeed.
    #[error("{0}")]
    Refused(String),
    /// A needed pack has no intact replica.
    #[error("the pack {0} is missing or damaged: create a full backup")]
    Lost(Sha256),
    /// No other image service has space for a replica.
    #[error("{0}")]
    ReplicasFull(String),
    /// The request may succeed if it is repeated.
    #[error("{0}")]
    Unavailable(String),
    /// A file cannot be written or read.
    #[error(transparent)]
    Blob(#[from] BlobError),
    /// A record cannot be written or read.
    #[error(transparent)]
    Record(#[from] ImageError),
}

impl From<DecideError> for PackError {
    fn from(error: DecideError) -> PackError {
        PackError::Record(error.into())
    }
}

impl From<DecodeError> for PackError {
    fn from(error: DecodeError) -> PackError {
        PackError::Record(error.into())
    }
}

impl From<ReadError> for PackError {
    fn from(error: ReadError) -> PackError {
        PackError::Record(error.into())
    }
}
