//! The data of volumes as qcow2 files: a writable top layer, and hard links to lower layers that volumes share.
//!
//! A snapshot *freezes* the top by putting an empty one above it, and links the lower layers into its own directory.
//! The file system counts the references, so volumes can be deleted in any order. A volume's record alone orders its
//! layers: no header names a backing file. A volume is flat, as in release 0.1.0, until it first shares a layer.
//!
//! - `record`: the files of a volume; `chain`: open layers; `qcow2`: their tables
//! - `freeze`: new tops, also under a running QEMU; `captures`: retained chains and their differences
//! - `plan` (pure), `merge` and `background`: merges, which free space and bound the depth
//! - `adoption`: the file of a guest's own disk as the top of a new volume; `pre_resize`: its content for a revert
//! - `shared` and `lease`: the stricter rules for a directory that other nodes change too
//!
//! A *holder* is the QEMU that has a volume open: its guest's, or its exporter's. A volume without one is *idle*.

mod adoption;
mod background;
mod captures;
mod chain;
mod freeze;
mod lease;
mod merge;
mod plan;
mod pre_resize;
mod qcow2;
mod record;
mod shared;
#[cfg(test)]
mod shared_tests;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::fs::{File, Permissions};
use std::io::ErrorKind;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};

use driver::{DriverError, VolumeId};
use qemu::backing::Backing;
use qemu::files::{off_thread, remove_if_exists, remove_synced};
use qemu::tools::Tools;
use qemu::{Context, Result, VolumeData, failed};
use rustix::fs::FlockOperation;
use rustix::io::Errno;
use world::World;

pub use background::Holders;
pub use chain::Chain;
pub(crate) use lease::{Lease, LockFile, Opener};
pub use qcow2::{Clusters, Qcow2};
pub use record::disk_bytes;
pub(crate) use record::{RECORD, has_data};
pub use shared::NFS_IO;
pub(crate) use shared::TOP_MODE;

use crate::qemu_img::{QemuImg, commit_file, lost};
use chain::{Pins, unreadable};
use record::{FLAT, Record, VolumeDir};

/// The volumes in one directory. No other process changes it, or the volume whose lease this has.
pub struct Layers {
    world: World,
    dir: PathBuf,
    img: QemuImg,
    /// Held while a record is changed, or is read to open its layers.
    records: parking_lot::Mutex<()>,
    /// Each is held while a volume's top is replaced, or its directory has files that are not recorded yet.
    volumes: parking_lot::Mutex<BTreeMap<VolumeId, Weak<tokio::sync::Mutex<()>>>>,
    pins: Arc<Pins>,
    lease: Option<Arc<Lease>>,
}

impl Layers {
    /// The volumes in `dir`.
    pub fn new(world: &World, dir: PathBuf, tools: &Tools) -> Layers {
        let (records, volumes, pins, lease) = <_>::default();
        Layers { world: world.clone(), dir, img: QemuImg::of(tools), records, volumes, pins, lease }
    }

    /// Whether the volume has data here.
    pub fn exists(&self, volume: VolumeId) -> bool {
        has_data(&self.dir(volume).path)
    }

    /// The content of an idle volume, or the refusal of a damaged one. No guest may open it while it is read.
    pub async fn read(&self, volume: VolumeId) -> Result<Chain> {
        let chain = {
            let (dir, _records) = (self.dir(volume), self.records.lock());
            let record = self.record(volume)?;
            require_idle(&dir, &record)?;
            let mut chain = self.pin(&dir, record.lower.iter().chain([&record.top]))?;
            chain.wakes = !record.lower.is_empty();
            chain
        };
        chain.checked().await
    }

    /// The size of an idle volume, or the refusal of a damaged one.
    pub async fn check(&self, volume: VolumeId) -> Result<u64> {
        Ok(self.read(volume).await?.bytes())
    }

    /// An upper estimate of the space that a copy of the volume takes. It may be in use.
    pub fn used_bytes(&self, volume: VolumeId) -> Result<u64> {
        let (dir, _records) = (self.dir(volume), self.records.lock());
        let record = self.record(volume)?;
        Ok(self.pin(&dir, record.lower.iter().chain([&record.top]))?.used_bytes())
    }

