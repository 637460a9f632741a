//! The data on a node's disk and behind it: volumes, cached images and free space.
//!
//! [`NodeStorage`] selects the [`Backend`] of a volume: qcow2 layers on its disk or on NFS, an RBD image, or another
//! node's NBD export.
//! Data appears atomically, is never created twice, and a stale writer is fenced before a new one starts.
//!
//! - volumes: `backend`, `layers`, `content` (steps that backends share), `encryption`, `ceph`, `exports` to other nodes,
//!   `export_probe`
//! - backups: `capture`, `backups`, and `nbd_server` and `nbd_client`, through which they read and write
//! - verification of copies: `verify` on one node, `checksum` between two
//! - pools: `pools` (configuration and capacity), `nfs`, `blocking`
//! - images: `images`, `convert`, `evict`
//! - the disk: `layout`, `space`, `qemu_img` and its `confinement`
//!
//! Out of scope: guests and their records.

mod backend;
mod backups;
mod capture;
mod ceph;
mod checksum;
mod confinement;
mod content;
mod convert;
mod encryption;
mod evict;
mod export_probe;
mod exports;
mod images;
mod keepalive;
mod layers;
mod layout;
mod nbd_client;
mod nbd_server;
mod nfs;
mod pools;
mod pressure;
mod qemu_img;
mod relocation;
mod remote_volume;
mod reserve;
mod space;
mod storage;
mod verify;

pub use backend::{Backend, CopySource, CopyTarget, Writer, ensure_image_layer};
pub use capture::{OpenCapture, ToolDisk};
pub use ceph::adoption::Adopter;
pub use ceph::revocations::RevocationReader;
pub use ceph::{Ceph, MANAGED_HEADING};
pub use checksum::{IdleDisk, checksum};
pub use export_probe::{UnreachableExport, find_unreachable_export};
pub use exports::{EXPORT_PORTS, free_port, listen};
pub use images::{FREE_BYTES_MIN, space_needed};
pub use layers::{Chain, Clusters, Holders, Layers, NFS_IO, Qcow2, disk_bytes};
pub use layout::Layout;
pub use pools::{PoolConfig, PoolWrite, Pools};
pub use pressure::DiskPressure;
pub use qemu_img::{commit_file, is_overlay, overlay_bytes};
pub use relocation::{Relocation, remove_outdated_copy};
pub use storage::{ImagesInUse, NodeStorage};
pub use verify::sync_and_evict;
