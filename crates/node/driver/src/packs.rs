//! The storage of streamed backups: opaque packs in the image service.

use std::ops::Range;

use async_trait::async_trait;
use bytes::Bytes;
use node_spec::{ImageId, PackHash};
use tokio::sync::mpsc;

use crate::DriverError;

/// A part of a pack that is being uploaded.
#[derive(Debug)]
pub enum PackPart {
    /// The next bytes, at most 1 MiB.
    Data(Bytes),
    /// The end, with the hash of all bytes. A pack without it is discarded.
    End(PackHash),
}

/// A stored pack.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Pack {
    /// Its SHA-256.
    pub hash: PackHash,
    /// Its size.
    pub bytes: u64,
}

/// The stored part of a backup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StoredPacks {
    /// The backup is complete.
    Complete,
    /// The packs with the numbers 0, 1, 2 and so on, up to the first missing one.
    Partial(Vec<Pack>),
}

/// The end of a backup whose packs are stored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Completion {
    /// The pack at which a restore starts.
    pub manifest: PackHash,
    /// The other packs that a restore reads.
    pub packs: Vec<PackHash>,
    /// The size of its disk as a qcow2 file.
    pub file_bytes: u64,
}

/// Reads packs.
#[async_trait]
pub trait PackReader: Send + Sync {
    /// Reads a range of a pack, up to its end. The caller verifies the data. `repair`: verify and repair its replicas
    /// first.
    async fn read(&self, pack: PackHash, range: Range<u64>, repair: bool) -> Result<Bytes, DriverError>;
}

/// Stores and reads packs. The agent implements it over its own authenticated connection.
#[async_trait]
pub trait PackStore: PackReader {
    /// Stores a pack of a pending backup durably. It replaces an earlier one with this number.
    async fn put(&self, image: ImageId, number: u32, parts: mpsc::Receiver<PackPart>) -> Result<(), DriverError>;

    /// The packs that a backup has stored.
    async fn list(&self, image: ImageId) -> Result<StoredPacks, DriverError>;

    /// Makes a backup restorable.
    async fn complete(&self, image: ImageId, completion: &Completion) -> Result<(), DriverError>;
}
