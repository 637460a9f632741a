//! The refusals that only the importer knows: those of a rehearsal, and the conflicts with a real cell.

use std::collections::{BTreeMap, BTreeSet};

use importer::order::Schedule;
use importer::{Action, ImportError, Presence};

use crate::cell::{Cell, CellError};
use crate::document::{Inventory, ItemKind, Key};
use crate::findings::Findings;
use crate::manifest::{Entry, Manifest};
use crate::scratch::rehearse;

/// `inventory` also has the documents that are left behind.
pub(super) fn add_refusals(
    manifest: &Manifest<'_>,
    inventory: &Inventory,
    cell: Option<&dyn Cell>,
    findings: &mut Findings,
) -> Result<(), CellError> {
    let mut errors: BTreeMap<Key, ImportError> =
        rehearse(manifest)?.into_iter().map(|failure| (failure.key, failure.error)).collect();
    let entries = manifest.entries();
    let keys: BTreeSet<&Key> = entries.iter().map(|entry| &entry.key).collect();
    for entry in entries {
        // The importer could only say that the needed resource does not exist.
        if let Some(error) = errors.get_mut(&entry.key)
            && let Some(cause) = explain_absent_need(entry, &keys, inventory)
        {
            *error = ImportError::Refused(cause);
        }
    }
    for (entry, presence) in cell.map(|cell| manifest.check(cell)).transpose()?.unwrap_or_default() {
        if let Presence::Conflict(cause) = presence {
            errors.entry(entry.key.clone()).or_insert(ImportError::Conflict(cause));
        }
    }

    // A conflict of a shared network blocks the projects with ports in it, as it would in the import.
    let mut schedule = Schedule::new(entries.iter().map(|entry| &entry.item), Action::Create);
    while let Some(wave) = schedule.next_wave() {
        for position in wave {
            schedule.record(position, errors.get(&entries[position].key).cloned().map_or(Ok(()), Err));
        }
    }
    for (entry, result) in entries.iter().zip(schedule.finish()) {
        let cause = match errors.get(&entry.key).cloned().or(result.err()) {
            None => continue,
            Some(ImportError::Blocked(needed)) if needed == entry.document.key() => continue,
            Some(ImportError::Blocked(needed)) => {
                // A cutover prints only its projects' refusals, so they repeat the cause of a shared resource.
                let is_shared =
                    inventory.get(needed.kind, &needed.id).is_some_and(|document| document.project.is_none());
                let cause = errors.get(&needed).filter(|_| is_shared).map(|cause| format!(": {cause}"));
                format!("it needs {needed}, which is refused{}", cause.unwrap_or_default())
            }
            Some(error) if entry.key == entry.document.key() => error.to_string(),
            Some(error) => format!("{}: {error}", entry.key),
        };
        findings.refuse(entry.document, cause);
    }
    Ok(())
}

fn explain_absent_need(entry: &Entry<'_>, keys: &BTreeSet<&Key>, inventory: &Inventory) -> Option<String> {
    let mut absent = entry.item.relations().needs.into_iter().filter(|needed| !keys.contains(needed));
    absent.find_map(|needed| match inventory.get(needed.kind, &needed.id) {
        Some(_) => Some(format!("it needs {needed}, which is not imported")),
        None if needed.kind == ItemKind::Project => Some("its project no longer exists in the source".to_owned()),
        None => None,
    })
}
