//! All guests of a node: checks their state, then applies the missing changes.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::{Arc, Weak};
use std::time::Duration;

use driver::{
    CEPH, DriverError, ENCRYPTION, FoundGuest, GuestId, GuestSpec, Inventory, ObservedState, Run, StopCause, Volume,
    VolumeId, Watcher,
};
use world::World;

use crate::Config;
use crate::accel::{self, Device, KvmStatus};
use crate::care::care;
use crate::ceph::Ceph;
use crate::cgroup::Cgroups;
use crate::disk::Tools;
use crate::encryption::Keys;
use crate::features;
use crate::full_pools::{self, FullPools};
use crate::hardware::{self, DEFAULT_CPU_MODEL, HOST_CPU_MODEL, HardwareRecord};
use crate::images::Images;
use crate::layout::{GuestDir, Layout, io_error};
use crate::net::Net;
use crate::outgoing::OutgoingMigrations;
use crate::process::{self, MarkedProcess, Process};
use crate::running::{Phase, Running};
use crate::share::Share;
use crate::start::{self, Start};
use crate::{incoming, suspend};

/// How long it may take to identify a process that holds a guest's lock: it may be between two of its first execs.
const IDENTIFY_TIMEOUT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

pub(crate) struct Guests {
    pub(crate) world: World,
    pub(crate) layout: Layout,
    pub(crate) tools: Tools,
    pub(crate) cgroups: Cgroups,
    pub(crate) share: Share,
    pub(crate) images: Images,
    pub(crate) kvm: KvmStatus,
    /// The CPU model of new guests.
    pub(crate) processor: String,
    pub(crate) net: Box<dyn Net>,
    /// The Ceph client, if this node has one.
    pub(crate) ceph: Option<Ceph>,
    pub(crate) full_pools: FullPools,
    /// The release of QEMU.
    pub(crate) version: (u64, u64, u64),
    pub(crate) sending: OutgoingMigrations,
    pub(crate) root: bool,
    /// The sum of all reservations of disk space.
    pub(crate) reserved_bytes: std::sync::atomic::AtomicU64,
    running: parking_lot::Mutex<BTreeMap<GuestId, Arc<Running>>>,
    reports: parking_lot::Mutex<Reports>,
    features: parking_lot::Mutex<BTreeSet<String>>,
    /// The keys of encrypted volumes.
    pub(crate) keys: Keys,
    /// The processes that export volumes to other nodes.
    pub(crate) exporters: parking_lot::Mutex<BTreeMap<VolumeId, Arc<Running>>>,
    /// Volumes whose export process is restarted if it ends.
    pub(crate) supervised_exports: parking_lot::Mutex<BTreeSet<VolumeId>>,
    /// Held while an export is started or ended.
    pub(crate) export_lock: tokio::sync::Mutex<()>,
    /// Held while a user is chosen and recorded.
    pub(crate) users: tokio::sync::Mutex<()>,
}

/// Unexpected ends of guests: sent to the watcher, or queued until there is one.
#[derive(Default)]
struct Reports {
    watcher: Option<Arc<dyn Watcher>>,
    waiting: Vec<(GuestId, Run, StopCause)>,
    /// Stalled guests, with the reasons.
    stalled: BTreeMap<GuestId, (Run, BTreeMap<Stall, String>)>,
}

/// The storage on which a guest is out of space.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Stall {
    /// On the disk of a host.
    Disk,
    /// In a pool.
    Pool,
}

