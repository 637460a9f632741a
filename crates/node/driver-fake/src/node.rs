//! One node's handle on the machine: the driver.

mod network;

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use driver::stats::{GuestStats, NodeStats};
use driver::{BackupJob, CaptureId, FirmwareState, PackStore, Quiesce, QuiesceId, failure};
use driver::{
    CEPH, Capacity, ConsoleSession, ConsoleType, DiskChange, DriverError, ENCRYPTION, FoundGuest, GuestId, GuestSpec,
    Hardware, Hypervisor, ImageFormat, ImageRef, ImageSource, Inventory, MigrationControl, MigrationPorts, Nic,
    ObservedState, OutgoingMigration, Power, Progress, Run, Storage, Volume, VolumeExport, VolumeId, VolumeLocation,
    Watcher,
};
use tokio::sync::mpsc;

use crate::faults::{CallHook, DriverCall, inject};
use crate::machine::{FakeMachine, run_of};
use crate::{qcow2, stats};

/// Chunks of a console session queued for their reader.
const CONSOLE_QUEUE_CHUNKS: usize = 16;
/// The simulated NBD port of exported volumes.
const PORT: u16 = 1;
/// Bytes of the raw image of a volume.
const RAW_DISK_BYTES: usize = 1 << 20;

/// The simulated driver of one node of a [`FakeMachine`].
#[derive(Clone)]
pub struct FakeDriver {
    machine: Arc<FakeMachine>,
    node: String,
    capacity: Capacity,
    hook: Option<Arc<dyn CallHook>>,
}

impl FakeDriver {
    pub(crate) fn new(machine: &Arc<FakeMachine>, node: &str) -> FakeDriver {
        let capacity = Capacity {
            vcpus: 4096,
            memory_mib: 16 * 1024 * 1024,
            disk_gib: 1024 * 1024,
            hypervisor: "fake".into(),
            hypervisor_version: 1_000_000,
            facts: BTreeMap::from([
                ("acceleration".into(), "none: guests are not run".into()),
                (driver::cpu_model::VENDOR_FACT.into(), driver::cpu_model::Vendor::Intel.id().into()),
                (driver::balancer_instance::FACT.into(), "simulated".into()),
                (driver::trunk::FACT.into(), "simulated".into()),
                (CEPH.into(), "none: pools are simulated".into()),
                (driver::pool::SIMULATED.into(), "nfs".into()),
                (ENCRYPTION.into(), "none: encryption is simulated".into()),
            ]),
            traits: ["COMPUTE_NODE", "HW_ARCH_X86_64", "COMPUTE_ARCH_X86_64"]
                .map(str::to_owned)
                .into_iter()
                .chain(Hardware::traits())
                .collect(),
            parts: Vec::new(),
        };
        FakeDriver { machine: Arc::clone(machine), node: node.to_owned(), capacity, hook: None }
    }

    /// A copy of this driver with a different capacity.
    #[must_use]
    pub fn with_capacity(&self, vcpus: u32, memory_mib: u64, disk_gib: u64) -> Arc<FakeDriver> {
        let capacity = Capacity { vcpus, memory_mib, disk_gib, ..self.capacity.clone() };
        Arc::new(FakeDriver { capacity, ..self.clone() })
    }

    /// A copy of this driver that reports its host's boot time, in seconds since 1970.
    #[must_use]
    pub fn with_boot_time(&self, booted: Option<u64>) -> Arc<FakeDriver> {
        let mut capacity = self.capacity.clone();
        capacity.facts.extend(booted.map(|booted| ("booted".to_owned(), booted.to_string())));
        Arc::new(FakeDriver { capacity, ..self.clone() })
    }

    /// A copy of this driver that runs `hook` around each call that can have a fault injected.
    #[must_use]
    pub fn with_hook(&self, hook: Arc<dyn CallHook>) -> Arc<FakeDriver> {
        Arc::new(FakeDriver { hook: Some(hook), ..self.clone() })
    }

    /// Runs `effect` with the faults of the hook and, inside those, of the machine.
    async fn call<T>(
        &self,
        name: &str,
        call: DriverCall,
        effect: impl Future<Output = Result<T, DriverError>>,
    ) -> Result<T, DriverError> {
        let faulty = async {
            let outcome = self.machine.inject_faults(call).await?;
            self.machine.write_busy_volumes();
            effect.await.and_then(|value| outcome.map(|()| value))
        };
        let Some(hook) = &self.hook else { return faulty.await };
        let outcome = inject(hook.before(name).await).await?;
        let result = faulty.await;
        hook.after(name).await;
        result.and_then(|value| outcome.map(|()| value))
    }

