//! `mainstay backup`: dispatches by the type of the destination, and writes and checks a file with the records alone.
//!
//! The file is written under a temporary name, read back as a restore would read it, and only then renamed, so a file
//! that exists is intact. It contains the store's secrets; only its owner may read it.

pub(super) mod host_files;
pub mod opening;
pub mod protection;
pub mod report;
pub mod setup;
mod snapshots;
mod source;
pub mod sync;

use std::fs;
use std::io::BufReader;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use cell_backup::destination::Location;
use cell_backup::inventory::Inventory;
use daemon::home::Home;
use world::World;
use world::os::OsHost;

use super::args::{Backup, BackupCommand, ClientArgs, RemoteArgs};
use super::host_only;
use super::stdout;

/// `mainstay backup …`. `false`: a snapshot is damaged.
pub fn run(args: &Backup) -> anyhow::Result<bool> {
    let output = args.output.get();
    let open_home = || host_only::open_home(&ClientArgs::new(args.home.clone(), RemoteArgs::default()), "backup");
    block_on(async |world| match &args.command {
        Some(BackupCommand::Setup(setup)) => {
            Box::pin(setup::run(world, &open_home()?, setup, output)).await.map(|()| true)
        }
        Some(BackupCommand::Status) => Box::pin(protection::show(world, &open_home()?, output)).await.map(|()| true),
        Some(BackupCommand::Now) => Box::pin(protection::back_up_all(world, &open_home()?, output)).await,
        Some(BackupCommand::Policy { id, policy }) => {
            Box::pin(protection::set_policy(world, &open_home()?, id, &policy.join(" "), output)).await.map(|()| true)
        }
        None => back_up(world, args).await.map(|()| true),
        Some(BackupCommand::Verify { file, snapshot, key }) => match Location::of(file)? {
            Some(location) => {
                snapshots::verify(&opening::open(world, &location, key).await?, snapshot.as_deref(), output).await
            }
            None => {
                ensure!(
                    snapshot.is_none(),
                    "{} is not a directory or a bucket, so it has no snapshots",
                    file.display()
                );
                let (text, value) = report::of_file(&read(file)?, None);
                stdout::print(output, &format!("{text}the records are intact. {RECORDS_ONLY}\n"), &value)?;
                Ok(true)
            }
        },
        Some(BackupCommand::List { destination, key }) => {
            snapshots::list(&opening::open(world, &location(destination)?, key).await?.repository, output).await
        }
        Some(BackupCommand::Prune { destination, keep }) => {
            snapshots::prune(world, &location(destination)?, *keep, output).await.map(|()| true)
        }
    })
}

const RECORDS_ONLY: &str = "For all data of the control hosts, back up to a directory or a bucket";

/// Runs a command, and does not wait for threads that hang on a network mount afterwards.
pub fn block_on<T>(command: impl AsyncFnOnce(&World) -> anyhow::Result<T>) -> anyhow::Result<T> {
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
    let world = OsHost::world(runtime.handle().clone(), &std::env::temp_dir());
    let result = runtime.block_on(Box::pin(command(&world)));
    runtime.shutdown_background();
    result
}

/// A destination that must be a directory or a bucket.
pub fn location(destination: &Path) -> anyhow::Result<Location> {
    Location::of(destination)?.with_context(|| {
        format!(
            "{} is not a directory: create it, mount its file system, or give a bucket's URL",
            destination.display()
        )
    })
}

async fn back_up(world: &World, args: &Backup) -> anyhow::Result<()> {
    let home = host_only::open_home(&ClientArgs::new(args.home.clone(), RemoteArgs::default()), "backup")?;
    let to = args.to.as_deref().context("name a directory, a bucket or a file: --to DESTINATION")?;
    let needs_snapshots = args.keep.is_some() || args.overdue_after.is_some() || !args.include.is_empty();
    if needs_snapshots || Location::of(to)?.is_some() {
        return Box::pin(snapshots::create(world, &home, location(to), args)).await;
    }
    let (text, mut value) = report::of_file(&write_file(world, &home, to).await?, None);
    value["file"] = to.display().to_string().into();
    stdout::print(args.output.get(), &format!("{text}written to {}. {RECORDS_ONLY}\n", to.display()), &value)?;
    Ok(())
}

/// Writes a temporary file, reads it back, and renames it.
async fn write_file(world: &World, home: &Home, to: &Path) -> anyhow::Result<Inventory> {
    Box::pin(source::refuse_copy(world, home)).await?;
    let records = source::RecordStream::open(world, home).await?;
    let part = temp_path(to);
    let unwritten = || format!("cannot write {}", part.display());
    let mut options = fs::OpenOptions::new();
    let file = options.write(true).create(true).truncate(true).mode(0o600).open(&part);
    let mut file = file.with_context(unwritten)?;
    records.write_to(&mut file, &part).await?;
    file.sync_all().with_context(unwritten)?;
    let inventory = read(&part)?;
    fs::rename(&part, to).with_context(|| format!("cannot rename the backup to {}", to.display()))?;
    let dir = to.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new("."));
    fs::File::open(dir).and_then(|dir| dir.sync_all()).with_context(|| format!("cannot sync {}", dir.display()))?;
    Ok(inventory)
}

/// The temporary file. An interrupted backup leaves it behind, and the next one overwrites it.
fn temp_path(file: &Path) -> PathBuf {
    let mut name = file.as_os_str().to_owned();
    name.push(".part");
    PathBuf::from(name)
}

/// Reads an entire file of records.
///
/// # Errors
/// If it is incomplete, or this release cannot restore it.
pub fn read(file: &Path) -> anyhow::Result<Inventory> {
    let from = fs::File::open(file).with_context(|| format!("cannot open {}", file.display()))?;
    Inventory::read(BufReader::new(from)).with_context(|| file.display().to_string())
}
