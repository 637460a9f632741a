//! `mainstay restore` and `mainstay store copy`: the cell continues in another store, with its next generation.
//!
//! Both can be killed at any point and run again; `store_admin::copy` documents the intermediate states. A partly filled store
//! cannot start a cell. The generation is recorded in the home before the store is created, so two stores of one home
//! never have the same generation.

mod records;
pub mod snapshot;

use std::fs;

use anyhow::{Context, bail, ensure};
use cell_backup::destination::Location;
use coordinator::CarryMode;
use daemon::home::Home;
use serde_json::json;
use store::Generation;
use store_admin::copy::StoreNames;
use store_format::{Mark, State};
use world::World;

use super::args::{Output, Restore, SnapshotOptions, StoreArgs, StoreCommand};
use super::backup::{self, block_on, report};
use super::stdout::{self, progress};
use super::store_location::{self, StoreLocation, carry};
use records::{RecordsFile, set_aside};

/// `mainstay restore`. `false`: some content of a snapshot is damaged, and the rest was restored.
pub fn restore(args: &Restore) -> anyhow::Result<bool> {
    block_on(async |world| match Location::of(&args.from)? {
        Some(location) => Box::pin(snapshot::restore(world, args, &location)).await,
        None => Box::pin(restore_file(world, args)).await.map(|()| true),
    })
}

/// Restores a file of records into the embedded store.
async fn restore_file(world: &World, args: &Restore) -> anyhow::Result<()> {
    let output = args.output.get();
    let inventory = backup::read(&args.from)?;
    ensure!(
        args.snapshot == SnapshotOptions::default(),
        "{} is a file with records only: --snapshot, --keys-only, --settings-to and --store need a directory or a bucket",
        args.from.display()
    );
    progress(output, &report::heading(&inventory))?;
    let keys = args.keys_from.as_deref().map(Home::open).transpose()?;
    let home = match &keys {
        Some(keys) if !args.home.join("cell.json").exists() => keys.clone(),
        Some(_) | None => Home::open(&args.home)
            .context("a file of records has no keys: name a copy of a control host's home with --keys-from")?,
    };
    if home.cell.name != inventory.header.cell {
        bail!("the backup is of the cell {}, and these keys are of {}", inventory.header.cell, home.cell.name);
    }
    progress(output, &records::missing_keys(&inventory, &home))?;
    let min_generation =
        Generation::new(args.min_generation).with_context(|| format!("--min-generation {}", args.min_generation))?;
    // A restore with the same keys into yet another home must get a later generation.
    let noted = keys.as_ref().map_or(Ok(Generation::FIRST), Home::generation)?;
    let generation = store_location::next_generation([
        inventory.header.revision.generation(),
        min_generation,
        home.generation()?,
        noted,
    ])?;
    if !args.yes_new_generation {
        return Err(records::unconfirmed(generation));
    }
    let home = home.open_or_create_with_same_keys(&args.home)?;
    if let Some(keys) = &keys {
        keys.note_generation(generation)?;
    }
    check_embedded_store(&home).await?;
    let (path, location) = (fs::canonicalize(&args.from)?, StoreLocation::Embedded(home.path("")));
    let file = RecordsFile { origin: path.display().to_string(), path, inventory: &inventory };
    let generation = file.fill(world, &home, &location, generation).await?;

    let next = match keys.map(|keys| keys.cell.store).filter(|store| !store.is_embedded()) {
        Some(etcd) => format!("copy it to the empty etcd: mainstay store copy --from {location} --to {etcd}"),
        None => format!(
            "copy images/ and audit/ into that home if you have them, and start it: {}",
            records::start_command(&home)
        ),
    };
    let (lacking, dir) =
        (report::lines("not included: ", &report::not_in_file(&inventory, Some(&home))), home.path(""));
    let next = [next, records::describe_confirmation()];
    let steps = report::lines("next: ", &next);
    let text = format!("{lacking}the cell is in {}, generation {generation}\n{steps}", dir.display());
    let (_, mut value) = report::of_file(&inventory, Some(&home));
    value["home"] = dir.display().to_string().into();
    value["restored_generation"] = generation.as_u64().into();
    value["next"] = json!(next);
    stdout::print(output, &text, &value)?;
    Ok(())
}

