//! The rules for layers in a directory that several nodes share. Every function here may block on its server.
//!
//! - A [`Layers`] of such a directory serves one volume, for as long as it has that volume's [`Lease`].
//! - A lower layer is never written to again: merges make copies, and none becomes a top. So no decision about data
//!   depends on a link count, which NFS caches, or on the record of another volume.
//! - A top is replaced, and a record is settled, only while no other node has the top open.

use std::fs::{File, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::sync::Arc;

use driver::{FailureCode, VolumeId};
use qemu::files::{remove_if_exists, remove_synced};
use qemu::{Context, DiskIo, Result, Running, failed};

use super::background::exclusive;
use super::chain::unreadable;
use super::lease::{self, Lease};
use super::record::{Record, VolumeDir};
use super::{Layers, in_use};

/// The access to a volume on NFS. The page cache would be stale after a migration, and only a thread pool confines a hung
/// server to the requests that wait for it.
pub const NFS_IO: DiskIo = DiskIo::Threads;
/// Linux sends some requests, such as `fallocate`, as the calling user, not as the one that has opened the file. With
/// `root_squash`, a file cannot be given to a guest's user. The directories admit only the agent.
pub(crate) const TOP_MODE: u32 = 0o666;
/// A guest's user must not reopen its descriptor of a lower layer for writing.
const LOWER_MODE: u32 = 0o644;
const CANNOT_QUERY: &str = "cannot query the locks of the volume in the pool";

impl Layers {
    /// These layers, for the volume of `lease`.
    pub(crate) fn with_lease(self, lease: Lease) -> Layers {
        Layers { lease: Some(Arc::new(lease)), ..self }
    }

    /// Excludes other changes of a holder's disks. This lock precedes the lease. A background task does not wait for it.
    pub(crate) async fn exclude_plugging(
        holder: Option<&Running>,
        is_background: bool,
    ) -> Result<Option<tokio::sync::MutexGuard<'_, ()>>> {
        match holder {
            Some(holder) if is_background => exclusive(holder).await.map(Some),
            Some(_) | None => Ok(super::freeze::exclude_plugging(holder).await),
        }
    }

    /// Whether a process on any node writes to the volume. A damaged one has no writer that could be found.
    pub(crate) fn has_writer(&self, volume: VolumeId) -> Result<bool> {
        let dir = self.dir(volume);
        let record = match std::fs::read(dir.record_file()) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(false),
            bytes => {
                serde_json::from_slice::<Record>(&bytes.context_as(FailureCode::StorageBackendFailed, CANNOT_QUERY)?)
            }
        };
        match record.map(|record| any_writable(&dir, &record, lease::has_writer)) {
            Err(_) | Ok(Err(driver::DriverError::Refused(_))) => Ok(false),
            Ok(found) => found,
        }
    }

    /// Whether any node has opened the volume for a holder.
    pub(crate) fn is_open(&self, volume: VolumeId) -> Result<bool> {
        is_open(&self.dir(volume), &self.record(volume)?)
    }

    /// Whether a holder may use other layers than the recorded ones.
    pub(crate) fn is_unsettled(&self, volume: VolumeId) -> Result<bool> {
        Ok(self.dir(volume).stored()?.is_some_and(|record| !record.is_settled()))
    }

    /// Brings the holder on this node up to date, and removes unused layers. Returns whether a reader has retained some.
    pub(crate) async fn tidy_shared(&self, volume: VolumeId, holder: Option<&Running>) -> Result<bool> {
        if let Some(holder) = holder {
            self.reopen(volume, holder).await?;
        } else if !self.is_open(volume)? {
            self.update(volume, Record::settle)?;
        }
        collect_garbage(&self.dir(volume))
    }

    /// Removes the record, after which the other files are garbage.
    pub(crate) fn remove_record(&self, volume: VolumeId) -> Result<()> {
        remove_synced(&self.dir(volume).record_file())
    }

    /// Fails while the volume's guest migrates. The other QEMU would continue with the layers that it has opened.
    pub(super) fn require_only_holder(&self, volume: VolumeId) -> Result<()> {
        let Some(lease) = &self.lease else { return Ok(()) };
        if any_writable(&self.dir(volume), &self.record(volume)?, |top| lease.is_open_elsewhere(top))? {
            return Err(failed!("another node has the volume open too: its server is migrating"));
        }
        Ok(())
    }

    /// The way in which `holder` accesses the layers.
    pub(super) fn disk_io(&self, holder: &Running) -> Option<DiskIo> {
        if self.lease.is_some() { Some(NFS_IO) } else { holder.disk_io.get().copied() }
    }
}