impl Guests {
    pub(crate) fn open(
        world: World,
        config: Config,
        net: Box<dyn Net>,
        version: (u64, u64, u64),
    ) -> std::io::Result<Guests> {
        let layout = Layout::create(&config.state_dir)?;
        let qemu = format!("{}.{}.{}", version.0, version.1, version.2);
        let root = rustix::process::geteuid().is_root();
        let device = Device::detect(root);
        let kvm = KvmStatus::open(layout.kvm(), accel::host(&qemu), &config.boot_id, device, config.acceleration);
        Ok(Guests {
            world,
            tools: config.tools,
            cgroups: Cgroups::detect(config.share.name.as_deref()),
            share: config.share,
            images: Images::open(&layout)?,
            layout,
            kvm,
            processor: config.processor.unwrap_or_else(|| DEFAULT_CPU_MODEL.to_owned()),
            net,
            ceph: None,
            full_pools: FullPools::default(),
            version,
            sending: OutgoingMigrations::default(),
            root,
            reserved_bytes: 0.into(),
            running: parking_lot::Mutex::default(),
            reports: parking_lot::Mutex::default(),
            features: parking_lot::Mutex::default(),
            keys: Keys::open(root),
            exporters: parking_lot::Mutex::default(),
            supervised_exports: parking_lot::Mutex::default(),
            export_lock: tokio::sync::Mutex::default(),
            users: tokio::sync::Mutex::default(),
        })
    }

    pub(crate) fn net(&self) -> &dyn Net {
        &*self.net
    }

    pub(crate) fn disk_gib(&self) -> u64 {
        self.share.disk_gib(&self.layout)
    }

    pub(crate) fn facts(&self, facts: &mut BTreeMap<String, String>) {
        facts.insert("acceleration".into(), self.kvm.accel().name().into());
        facts.insert("kvm".into(), self.kvm.describe().into());
        facts.insert("processor".into(), self.processor.clone());
        facts.insert("limits".into(), self.cgroups.describe());
        facts.insert("network".into(), self.net.describe().into());
        self.net.facts(facts);
        facts.extend(self.ceph.as_ref().map(|ceph| (CEPH.to_owned(), ceph.release.clone())));
        facts.insert(ENCRYPTION.into(), "luks".into());
        let confined =
            if self.root { "a user of its own for each guest" } else { "the agent's user for all guests (not root)" };
        facts.insert("users".into(), confined.into());
    }

    /// The features of guests on this node, as last determined.
    pub(crate) fn features(&self) -> BTreeSet<String> {
        self.features.lock().clone()
    }

    /// Queries QEMU for the guest features under the current accelerator, and notifies the watcher if they changed.
    pub(crate) async fn refresh_features(&self) -> Result<(), DriverError> {
        let asked = features::query(&self.tools, self.kvm.accel(), &self.processor, self.layout.root());
        let late = |_| DriverError::Failed("QEMU does not report the guest CPU model".into());
        let current = self.world.timeout(features::ANSWER_WAIT_MAX, asked).await.map_err(late)??;
        let before = std::mem::replace(&mut *self.features.lock(), current.clone());
        let watcher = self.reports.lock().watcher.clone();
        if let Some(watcher) = watcher.filter(|_| before != current) {
            watcher.changed();
        }
        Ok(())
    }

    pub(crate) fn watch(&self, watcher: Arc<dyn Watcher>) {
        self.net.watch(&watcher);
        let mut reports = self.reports.lock();
        for (guest, run, cause) in std::mem::take(&mut reports.waiting) {
            watcher.ended(guest, run, cause);
        }
        for (guest, (run, why)) in &reports.stalled {
            watcher.stalled(*guest, *run, why.values().next().cloned());
        }
        reports.watcher = Some(watcher);
    }

    pub(crate) fn report_stall(&self, guest: GuestId, run: Run, stall: Stall, why: Option<String>) {
        let mut reports = self.reports.lock();
        let before = reports.stalled.remove(&guest).filter(|(of, _)| *of == run);
        let mut all = before.map(|(_, all)| all).unwrap_or_default();
        all.remove(&stall);
        all.extend(why.map(|why| (stall, why)));
        let why = all.values().next().cloned();
        if why.is_some() {
            reports.stalled.insert(guest, (run, all));
        }
        if let Some(watcher) = &reports.watcher {
            watcher.stalled(guest, run, why);
        }
    }

    fn report(&self, guest: GuestId, run: Run, cause: StopCause) {
        let mut reports = self.reports.lock();
        reports.stalled.remove(&guest);
        match &reports.watcher {
            Some(watcher) => watcher.ended(guest, run, cause),
            None => reports.waiting.push((guest, run, cause)),
        }
    }