    fn stop(&self, guest: GuestId) -> Result<(), DriverError> {
        self.observed(guest).map_or(Ok(()), |_| self.set(guest, Some(ObservedState::Stopped)))
    }

    fn observed(&self, guest: GuestId) -> Option<ObservedState> {
        self.machine.observed(&self.node, guest)
    }

    fn set(&self, guest: GuestId, to: Option<ObservedState>) -> Result<(), DriverError> {
        // A start consumes saved memory, and a stop discards it.
        self.machine.disks.lock().discard_memory(&self.node, guest);
        self.machine.set(&self.node, guest, to)
    }

    /// Writes a volume as an image.
    fn export(&self, format: ImageFormat, version: u64, into: &Path) -> Result<(), DriverError> {
        let content = match format {
            ImageFormat::Qcow2 => qcow2::with_version(version),
            ImageFormat::Raw | ImageFormat::Iso => vec![0; RAW_DISK_BYTES],
            ImageFormat::Vmdk | ImageFormat::Vhd | ImageFormat::Vhdx | ImageFormat::Vdi | ImageFormat::Backup => {
                return Err(DriverError::Refused("fake volumes can be exported only as raw or qcow2 images".into()));
            }
        };
        let failed =
            |error| DriverError::failed(format!("the volume cannot be written to {}: {error}", into.display()));
        self.machine.write(into, content).map_err(failed)
    }

    /// Fetches the source image of a fresh volume.
    async fn content(&self, volume: &Volume, images: &dyn ImageSource) -> Result<(), DriverError> {
        match &volume.image {
            Some(image) if volume.fresh && image.is_streamed_backup() => {
                Box::pin(self.machine.restore(image, images.packs()?)).await
            }
            Some(image) if volume.fresh => self.image(image, images).await,
            Some(_) | None => Ok(()),
        }
    }

    /// Fetches and verifies an image once, as a real driver would. Does nothing on a machine without a directory.
    async fn image(&self, image: &ImageRef, images: &dyn ImageSource) -> Result<(), DriverError> {
        if image.is_streamed_backup() {
            if !self.machine.has_restored(&image.sha256) {
                Box::pin(self.machine.restore(image, images.packs()?)).await?;
            }
            return Ok(());
        }
        let Some(path) = self.machine.image_path(&image.sha256) else { return Ok(()) };
        let mut verified = self.machine.images.lock().await;
        if verified.contains(&image.sha256) {
            return Ok(());
        }
        if !has_hash(&path, &image.sha256)? {
            images.fetch(image, &path).await?;
            if !has_hash(&path, &image.sha256)? {
                let _leftover = std::fs::remove_file(&path);
                return Err(DriverError::Refused(failure!(
                    ImageDataDamaged,
                    "image {} is corrupt: its SHA-256 does not match",
                    image.sha256
                )));
            }
        }
        verified.insert(image.sha256.clone());
        Ok(())
    }
}

fn has_hash(path: &Path, sha256: &str) -> Result<bool, DriverError> {
    let failed = |error: std::io::Error| DriverError::failed(format!("image cache: {error}"));
    let mut file = match std::fs::File::open(path) {
        Ok(file) => file,
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(false),
        Err(error) => return Err(failed(error)),
    };
    let mut digest = ring::digest::Context::new(&ring::digest::SHA256);
    let mut chunk = vec![0; 64 * 1024];
    loop {
        let length = std::io::Read::read(&mut file, &mut chunk).map_err(failed)?;
        if length == 0 {
            break;
        }
        digest.update(&chunk[..length]);
    }
    let found: String = digest.finish().as_ref().iter().map(|byte| format!("{byte:02x}")).collect();
    Ok(found == sha256)
}

#[async_trait]
impl Hypervisor for FakeDriver {
    fn capacity(&self) -> Capacity {
        let mut capacity = self.capacity.clone();
        capacity.facts.extend([self.machine.underlay_fact(&self.node)]);
        capacity.facts.extend(self.machine.disks.lock().node(&self.node).shortfall.map(|report| report.to_fact()));
        if let Some(traits) = self.machine.traits(&self.node) {
            capacity.traits = traits;
        }
        capacity.parts.extend(self.machine.devices.lock().parts(&self.node));
        capacity
    }

    fn offer_devices(&self, rules: Vec<driver::pci::DeviceRule>) {
        self.machine.devices.lock().offer(&self.node, &rules);
    }

