//! Imports the images of another cloud with their ids, and follows that cloud's later changes, as [`identity::import`] does.
//!
//! An image is queued until [`upload`] has verified its data.

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::Stream;
use identity::import::prune::Listing;
use identity::merge_fields;
use identity::record::import_mark::is_staged;
use identity::record::{ImportMark, Provenance};
use store::{DecodeError, Hookable, Reader, Record, Txn};

use crate::error::ImageError;
use crate::image::{Content, Image, Purpose, Status, Visibility};
use crate::ingest::IngestError;
use crate::needed;
use crate::original::OriginalData;
use crate::rules::{self, Viewer};
use crate::service::{Images, add_image};

/// An image of another cloud.
#[derive(Clone, Debug)]
pub struct SourceImage {
    /// Its origin.
    pub provenance: Provenance,
    /// Its attributes, as a queued image.
    pub image: Image,
    /// Whether it is complete without data, as the snapshot of a server that boots from a volume is.
    pub is_empty: bool,
    /// Whether only administrators may read its data.
    pub is_deactivated: bool,
}

impl SourceImage {
    /// Creates the image, or applies the source's changes to it. Idempotent.
    pub async fn import(&self, images: &Images) -> Result<(), ImageError> {
        images.view.decide(|reader, txn| self.plan(reader, txn)).await.map(drop)
    }

    /// Adds the changes of [`SourceImage::import`] to `txn`.
    pub fn plan(&self, reader: &Reader<'_>, txn: &mut Txn) -> Result<(), ImageError> {
        rules::check_limits(&self.image)?;
        let mark = ImportMark::find::<Image>(reader, &self.provenance.id)?;
        let stored = reader.get::<Image>(&self.image.id)?.filter(|(image, _)| !needed::is_retained(image));
        match (mark.filter(|mark| mark.source == self.provenance.source), stored) {
            (None, _) => {
                let image = Image { status: self.choose_first_status(), ..self.image.clone() };
                add_image(reader, txn, &act_as_owner(&image), &image)?;
            }
            // It was deleted here.
            (Some(_), None) => return Ok(()),
            (Some(mark), Some((current, revision))) => {
                let merged = self.merge(current.clone(), &Image::decode(&mark.baseline)?)?;
                if merged != current {
                    txn.replace(merged.key(), revision, merged.encode());
                }
            }
        }
        // Of the status, the baseline retains only the deactivation.
        let status = if self.is_deactivated { Status::Deactivated(Content::empty()) } else { Status::Queued };
        Ok(ImportMark::new(&self.provenance, &Image { status, ..self.image.clone() }).save(reader, txn)?)
    }

    fn choose_first_status(&self) -> Status {
        match (self.is_empty, self.is_deactivated) {
            (false, _) => Status::Queued,
            (true, false) => Status::Active(Content::empty()),
            (true, true) => Status::Deactivated(Content::empty()),
        }
    }

    fn merge(&self, mut current: Image, baseline: &Image) -> Result<Image, ImageError> {
        merge_fields!(current, baseline, self.image; name, owner, visibility, members, protected, hidden);
        merge_fields!(current, baseline, self.image; min_disk_gib, min_ram_mib, tags, properties, updated);
        if current.status == Status::Queued {
            merge_fields!(current, baseline, self.image; disk_format, container_format);
            current.status = self.choose_first_status();
        } else if current.content().is_some() && is_deactivated(baseline) != self.is_deactivated {
            current.status = rules::with_deactivated(&current.status, self.is_deactivated)?;
        }
        rules::check_limits(&current)?;
        Ok(current)
    }
}

fn is_deactivated(image: &Image) -> bool {
    matches!(image.status, Status::Deactivated(_))
}

/// An administrator to whom the owner's quota applies.
fn act_as_owner(image: &Image) -> Viewer {
    Viewer { project: (!needed::is_retained(image)).then(|| image.owner.clone()), ..Viewer::CLOUD }
}

/// Whether `image` was imported from another cloud.
pub fn is_imported(reader: &Reader<'_>, image: &Image) -> Result<bool, DecodeError> {
    Ok(ImportMark::find::<Image>(reader, &image.id.to_string())?.is_some())
}

/// Stores the data of an imported image or of a disk's copy, if it matches `original`. It is durable on return.
pub async fn upload(
    images: &Images,
    image: &Image,
    mut original: OriginalData,
    data: impl Stream<Item = io::Result<Bytes>> + Send + 'static,
) -> Result<(), IngestError> {
    let baseline = find_baseline(images, image).await?;
    original.is_deactivated = baseline.as_ref().is_some_and(is_deactivated);
    original.updated = baseline.map(|baseline| baseline.updated);
    // An import's hook refuses all commits once a later run has begun, and a broken upload must still release its claim.
    let images = Arc::new(images.with_commit_hook(None));
    let viewer = act_as_owner(image);
    let size_bytes = original.size_bytes;
    images.accept_upload(&viewer, image.id, Purpose::Data, size_bytes, Some(Box::new(original)), data).await.map(drop)
}

async fn find_baseline(images: &Images, image: &Image) -> Result<Option<Image>, ImageError> {
    let mark = images.read(|reader| ImportMark::find::<Image>(reader, &image.id.to_string())).await??;
    Ok(mark.map(|mark| Image::decode(&mark.baseline)).transpose()?)
}

/// Deletes the imported images that `listing` lacks, unless a project that runs in this cell can use them.
pub async fn prune(images: &Arc<Images>, listing: &Listing) -> Result<(), ImageError> {
    for mark in images.read(|reader| listing.find_absent(reader)).await?? {
        let id = Image::decode(&mark.baseline)?.id;
        let pruned = images.view.decide(|reader, txn| {
            let stored = reader.get::<Image>(&id)?;
            if let Some((image, revision)) = &stored {
                if is_available_here(reader, image)? || needed::release(reader, image, txn).is_err() {
                    return Ok(None);
                }
                txn.remove(image.key(), *revision);
            }
            mark.delete(reader, txn);
            Ok::<_, ImageError>(stored)
        });
        if let Some((image, _)) = pruned.await?.value {
            images.drop_blobs_of(&image);
        }
    }
    Ok(())
}

fn is_available_here(reader: &Reader<'_>, image: &Image) -> Result<bool, DecodeError> {
    for project in std::iter::once(&image.owner).chain(image.members.keys()) {
        let Ok(project) = project.as_str().parse() else { return Ok(true) };
        if !is_staged(reader, &project)? {
            return Ok(true);
        }
    }
    Ok(image.content().is_some() && matches!(image.visibility, Visibility::Public | Visibility::Community))
}
