//! Images: their records, and the data (blobs) behind them.
//!
//! An image begins as a record without data (`queued`). One upload at a time may provide it (`saving`). The data is
//! hashed and checked, stored under its SHA-256 and made durable; only then does a commit make the image `active`. So a
//! crash leaves an image without data or a blob without an image, never an active image without data. The image returns
//! to `queued`, and the blob is removed.
//!
//! Every process with the public API is an image service, a peer of the others, with its own directory. A blob is
//! stored by `image.copies` of them, and any of them can serve it.
//!
//! - [`image`]: the record and its parts. [`rules`]: access control, as pure functions.
//! - [`mod@format`]: checks that data has the stated format, as a pure walk.
//! - [`list`]: sorted image lists, from an index. [`quota`]: project limits; [`usage`]: project usage.
//! - [`service`]: [`Images`], the operations; [`ingest`]: uploads; [`blobs`]: storage; [`opening`]: how a service starts.
//! - [`import`]: imports and their history; [`fetch`] runs them, [`web`] opens URLs; [`tasks`]: imports in lists.
//! - [`holders`]: the replica records. [`replication`]: replica placement, as pure functions; [`reconciler`] decides
//!   when to act, [`replica`] acts, [`relay`] reads from other services. [`peers`]: the calls between services;
//!   [`exchange`]: their gRPC form.
//! - [`layout`]: the blobs that store a backup, which it may share with earlier ones. `chunks` compares them, as pure
//!   functions; `share` stores the new chunks, and reassembles the data.
//! - [`buckets`]: copies in object storage, which any service can read; `bucket_upload` uploads and removes them.
//! - [`verify`]: checksums of stored blobs, and the repair of bad replicas.
//! - [`metadefs`]: definitions of properties, for programs that show them to people.
//! - [`needed`]: images that are retained because other resources still have to read them.
//!
//! Deliberately absent: HTTP, and nodes. The code that serves blobs to nodes calls [`Images::open_blob`].

pub mod blobs;
mod bucket_upload;
pub mod buckets;
mod chunks;
pub mod directory;
pub mod exchange;
pub mod fetch;
pub mod format;
pub mod holders;
pub mod image;
pub mod import;
pub mod ingest;
pub mod layout;
pub mod list;
pub mod metadefs;
pub mod needed;
pub mod opening;
pub mod peers;
pub mod quota;
pub mod reconciler;
mod record;
pub mod relay;
pub mod replica;
pub mod replication;
pub mod rules;
pub mod service;
mod share;
pub mod tasks;
pub mod usage;
pub mod verify;
pub mod web;

pub use blobs::{Blob, BlobError, Blobs};
pub use buckets::{Buckets, S3};
pub use directory::ImageDirectory;
pub use fetch::ImportError;
pub use format::Refusal;
pub use holders::{Holder, Object, ObjectState, Replica};
pub use image::{
    ContainerFormat, Content, DiskFormat, Image, ImageId, Member, MemberStatus, Project, Purpose, Sha256, StagedData,
    Status, Upload, Visibility,
};
pub use import::{Import, Outcome, Requester, Source, TaskId};
pub use ingest::IngestError;
pub use layout::{BlobRef, Layout};
pub use list::{ImageList, Part, SortOrder};
pub use metadefs::{MetadefError, Namespace, PartKind};
pub use opening::OpenError;
pub use peers::{PeerServices, ReplicaRequest, ServiceContext};
pub use replica::HoldError;
pub use replication::{Membership, UnderReplicatedBlob, lacking};
pub use rules::{Change, ChangeError, Viewer};
pub use service::{ImageError, Images, Limits, UpdateError, indexes};
pub use tasks::Task;
pub use unpack::UnpackError;
pub use usage::Usage;
pub use web::{Web, WebError};

store::tables! {
    /// All tables of this crate.
    pub TABLES: Image, holders::Holder, holders::Replica, holders::Object, Namespace
}
