//! Mirrors the disks of a running guest to the destination's NBD exports.
//!
//! The destination's disks are new and read as zeros, so only allocated data is copied (`sync: top`). A mirror with
//! `sync: full` would first zero the whole target. Of a layered volume, that is only the top layer: the others
//! are [sent before](super::files).
//!
//! A mirror must end only while the guest is paused. QEMU frees the job's bitmap before it drains the guest's writes,
//! which then corrupt its heap. So a failing target only stops a job, and [`cancel`] pauses the guest.

use std::time::Duration;

use driver::known_bugs::MIRROR_MISSES_WRITES;
use driver::{FailureCode, GuestSpec, OutgoingMigration, VolumeId};
use node_storage::is_overlay;
use qemu::commands::{
    BlockJobCancel, BlockdevAdd, BlockdevMirror, JobCancel, JobInfo, QueryJobs, QueryNodeStats, QueryStatus, Stop, Yank,
};
use qemu::{CommandError, Drive, Result, Running, refused};
use serde_json::json;

use super::ciphertext;
use super::connection::{CREDENTIALS, POLL_INTERVAL, STALL_TIMEOUT, STALL_TIMEOUT_PAUSED, StallDetector};
use super::incoming::DISK;
use super::outgoing::{OutgoingMigrations, POLL_INTERVAL_PAUSED, cannot};

/// The name prefix of a mirror job and its target block node, followed by a number.
pub(super) const MIRROR: &str = "departure-";
/// The most mirrors that are in their initial copy at the same time.
const COPIES_MAX: usize = 4;
/// The buffers of all mirrors together, and the bounds of one. A mirror retains its buffer until the migration ends.
const BUFFERS_BYTES: u64 = 64 << 20;
const BUFFER_BYTES_MIN: u64 = 256 << 10;
const BUFFER_BYTES_MAX: u64 = 16 << 20;
/// QEMU's main loop, and with it the guest's devices, waits for an NBD connection. This is below the command timeout.
const CONNECT_SECONDS: u32 = 8;
/// How long a mirror may search a disk for allocated data, during which QEMU reports no progress.
const SCAN_TIMEOUT: Duration = Duration::from_secs(1800);

/// The part of a disk that is mirrored.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Content {
    /// The allocated data of this block node.
    Allocated(String),
    /// The guest's own disk, merged with its base image.
    Merged,
    /// The allocated ciphertext of a volume.
    Ciphertext(VolumeId),
}

/// The disks to mirror, with their export names.
fn disks(spec: &GuestSpec, to: &OutgoingMigration) -> Vec<(String, Content)> {
    let own =
        if to.includes_base_image && is_overlay(spec) { Content::Merged } else { Content::Allocated(DISK.into()) };
    let volumes = to.volumes.iter().map(|id| {
        let is_encrypted = spec.volumes.iter().any(|volume| volume.id == *id && volume.encryption.is_some());
        match is_encrypted && to.ports.takes_ciphertext {
            true => (id.to_string(), Content::Ciphertext(*id)),
            false => (id.to_string(), Content::Allocated(Drive(*id).top())),
        }
    });
    let local = spec.list_file_disks().map(|disk| (disk.name(), Content::Allocated(disk.name())));
    spec.has_disk().then(|| (DISK.to_owned(), own)).into_iter().chain(local).chain(volumes).collect()
}

/// The resources of a guest's mirrors.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Budget {
    copies: usize,
    buffer_bytes: u64,
    /// 0: no limit.
    bytes_per_second: u64,
}

impl Budget {
    /// QEMU limits each job separately, so a bandwidth limit allows one copy at a time.
    fn of(disks: usize, bytes_per_second: Option<u64>) -> Budget {
        let share = (BUFFERS_BYTES / disks.max(1) as u64).min(bytes_per_second.unwrap_or(u64::MAX));
        Budget {
            copies: if bytes_per_second.is_some() { 1 } else { COPIES_MAX },
            buffer_bytes: share.clamp(BUFFER_BYTES_MIN, BUFFER_BYTES_MAX),
            bytes_per_second: bytes_per_second.unwrap_or(0),
        }
    }
}

