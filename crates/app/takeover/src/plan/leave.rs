//! Checks that each id of `--leave` has one owner. A tenant can give an image the id of another project's resource.

use std::collections::{BTreeMap, BTreeSet};

use telemetry::problems::printable;

use super::report::Note;
use crate::document::{Document, Inventory, ItemKind};

/// An id of `--leave` matches resources of several owners.
#[derive(Debug, thiserror::Error)]
#[error(
    "--leave {id} is ambiguous: it matches {}. Delete one of them in the source, or omit the id, also from `prepare`",
    printable(.resources)
)]
pub struct AmbiguousLeave {
    id: String,
    resources: String,
}

/// `others` are the resources of the services that are not imported.
pub(crate) fn check_leave(
    leave: &BTreeSet<String>,
    inventory: &Inventory,
    others: &[Note],
) -> Result<(), AmbiguousLeave> {
    for id in leave {
        let mut kinds_by_owner = BTreeMap::new();
        for document in inventory.iter().filter(|document| document.id == *id) {
            kinds_by_owner.entry(find_owner(document)).or_insert(document.kind.noun());
        }
        for note in others.iter().filter(|note| note.id == *id) {
            kinds_by_owner.entry(note.project.as_deref()).or_insert(note.kind);
        }
        if kinds_by_owner.len() > 1 {
            let resources = kinds_by_owner.into_iter().map(|(owner, kind)| match owner {
                Some(project) => format!("the {kind} of project {project}"),
                None => format!("the shared {kind}"),
            });
            return Err(AmbiguousLeave { id: id.clone(), resources: Vec::from_iter(resources).join(" and ") });
        }
    }
    Ok(())
}

fn find_owner(document: &Document) -> Option<&str> {
    if document.kind == ItemKind::Image {
        return document.body["owner"].as_str();
    }
    // A project's access is related to the project and its quotas, which are shared and have the same id.
    document.project.as_deref().filter(|project| *project != document.id)
}
