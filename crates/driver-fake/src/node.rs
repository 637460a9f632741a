//! One node's handle on the machine: the driver.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use driver::{
    CEPH, Capacity, Conversation, Data, Departure, DiskChange, Driver, DriverError, ENCRYPTION, Found, GuestId,
    GuestSpec, Hardware, ImageFormat, ImageRef, ImageSource, Loan, NetworkId, NetworkState, Nic, Observed, Power,
    Progress, Reception, Run, Seat, Stock, Volume, VolumeId, Watcher, Wish,
};
use tokio::sync::mpsc;

use crate::faults::Operation;
use crate::machine::{FakeMachine, run_of};
use crate::qcow2;

/// Pieces of a conversation that wait for their reader.
const CONVERSATION_PIECES: usize = 16;
/// Where volumes that are lent are pretended to be served.
const PORT: u16 = 1;
/// Bytes of the raw image of a volume.
const RAW_DISK_BYTES: usize = 1 << 20;

/// Runs no guests, on one node of a [`FakeMachine`].
pub struct FakeDriver {
    machine: Arc<FakeMachine>,
    node: String,
    capacity: Capacity,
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
                (CEPH.into(), "none: pools are pretended too".into()),
                (ENCRYPTION.into(), "none: it is pretended too".into()),
            ]),
            traits: ["COMPUTE_NODE", "HW_ARCH_X86_64", "COMPUTE_ARCH_X86_64"]
                .map(str::to_owned)
                .into_iter()
                .chain(Hardware::traits())
                .collect(),
            parts: Vec::new(),
        };
        FakeDriver { machine: Arc::clone(machine), node: node.to_owned(), capacity }
    }

    /// The same with another capacity.
    #[must_use]
    pub fn with_capacity(&self, vcpus: u32, memory_mib: u64, disk_gib: u64) -> Arc<FakeDriver> {
        let capacity = Capacity { vcpus, memory_mib, disk_gib, ..self.capacity.clone() };
        Arc::new(FakeDriver { machine: Arc::clone(&self.machine), node: self.node.clone(), capacity })
    }

    fn seen(&self, guest: GuestId) -> Option<Observed> {
        self.machine.seen(&self.node, guest)
    }

    fn set(&self, guest: GuestId, to: Option<Observed>) -> Result<(), DriverError> {
        self.machine.set(&self.node, guest, to)
    }

    /// Writes a volume as an image.
    fn export(&self, format: ImageFormat, version: u64, into: &Path) -> Result<(), DriverError> {
        let content = match format {
            ImageFormat::Qcow2 => qcow2::with_version(version),
            ImageFormat::Raw | ImageFormat::Iso => vec![0; RAW_DISK_BYTES],
            ImageFormat::Vmdk | ImageFormat::Vhd | ImageFormat::Vhdx | ImageFormat::Vdi => {
                return Err(DriverError::Refused("pretended volumes become raw and qcow2 images only".into()));
            }
        };
        let failed =
            |error| DriverError::Failed(format!("the volume cannot be written to {}: {error}", into.display()));
        self.machine.write(into, content).map_err(failed)
    }

    /// Fetches what a volume without data starts from.
    async fn content(&self, volume: &Volume, images: &dyn ImageSource) -> Result<(), DriverError> {
        match &volume.image {
            Some(image) if volume.fresh => self.image(image, images).await,
            Some(_) | None => Ok(()),
        }
    }

    /// Fetches and verifies an image as a real driver would, once; only a machine with a directory has where to.
    async fn image(&self, image: &ImageRef, images: &dyn ImageSource) -> Result<(), DriverError> {
        let Some(path) = self.machine.image_path(&image.sha256) else { return Ok(()) };
        let mut verified = self.machine.images.lock().await;
        if verified.contains(&image.sha256) {
            return Ok(());
        }
        if !holds(&path, &image.sha256)? {
            images.fetch(image, &path).await?;
            if !holds(&path, &image.sha256)? {
                let _leftover = std::fs::remove_file(&path);
                return Err(DriverError::Refused(format!("image {} is corrupt: its content is other", image.sha256)));
            }
        }
        verified.insert(image.sha256.clone());
        Ok(())
    }
}

