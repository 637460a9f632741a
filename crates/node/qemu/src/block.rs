//! Hot-plug and hot-unplug of volumes through QMP.
//!
//! The state is read from QEMU each time and never cached, so a restarted agent continues where the previous one
//! stopped.
//!
//! A disk is removed when the guest OS releases it. QEMU cannot cancel an unplug request: a guest that was too busy to
//! handle it releases the disk later, at the latest when it restarts. The driver plugs such a volume in again
//! if it should stay attached.

use std::collections::BTreeSet;
use std::fs::File;
use std::path::Path;
use std::time::Duration;

use driver::{Exporter, FailureCode};
use serde_json::{Value, json};
use tokio::sync::broadcast::error::RecvError;

use crate::backing::{self, Backing};
use crate::commands::{
    AddFd, AddFdToSet, BackupPerf, BlockJobCancel, BlockResize, BlockdevAdd, BlockdevBackup, BlockdevDel,
    BlockdevReopen, DeviceAdd, DeviceDel, HumanMonitorCommand, ObjectAdd, ObjectDel, PciDeviceInfo, QomSetString,
    QueryBlock, QueryBlockJobs, QueryFdsets, QueryNamedBlockNodes, QueryNodeStats, QueryPci, RemoveFd, Yank,
};
use crate::drive::{Drive, Filters, KEY, RbdImage, Source};
use crate::error::{Context, Result, qmp_error};
use crate::file_io::{DiskIo, FileIo};
use crate::monitor::CommandError;
use crate::qmp::Event;
use crate::running::Running;
use crate::{failed, qmp, refused, tls};

/// The slots of one PCI bus.
pub const BUS_SLOTS: u8 = 32;
/// The root slots of the bridges that give a guest further slots. They follow all other bridges, whose bus numbers are
/// part of the names of NICs.
pub const EXPANSION_BRIDGE_SLOTS: [u8; 2] = [0x1b, 0x1c];
/// A guest that is still booting misses the unplug request, so it is repeated.
const UNPLUG_RETRY: Duration = Duration::from_secs(3);

/// The state of a volume in a guest.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AttachState {
    /// The guest has no such disk.
    Detached,
    /// Attached, with this size in bytes.
    Attached(u64),
    /// Force-detached from its data, but the guest OS has not released the disk yet.
    ForceDetached,
}

/// The data of a volume, for a running QEMU.
pub enum VolumeData {
    /// In this file.
    File(File),
    /// In this file, and in the layers below it.
    Layers(File, Backing),
    /// In a Ceph pool.
    Pool(RbdImage),
    /// On another node, exported over NBD; with the key directory.
    Nbd(Exporter, File),
}

/// The options of a volume attachment.
#[derive(Default)]
pub struct AttachOptions {
    /// Its key, if it is encrypted.
    pub secret: Option<String>,
    /// The Ceph key in base64, if it is in a pool.
    pub ceph_key: Option<String>,
    /// Its throttle group, if it has limits.
    pub limits: Option<Value>,
    /// Whether the guest may only read it.
    pub is_read_only: bool,
    /// The access to its file, if it is local; `None`: QEMU's defaults.
    pub disk_io: Option<DiskIo>,
}

fn not_open() -> driver::DriverError {
    failed!("the guest's QEMU does not have the volume open")
}

impl Running {
    /// The state of a volume in this guest.
    pub async fn attach_state(&self, drive: Drive) -> Result<AttachState> {
        let cannot = |error| qmp_error("cannot query the guest's disks", error);
        let disks = self.execute(QueryBlock).await.map_err(cannot)?;
        let mut inserted = disks.into_iter().filter_map(|disk| disk.inserted);
        let Some(disk) = inserted.find(|node| [drive.top(), drive.broken()].contains(&node.node_name)) else {
            return Ok(AttachState::Detached);
        };
        if self.nodes().await.map_err(cannot)?.contains(&drive.broken()) {
            return Ok(AttachState::ForceDetached);
        }
        Ok(AttachState::Attached(disk.image.virtual_size))
    }