/// Mirrors the disks until each is in sync with its copy and stays so.
pub(super) async fn synchronize(
    outgoing: &OutgoingMigrations,
    running: &Running,
    spec: &GuestSpec,
    to: &OutgoingMigration,
) -> Result<()> {
    let (world, disks) = (&running.world, disks(spec, to));
    let budget = Budget::of(disks.len(), outgoing.settings().bytes_per_second());
    let mut waiting = disks.into_iter().enumerate();
    let (mut detector, mut written) = (StallDetector::new(world.now()), 0);
    loop {
        let jobs = healthy_jobs(running).await?;
        let sent = jobs.iter().map(|job| job.current_progress).sum();
        let total = jobs.iter().map(|job| job.total_progress).sum();
        outgoing.update(spec.id, |progress| (progress.disk_sent, progress.disk_total) = (sent, total))?;
        let copies = jobs.iter().filter(|job| job.status != "ready").count();
        if copies < budget.copies
            && let Some((number, (export, content))) = waiting.next()
        {
            start(running, to, &format!("{MIRROR}{number}"), (&export, &content), budget).await.map_err(cannot)?;
            detector = StallDetector::new(world.now());
            continue;
        }
        if copies == 0 {
            return Ok(());
        }
        let timeout = if total > sent { STALL_TIMEOUT } else { SCAN_TIMEOUT };
        if let Err(stalled) = detector.check(sent.wrapping_add(total), world.now(), timeout) {
            // A job does not count the zeros that it writes first.
            let before = std::mem::replace(&mut written, highest_writes(running).await?);
            if written == before {
                return Err(stalled);
            }
            detector = StallDetector::new(world.now());
        }
        world.sleep(POLL_INTERVAL).await;
    }
}

async fn start(
    running: &Running,
    to: &OutgoingMigration,
    id: &str,
    (export, content): (&str, &Content),
    budget: Budget,
) -> Result<(), CommandError> {
    let server = json!({"type": "inet", "host": to.host, "port": to.ports.disks.to_string()});
    // The raw top node reports a cluster of a lower layer as neither data nor zeros. If a failed write marks it as dirty, the
    // mirror discards it on the target, which has received it already.
    let is_volume = export.parse::<VolumeId>().is_ok();
    let discard = if is_volume { "ignore" } else { "unmap" };
    let target = json!({
        "driver": "nbd", "node-name": id, "server": server, "export": export, "tls-creds": CREDENTIALS,
        "discard": discard, "open-timeout": CONNECT_SECONDS,
    });
    running.execute(BlockdevAdd(target)).await?;
    let job = BlockdevMirror {
        job_id: id,
        device: DISK,
        target: id,
        sync: "top",
        // Guest writes wait for both disks, so a mirror converges however fast the guest writes.
        copy_mode: "write-blocking",
        auto_dismiss: false,
        on_source_error: "stop",
        on_target_error: "stop",
        speed: budget.bytes_per_second,
        buf_size: budget.buffer_bytes,
        filter_node_name: None,
    };
    // A mirror of ciphertext would miss a write between its start and the redirection. After an error, the rollback resumes.
    let needs_pause =
        matches!(content, Content::Ciphertext(_)) || MIRROR_MISSES_WRITES.affects(running.version().await?);
    let resumes = running.resumes();
    let pauses = needs_pause && running.execute(QueryStatus).await?.running;
    if pauses {
        running.execute(Stop).await?;
    }
    match content {
        Content::Allocated(node) => running.execute(BlockdevMirror { device: node, ..job }).await.map(drop)?,
        Content::Merged => running.execute(BlockdevMirror { sync: "full", ..job }).await.map(drop)?,
        Content::Ciphertext(volume) => {
            let branch = ciphertext::add_branch(running, Drive(*volume)).await?;
            let filter = format!("filter-{id}");
            running.execute(BlockdevMirror { device: &branch, filter_node_name: Some(&filter), ..job }).await?;
            ciphertext::redirect(running, Drive(*volume), &filter).await?;
        }
    }
    qemu::await_write_tracking(running, id, resumes).await?;
    if pauses { running.resume().await } else { Ok(()) }
}

