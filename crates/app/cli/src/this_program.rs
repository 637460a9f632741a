//! The path of this executable, for starting it again.

use std::path::PathBuf;

use anyhow::Context;

/// The suffix that Linux appends to the path of a deleted file.
const REPLACED: &str = " (deleted)";

/// The path of this executable. After an upgrade it refers to the new release, which can run beside this one, as on any
/// other host.
pub fn path() -> anyhow::Result<PathBuf> {
    std::env::current_exe().map(strip_deleted_suffix).context("cannot find the path of this program")
}

fn strip_deleted_suffix(file: PathBuf) -> PathBuf {
    match file.to_str().and_then(|file| file.strip_suffix(REPLACED)) {
        Some(name) => name.into(),
        None => file,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replaced_program_is_found_under_its_name() {
        assert_eq!(strip_deleted_suffix("/usr/bin/mainstay (deleted)".into()), PathBuf::from("/usr/bin/mainstay"));
        assert_eq!(strip_deleted_suffix("/opt/mainstay".into()), PathBuf::from("/opt/mainstay"));
    }
}