fn holds(path: &Path, sha256: &str) -> Result<bool, DriverError> {
    let failed = |error: std::io::Error| DriverError::Failed(format!("image cache: {error}"));
    let mut file = match std::fs::File::open(path) {
        Ok(file) => file,
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(false),
        Err(error) => return Err(failed(error)),
    };
    let mut digest = ring::digest::Context::new(&ring::digest::SHA256);
    let mut piece = vec![0; 64 * 1024];
    loop {
        let length = std::io::Read::read(&mut file, &mut piece).map_err(failed)?;
        if length == 0 {
            break;
        }
        digest.update(&piece[..length]);
    }
    let found: String = digest.finish().as_ref().iter().map(|byte| format!("{byte:02x}")).collect();
    Ok(found == sha256)
}

#[async_trait]
impl Driver for FakeDriver {
    fn capacity(&self) -> Capacity {
        let mut capacity = self.capacity.clone();
        if let Some(traits) = self.machine.offered(&self.node) {
            capacity.traits = traits;
        }
        capacity
    }

    async fn find(&self) -> Result<Vec<Found>, DriverError> {
        let told = self.machine.suffer(Operation::Find).await?;
        let guests = self.machine.guests(&self.node);
        told.map(|()| guests.into_iter().map(|(guest, observed)| Found { guest, observed }).collect())
    }

    async fn take_stock(&self) -> Result<Stock, DriverError> {
        Ok(self.machine.stock(&self.node))
    }

    async fn volumes_in(&self, pool: &str) -> Result<Vec<VolumeId>, DriverError> {
        Ok(self.machine.pool(pool).into_keys().collect())
    }

    fn watch(&self, watcher: Arc<dyn Watcher>) {
        self.machine.watch(&self.node, watcher);
    }

    async fn ensure_network(&self, network: &NetworkState) -> Result<(), DriverError> {
        let told = self.machine.suffer(Operation::Network).await?;
        let ports = network.ports.iter().map(|port| port.id).collect();
        self.machine.set_network(&self.node, network.spec.id, Some(ports));
        // What nobody has told yet leaves what was told before.
        if let Some(places) = &network.beyond.places {
            let places = places.iter().map(|(port, place)| (*port, place.node.to_string())).collect();
            self.machine.set_elsewhere(&self.node, network.spec.id, Some(places));
        }
        told
    }

    async fn ensure_no_network(&self, network: NetworkId) -> Result<(), DriverError> {
        let told = self.machine.suffer(Operation::NoNetwork).await?;
        self.machine.set_network(&self.node, network, None);
        self.machine.set_elsewhere(&self.node, network, None);
        told
    }

    async fn ensure_prepared(&self, guest: &GuestSpec, images: &dyn ImageSource) -> Result<(), DriverError> {
        let told = self.machine.suffer(Operation::Prepare).await?;
        if let Some(nic) = guest.nics.iter().find(|nic| !self.machine.has_network(&self.node, nic.network)) {
            return Err(DriverError::Failed(format!("network {} is not on this node", nic.network)));
        }
        for image in (guest.has_disk() && !guest.is_flat).then_some(&guest.image).into_iter().chain(&guest.rescue) {
            self.image(image, images).await?;
        }
        for volume in &guest.volumes {
            self.content(volume, images).await?;
        }
        // The others are its source's until it is taken.
        let comes = |volume: &&Volume| guest.arrival().is_none_or(|arrival| arrival.volumes.contains(&volume.id));
        let volumes: Vec<Volume> = guest.volumes.iter().filter(comes).cloned().collect();
        self.machine.attach_all(&self.node, guest.id, &volumes)?;
        if self.seen(guest.id).is_none() {
            self.set(guest.id, Some(Observed::Stopped))?;
        }
        told
    }

    async fn ensure_running(&self, guest: &GuestSpec, run: Run) -> Result<(), DriverError> {
        let told = self.machine.suffer(Operation::Start).await?;
        match self.seen(guest.id) {
            None => return Err(DriverError::Failed("the guest has no disk yet".into())),
            Some(observed) if run_of(observed) == Some(run) => {}
            Some(_) if let Some(arrival) = guest.arrival() => {
                self.set(guest.id, Some(Observed::Paused(run)))?;
                self.machine.receive(&self.node, guest.id, &arrival.key);
            }
            Some(_) => {
                self.set(guest.id, Some(Observed::Running(run)))?;
                self.machine.started(&self.node, guest.id, run);
                self.machine.note_writers(&self.node, guest.id);
            }
        }
        told
    }

