//! Volumes: disks that outlive the servers they are attached to.
//!
//! - [`volume`]: a volume, snapshot or backup, which share one record type. Creating one only writes a record and
//!   charges quota: it has no data until it is first attached. That server's node then creates and stores the data.
//! - [`attachment`]: the one server that may write to it. A volume has at most one such record, so it never has two
//!   writers; `attaching` and `detaching` are not stored, but derived from the running operation.
//! - [`Transfer`]: a pending transfer of a volume to another project.
//! - [`volume_type`]: volume types, and [`qos`]: their I/O limits. `admin` changes both.
//! - [`Volumes`]: requests that need no node. `create` creates a volume, `change` edits its attributes. [`list`]:
//!   sorted listings.
//!
//! Out of scope: attaching a volume to a server (`servers`), storing its data (drivers), and HTTP.

mod access;
mod admin;
pub mod attachment;
mod change;
mod create;
mod encryption;
mod error;
mod fields;
pub mod list;
pub mod qos;
mod service;
#[cfg(test)]
mod tests;
mod transfer;
pub mod volume;
pub mod volume_type;
pub mod zone;

pub use access::{visible, visible_in};
pub use admin::find_qos;
pub use attachment::{Attachment, AttachmentId, Phase, VolumeExport};
pub use change::{Change, METADATA_MAX};
pub use create::{NewVolume, Storage, check_size, insert, new_volume, storage};
pub use encryption::{CIPHER, VolumeEncryption, VolumeTypeEncryption};
pub use error::VolumeError;
pub use node_spec::VolumeId;
pub use qos::{Qos, QosId};
pub use service::{Volumes, backend_mismatch, missing, recharge};
pub use transfer::Transfer;
pub use volume::{CopyOf, FailedMigration, GIB_MAX, Origin, ResourceKind, Volume};
pub use volume_type::{VolumeType, VolumeTypeId};

use store::{Index, IndexJoin, Record};

/// The indexes that a view needs for this crate.
pub fn indexes() -> Vec<Index> {
    vec![
        Index::new(list::BY_AGE, Volume::TABLE, list::terms),
        Index::joined(
            images::needed::NEEDED,
            Volume::TABLE,
            IndexJoin {
                table: Attachment::TABLE,
                key: |volume| Some(Attachment::key_of(&Volume::decode(volume).ok()?.id)),
                terms: volume::needed_image,
            },
        ),
        Index::new(volume::BY_VOLUME_TYPE, Volume::TABLE, volume::volume_types),
        Index::new(volume::BY_HOST, Volume::TABLE, volume::hosts),
        Index::new(volume::BY_ORIGINAL, Volume::TABLE, volume::originals),
        Index::new(attachment::BY_SERVER, Attachment::TABLE, attachment::servers),
    ]
}

store::tables! {
    /// All tables of this crate.
    pub TABLES: volume::Volume, attachment::Attachment, volume_type::VolumeType, qos::Qos, transfer::Transfer
}
