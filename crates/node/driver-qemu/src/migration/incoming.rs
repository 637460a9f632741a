//! The destination side of a migration.
//!
//! The guest's QEMU starts with the source's hardware, paused and without memory. It exports its empty disks over NBD
//! and listens for the memory, both over TLS with the migration key as PSK. `arriving.json` exists from when QEMU
//! listens until the guest is activated; only activation starts its vCPUs.
//!
//! A cold migration is received by the same kind of process, which then has only the transferred disks, in their stored
//! form.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use driver::hardware::Firmware;
use driver::known_bugs::{MULTIFD_CRASHES, Version};
use driver::{GuestId, GuestSpec, IncomingMigration, MigrationPorts, Power, Volume};
use node_storage::{free_port, listen};
use qemu::commands::{MigrateIncoming, NbdServerStop, QueryStatus, RunState};
use qemu::files::remove_synced;
use qemu::{CommandError, Context, Cpu, Drive, ExportCache, Result, Running, failed, files, qmp_error, refused, tls};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::guest::firmware;
use crate::guest::guests::Guests;
use crate::guest::hardware;
use crate::guest::hardware::{HardwareRecord, machine};
use crate::guest::local_disks;
use crate::migration::{address, ciphertext, read_back};

/// The NBD export names of a guest's local disk and firmware variables, equal to their block node names. A volume's
/// export name is its id.
pub(crate) const DISK: &str = "disk";
pub(crate) const NVRAM: &str = "nvram";

const INCOMING_RECORD: &str = "arriving.json"; // Named for compatibility.
/// The key of the CPU in the hardware description.
const CPU: &str = "cpu";
/// The key of the version of the source's process.
const QEMU: &str = "qemu";
const CPU_WAIT_MAX: Duration = Duration::from_secs(3);
const CREDENTIALS: &str = "arrival";
const LISTENER: &str = "arrival";
/// Memory of a process that only receives disks.
const DISKS_ONLY_MIB: u64 = 128;
/// How long loading the last memory may take after the source has sent it.
const LOAD_TIMEOUT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(1);

/// A guest that is being received.
#[derive(Serialize, Deserialize)]
struct IncomingRecord {
    disks: u16,
    memory: u16,
    /// Its hardware after activation, if the receiving process uses different hardware.
    hardware: Option<HardwareRecord>,
    /// The number of multifd channels.
    #[serde(default)]
    channels: u16,
    /// The ids of the volumes whose ciphertext, with its LUKS header, replaces the one that QEMU has opened.
    #[serde(default)]
    ciphertext: Vec<String>,
    /// This node's address in the migration network.
    #[serde(default)]
    address: Option<IpAddr>,
    /// The firmware state that a live migration has created from the stored copy, before the guest's own arrives.
    #[serde(default)]
    firmware: firmware::Stamps,
}

/// The specification that the guest's process runs with.
pub(crate) fn effective_spec(spec: &GuestSpec) -> Cow<'_, GuestSpec> {
    let Some(incoming) = spec.incoming_migration().filter(|incoming| incoming.power == Power::Off) else {
        return Cow::Borrowed(spec);
    };
    let transferred = spec.volumes.iter().filter(|volume| incoming.volumes.contains(&volume.id));
    let volumes = transferred.map(|volume| Volume { encryption: None, ..volume.clone() }).collect();
    let hardware = firmware::without_state(&spec.hardware);
    let mut receiver =
        GuestSpec { hardware, nics: Vec::new(), vcpus: 1, memory_mib: DISKS_ONLY_MIB, volumes, ..spec.clone() };
    receiver.assignment.numa_nodes.clear();
    Cow::Owned(receiver)
}

/// The hardware reported by the source; `None` if the source has none on record.
pub(crate) fn hardware_of(incoming: &IncomingMigration) -> Result<Option<HardwareRecord>> {
    if incoming.hardware.is_empty() {
        return Ok(None);
    }
    let recorded = machine::parse(&incoming.hardware);
    recorded.map(Some).ok_or_else(|| refused!("the source sent an invalid description of the guest's hardware"))
}

