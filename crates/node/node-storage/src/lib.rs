//! The data on a node's disk and behind it: volumes, cached images and free space.
//!
//! [`NodeStorage`] selects the [`Backend`] of a volume: a local qcow2 file, an RBD image, or another node's NBD export.
//! Data appears atomically, is never created twice, and a stale writer is fenced before a new one starts.
//!
//! - volumes: `backend`, `content` (steps that backends share), `encryption`, `ceph`, `exports` to other nodes
//! - images: `images`, `convert`, `evict`
//! - the disk: `layout`, `space`, `qemu_img`
//!
//! Out of scope: guests and their records.

mod backend;
mod ceph;
mod content;
mod convert;
mod encryption;
mod evict;
mod exports;
mod images;
mod keepalive;
mod layout;
mod qemu_img;
mod remote_volume;
mod space;
mod storage;

pub use backend::{Backend, Writer};
pub use ceph::Ceph;
pub use exports::{free_port, listen};
pub use images::{FREE_BYTES_MIN, space_needed};
pub use layout::Layout;
pub use qemu_img::{commit_file, is_overlay, overlay_bytes};
pub use space::check_exported;
pub use storage::{ImagesInUse, NodeStorage};
