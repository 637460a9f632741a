//! A tenant's faults. An operation may fail under one, but must lose no data. Only a fault that hits is counted.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, ensure};
use harness::Signal;
use ring::digest::{SHA256, digest};
use rustix::io::Errno;
use serde_json::json;

use super::tenant::{Skip, Tenant};
use crate::integrity::api::wait_for;
use crate::integrity::checker::BlockWrite;
use crate::integrity::disk::Disk;
use crate::integrity::file_faults::{Effect, FileFault};
use crate::integrity::site::{Backend, find_qemus};

const ERRORS: [Errno; 3] = [Errno::IO, Errno::NOSPC, Errno::DQUOT];
/// How long a guest's file fails.
const WRITE_FAULT_SPAN: Duration = Duration::from_millis(300);
/// How long a copy's file fails at most. An operation may wait for the fault's end.
const COPY_FAULT_SPAN: Duration = Duration::from_secs(20);
const KILL_DELAY_MILLISECONDS_MAX: usize = 2000;
/// Objects of this size hold root disks, and are not searched.
const PACK_BYTES_MAX: usize = 2 << 20;

#[derive(Clone, Copy)]
pub(super) enum ObjectDamage {
    Loss,
    BitFlip,
}

fn name_error(errno: Errno) -> &'static str {
    match errno {
        Errno::NOSPC => "ENOSPC",
        Errno::DQUOT => "EDQUOT",
        _ => "EIO",
    }
}

/// Runs `action` under a fault, which ends with it or `span` after its first hit. Returns whether it has hit.
fn run_under(
    fault: Arc<FileFault>,
    span: Duration,
    action: impl FnOnce() -> anyhow::Result<()> + Send,
) -> anyhow::Result<bool> {
    const TICK: Duration = Duration::from_millis(50);
    std::thread::scope(|scope| {
        let thread = scope.spawn(action);
        let mut remaining = span;
        while !thread.is_finished() && !remaining.is_zero() {
            harness::pause(TICK);
            if fault.has_hit() {
                remaining = remaining.saturating_sub(TICK);
            }
        }
        let has_hit = fault.has_hit();
        drop(fault);
        thread.join().expect("the action does not panic").map(|()| has_hit)
    })
}

