//! Retention: deletes old snapshots, and then the chunks that no snapshot lists.

use std::collections::BTreeSet;
use std::num::NonZeroUsize;

use anyhow::bail;
use futures_util::future::try_join_all;
use serde::Serialize;
use store::Generation;

use crate::lock::Lock;
use crate::manifest::Snapshot;
use crate::repository::{DATA, Repository, SNAPSHOTS, chunk_path, snapshot_path};

/// Chunks that are deleted at once.
const DELETIONS_AT_ONCE: usize = 16;
const NEWEST_RETAINED: usize = 5;
const HOUR_US: u64 = 3_600_000_000;

/// The snapshots that a prune retains.
#[derive(Clone, Copy, Debug)]
pub struct Retention {
    /// The number of newest snapshots.
    pub keep: NonZeroUsize,
    /// The only generation that is counted and deleted; `None`: all. Another one may be a cell that still runs, or have the
    /// changes that a restore has lost.
    pub generation: Option<Generation>,
}

/// The result of a prune.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct PruneSummary {
    /// The snapshots that were deleted.
    pub deleted_snapshots: u64,
    /// The snapshots that were left alone because of their generation.
    pub other_generation_snapshots: u64,
    /// The size of the deleted chunks; `None` if another run was in progress, so that they remain for the next prune.
    pub freed_bytes: Option<u64>,
}

/// Deletes all but the snapshots of `retention` and the newest complete one. `owner` names the caller, which runs one backup or
/// prune at a time.
///
/// # Errors
/// If the destination fails, or a manifest cannot be read. The remaining snapshots are intact.
pub async fn prune(repository: &Repository, retention: Retention, owner: &str) -> anyhow::Result<PruneSummary> {
    let mut snapshots = repository.snapshots().await?.snapshots;
    let total = snapshots.len();
    snapshots.retain(|snapshot| retention.generation.is_none_or(|own| snapshot.manifest.generation() == own));
    let other_generation_snapshots = (total - snapshots.len()) as u64;
    let summary = delete_others(repository, &snapshots, &(0..retention.keep.get().min(total)).collect(), owner).await?;
    Ok(PruneSummary { other_generation_snapshots, ..summary })
}

/// Retains the newest snapshots, and the last of each of a day's hours and of `days` days. Only periods that have a snapshot count,
/// so a wrong clock costs at most one. Snapshots after `generation` belong to a cell that has replaced the caller's, and stay.
///
/// # Errors
/// As for [`prune`].
pub async fn thin_out(
    repository: &Repository,
    days: u32,
    generation: Generation,
    owner: &str,
) -> anyhow::Result<PruneSummary> {
    let mut snapshots = repository.snapshots().await?.snapshots;
    snapshots.retain(|snapshot| snapshot.manifest.generation() <= generation);
    let times: Vec<u64> = snapshots.iter().map(|snapshot| snapshot.manifest.created_us).collect();
    delete_others(repository, &snapshots, &select_thinned(&times, days), owner).await
}

/// The positions of the retained ones among `times_us`, which begin with the newest.
pub(crate) fn select_thinned(times_us: &[u64], days: u32) -> BTreeSet<usize> {
    let mut retained: BTreeSet<usize> = (0..NEWEST_RETAINED).collect();
    for (period_us, count) in [(HOUR_US, 24), (24 * HOUR_US, days as usize + 1)] {
        let mut periods = BTreeSet::new();
        retained.extend(
            times_us
                .iter()
                .enumerate()
                .filter(|(_, time)| periods.insert(*time / period_us))
                .take(count)
                .map(|(position, _)| position),
        );
    }
    retained
}

async fn delete_others(
    repository: &Repository,
    snapshots: &[Snapshot],
    retained: &BTreeSet<usize>,
    owner: &str,
) -> anyhow::Result<PruneSummary> {
    let mut deleted_snapshots = 0;
    // It may have the only copy of the files or the blocks of the audit log that later snapshots lack.
    let newest_complete = snapshots.iter().position(|snapshot| snapshot.manifest.is_complete());
    for (index, snapshot) in snapshots.iter().enumerate() {
        if retained.contains(&index) || Some(index) == newest_complete {
            continue;
        }
        repository.destination.delete(snapshot_path(&snapshot.id)).await?;
        deleted_snapshots += 1;
    }
    let Some(mut lock) = Lock::for_prune(&repository.destination, owner).await? else {
        return Ok(PruneSummary { deleted_snapshots, other_generation_snapshots: 0, freed_bytes: None });
    };
    let freed_bytes = delete_unused_chunks(repository, &mut lock).await;
    lock.release().await;
    Ok(PruneSummary { deleted_snapshots, other_generation_snapshots: 0, freed_bytes: Some(freed_bytes?) })
}

async fn delete_unused_chunks(repository: &Repository, lock: &mut Lock<'_>) -> anyhow::Result<u64> {
    let destination = &repository.destination;
    // Read under the lock: another backup may have completed just before.
    let list = repository.snapshots().await?;
    if let Some(unreadable) = list.unreadable.first() {
        bail!("{unreadable}. No data is deleted while it may be needed: delete that file, or use the newer release");
    }
    let used: BTreeSet<&String> =
        list.snapshots.iter().flat_map(|it| it.manifest.chunks()).map(|chunk| &chunk.sha256).collect();
    let mut unused = repository.chunk_sizes().await?;
    unused.retain(|sha256, _| !used.contains(sha256));
    for page in list.snapshots.iter().flat_map(|it| &it.manifest.blob_pages).collect::<BTreeSet<_>>() {
        lock.renew().await?;
        for chunk in repository.read_page(page).await?.values().flatten() {
            unused.remove(&chunk.sha256);
        }
    }
    let names: Vec<&String> = unused.keys().collect();
    for batch in names.chunks(DELETIONS_AT_ONCE) {
        lock.renew().await?;
        let deletions: Vec<_> = batch.iter().map(|sha256| destination.delete(chunk_path(sha256))).collect();
        try_join_all(deletions).await?;
    }
    lock.renew().await?;
    destination.delete_partial_files(DATA)?;
    destination.delete_partial_files(SNAPSHOTS)?;
    Ok(unused.values().sum())
}
