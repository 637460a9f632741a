//! Detects state that was encrypted with another key. A rebuild creates a new key if the store has lost the old one.
//!
//! Such state is set aside under its key's fingerprint, because a restored backup may bring that key back.

use std::path::Path;

use qemu::files::{rename_synced, write_atomic};
use qemu::{Context, Result};
use ring::digest::{SHA256, digest};

use super::read_if_exists;

pub(super) const FINGERPRINT: &str = "fingerprint";

fn fingerprint(key: &str) -> String {
    hex::encode(digest(&SHA256, format!("firmware state key {key}").as_bytes()))
}

/// Whether the state in `state_dir` belongs to a key other than `key`.
pub(super) fn has_other_key(state_dir: &Path, key: &str) -> Result<bool> {
    Ok(read_if_exists(&state_dir.join(FINGERPRINT))?.is_some_and(|found| found != fingerprint(key).as_bytes()))
}

/// Makes `state_dir` the directory for the state of `key`. The guest must be stopped.
pub(super) fn ensure_dir(state_dir: &Path, key: &str) -> Result<()> {
    const CANNOT: &str = "cannot create the guest's firmware state";
    let (file, own) = (state_dir.join(FINGERPRINT), fingerprint(key));
    match read_if_exists(&file)? {
        Some(found) if found == own.as_bytes() => return Ok(()),
        Some(found) => {
            let aside = state_dir.with_extension(&*String::from_utf8_lossy(&found));
            rename_synced(state_dir, &aside).context(CANNOT)?;
        }
        None => {}
    }
    let earlier = state_dir.with_extension(&own);
    if earlier.exists() {
        return rename_synced(&earlier, state_dir).context(CANNOT);
    }
    std::fs::create_dir_all(state_dir).and_then(|()| write_atomic(&file, own.as_bytes())).context(CANNOT)
}

#[cfg(test)]
mod tests {
    use super::super::tpm::{ensure_state, read_state};
    use super::*;

    #[test]
    fn new_key_gets_a_new_tpm_and_the_old_key_its_own() {
        let guest = tempfile::tempdir().unwrap();
        let dir = guest.path().join("firmware");
        let load = |key: &str, stored: &[u8]| {
            ensure_dir(&dir, key).unwrap();
            ensure_state(&dir, stored).unwrap();
            read_state(&dir).unwrap()
        };
        assert_eq!(load("lost", b"sealed"), b"sealed");
        assert_eq!(load("lost", b""), b"sealed");
        assert_eq!((has_other_key(&dir, "lost"), has_other_key(&dir, "new")), (Ok(false), Ok(true)));
        assert_eq!(load("new", b""), b"");
        assert_eq!(has_other_key(&dir, "new"), Ok(false));
        assert_eq!(load("lost", b"older"), b"sealed");
    }
}
