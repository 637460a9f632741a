//! The commands on a directory or a bucket: create, verify, list and prune snapshots.

use std::fs::{self, File};
use std::num::NonZeroUsize;
use std::path::Path;

use anyhow::{Context, bail, ensure};
use cell_backup::destination::{Access, Location};
use cell_backup::extract;
use cell_backup::files::ArchiveKind;
use cell_backup::manifest::{Snapshot, checksum};
use cell_backup::prune::{PruneSummary, Retention};
use cell_backup::repository::Repository;
use cell_backup::schedule::{self, BackupStatus};
use cell_backup::text::{count, size, time};
use daemon::home::{Home, INSTALLED, make_dir, unlock, write_private};
use daemon::process::membership;
use serde_json::{Value, json};
use world::World;

use super::opening::{self, OpenRepository};
use super::source::{RunningCell, refuse_copy};
use super::{host_files, report};
use crate::args::{Backup, KeyOptions, Output};
use crate::stdout;
use crate::table::columns;

/// The time of the last scheduled backup that succeeded, in seconds since 1970, for the metrics.
const LAST_SUCCESS: &str = "run/last-backup";

/// `mainstay backup --to DESTINATION`. An invalid `location` is a failure of a scheduled backup too.
pub(super) async fn create(
    world: &World,
    home: &Home,
    location: anyhow::Result<Location>,
    args: &Backup,
) -> anyhow::Result<()> {
    ensure!(home.holds_authority(), "{} lacks the cell's keys: run this on a control host", home.path("").display());
    let _only_run = lock_home(home)?;
    let Some(overdue_after) = args.overdue_after else {
        write_snapshot(world, home, location, args).await?;
        let now_us = world.wall().as_micros();
        // The time is only displayed, so a full disk must not fail a backup that has succeeded.
        if let Err(error) = write_private(&home.path(schedule::MANUAL_FILE), now_us.to_string().as_bytes()) {
            eprintln!("mainstay: the console will not show the time of this backup: {error:#}");
        }
        return Ok(());
    };
    let mut status = BackupStatus::begin(BackupStatus::read(&home.path("")), world.wall(), overdue_after);
    let save = |status: &BackupStatus| write_private(&home.path(schedule::FILE), &serde_json::to_vec_pretty(status)?);
    save(&status)?;
    let location = location.and_then(|location| status.check_destination(location));
    let result = write_snapshot(world, home, location, args).await;
    status.end(world.wall(), result.as_ref().err().map(|error| format!("{error:#}")).as_deref());
    let saved = save(&status);
    result.and(saved)?;
    write_private(&home.path(LAST_SUCCESS), world.wall().as_secs().to_string().as_bytes())
}

/// Excludes other backups of this home until the result is dropped.
fn lock_home(home: &Home) -> anyhow::Result<File> {
    try_lock(&home.path("run/backup"))?.context("another backup is running on this host: wait for it to finish")
}

/// `None`: another process has the lock of this directory.
pub(super) fn try_lock(dir: &Path) -> anyhow::Result<Option<File>> {
    make_dir(dir)?;
    let lock = File::open(dir).with_context(|| format!("cannot open {}", dir.display()))?;
    match lock.try_lock() {
        Ok(()) => Ok(Some(lock)),
        Err(fs::TryLockError::WouldBlock) => Ok(None),
        Err(fs::TryLockError::Error(error)) => Err(error).with_context(|| format!("cannot lock {}", dir.display())),
    }
}

async fn write_snapshot(
    world: &World,
    home: &Home,
    location: anyhow::Result<Location>,
    args: &Backup,
) -> anyhow::Result<()> {
    let location = location?;
    require_outside(home, &location)?;
    // A missing unlock key should not show only after all data was copied.
    home.check_authority()?;
    Box::pin(refuse_copy(world, home)).await?;
    let repository = Repository::open_or_create(world, &location, &home.cell_id(), &Access::default()).await?;
    let owner = format!("{}-{}", host_files::host_name(home).replace('/', "-"), identify(home));
    let source = RunningCell::new(world, home, &args.include)?;
    let created = cell_backup::create::create(&repository, &source, &owner).await?;

    let (mut text, mut value) = report::of_snapshot(&repository, &created.snapshot);
    text.push_str(&format!("written to {location}: {} of new data\n", size(created.copied_bytes)));
    value["copied_bytes"] = created.copied_bytes.into();
    let generation = Some(created.snapshot.manifest.generation());
    let pruned = match args.keep {
        Some(keep) => cell_backup::prune::prune(&repository, Retention { keep, generation }, &owner).await.map(Some),
        None => Ok(None),
    };
    if let Ok(Some(summary)) = &pruned {
        text.push_str(&describe_prune(summary));
        value["pruned"] = json!(summary);
    }
    stdout::print(args.output.get(), &text, &value)?;
    let Snapshot { id, manifest } = &created.snapshot;
    let failures: Vec<_> = manifest.omissions.iter().filter(|omission| omission.is_failure).collect();
    if let Some(first) = failures.first() {
        let more = if failures.len() > 1 { format!(", and {} more", failures.len() - 1) } else { String::new() };
        bail!("snapshot {id} can be restored, but lacks {}{more}", first.text);
    }
    pruned.map(drop).with_context(|| format!("snapshot {id} was written, but older data was not deleted"))
}