fn any_writable(dir: &VolumeDir, record: &Record, test: impl Fn(&File) -> std::io::Result<bool>) -> Result<bool> {
    for path in record.writable().map(|name| dir.layer(name)) {
        let file = File::options().read(true).write(true).open(&path).map_err(|error| unreadable(&path, &error))?;
        if test(&file).context_as(FailureCode::StorageBackendFailed, CANNOT_QUERY)? {
            return Ok(true);
        }
    }
    Ok(false)
}

fn is_open(dir: &VolumeDir, record: &Record) -> Result<bool> {
    dir.lease.as_ref().map_or(Ok(false), |lease| any_writable(dir, record, |top| lease.is_open(top)))
}

pub(super) fn require_idle(dir: &VolumeDir, record: &Record) -> Result<()> {
    if is_open(dir, record)? { Err(in_use()) } else { Ok(()) }
}

/// Whether the volume that is being opened is also open in the source of a migration, whose record must stay unsettled.
pub(super) fn joins_holder(dir: &VolumeDir, record: &Record) -> Result<bool> {
    let joins = is_open(dir, record)?;
    if joins && record.switch.is_some() {
        return Err(failed!("a snapshot of the volume was interrupted, and its guest has not completed it yet"));
    }
    Ok(joins)
}

/// Lets a guest's user write to a new top.
pub(super) fn permit_top(dir: &VolumeDir, name: &str) -> Result<()> {
    if dir.lease.is_none() {
        return Ok(());
    }
    std::fs::set_permissions(dir.layer(name), Permissions::from_mode(TOP_MODE)).context("cannot create the volume")
}

/// Revokes that permission for former tops.
pub(super) fn protect_lower(dir: &VolumeDir) -> Result<()> {
    if dir.lease.is_none() {
        return Ok(());
    }
    for name in dir.stored()?.unwrap_or_default().immutable() {
        let path = dir.layer(name);
        let mode = path.metadata().map_err(|error| unreadable(&path, &error))?.permissions().mode();
        if mode & 0o022 != 0 {
            std::fs::set_permissions(&path, Permissions::from_mode(LOWER_MODE)).context("cannot protect a layer")?;
        }
    }
    Ok(())
}

/// Removes the links that neither the record, a holder nor a reader needs. Returns whether a reader has retained some.
pub(super) fn collect_garbage(dir: &VolumeDir) -> Result<bool> {
    let cannot = "cannot remove a layer";
    let (Some(lease), Some(record)) = (&dir.lease, dir.stored()?.filter(Record::is_settled)) else { return Ok(false) };
    // The NFS client renames a removed file that is still open on its node, and removes it when it is closed.
    let mut unused = dir.files();
    unused.retain(|(name, _)| !record.refers_to(name) && !name.starts_with(".nfs"));
    if unused.is_empty() {
        return Ok(false);
    }
    // Names are never reused, so a file that was unused during a valid lease stays unused.
    lease.verify().context_as(FailureCode::StorageBackendFailed, cannot)?;
    let mut has_retained = false;
    for (_, path) in unused {
        // Opening it for writing recalls the delegations under which NFS clients retain locks locally.
        let layer = File::options().read(true).write(true).open(&path).or_else(|_| File::open(&path));
        if layer.and_then(|layer| lease::has_reader(&layer)).context_as(FailureCode::StorageBackendFailed, cannot)? {
            has_retained = true;
        } else {
            remove_if_exists(&path).context_as(FailureCode::StorageBackendFailed, cannot)?;
        }
    }
    Ok(has_retained)
}
