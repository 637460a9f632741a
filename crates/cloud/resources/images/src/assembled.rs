//! Images that an operation completes, instead of an upload: those of whole servers.
//!
//! Such an image has the data of another image, or none at all, if its properties name the volumes' copies.

use blobstore::Sha256;
use md5::Digest;
use ring::digest::{Context, SHA256, SHA512, digest};
use store::{Reader, Record, Txn};
use world::Wall;

use crate::error::ImageError;
use crate::image::{Content, Image, ImageId, Project, Visibility};
use crate::rules::{self, Change, Viewer};
use crate::{DiskFormat, needed, quota, tombstone};

pub use crate::image::AUTOMATIC;
pub use crate::rules::BLOCK_DEVICE_MAPPING;

impl Content {
    /// The content of an active image without data. It has no blob, and no upload can have it.
    pub fn empty() -> Content {
        Content {
            size_bytes: 0,
            virtual_bytes: 0,
            packed: false,
            sha256: Sha256::of(Context::new(&SHA256)),
            sha512: digest(&SHA512, &[]).as_ref().try_into().expect("a SHA-512 has 64 bytes"),
            md5: md5::Md5::new().finalize().into(),
        }
    }

    /// Whether it has no data.
    pub fn is_empty(&self) -> bool {
        self.size_bytes == 0
    }
}

/// Adds to `txn` a queued qcow2 image of `owner`, within that project's quota unless it `is_automatic`.
pub fn add_queued(
    reader: &Reader<'_>,
    txn: &mut Txn,
    (id, owner): (ImageId, Project),
    changes: Vec<Change>,
    is_automatic: bool,
    now: Wall,
) -> Result<(), ImageError> {
    let empty = Image {
        owner,
        visibility: Visibility::Shared,
        hidden: false,
        ..needed::new_retained(id, DiskFormat::Qcow2, now)
    };
    let mut image = rules::apply(&empty, &Viewer::CLOUD, changes, now)?;
    if reader.entry(&image.key()).is_some() || reader.entry(&tombstone::key(id)).is_some() {
        return Err(ImageError::Exists);
    }
    if is_automatic {
        image.properties.insert(AUTOMATIC.to_owned(), "true".to_owned());
    } else {
        quota::check_data_quota(reader, &image.owner)?;
        quota::charge_image(reader, txn, &image)?;
    }
    txn.absent(tombstone::key(id)).create(image.key(), image.encode());
    Ok(())
}
