//! Copies the cell's changes to the destination of `backup setup`.
//!
//! Every control host runs this. One acts when the cell has changed, and no snapshot was reported for [`INTERVAL`]. It yields to
//! another host that is copying, so they need no leader, and two at once only waste traffic.

use std::path::Path;
use std::time::Duration;

use anyhow::ensure;
use backup_schedule::protection::LACKING_MAX;
use cell_backup::create::{CreatedSnapshot, catch_up};
use cell_backup::destination::Location;
use cell_backup::offsite::{ERROR_FILE, OffsiteSettings};
use cell_backup::prune::thin_out;
use cell_backup::repository::Repository;
use daemon::home::{Home, INSTALLED, write_private};
use proto::operator::v1::ReportOffsiteCopyRequest;
use world::World;

use super::protection::ProtectionClient;
use super::snapshots::{identify, try_lock};
use super::source::RunningCell;

const POLL_INTERVAL: Duration = Duration::from_secs(10);
/// The least time between two snapshots.
const INTERVAL: Duration = Duration::from_secs(60);
/// Locks need their extension also in an idle cell.
const IDLE_INTERVAL: Duration = Duration::from_secs(23 * 3600);
const PRUNE_INTERVAL: Duration = Duration::from_secs(3600);
const ERROR_CHARS_MAX: usize = 600;

/// Writes snapshots until the destination has everything. `false`: another process is doing that.
pub(super) async fn copy_changes(
    world: &World,
    home: &Home,
    settings: &OffsiteSettings,
    prunes: bool,
) -> anyhow::Result<bool> {
    let Some(_only_run) = try_lock(&home.path("run/backup-sync"))? else { return Ok(false) };
    let location = settings.locate()?;
    if let Location::Directory(dir) = &location {
        ensure!(
            Repository::is_in(dir),
            "{location} has no backups: mount its file system, or repeat `mainstay backup setup`"
        );
    }
    let repository = Repository::open_or_create(world, &location, &home.cell_id(), &settings.access()).await?;
    let mut source = RunningCell::new(world, home, &[])?;
    source.key = Some(&settings.key);
    let client = ProtectionClient::open(world, home)?;
    let report = |created: &CreatedSnapshot| {
        let manifest = &created.snapshot.manifest;
        let lacking = created.lacking.iter().take(LACKING_MAX + 1).cloned().collect();
        let is_copying = created.is_copying;
        client.report(ReportOffsiteCopyRequest {
            revision: manifest.revision,
            taken_us: manifest.created_us,
            lacking,
            is_copying,
        })
    };
    let owner = identify(home);
    let Some(last) = catch_up(&repository, &source, &owner, settings.options(), report).await? else {
        return Ok(false);
    };
    let manifest = &last.snapshot.manifest;
    if prunes {
        thin_out(&repository, settings.keep_days, manifest.generation(), &owner).await?;
    }
    // The status reports missing data by itself, and a backup that lacks any does not count.
    for omission in manifest.omissions.iter().filter(|omission| omission.is_failure) {
        eprintln!("mainstay: snapshot {} lacks {}", last.snapshot.id, omission.text);
    }
    Ok(true)
}

/// Ends after a failure, so that its successor reads the unlock key again.
pub fn run_helper() -> anyhow::Result<()> {
    let home = Home::open(Path::new(INSTALLED))?;
    let result = super::block_on(async |world| Box::pin(follow(world, &home)).await);
    if let Err(error) = &result {
        let text: String = format!("{error:#}").replace(char::is_control, " ").chars().take(ERROR_CHARS_MAX).collect();
        write_private(&home.path(ERROR_FILE), text.as_bytes())?;
    }
    result
}

async fn follow(world: &World, home: &Home) -> anyhow::Result<()> {
    let mut copied_revision = 0;
    let mut copied_at = world.now();
    let mut pruned_at = None;
    loop {
        let Some(settings) = OffsiteSettings::read(&home.path(""))? else { return Ok(()) };
        // The status reports a cell that does not answer.
        if let Ok(state) = ProtectionClient::open(world, home)?.get(false).await {
            let has_other_snapshot = copied_revision != 0 && state.copied_revision != copied_revision;
            if state.copied_revision != copied_revision {
                copied_revision = state.copied_revision;
                copied_at = world.now();
            }
            let age = world.wall().apparent_since(world::Wall::from_micros(state.copied_us));
            let waited = world.now().since(copied_at);
            let is_stale = waited >= INTERVAL && (state.is_behind || age >= IDLE_INTERVAL);
            let mut has_succeeded = has_other_snapshot || !state.is_behind;
            if !state.is_copy && (copied_revision == 0 || is_stale) {
                let prunes = pruned_at.is_none_or(|at| world.now().since(at) >= PRUNE_INTERVAL);
                has_succeeded = Box::pin(copy_changes(world, home, &settings, prunes)).await?;
                pruned_at = (has_succeeded && prunes).then(|| world.now()).or(pruned_at);
            }
            if has_succeeded {
                let _usually_absent = std::fs::remove_file(home.path(ERROR_FILE));
            }
        }
        // Hosts that have yielded to each other must not meet again.
        world.sleep(POLL_INTERVAL + Duration::from_millis(world.random_below(5000))).await;
    }
}
