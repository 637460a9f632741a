//! NBD export of this node's local volumes to guests on other nodes.
//!
//! A QEMU without a machine opens the volume, as a guest would, and serves it over NBD with TLS, using the export key
//! as PSK. Like a guest's process, it outlives the agent and has its own user. The same QMP commands copy and extend
//! the volume.
//!
//! The export record exists from before the process starts until after it has ended. So a starting agent, even after a host
//! boot, resumes each export at the same port, while the remote guest waits. Ending the process is the fence: the other
//! node cannot write any more, regardless of its state.
//!
//! The export is write-through. After a reconnect, QEMU's client repeats only unanswered requests, and the guest's next
//! flush succeeds. So a write that was only in a cache of this host would be lost unnoticed.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv6Addr, SocketAddr, TcpListener};
use std::path::Path;
use std::sync::{Arc, Weak};
use std::time::Duration;

use driver::{DriverError, GuestId, Run, VolumeExport, VolumeId};
use qemu::accel::Accel;
use qemu::commands::{BlockExportDel, ChardevAdd, ChardevBackend, QueryBlockExports, QueryChardev, Stop};
use qemu::tools::Tools;
use qemu::{
    AttachOptions, Cgroups, Context, Drive, EXPORT_NAME, ExportCache, Launch, Limits, Phase, Process, Result, Running,
    bind_monitor, failed, io_error, log_pipe, process, qmp_error, refused, spawn_error, tls,
};
use world::World;

use crate::layers::Layers;
use crate::layout::{ExportRecord, Layout};

/// The uids of these processes: no account or guest uses this range.
const USERS_FIRST: u32 = 2_100_000_000;
const USERS: u64 = 40_000_000;
/// MiB for I/O buffers, and for the L2 caches of all layers.
const MEMORY_MIB: u64 = 640;
/// The backoff before a failed export is retried.
const BACKOFF_MIN: Duration = Duration::from_millis(200);
const BACKOFF_MAX: Duration = Duration::from_secs(30);
/// The descriptors that the process inherits: the lock, its log pipe, its monitor.
const LOCK: i32 = 3;
const LOG_HOLD: i32 = 4;
const MONITOR: i32 = 5;
/// The QEMU id of the export.
const EXPORT: &str = "volume";
const LISTENER: &str = "listener";
const CREDENTIALS: &str = "loan"; // Named for compatibility.
/// The ports for exports, starting at the standard NBD port. The first free one is used.
pub const EXPORT_PORTS: std::ops::Range<u16> = 10809..14809;

/// The exports of one node.
pub struct Exports {
    world: World,
    layout: Layout,
    layers: Arc<Layers>,
    tools: Tools,
    cgroups: Cgroups,
    root: bool,
    /// The processes that export volumes.
    exporters: parking_lot::Mutex<BTreeMap<VolumeId, Arc<Running>>>,
    /// Volumes whose export process is restarted if it ends.
    supervised_exports: parking_lot::Mutex<BTreeSet<VolumeId>>,
    /// The last error of each supervised export that is not served.
    failures: parking_lot::Mutex<BTreeMap<VolumeId, String>>,
    /// Held while an export is started or ended, or a port is chosen.
    pub export_lock: tokio::sync::Mutex<()>,
}

impl Exports {
    pub(crate) fn new(
        world: &World,
        layout: &Layout,
        layers: &Arc<Layers>,
        tools: &Tools,
        cgroups: &Cgroups,
        root: bool,
    ) -> Exports {
        let (world, layout, tools, cgroups) = (world.clone(), layout.clone(), tools.clone(), cgroups.clone());
        let (exporters, supervised_exports, export_lock) = <_>::default();
        let layers = Arc::clone(layers);
        Exports {
            world,
            layout,
            layers,
            tools,
            cgroups,
            root,
            exporters,
            supervised_exports,
            failures: <_>::default(),
            export_lock,
        }
    }

    /// Describes the exports whose process cannot be restarted.
    pub fn describe_problems(&self) -> Vec<String> {
        let failures = self.failures.lock();
        failures.iter().map(|(volume, error)| format!("volume {volume} is not served to its server: {error}")).collect()
    }

