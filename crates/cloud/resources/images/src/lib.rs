//! Images: their records, and the data (blobs) behind them.
//!
//! An image begins as a record without data (`queued`). One upload at a time may provide it (`saving`). The data is
//! hashed and checked, stored under its SHA-256 and made durable; only then does a commit make the image `active`. So a
//! crash leaves an image without data or a blob without an image, never an active image without data. The image returns
//! to `queued`, and the blob is removed.
//!
//! Every process with the public API is an image service, a peer of the others, with its own directory. A blob is
//! stored by `image.replicas` of them, and any of them can serve it.
//!
//! - [`image`]: the record and its parts. [`rules`]: access control, as pure functions.
//! - [`list`]: sorted image lists, from an index. [`quota`]: project limits; [`usage`]: project usage.
//! - [`service`]: [`Images`], the operations; [`ingest`]: uploads; [`startup`]: how a service starts.
//! - [`import`]: imports and their history; [`fetch`] runs them, [`web`] opens URLs; [`tasks`]: imports in lists.
//! - [`holders`]: the replica records. [`replication`]: replica placement, as pure functions; [`reconciler`] decides
//!   when to act, [`replica`] acts. [`exchange`]: the calls between services, over gRPC.
//! - [`layout`]: the blobs that store a backup, which it may share with earlier ones. `chunked` reassembles
//!   those of earlier releases.
//! - [`packs`]: streamed backups, whose data nodes store and read as blobs; `pack_page` lists them.
//!   `page_conditions` and `upload_totals` are derived from those lists.
//! - `buckets`: copies in object storage, which any service can read; `bucket_upload` uploads and removes them.
//! - [`verify`]: checksums of stored blobs, and the repair of bad replicas. [`scrub`] does that in the background.
//! - [`takeover`], [`disk_copy`]: the images and disks of another cloud. [`original`] verifies their data.
//! - [`metadefs`]: definitions of properties, for programs that show them to people.
//! - [`assembled`]: images of whole servers, which an operation completes.
//! - [`needed`]: images that are retained because other resources still have to read them.
//! - [`deleted`]: images in the recycle bin. `held` protects their data, and `reclaim` releases it when space runs out.
//!
//! Deliberately absent: HTTP, nodes, files (`blobstore`) and format checks (`disk-format`).
//! The code that serves blobs to nodes calls [`Images::open_blob`].

pub mod assembled;
mod bucket_upload;
mod buckets;
mod chunked;
mod context;
pub mod deleted;
pub mod disk_copy;
mod error;
pub mod exchange;
pub mod fetch;
mod held;
pub mod holders;
pub mod image;
pub mod import;
mod import_queue;
pub mod ingest;
pub mod layout;
pub mod list;
pub mod metadefs;
pub mod needed;
pub mod original;
mod pack_page;
pub mod packs;
mod page_conditions;
pub mod quota;
mod reclaim;
pub mod reconciler;
mod record;
pub mod replica;
pub mod replication;
pub mod rules;
pub mod scrub;
pub mod service;
pub mod startup;
mod state;
pub mod takeover;
pub mod tasks;
pub mod tombstone;
mod upload_slots;
mod upload_totals;
pub mod usage;
pub mod verify;
pub mod web;

pub use blobstore::blobs::{Blob, BlobError, Blobs};
pub use blobstore::directory::ImageDirectory;
pub use blobstore::s3::{Buckets, S3};
pub use blobstore::{BlobRef, Sha256};
pub use context::{BackupExporter, ServiceContext};
pub use disk_format::{DiskFormat, FormatError};
pub use error::{ImageError, UpdateError};
pub use fetch::ImportError;
pub use holders::{Holder, Object, ObjectState, Replica};
pub use image::{
    ContainerFormat, Content, Image, ImageId, Member, MemberStatus, Project, Purpose, StagedData, Status, Upload,
    Visibility,
};
pub use import::{Import, Outcome, Requester, Source, TaskId};
pub use ingest::IngestError;
pub use layout::Layout;
pub use list::{ImageList, Part, SortOrder};
pub use metadefs::{MetadefError, Namespace, PartKind};
pub use replica::ReplicaError;
pub use replication::{Membership, UnderReplicatedBlob, lacking};
pub use rules::{Change, ChangeError, Viewer};
pub use service::{Deletion, Images, Limits, indexes};
pub use startup::OpenError;
pub use tasks::Task;
pub use tombstone::TOMBSTONES;
pub use unpack::UnpackError;
pub use usage::Usage;
pub use web::{Web, WebError};

/// The prefixes of this crate's keys that hold only a mark or an id. Bundles and recordings show them unredacted.
pub const CLAIMS: &[&str] = &["image-needed/"];

store::tables! {
    /// All tables of this crate.
    pub TABLES: Image, holders::Holder, holders::Replica, holders::Object, packs::PackPage, Namespace
}