    fn device_problems(&self) -> Vec<String> {
        Vec::new()
    }

    async fn find(&self) -> Result<Vec<FoundGuest>, DriverError> {
        self.call("find", DriverCall::Find, async {
            let guests = self.machine.guests(&self.node);
            Ok(guests.into_iter().map(|(guest, observed)| FoundGuest { guest, observed }).collect())
        })
        .await
    }

    async fn inventory(&self) -> Result<Inventory, DriverError> {
        Ok(self.machine.inventory(&self.node))
    }

    async fn check_start(&self) -> Result<(), DriverError> {
        self.machine.check_hypervisor(&self.node)
    }

    async fn node_stats(&self) -> Result<NodeStats, DriverError> {
        Ok(stats::of_node(&self.node, &self.capacity, self.machine.elapsed()))
    }

    async fn guest_stats(&self, guests: &[Arc<GuestSpec>]) -> Result<Vec<GuestStats>, DriverError> {
        let elapsed = self.machine.elapsed();
        let running = guests.iter().filter_map(|spec| Some((spec, self.observed(spec.id).and_then(run_of)?)));
        Ok(running.map(|(spec, run)| stats::of_guest(spec, run, elapsed)).collect())
    }

    fn watch(&self, watcher: Arc<dyn Watcher>) {
        self.machine.watch(&self.node, watcher);
    }

    fn check_disks(&self, guest: &GuestSpec) -> Result<(), DriverError> {
        if guest.has_disk() && self.observed(guest.id).is_none() {
            return Err(DriverError::Refused(failure!(RootDiskLost, "its root disk is missing")));
        }
        Ok(())
    }

    async fn ensure_prepared(&self, guest: &GuestSpec, images: &dyn ImageSource) -> Result<(), DriverError> {
        self.call("prepare", DriverCall::Prepare, async {
            if let Some(nic) = guest.nics.iter().find(|nic| !self.machine.has_network(&self.node, nic.network)) {
                return Err(DriverError::Failed(failure!(DataMissing, "network {} is not on this node", nic.network)));
            }
            if self.observed(guest.id).is_none() && guest.incoming_migration().is_none() {
                self.machine.check_new_guest(guest)?;
            }
            for image in guest.opens_image().then_some(&guest.image).into_iter().chain(&guest.rescue) {
                self.image(image, images).await?;
            }
            for volume in &guest.volumes {
                self.content(volume, images).await?;
                if let Some(source) = volume.foreign_source.as_ref().filter(|_| volume.fresh) {
                    self.machine.copy(&self.node, source, volume)?;
                }
            }
            self.machine.devices.lock().reserve(&self.node, guest.id, &guest.assignment)?;
            // The other volumes belong to the source until the guest is activated.
            let is_transferred = |volume: &&Volume| {
                guest.incoming_migration().is_none_or(|incoming| incoming.volumes.contains(&volume.id))
            };
            let volumes: Vec<Volume> = guest.volumes.iter().filter(is_transferred).cloned().collect();
            self.machine.attach_all(&self.node, guest.id, &volumes)?;
            if self.observed(guest.id).is_none() {
                self.set(guest.id, Some(ObservedState::Stopped))?;
            }
            Ok(())
        })
        .await
    }

    async fn ensure_running(&self, guest: &GuestSpec, run: Run) -> Result<(), DriverError> {
        self.call("run", DriverCall::Start, async {
            match self.observed(guest.id) {
                None => return Err(DriverError::Failed("the guest has no disk yet".into())),
                Some(observed) if run_of(observed) == Some(run) => {}
                Some(_) if let Err(error) = self.machine.check_hypervisor(&self.node) => return Err(error),
                Some(_) if let Some(incoming) = guest.incoming_migration() => {
                    self.set(guest.id, Some(ObservedState::Paused(run)))?;
                    self.machine.parts.lock().hold(&self.node, guest);
                    self.machine.receive(&self.node, guest.id, &incoming.key);
                }
                Some(_) => {
                    self.machine.devices.lock().reserve(&self.node, guest.id, &guest.assignment)?;
                    self.set(guest.id, Some(ObservedState::Running(run)))?;
                    self.machine.started(&self.node, guest.id, run);
                    self.machine.parts.lock().hold(&self.node, guest);
                    self.machine.check_single_writer(&self.node, guest.id);
                }
            }
            Ok(())
        })
        .await
    }

