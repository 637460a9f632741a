//! Image quotas: per-project limits under Glance's names, stored by the identity service.
//!
//! They apply to new requests only, and never remove anything. An upload's size is often unknown until it ends: it then
//! counts as zero, so one upload of up to 64 GiB may exceed the limit, and the next is rejected.

use auth::ProjectId;
use identity::image_limits;
use store::{Reader, Txn};

use crate::error::ImageError;
use crate::image::{Image, Project, Purpose, Status};
use crate::usage::Usage;

const MIB: u64 = 1024 * 1024;

/// A limited resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Resource {
    /// Images.
    Images,
    /// Images that are receiving data, or have staged data.
    Uploading,
    /// MiB of their data.
    Data,
    /// MiB of staged data.
    Staged,
}

impl Resource {
    /// All of them.
    pub const ALL: [Resource; 4] = [Resource::Images, Resource::Uploading, Resource::Data, Resource::Staged];

    /// Its name as a limit.
    pub const fn name(self) -> &'static str {
        match self {
            Resource::Images => image_limits::COUNT_TOTAL,
            Resource::Uploading => image_limits::COUNT_UPLOADING,
            Resource::Data => image_limits::SIZE_TOTAL,
            Resource::Staged => image_limits::STAGE_TOTAL,
        }
    }

    /// The current usage.
    pub const fn used(self, usage: &Usage) -> u64 {
        match self {
            Resource::Images => usage.images,
            Resource::Uploading => usage.uploading,
            Resource::Data => usage.bytes / MIB,
            Resource::Staged => usage.staged_bytes / MIB,
        }
    }
}

/// The limit of `resource` for `project`; `None`: unlimited.
pub fn limit(reader: &Reader<'_>, project: &Project, resource: Resource) -> Result<Option<u64>, ImageError> {
    Ok(effective_limit(reader, project, resource)?.and_then(|found| found.max))
}

fn effective_limit(
    reader: &Reader<'_>,
    project: &Project,
    resource: Resource,
) -> Result<Option<image_limits::EffectiveLimit>, ImageError> {
    // An owner that is not a project id has no limits.
    let Ok(project) = project.as_str().parse::<ProjectId>() else { return Ok(None) };
    Ok(Some(image_limits::effective_limit(reader, &project, resource.name())?))
}

/// Adds the quota check for one more image to `txn`, which creates `image`.
pub(crate) fn charge_image(reader: &Reader<'_>, txn: &mut Txn, image: &Image) -> Result<(), ImageError> {
    charge(reader, txn, &image.owner, Resource::Images, 1)?;
    match &image.status {
        Status::Saving(upload) => charge_data(reader, txn, &image.owner, upload.purpose, None),
        Status::Queued | Status::StagedData(_) | Status::Active(_) | Status::Deactivated(_) => Ok(()),
    }
}

/// Adds the quota checks to `txn`, which restores `image` with its data.
pub(crate) fn charge_restored(reader: &Reader<'_>, txn: &mut Txn, image: &Image) -> Result<(), ImageError> {
    charge(reader, txn, &image.owner, Resource::Images, 1)?;
    match image.file_bytes() {
        Some(bytes) => check_import(reader, &image.owner, bytes),
        None => Ok(()),
    }
}

/// Adds the data quota check to `txn`, which starts an upload to an image of `owner`. `announced`: its size, if known.
pub(crate) fn charge_data(
    reader: &Reader<'_>,
    txn: &mut Txn,
    owner: &Project,
    purpose: Purpose,
    announced: Option<u64>,
) -> Result<(), ImageError> {
    charge(reader, txn, owner, Resource::Uploading, 1)?;
    check_upload(reader, owner, purpose, announced.unwrap_or_default())
}

/// Fails if an upload of `bytes` would exceed the quota of `owner`.
pub(crate) fn check_upload(
    reader: &Reader<'_>,
    owner: &Project,
    purpose: Purpose,
    bytes: u64,
) -> Result<(), ImageError> {
    let resource = match purpose {
        Purpose::Data | Purpose::Import => Resource::Data,
        Purpose::Staging => Resource::Staged,
    };
    check(reader, owner, resource, bytes / MIB).map(drop)
}

/// Fails if `owner` is already over its data quota.
pub fn check_data_quota(reader: &Reader<'_>, owner: &Project) -> Result<(), ImageError> {
    check(reader, owner, Resource::Data, 0).map(drop)
}

/// Fails if importing staged data would exceed the data quota.
pub(crate) fn check_import(reader: &Reader<'_>, owner: &Project, bytes: u64) -> Result<(), ImageError> {
    check(reader, owner, Resource::Data, bytes / MIB).map(drop)
}

fn charge(
    reader: &Reader<'_>,
    txn: &mut Txn,
    owner: &Project,
    resource: Resource,
    more: u64,
) -> Result<(), ImageError> {
    if let Some(found) = check(reader, owner, resource, more)?.filter(|found| found.max.is_some()) {
        found.serialize_usage(txn);
    }
    Ok(())
}

fn check(
    reader: &Reader<'_>,
    owner: &Project,
    resource: Resource,
    more: u64,
) -> Result<Option<image_limits::EffectiveLimit>, ImageError> {
    let found = effective_limit(reader, owner, resource)?;
    if let Some(limit) = found.as_ref().and_then(|found| found.max) {
        let used = resource.used(&Usage::of(reader, owner));
        // A limit of zero also rejects less than a MiB.
        if limit == 0 || used.saturating_add(more) > limit {
            return Err(ImageError::OverLimit { resource: resource.name(), limit, used, more });
        }
    }
    Ok(found)
}