impl Tenant<'_> {
    fn count_hit(&mut self, has_hit: bool, name: &str, disk: &Disk) -> anyhow::Result<()> {
        ensure!(has_hit, Skip(format!("no effect: {name}")));
        self.count_fault(name, &disk.id);
        Ok(())
    }

    fn locate_backing(&self, backend: Backend) -> PathBuf {
        self.site.backing.join(backend.name())
    }

    /// Kills the exporter of a remote volume between the guest's writes and its fsync.
    pub(super) fn kill_exporter(&mut self) -> anyhow::Result<()> {
        let disk = match self.find_volumes(|placement| placement.is_remote)?.pop() {
            Some(disk) => disk,
            None => {
                let disk = self.provide_local_volume()?;
                self.while_detached(&disk, Tenant::migrate_live)?;
                disk
            }
        };
        // Writes to a new top layer allocate clusters, whose table entries an exporter may cache.
        self.take_snapshot(&disk)?;
        let mut session = self.guest.lock();
        let writes = BlockWrite::spread(&disk, disk.geometry.extent_slots + 1);
        session.write_unsynced(&disk, &writes)?;
        harness::signal(find_qemus(&disk.id).pop_first().context("the remote volume has no exporter")?, Signal::KILL);
        session.sync(&disk, &writes)?;
        drop(session);
        self.count_fault("killed exporter", &disk.id);
        Ok(())
    }

    pub(super) fn kill_copy_tool(&mut self, disk: &Arc<Disk>) -> anyhow::Result<()> {
        let placement = self.locate(disk)?;
        if placement.backend == Backend::Local && !placement.is_remote && self.rng.below(2) == 0 {
            let node = self.choose_destination()?;
            let marker = self.guest.lock().mark(disk)?;
            // `qemu-img` sends the lower layers.
            self.take_snapshot(disk)?;
            let fault = self.site.file_faults.inject(self.site.backing.clone(), marker, Effect::KillCopyTool);
            return self.count_hit(self.migrate_under(fault, node)?, "killed qemu-img: live migration", disk);
        }
        let backend = self.choose_other_backend(disk, &Backend::ALL)?;
        let marker = self.guest.lock().mark(disk)?;
        self.while_detached(disk, |tenant| {
            let fault = tenant.site.file_faults.inject(tenant.site.backing.clone(), marker, Effect::KillCopyTool);
            let has_hit = run_under(fault, COPY_FAULT_SPAN, || tenant.try_retype(disk, backend).map(drop))?;
            tenant.count_hit(has_hit, "killed qemu-img: retype", disk)
        })?;
        self.retry_retype(disk, backend)
    }

    pub(super) fn kill_destination(&mut self) -> anyhow::Result<()> {
        let node = self.choose_destination()?;
        let delay = Duration::from_millis(self.rng.below(KILL_DELAY_MILLISECONDS_MAX) as u64);
        let server = &self.guest.server;
        let source = find_qemus(&server.id);
        server.begin_live_migration(node)?;
        let destination = wait_for("the destination's QEMU starts", || {
            find_qemus(&server.id).difference(&source).next().copied().context("only the source runs")
        })?;
        harness::pause(delay);
        harness::signal(destination, Signal::KILL);
        // The agent replaces a QEMU that dies while it starts, so the migration may also have succeeded.
        let has_replacement = || find_qemus(&server.id).difference(&source).any(|pid| *pid != destination);
        if server.find_node()? != node || has_replacement() {
            server.expect_status("ACTIVE")?;
            self.count_fault("killed destination QEMU: before the switch", node);
            return Ok(());
        }
        // The guest has crashed with that process. Its synced writes must be on the destination.
        wait_for("the server is reported as stopped", || server.expect_status("SHUTOFF"))?;
        self.guest.restart(json!({ "os-start": null }))?;
        self.count_fault("killed destination QEMU: after the switch", node);
        Ok(())
    }

    /// Fails a guest's write. The root disk stands in for a Ceph volume, which has no file.
    pub(super) fn fail_write(&mut self, disk: &Arc<Disk>, errno: Errno) -> anyhow::Result<()> {
        let placement = self.locate(disk)?;
        let uses_root = placement.backend == Backend::Ceph;
        let disk = Arc::clone(if uses_root { &self.guest.root } else { disk });
        // The guest is paused until the write succeeds.
        let has_hit = self.write_under_fault(&disk, errno)?;
        let location = if uses_root { "root" } else { placement.describe() };
        self.count_hit(has_hit, &format!("{} in a guest's write: {location}", name_error(errno)), &disk)
    }

    fn write_under_fault(&self, disk: &Disk, errno: Errno) -> anyhow::Result<bool> {
        let write = BlockWrite::marker(disk);
        let session = &mut *self.guest.lock();
        let fault = self.site.file_faults.inject(self.site.backing.clone(), write.encode(), Effect::FailWrite(errno));
        run_under(fault, WRITE_FAULT_SPAN, || session.write(disk, &write))
    }

    /// A retype that has failed must succeed without the fault, despite any remains of its first copy.
    fn retry_retype(&mut self, disk: &Disk, backend: Backend) -> anyhow::Result<()> {
        if self.locate(disk)?.backend == backend { Ok(()) } else { self.retype_to(disk, backend) }
    }

    fn migrate_under(&self, fault: Arc<FileFault>, node: &str) -> anyhow::Result<bool> {
        run_under(fault, COPY_FAULT_SPAN, || {
            self.guest.server.begin_live_migration(node)?;
            self.guest.server.expect_status("ACTIVE")
        })
    }

    /// Fails a file on the destination of a live migration. The root disk stands in for a volume that is not copied.
    pub(super) fn fail_mirror(&mut self, disk: &Arc<Disk>) -> anyhow::Result<()> {
        let node = self.choose_destination()?;
        let placement = self.locate(disk)?;
        let is_copied = placement.backend == Backend::Local && !placement.is_remote;
        let disk = Arc::clone(if is_copied { disk } else { &self.guest.root });
        let errno = self.choose(&ERRORS);
        let effect = self.choose(&[Effect::FailWrite(errno), Effect::FailFlush(errno)]);
        let marker = self.guest.lock().mark(&disk)?;
        let fault = self.site.file_faults.inject(self.locate_backing(Backend::Local).join(node), marker, effect);
        self.count_hit(
            self.migrate_under(fault, node)?,
            &format!("live migration's target: {}", name_error(errno)),
            &disk,
        )
    }

    /// Fails the target of a retype at its last write or its last flush.
    pub(super) fn fail_retype(&mut self, disk: &Arc<Disk>) -> anyhow::Result<()> {
        let backend = self.choose_other_backend(disk, &[Backend::Local, Backend::Nfs])?;
        let errno = self.choose(&ERRORS);
        let effect = self.choose(&[Effect::FailWrite(errno), Effect::FailFlush(errno)]);
        let marker = self.guest.lock().mark(disk)?;
        let retype = |tenant: &mut Self, state: &str| {
            let fault = tenant.site.file_faults.inject(tenant.locate_backing(backend), marker, effect);
            let has_hit = run_under(fault, COPY_FAULT_SPAN, || tenant.try_retype(disk, backend).map(drop))?;
            tenant.count_hit(has_hit, &format!("{state} retype's target: {}", name_error(errno)), disk)
        };
        match self.rng.below(2) {
            0 => retype(self, "attached")?,
            _ => self.while_detached(disk, |tenant| retype(tenant, "detached"))?,
        }
        self.retry_retype(disk, backend)
    }

    /// Fails a volume's file on the destination of a cold migration, once it has received all data.
    pub(super) fn fail_cold_flush(&mut self) -> anyhow::Result<()> {
        let disk = self.provide_local_volume()?;
        let node = self.choose(&self.guest.server.list_other_nodes()?);
        let errno = self.choose(&ERRORS);
        let marker = self.guest.lock().mark(&disk)?;
        let server = &self.guest.server;
        server.perform(json!({ "os-stop": null }), "SHUTOFF")?;
        let below = self.locate_backing(Backend::Local).join(node);
        let fault = self.site.file_faults.inject(below, marker, Effect::FailFlush(errno));
        let has_hit = run_under(fault, COPY_FAULT_SPAN, || {
            server.begin(json!({ "migrate": { "host": node } }))?;
            server.settle().map(drop)
        })?;
        if server.settle()?["status"] == "VERIFY_RESIZE" {
            server.perform(json!({ "confirmResize": null }), "SHUTOFF")?;
        }
        self.guest.restart(json!({ "os-start": null }))?;
        self.count_hit(has_hit, &format!("cold migration's last flush: {}", name_error(errno)), &disk)
    }

    /// Damages a pack of a new backup. After a verification, every backup that is shown as available must restore.
    pub(super) fn damage_object(&mut self, disk: &Disk, damage: ObjectDamage) -> anyhow::Result<()> {
        let marker = self.guest.lock().mark(disk)?;
        let older_objects = self.bucket.lock().objects.keys().cloned().collect();
        let backup = self.back_up(disk, true)?;
        let location = self.await_only_replica(&marker, older_objects)?;
        match damage {
            ObjectDamage::Loss => {
                self.bucket.lock().objects.remove(&location.object);
                self.count_fault("damaged object: lost", &location.object);
            }
            ObjectDamage::BitFlip => {
                self.bucket.lock().objects.get_mut(&location.object).context("the pack is gone")?[location.offset] ^= 1;
                self.count_fault("damaged object: bit flipped", &location.object);
            }
        }
        // The command fails when it finds damage. The tenant sees only the backup's status.
        self.site.cell.operator_text(&["audit", "--verify-data", "--rate", "10000"]);
        if self.api.settle("backup", &backup.id)?["status"] == "available" {
            self.restore(&backup)?;
        }
        // The marker has not changed, so this backup is damaged too if it builds on that pack.
        let next = self.back_up(disk, true)?;
        self.delete_backup(&backup)?;
        self.restore(&next)?;
        self.delete_backup(&next)
    }

    /// Waits until the pack with a block is in the bucket, and nowhere else.
    fn await_only_replica(&self, block: &[u8], mut searched: BTreeSet<String>) -> anyhow::Result<BlockLocation> {
        // Compression stores random bytes as they are, but may shorten the block's number.
        let sample = &block[64..80];
        let location = wait_for("the backup's pack is in the bucket", || {
            let bucket = self.bucket.lock();
            let packs = bucket.objects.iter().filter(|(_, bytes)| bytes.len() < PACK_BYTES_MAX);
            let location = packs.filter(|(name, _)| searched.insert((*name).clone())).find_map(|(name, bytes)| {
                let offset = bytes.windows(sample.len()).position(|window| window == sample)?;
                Some(BlockLocation { object: name.clone(), hash: hex::encode(digest(&SHA256, bytes)), offset })
            });
            location.context("no object has the marker")
        })?;
        let replica = self.site.cell.path("images/blobs").join(&location.hash);
        wait_for("the control host deletes its replica", || {
            ensure!(!replica.exists(), "{} exists", replica.display());
            Ok(())
        })?;
        Ok(location)
    }
}

struct BlockLocation {
    object: String,
    /// The SHA-256 of the object.
    hash: String,
    offset: usize,
}