/// The sum of the highest offsets that were written to the targets.
async fn highest_writes(running: &Running) -> Result<u64> {
    let nodes = running.execute(QueryNodeStats { query_nodes: true }).await.map_err(cannot)?;
    Ok(nodes.iter().filter(|node| node.node_name.starts_with(MIRROR)).map(|node| node.stats.highest_offset).sum())
}

/// Completes the mirrors of a paused guest, once the copies have its last write.
pub(super) async fn complete(running: &Running) -> Result<()> {
    for job in healthy_jobs(running).await? {
        running.execute(BlockJobCancel { device: &job.id, force: false }).await.map_err(cannot)?;
    }
    let mut detector = StallDetector::new(running.world.now());
    loop {
        let open = healthy_jobs(running).await?.iter().filter(|job| job.status != "concluded").count();
        if open == 0 {
            return Ok(());
        }
        detector.check(open as u64, running.world.now(), STALL_TIMEOUT_PAUSED)?;
        running.world.sleep(POLL_INTERVAL_PAUSED).await;
    }
}

/// Cancels the mirrors, and returns whether all had ended already. It leaves the guest paused if one had not.
pub(super) async fn cancel(running: &Running) -> Result<bool, CommandError> {
    let mut open = running.execute(QueryJobs).await?;
    open.retain(|job| job.id.starts_with(MIRROR) && job.status != "concluded");
    if open.is_empty() {
        return Ok(true);
    }
    for job in &open {
        // The destination may not answer any more, and pausing waits for the guest's writes.
        let _may_be_closed = running.execute(Yank::block_node(&job.id)).await;
    }
    if running.execute(QueryStatus).await?.running {
        running.execute(Stop).await?;
    }
    for job in &open {
        let _may_have_ended = running.execute(JobCancel { id: &job.id }).await;
    }
    Ok(false)
}

/// The mirror jobs of a migration, as QEMU reports them.
pub(super) async fn jobs(running: &Running) -> Result<Vec<JobInfo>> {
    let mut jobs = running.execute(QueryJobs).await.map_err(cannot)?;
    jobs.retain(|job| job.id.starts_with(MIRROR));
    Ok(jobs)
}

/// The same; fails if any job has failed or stopped.
async fn healthy_jobs(running: &Running) -> Result<Vec<JobInfo>> {
    let jobs = jobs(running).await?;
    if let Some(error) = qemu::find_job_error(running, MIRROR).await.map_err(cannot)? {
        if error == qemu::JobError::NoSpace {
            return Err(refused!(NoSpace, "cannot send the guest's disks: the destination has no space left"));
        }
        return Err(refused!(
            TransferFailed,
            "cannot send the guest's disks: the destination has disconnected, or cannot write, or the source cannot read"
        ));
    }
    match jobs.iter().find_map(|job| job.error.as_ref()) {
        Some(error) => Err(driver::DriverError::Refused(qemu::tool_failure("cannot send the guest's disks", error))
            .with_code(FailureCode::TransferFailed)),
        None => Ok(jobs),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn buffers_and_concurrency_are_bounded() {
        assert_eq!(Budget::of(1, None), Budget { copies: 4, buffer_bytes: 16 << 20, bytes_per_second: 0 });
        assert!((1..=251).all(|disks| Budget::of(disks, None).buffer_bytes * disks as u64 <= BUFFERS_BYTES));
        assert_eq!(
            Budget::of(2, Some(1 << 20)),
            Budget { copies: 1, buffer_bytes: 1 << 20, bytes_per_second: 1 << 20 }
        );
    }
}