    async fn ensure_stopped(&self, guest: GuestId, _graceful: Option<Duration>) -> Result<(), DriverError> {
        self.call("stop", DriverCall::Stop, async { self.stop(guest) }).await
    }

    async fn ensure_paused(&self, guest: GuestId, paused: bool) -> Result<(), DriverError> {
        self.call("pause", DriverCall::Pause, async {
            let Some(run) = self.observed(guest).and_then(run_of) else {
                return Err(DriverError::Refused(failure!(ServerNotRunning, "the guest does not run")));
            };
            self.set(guest, Some(if paused { ObservedState::Paused(run) } else { ObservedState::Running(run) }))
        })
        .await
    }

    async fn ensure_image_ejected(&self, _guest: &GuestSpec) -> Result<(), DriverError> {
        // A fake guest has no drives.
        self.call("eject_image", DriverCall::Stop, async { Ok(()) }).await
    }

    async fn ensure_suspended(&self, guest: GuestId) -> Result<(), DriverError> {
        self.call("suspend", DriverCall::Stop, async {
            self.stop(guest)?;
            self.machine.disks.lock().node(&self.node).suspended.insert(guest);
            Ok(())
        })
        .await
    }

    async fn ensure_reconfigured(
        &self,
        guest: &GuestSpec,
        disk: &DiskChange,
        retain_as: Option<GuestId>,
        images: &dyn ImageSource,
    ) -> Result<(), DriverError> {
        self.call("reconfigure", DriverCall::Reconfigure, async {
            self.machine.reconfigure_guest(&self.node, guest, disk)?;
            if let DiskChange::Rebuild(Some(root)) = disk {
                self.content(root, images).await?;
            }
            retain_as.map_or(Ok(()), |owner| self.machine.retain_disk(&self.node, guest.id, owner))
        })
        .await
    }

    async fn ensure_firmware_state(
        &self,
        guest: &GuestSpec,
        _key: &str,
        stored: &FirmwareState,
    ) -> Result<(), DriverError> {
        self.call("firmware state", DriverCall::Prepare, async {
            self.machine.firmware_states.ensure(&self.node, guest, stored);
            Ok(())
        })
        .await
    }

    async fn firmware_state(&self, guest: GuestId, _key: &str) -> Result<FirmwareState, DriverError> {
        Ok(self.machine.firmware_state(&self.node, guest))
    }

    async fn ensure_confirmed(&self, guest: GuestId) -> Result<(), DriverError> {
        self.call("confirm", DriverCall::Reconfigure, async {
            self.machine.forget_pre_resize_disk(&self.node, guest);
            Ok(())
        })
        .await
    }

    fn describe_machine(&self, _guest: GuestId) -> String {
        String::new()
    }

    async fn hardware(&self, _guest: GuestId) -> Result<String, DriverError> {
        Ok(String::new())
    }

    async fn migration_ports(&self, _guest: GuestId) -> Result<MigrationPorts, DriverError> {
        Ok(MigrationPorts { disks: PORT, memory: PORT, ..MigrationPorts::default() })
    }

    async fn ensure_sent(&self, guest: &GuestSpec, outgoing: &OutgoingMigration) -> Result<(), DriverError> {
        self.call("send", DriverCall::Send, async {
            self.machine.firmware_states.send(guest.id, &self.node, &outgoing.node);
            self.machine.send(&self.node, guest.id, outgoing)
        })
        .await
    }

    fn control_migration(&self, guest: GuestId, placement_epoch: u64, control: MigrationControl) -> Progress {
        self.machine.control_migration(guest, placement_epoch, control);
        Progress::default()
    }

    async fn ensure_rolled_back(&self, guest: GuestId, power: Power) -> Result<(), DriverError> {
        self.call("roll back", DriverCall::FinishMigration, async { self.machine.roll_back(&self.node, guest, power) })
            .await
    }

    async fn ensure_activated(&self, guest: &GuestSpec, power: Power) -> Result<(), DriverError> {
        self.call("activate", DriverCall::FinishMigration, async { self.machine.activate(&self.node, guest, power) })
            .await
    }

    async fn set_password(&self, guest: GuestId, _user: &str, _password: &str) -> Result<(), DriverError> {
        let runs = matches!(self.observed(guest), Some(ObservedState::Running(_)));
        if runs { Ok(()) } else { Err(DriverError::Refused(failure!(ServerNotRunning, "the guest does not run"))) }
    }

    async fn quiesce(&self, guest: GuestId, request: Quiesce) -> Result<(), DriverError> {
        self.call("quiesce", DriverCall::Pause, async { self.machine.quiesce(&self.node, guest, request) }).await
    }

