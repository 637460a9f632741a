//! `mainstay restore` and `mainstay store copy`: the cell goes on in another store, in its next generation.
//!
//! Both may be killed anywhere and run again: `store-copy` says what stands in between. A half-filled store starts no cell,
//! and the note of the generation in the home is written before the store is made, so that no two stores of one home are
//! ever of the same generation.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, bail};
use async_trait::async_trait;
use coordinator::Carried;
use store::port::Snapshot;
use store::{Generation, ReadError};
use store_copy::Source;
use store_copy::copy::Ends;
use store_format::{Mark, State};
use world::World;
use world::os::OsHost;

use super::args::{Restore, StoreArgs, StoreCommand};
use super::backup::{self, Held};
use super::stdout;
use super::store_location::{self, StoreLocation, carry};
use crate::home::Home;

/// `mainstay restore`.
pub fn restore(args: &Restore) -> anyhow::Result<()> {
    let held = backup::read(&args.from)?;
    stdout::write(&held.text())?;
    let keys = args.keys_from.as_deref().map(Home::open).transpose()?;
    let home = match &keys {
        Some(keys) if !args.home.join("cell.json").exists() => keys.clone(),
        Some(_) | None => Home::open(&args.home)?,
    };
    if home.cell.name != held.header.cell {
        bail!("the backup is of the cell {}, and these keys are of {}", held.header.cell, home.cell.name);
    }
    let at_least = Generation::new(args.at_least).with_context(|| format!("--at-least {}", args.at_least))?;
    // Whoever restores with the same keys into yet another home must come to a later one.
    let noted = keys.as_ref().map_or(Ok(Generation::FIRST), Home::generation)?;
    let generation = store_location::after([held.header.revision.generation(), at_least, home.generation()?, noted])?;
    if !args.yes_new_generation {
        bail!(
            "nothing was changed yet. The restored cell is generation {generation}. All changes since the backup are lost, but nodes \
             keep their guests, and `mainstay status` lists those that the cell does not know. No other control plane of the \
             cell may run afterwards: nodes refuse it. To continue, add --yes-new-generation"
        );
    }
    let home = home.open_or_make_beside(&args.home)?;
    if let Some(keys) = &keys {
        keys.note_generation(generation)?;
    }
    run(async |world| fill(world, &home, &args.from, &held, generation).await)?;
    let (lacks, place) = (held.lacks(Some(&home)), home.path(""));
    let text = format!("{lacks}the cell is in {}, generation {generation}; start it as before\n", place.display());
    stdout::write(&text).map(drop)
}

async fn fill(world: &World, home: &Home, from: &Path, held: &Held, generation: Generation) -> anyhow::Result<()> {
    home.may_hold_store()?;
    if !home.cell.store.is_embedded() {
        bail!(
            "the store of this cell is {}: restore into a home without one (--home DIR --keys-from {}), and copy that to an \
             etcd that holds nothing of the cell yet (mainstay store copy)",
            home.cell.store,
            home.path("").display()
        );
    }
    let place = StoreLocation::Embedded(home.path(""));
    let file = store_location::file(&home.path(""));
    if !set_aside(&file).await? {
        bail!(
            "{} is the store of a cell: move it away if you do not need it, or restore into another home",
            file.display()
        );
    }
    home.note_generation(generation)?;
    let (target, generation) = place.open_to_fill(world, home, generation).await?;
    let at = world.wall();
    let from = Backup(fs::canonicalize(from)?);
    let arriving = Mark {
        state: State::Arriving,
        place: from.0.display().to_string(),
        generation,
        at,
        format: held.header.cell_format,
    };
    let filled = store_copy::fill(&from, &*target.store, &arriving, &carry(Carried::Restored)).await;
    let filled = filled.with_context(|| format!("the restore of revision {} has not ended", held.header.revision));
    target.close().await;
    filled.map(drop)
}

/// Renames a store that was left for another place, so that its home can be filled again. Whether what is there now, if
/// anything, may be filled.
async fn set_aside(file: &Path) -> anyhow::Result<bool> {
    if !file.exists() {
        return Ok(true);
    }
    let engine =
        store_embedded::open(file, |_| {}).context("cannot open the store that is there; is its cell stopped?")?;
    let (mark, to_fill) = (Mark::of(&engine).await?, store_location::is_to_fill(&engine).await?);
    engine.close().await;
    let Some((Mark { state: State::Left, generation, .. }, _)) = mark else { return Ok(to_fill) };
    let aside = file.with_extension(format!("db.left-for-{generation}"));
    fs::rename(file, &aside)
        .with_context(|| format!("cannot rename the store that was left to {}", aside.display()))?;
    Ok(true)
}