/// Distinguishes a home from those of the cell's other hosts.
pub(super) fn identify(home: &Home) -> String {
    let this_home = format!("{} {} {:?}", membership::machine(), home.path("").display(), home.cell.joined);
    checksum(this_home.as_bytes())[..8].to_owned()
}

pub(super) fn require_outside(home: &Home, location: &Location) -> anyhow::Result<()> {
    if let Location::Directory(dir) = location {
        let dir = fs::canonicalize(dir).or_else(|_| std::path::absolute(dir))?;
        ensure!(
            !dir.starts_with(home.path("")),
            "{location} is in the home, and would be lost with it: choose another"
        );
    }
    Ok(())
}

fn describe_prune(summary: &PruneSummary) -> String {
    let snapshots = count(summary.deleted_snapshots, "old snapshot");
    let mut text = match summary.freed_bytes {
        Some(bytes) => format!("deleted {snapshots} and {} of data\n", size(bytes)),
        None => format!("deleted {snapshots}; another backup is running, so the next prune deletes their data\n"),
    };
    if summary.other_generation_snapshots > 0 {
        let others = count(summary.other_generation_snapshots, "snapshot");
        text.push_str(&format!("retained {others} of other generations, which only `mainstay backup prune` deletes\n"));
    }
    text
}

/// `mainstay backup prune`.
pub(super) async fn prune(
    world: &World,
    location: &Location,
    keep: NonZeroUsize,
    output: Output,
) -> anyhow::Result<()> {
    let repository = opening::open(world, location, &KeyOptions::default()).await?.repository;
    let owner = format!("command-{}", hex::encode(world.random::<8>()));
    let summary = cell_backup::prune::prune(&repository, Retention { keep, generation: None }, &owner).await?;
    stdout::print(output, &describe_prune(&summary), &json!(summary))?;
    Ok(())
}

/// `mainstay backup list`. Returns whether every manifest can be read.
pub(super) async fn list(repository: &Repository, output: Output) -> anyhow::Result<bool> {
    let list = repository.snapshots().await?;
    let row = |Snapshot { id, manifest }: &Snapshot| {
        vec![
            id.clone(),
            time(manifest.created_us),
            manifest.host.clone(),
            manifest.generation().to_string(),
            size(manifest.size_bytes()),
            if manifest.is_complete() { "no" } else { "yes" }.to_owned(),
        ]
    };
    let header = ["SNAPSHOT", "CREATED", "HOST", "GENERATION", "SIZE", "CONTENT MISSING"];
    let text = columns(&header, &list.snapshots.iter().rev().map(row).collect::<Vec<_>>());
    let values = list.snapshots.iter().rev().map(|snapshot| report::of_snapshot(repository, snapshot).1);
    stdout::print(output, &text, &Value::Array(values.collect()))?;
    eprint!("{}", report::lines("mainstay: ", &list.unreadable));
    Ok(list.unreadable.is_empty())
}

/// `mainstay backup verify`. Returns whether the snapshot is intact.
pub(super) async fn verify(opened: &OpenRepository, id: Option<&str>, output: Output) -> anyhow::Result<bool> {
    let repository = &opened.repository;
    let list = repository.snapshots().await?;
    let snapshot = list.select(id).inspect_err(|_| eprint!("{}", report::lines("mainstay: ", &list.unreadable)))?;
    let mut damaged = extract::verify(repository, &snapshot.manifest).await?;
    let mut key_opens = None;
    let recovered = opened.recover_unlock_key(&snapshot.manifest)?;
    if (recovered.is_some() || unlock::named_file().is_some()) && damaged.is_empty() {
        let keys = recovered.map_or_else(|| unlock::stored_keys(Path::new(INSTALLED)), |key| Ok(vec![key]))?;
        let archive = extract::archive(repository, &snapshot.manifest, ArchiveKind::Keys).await?;
        key_opens = Some(ArchiveKind::Keys.decrypt(&archive, &keys).is_some());
    }
    damaged.extend(list.unreadable.iter().cloned());
    let is_complete = snapshot.manifest.is_complete();

    let (mut text, mut value) = report::of_snapshot(repository, snapshot);
    text.push_str(&report::lines("damaged: ", &damaged));
    text.push_str(&match key_opens {
        Some(true) => "the unlock key opens its keys\n".to_owned(),
        Some(false) => {
            format!("the unlock key does not open its keys: save the current one of {}\n", snapshot.manifest.host)
        }
        None if snapshot.manifest.unlock_key.is_some() => {
            "the recovery key was not checked (--recovery-key FILE)\n".to_owned()
        }
        None => "the unlock key was not checked (--unlock-key FILE)\n".to_owned(),
    });
    text.push_str(match damaged.is_empty() {
        true => "all included data matches its checksums\n",
        false => {
            "the backup is damaged: delete the files that are named above, and take a backup, which copies them again\n"
        }
    });
    if !is_complete {
        text.push_str("the snapshot lacks content that is named above: make it reachable, and take another backup\n");
    }
    value["intact"] = damaged.is_empty().into();
    value["damaged"] = json!(damaged);
    value["unlock_key_opens"] = json!(key_opens);
    stdout::print(output, &text, &value)?;
    Ok(damaged.is_empty() && is_complete && key_opens != Some(false))
}