    /// Opens an idle volume for its next holder.
    pub fn open(&self, volume: VolumeId) -> Result<VolumeData> {
        let (dir, _records) = (self.dir(volume), self.records.lock());
        let mut record = self.record(volume)?;
        let joins_holder = shared::joins_holder(&dir, &record)?;
        let top = open_top(&dir, &record)?;
        if !record.is_settled() && !joins_holder {
            // A record in a full pool cannot be written. If it is only stale, its maintenance settles it later.
            let is_required = self.lease.is_none() || record.switch.is_some();
            record.settle();
            self.store(&dir, &record).or_else(|error| if is_required { Err(error) } else { Ok(()) })?;
        }
        Ok(if record.lower.is_empty() {
            VolumeData::File(top)
        } else {
            VolumeData::Layers(top, backing(&dir, &record)?)
        })
    }

    /// Extends an idle volume to at least this size.
    pub async fn grow(&self, volume: VolumeId, bytes: u64) -> Result<()> {
        let _volume = self.lock(volume).await;
        let chain = self.read(volume).await?;
        match chain.layers.last() {
            Some(top) if top.bytes < bytes => self.img.grow_volume(&top.path, bytes).await,
            Some(_) | None => Ok(()),
        }
    }

    /// Makes the standalone qcow2 file `fresh` the data of an idle or new volume.
    pub async fn install(&self, volume: VolumeId, fresh: &Path) -> Result<()> {
        let (dir, _volume) = (self.dir(volume), self.lock(volume).await);
        if self.lease.is_none() && !dir.record_file().exists() {
            commit_file(fresh, &dir.layer(FLAT))?;
            return self.sync();
        }
        let top = self.new_name();
        std::fs::create_dir_all(dir.layers()).context("cannot create the volume")?;
        commit_file(fresh, &dir.layer(&top))?;
        shared::permit_top(&dir, &top)?;
        self.replace_chain(volume, Vec::new(), top).await
    }

    /// Makes `chain` the content of an idle or new volume of at least `bytes`, without copying data. It is refused if
    /// the layers cannot be shared.
    pub async fn create_from(&self, volume: VolumeId, chain: &Chain, bytes: u64) -> Result<()> {
        let (dir, _volume) = (self.dir(volume), self.lock(volume).await);
        let top = self.create_top(&dir, bytes.max(chain.bytes())).await?;
        let mut lower = Vec::new();
        for layer in &chain.layers {
            let name = self.new_name();
            let linked = std::fs::hard_link(&layer.path, dir.layer(&name));
            linked.map_err(|error| {
                driver::DriverError::Refused(qemu::tool_failure(
                    "cannot link a layer of the volume",
                    &error.to_string(),
                ))
            })?;
            lower.push(name);
        }
        self.replace_chain(volume, lower, top).await
    }

    /// Opens a standalone qcow2 file to create volumes from it, and makes it read-only: not even its last volume writes to it,
    /// because the QEMU of any project may have retained a descriptor.
    pub async fn base(&self, file: &Path) -> Result<Chain> {
        std::fs::set_permissions(file, Permissions::from_mode(0o444))
            .context("cannot make the image's layer read-only")?;
        Chain::open(&self.pins, [file.to_owned()])?.checked().await
    }

    /// Removes an idle volume with its directory, damaged or not.
    pub async fn remove(&self, volume: VolumeId) -> Result<()> {
        let (dir, _volume) = (self.dir(volume), self.lock(volume).await);
        let flat = File::open(dir.layer(FLAT));
        {
            let _records = self.records.lock();
            if let Ok(Some(record)) = dir.record()
                && let Err(error @ DriverError::Failed(_)) = require_idle(&dir, &record)
            {
                return Err(error);
            }
            remove_synced(&dir.layer(FLAT))?;
            remove_synced(&dir.record_file())?;
        }
        off_thread("remove a volume", move || {
            drop(flat);
            match std::fs::remove_dir_all(&dir.path) {
                Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
                removed => removed.context("cannot remove the volume"),
            }
        })
        .await?;
        self.wake();
        self.sync()
    }

