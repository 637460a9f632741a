//! The files of NFS pools. Every function here may block on the server.
//!
//! ```text
//! mainstay-pool                    the pool's name and the share's marker
//! volumes/<id>/disk.qcow2          the data of a volume, without a backing file
//! volumes/<id>/epoch               its latest attachment epoch
//! volumes/<id>/capture-<id>.qcow2  a capture
//! volumes/<id>/<name>.<n>.new      a file that is being written
//! ```

mod ranges;
mod share;
mod volume_dir;

pub(crate) use ranges::data_ranges;
pub(crate) use share::Share;
pub(crate) use volume_dir::{StoredEpoch, VolumeDir};
