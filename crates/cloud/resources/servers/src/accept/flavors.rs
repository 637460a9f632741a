//! Creating, updating and deleting flavors, and the default flavors of a new cell.
//!
//! Names are unique: the key under `srv/flavor-name/` must be absent.

use bytes::Bytes;
use store::{Key, Reader, Record, Revision, Txn, View};
use telemetry::Cx;

use super::Servers;
use super::error::AcceptError;
use crate::flavor::Flavor;

/// The default flavors of a new cell: id, name, vCPUs, MiB, GiB.
const DEFAULT_FLAVORS: [(&str, &str, u32, u64, u64); 4] = [
    ("1", "m1.tiny", 1, 128, 1),
    ("2", "m1.small", 1, 512, 5),
    ("3", "m1.medium", 2, 1024, 10),
    ("4", "m1.large", 4, 2048, 20),
];
/// Marks that the default flavors were created, so that a deleted one is not recreated.
const DEFAULTS_CREATED_KEY: &str = "srv/first-flavors";
/// The key of the unique index from `name` to flavor.
fn name_key(name: &str) -> Key {
    nodes::aggregate::key_of_name("srv/flavor-name/", name)
}

fn missing(id: &str) -> AcceptError {
    AcceptError::NotFound { kind: "Flavor", id: id.to_owned() }
}

/// The flavor with this id.
pub fn required(reader: &Reader<'_>, id: &str) -> Result<(Flavor, Revision), AcceptError> {
    reader.get::<Flavor>(id)?.ok_or_else(|| missing(id))
}

/// The flavors of a new cell.
pub fn list_defaults() -> impl Iterator<Item = Flavor> {
    DEFAULT_FLAVORS
        .into_iter()
        .map(|(id, name, vcpus, ram_mib, disk_gib)| Flavor::plain(id, name, vcpus, ram_mib, disk_gib))
}

/// The flavors that have the id or the name of `flavor`.
pub fn find_conflicting(reader: &Reader<'_>, flavor: &Flavor) -> Result<Vec<(Flavor, Revision)>, AcceptError> {
    let mut found = Vec::from_iter(reader.get::<Flavor>(&flavor.id)?);
    let namesake = reader.entry(&name_key(&flavor.name)).and_then(store::Entry::record);
    if let Some(id) = namesake.and_then(|id| str::from_utf8(id).ok()).filter(|id| *id != flavor.id) {
        found.extend(reader.get::<Flavor>(id)?);
    }
    Ok(found)
}

/// Adds `flavor` to `txn`, in place of those that conflict with it.
pub fn replace(conflicting: &[(Flavor, Revision)], flavor: &Flavor, txn: &mut Txn) {
    let new_keys = [flavor.key(), name_key(&flavor.name)];
    let mut old_keys = Vec::new();
    for (old, revision) in conflicting {
        txn.unchanged(old.key(), *revision);
        old_keys.extend([old.key(), name_key(&old.name)]);
    }
    // A transaction changes each key at most once.
    for key in old_keys.iter().filter(|key| !new_keys.contains(key)) {
        txn.delete(key.clone());
    }
    for (key, value) in new_keys.into_iter().zip([flavor.encode(), Bytes::copy_from_slice(flavor.id.as_bytes())]) {
        if !old_keys.contains(&key) {
            txn.absent(key.clone());
        }
        txn.put(key, value);
    }
}

impl Servers {
    /// Creates a flavor; its id and name must be unique.
    pub async fn create_flavor(&self, cx: &Cx, flavor: &Flavor) -> Result<(), AcceptError> {
        self.decide(cx, |reader, txn| {
            let name = name_key(&flavor.name);
            if reader.entry(&flavor.key()).is_some() {
                return Err(AcceptError::Conflict(format!("Flavor with ID {} already exists.", flavor.id)));
            }
            if reader.entry(&name).is_some() {
                return Err(AcceptError::Conflict(format!("Flavor with name {} already exists.", flavor.name)));
            }
            replace(&[], flavor, txn);
            Ok(())
        })
        .await
    }

    /// Updates a flavor, except for its id and name. Existing servers are not affected.
    pub async fn change_flavor(
        &self,
        cx: &Cx,
        id: &str,
        change: impl Fn(&mut Flavor) -> Result<(), AcceptError>,
    ) -> Result<Flavor, AcceptError> {
        self.decide(cx, |reader, txn| {
            let (mut flavor, revision) = required(reader, id)?;
            let (id, name) = (flavor.id.clone(), flavor.name.clone());
            change(&mut flavor)?;
            (flavor.id, flavor.name) = (id, name);
            txn.replace(flavor.key(), revision, flavor.encode());
            Ok(flavor)
        })
        .await
    }

    /// Deletes a flavor. Existing servers are not affected.
    pub async fn delete_flavor(&self, cx: &Cx, id: &str) -> Result<(), AcceptError> {
        self.decide(cx, |reader, txn| {
            let (flavor, revision) = required(reader, id)?;
            txn.remove(flavor.key(), revision);
            txn.delete(name_key(&flavor.name));
            Ok(())
        })
        .await
    }
}

/// Creates the default flavors in one commit, unless that was done before.
pub async fn bootstrap(view: &View) -> Result<(), AcceptError> {
    view.decide(create_default_flavors).await.map(drop)
}

fn create_default_flavors(reader: &Reader<'_>, txn: &mut Txn) -> Result<(), AcceptError> {
    let marker = Key::from(DEFAULTS_CREATED_KEY.to_owned());
    if reader.entry(&marker).is_some() {
        return Ok(());
    }
    txn.create(marker, Bytes::from_static(b"1"));
    for flavor in list_defaults() {
        if find_conflicting(reader, &flavor)?.is_empty() {
            replace(&[], &flavor, txn);
        }
    }
    Ok(())
}
