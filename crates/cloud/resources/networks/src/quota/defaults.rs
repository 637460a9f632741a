//! Default limits changed by an administrator, for projects without their own.

use std::collections::BTreeMap;

use proto::network::state::v1 as pb;
use store::{About, DecodeError, Reader, Record, RecordLimit, Redaction, Revision, Txn, WrittenBy};

use super::{Quota, Resource};

/// Default limits. There is at most one such record.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DefaultQuota {
    /// Overrides of [`Resource::default_limit`]. `None` means unlimited.
    pub limits: BTreeMap<Resource, Option<u64>>,
}

impl DefaultQuota {
    /// The id of the record.
    const ID: &'static str = "cell";

    /// The default limits, and the revision of their record if there is one.
    pub fn read(reader: &Reader<'_>) -> Result<(DefaultQuota, Option<Revision>), DecodeError> {
        let found = reader.get::<DefaultQuota>(DefaultQuota::ID)?;
        Ok(found.map_or_else(Default::default, |(defaults, revision)| (defaults, Some(revision))))
    }

    /// The limit of a resource.
    pub fn limit(&self, resource: Resource) -> Option<u64> {
        self.limits.get(&resource).copied().unwrap_or(resource.default_limit())
    }

    /// `quota` with these limits where it has none.
    #[must_use]
    pub fn apply_to(&self, quota: Quota) -> Quota {
        let mut limits = self.limits.clone();
        limits.extend(quota.limits);
        Quota { limits, ..quota }
    }

    /// Requires in `txn` that the defaults are unchanged since `revision`.
    pub(super) fn require_unchanged(revision: Option<Revision>, txn: &mut Txn) {
        let key = DefaultQuota::key_of(DefaultQuota::ID);
        txn.as_read(key, revision);
    }
}

impl Record for DefaultQuota {
    const TABLE: &'static str = "net-quota-default/";
    const ABOUT: About<DefaultQuota> = About::new("default network quota", WrittenBy::Both, RecordLimit::Operators)
        .with_redaction(Redaction::Included);
    type Stored = pb::DefaultQuota;
    type Id = str;

    fn id(&self) -> String {
        DefaultQuota::ID.to_owned()
    }

    fn to_stored(&self) -> pb::DefaultQuota {
        let limit = |(resource, most): (&Resource, &Option<u64>)| pb::Limit {
            resource: resource.name().to_owned(),
            most: *most,
        };
        pb::DefaultQuota { limits: self.limits.iter().map(limit).collect() }
    }

    fn from_stored(stored: pb::DefaultQuota) -> Result<DefaultQuota, String> {
        // Resource names from a newer release are ignored.
        let limit = |limit: pb::Limit| Resource::named(&limit.resource).map(|resource| (resource, limit.most));
        Ok(DefaultQuota { limits: stored.limits.into_iter().filter_map(limit).collect() })
    }
}
