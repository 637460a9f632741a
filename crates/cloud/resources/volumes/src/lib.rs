//! Volumes: disks that outlive the servers they are attached to.
//!
//! - Records. [`volume`]: the stored record of a [`Volume`], a [`Snapshot`] or a [`Backup`]. Creating a volume only
//!   writes the record and charges quota: the node of its first server creates the data. [`attachment`]: the one server
//!   that may write to a volume. [`Transfer`]: a pending transfer to another project. [`volume_type`], [`qos`]: volume
//!   types and their I/O limits. [`message`]: failed operations, as tenants see them.
//! - Rules over them. [`check`]: preconditions of requests. [`VolumeStatus`]: derived from the running [`operation`].
//!   [`content`]: whether data still exists. [`allocation`], [`claim`], [`reach`], [`zone`], [`hints`]: where it is stored.
//!   [`list`], [`summary`]: sorted listings. [`node`]: a volume's description for a node.
//! - [`quiesce`]: freezing a server for a copy. [`server_backup`]: the backups that belong to that of a whole server.
//! - [`import`]: volumes and snapshots of another cloud, until their import is committed.
//! - [`deleted`]: their entries in the recycle bin.
//! - [`Volumes`] accepts requests; [`workflow`] executes those that need a node. [`export`]: NBD exports.
//!
//! Out of scope: attaching a volume to a server (`servers`, seen from here only through [`ServerLookup`]), storing its
//! data (drivers), and HTTP.

mod accept;
mod access;
mod admin;
pub mod allocation;
pub mod attachment;
mod backup_history;
pub mod backup_policy;
mod change;
mod charge;
pub mod check;
pub mod claim;
pub mod content;
mod create;
pub mod deleted;
mod encryption;
mod error;
pub mod export;
pub mod hints;
pub mod import;
mod import_state;
pub mod list;
pub mod message;
pub mod node;
pub mod operation;
pub mod pool;
pub mod pool_content;
pub mod qos;
pub mod quiesce;
pub mod reach;
pub mod relocation;
mod resource;
mod server;
pub mod server_backup;
mod server_disk;
mod service;
mod status;
pub mod summary;
#[cfg(test)]
mod tests;
mod transfer;
pub mod volume;
pub mod volume_type;
pub mod workflow;
pub mod zone;

pub use accept::{
    BackupOptions, NewBackup, NewCopy, NewSnapshot, QuiescedSnapshot, add_backup, add_quiesced_snapshot, clone_snapshot,
};
pub use access::{changeable, missing, visible, visible_in};
pub use admin::find_qos;
pub use attachment::{Attachment, AttachmentId, Phase, VolumeExport};
pub use backup_history::{find_latest_backup, require_no_backup};
pub use change::{Change, FaultChange, METADATA_MAX};
pub use charge::refund;
pub use create::{NewVolume, new_volume};
pub use encryption::{CIPHER, VolumeEncryption, VolumeTypeEncryption};
pub use error::VolumeError;
pub use message::{FailedAction, MessageId, UserMessage};
pub use node_spec::VolumeId;
pub use qos::{Qos, QosId};
pub use resource::{Backup, BackupLocation, CopyOf, Hints, Resource, ResourceKind, Snapshot, Volume};
pub use server::{AttachedServer, FreezableGuest, ServerLookup};
pub use server_disk::{NewServerDisk, describe_server_disk, new_server_disk};
pub use service::Volumes;
pub use status::VolumeStatus;
pub use transfer::Transfer;
pub use volume::{FailedMigration, GIB_MAX, Origin, VolumeRecord};
pub use volume_type::{VolumeType, VolumeTypeId};

use store::{Index, IndexJoin, Record};

/// The index of encrypted volumes, snapshots and backups, by the id of the key that encrypts their own key.
pub const BY_SECRETS_KEY: &str = "volume by secrets key";

/// The indexes that a view needs for this crate.
pub fn indexes() -> Vec<Index> {
    let mut all = vec![
        Index::new(list::BY_AGE, VolumeRecord::TABLE, list::terms),
        list::attachment_index(),
        Index::joined(
            images::needed::NEEDED,
            VolumeRecord::TABLE,
            IndexJoin {
                table: Attachment::TABLE,
                key: |volume| Some(Attachment::key_of(&VolumeRecord::decode(volume).ok()?.id)),
                terms: volume::needed_image,
            },
        ),
        Index::of(images::needed::NEEDED, operation::needed_image),
        Index::new(volume::BY_VOLUME_TYPE, VolumeRecord::TABLE, volume::volume_types),
        Index::new(volume::BY_HOST, VolumeRecord::TABLE, volume::hosts),
        Index::new(volume::BY_ORIGINAL, VolumeRecord::TABLE, volume::originals),
        Index::new(attachment::BY_SERVER, Attachment::TABLE, attachment::servers),
        Index::of::<Attachment>(attachment::BY_ID, |attachment, terms| terms.add(attachment.id)),
        Index::new(BY_SECRETS_KEY, VolumeRecord::TABLE, |_, bytes| {
            let encryption = VolumeRecord::decode(bytes).ok().and_then(|volume| volume.encryption);
            encryption.iter().map(|encryption| secrets::key_id(&encryption.key).to_owned()).collect()
        }),
        Index::new(message::INDEX, UserMessage::TABLE, message::terms),
        content::index(),
        pool::index(),
        pool_content::index(),
    ];
    all.extend(summary::indexes());
    all
}

/// The prefixes of this crate's keys that hold only a mark or an id. Bundles and recordings show them unredacted.
pub const CLAIMS: &[&str] = &["vol/types-changed"];

store::tables! {
    /// All tables of this crate.
    pub TABLES: volume::VolumeRecord, attachment::Attachment, volume_type::VolumeType, qos::Qos, transfer::Transfer,
        message::UserMessage
}