impl Guests {
    /// The guest's hardware, with its present CPU if it runs.
    pub(crate) async fn hardware(self: &Arc<Self>, guest: GuestId) -> Result<String> {
        let Some(recorded) = HardwareRecord::read(&self.layout.guest(guest))? else { return Ok(String::new()) };
        let mut described = json!(recorded);
        // A hung QEMU must not prevent a cold migration. Without the CPU, the destination requires the complete model.
        if let Some(running) = self.find_running(guest).await?
            && let Ok(Ok(cpu)) = self.world.timeout(CPU_WAIT_MAX, running.cpu()).await
        {
            described[CPU] = json!(cpu);
            described[QEMU] = json!(running.version().await.ok().map(|version| version.to_string()));
        }
        Ok(described.to_string())
    }

    fn incoming_record(&self, guest: GuestId) -> Result<Option<IncomingRecord>> {
        files::read(&self.layout.guest(guest).join(INCOMING_RECORD))
    }

    pub(crate) fn is_incoming(&self, guest: GuestId) -> Result<bool> {
        Ok(self.incoming_record(guest)?.is_some())
    }

    pub(crate) fn migration_ports(&self, guest: GuestId) -> Result<MigrationPorts> {
        let record = self.incoming_record(guest)?.ok_or_else(|| refused!("the guest has no incoming migration"))?;
        let IncomingRecord { disks, memory, channels, address, .. } = record;
        Ok(MigrationPorts { disks, memory, channels, takes_ciphertext: !record.ciphertext.is_empty(), address })
    }

    /// The guest's next process must start listening again.
    pub(crate) fn remove_incoming_record(&self, guest: GuestId) -> Result<()> {
        read_back::withdraw(&self.layout.guest(guest))?;
        remove_synced(&self.layout.guest(guest).join(INCOMING_RECORD))
    }

