//! The steps that restores from a file and from a snapshot share.

use std::fs;
use std::io::BufReader;
use std::path::{Path, PathBuf};

use anyhow::Context;
use async_trait::async_trait;
use cell_backup::inventory::Inventory;
use config::restored::CONFIRM_COMMAND;
use coordinator::CarryMode;
use daemon::home::{Home, INSTALLED};
use store::port::Snapshot;
use store::{Generation, ReadError};
use store_admin::copy::Source;
use store_admin::copy::backup::Reader;
use store_format::{Mark, State};
use world::World;

use crate::store_location::{self, StoreLocation, carry};

/// The error of a restore that was not confirmed.
pub(super) fn unconfirmed(generation: Generation) -> anyhow::Error {
    anyhow::anyhow!(
        "nothing was changed yet. The restored cell is generation {generation}. All changes since the backup are lost, but nodes \
         keep their guests, and `mainstay status` lists those that the cell does not know. No other control plane of the \
         cell may run afterwards: nodes refuse it. To continue, add --yes-new-generation"
    )
}

/// The step that follows the start of a restored cell.
pub(super) fn describe_confirmation() -> String {
    format!("unless this is a rehearsal, resume backups, fencing and writes to buckets: {CONFIRM_COMMAND}")
}

/// The command that starts the control process of `home`.
pub(super) fn start_command(home: &Home) -> String {
    match is_installed(home) {
        true => "mainstay host setup, with --replace-node if its node has lost its home".to_owned(),
        false => format!("mainstay serve --home {}, with the options that the cell had", home.path("").display()),
    }
}

/// Whether it is the home of the package's units.
pub(super) fn is_installed(home: &Home) -> bool {
    fs::canonicalize(INSTALLED).is_ok_and(|installed| installed == home.path(""))
}

/// A warning if `home` lacks keys that the backup's secrets need; otherwise empty.
pub(super) fn missing_keys(inventory: &Inventory, home: &Home) -> String {
    // Without the unlock key this is unknown, and the cell reports it when it starts.
    let Ok(held) = home.secrets_keys() else { return String::new() };
    let missing: Vec<&str> =
        inventory.secrets_keys.iter().map(String::as_str).filter(|id| held.get(id).is_none()).collect();
    if missing.is_empty() {
        return String::new();
    }
    format!(
        "warning: {} lacks the secrets key {}, so credentials and encrypted volumes of this backup could not be used. \
         Use a copy of pki/ from the time of the backup\n",
        home.path("pki").display(),
        missing.join(", ")
    )
}

/// Renames a store that the cell was copied out of, so that its home can be filled again. Returns whether the store at
/// `file`, if any, may be filled.
pub(super) async fn set_aside(file: &Path) -> anyhow::Result<bool> {
    if !file.exists() {
        return Ok(true);
    }
    let engine = store_embedded::open(file, |_| {}).context("cannot open the existing store; is its cell stopped?")?;
    let (mark, to_fill) = (Mark::of(&engine).await?, store_location::is_fillable(&engine).await?);
    engine.close().await;
    let Some((Mark { state: State::Abandoned, generation, .. }, _)) = mark else { return Ok(to_fill) };
    let aside = file.with_extension(format!("db.left-for-{generation}"));
    fs::rename(file, &aside).with_context(|| format!("cannot rename the abandoned store to {}", aside.display()))?;
    Ok(true)
}

/// A file of records as the source for filling a store.
pub(super) struct RecordsFile<'a> {
    pub(super) path: PathBuf,
    /// Its name in the mark of the filled store.
    pub(super) origin: String,
    pub(super) inventory: &'a Inventory,
}

impl RecordsFile<'_> {
    /// Fills the store at `location`. Returns its generation, which is at least `generation`.
    pub(super) async fn fill(
        &self,
        world: &World,
        home: &Home,
        location: &StoreLocation,
        generation: Generation,
    ) -> anyhow::Result<Generation> {
        home.note_generation(generation)?;
        let (target, generation) = location.open_to_fill(world, home, generation).await?;
        let header = &self.inventory.header;
        let mut arriving = Mark {
            state: State::Filling,
            location: self.origin.clone(),
            generation,
            at: world.wall(),
            format: header.cell_format,
        };
        let converted = daemon::conversion::convert_backup(&mut arriving, self.open().await?).await?;
        // In the last commit, so that no crash leaves a cell that takes itself for the original.
        let mut as_copy = config::restored::mark_as_copy();
        as_copy.merge(converted);
        let filled =
            store_admin::copy::fill(self, &*target.store, &arriving, &carry(CarryMode::Restored), as_copy).await;
        let filled = filled.with_context(|| format!("the restore of revision {} did not complete", header.revision));
        target.close().await;
        filled.map(|_| generation)
    }
}

#[async_trait]
impl Source for RecordsFile<'_> {
    async fn open(&self) -> Result<Box<dyn Snapshot>, ReadError> {
        let failed = |error: &dyn std::fmt::Display| ReadError { reason: format!("{}: {error}", self.path.display()) };
        let file = fs::File::open(&self.path).map_err(|error| failed(&error))?;
        Ok(Box::new(Reader::open(BufReader::new(file)).map_err(|error| failed(&error))?))
    }
}
