//! `mainstay restore` and `mainstay store copy`: the cell continues in another store, with its next generation.
//!
//! Both can be killed at any point and run again; `store-copy` documents the intermediate states. A partly filled store
//! cannot start a cell. The generation is recorded in the home before the store is created, so two stores of one home
//! never have the same generation.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, bail};
use async_trait::async_trait;
use coordinator::CarryMode;
use store::port::Snapshot;
use store::{Generation, ReadError};
use store_copy::Source;
use store_copy::copy::StoreNames;
use store_format::{Mark, State};
use world::World;
use world::os::OsHost;

use super::args::{Restore, StoreArgs, StoreCommand};
use super::backup::{self, BackupSummary};
use super::stdout;
use super::store_location::{self, StoreLocation, carry};
use crate::home::Home;

/// `mainstay restore`.
pub fn restore(args: &Restore) -> anyhow::Result<()> {
    let summary = backup::read(&args.from)?;
    stdout::write(&summary.text())?;
    let keys = args.keys_from.as_deref().map(Home::open).transpose()?;
    let home = match &keys {
        Some(keys) if !args.home.join("cell.json").exists() => keys.clone(),
        Some(_) | None => Home::open(&args.home)?,
    };
    if home.cell.name != summary.header.cell {
        bail!("the backup is of the cell {}, and these keys are of {}", summary.header.cell, home.cell.name);
    }
    stdout::write(&summary.missing_keys(&home))?;
    let min_generation =
        Generation::new(args.min_generation).with_context(|| format!("--min-generation {}", args.min_generation))?;
    // A restore with the same keys into yet another home must get a later generation.
    let noted = keys.as_ref().map_or(Ok(Generation::FIRST), Home::generation)?;
    let generation = store_location::next_generation([
        summary.header.revision.generation(),
        min_generation,
        home.generation()?,
        noted,
    ])?;
    if !args.yes_new_generation {
        bail!(
            "nothing was changed yet. The restored cell is generation {generation}. All changes since the backup are lost, but nodes \
             keep their guests, and `mainstay status` lists those that the cell does not know. No other control plane of the \
             cell may run afterwards: nodes refuse it. To continue, add --yes-new-generation"
        );
    }
    let home = home.open_or_create_with_same_keys(&args.home)?;
    if let Some(keys) = &keys {
        keys.note_generation(generation)?;
    }
    run(async |world| fill(world, &home, &args.from, &summary, generation).await)?;
    let (lacks, path) = (summary.exclusions(Some(&home)), home.path(""));
    let text = format!("{lacks}the cell is in {}, generation {generation}; start it as before\n", path.display());
    stdout::write(&text).map(drop)
}

async fn fill(
    world: &World,
    home: &Home,
    from: &Path,
    summary: &BackupSummary,
    generation: Generation,
) -> anyhow::Result<()> {
    home.may_hold_store()?;
    if !home.cell.store.is_embedded() {
        bail!(
            "the store of this cell is {}: restore into a home without one (--home DIR --keys-from {}), and \
             copy that to an etcd that has no data of the cell yet (mainstay store copy)",
            home.cell.store,
            home.path("").display()
        );
    }
    let location = StoreLocation::Embedded(home.path(""));
    let file = store_location::file(&home.path(""));
    if !set_aside(&file).await? {
        bail!(
            "{} is the store of a cell: move it away if you do not need it, or restore into another home",
            file.display()
        );
    }
    home.note_generation(generation)?;
    let (target, generation) = location.open_to_fill(world, home, generation).await?;
    let at = world.wall();
    let from = Backup(fs::canonicalize(from)?);
    let arriving = Mark {
        state: State::Filling,
        location: from.0.display().to_string(),
        generation,
        at,
        format: summary.header.cell_format,
    };
    let filled = store_copy::fill(&from, &*target.store, &arriving, &carry(CarryMode::Restored)).await;
    let filled =
        filled.with_context(|| format!("the restore of revision {} did not complete", summary.header.revision));
    target.close().await;
    filled.map(drop)
}