    /// Whether a reader has this file open as a layer.
    pub(crate) fn is_pinned(&self, file: &Path) -> bool {
        file.metadata().is_ok_and(|found| self.pins.contains(found.ino()))
    }

    /// Makes the background tasks look for merges, after a layer has lost a link.
    pub(crate) fn wake(&self) {
        self.pins.changed.send_replace(());
    }

    async fn replace_chain(&self, volume: VolumeId, lower: Vec<String>, top: String) -> Result<()> {
        let dir = self.dir(volume);
        {
            let _records = self.records.lock();
            // A damaged volume can be replaced too.
            let old = dir.record().ok().flatten();
            if let Some(Err(error @ DriverError::Failed(_))) = old.as_ref().map(|old| require_idle(&dir, old)) {
                return Err(error);
            }
            let Record { captures, generation, .. } = old.unwrap_or_default();
            self.store(&dir, &Record { top, lower, captures, generation: generation + 1, ..Record::default() })?;
        }
        self.sync()?;
        self.collect_garbage(volume).await
    }

    /// Removes the files that neither the record, the holder nor a reader needs. The caller holds the volume's lock.
    async fn collect_garbage(&self, volume: VolumeId) -> Result<()> {
        let (dir, mut unlinked) = (self.dir(volume), Vec::new());
        if self.lease.is_some() {
            return shared::collect_garbage(&dir).map(drop);
        }
        {
            let _records = self.records.lock();
            let Some(record) = dir.record()?.filter(Record::is_settled) else { return Ok(()) };
            for (_, path) in dir.files().into_iter().filter(|(name, _)| !record.refers_to(name)) {
                let found = path.metadata().context("cannot remove a layer")?;
                if !self.pins.contains(found.ino()) {
                    let is_writable = !found.permissions().readonly();
                    let file = File::options().read(true).write(is_writable).open(&path);
                    unlinked.push((file.context("cannot remove a layer")?, is_writable));
                    remove_if_exists(&path).context("cannot remove a layer")?;
                }
            }
        }
        if unlinked.is_empty() {
            return Ok(());
        }
        self.wake();
        off_thread("free the space of layers", move || {
            File::open(&dir.path).and_then(|dir| dir.sync_all()).context("cannot remove a layer")?;
            // Before QEMU 9.1, a process whose vCPUs do not run retains the descriptors of files that it has closed.
            for (file, is_writable) in &unlinked {
                if *is_writable && file.metadata().is_ok_and(|found| found.nlink() == 0) {
                    file.set_len(0).context("cannot free the space of a layer")?;
                }
            }
            Ok(())
        })
        .await
    }

    /// Creates an empty, durable layer, and returns its name.
    async fn create_top(&self, dir: &VolumeDir, bytes: u64) -> Result<String> {
        std::fs::create_dir_all(dir.layers()).context("cannot create the volume")?;
        let name = self.new_name();
        self.img.create_empty(&dir.layer(&name), bytes).await?;
        shared::permit_top(dir, &name)?;
        File::open(dir.layer(&name)).and_then(|top| top.sync_all()).context("cannot create the volume")?;
        Ok(name)
    }

    fn dir(&self, volume: VolumeId) -> VolumeDir {
        VolumeDir { path: self.dir.join(volume.to_string()), lease: self.lease.clone() }
    }

    fn record(&self, volume: VolumeId) -> Result<Record> {
        self.dir(volume).record()?.ok_or_else(|| lost(volume))
    }

    fn store(&self, dir: &VolumeDir, record: &Record) -> Result<()> {
        dir.store(record).inspect(|()| self.wake())
    }

    /// Changes the record of a layered volume.
    fn update(&self, volume: VolumeId, change: impl FnOnce(&mut Record)) -> Result<()> {
        let (dir, _records) = (self.dir(volume), self.records.lock());
        let before = dir.stored()?.ok_or_else(|| lost(volume))?;
        let mut record = before.clone();
        change(&mut record);
        if record == before { Ok(()) } else { self.store(&dir, &record) }
    }

