//! Retained images that hold the disks of another cloud, until an imported server or volume has read them.
//!
//! A copy is protected from [`reserve`] until [`claim`] or [`release`]. Then it is deleted as soon as no record needs it.
//! Its id derives from the disk's, so a disk has at most one copy, and a newer state replaces an older one.

use std::sync::Arc;

use disk_format::DiskFormat;
use ring::digest::{SHA256, digest};
use store::{DecodeError, Reader, Record, Revision, Txn};
use world::ids::uuid::{Builder, Uuid};

use crate::error::ImageError;
use crate::image::{Image, ImageId};
use crate::needed::{self, NEEDED};
use crate::original::VERSION_PROPERTY;
use crate::rules::Viewer;
use crate::service::{Images, add_image};

/// One state of a disk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DiskCopy {
    /// The id of the server, volume or snapshot.
    pub disk: Uuid,
    /// It changes whenever the disk may have changed.
    pub version: String,
    /// The format of the copy.
    pub format: DiskFormat,
}

/// Why a copy cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum ClaimError {
    /// It is absent, incomplete or released.
    #[error("the disk of {disk} has not been copied. Repeat the cutover")]
    Missing {
        /// The id of the server, volume or snapshot.
        disk: Uuid,
    },
    /// Its record cannot be decoded.
    #[error(transparent)]
    Damaged(#[from] DecodeError),
}

/// The id of the copy of a server's root disk, a volume or a snapshot.
pub fn image_id(disk: Uuid) -> ImageId {
    let hash = digest(&SHA256, format!("copy of the disk {disk}").as_bytes());
    let bytes = hash.as_ref()[..16].try_into().expect("the slice has 16 bytes");
    ImageId::from_uuid(Builder::from_custom_bytes(bytes).into_uuid())
}

/// A tenant can choose the id of an image, but not this owner.
fn find(reader: &Reader<'_>, disk: Uuid) -> Result<Option<(Image, Revision)>, DecodeError> {
    Ok(reader.get::<Image>(&image_id(disk))?.filter(|(image, _)| needed::is_retained(image)))
}

fn is_usable(reader: &Reader<'_>, image: &Image) -> bool {
    image.content().is_some() && (image.protected || reader.keys_by(NEEDED, &image.id.to_string()).next().is_some())
}

/// Whether this state of the disk is stored, in any format. The start of a version stands for all that continue it.
pub fn is_complete(reader: &Reader<'_>, copy: &DiskCopy) -> Result<bool, DecodeError> {
    let usable = find(reader, copy.disk)?.filter(|(image, _)| is_usable(reader, image));
    Ok(usable.is_some_and(|(image, _)| {
        image.properties.get(VERSION_PROPERTY).is_some_and(|it| it.starts_with(&copy.version))
    }))
}

/// Creates the queued image for `copy`, unless that is complete. An older copy is deleted, and its upload fails.
pub async fn reserve(images: &Arc<Images>, copy: &DiskCopy) -> Result<(), ImageError> {
    let queued = Image {
        protected: true,
        properties: [(VERSION_PROPERTY.to_owned(), copy.version.clone())].into(),
        ..needed::new_retained(image_id(copy.disk), copy.format, images.world.wall())
    };
    let reserved = images.view.decide(|reader, txn| {
        if is_complete(reader, copy)? {
            return Ok(None);
        }
        let Some((old, revision)) = find(reader, copy.disk)? else {
            return add_image(reader, txn, &Viewer::CLOUD, &queued).map(|()| None);
        };
        needed::release(reader, &old, txn)?;
        txn.replace(queued.key(), revision, queued.encode());
        Ok(Some(old))
    });
    if let Some(old) = reserved.await?.value {
        images.drop_blobs_of(&old);
    }
    Ok(())
}

/// Returns the copy of `disk`, and ends its protection in `txn`. That must also store a record that needs the image.
pub fn claim(reader: &Reader<'_>, txn: &mut Txn, disk: Uuid) -> Result<Image, ClaimError> {
    let usable = find(reader, disk)?.filter(|(image, _)| is_usable(reader, image));
    let (mut image, revision) = usable.ok_or(ClaimError::Missing { disk })?;
    needed::need(&image, revision, txn);
    if image.protected {
        image.protected = false;
        txn.put(image.key(), image.encode());
    }
    image.properties.clear();
    Ok(image)
}

/// Ends the protection of a copy that will not be claimed.
pub async fn release(images: &Images, disk: Uuid) -> Result<(), ImageError> {
    let released = images.view.decide(|reader, txn| {
        if let Some((image, revision)) = find(reader, disk)?.filter(|(image, _)| image.protected) {
            txn.replace(image.key(), revision, Image { protected: false, ..image }.encode());
        }
        Ok::<_, ImageError>(())
    });
    released.await.map(drop)
}
