//! The volumes and snapshots in each pool, and their sizes. The disks of all nodes count as the pool [`LOCAL`].

use config::pools::LOCAL;
use store::{Index, Reader, Terms};

use crate::resource::ResourceKind;
use crate::volume::VolumeRecord;

/// Finds volumes and snapshots by the id of their pool. It also has the terms `POOL/KIND/GIB`, so that sums decode nothing.
pub const BY_POOL: &str = "volume by pool";

pub(crate) fn index() -> Index {
    Index::of::<VolumeRecord>(BY_POOL, terms)
}

fn terms(volume: &VolumeRecord, terms: &mut Terms) {
    let kind = volume.resource_kind();
    let pool = volume.pool.as_deref().or(volume.host().map(|_| LOCAL));
    if let Some(pool) = pool.filter(|_| kind != ResourceKind::Backups) {
        terms.add(pool);
        terms.add(format_args!("{pool}/{}/{}", kind.noun(), volume.gib));
    }
}

/// The number of volumes or snapshots in `pool`, and their provisioned size in GiB.
pub fn total(reader: &Reader<'_>, pool: &str, kind: ResourceKind) -> (u64, u64) {
    let prefix = format!("{pool}/{}/", kind.noun());
    let terms = reader.terms_under(BY_POOL, &prefix, (None, None));
    let sizes = terms.filter_map(|(term, _)| term.strip_prefix(prefix.as_str())?.parse::<u64>().ok());
    sizes.fold((0, 0), |(count, sum), gib| (count + 1, sum + gib))
}
