//! Creates a home from the files in a backup.
//!
//! The result counts as the home that created the cell, whichever control host the files are from. `cell.json` is written last.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use anyhow::Context;
use cell_backup::files::ArchivedFile;
use cell_backup::repository::CellId;
use pki::UnlockKey;
use store::Generation;

use super::{Cell, Home, StoredAt, make_dir, unlock, write_private};

impl Home {
    /// The identity of its cell in backups.
    pub fn cell_id(&self) -> CellId {
        CellId { name: self.cell.name.clone(), tag: self.cell.tag.clone() }
    }

    /// Creates the home `dir`. `keys` include its unlock key, and `store` replaces the location that the files state.
    pub fn from_backup(
        dir: &Path,
        files: Vec<ArchivedFile>,
        keys: &[UnlockKey],
        store: Option<&StoredAt>,
        generation: Generation,
    ) -> anyhow::Result<Home> {
        let (settings, mut files): (Vec<_>, Vec<_>) =
            files.into_iter().partition(|it| it.path == Path::new("cell.json"));
        let settings = settings.first().context("the snapshot lacks cell.json: choose another with --snapshot")?;
        let mut cell: Cell =
            serde_json::from_slice(&settings.content).context("the snapshot's cell.json is damaged")?;
        if let Some(joined) = cell.joined.take() {
            // The member's own keys are revoked when a new host takes its name.
            let own = format!("{}-{}", joined.role, joined.name);
            let is_own = |stem: &str| stem.strip_prefix("token-").unwrap_or(stem) == own;
            files.retain(|file| !file.path.file_stem().is_some_and(|stem| is_own(&stem.to_string_lossy())));
        }
        cell.store = store.cloned().unwrap_or(cell.store);
        make_dir(dir)?;
        let home = Home { dir: fs::canonicalize(dir).context("the home cannot be found after it was created")?, cell };
        home.prepare()?;
        for file in &files {
            let path = home.path(&file.path);
            path.parent().map_or(Ok(()), make_dir)?;
            write_private(&path, &file.content)?;
            if file.is_executable {
                fs::set_permissions(&path, fs::Permissions::from_mode(0o700))?;
            }
        }
        home.store_named_unlock_keys(&files, keys)?;
        // Without it, a process that starts now would create a new cell in the empty store.
        home.note_generation(generation)?;
        home.save()?;
        Ok(home)
    }

    /// Copies the keys that `files` need from the file of `--unlock-key` into the home, where the service finds them.
    fn store_named_unlock_keys(&self, files: &[ArchivedFile], keys: &[UnlockKey]) -> anyhow::Result<()> {
        let own = self.path(unlock::OWN);
        if unlock::named_file().is_none_or(|named| fs::canonicalize(named).is_ok_and(|named| named == own)) {
            return Ok(());
        }
        let opens = |key: &UnlockKey, file: &ArchivedFile| {
            let name = file.path.file_name().unwrap_or_default().to_string_lossy();
            key.decrypt(&name, &String::from_utf8_lossy(&file.content)).is_ok()
        };
        let needed = keys.iter().filter(|key| files.iter().any(|file| opens(key, file)));
        let mut needed: Vec<String> = needed.map(UnlockKey::write).collect();
        needed.sort();
        needed.dedup();
        write_private(&own, needed.join("\n").as_bytes())
    }
}
