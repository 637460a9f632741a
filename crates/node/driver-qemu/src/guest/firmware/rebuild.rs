//! Replaces the UEFI variables in a rebuild, and restores them if the rebuild is rolled back.
//!
//! The new variables are staged before any disk is changed, and committed after the old disk is gone. The node is not
//! told when a rebuild has succeeded, so the previous variables stay until the next rebuild. A rollback is recognized
//! as a reconfiguration to another target than the rebuild's.

use std::path::Path;

use driver::{GuestSpec, Security};
use qemu::files::{remove_synced, rename_synced, write_atomic};
use qemu::{Context, Result};

use super::{VARIABLES, read_if_exists};

/// The new variables; absent if the rebuilt guest has no encrypted ones.
pub(super) const STAGED: &str = "staged.luks";
const PREVIOUS: &str = "previous.luks";
/// The target of the last rebuild. While it exists, [`PREVIOUS`] is valid.
const TARGET: &str = "rebuild";

/// The parts of a specification that its variables depend on, and that only a rebuild changes.
pub(super) fn target(spec: &GuestSpec) -> String {
    format!("{} {}", spec.image.sha256, Security::of(&spec.hardware).secure_boot)
}

/// Replaces the variables with the staged ones.
pub(super) fn commit(state_dir: &Path, target: &str) -> Result<()> {
    const CANNOT: &str = "cannot reset the guest's UEFI variables";
    if !state_dir.exists() {
        return Ok(());
    }
    let [current, staged, previous, record] = [VARIABLES, STAGED, PREVIOUS, TARGET].map(|name| state_dir.join(name));
    // A repeated rebuild must not take its own variables for the previous ones.
    if read_if_exists(&record)?.as_deref() != Some(target.as_bytes()) {
        remove_synced(&record)?;
        copy(&current, &previous)?;
        write_atomic(&record, target.as_bytes()).context(CANNOT)?;
    }
    if staged.exists() { rename_synced(&staged, &current).context(CANNOT) } else { remove_synced(&current) }
}

/// Restores the previous variables, if the last rebuild had another target.
pub(super) fn roll_back(state_dir: &Path, target: &str) -> Result<()> {
    let record = state_dir.join(TARGET);
    if read_if_exists(&record)?.is_none_or(|found| found == target.as_bytes()) {
        return Ok(());
    }
    copy(&state_dir.join(PREVIOUS), &state_dir.join(VARIABLES))?;
    remove_synced(&record)?;
    remove_synced(&state_dir.join(PREVIOUS))
}

/// Copies a file atomically, or its absence.
pub(super) fn copy(from: &Path, to: &Path) -> Result<()> {
    match read_if_exists(from)? {
        Some(content) => write_atomic(to, &content).context("cannot copy the guest's UEFI variables"),
        None => remove_synced(to),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_rollback_restores_the_previous_variables() {
        let dir = tempfile::tempdir().unwrap();
        let write = |name: &str, content: &str| std::fs::write(dir.path().join(name), content).unwrap();
        let current = || std::fs::read_to_string(dir.path().join(VARIABLES)).ok();
        write(VARIABLES, "old");
        for _attempt in 0..2 {
            write(STAGED, "new");
            commit(dir.path(), "b").unwrap();
        }
        roll_back(dir.path(), "b").unwrap();
        assert_eq!(current().as_deref(), Some("new"));
        roll_back(dir.path(), "a").unwrap();
        assert_eq!(current().as_deref(), Some("old"));

        write(VARIABLES, "changed");
        roll_back(dir.path(), "a").unwrap();
        commit(dir.path(), "bios").unwrap();
        assert_eq!(current(), None);
        roll_back(dir.path(), "a").unwrap();
        assert_eq!(current().as_deref(), Some("changed"));
    }
}