    pub(crate) async fn find(self: &Arc<Self>) -> Result<Vec<FoundGuest>, DriverError> {
        let mut found = Vec::new();
        let guests = self.layout.all_guests().map_err(|error| io_error("cannot list the guests", &error))?;
        let all = process::scan().map_err(scan_error)?;
        for guest in guests {
            let running = self.find_running_in(guest, &all).await;
            let running = running.map_err(|error| DriverError::Failed(format!("guest {guest}: {error}")))?;
            let observed = match running {
                Some(running) => running.observe().await,
                None => ObservedState::Stopped,
            };
            found.push(FoundGuest { guest, observed });
        }
        Ok(found)
    }

    /// The guests in the state directory, and the networks of the node.
    pub(crate) async fn inventory(self: &Arc<Self>) -> Result<Inventory, DriverError> {
        let guests = self.find().await?;
        let plugged = self.net.inventory().await?;
        let disks = guests.iter().map(|found| found.guest).filter(|guest| self.layout.has_disk(*guest));
        let volumes = self.layout.all_volumes().map_err(|error| io_error("cannot list the volumes", &error))?;
        Ok(Inventory { disks: disks.collect(), guests, taps: plugged.taps, networks: plugged.networks, volumes })
    }

    /// The guest's run, if it is running. Adopts the process if it is not tracked yet.
    pub(crate) async fn find_running(self: &Arc<Self>, guest: GuestId) -> Result<Option<Arc<Running>>, DriverError> {
        self.find_running_in(guest, &[]).await
    }

    /// The same, looking first among `seen`.
    async fn find_running_in(
        self: &Arc<Self>,
        guest: GuestId,
        seen: &[MarkedProcess],
    ) -> Result<Option<Arc<Running>>, DriverError> {
        if let Some(running) = self.tracked(guest) {
            return Ok(Some(running));
        }
        let dir = self.layout.guest(guest);
        if !dir.path().exists() {
            return Ok(None);
        }
        let uid = dir.record()?.map_or(0, |record| record.uid);
        let find = || process::find(seen, (guest, uid), &dir.lock());
        match self.find_lock_holder(&dir.lock(), find).await? {
            Some((process, run)) => self.track(guest, &dir, process, run, Phase::Up).map(Some),
            None => Ok(None),
        }
    }

    /// The process that holds this lock, as returned by `find`; `None` if the lock is free.
    pub(crate) async fn find_lock_holder(
        &self,
        lock: &Path,
        find: impl Fn() -> std::io::Result<Option<(Process, Run)>>,
    ) -> Result<Option<(Process, Run)>, DriverError> {
        let deadline = self.world.now() + IDENTIFY_TIMEOUT;
        loop {
            if let Some(free) = process::lock(lock).map_err(scan_error)? {
                drop(free);
                return Ok(None);
            }
            if let Some(found) = find().map_err(scan_error)? {
                return Ok(Some(found));
            }
            if self.world.now() >= deadline {
                return Err(DriverError::Failed(
                    "a process holds the guest's lock, but is not recognized as the guest's QEMU".into(),
                ));
            }
            self.world.sleep(POLL_INTERVAL).await;
        }
    }

    fn tracked(&self, guest: GuestId) -> Option<Arc<Running>> {
        self.running.lock().get(&guest).filter(|running| !running.is_over()).map(Arc::clone)
    }

    fn track(
        self: &Arc<Self>,
        guest: GuestId,
        dir: &GuestDir,
        process: Process,
        run: Run,
        phase: Phase,
    ) -> Result<Arc<Running>, DriverError> {
        let mut tracked = self.running.lock();
        if let Some(running) = tracked.get(&guest).filter(|running| running.run == run && !running.is_over()) {
            return Ok(Arc::clone(running));
        }
        let weak: Weak<Guests> = Arc::downgrade(self);
        let cgroups = self.cgroups.clone();
        let out_of_memory = move || cgroups.out_of_memory(guest);
        let ended = move |running: &Arc<Running>, before: Phase, cause: StopCause| {
            let Some(guests) = weak.upgrade() else { return };
            guests.untrack(guest, running);
            tracing::info!(%guest, run = running.run.0, ?cause, "a guest's process has ended");
            match before {
                Phase::Up => guests.report(guest, running.run, cause),
                Phase::Starting | Phase::Stopping | Phase::Over => {}
            }
        };
        let running = Running::attach(&self.world, dir, process, run, phase, out_of_memory, ended)?;
        let (weak, events) = (Arc::downgrade(&running), running.monitor.events());
        self.world.spawn("guest care", care(Arc::downgrade(self), guest, weak, events));
        if self.ceph.is_some() {
            self.world.spawn("guest's pools", full_pools::watch(Arc::downgrade(self), guest, Arc::downgrade(&running)));
        }
        tracked.insert(guest, Arc::clone(&running));
        Ok(running)
    }