    /// The names of the block nodes that the guest's disks refer to.
    pub async fn attached_nodes(&self) -> Result<BTreeSet<String>> {
        let disks =
            self.execute(QueryBlock).await.map_err(|error| qmp_error("cannot query the guest's disks", error))?;
        Ok(disks.into_iter().filter_map(|disk| Some(disk.inserted?.node_name)).collect())
    }

    /// Plugs in the disk controller with this `-device` value, unless the guest has it.
    pub async fn ensure_controller(&self, device: &str) -> Result<()> {
        match self.execute(DeviceAdd(qmp::device(device))).await {
            Err(CommandError::Refused(text)) if text.contains("Duplicate device ID") => Ok(()),
            added => added.map(drop).context("cannot plug in the disk controller"),
        }
    }

    /// The PCI slots that are in use. Those behind the nth expansion bridge are numbered from n times [`BUS_SLOTS`].
    pub async fn busy_slots(&self) -> Result<BTreeSet<u8>> {
        fn collect(devices: &[PciDeviceInfo], first: u8, busy: &mut BTreeSet<u8>) {
            for device in devices {
                busy.insert(first.saturating_add(device.slot));
                let expansion = EXPANSION_BRIDGE_SLOTS.into_iter().zip(1..).find(|(slot, _)| *slot == device.slot);
                let first = expansion.map_or(first, |(_, number)| number * BUS_SLOTS);
                device.bridge.iter().flat_map(|bridge| &bridge.devices).for_each(|behind| collect(behind, first, busy));
            }
        }
        let found = self.execute(QueryPci).await.context("cannot query the guest's PCI slots")?;
        let mut busy = BTreeSet::new();
        found.iter().for_each(|bus| collect(&bus.devices, 0, &mut busy));
        Ok(busy)
    }

    /// Opens the data of an unattached volume in QEMU. The guest does not see it yet.
    pub async fn open(&self, drive: Drive, data: VolumeData, options: AttachOptions) -> Result<()> {
        let AttachOptions { secret, ceph_key, limits, is_read_only, disk_io } = options;
        let file_io = match &data {
            VolumeData::File(file) | VolumeData::Layers(file, _) => disk_io.map(|mode| FileIo::prepare(file, mode)),
            VolumeData::Pool(_) | VolumeData::Nbd(..) => None,
        };
        let filters = Filters { is_encrypted: secret.is_some(), is_limited: limits.is_some(), is_read_only };
        let opened = async {
            if let Some(key) = ceph_key {
                let secret = json!({"qom-type": "secret", "id": KEY, "format": "base64", "data": key});
                match self.execute(ObjectAdd(secret)).await {
                    // Another volume has already added it.
                    Err(CommandError::Refused(text)) if text.contains("duplicate") => {}
                    added => added.map(drop)?,
                }
            }
            let opaque = &drive.device();
            let source = match data {
                VolumeData::File(file) => Source::Set(self.pass(AddFd { opaque }, file).await?.fdset_id),
                VolumeData::Layers(file, lower) => {
                    backing::open_backing(self, drive, &lower, disk_io).await?;
                    Source::Layers(self.pass(AddFd { opaque }, file).await?.fdset_id, lower.highest(drive))
                }
                VolumeData::Pool(image) => Source::Pool(image),
                VolumeData::Nbd(exporter, keys) => {
                    let at = self.pass(AddFd { opaque }, keys).await?.fd;
                    self.execute(ObjectAdd(tls::credentials(&drive.credentials(), tls::End::Client, at))).await?;
                    Source::Nbd(exporter)
                }
            };
            if let Some(secret) = secret {
                let secret = json!({"qom-type": "secret", "id": drive.secret(), "data": secret});
                self.execute(ObjectAdd(secret)).await?;
            }
            if let Some(limits) = limits {
                self.execute(ObjectAdd(limits)).await?;
            }
            for mut layer in drive.layers(&source, filters) {
                if let Some(file_io) = file_io {
                    file_io.apply(&mut layer);
                }
                self.execute(BlockdevAdd(layer)).await?;
            }
            Ok::<_, CommandError>(())
        };
        opened.await.context("cannot open the volume")
    }