/// Fails unless the embedded store of `home` may be filled.
async fn check_embedded_store(home: &Home) -> anyhow::Result<()> {
    home.may_hold_store()?;
    if !home.cell.store.is_embedded() {
        bail!(
            "the store of this cell is {}: restore into a home without one (--home DIR --keys-from {}), and \
             copy that to an etcd that has no data of the cell yet (mainstay store copy)",
            home.cell.store,
            home.path("").display()
        );
    }
    let file = store_location::file(&home.path(""));
    ensure!(
        set_aside(&file).await?,
        "{} is the store of a cell: move it away if you do not need it, or restore into another home",
        file.display()
    );
    Ok(())
}

/// `mainstay store …`.
pub fn store(args: &StoreArgs) -> anyhow::Result<()> {
    match &args.command {
        StoreCommand::Copy { from, to } if from == to => bail!("{from} is both source and target of the copy"),
        StoreCommand::Copy { from, to } => block_on(async |world| copy(world, from, to, args.output.get()).await),
    }
}

async fn copy(world: &World, from: &StoreLocation, to: &StoreLocation, output: Output) -> anyhow::Result<()> {
    let CopySummary { entries, generation } = Box::pin(copy_cell(world, from, to)).await?;
    let text = format!(
        "{entries} entries were copied from {from} and compared; the cell is in {to}, generation {generation}\n\
         the old store {from} will not start again and may be removed\n\
         next: start the control hosts\n"
    );
    let value = json!({ "from": from.to_string(), "to": to.to_string(), "entries": entries, "generation": generation.as_u64() });
    stdout::print(output, &text, &value)
}

/// The result of a copy.
pub struct CopySummary {
    pub entries: u64,
    pub generation: Generation,
}

/// Copies a stopped cell to another store, and records the new location in its home.
pub async fn copy_cell(world: &World, from: &StoreLocation, to: &StoreLocation) -> anyhow::Result<CopySummary> {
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
    if from.home().is_some() {
        // On etcd, no process would convert it.
        daemon::conversion::convert_home(world, &key_home, &*source.store).await?;
    }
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
    let (target, generation) = match to.open_to_fill(world, &key_home, generation).await {
        Ok(opened) => opened,
        Err(error) => {
            // The caller may open the source again.
            source.close().await;
            return Err(error);
        }
    };
    let ends = StoreNames { from: from.to_string(), to: to.to_string(), at: world.wall() };
    let copied = store_admin::copy::copy(&*source.store, &*target.store, &ends, &carry(CarryMode::Copied)).await;
    let copied = copied.with_context(|| format!("the cell was not copied from {from} to {to}"));
    target.close().await;
    source.close().await;
    let copied = copied?;
    // Done last: until then, rerunning the command finds all other steps complete.
    for home in &mut noted {
        home.set_store_location(to.stored_at())?;
    }
    Ok(CopySummary { entries: copied.entries, generation })
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use clap::Parser;
    use pki::Role;
    use store::{Entry, Key, Revision, Value};
    use store_admin::copy::backup::{Header, Writer};
    use world::os::OsHost;

    use super::*;
    use crate::args::{Args, Command};
    use daemon::home::{HomeOptions, JoinedIdentity, StoredAt};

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
            let [home, from, keys] = [home, from.as_path(), keys.as_path()].map(|path| path.to_str().unwrap());
            let words =
                ["mainstay", "restore", "--home", home, "--from", from, "--keys-from", keys, "--yes-new-generation"];
            let Command::Restore(args) = Args::parse_from(words).command else { panic!("expected a restore") };
            restore(&args)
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
