//! The ids of deleted images. They cannot be reused, because servers and tenants' scripts still refer to them.
//!
//! Each project retains its newest ones, whose value is `OWNER/TIME`. Those of public images and of earlier releases have an
//! empty value, and are retained for ever. Those of a deleted project expire.

use std::time::Duration;

use store::limit::OwnerLocation;
use store::{Index, Key, OwnerField, OwnerKind, Reader, RecordLimit, Redaction, Table, Txn, WrittenBy};
use world::{TimeBounds, Wall};

use crate::image::{Image, ImageId, Visibility};

const PREFIX: &str = "image-deleted/";
/// How long a deleted project retains an id after the image's deletion: other projects may have used the image.
const ORPHAN_RETENTION: Duration = Duration::from_secs(400 * 24 * 60 * 60);
/// The index of tombstones by their values: by owner, and then by age.
const BY_AGE: &str = "deleted image by age";

/// The table of deleted images' ids.
pub const TOMBSTONES: &[Table] = &[Table::of_keys(
    PREFIX,
    "deleted image id",
    WrittenBy::Both,
    RecordLimit::History {
        setting: "limits.deleted_images",
        owner: OwnerField { kind: OwnerKind::Project, location: OwnerLocation::Value(owner_in) },
        surplus,
    },
)
.with_redaction(Redaction::Included)];

/// The index that finds a project's oldest tombstones.
pub(crate) fn index() -> Index {
    Index::new(BY_AGE, PREFIX, |_, value| {
        owner_in(value).map(|_| String::from_utf8_lossy(value).into_owned()).into_iter().collect()
    })
}

/// The key that prevents the reuse of `id`.
pub(crate) fn key(id: ImageId) -> Key {
    Key::from(format!("{PREFIX}{id}"))
}

/// Whether `id` cannot be used for a new image. The bin counts too, since many deletions displace a tombstone.
pub fn is_retired(reader: &Reader<'_>, id: ImageId) -> bool {
    reader.entry(&key(id)).is_some() || crate::held::contains(reader, id)
}

/// Adds the tombstone of `image` to `txn`, which deletes it at `now`.
pub(crate) fn add(image: &Image, now: Wall, txn: &mut Txn) {
    let is_permanent = image.visibility == Visibility::Public;
    txn.put(
        key(image.id),
        if is_permanent { String::new() } else { format!("{}/{:016x}", image.owner, now.as_micros()) },
    );
}

/// Whether a stored tombstone is retained for ever.
pub(crate) fn is_permanent(stored: &store::Entry) -> bool {
    stored.record().is_some_and(|value| owner_in(value).is_none())
}

/// The first owner of tombstones after `previous`, which is empty at the start.
pub fn find_next_owner<'r>(reader: &'r Reader<'_>, previous: &str) -> Option<&'r str> {
    // It sorts after every hexadecimal time.
    let after = format!("{previous}/g");
    let (term, _) = reader.terms_under(BY_AGE, "", (Some(&after), None)).next()?;
    owner_in(term.as_bytes())
}

/// The tombstones of the deleted project `owner` that have expired.
pub fn find_expired<'r>(reader: &'r Reader<'_>, owner: &str, time: TimeBounds) -> impl Iterator<Item = &'r Key> {
    let oldest_retained = format!("{owner}/{:016x}", time.earliest().before(ORPHAN_RETENTION).as_micros());
    reader.terms_under(BY_AGE, &format!("{owner}/"), (None, Some(&oldest_retained))).map(|(_, key)| key)
}

fn owner_in(value: &[u8]) -> Option<&str> {
    str::from_utf8(value).ok()?.rsplit_once('/').map(|(owner, _)| owner)
}

/// The oldest tombstones of the owner of a new one, beyond the `max` that are retained.
fn surplus(reader: &Reader<'_>, _new: &Key, value: &[u8], max: usize) -> Vec<Key> {
    let Some((owner, tally)) = owner_in(value).zip(reader.tally()) else { return Vec::new() };
    let stored = tally.account(OwnerKind::Project, owner).in_table(PREFIX).records;
    let excess = usize::try_from(stored + 1).unwrap_or(usize::MAX).saturating_sub(max);
    reader.terms_under(BY_AGE, &format!("{owner}/"), (None, None)).take(excess).map(|(_, key)| key.clone()).collect()
}