    async fn ensure_stopped(&self, guest: GuestId, _graceful: Option<Duration>) -> Result<(), DriverError> {
        let told = self.machine.suffer(Operation::Stop).await?;
        if self.seen(guest).is_some() {
            self.set(guest, Some(Observed::Stopped))?;
        }
        told
    }

    async fn ensure_paused(&self, guest: GuestId, paused: bool) -> Result<(), DriverError> {
        let told = self.machine.suffer(Operation::Pause).await?;
        let Some(run) = self.seen(guest).and_then(run_of) else {
            return Err(DriverError::Refused("the guest does not run".into()));
        };
        self.set(guest, Some(if paused { Observed::Paused(run) } else { Observed::Running(run) }))?;
        told
    }

    async fn ensure_suspended(&self, guest: GuestId) -> Result<(), DriverError> {
        self.ensure_stopped(guest, None).await
    }

    async fn ensure_remade(
        &self,
        _guest: &GuestSpec,
        disk: &DiskChange,
        images: &dyn ImageSource,
    ) -> Result<(), DriverError> {
        let told = self.machine.suffer(Operation::Remake).await?;
        if let DiskChange::Anew(Some(root)) = disk {
            self.content(root, images).await?;
        }
        told
    }

    async fn ensure_confirmed(&self, _guest: GuestId) -> Result<(), DriverError> {
        self.machine.suffer(Operation::Remake).await?
    }

    async fn hardware(&self, _guest: GuestId) -> Result<String, DriverError> {
        Ok(String::new())
    }

    async fn reception(&self, _guest: GuestId) -> Result<Reception, DriverError> {
        Ok(Reception { disks: PORT, memory: PORT })
    }

    async fn ensure_sent(&self, guest: &GuestSpec, departure: &Departure) -> Result<(), DriverError> {
        let told = self.machine.suffer(Operation::Send).await?;
        self.machine.send(&self.node, guest.id, departure).and(told)
    }

    fn steer(&self, guest: GuestId, seat: u64, wish: Wish) -> Progress {
        self.machine.steer(guest, seat, wish);
        Progress::default()
    }

    async fn ensure_staying(&self, guest: GuestId, power: Power) -> Result<(), DriverError> {
        let told = self.machine.suffer(Operation::Settle).await?;
        self.machine.stay(&self.node, guest, power).and(told)
    }

    async fn ensure_taken(&self, guest: &GuestSpec, power: Power) -> Result<(), DriverError> {
        let told = self.machine.suffer(Operation::Settle).await?;
        self.machine.take(&self.node, guest, power).and(told)
    }

    async fn set_password(&self, guest: GuestId, _user: &str, _password: &str) -> Result<(), DriverError> {
        let runs = matches!(self.seen(guest), Some(Observed::Running(_)));
        if runs { Ok(()) } else { Err(DriverError::Refused("the guest does not run".into())) }
    }

    async fn ensure_absent(&self, guest: GuestId) -> Result<(), DriverError> {
        let told = self.machine.suffer(Operation::Absent).await?;
        self.set(guest, None)?;
        self.machine.attach_all(&self.node, guest, &[])?;
        told
    }

    async fn ensure_attached(
        &self,
        guest: &GuestSpec,
        volume: &Volume,
        images: &dyn ImageSource,
    ) -> Result<(), DriverError> {
        let told = self.machine.suffer(Operation::Attach).await?;
        self.content(volume, images).await?;
        self.machine.attach(&self.node, guest.id, volume)?;
        told
    }

    async fn ensure_detached(
        &self,
        guest: GuestId,
        volume: VolumeId,
        _grace: Option<Duration>,
    ) -> Result<(), DriverError> {
        let told = self.machine.suffer(Operation::Detach).await?;
        self.machine.detach(&self.node, guest, volume)?;
        told
    }