    /// Makes a newly started process listen for the incoming guest.
    pub(crate) async fn receive(
        &self,
        running: &Running,
        spec: &GuestSpec,
        incoming: &IncomingMigration,
    ) -> Result<()> {
        let cannot = |error| qmp_error("cannot receive the guest", error);
        let dir = self.layout.guest(spec.id);
        let (settings, is_live) = (self.outgoing.settings(), incoming.power != Power::Off);
        let negotiates = !incoming.key.is_empty();
        let network = settings.network.as_ref().filter(|_| negotiates);
        let address = network.map(|network| address::own_address(network, "destination")).transpose()?;
        let described = serde_json::from_str::<Value>(&incoming.hardware).unwrap_or_default();
        let own_version = running.version().await.map_err(cannot)?;
        // A source whose QEMU hangs reports no version.
        let source_version = described[QEMU].as_str().and_then(Version::find_in);
        let is_safe = |version: Version| !MULTIFD_CRASHES.affects(version);
        let has_multifd = is_safe(own_version) && source_version.is_some_and(is_safe);
        let channels = if negotiates && is_live && has_multifd { settings.multifd_channels() } else { 0 };
        let transferred = || spec.volumes.iter().filter(|volume| incoming.volumes.contains(&volume.id));
        let write_record = |disks, memory| {
            let ciphertext = transferred().filter(|volume| negotiates && volume.encryption.is_some());
            let ciphertext = ciphertext.map(|volume| volume.id.to_string()).collect();
            let hardware = if incoming.power == Power::Off { hardware_of(incoming)? } else { None };
            let firmware = if is_live { firmware::stamps(&dir) } else { firmware::Stamps::default() };
            files::write(
                &dir.join(INCOMING_RECORD),
                &IncomingRecord { disks, memory, hardware, channels, ciphertext, address, firmware },
            )
            .context("cannot record the incoming migration")
        };
        if incoming.key.is_empty() {
            return write_record(0, 0);
        }
        if incoming.power != Power::Off {
            running.check_cpu(Cpu::deserialize(&described[CPU]).ok().as_ref()).await?;
            for volume in spec.volumes.iter().filter(|volume| !volume.is_read_only) {
                self.storage.at(&volume.location()).register(dir.path(), volume.id).await?;
            }
        }
        let user = self.user(&dir)?;
        running
            .add_key(CREDENTIALS, tls::End::Server, tls::write_key(dir.path(), &incoming.key, user)?)
            .await
            .map_err(cannot)?;

        // Until QEMU listens, no other task of this agent may choose the same port.
        let _lock = self.storage.exports.export_lock.lock().await;
        let disks = free_port()?;
        let listener = listen(disks).context("cannot receive the guest")?;
        let any = listener.local_addr().context("cannot receive the guest")?;
        running.start_nbd_server(listener, LISTENER, CREDENTIALS).await.map_err(cannot)?;
        let mut served: Vec<(String, String)> = Vec::new();
        served.extend(spec.has_disk().then(|| (DISK.to_owned(), DISK.to_owned())));
        served.extend(local_disks::transferred(spec, incoming.power).map(|disk| (disk.name(), disk.name())));
        // A running guest's firmware variables migrate with its memory.
        let has_nvram = !is_live && hardware::wanted(spec)?.firmware == Firmware::Uefi;
        served.extend(has_nvram.then(|| (NVRAM.to_owned(), NVRAM.to_owned())));
        for volume in transferred() {
            let [_, _, data, _] = Drive(volume.id).data();
            served.push((volume.id.to_string(), data));
        }
        for (number, (name, node)) in served.into_iter().enumerate() {
            running
                .add_nbd_export(&format!("arrival-{number}"), &node, &name, ExportCache::Writeback)
                .await
                .map_err(cannot)?;
        }
        if !is_live {
            let mut received = BTreeMap::new();
            received.extend(spec.has_disk().then(|| (DISK.to_owned(), dir.disk())));
            received.extend(has_nvram.then(|| (NVRAM.to_owned(), dir.nvram())));
            received.extend(
                local_disks::transferred(spec, incoming.power).map(|disk| (disk.name(), local_disks::path(&dir, disk))),
            );
            received.extend(
                transferred().map(|volume| (volume.id.to_string(), self.storage.layout.volume_disk(volume.id))),
            );
            read_back::offer(&dir, running, &received).await?;
        }
        let memory = if is_live { free_port()? } else { 0 };
        if is_live {
            let channels = Some(channels).filter(|channels| *channels > 0);
            running.set_for_migration(&["late-block-activate"], CREDENTIALS, channels).await.map_err(cannot)?;
            let uri = format!("tcp:{}", std::net::SocketAddr::new(any.ip(), memory));
            // Another agent on the host may have taken the port.
            let listening = running.execute(MigrateIncoming { uri }).await;
            listening.map_err(|error| failed!("cannot receive the guest: {error}"))?;
        }
        write_record(disks, memory)
    }

    pub(crate) async fn activate(self: &Arc<Self>, spec: &GuestSpec, power: Power) -> Result<()> {
        let Some(record) = self.incoming_record(spec.id)? else { return Ok(()) };
        let dir = self.layout.guest(spec.id);
        let mut is_resumed = false;
        if let Some(running) = self.find_running(spec.id).await? {
            let replaced = spec.volumes.iter().filter(|volume| record.ciphertext.contains(&volume.id.to_string()));
            let replaced: Vec<&Volume> = replaced.collect();
            let resumed = match power {
                Power::Off => Ok(()),
                Power::Running | Power::Paused => resume_incoming(&running, power, &replaced).await,
            };
            if let Err(error) = &resumed {
                tracing::warn!(guest = %spec.id, %error, "a migrated guest cannot resume, and is stopped");
            }
            is_resumed = power != Power::Off && resumed.is_ok();
            if !is_resumed {
                running.stop(None).await?;
            }
        }
        if !is_resumed {
            // QEMU writes the migrated variables only when the guest resumes, and the source may have saved newer ones.
            firmware::discard_unchanged(&dir, &record.firmware)?;
        }
        if power == Power::Off {
            if let Some(recorded) = record.hardware {
                recorded.write(&dir)?;
            } else if let Some(mut receiver) = HardwareRecord::read(&dir)? {
                // The receiver has had only some of the guest's devices. Unless the cell has stored their addresses, the
                // first start assigns them all.
                receiver.slots.clear();
                receiver.units.clear();
                receiver.ports.clear();
                machine::restore(&self.tools, spec, receiver).await?.write(&dir)?;
            }
            self.record(&dir, spec).await?;
            spec.volumes.iter().try_for_each(|volume| self.storage.layout.write_remote_volume(volume))?;
        }
        self.remove_incoming_record(spec.id)
    }
}

