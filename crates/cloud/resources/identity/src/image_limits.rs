//! Image quotas. Identity stores them as unified limits, and the image service reads them here.
//!
//! They use Glance's resource names. A resource is unlimited until a project limit or a default is set.

use auth::ProjectId;
use store::{DecodeError, Reader, Record, Revision, Txn};

use crate::record::catalog::{REGION, service_id};
use crate::record::{Limit, LimitOwner, LimitScope, NameClaim, RegisteredLimit};

/// The type of the service.
pub(crate) const IMAGE: &str = "image";
/// The number of images in a project.
pub const COUNT_TOTAL: &str = "image_count_total";
/// The number of images that are being uploaded.
pub const COUNT_UPLOADING: &str = "image_count_uploading";
/// The total size of image data, in MiB.
pub const SIZE_TOTAL: &str = "image_size_total";
/// The total size of staged data, in MiB.
pub const STAGE_TOTAL: &str = "image_stage_total";
/// All image resources.
pub(crate) const RESOURCES: [&str; 4] = [COUNT_TOTAL, COUNT_UPLOADING, SIZE_TOTAL, STAGE_TOTAL];

/// A project's effective limit for a resource.
#[derive(Clone, Debug)]
pub struct EffectiveLimit {
    /// The maximum; `None`: unlimited.
    pub max: Option<u64>,
    /// Whether an administrator has set it, or its default.
    pub is_set: bool,
    record: Limit,
    revision: Option<Revision>,
}

/// The effective limit of `project` for an image resource.
pub fn effective_limit(
    reader: &Reader<'_>,
    project: &ProjectId,
    resource: &str,
) -> Result<EffectiveLimit, DecodeError> {
    let of = |region| LimitScope { service: service_id(IMAGE), region, resource: resource.to_owned() };
    let holder = LimitOwner::Project(project.clone());
    let (everywhere, here) = (of(None), of(Some(REGION.to_owned())));
    let limit = |of: &LimitScope| reader.get::<Limit>(&Limit::id_for(&holder, of));
    let found = limit(&everywhere)?;
    let revision = found.as_ref().map(|(_, revision)| *revision);
    let record = found.map_or_else(
        || {
            let id = Limit::id_for(&holder, &everywhere);
            Limit { id, owner: holder.clone(), of: everywhere.clone(), limit: None, description: String::new() }
        },
        |(limit, _)| limit,
    );
    let regional_limit = limit(&here)?.and_then(|(limit, _)| limit.limit);
    let own: Vec<i64> = record.limit.into_iter().chain(regional_limit).collect();
    let amounts = if own.is_empty() { registered(reader, [&everywhere, &here])? } else { own };
    let is_set = !amounts.is_empty();
    // If there is both a regional and a global limit, the lower one applies.
    let max = amounts.into_iter().filter_map(|amount| u64::try_from(amount).ok()).min();
    Ok(EffectiveLimit { max, is_set, record, revision })
}

fn registered(reader: &Reader<'_>, scopes: [&LimitScope; 2]) -> Result<Vec<i64>, DecodeError> {
    let mut amounts = Vec::new();
    for entry in scopes.into_iter().filter_map(|of| reader.entry(&of.key())) {
        let (name, _) = NameClaim::decode_entry(entry)?;
        amounts.extend(reader.get::<RegisteredLimit>(&name.id)?.map(|(limit, _)| limit.default_limit));
    }
    Ok(amounts)
}

impl EffectiveLimit {
    /// Serializes transactions that consume this quota, because usage is not a counter that the store could check. Each
    /// rewrites the project's limit record, so one of two concurrent transactions conflicts and is retried. The record
    /// is deleted with the project.
    pub fn serialize_usage(&self, txn: &mut Txn) {
        txn.upsert(self.record.key(), self.revision, self.record.encode());
    }
}