    /// Starts, retains or ends the export of a volume, unless a later attachment owns it.
    pub async fn set_nbd_export(self: &Arc<Self>, volume: VolumeId, export: &VolumeExport) -> Result<()> {
        let _lock = self.export_lock.lock().await;
        let previous = self.layout.export_record(volume)?;
        if previous.as_ref().is_some_and(|previous| previous.attachment_epoch > export.attachment_epoch) {
            let taken = || refused!(VolumeInUse, "the volume {volume} has since been attached to another server");
            return if export.key.is_some() { Err(taken()) } else { Ok(()) };
        }
        let Some(key) = &export.key else {
            return if previous.is_some() { self.end_export(volume).await } else { Ok(()) };
        };
        let record = match previous {
            Some(previous) if previous.key == *key => previous,
            Some(_) | None => {
                self.end_export(volume).await?;
                self.layers.check(volume).await?;
                let port = free_port()?;
                let record = ExportRecord {
                    attachment_epoch: export.attachment_epoch,
                    key: key.clone(),
                    node: export.node.clone(),
                    port,
                };
                self.layout.write_export_record(volume, &record)?;
                record
            }
        };
        let served = self.serve(volume, &record).await;
        match served {
            Ok(_) => self.supervise_export(volume),
            Err(_) => self.end_export(volume).await?,
        }
        served.map(drop)
    }

    /// The port of an exported volume.
    pub fn export_port(&self, volume: VolumeId) -> Result<u16> {
        let record = self.layout.export_record(volume)?;
        record.map(|record| record.port).ok_or_else(|| failed!("the volume {volume} is not exported"))
    }

    /// Ends the export of a volume to another node, if its attachment epoch is this one or lower.
    pub async fn reclaim(self: &Arc<Self>, volume: VolumeId, attachment_epoch: u64) -> Result<()> {
        if self.layout.export_record(volume)?.is_none() {
            return Ok(());
        }
        self.set_nbd_export(volume, &VolumeExport { attachment_epoch, key: None, node: String::new() }).await?;
        match self.layout.export_record(volume)? {
            None => Ok(()),
            Some(record) => {
                Err(refused!(VolumeInUse, "the volume {volume} is attached to a server on {}", record.node))
            }
        }
    }

    /// The process that serves a volume, if it is exported.
    pub async fn exporter(self: &Arc<Self>, volume: VolumeId) -> Result<Option<Arc<Running>>> {
        let _lock = self.export_lock.lock().await;
        match self.layout.export_record(volume)? {
            Some(record) => self.serve(volume, &record).await.map(Some),
            None => Ok(None),
        }
    }

    /// Extends an exported volume. The guest's QEMU sees the new size when it reconnects.
    pub(crate) async fn grow_exported(&self, exporter: &Running, volume: VolumeId, bytes: u64) -> Result<()> {
        let (drive, _lock) = (Drive(volume), exporter.plugging.lock().await);
        self.layers.settle(volume, exporter).await?;
        let (_, now) = exporter.size(drive).await?;
        if now < bytes {
            self.remove_block_export(exporter).await?;
            // If the agent is killed before the volume is served again, the next agent starts another process.
            let grown = exporter.resize(drive, bytes).await;
            self.add_block_export(exporter, volume).await?;
            grown?;
        }
        Ok(())
    }

    /// Ends the export processes. The export records remain, so the next agent serves the volumes again.
    pub async fn stop_exports(self: &Arc<Self>) -> Result<()> {
        for volume in self.layout.all_volumes().context("cannot list the volumes")? {
            if self.layout.export_record(volume)?.is_some() {
                let _lock = self.export_lock.lock().await;
                self.stop_serving(volume).await?;
            }
        }
        Ok(())
    }

    /// Resumes all recorded exports.
    pub fn resume_exports(self: &Arc<Self>) {
        for volume in self.layout.all_volumes().unwrap_or_default() {
            if !matches!(self.layout.export_record(volume), Ok(None)) {
                self.supervise_export(volume);
            }
        }
    }

    /// Serves the volume as long as it is exported, restarting the process if needed.
    fn supervise_export(self: &Arc<Self>, volume: VolumeId) {
        if self.supervised_exports.lock().insert(volume) {
            self.world.spawn("exported volume", supervise_export(Arc::downgrade(self), volume));
        }
    }

    async fn end_export(self: &Arc<Self>, volume: VolumeId) -> Result<()> {
        self.stop_serving(volume).await?;
        self.failures.lock().remove(&volume);
        self.layout.remove_export_record(volume)
    }

    async fn stop_serving(self: &Arc<Self>, volume: VolumeId) -> Result<()> {
        if let Some(running) = self.serving(volume).await? {
            running.stop(None).await?;
        }
        self.cgroups.remove(&self.world, as_guest(volume)).await
    }

