//! All guests of a node: their shared state, and the processes that this agent tracks.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};

use driver::{CEPH, ENCRYPTION, FoundGuest, GuestId, Inventory, ObservedState, Run, StopCause};
use node_storage::{NodeStorage, Writer};
use qemu::accel::{Device, KvmStatus};
use qemu::process::scan_error;
use qemu::tools::Tools;
use qemu::{Cgroups, Context, MarkedProcess, Phase, Process, Result, Running, accel, failed, process};
use world::World;

use crate::guest::care::care;
use crate::guest::cpu_flags::CpuFlags;
use crate::guest::cpu_layout;
use crate::guest::cpu_models::{CpuModels, RunnableModels};
use crate::guest::firmware;
use crate::guest::hangs;
use crate::guest::hardware::{DEFAULT_CPU_MODEL, HardwareRecord};
use crate::guest::io::NodeIo;
use crate::guest::io::profile::BootNode;
use crate::guest::io::support::IoSupport;
use crate::guest::prepare::USERS_FIRST;
use crate::guest::reports::{Reports, Stall};
use crate::guest::storage_waits;
use crate::hotplug::relocation;
use crate::layout::{GuestDir, Layout};
use crate::migration::outgoing::OutgoingMigrations;
use crate::net::Net;
use crate::quiesce::Quiesces;
use crate::share::Share;
use crate::{Config, features};

pub(crate) struct Guests {
    pub(crate) world: World,
    pub(crate) layout: Layout,
    pub(crate) tools: Tools,
    pub(crate) cgroups: Cgroups,
    pub(crate) share: Share,
    pub(crate) storage: NodeStorage,
    pub(crate) kvm: KvmStatus,
    /// The operator's CPU model, or the one that every node has.
    pub(crate) processor: String,
    pub(crate) cpu_flags: CpuFlags,
    pub(crate) firmware: firmware::NodeFirmware,
    pub(crate) cpu_models: CpuModels,
    pub(crate) io: NodeIo,
    pub(crate) net: Arc<dyn Net>,
    pub(crate) devices: Arc<node_pci::Devices>,

    /// The release of QEMU; zeros while it is unknown.
    pub(crate) version: parking_lot::Mutex<(u64, u64, u64)>,
    pub(crate) outgoing: OutgoingMigrations,
    pub(crate) quiesces: Quiesces,
    pub(crate) root: bool,

    running: parking_lot::Mutex<BTreeMap<GuestId, Arc<Running>>>,
    pub(crate) reports: parking_lot::Mutex<Reports>,
    pub(crate) lease: std::sync::OnceLock<Arc<crate::lease::NodeLease>>,
    pub(crate) unreachable_exports: parking_lot::Mutex<BTreeMap<GuestId, node_storage::UnreachableExport>>,
    /// The features of guests on this node, as last determined.
    pub(crate) features: parking_lot::Mutex<BTreeSet<String>>,
    /// Held while a user or dedicated CPUs are chosen and recorded.
    pub(crate) users: tokio::sync::Mutex<()>,
}

impl Guests {
    pub(crate) fn open(
        world: World,
        config: Config,
        net: Arc<dyn Net>,
        version: (u64, u64, u64),
    ) -> std::io::Result<Guests> {
        let layout = Layout::create(&config.state_dir)?;
        let qemu = format!("{}.{}.{}", version.0, version.1, version.2);
        let root = rustix::process::geteuid().is_root();
        let device = Device::detect(root);
        let kvm = layout.root().join("kvm.json");
        let kvm = KvmStatus::open(kvm, accel::host(&qemu), &config.boot_id, device, config.acceleration);
        let (cgroups, guests) = (Cgroups::detect(config.share.name.as_deref()), layout.clone());
        let in_use = Box::new(move || guests.images_in_use());
        Ok(Guests {
            quiesces: Quiesces::new(&world, &layout),
            firmware: firmware::NodeFirmware::new(&world, &layout, &config.tools.qemu_img),
            storage: NodeStorage::open(
                &world,
                &layout.storage,
                &config.tools,
                &cgroups,
                net.serves_metadata(),
                in_use,
            )?,
            world,
            tools: config.tools,
            cgroups,
            share: config.share,
            devices: Arc::new(node_pci::Devices::open(node_pci::Host::local(), layout.root())),
            layout,
            kvm,
            cpu_models: CpuModels::new(config.processor.clone()),
            processor: config.processor.unwrap_or_else(|| DEFAULT_CPU_MODEL.to_owned()),
            cpu_flags: CpuFlags::new(config.withheld_cpu_flags),
            io: NodeIo::default(),
            net,

            version: version.into(),
            outgoing: OutgoingMigrations::default(),
            root,

            running: parking_lot::Mutex::default(),
            reports: parking_lot::Mutex::default(),
            lease: std::sync::OnceLock::new(),
            unreachable_exports: parking_lot::Mutex::default(),
            features: parking_lot::Mutex::default(),
            users: tokio::sync::Mutex::default(),
        })
    }

