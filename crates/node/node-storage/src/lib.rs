//! The data on a node's disk and behind it: volumes, cached images and free space.
//!
//! [`NodeStorage`] selects the [`Backend`] of a volume: a local qcow2 file, an RBD image, or another node's NBD export.
//! Data appears atomically, is never created twice, and a stale writer is fenced before a new one starts.
//!
//! - volumes: `backend`, `content` (steps that backends share), `encryption`, `ceph`, [`exports`] to other nodes
//! - images: [`images`], `convert`, `evict`
//! - the disk: [`layout`], [`space`], [`qemu_img`]
//!
//! Out of scope: guests and their records.

mod backend;
mod ceph;
mod content;
mod convert;
mod encryption;
mod evict;
pub mod exports;
pub mod images;
mod keepalive;
pub mod layout;
pub mod qemu_img;
mod remote_volume;
pub mod space;
mod storage;

pub use backend::{Backend, Writer};
pub use ceph::Ceph;
pub use encryption::Keys;
pub use storage::{ImagesInUse, NodeStorage};
