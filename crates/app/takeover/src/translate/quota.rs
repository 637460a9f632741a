//! Translates the default quotas. A value that equals the built-in one is omitted, since a set quota lifts the cell's own limit.

use importer::compute::{Item, SharedItem, SharedRecord};
use networks::quota::{DefaultQuota, Resource};
use placement::quota::{DEFAULTS, Defaults, VOLUME_DEFAULTS};

use crate::document::Document;
use crate::members::{Members, Refusal};

pub(super) fn translate_defaults(document: &Document) -> Result<Vec<importer::Item>, Refusal> {
    let given = Members::new(&document.body["limits"]);
    let record = if document.id == "network" {
        let mut defaults = DefaultQuota::default();
        for resource in Resource::ALL {
            // A negative limit means none.
            let limit = given.number::<i64>(resource.name())?.map(|limit| u64::try_from(limit).ok());
            defaults
                .limits
                .extend(limit.filter(|limit| *limit != resource.default_limit()).map(|limit| (resource, limit)));
        }
        SharedRecord::NetworkDefaults(defaults)
    } else {
        let mut defaults = Defaults::default();
        // Backup policies need more than Cinder's number of backups.
        for (name, built_in) in DEFAULTS.iter().chain(VOLUME_DEFAULTS).filter(|(name, _)| *name != "backups") {
            let limit = given.number::<i64>(name)?.filter(|limit| limit != built_in);
            defaults.limits.extend(limit.map(|limit| ((*name).to_owned(), limit)));
        }
        SharedRecord::Defaults(defaults)
    };
    let source = Members::new(&document.body).text("mainstay:source")?.to_owned();
    Ok(vec![Item::Shared(Box::new(SharedItem { source, record })).into()])
}