    pub(crate) fn facts(&self, facts: &mut BTreeMap<String, String>) {
        facts.insert("acceleration".into(), self.kvm.accel().name().into());
        facts.insert("kvm".into(), self.kvm.describe().into());
        facts.insert("processor".into(), self.processor.clone());
        self.cpu_models.facts(facts);
        cpu_layout::facts(self.kvm.accel(), *self.version.lock(), facts);
        facts.insert("limits".into(), self.cgroups.describe());
        facts.insert("network".into(), self.net.describe().into());
        self.net.facts(facts);
        if let Some(support) = self.io.support() {
            support.facts(facts);
        }
        facts.extend(self.storage.ceph.as_ref().map(|ceph| (CEPH.to_owned(), ceph.release.clone())));
        facts.extend(self.storage.pools.facts());
        let disks = Some(self.share.ceph_disks).filter(|disks| *disks > 0);
        facts.extend(disks.map(|disks| (driver::pool::MANAGED_DISKS.to_owned(), disks.to_string())));
        facts.extend(self.storage.pressure.report().map(|report| report.to_fact()));
        facts.insert(ENCRYPTION.into(), "luks".into());
        let confined =
            if self.root { "a user of its own for each guest" } else { "the agent's user for all guests (not root)" };
        facts.insert("users".into(), confined.into());
    }

    /// The properties of this node that the I/O profile of a booting guest depends on.
    pub(crate) fn boot_node(&self) -> BootNode {
        let support = self.io.support().unwrap_or_default();
        BootNode { has_taps: self.net.has_taps(), support }
    }

    /// Chooses the accelerator, and determines the guest features.
    pub(crate) async fn detect_capabilities(&self) {
        let user = self.root.then_some(USERS_FIRST);
        self.kvm.probe(&self.tools, user).await;
        self.io.set(IoSupport::probe(&self.tools, self.layout.root(), user, self.kvm.accel()).await);
        if let Err(error) = self.refresh_features().await {
            tracing::warn!(%error, "the node reports no CPU or disk traits");
        }
        self.offer_best_cpu_model();
    }

    /// Queries QEMU for the guest features under the current accelerator, and notifies the watcher if they changed.
    pub(crate) async fn refresh_features(&self) -> Result<()> {
        let query = features::query(&self.tools, self.kvm.accel(), &self.processor, self.layout.root());
        let late = |_| failed!("QEMU does not report the guest CPU model");
        let (current, host) = self.world.timeout(features::ANSWER_WAIT_MAX, query).await.map_err(late)??;
        self.cpu_flags.detect(self.kvm.accel(), &host);
        let query = RunnableModels::query(&self.tools, self.kvm.accel(), &host);
        let models = self.world.timeout(features::ANSWER_WAIT_MAX, query).await.map_err(late)??;
        let has_other_models = self.cpu_models.set_runnable(&models);
        let before = std::mem::replace(&mut *self.features.lock(), current.clone());
        let watcher = self.reports.lock().watcher.clone();
        if let Some(watcher) = watcher.filter(|_| has_other_models || before != current) {
            watcher.changed();
        }
        Ok(())
    }

    /// Adds the traits of the best CPU model to the features.
    pub(crate) fn offer_best_cpu_model(&self) {
        let traits = self.cpu_models.traits_on_request();
        if traits.is_subset(&self.features.lock()) {
            return;
        }
        self.features.lock().extend(traits);
        let watcher = self.reports.lock().watcher.clone();
        if let Some(watcher) = watcher {
            watcher.changed();
        }
    }

    pub(crate) async fn find(self: &Arc<Self>) -> Result<Vec<FoundGuest>> {
        let mut found = Vec::new();
        let guests = self.layout.all_guests().context("cannot list the guests")?;
        let all = process::scan().map_err(scan_error)?;
        for guest in guests {
            let running = self.find_running_in(guest, &all).await;
            let running = running.map_err(|error| failed!("guest {guest}: {error}"))?;
            if running.is_none()
                && let Err(error) = firmware::tpm::end_if_orphaned(&self.world, &self.layout.guest(guest)).await
            {
                tracing::warn!(%guest, %error, "a stopped guest's swtpm still runs");
            }
            let observed = match running {
                Some(running) => {
                    relocation::power_state(&self.layout.guest(guest), self.quiesces.observe(guest, &running).await)
                }
                None => ObservedState::Stopped,
            };
            found.push(FoundGuest { guest, observed });
        }
        Ok(found)
    }