/// Renames a store that the cell was copied out of, so that its home can be filled again. Returns whether the store at
/// `file`, if any, may be filled.
async fn set_aside(file: &Path) -> anyhow::Result<bool> {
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

/// A backup file as the source for filling a store.
struct Backup(PathBuf);

#[async_trait]
impl Source for Backup {
    async fn open(&self) -> Result<Box<dyn Snapshot>, ReadError> {
        let reader = backup::open(&self.0).map_err(|error| ReadError { reason: format!("{error:#}") })?;
        Ok(Box::new(reader))
    }
}

/// `mainstay store …`.
pub fn store(args: &StoreArgs) -> anyhow::Result<()> {
    match &args.command {
        StoreCommand::Copy { from, to } if from == to => bail!("{from} is both source and target of the copy"),
        StoreCommand::Copy { from, to } => run(async |world| copy(world, from, to).await),
    }
}

async fn copy(world: &World, from: &StoreLocation, to: &StoreLocation) -> anyhow::Result<()> {
    let target_home = to.home().filter(|home| home.join("cell.json").exists()).map(Home::open).transpose()?;
    if let Some(target_home) = &target_home {
        target_home.may_hold_store()?;
    }
    let key_home = match from.home() {
        Some(home) => Some(Home::open(home)?),
        None => target_home,
    };
    let key_home =
        key_home.context("the keys of the cell are missing: the source or the target must be a home that has them")?;
    let source = from.open(world, &key_home).await?;
    let is_cell = match Mark::of(&*source.store).await? {
        None => true,
        Some((mark, _)) => mark.state == State::Complete,
    };
    if let Some(home) = to.home().filter(|_| is_cell) {
        // The target may hold the store that the cell was copied from. Rename it only once the source is known to be
        // complete.
        set_aside(&store_location::file(home)).await?;
    }
    let before = source.store.head().await?.generation();
    let mut noted = Vec::new();
    for home in [from.home(), to.home()].into_iter().flatten() {
        noted.push(key_home.open_or_create_with_same_keys(home)?);
    }
    if let Some(other) = noted.iter().find(|home| home.cell.name != key_home.cell.name) {
        bail!("{} is the home of another cell, {}", other.path("").display(), other.cell.name);
    }
    let generation = store_location::next_generation([before, key_home.generation()?])?;
    for home in &noted {
        home.copy_secrets_keys(world, &key_home)?;
        home.note_generation(generation)?;
    }
    let (target, generation) = to.open_to_fill(world, &key_home, generation).await?;
    let ends = StoreNames { from: from.to_string(), to: to.to_string(), at: world.wall() };
    let copied = store_copy::copy(&*source.store, &*target.store, &ends, &carry(CarryMode::Copied)).await;
    let copied = copied.with_context(|| format!("the cell was not copied from {from} to {to}"));
    target.close().await;
    source.close().await;
    let copied = copied?;
    // Done last: until then, rerunning the command finds all other steps complete.
    for home in &mut noted {
        home.set_store_location(to.stored_at())?;
    }
    let text = format!(
        "{} entries were copied from {from} and compared; the cell is in {to}, generation {generation}\n\
         the old store {from} will not start again and may be removed\n",
        copied.entries
    );
    stdout::write(&text).map(drop)
}

fn run(command: impl AsyncFnOnce(&World) -> anyhow::Result<()>) -> anyhow::Result<()> {
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
    runtime.block_on(async {
        let world = OsHost::world(tokio::runtime::Handle::current(), &std::env::temp_dir());
        command(&world).await
    })
}

#[cfg(test)]
mod tests {
    use pki::Role;
    use store::{Entry, Key, Revision, Value};
    use store_copy::backup::{Header, Writer};

    use super::*;
    use crate::home::{HomeOptions, JoinedIdentity, StoredAt};

    #[test]
    fn restore_can_use_the_keys_of_a_joined_home() {
        let dir = tempfile::tempdir().unwrap();
        let keys = dir.path().join("keys");
        let runtime = tokio::runtime::Runtime::new().unwrap();
        let world = OsHost::world(runtime.handle().clone(), dir.path());
        let mut home = Home::open_or_create(&world, &keys, &HomeOptions::default()).unwrap();
        home.cell.joined = Some(JoinedIdentity { role: "control".into(), name: "c2".into() });
        home.set_store_location(StoredAt::Embedded).unwrap();

        let (revision, at) = (Revision::from_u64(1), world.wall());
        let (mut writer, begin) = Writer::begin(&Header {
            cell: home.cell.name,
            revision,
            at,
            release: "1".into(),
            cell_format: proto::release::Format::CURRENT,
        });
        let entry = Entry { value: Value::Record("text".into()), created: revision, modified: revision };
        let file = [&begin[..], &writer.page(&[(Key::from("a"), entry)]), &writer.end()].concat();
        let from = dir.path().join("backup");
        fs::write(&from, file).unwrap();

        let into = |home: &Path| {
            let (home, from, keys_from) = (home.to_owned(), from.clone(), Some(keys.clone()));
            restore(&Restore { home, from, keys_from, min_generation: 0, yes_new_generation: true })
        };
        let restored = dir.path().join("restored");
        into(&restored).unwrap();
        assert!(Home::open(&restored).unwrap().roles(&[Role::Store]).is_ok());
        let refused = into(&keys).unwrap_err().to_string();
        assert!(refused.contains("has joined the cell as control/c2"), "{refused}");

        // Nodes would treat two restores with the same generation as one cell.
        let another = dir.path().join("another");
        into(&another).unwrap();
        let generation = |home: &Path| Home::open(home).unwrap().generation().unwrap().as_u64();
        assert!(generation(&restored) < generation(&another));

        // Losing a disk also removes the contents of its mount point.
        fs::remove_dir_all(another.join("store")).unwrap();
        into(&another).unwrap();
    }
}
