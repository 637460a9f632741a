//! Removes the imported users, rights and images that the source has deleted since an earlier `prepare`.
//!
//! [`identity::import::prune`] decides which of them are retained.

use importer::{Action, Presence};

use crate::cell::{Cell, CellError, Run};
use crate::document::{Inventory, ItemKind, Key};
use crate::listing;
use crate::manifest::Manifest;
use crate::options::Options;
use crate::translate::identity::UNLISTED;

/// Prunes the resources that `shared` lacks, which must be a complete reading of the source with this fingerprint. Returns
/// a line for each user and image that is retained. Call it before the import, since a new resource may have an old name.
pub fn remove_deleted(
    fingerprint: &str,
    cell: &dyn Cell,
    run: &Run,
    shared: &Inventory,
) -> Result<Vec<String>, CellError> {
    let options = Options::default();
    let has_unlisted_actors = shared.of_kind(ItemKind::Domain).any(|domain| domain.body[UNLISTED].is_string());
    let mut lines = Vec::new();
    for (kind, table) in listing::TABLES {
        if has_unlisted_actors && matches!(kind, ItemKind::User | ItemKind::Group) {
            continue;
        }
        let ids: Vec<&str> = shared.of_kind(kind).map(|document| document.id.as_str()).collect();
        let listings = listing::encode(fingerprint, table, &ids);
        let manifest = Manifest::new(&listings, &options);
        if let Some(failure) = manifest.apply(cell, run, Action::Create, &|_, _| {})?.first() {
            return Err(CellError::Refused(format!(
                "cannot remove a {kind} that the source has deleted: {}",
                failure.error
            )));
        }
        if matches!(kind, ItemKind::User | ItemKind::Image) {
            for (_, presence) in manifest.check(cell)? {
                let Presence::Changed(retained) = presence else { continue };
                let describe = |id| {
                    format!("{} is deleted in the source, but retained: projects here can use it", Key::new(kind, id))
                };
                lines.extend(retained.iter().map(describe));
            }
        }
    }
    Ok(lines)
}
