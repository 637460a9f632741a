//! The files of NFS pools. Every function here may block on the server.
//!
//! ```text
//! mainstay-pool                the pool's name and the share's marker
//! images/<name>                a cached image
//! volumes/<id>/chain.json      the order of a volume's files, which are in layers/
//! volumes/<id>/epoch           its latest attachment epoch
//! volumes/<id>/lock, lease-*/  the lease for changes of its record
//! volumes/<id>/merging         locked by the node that merges its layers
//! volumes/<id>/merged-<n>      the result of that merge
//! volumes/<id>/disk.<n>.new    a full copy that is being written
//! ```

mod images;
mod maintenance;
mod share;
mod shares;
mod volume_dir;

pub(crate) use images::ImageCache;
pub(crate) use share::Share;
pub(crate) use shares::Shares;
pub(crate) use volume_dir::{StoredEpoch, VolumeDir};
