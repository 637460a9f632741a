//! The in-memory model of an image.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use blobstore::Sha256;
use disk_format::DiskFormat;
use world::Wall;

use crate::import::Import;
use crate::layout::Layout;

world::uuid_id! {
    /// An image.
    pub struct ImageId;
}

/// A project id from the identity service. This crate only compares it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Project(String);

impl Project {
    /// The project with this id.
    pub fn new(id: impl Into<String>) -> Project {
        Project(id.into())
    }

    /// The id.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for Project {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// An image.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Image {
    /// Its id.
    pub id: ImageId,
    /// A display name; need not be unique.
    pub name: Option<String>,
    /// The project that owns it.
    pub owner: Project,
    /// Its status.
    pub status: Status,
    /// Which projects may see it.
    pub visibility: Visibility,
    /// The format of its data; must be set before the upload.
    pub disk_format: Option<DiskFormat>,
    /// The container around its data; must be set before the upload.
    pub container_format: Option<ContainerFormat>,
    /// A server needs at least this root disk.
    pub min_disk_gib: u32,
    /// A server needs at least this much memory.
    pub min_ram_mib: u32,
    /// Tags.
    pub tags: BTreeSet<String>,
    /// Custom properties.
    pub properties: BTreeMap<String, String>,
    /// Whether deletion is refused.
    pub protected: bool,
    /// Whether lists omit it by default.
    pub hidden: bool,
    /// When it was created.
    pub created: Wall,
    /// When it was last changed.
    pub updated: Wall,
    /// Projects that it is shared with.
    pub members: BTreeMap<Project, Member>,
    /// Its imports, oldest first. Only the last can be running.
    pub imports: Vec<Import>,
    /// The blobs that store its data.
    pub layout: Layout,
}

impl Image {
    /// An unnamed, private raw image without data.
    pub fn minimal(id: ImageId, owner: Project, created: Wall) -> Image {
        Image {
            id,
            name: None,
            owner,
            status: Status::Queued,
            visibility: Visibility::Private,
            disk_format: Some(DiskFormat::Raw),
            container_format: Some(ContainerFormat::Bare),
            min_disk_gib: 0,
            min_ram_mib: 0,
            tags: BTreeSet::new(),
            properties: BTreeMap::new(),
            protected: false,
            hidden: false,
            created,
            updated: created,
            members: BTreeMap::new(),
            imports: Vec::new(),
            layout: Layout::default(),
        }
    }

    /// Its bytes, if it has any: active or deactivated.
    pub fn content(&self) -> Option<&Content> {
        match &self.status {
            Status::Queued | Status::Saving(_) | Status::StagedData(_) => None,
            Status::Active(content) | Status::Deactivated(content) => Some(content),
        }
    }

    /// Its stored data: active, deactivated or staged.
    pub fn stored_content(&self) -> Option<&Content> {
        match &self.status {
            Status::StagedData(staged) => Some(&staged.content),
            Status::Queued | Status::Saving(_) | Status::Active(_) | Status::Deactivated(_) => self.content(),
        }
    }
}

/// The status of an image, with the data that belongs to it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Status {
    /// A record without bytes.
    Queued,
    /// An upload is running, or an import.
    Saving(Upload),
    /// Its data was uploaded, and waits to be imported.
    StagedData(StagedData),
    /// Its blob is durable; servers may use it.
    Active(Content),
    /// As active, but withheld from all but administrators.
    Deactivated(Content),
}

impl Status {
    /// The word that the API uses.
    pub fn name(&self) -> &'static str {
        match self {
            Status::Queued => "queued",
            Status::Saving(upload) => match upload.purpose {
                Purpose::Data => "saving",
                Purpose::Staging => "uploading",
                Purpose::Import => "importing",
            },
            Status::StagedData(_) => "uploading",
            Status::Active(_) => "active",
            Status::Deactivated(_) => "deactivated",
        }
    }
}

/// A running upload.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Upload {
    /// A random token for this upload: only its holder may finish it.
    pub token: String,
    /// The image service that receives it, by role and name; empty if written by a release with a single service.
    pub holder: String,
    /// The run of that service: an upload of an earlier run is dead.
    pub run: String,
    /// The purpose of the data.
    pub purpose: Purpose,
}

/// The purpose of an upload's data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// It activates the image.
    Data,
    /// It is staged for an import.
    Staging,
    /// The image service downloads it, for the image's latest import.
    Import,
}

/// Data that was uploaded and checked, and waits to be imported.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StagedData {
    /// The data.
    pub content: Content,
    /// When it was staged.
    pub since: Wall,
}

/// The bytes of an image, as measured while they were received.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Content {
    /// The size in bytes.
    pub size_bytes: u64,
    /// The size of the disk that a guest sees.
    pub virtual_bytes: u64,
    /// Whether the disk is compressed or in an archive.
    pub packed: bool,
    /// The name of the blob.
    pub sha256: Sha256,
    /// For clients.
    pub sha512: [u8; 64],
    /// For old clients.
    pub md5: [u8; 16],
}

/// A project that an image is shared with.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Member {
    /// Its membership status.
    pub status: MemberStatus,
    /// When it was added.
    pub created: Wall,
    /// When its status last changed.
    pub updated: Wall,
}

/// Defines an enum with wire names, and the conversions in both directions.
macro_rules! named {
    ($(#[$doc:meta])* pub enum $type:ident { $($(#[$variant_doc:meta])* $variant:ident = $name:literal),+ $(,)? }) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum $type { $($(#[$variant_doc])* $variant),+ }

        impl $type {
            /// All of them.
            pub const ALL: &'static [$type] = &[$($type::$variant),+];

            /// The word that the API uses.
            pub fn name(self) -> &'static str {
                match self { $($type::$variant => $name),+ }
            }

            /// From the word that the API uses.
            pub fn from_name(name: &str) -> Option<$type> {
                $type::ALL.iter().copied().find(|value| value.name() == name)
            }
        }
    };
}

named! {
    /// Which projects may see an image.
    pub enum Visibility {
        /// The owner only.
        Private = "private",
        /// The owner and the members.
        Shared = "shared",
        /// Everyone, on request.
        Community = "community",
        /// Everyone, in every list.
        Public = "public",
    }
}

named! {
    /// The container around an image's data.
    pub enum ContainerFormat {
        /// Nothing.
        Bare = "bare",
        /// Compression.
        Compressed = "compressed",
        /// An archive with one disk in it.
        Ova = "ova",
    }
}

named! {
    /// A project's response to a shared image.
    pub enum MemberStatus {
        /// No answer yet.
        Pending = "pending",
        /// The image is in its lists.
        Accepted = "accepted",
        /// It does not want the image in its lists.
        Rejected = "rejected",
    }
}

/// The property of a server backup that the cell has taken. It uses no quota, and its owner cannot change or delete it.
pub const AUTOMATIC: &str = "os_glance_automatic";

impl Image {
    /// Whether it has the property [`AUTOMATIC`].
    pub fn is_automatic(&self) -> bool {
        self.properties.contains_key(AUTOMATIC)
    }
}