/// A backup as what a store is filled from.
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
    let there = to.home().filter(|home| home.join("cell.json").exists()).map(Home::open).transpose()?;
    if let Some(there) = &there {
        there.may_hold_store()?;
    }
    let whose = match from.home() {
        Some(home) => Some(Home::open(home)?),
        None => there,
    };
    let whose =
        whose.context("the keys of the cell are missing: the source or the target must be a home that has them")?;
    let source = from.open(world, &whose).await?;
    let is_cell = match Mark::of(&*source.store).await? {
        None => true,
        Some((mark, _)) => mark.state == State::Here,
    };
    if let Some(home) = to.home().filter(|_| is_cell) {
        // It came from there. Not before it is known that what is to go back is all here.
        set_aside(&store_location::file(home)).await?;
    }
    let before = source.store.head().await?.generation();
    let mut noted = Vec::new();
    for home in [from.home(), to.home()].into_iter().flatten() {
        noted.push(whose.open_or_make_beside(home)?);
    }
    if let Some(other) = noted.iter().find(|home| home.cell.name != whose.cell.name) {
        bail!("{} is the home of another cell, {}", other.path("").display(), other.cell.name);
    }
    let generation = store_location::after([before, whose.generation()?])?;
    for home in &noted {
        home.note_generation(generation)?;
    }
    let (target, generation) = to.open_to_fill(world, &whose, generation).await?;
    let ends = Ends { from: from.to_string(), to: to.to_string(), at: world.wall() };
    let copied = store_copy::copy(&*source.store, &*target.store, &ends, &carry(Carried::Copied)).await;
    let copied = copied.with_context(|| format!("the cell was not copied from {from} to {to}"));
    target.close().await;
    source.close().await;
    let copied = copied?;
    // Last: until it is done, the command is run again, and finds everything else as it should be.
    for home in &mut noted {
        home.move_store(to.stored_at())?;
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
    use crate::home::{Joined, StoredAt, Wish};

    #[test]
    fn joined_home_gives_its_keys_to_a_restored_one() {
        let dir = tempfile::tempdir().unwrap();
        let keys = dir.path().join("keys");
        let runtime = tokio::runtime::Runtime::new().unwrap();
        let world = OsHost::world(runtime.handle().clone(), dir.path());
        let mut home = Home::open_or_create(&world, &keys, &Wish::default()).unwrap();
        home.cell.joined = Some(Joined { role: "control".into(), name: "c2".into() });
        home.move_store(StoredAt::Embedded).unwrap();

        let (revision, at) = (Revision::from_u64(1), world.wall());
        let (mut writer, begin) = Writer::begin(&Header {
            cell: home.cell.name,
            revision,
            at,
            release: "1".into(),
            cell_format: release::Format::CURRENT,
        });
        let entry = Entry { value: Value::Record("text".into()), created: revision, modified: revision };
        let file = [&begin[..], &writer.page(&[(Key::from("a"), entry)]), &writer.end()].concat();
        let from = dir.path().join("backup");
        fs::write(&from, file).unwrap();

        let into = |home: &Path| {
            let (home, from, keys_from) = (home.to_owned(), from.clone(), Some(keys.clone()));
            restore(&Restore { home, from, keys_from, at_least: 0, yes_new_generation: true })
        };
        let anew = dir.path().join("anew");
        into(&anew).unwrap();
        assert!(Home::open(&anew).unwrap().roles(&[Role::Store]).is_ok());
        let refused = into(&keys).unwrap_err().to_string();
        assert!(refused.contains("has joined the cell as control/c2"), "{refused}");

        // Nodes would take two of one generation for one cell.
        let another = dir.path().join("another");
        into(&another).unwrap();
        let generation = |home: &Path| Home::open(home).unwrap().generation().unwrap().as_u64();
        assert!(generation(&anew) < generation(&another));

        // A lost disk takes its mount point's content along, too.
        fs::remove_dir_all(another.join("store")).unwrap();
        into(&another).unwrap();
    }
}