    async fn unquiesce(&self, guest: GuestId, id: QuiesceId) -> Result<bool, DriverError> {
        self.call("unquiesce", DriverCall::Pause, async { Ok(self.machine.unquiesce(&self.node, guest, id)) }).await
    }

    async fn ensure_absent(&self, guest: GuestId) -> Result<(), DriverError> {
        self.call("absent", DriverCall::Absent, async { self.machine.remove_guest(&self.node, guest) }).await
    }

    async fn ensure_retained(&self, guest: GuestId, owner: GuestId) -> Result<(), DriverError> {
        self.call("retain", DriverCall::Absent, async { self.machine.retain_guest(&self.node, guest, owner) }).await
    }

    async fn ensure_reused(&self, guest: &GuestSpec) -> Result<(), DriverError> {
        self.call("reuse", DriverCall::Prepare, async { self.machine.reuse_disk(&self.node, guest.id) }).await
    }

    async fn ensure_no_retained(&self, guest: GuestId) -> Result<(), DriverError> {
        self.call("purge", DriverCall::Absent, async { self.machine.erase_retained(&self.node, guest) }).await
    }

    async fn ensure_attached(
        &self,
        guest: &GuestSpec,
        volume: &Volume,
        images: &dyn ImageSource,
    ) -> Result<(), DriverError> {
        self.call("attach", DriverCall::Attach, async {
            self.content(volume, images).await?;
            // An adoption creates the volume from the guest's file.
            let fresh = volume.fresh || volume.own_disk.is_some();
            self.machine.attach(&self.node, guest.id, &Volume { fresh, ..volume.clone() })
        })
        .await
    }

    async fn ensure_detached(
        &self,
        guest: GuestId,
        volume: VolumeId,
        _grace: Option<Duration>,
    ) -> Result<(), DriverError> {
        self.call("detach", DriverCall::Detach, async { self.machine.detach(&self.node, guest, volume) }).await
    }

    async fn ensure_nic(&self, guest: &GuestSpec, nic: &Nic) -> Result<(), DriverError> {
        self.call("plug", DriverCall::Plug, async {
            if !self.machine.has_network(&self.node, nic.network) {
                return Err(DriverError::Failed(failure!(DataMissing, "network {} is not on this node", nic.network)));
            }
            if self.observed(guest.id).is_none() {
                return Err(DriverError::Refused("this node has no such guest".into()));
            }
            Ok(())
        })
        .await
    }

    async fn ensure_no_nic(&self, _guest: GuestId, _nic: &Nic, _grace: Option<Duration>) -> Result<(), DriverError> {
        // Its ports are tracked with the node's networks.
        self.call("unplug", DriverCall::Unplug, async { Ok(()) }).await
    }

    async fn console(&self, guest: GuestId, bytes: usize) -> Result<String, DriverError> {
        let Some(observed) = self.observed(guest) else {
            return Err(DriverError::Refused("this node has no such guest".into()));
        };
        let text = match run_of(observed) {
            Some(run) => format!(
                "Booting fake guest {guest}, run {}\nNo kernel, no processor: nothing can go wrong.\n\nfake login: ",
                run.0
            ),
            None => String::new(),
        };
        Ok(text[text.len().saturating_sub(bytes)..].to_owned())
    }

    async fn open_console(&self, guest: GuestId, console_type: ConsoleType) -> Result<ConsoleSession, DriverError> {
        if self.observed(guest).and_then(run_of).is_none() {
            return Err(DriverError::Refused(failure!(ServerNotRunning, "the guest does not run")));
        }
        if console_type == ConsoleType::Screen {
            return Err(DriverError::Refused(failure!(NoScreen, "fake guests have no screen")));
        }
        let (input, mut input_receiver) = mpsc::channel::<Bytes>(CONSOLE_QUEUE_CHUNKS);
        let (output_sender, output) = mpsc::channel(CONSOLE_QUEUE_CHUNKS);
        self.machine.world.spawn("fake serial port", async move {
            let mut next = Some(Bytes::from_static(b"fake login: "));
            // Echo all input.
            while let Some(bytes) = next {
                if output_sender.send(bytes).await.is_err() {
                    return;
                }
                next = input_receiver.recv().await;
            }
        });
        Ok(ConsoleSession { input, output })
    }