    async fn ensure_size(&self, guest: Option<GuestId>, volume: &Data, gib: u64) -> Result<(), DriverError> {
        let told = self.machine.suffer(Operation::Grow).await?;
        self.machine.resize((&self.node, guest), volume, gib)?;
        told
    }

    async fn ensure_copied(&self, _guest: Option<GuestId>, from: &Data, to: &Volume) -> Result<(), DriverError> {
        let told = self.machine.suffer(Operation::Copy).await?;
        self.machine.copy(&self.node, from, to)?;
        told
    }

    async fn export_volume(
        &self,
        _guest: Option<GuestId>,
        volume: &Data,
        format: ImageFormat,
        into: &Path,
    ) -> Result<(), DriverError> {
        let told = self.machine.suffer(Operation::Export).await?;
        self.machine.has_data(&self.node, volume)?;
        self.export(format, self.machine.content(&self.node, volume).unwrap_or(0), into).and(told)
    }

    async fn export_unmade(
        &self,
        volume: &Volume,
        images: &dyn ImageSource,
        format: ImageFormat,
        into: &Path,
    ) -> Result<(), DriverError> {
        let told = self.machine.suffer(Operation::Export).await?;
        self.content(volume, images).await?;
        self.export(format, 0, into).and(told)
    }

    fn learn_key(&self, volume: VolumeId, key: &str) -> Result<(), DriverError> {
        self.machine.learn_key(volume, key);
        Ok(())
    }

    async fn ensure_lent(&self, volume: VolumeId, loan: &Loan) -> Result<(), DriverError> {
        let told = self.machine.suffer(Operation::Lend).await?;
        self.machine.lend(&self.node, volume, loan)?;
        told
    }

    async fn lent_at(&self, _volume: VolumeId) -> Result<u16, DriverError> {
        Ok(PORT)
    }

    async fn ensure_no_volume(&self, volume: &Data) -> Result<(), DriverError> {
        let told = self.machine.suffer(Operation::Erase).await?;
        self.machine.erase(&self.node, volume)?;
        told
    }

    async fn ensure_card(&self, guest: &GuestSpec, nic: &Nic) -> Result<(), DriverError> {
        let told = self.machine.suffer(Operation::Plug).await?;
        if !self.machine.has_network(&self.node, nic.network) {
            return Err(DriverError::Failed(format!("network {} is not on this node", nic.network)));
        }
        if self.seen(guest.id).is_none() {
            return Err(DriverError::Refused("this node has no such guest".into()));
        }
        told
    }

    async fn ensure_no_card(&self, _guest: GuestId, _nic: &Nic, _grace: Option<Duration>) -> Result<(), DriverError> {
        // Its ports are those of the networks here.
        self.machine.suffer(Operation::Unplug).await?
    }

    async fn console(&self, guest: GuestId, bytes: usize) -> Result<String, DriverError> {
        let Some(observed) = self.seen(guest) else {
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

    async fn converse(&self, guest: GuestId, seat: Seat) -> Result<Conversation, DriverError> {
        if self.seen(guest).and_then(run_of).is_none() {
            return Err(DriverError::Refused("the guest does not run".into()));
        }
        if seat == Seat::Screen {
            return Err(DriverError::Refused("pretended guests have no screen".into()));
        }
        let (say, mut said) = mpsc::channel::<Bytes>(CONVERSATION_PIECES);
        let (told, heard) = mpsc::channel(CONVERSATION_PIECES);
        self.machine.world.spawn("fake serial port", async move {
            let mut next = Some(Bytes::from_static(b"fake login: "));
            // It says everything again.
            while let Some(bytes) = next {
                if told.send(bytes).await.is_err() {
                    return;
                }
                next = said.recv().await;
            }
        });
        Ok(Conversation { say, heard })
    }

    async fn export_disk(&self, guest: GuestId, into: &Path) -> Result<(), DriverError> {
        let told = self.machine.suffer(Operation::Export).await?;
        if self.seen(guest).is_none() {
            return Err(DriverError::Refused("this node has no such guest".into()));
        }
        let failed = |error| DriverError::Failed(format!("the disk cannot be written to {}: {error}", into.display()));
        self.machine.write(into, qcow2::empty(qcow2::EMPTY_DISK_BYTES)).map_err(failed)?;
        told
    }
}