    /// The guests in the state directory, and the networks of the node.
    pub(crate) async fn inventory(self: &Arc<Self>) -> Result<Inventory> {
        let guests = self.find().await?;
        let plugged = self.net.inventory().await?;
        let disks = guests.iter().map(|found| found.guest).filter(|guest| self.layout.has_disk(*guest));
        let suspended = guests.iter().map(|found| found.guest).filter(|id| self.layout.guest(*id).is_suspended());
        let volumes = self.storage.layout.all_volumes().context("cannot list the volumes")?;
        Ok(Inventory {
            disks: disks.collect(),
            suspended: suspended.collect(),
            guests,
            taps: plugged.taps,
            networks: plugged.networks,
            volumes,
            retained: self.layout.all_retained()?,
        })
    }

    /// The guest's run, if it is running. Adopts the process if it is not tracked yet.
    pub(crate) async fn find_running(self: &Arc<Self>, guest: GuestId) -> Result<Option<Arc<Running>>> {
        self.find_running_in(guest, &[]).await
    }

    /// The same, looking first among `seen`.
    async fn find_running_in(self: &Arc<Self>, guest: GuestId, seen: &[MarkedProcess]) -> Result<Option<Arc<Running>>> {
        if let Some(running) = self.tracked(guest) {
            return Ok(Some(running));
        }
        let dir = self.layout.guest(guest);
        if !dir.path().exists() {
            return Ok(None);
        }
        let uid = dir.record()?.map_or(0, |record| record.uid);
        match process::find_lock_holder(&self.world, seen, (guest, uid), &dir.lock()).await? {
            Some((process, run)) => {
                let running = self.track(guest, &dir, process, run, Phase::Up)?;
                self.vacate_dedicated_cpus(&dir, &running);
                self.quiesces.recover(guest, &running);
                crate::migration::read_back::serve(self, guest, &running);
                Ok(Some(running))
            }
            None => Ok(None),
        }
    }

    /// The same for a volume's guest, if it has one.
    pub(crate) fn writer(self: &Arc<Self>, guest: Option<GuestId>) -> Writer<'_> {
        Box::pin(async move { if let Some(guest) = guest { self.find_running(guest).await } else { Ok(None) } })
    }

    pub(crate) fn tracked(&self, guest: GuestId) -> Option<Arc<Running>> {
        self.running.lock().get(&guest).filter(|running| !running.is_over()).map(Arc::clone)
    }

    pub(crate) fn all_tracked(&self) -> Vec<(GuestId, Arc<Running>)> {
        self.running.lock().iter().map(|(guest, running)| (*guest, Arc::clone(running))).collect()
    }

    pub(crate) fn track(
        self: &Arc<Self>,
        guest: GuestId,
        dir: &GuestDir,
        process: Process,
        run: Run,
        phase: Phase,
    ) -> Result<Arc<Running>> {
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
                Phase::Up => guests.reports.lock().report(guest, running.run, cause),
                Phase::Starting | Phase::Stopping | Phase::Over => {}
            }
        };
        let running = Running::attach(&self.world, dir.path(), process, run, phase, out_of_memory, ended)?;
        if let Some(mode) = HardwareRecord::read(dir).ok().flatten().and_then(|recorded| self.io.disk_io(&recorded)) {
            running.disk_io.get_or_init(|| mode);
        }
        let (weak, events) = (Arc::downgrade(&running), running.monitor.events());
        self.world.spawn("guest care", care(Arc::downgrade(self), guest, weak, events));
        let weak = Arc::downgrade(self);
        let report_hang = move |why| {
            if let Some(guests) = weak.upgrade() {
                guests.reports.lock().report_stall(guest, run, Stall::Process, why);
            }
        };
        self.world.spawn("guest's monitor", hangs::watch(self.world.clone(), Arc::downgrade(&running), report_hang));
        if self.storage.ceph.is_some() {
            self.world
                .spawn("guest's storage", storage_waits::watch(Arc::downgrade(self), guest, Arc::downgrade(&running)));
        }
        let weak = Arc::downgrade(self);
        self.firmware.supervise((guest, dir), &running, move || weak.upgrade()?.reports.lock().watcher.clone());
        tracked.insert(guest, Arc::clone(&running));
        Ok(running)
    }

    fn untrack(&self, guest: GuestId, running: &Arc<Running>) {
        let mut tracked = self.running.lock();
        if tracked.get(&guest).is_some_and(|one| Arc::ptr_eq(one, running)) {
            tracked.remove(&guest);
        }
    }
}