    fn untrack(&self, guest: GuestId, running: &Arc<Running>) {
        let mut tracked = self.running.lock();
        if tracked.get(&guest).is_some_and(|one| Arc::ptr_eq(one, running)) {
            tracked.remove(&guest);
        }
    }

    pub(crate) async fn run(self: &Arc<Self>, spec: &GuestSpec, run: Run) -> Result<(), DriverError> {
        let (dir, spec) = (self.layout.guest(spec.id), &*incoming::effective_spec(spec));
        let lock = loop {
            match self.find_running(spec.id).await? {
                // An incoming guest that does not listen yet was only partly started.
                Some(running) if running.run == run && spec.incoming_migration().is_some() => {
                    match self.migration_ports(spec.id) {
                        Ok(_) => return Ok(()),
                        Err(_) => running.stop(None).await?,
                    }
                }
                Some(running) if running.run == run => {
                    running.wait_until_up().await?;
                    return self.finish_start(spec, &running).await;
                }
                Some(running) if running.run > run => {
                    return Err(DriverError::Refused(format!(
                        "run {} of the guest has begun already, after {}",
                        running.run.0, run.0
                    )));
                }
                Some(earlier) => earlier.stop(None).await?,
                None => {}
            }
            if !self.layout.has_disk(spec.id) && spec.incoming_migration().is_none() {
                return Err(DriverError::Failed("the guest has no disk on this node: it was not prepared".into()));
            }
            // An agent that checks the guest holds its lock for a moment.
            match process::lock(&dir.lock()).map_err(|error| io_error("cannot lock the guest", &error))? {
                Some(lock) => break lock,
                None => self.world.sleep(POLL_INTERVAL).await,
            }
        };
        self.remove_incoming_record(spec.id)?;
        suspend::discard_memory(&dir, false)?;
        let spec = &*self.without_fenced_volumes(spec).await?;
        for volume in spec.volumes.iter().filter(|volume| volume.is_local()) {
            self.reclaim(volume.id, volume.attachment_epoch).await?;
        }
        let record = self.record(&dir, spec).await?;
        let wanted = hardware::wanted(spec)?;
        let recorded = match HardwareRecord::read(&dir)? {
            Some(recorded) => recorded,
            // An earlier release created it, with this CPU model.
            None => HardwareRecord::fresh(&self.tools, &wanted, HOST_CPU_MODEL).await?,
        };
        for volume in &spec.volumes {
            self.check_data(volume).await?;
        }
        let mut nic_backends = Vec::new();
        for nic in &spec.nics {
            nic_backends.push(if spec.incoming_migration().is_some() {
                self.net.stand_by(nic).await?
            } else {
                self.net.plug(nic).await?
            });
        }
        let ceph = match spec.volumes.iter().any(|volume| volume.pool.is_some()) {
            true => Some((self.ceph()?.clone(), self.ceph()?.key().await?)),
            false => None,
        };
        let key = |volume: &Volume| volume.encryption.map(|_| self.keys.get(volume.id)).transpose();
        let secrets = spec.volumes.iter().map(key).collect::<Result<Vec<_>, _>>()?;
        let start = Start {
            tools: &self.tools,
            cgroups: &self.cgroups,
            dir: &dir,
            base: &self.layout.base(&spec.image),
            layout: &self.layout,
            secrets,
            ceph,
            spec,
            run,
            accel: self.kvm.accel(),
            wanted,
            recorded,
            config_drive: self.wants_config_drive(spec),
            nic_backends,
            user: self.root.then_some(record.uid),
            background: false,
            lock,
        };
        let process = start.start()?;
        let running = self.track(spec.id, &dir, process, run, Phase::Starting)?;
        running.wait_until_up().await?;
        let released = self.finish_start(spec, &running).await;
        if released.is_err() {
            running.stop(None).await?;
        }
        released
    }