    /// Plugs in the disk with this `-device` value, for a volume that QEMU has opened.
    pub async fn insert(&self, disk: &str) -> Result<()> {
        self.execute(DeviceAdd(qmp::device(disk))).await.map(drop).context("cannot plug in the volume")
    }

    /// The name and size of the top block node of an open volume.
    pub async fn size(&self, drive: Drive) -> Result<(String, u64)> {
        let nodes = self.execute(QueryNamedBlockNodes { flat: true }).await.context("cannot query the volume")?;
        let top = nodes.into_iter().find(|node| node.node_name == drive.top());
        top.map(|node| (node.node_name, node.image.virtual_size)).ok_or_else(not_open)
    }

    /// The name and size of the block node from which an open volume is copied. An encrypted volume is copied as
    /// ciphertext. Unlike the top node, this one reports the allocation of all layers.
    pub async fn stored(&self, drive: Drive) -> Result<(String, u64)> {
        let head = backing::head(self, drive).await.context("cannot query the volume")?;
        head.map(|head| (head.node, head.bytes)).ok_or_else(not_open)
    }

    /// Requests the guest OS to release a device, and waits. Returns whether it did.
    pub async fn hot_unplug(&self, device: &str, grace: Duration) -> Result<bool> {
        let mut events = self.monitor.events();
        let deadline = self.world.now() + grace;
        loop {
            match self.execute(DeviceDel { id: device }).await {
                Err(CommandError::Refused(text)) if text.contains("not found") => return Ok(true),
                // No guest can do that, so retrying is pointless.
                Err(CommandError::Refused(text)) if text.contains("does not support hotplugging") => return Ok(false),
                // An unplug is already pending.
                Ok(_) | Err(CommandError::Refused(_)) => {}
                // A guest that has ended has released everything.
                Err(CommandError::Gone) if self.ended(UNPLUG_RETRY).await.is_some() => return Ok(true),
                Err(error @ (CommandError::Gone | CommandError::TimedOut | CommandError::BadReply(_))) => {
                    return Err(qmp_error("cannot hot-unplug the device", error));
                }
            }
            let left = deadline.since(self.world.now());
            if left.is_zero() {
                return Ok(false);
            }
            let gone = async {
                loop {
                    match events.recv().await {
                        Ok(Event::Unplugged(name)) if device.ends_with(&name) => return,
                        Ok(Event::Shutdown(_)) | Err(RecvError::Lagged(_) | RecvError::Closed) => return,
                        Ok(
                            Event::Unplugged(_)
                            | Event::JobEnded(..)
                            | Event::Changed
                            | Event::WatchdogReset
                            | Event::Other(_),
                        ) => {}
                    }
                }
            };
            // The next iteration checks the result.
            let _retried = self.world.timeout(left.min(UNPLUG_RETRY), gone).await;
        }
    }

    /// Closes the data of a volume whose disk the guest no longer has.
    pub async fn close(&self, drive: Drive) -> Result<()> {
        self.remove(drive, &drive.nodes()).await
    }

    /// Replaces the volume with a failing disk immediately, without the guest's cooperation, and closes the data.
    /// In-flight writes complete first.
    pub async fn force_detach(&self, drive: Drive) -> Result<()> {
        let cannot = |error| qmp_error("cannot force-detach the volume", error);
        for layer in drive.broken_layers() {
            match self.execute(BlockdevAdd(layer)).await {
                // It may already exist. If not, the next command fails.
                Ok(_) | Err(CommandError::Refused(_)) => {}
                Err(error @ (CommandError::Gone | CommandError::TimedOut | CommandError::BadReply(_))) => {
                    return Err(cannot(error));
                }
            }
        }
        // For an NBD volume, drop the connection without waiting, because the exporter may be unreachable. The disk
        // then stays in place and fails.
        if self.execute(Yank::block_node(&drive.file())).await.is_ok() {
            let _may_be_ignored = self.execute(DeviceDel { id: &drive.device() }).await;
            return Ok(());
        }
        if self.attached_nodes().await?.contains(&drive.top()) {
            self.execute(BlockdevReopen { options: [drive.top_over(&drive.broken())] }).await.map_err(cannot)?;
        } else {
            // `bypass_detached_volumes` has left it without a user.
            let _may_not_be_there = self.execute(BlockdevDel { node_name: &drive.top() }).await;
        }
        self.remove(drive, &drive.data()).await?;
        // The guest OS may release it at any later time.
        let _may_be_ignored = self.execute(DeviceDel { id: &drive.device() }).await;
        Ok(())
    }

