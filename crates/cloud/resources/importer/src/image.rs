//! The items of the image service. Creating one stores its record; [`upload`] adds the data.

mod restore;

use std::io;

use bytes::Bytes;
use config::keys;
use futures_util::Stream;
use images::disk_copy::{self, DiskCopy};
use images::original::OriginalData;
use images::takeover::{self, SourceImage};
use images::{Image, ImageError, ImageId, IngestError, Status, needed};
use store::{Reader, Record, Txn};
use telemetry::Cx;
use world::ids::uuid::Uuid;

pub(crate) use self::restore::list_restorable;
use crate::action::{Action, Presence};
use crate::error::ImportError;
use crate::key::{ItemKind, Key};
use crate::services::Services;

/// An image. Until it has its data, it is [`Presence::Changed`].
#[derive(Clone, Debug)]
pub enum Item {
    /// A tenant's image. It is not staged, and remains after a rollback.
    Image(Box<SourceImage>),
    /// The content of a server's root disk, a volume or a snapshot.
    DiskCopy(DiskCopy),
    /// A copy that is yet to be made. It is only checked, so that a cutover fails before its downtime.
    PlannedCopy {
        /// The id of the server, volume or snapshot.
        disk: Uuid,
        /// The size of the disk.
        gib: u64,
        /// That of all disks of its cutover. If their copies may not fit, it is [`Presence::Changed`].
        total_gib: u64,
    },
}

impl Item {
    /// Its name in a manifest.
    pub fn key(&self) -> Key {
        match self {
            Item::Image(source) => Key::new(ItemKind::Image, &source.provenance.id),
            Item::DiskCopy(copy) => Key::new(ItemKind::DiskCopy, copy.disk),
            Item::PlannedCopy { disk, .. } => Key::new(ItemKind::DiskCopy, disk),
        }
    }

    /// The items that must precede it.
    pub fn needs(&self) -> Vec<Key> {
        match self {
            Item::Image(source) => vec![Key::new(ItemKind::Project, &source.image.owner)],
            Item::DiskCopy(_) | Item::PlannedCopy { .. } => Vec::new(),
        }
    }
}

pub(crate) fn check(services: &Services, reader: &Reader<'_>, item: &Item) -> Result<Presence, ImportError> {
    let source = match item {
        Item::Image(source) => source,
        Item::DiskCopy(copy) if disk_copy::is_complete(reader, copy)? => return Ok(Presence::Present),
        Item::DiskCopy(_) => return Ok(Presence::Absent),
        Item::PlannedCopy { disk, gib, total_gib } => {
            return check_planned_copy(services, reader, *disk, *gib, *total_gib);
        }
    };
    let mut changes = Txn::new();
    if let Err(error) = source.plan(reader, &mut changes) {
        return Ok(Presence::Conflict(ImportError::from(error).to_string()));
    }
    Ok(match reader.get::<Image>(&source.image.id)? {
        Some((image, _)) if image.content().is_none() => Presence::Changed(vec!["data".to_owned()]),
        None if !changes.ops.is_empty() => Presence::Absent,
        Some(_) | None => Presence::Present,
    })
}

fn check_planned_copy(
    services: &Services,
    reader: &Reader<'_>,
    disk: Uuid,
    gib: u64,
    total_gib: u64,
) -> Result<Presence, ImportError> {
    let id = disk_copy::image_id(disk);
    let holder = match reader.get::<Image>(&id)? {
        Some((image, _)) => (!needed::is_retained(&image)).then_some("a tenant's image"),
        None => images::tombstone::is_retired(reader, id).then_some("a deleted image"),
    };
    if let Some(holder) = holder {
        return Ok(Presence::Conflict(format!(
            "{holder} has the id of its copy, {id}. If the source has that image, delete it there. Otherwise replace \
             the disk with a clone"
        )));
    }
    // The tables of qcow2 make the copy of a full disk slightly larger than the disk.
    let needed_gib = gib.saturating_add(gib.div_ceil(1024));
    let max_gib = services.settings.get(&keys::IMAGE_SIZE_MAX_GIB);
    if needed_gib > max_gib {
        return Ok(Presence::Conflict(format!(
            "its copy may need {needed_gib} GiB, and image.size_max_gib is {max_gib}. Raise that setting"
        )));
    }
    if !services.images.has_space(total_gib.saturating_mul(1 << 30)) {
        return Ok(Presence::Changed(vec!["space".to_owned()]));
    }
    Ok(Presence::Absent)
}

pub(crate) async fn apply(services: &Services, _cx: &Cx, action: Action, item: &Item) -> Result<(), ImportError> {
    let images = &services.images;
    match item {
        Item::Image(source) if action == Action::Create => source.import(images).await?,
        Item::DiskCopy(copy) if action == Action::Create => disk_copy::reserve(images, copy).await?,
        Item::DiskCopy(copy) if matches!(action, Action::Withdraw | Action::Commit) => {
            disk_copy::release(images, copy.disk).await?
        }
        Item::Image(_) | Item::DiskCopy(_) | Item::PlannedCopy { .. } => {}
    }
    Ok(())
}

/// Stores the data of a created item, if it matches `original`. Idempotent.
pub async fn upload(
    services: &Services,
    id: &str,
    original: OriginalData,
    data: impl Stream<Item = io::Result<Bytes>> + Send + 'static,
) -> Result<(), ImportError> {
    let id: ImageId = id.parse().map_err(|_| ImageError::NotFound)?;
    let find_idle = |reader: &Reader<'_>| {
        let (image, _) = reader.get::<Image>(&id)?.ok_or(ImageError::NotFound)?;
        if !original.is_for(&image) || (original.disk_version.is_none() && !takeover::is_imported(reader, &image)?) {
            return Err(ImportError::from(ImageError::Exists));
        }
        // The upload of a killed run ends when its connection does, or after a minute of silence.
        Ok(Some(image).filter(|image| !matches!(image.status, Status::Saving(_))))
    };
    let image = services.wait_for(&[Image::TABLE], find_idle).await?;
    match image.content() {
        Some(content) => original.verify(content).map_err(|mismatch| ImportError::Conflict(mismatch.to_string())),
        None => Ok(takeover::upload(&services.images, &image, original, data).await?),
    }
}

impl From<ImageError> for ImportError {
    fn from(error: ImageError) -> ImportError {
        match error {
            ImageError::Exists => ImportError::Conflict(
                "another image of this cell has or had its id. Upload it under a new id".to_owned(),
            ),
            ImageError::Unavailable { reason } => ImportError::Unavailable(reason),
            ImageError::Damaged(error) => error.into(),
            ImageError::NotFound
            | ImageError::Protected
            | ImageError::OverLimit { .. }
            | ImageError::RecordLimit(_)
            | ImageError::Change(_) => ImportError::Refused(error.to_string()),
        }
    }
}

impl From<IngestError> for ImportError {
    fn from(error: IngestError) -> ImportError {
        match error {
            IngestError::Image(error) => error.into(),
            IngestError::NotQueued { .. }
            | IngestError::Busy { .. }
            | IngestError::Length { .. }
            | IngestError::Broken { .. }
            | IngestError::Idle { .. }
            | IngestError::Slow { .. } => ImportError::Unavailable(error.to_string()),
            IngestError::Blob(_) | IngestError::Gone => ImportError::Failed(error.to_string()),
            IngestError::FormatMissing { .. }
            | IngestError::TooLarge { .. }
            | IngestError::Mismatch(_)
            | IngestError::Refused(_)
            | IngestError::Packed(_)
            | IngestError::NotArchive => ImportError::Refused(error.to_string()),
        }
    }
}