    /// The running export process of the volume, if any.
    async fn serving(self: &Arc<Self>, volume: VolumeId) -> Result<Option<Arc<Running>>> {
        if let Some(running) = self.exporters.lock().get(&volume).filter(|running| !running.is_over()) {
            return Ok(Some(Arc::clone(running)));
        }
        let dir = self.layout.volume(volume);
        if !dir.exists() {
            return Ok(None);
        }
        match process::find_lock_holder(&self.world, &[], (as_guest(volume), user(volume)), &dir.join("lock")).await? {
            Some((process, run)) => self.track_exporter(volume, process, run, Phase::Up).map(Some),
            None => Ok(None),
        }
    }

    fn track_exporter(
        self: &Arc<Self>,
        volume: VolumeId,
        process: Process,
        run: Run,
        phase: Phase,
    ) -> Result<Arc<Running>> {
        let ended = move |_: &Arc<Running>, _: Phase, cause| {
            tracing::info!(%volume, ?cause, "the process that served a volume has ended");
        };
        let dir = self.layout.volume(volume);
        let running = Running::attach(&self.world, &dir, process, run, phase, || false, ended)?;
        self.exporters.lock().insert(volume, Arc::clone(&running));
        Ok(running)
    }

    /// Ensures that the volume is served.
    async fn serve(self: &Arc<Self>, volume: VolumeId, record: &ExportRecord) -> Result<Arc<Running>> {
        if let Some(running) = self.serving(volume).await? {
            let exports = running.execute(QueryBlockExports {}).await;
            let exports = exports.context("cannot query the NBD exports")?;
            if !exports.is_empty() {
                self.ensure_writethrough(&running, volume).await?;
                return Ok(running);
            }
            // An agent was killed during the setup, so no client is connected yet.
            running.stop(None).await?;
        }
        let running = self.start_exporter(volume).await?;
        let ready = async {
            running.wait_until_up().await?;
            running.open(Drive(volume), self.layers.open(volume)?, AttachOptions::default()).await?;
            self.listen_for(&running, volume, record).await?;
            self.add_block_export(&running, volume).await
        };
        if let Err(error) = ready.await {
            running.stop(None).await?;
            return Err(error);
        }
        Ok(running)
    }

    async fn listen_for(&self, running: &Running, volume: VolumeId, record: &ExportRecord) -> Result<()> {
        let cannot = |error| qmp_error("cannot serve the volume", error);
        let listener = listen(record.port).map_err(cannot_serve)?;
        let keys = tls::write_key(&self.layout.volume(volume), &record.key, self.root.then(|| user(volume)))?;
        running.add_key(CREDENTIALS, tls::End::Server, keys).await.map_err(cannot)?;
        running.start_nbd_server(listener, LISTENER, CREDENTIALS).await.map_err(cannot)
    }

    async fn add_block_export(&self, running: &Running, volume: VolumeId) -> Result<()> {
        let (node, bytes) = running.stored(Drive(volume)).await?;
        let added = running.add_nbd_export(EXPORT, &node, EXPORT_NAME, ExportCache::Writethrough).await;
        added.context("cannot serve the volume")?;
        let marker = ChardevAdd { id: &writethrough_marker(bytes), backend: ChardevBackend::Null {} };
        let _exists_after_a_failed_extension = running.execute(marker).await;
        Ok(())
    }

    /// Disconnects the client, which waits for the next export.
    async fn remove_block_export(&self, running: &Running) -> Result<()> {
        let _may_not_be_there = running.execute(BlockExportDel { id: EXPORT, mode: "hard" }).await;
        while !running.execute(QueryBlockExports {}).await.context("cannot query the NBD exports")?.is_empty() {
            self.world.sleep(BACKOFF_MIN / 10).await;
        }
        Ok(())
    }

    /// Replaces an export that release 0.2.0 has added. The process stays, and so does its cache.
    async fn ensure_writethrough(&self, running: &Running, volume: VolumeId) -> Result<()> {
        const CANNOT: &str = "cannot make the volume's export write-through";
        let (_, bytes) = running.stored(Drive(volume)).await?;
        let devices = running.execute(QueryChardev).await.context(CANNOT)?;
        if devices.iter().any(|device| device.label == writethrough_marker(bytes)) {
            return Ok(());
        }
        // `stop` flushes all nodes. The first does most of that while the client is still served. After a failure the cache stays
        // dirty, so the guest's next flush gets the error.
        running.execute(Stop).await.context(CANNOT)?;
        self.remove_block_export(running).await?;
        self.add_block_export(running, volume).await?;
        running.execute(Stop).await.map(drop).context(CANNOT)
    }