    /// Lets a guest continue that a force-detached volume has paused, by switching the disk itself to the failing node.
    /// That has no sectors, so the device rejects the write, which does not pause.
    ///
    /// The top node of a fenced volume cannot be redirected, because a reopen flushes. This switch needs a paused guest,
    /// and a single caller: its repetition would abort QEMU.
    pub async fn bypass_detached_volumes(&self) -> Result<(), CommandError> {
        let nodes = self.nodes().await?;
        for disk in self.execute(QueryBlock).await? {
            if let Some(path) = &disk.qdev
                && let Some(drive) = Drive::of_path(path)
                && nodes.contains(&drive.broken())
                && disk.inserted.is_some_and(|node| node.node_name == drive.top())
            {
                self.execute(QomSetString { path, property: "drive", value: &drive.broken() }).await?;
            }
        }
        Ok(())
    }

    /// Writes the data that QEMU has cached for a volume in a Ceph pool. The guest's devices wait meanwhile.
    pub async fn flush(&self, drive: Drive) -> Result<()> {
        let [_, _, data, file] = drive.data();
        let node = json!({"driver": "raw", "node-name": data, "file": file, "discard": "unmap"});
        self.flush_node(node).await.context("cannot flush the volume")
    }

    /// Flushes the block node with these options. A reopen fails if its flush does, whereas `stop`, `blockdev-del` and the
    /// monitor's `qemu-io flush` discard the result.
    async fn flush_node(&self, options: Value) -> Result<(), CommandError> {
        self.execute(BlockdevReopen { options: [options] }).await.map(drop)
    }

    /// Makes QEMU detect the current size of an NBD volume, by reading from it.
    pub async fn refresh_size(&self, drive: Drive) -> Result<()> {
        let command_line = format!("qemu-io {} \"read 0 512\"", drive.top());
        let read = self.execute(HumanMonitorCommand { command_line }).await;
        read.map(drop).context("cannot query the volume")
    }

    /// Resizes the guest's disk, less the LUKS header if it is encrypted.
    pub async fn resize(&self, drive: Drive, bytes: u64) -> Result<()> {
        let nodes = self.execute(QueryNamedBlockNodes { flat: true }).await;
        let nodes = nodes.context("cannot extend the volume")?;
        let clear = nodes.into_iter().find(|node| node.node_name == drive.clear());
        let header = clear.and_then(|clear| clear.image.format_specific?.data.payload_offset);
        let done = self.execute(BlockResize { node_name: &drive.top(), size: bytes - header.unwrap_or(0) }).await;
        done.map(drop).context("cannot extend the volume")
    }

    /// Removes those of these block nodes that exist, and the data's descriptor.
    async fn remove(&self, drive: Drive, nodes: &[String]) -> Result<()> {
        let cannot = |error| qmp_error("cannot close the volume", error);
        for node in nodes {
            let _may_not_be_there = self.execute(BlockdevDel { node_name: node }).await;
        }
        let _checked_below = backing::close_layers(self, drive, &BTreeSet::new()).await;
        for object in [drive.group(), drive.credentials(), drive.secret()] {
            let _may_not_be_there = self.execute(ObjectDel { id: &object }).await;
        }
        let sets = self.execute(QueryFdsets).await.map_err(cannot)?;
        for set in sets {
            if set.fds.iter().any(|fd| fd.opaque == Some(drive.device())) {
                let _may_be_gone = self.execute(RemoveFd { fdset_id: set.fdset_id }).await;
            }
        }
        if self
            .nodes()
            .await
            .map_err(cannot)?
            .iter()
            .any(|node| *node == drive.file() || backing::is_layer(drive, node))
        {
            return Err(failed!("the guest's QEMU still has the volume open"));
        }
        Ok(())
    }