    async fn export_disk(&self, guest: GuestId, into: &Path) -> Result<(), DriverError> {
        self.call("export", DriverCall::Export, async {
            if self.observed(guest).is_none() {
                return Err(DriverError::Refused("this node has no such guest".into()));
            }
            self.machine.note_copy_started(guest);
            let failed =
                |error| DriverError::failed(format!("the disk cannot be written to {}: {error}", into.display()));
            self.machine.write(into, qcow2::empty(qcow2::EMPTY_DISK_BYTES)).map_err(failed)
        })
        .await
    }
}

#[async_trait]
impl Storage for FakeDriver {
    async fn volumes_in(&self, pool: &str) -> Result<Vec<VolumeId>, DriverError> {
        Ok(self.machine.pool(pool).into_keys().collect())
    }

    async fn ensure_size(&self, guest: Option<GuestId>, volume: &VolumeLocation, gib: u64) -> Result<(), DriverError> {
        self.call("size", DriverCall::Grow, async { self.machine.resize((&self.node, guest), volume, gib) }).await
    }

    async fn ensure_copied(
        &self,
        _guest: Option<GuestId>,
        from: &VolumeLocation,
        to: &Volume,
    ) -> Result<(), DriverError> {
        self.call("copy", DriverCall::Copy, async { self.machine.copy(&self.node, from, to) }).await
    }

    async fn export_volume(
        &self,
        _guest: Option<GuestId>,
        volume: &VolumeLocation,
        format: ImageFormat,
        into: &Path,
    ) -> Result<(), DriverError> {
        self.call("export volume", DriverCall::Export, async {
            self.machine.has_data(&self.node, volume)?;
            self.export(format, self.machine.content(&self.node, volume).unwrap_or(0), into)
        })
        .await
    }

    async fn export_unallocated(
        &self,
        volume: &Volume,
        images: &dyn ImageSource,
        format: ImageFormat,
        into: &Path,
    ) -> Result<(), DriverError> {
        self.call("export unallocated volume", DriverCall::Export, async {
            self.content(volume, images).await?;
            self.export(format, 0, into)
        })
        .await
    }

    fn set_volume_key(&self, volume: VolumeId, key: &str) -> Result<(), DriverError> {
        self.machine.set_volume_key(volume, key);
        Ok(())
    }

    async fn ensure_captured(
        &self,
        _guest: Option<GuestId>,
        volume: &VolumeLocation,
        capture: CaptureId,
    ) -> Result<(), DriverError> {
        self.call("capture", DriverCall::Capture, async { self.machine.capture(&self.node, volume, capture) }).await
    }

    async fn ensure_backed_up(&self, job: &BackupJob, store: &dyn PackStore) -> Result<(), DriverError> {
        self.call("back up", DriverCall::BackUp, Box::pin(self.machine.back_up(&self.node, job, store))).await
    }

    async fn retain_capture(&self, volume: &VolumeLocation, capture: Option<CaptureId>) -> Result<(), DriverError> {
        let retain = async { self.machine.retain_capture(&self.node, volume, capture) };
        self.call("retain capture", DriverCall::Capture, retain).await
    }

    async fn ensure_relocated(
        &self,
        guest: GuestId,
        from: &Volume,
        to: &Volume,
        _images: &dyn ImageSource,
    ) -> Result<(), DriverError> {
        // No refusal may be injected after the switch.
        if self.machine.has_relocated((&self.node, guest), from, to) {
            return Ok(());
        }
        self.call("relocate", DriverCall::Copy, async { self.machine.relocate((&self.node, guest), from, to) }).await
    }

    async fn ensure_no_copy(&self, guest: GuestId, _: &Volume, unused: &VolumeLocation) -> Result<(), DriverError> {
        self.call("no copy", DriverCall::Erase, async { self.machine.erase_copy((&self.node, guest), unused) }).await
    }

    async fn ensure_exported(&self, volume: VolumeId, export: &VolumeExport) -> Result<(), DriverError> {
        self.call("nbd export", DriverCall::NbdExport, async { self.machine.export_nbd(&self.node, volume, export) })
            .await
    }

    async fn export_port(&self, _volume: VolumeId) -> Result<u16, DriverError> {
        Ok(PORT)
    }

    async fn ensure_adoption_step(&self, adoption: &driver::adoption::Adoption) -> Result<(), DriverError> {
        self.call("adopt", DriverCall::Copy, async { self.machine.execute_adoption_step(adoption) }).await
    }

    async fn ensure_no_volume(&self, volume: &VolumeLocation) -> Result<(), DriverError> {
        self.call("no volume", DriverCall::Erase, async { self.machine.erase(&self.node, volume) }).await
    }
}