    /// Completes the start of a guest's process: receives, restores or resumes the guest.
    async fn finish_start(&self, spec: &GuestSpec, running: &Running) -> Result<(), DriverError> {
        if let Some(incoming) = spec.incoming_migration() {
            return self.receive(running, spec, incoming).await;
        }
        self.resume_suspended(spec.id, running).await?;
        self.resume_after_confirm(spec.id, running).await
    }

    pub(crate) async fn stop(self: &Arc<Self>, guest: GuestId, graceful: Option<Duration>) -> Result<(), DriverError> {
        if let Some(running) = self.find_running(guest).await? {
            running.stop(graceful).await?;
        }
        suspend::discard_memory(&self.layout.guest(guest), true)
    }

    pub(crate) async fn pause(self: &Arc<Self>, guest: GuestId, paused: bool) -> Result<(), DriverError> {
        let Some(running) = self.find_running(guest).await? else {
            return Err(DriverError::Failed("the guest does not run".into()));
        };
        running.pause(paused).await
    }

    pub(crate) async fn remove(self: &Arc<Self>, guest: GuestId) -> Result<(), DriverError> {
        self.stop(guest, None).await?;
        self.sending.forget(guest);
        let dir = self.layout.guest(guest);
        for volume in HardwareRecord::read(&dir)?.map_or(Vec::new(), |recorded| recorded.volumes()) {
            self.unregister_client(guest, volume).await;
            self.layout.remove_remote_volume(volume)?;
        }
        for port in dir.record()?.map_or(Vec::new(), |record| record.ports) {
            let (Ok(network), Ok(port)) = (port.network.parse(), port.port.parse()) else {
                return Err(DriverError::Failed(format!(
                    "{}/guest.json is damaged: it names no port",
                    dir.path().display()
                )));
            };
            self.net.unplug(network, port).await?;
        }
        self.remove_groups(guest).await?;
        dir.remove().map_err(|error| io_error("cannot remove the guest's files", &error))
    }

    /// Removes the guest's control groups, as soon as the kernel has taken its last process out of them.
    pub(crate) async fn remove_groups(&self, guest: GuestId) -> Result<(), DriverError> {
        let deadline = self.world.now() + IDENTIFY_TIMEOUT;
        loop {
            match self.cgroups.remove(guest) {
                Ok(()) => return Ok(()),
                Err(error) if self.world.now() >= deadline => {
                    return Err(io_error("cannot remove the guest's control groups", &error));
                }
                Err(_busy) => self.world.sleep(POLL_INTERVAL).await,
            }
        }
    }

    pub(crate) async fn console(&self, guest: GuestId, bytes: usize) -> Result<String, DriverError> {
        if let Some(running) = self.tracked(guest) {
            // If the monitor does not answer, return the output read earlier.
            let _may_be_older = running.console.pull(&running.monitor).await;
        }
        let last = start::console(&self.layout.guest(guest)).last(bytes);
        last.map(|bytes| String::from_utf8_lossy(&bytes).into_owned())
            .map_err(|error| io_error("cannot read the guest's console", &error))
    }

    pub(crate) async fn export(self: &Arc<Self>, guest: GuestId, into: &Path) -> Result<(), DriverError> {
        let disk = self.layout.guest(guest).disk();
        if !disk.exists() {
            return Err(DriverError::Failed("the guest has no disk on this node".into()));
        }
        let extent = self.tools.extent(&disk).await?;
        let _space = self.reserve_export(extent, (driver::ImageFormat::Qcow2, 1))?;
        match self.find_running(guest).await? {
            Some(running) => {
                self.tools.create_empty(into, extent.virtual_bytes).await?;
                running.export("disk", into).await?;
            }
            None => self.tools.flatten(&disk, into).await?,
        }
        crate::space::check_exported(into)
    }
}

fn scan_error(error: std::io::Error) -> DriverError {
    io_error("cannot look for the guest's process", &error)
}
