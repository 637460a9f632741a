//! Content-addressed blob storage for images and backups.
//!
//! - [`blobs`]: one service's blobs, in its [`directory`]. [`s3`]: buckets.
//! - [`peers`]: the calls between services; [`relay`]: reads from other services, with failover.
//! - [`chunks`]: deduplication, as pure functions.
//!
//! Deliberately absent: the store. Which blobs are needed, and where, follows from image records, so replica placement
//! is part of `images`.

pub mod blobs;
pub mod chunks;
pub mod directory;
mod hash;
pub mod peers;
pub mod relay;
pub mod s3;

pub use hash::{BadHash, BlobRef, Sha256};