    fn pin<'a>(&self, dir: &VolumeDir, names: impl IntoIterator<Item = &'a String>) -> Result<Chain> {
        let mut chain = Chain::open(&self.pins, names.into_iter().map(|name| dir.layer(name)))?;
        chain.is_shared = self.lease.is_some();
        if chain.is_shared {
            chain.layers.iter().try_for_each(|layer| lease::mark_read(&layer.file)).context("cannot lock a layer")?;
        }
        Ok(chain)
    }

    async fn lock(&self, volume: VolumeId) -> tokio::sync::OwnedMutexGuard<()> {
        let lock = {
            let mut all = self.volumes.lock();
            all.retain(|_, lock| lock.strong_count() > 0);
            let lock = all.get(&volume).and_then(Weak::upgrade).unwrap_or_default();
            all.insert(volume, Arc::downgrade(&lock));
            lock
        };
        lock.lock_owned().await
    }

    fn new_name(&self) -> String {
        format!("{:016x}.qcow2", u64::from_le_bytes(self.world.random()))
    }

    /// Makes the creation or removal of a volume's directory durable.
    fn sync(&self) -> Result<()> {
        File::open(&self.dir).and_then(|dir| dir.sync_all()).context("cannot sync the directory of volumes")
    }
}

fn open_writable(path: &Path) -> Result<File> {
    File::options().read(true).write(true).open(path).map_err(|error| unreadable(path, &error))
}

/// Opens the top for a holder. The `flock` lasts as long as any copy of the descriptor, so it shows the background
/// tasks a holder that has not taken its own locks yet.
fn open_top(dir: &VolumeDir, record: &Record) -> Result<File> {
    let top = open_writable(&dir.layer(&record.top))?;
    let locked = match &dir.lease {
        // On NFS, a `flock` would conflict with QEMU's locks.
        Some(lease) => lease.mark_open(&top),
        None => rustix::fs::flock(&top, FlockOperation::NonBlockingLockShared).map_err(std::io::Error::from),
    };
    locked.context("cannot lock the volume")?;
    Ok(top)
}

fn backing(dir: &VolumeDir, record: &Record) -> Result<Backing> {
    let layers = record.lower.iter().map(|name| chain::Layer::open(dir.layer(name))).collect::<Result<Vec<_>>>()?;
    let largest = (0..layers.len()).max_by_key(|position| layers[*position].used_bytes).unwrap_or(0);
    Ok(Backing { generation: record.generation, largest, files: layers.into_iter().map(|layer| layer.file).collect() })
}

fn in_use() -> DriverError {
    failed!("a guest still has the volume open")
}

/// Fails if a QEMU has locked a writable layer. The caller holds the lock of the records.
fn require_idle(dir: &VolumeDir, record: &Record) -> Result<()> {
    if dir.lease.is_some() {
        return shared::require_idle(dir, record);
    }
    for name in record.writable() {
        // The lock ends with the descriptor.
        match rustix::fs::fcntl_lock(open_writable(&dir.layer(name))?, FlockOperation::NonBlockingLockExclusive) {
            Err(Errno::AGAIN | Errno::ACCESS) => return Err(in_use()),
            locked => locked.map_err(std::io::Error::from).context("cannot lock the volume")?,
        }
    }
    Ok(())
}

/// The same for a background task, which the agent does not order with the start of a holder.
fn require_unopened(dir: &VolumeDir, record: &Record) -> Result<()> {
    for name in record.writable() {
        let file = open_writable(&dir.layer(name))?;
        rustix::fs::flock(&file, FlockOperation::NonBlockingLockExclusive).map_err(|_| in_use())?;
        // A child process may have a copy of the descriptor until its `exec`.
        rustix::fs::flock(&file, FlockOperation::Unlock).map_err(|_| in_use())?;
    }
    require_idle(dir, record)
}