    /// The names of all block nodes.
    pub async fn nodes(&self) -> Result<BTreeSet<String>, CommandError> {
        // `query-named-block-nodes` reads from each RBD image, and fails if one is fenced.
        let all = self.execute(QueryNodeStats { query_nodes: true }).await?;
        Ok(all.into_iter().map(|node| node.node_name).collect())
    }

    /// Writes a point-in-time copy of the guest's disk with this block node or name to the qcow2 file `into`, which
    /// must exist and be large enough.
    ///
    /// Uses a backup job: QEMU copies blocks before the guest overwrites them, so the guest keeps running. If the agent
    /// dies meanwhile, guest and job keep running, and the next export cancels the job.
    pub async fn export(&self, disk: &str, into: &Path) -> Result<()> {
        let failed_to =
            |error: CommandError| crate::qmp_error("cannot export the guest's disk", error).into_retryable();
        for job in self.execute(QueryBlockJobs).await.map_err(failed_to)? {
            let _it_may_end_by_itself = self.execute(BlockJobCancel { device: &job.device, force: true }).await;
        }
        let set = u64::from(u32::from_le_bytes(self.world.random()) >> 1);
        let (file_node, node) = (format!("export-file-{set:x}"), format!("export-{set:x}"));
        let file = std::fs::File::options().read(true).write(true).open(into).context("cannot open the export")?;
        let copy = file.try_clone().context("cannot open the export")?;
        let mut events = self.monitor.events();
        self.pass(AddFdToSet { fdset_id: set }, copy).await.map_err(failed_to)?;
        let target = json!({
            "driver": "qcow2", "node-name": node, "file": file_node, "discard": "unmap", "detect-zeroes": "unmap",
        });
        let result = async {
            let path = format!("/dev/fdset/{set}");
            for layer in [
                json!({"driver": "file", "node-name": file_node, "filename": path, "discard": "unmap"}),
                target.clone(),
            ] {
                self.execute(BlockdevAdd(layer)).await?;
            }
            // Small chunks, few at a time: a guest write waits for those in flight.
            let x_perf = BackupPerf { max_workers: 4, max_chunk: 1 << 20 };
            self.execute(BlockdevBackup { job_id: &node, device: disk, target: &node, sync: "full", x_perf }).await?;
            self.note_copy_started();
            loop {
                match events.recv().await {
                    Ok(Event::JobEnded(id, end)) if id == node => {
                        end.map_err(|error| CommandError::Refused(crate::classify_output(&error)))?;
                        break;
                    }
                    Ok(_) | Err(RecvError::Lagged(_)) => {}
                    Err(RecvError::Closed) => return Err(CommandError::Gone),
                }
            }
            // The job does not flush its target. The data is synced here first, because the guest's devices wait for QEMU's flush.
            let synced =
                crate::files::off_thread("sync an export", move || file.sync_all().context("cannot sync the export"));
            synced.await.map_err(|error| CommandError::Refused(error.failure().clone()))?;
            self.flush_node(target.clone()).await
        };
        let result = tokio::select! {
            result = result => result,
            _ = self.ended(Duration::MAX) => Err(CommandError::Gone),
        };
        for name in [&node, &file_node] {
            let _it_may_not_be_there = self.execute(BlockdevDel { node_name: name }).await;
        }
        let _it_may_not_be_there = self.execute(RemoveFd { fdset_id: set }).await;
        match result {
            Ok(()) => Ok(()),
            Err(CommandError::Refused(refusal)) if refusal.code() == FailureCode::NoSpace => {
                Err(refused!(NoSpace, "cannot export the guest's disk: no space left on the node's disk"))
            }
            Err(error) => Err(failed_to(error)),
        }
    }
}