    async fn start_exporter(self: &Arc<Self>, volume: VolumeId) -> Result<Arc<Running>> {
        let dir = self.layout.volume(volume);
        let lock = process::lock(&dir.join("lock")).map_err(cannot_serve)?;
        let lock = lock.ok_or_else(|| failed!("another process still serves the volume"))?;
        let (log_hold, log) = log_pipe(&dir).map_err(cannot_serve)?;
        let listener = bind_monitor(&dir.join("monitor")).map_err(cannot_serve)?;
        let limits = Limits::of(1, MEMORY_MIB, Accel::Kvm);
        let groups = self.cgroups.ensure(as_guest(volume), limits).map_err(cannot_serve)?;
        let run = Run(1);
        let launch = Launch {
            program: &self.tools.qemu,
            argv: argv(volume, run),
            descriptors: vec![(lock.into(), LOCK), (log_hold, LOG_HOLD), (listener.into(), MONITOR)],
            log,
            groups,
            user: self.root.then(|| user(volume)),
            accel: Accel::Tcg,
            background: false,
        };
        let process = launch.spawn().map_err(|error| spawn_error(Path::new("/bin/sh"), &error))?;
        self.track_exporter(volume, process, run, Phase::Starting)
    }
}

async fn supervise_export(exports: Weak<Exports>, volume: VolumeId) {
    let mut backoff = BACKOFF_MIN;
    loop {
        let (world, served) = {
            let Some(exports) = exports.upgrade() else { return };
            let _lock = exports.export_lock.lock().await;
            let served = match exports.layout.export_record(volume) {
                Ok(Some(record)) => exports.serve(volume, &record).await,
                Ok(None) => {
                    exports.supervised_exports.lock().remove(&volume);
                    exports.exporters.lock().remove(&volume);
                    exports.failures.lock().remove(&volume);
                    return;
                }
                Err(error) => Err(error),
            };
            match &served {
                Ok(_) => exports.failures.lock().remove(&volume),
                Err(error) => exports.failures.lock().insert(volume, error.to_string()),
            };
            (exports.world.clone(), served)
        };
        match served {
            Ok(running) => {
                backoff = BACKOFF_MIN;
                running.ended(Duration::MAX).await;
            }
            Err(error) => {
                tracing::warn!(%volume, %error, "a volume that is exported to another node cannot be served");
                world.sleep(backoff).await;
                backoff = (backoff * 2).min(BACKOFF_MAX);
            }
        }
    }
}

/// The id of an unused character device that marks a write-through export: QEMU does not report the mode. It includes the
/// size, because after a rollback release 0.2.0 adds its own export when it extends the volume.
fn writethrough_marker(bytes: u64) -> String {
    format!("writethrough-{bytes}")
}

fn cannot_serve(error: std::io::Error) -> DriverError {
    io_error("cannot serve the volume", &error)
}

/// The first port not used by an export or an incoming migration.
pub fn free_port() -> Result<u16> {
    let port = EXPORT_PORTS.into_iter().find(|port| listen(*port).is_ok());
    port.ok_or_else(|| failed!("no port from {} to {} is free", EXPORT_PORTS.start, EXPORT_PORTS.end - 1))
}

/// Listens on all of the node's addresses.
pub fn listen(port: u16) -> std::io::Result<TcpListener> {
    let any = SocketAddr::from((Ipv6Addr::UNSPECIFIED, port));
    // Fall back to IPv4 on a host without IPv6.
    TcpListener::bind(any).or_else(|_| TcpListener::bind(("0.0.0.0", port)))
}

/// The guest id under which the process is tracked; no real guest has it.
fn as_guest(volume: VolumeId) -> GuestId {
    GuestId::from_uuid(*volume.as_uuid())
}

fn user(volume: VolumeId) -> u32 {
    let (high, low) = volume.as_uuid().as_u64_pair();
    USERS_FIRST + u32::try_from((high ^ low) % USERS).unwrap_or(0)
}

fn argv(volume: VolumeId, run: Run) -> Vec<String> {
    let name = process::marker(as_guest(volume), run);
    let words = [
        ["-name", &name],
        ["-machine", "none"],
        // It runs nothing.
        ["-accel", "tcg,tb-size=1"],
        ["-display", "none"],
        ["-sandbox", "on,obsolete=deny,elevateprivileges=deny,spawn=deny,resourcecontrol=deny"],
        ["-chardev", &format!("socket,id=monitor,fd={MONITOR},server=on,wait=off")],
        ["-mon", "chardev=monitor,mode=control"],
    ];
    ["-nodefaults", "-no-user-config", "-S"].into_iter().chain(words.into_iter().flatten()).map(str::to_owned).collect()
}
