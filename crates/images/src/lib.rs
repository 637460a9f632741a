//! Images: records of what servers boot from, and the data (blobs) behind them.
//!
//! An image begins as a record without data (`queued`). One upload at a time may provide it (`saving`). The data is measured
//! and checked before it can be used, stored under its SHA-256 and made durable; only then does a commit make the image
//! `active`. So a crash leaves an image without data or a blob without an image, never an active image without data. The image
//! returns to `queued`, and the blob is removed.
//!
//! Every process with the public API is an image service, equal to the others, with a directory of its own. A blob is stored by
//! as many of them as `image.copies` says, and any of them can serve it.
//!
//! - [`image`]: the record and its parts. [`rules`]: who may see and change which images, as pure functions.
//! - [`mod@format`]: checks that data has the stated format, as a pure walk.
//! - [`list`]: images in the orders of lists, from an index. [`quota`]: what a project may have; [`usage`]: what it has.
//! - [`service`]: [`Images`], the operations; [`ingest`]: uploads; [`blobs`]: storage; [`opening`]: how a service starts.
//! - [`import`]: data that comes another way than by an upload, and what is remembered of it; [`fetch`] does the work, [`web`] opens
//!   addresses; [`tasks`]: imports in lists.
//! - [`holders`]: the records of which service holds what. [`copies`]: which ones should, as pure functions; [`keeper`] decides
//!   when to act, [`hold`] acts, [`relay`] reads from other services. [`others`]: the calls between services; [`exchange`]:
//!   their gRPC form.
//! - [`layout`]: in which blobs the data of a backup is, which it may share with earlier ones. `pieces` compares them, as pure functions;
//!   `share` keeps what is new, and puts the data together again.
//! - [`buckets`]: copies in object storage, which any service can read; `stow` puts them there and removes them.
//! - [`verify`]: checksums of stored blobs, and the repair of bad replicas.
//! - [`metadefs`]: definitions of properties, for programs that show them to people.
//! - [`needed`]: images that are not deleted because others still have to read them.
//!
//! Deliberately absent: HTTP, and nodes. The code that serves blobs to nodes calls [`Images::open_blob`].

pub mod blobs;
pub mod buckets;
pub mod copies;
pub mod exchange;
pub mod fetch;
pub mod format;
pub mod hold;
pub mod holders;
pub mod image;
pub mod import;
pub mod ingest;
pub mod keeper;
pub mod layout;
pub mod list;
pub mod metadefs;
pub mod needed;
pub mod opening;
pub mod others;
mod pieces;
pub mod place;
pub mod quota;
mod record;
pub mod relay;
pub mod rules;
pub mod service;
mod share;
mod stow;
pub mod tasks;
pub mod usage;
pub mod verify;
pub mod web;

pub use blobs::{Blob, BlobError, Blobs};
pub use buckets::{Buckets, S3};
pub use copies::{Company, Lack, lacking};
pub use fetch::ImportError;
pub use format::Refusal;
pub use hold::HoldError;
pub use holders::{Held, Holder, Object, ObjectState};
pub use image::{
    ContainerFormat, Content, DiskFormat, Image, ImageId, Member, MemberStatus, Project, Purpose, Sha256, Staged,
    Status, Upload, Visibility,
};
pub use import::{Import, Outcome, Requester, Source, TaskId};
pub use ingest::IngestError;
pub use layout::{BlobRef, Layout};
pub use list::{ImageList, Order, Part};
pub use metadefs::{MetadefError, Namespace, PartKind};
pub use opening::OpenError;
pub use others::{Among, Others, Wanted};
pub use place::Place;
pub use rules::{Change, ChangeError, Viewer};
pub use service::{ImageError, Images, Limits, UpdateError, indexes};
pub use tasks::Task;
pub use unpack::UnpackError;
pub use usage::Usage;
pub use web::{Web, WebError};

store::tables! {
    /// All tables of this crate.
    pub TABLES: Image, holders::Holder, holders::Held, holders::Object, Namespace
}