/// Resumes a guest whose memory has arrived. The volumes in `replaced` have received another LUKS header.
async fn resume_incoming(running: &Running, power: Power, replaced: &[&Volume]) -> Result<()> {
    let cannot = |error: CommandError| qmp_error("cannot resume the guest", error);
    let deadline = running.world.now() + LOAD_TIMEOUT;
    while running.state().await.map_err(cannot)? == RunState::Inmigrate {
        if running.world.now() > deadline {
            return Err(refused!(TransferFailed, "its memory has not arrived"));
        }
        running.world.sleep(POLL_INTERVAL).await;
    }
    let _may_have_stopped_before = running.execute(NbdServerStop).await;
    // A guest that runs was resumed by an earlier attempt, after this step.
    if !replaced.is_empty() && !running.execute(QueryStatus).await.map_err(cannot)?.running {
        ciphertext::reload_headers(running, replaced).await.map_err(cannot)?;
    }
    running.restore_power(power).await.map_err(cannot)?;
    running.drop_key(CREDENTIALS).await;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::layout::GuestDir;
    use crate::tests_support::hardware_record;

    /// As for an unshelve, whose source sends no hardware.
    fn mark_incoming(dir: &GuestDir) {
        let record = IncomingRecord {
            disks: 0,
            memory: 0,
            hardware: None,
            channels: 0,
            ciphertext: Vec::new(),
            address: None,
            firmware: firmware::stamps(dir),
        };
        files::write(&dir.join(INCOMING_RECORD), &record).unwrap();
    }

    #[tokio::test]
    async fn guest_without_a_source_gets_its_stored_slots() {
        let state = tempfile::tempdir().unwrap();
        let world = world::os::OsHost::world(tokio::runtime::Handle::current(), state.path());
        let guests = Arc::new(crate::tests_support::guests(&world, &state.path().join("node")));
        let with_screen = |slot| HardwareRecord { slots: [("screen".to_owned(), slot)].into(), ..hardware_record() };
        let mut spec = crate::tests_support::spec();
        spec.assignment.machine = json!(with_screen(9)).to_string();
        let dir = guests.layout.guest(spec.id);
        std::fs::create_dir_all(dir.path()).unwrap();
        with_screen(3).write(&dir).unwrap();
        mark_incoming(&dir);

        guests.activate(&spec, Power::Off).await.unwrap();
        assert_eq!(HardwareRecord::read(&dir).unwrap(), Some(with_screen(9)));
    }

    #[tokio::test]
    async fn failed_resume_discards_stale_firmware_state() {
        let state = tempfile::tempdir().unwrap();
        let world = world::os::OsHost::world(tokio::runtime::Handle::current(), state.path());
        let guests = Arc::new(crate::tests_support::guests(&world, &state.path().join("node")));
        let spec = crate::tests_support::spec();
        let dir = guests.layout.guest(spec.id);
        let (variables, tpm) = (dir.join("firmware/variables.luks"), dir.join("firmware/tpm/tpm2-00.permall"));
        std::fs::create_dir_all(dir.join("firmware/tpm")).unwrap();
        for file in [&variables, &tpm] {
            files::write_atomic(file, b"stored before the migration").unwrap();
        }
        mark_incoming(&dir);
        files::write_atomic(&tpm, b"migrated").unwrap();

        guests.activate(&spec, Power::Running).await.unwrap();
        assert!(!variables.exists() && !guests.is_incoming(spec.id).unwrap());
        assert_eq!(std::fs::read(&tpm).unwrap(), b"migrated");
    }
}
