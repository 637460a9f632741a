//! Volumes: disks that outlive the servers that have them.
//!
//! - [`volume`]: the disk, or a snapshot or a backup of one, which are kept alike. Making one is a record and a claim on quota: it has
//!   no data until a server has it for the first time. Then that server's node makes its data, and keeps it.
//! - [`attachment`]: the one server that may write to it. There is one record for a volume or none, so a volume never has two
//!   writers; `attaching` and `detaching` are not stored, they are what a running operation looks like.
//! - [`Transfer`]: an offer of a volume to another project.
//! - [`kind`]: types of volumes, and [`qos`]: limits that they have. `arrange` changes both.
//! - [`Volumes`]: what needs no node. `create` makes one, `change` changes what people say of it. [`list`]: volumes in the order of
//!   lists.
//!
//! Deliberately absent: what brings a volume to a server (`servers`), how its data is kept (drivers), and HTTP.

mod access;
mod arrange;
pub mod attachment;
mod change;
mod create;
mod encryption;
mod error;
mod fields;
pub mod kind;
pub mod list;
pub mod qos;
mod service;
#[cfg(test)]
mod tests;
mod transfer;
pub mod volume;
pub mod zone;

pub use access::{visible, visible_in};
pub use arrange::find_qos;
pub use attachment::{Attachment, AttachmentId, Borrowed, Phase};
pub use change::{Change, METADATA_MAX};
pub use create::{NewVolume, Storage, check_size, enter, make, storage};
pub use encryption::{CIPHER, KindEncryption, Sealed};
pub use error::VolumeError;
pub use kind::{Kind, KindId};
pub use node_spec::VolumeId;
pub use qos::{Qos, QosId};
pub use service::{Volumes, elsewhere, missing, recharge};
pub use transfer::Transfer;
pub use volume::{CopyOf, FailedMigration, GIB_MAX, Origin, Shelf, Volume};

use store::{Index, Joined, Record};

/// The indexes that a view needs for this crate.
pub fn indexes() -> Vec<Index> {
    vec![
        Index::new(list::BY_AGE, Volume::TABLE, list::terms),
        Index::joined(
            images::needed::NEEDED,
            Volume::TABLE,
            Joined {
                table: Attachment::TABLE,
                key: |volume| Some(Attachment::key_of(&Volume::decode(volume).ok()?.id)),
                terms: volume::needed_image,
            },
        ),
        Index::new(volume::BY_KIND, Volume::TABLE, volume::kinds),
        Index::new(volume::BY_HOST, Volume::TABLE, volume::hosts),
        Index::new(volume::BY_ORIGINAL, Volume::TABLE, volume::originals),
        Index::new(attachment::BY_SERVER, Attachment::TABLE, attachment::servers),
    ]
}

store::tables! {
    /// All tables of this crate.
    pub TABLES: volume::Volume, attachment::Attachment, kind::Kind, qos::Qos, transfer::Transfer
}
