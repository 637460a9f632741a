//! Starts, stops and removes guests: checks their state, then applies the missing changes.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use driver::{GuestId, GuestSpec, Power, Run, Volume};
use qemu::files::ids_in;
use qemu::{Context, Phase, Result, Running, failed, io_error, process, refused};

use crate::guest::cpu_layout::{CpuLayout, host_bits};
use crate::guest::firmware::tpm;
use crate::guest::guests::Guests;
use crate::guest::hardware::{HOST_CPU_MODEL, HardwareRecord};
use crate::guest::start::Start;
use crate::guest::{argv, disk_header, hardware, io, suspend, throttle};
use crate::migration::{incoming, read_back};

const POLL_INTERVAL: Duration = Duration::from_millis(20);

impl Guests {
    pub(crate) async fn run(self: &Arc<Self>, spec: &GuestSpec, run: Run) -> Result<()> {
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
                    return Err(refused!("run {} of the guest has begun already, after {}", running.run.0, run.0));
                }
                Some(earlier) => earlier.stop(None).await?,
                None => {}
            }
            if !self.layout.has_disk(spec.id) && spec.incoming_migration().is_none() {
                return Err(failed!("the guest has no disk on this node: it was not prepared"));
            }
            // An agent that checks the guest holds its lock for a moment.
            match process::lock(&dir.lock()).context("cannot lock the guest")? {
                Some(lock) => break lock,
                None => self.world.sleep(POLL_INTERVAL).await,
            }
        };
        tpm::end(&self.world, &dir).await?;
        self.remove_incoming_record(spec.id)?;
        suspend::discard_memory(&dir, false)?;
        let spec = &*self.without_fenced_volumes(spec).await?;
        for volume in &spec.volumes {
            self.storage.backend(volume).reclaim(volume).await?;
        }
        let record = self.record(&dir, spec).await?;
        self.reserve_cpus(spec, Path::new(crate::dedicated::cells::SYSTEM)).await?;
        self.record_affinity(spec)?;
        throttle::record_disk_limits(&dir, spec)?;
        let wanted = hardware::wanted(spec)?;
        let mut recorded = match HardwareRecord::read(&dir)? {
            Some(recorded) => recorded,
            // An earlier release created it, with this CPU model.
            None => HardwareRecord::fresh(&self.tools, &wanted, HOST_CPU_MODEL).await?,
        };
        match spec.incoming_migration() {
            Some(incoming) if incoming.power != Power::Off => {
                self.require_cpu(&recorded, "choose another host, or migrate the server cold")?;
            }
            None if dir.is_suspended() => self.require_cpu(&recorded, "reboot the server")?,
            Some(_) | None => self.assign_cpu(spec, &wanted, &mut recorded)?,
        }
        let is_live = spec.incoming_migration().is_some_and(|incoming| incoming.power != Power::Off);
        if !is_live && !dir.is_suspended() {
            io::profile::assign(&mut recorded, spec, &wanted, self.boot_node())?;
            recorded.has_expansion_bridges = true;
            hardware::cd_drive::forget(&mut recorded);
        } else {
            io::profile::adapt(&mut recorded, self.boot_node());
        }
        for volume in &spec.volumes {
            self.storage.backend(volume).check(volume).await?;
        }
        let (mut nic_backends, queues) = (Vec::new(), argv::nic_queues(argv::device(wanted.nic), &recorded));
        for nic in &spec.nics {
            nic_backends.push(if spec.incoming_migration().is_some() {
                self.net.stand_by(nic, queues).await?
            } else {
                self.net.plug(nic, queues).await?
            });
        }
        let mut ceph_key = None;
        for volume in &spec.volumes {
            if ceph_key.is_none() {
                ceph_key = self.storage.at(&volume.location()).ceph_key().await?;
            }
        }
        let key = |volume: &Volume| volume.encryption.map(|_| self.storage.keys.get(volume.id)).transpose();
        let secrets = spec.volumes.iter().map(key).collect::<Result<Vec<_>, _>>()?;
        let passthrough = self.attach_devices(spec, record.uid, &mut recorded).await?;
        let (dir, user) = (&dir, self.root.then_some(record.uid));
        let start = Start {
            guests: self,
            dir,
            secrets,
            ceph_key,
            spec,
            run,
            wanted,
            recorded,
            nic_backends,
            passthrough,
            user,
            lock,
            time_limit: None,
        };
        let is_on_mount = spec.volumes.iter().any(Volume::is_on_mount);
        let process = if is_on_mount { world::blocking::call(|| start.start()) } else { start.start() }?;
        let running = self.track(spec.id, dir, process, run, Phase::Starting)?;
        running.wait_until_up().await?;
        let released = self.finish_start(spec, &running).await;
        if released.is_err() {
            running.stop(None).await?;
        }
        read_back::serve(self, spec.id, &running);
        released
    }

    /// Sets the CPU of a guest that boots.
    fn assign_cpu(&self, spec: &GuestSpec, wanted: &driver::Hardware, recorded: &mut HardwareRecord) -> Result<()> {
        self.cpu_models.adapt(&mut recorded.processor, &spec.assignment);
        self.cpu_flags.assign(recorded);
        recorded.cpu_layout = match spec.incoming_migration() {
            // This process only receives disks.
            Some(_) => CpuLayout::default(),
            None => CpuLayout::of(spec, wanted, host_bits())?,
        };
        Ok(())
    }

    /// Refuses to continue a guest from its memory if this node cannot provide its CPU. `fix` ends the message.
    fn require_cpu(&self, recorded: &HardwareRecord, fix: &str) -> Result<()> {
        self.cpu_models.require(&recorded.processor, fix)?;
        recorded.cpu_layout.require(host_bits(), fix)?;
        self.cpu_flags.require(recorded, fix)
    }

    /// Completes the start of a guest's process: receives, restores or resumes the guest.
    async fn finish_start(&self, spec: &GuestSpec, running: &Running) -> Result<()> {
        self.pin_vcpus(spec.id, running).await?;
        throttle::limit_vcpus(&self.cgroups, spec, running).await?;
        throttle::limit_disks(&self.layout.guest(spec.id), running).await?;
        if let Some(incoming) = spec.incoming_migration() {
            return self.receive(running, spec, incoming).await;
        }
        self.resume_suspended(spec.id, running).await?;
        self.resume_after_confirm(spec.id, running).await
    }

    pub(crate) async fn stop(self: &Arc<Self>, guest: GuestId, graceful: Option<Duration>) -> Result<()> {
        if let Some(running) = self.find_running(guest).await? {
            // A frozen guest cannot shut down. One that cannot be released is stopped anyway.
            let _unquiesced = if graceful.is_some() { self.quiesces.exclude(guest, &running).await.ok() } else { None };
            running.stop(graceful).await?;
        }
        tpm::end_if_orphaned(&self.world, &self.layout.guest(guest)).await?;
        suspend::discard_memory(&self.layout.guest(guest), true)
    }

    pub(crate) async fn pause(self: &Arc<Self>, guest: GuestId, paused: bool) -> Result<()> {
        let running =
            self.find_running(guest).await?.ok_or_else(|| failed!(ServerNotRunning, "the guest does not run"))?;
        let _unquiesced = self.quiesces.exclude(guest, &running).await?;
        running.pause(paused).await
    }

    pub(crate) async fn remove(self: &Arc<Self>, guest: GuestId) -> Result<()> {
        self.release(guest).await?;
        self.layout.guest(guest).remove().context("cannot remove the guest's files")
    }

    /// Stops a guest, and releases all its resources but its files.
    pub(crate) async fn release(self: &Arc<Self>, guest: GuestId) -> Result<()> {
        self.stop(guest, None).await?;
        self.reserve_devices(guest, &driver::Assignment::default()).await?;
        self.outgoing.forget(guest);
        self.quiesces.forget(guest);
        self.firmware.forget_key(guest);
        let dir = self.layout.guest(guest);
        for volume in HardwareRecord::volumes_in(&dir)? {
            self.unregister_client(guest, volume).await;
            self.storage.layout.remove_remote_volume(volume)?;
        }
        let record = dir.record()?;
        if record.is_none() {
            // The directory may have been lost, while its taps remain.
            self.net.unplug_guest(guest).await?;
        }
        for port in record.map_or(Vec::new(), |record| record.ports) {
            let (Ok(network), Ok(port)) = (port.network.parse(), port.port.parse()) else {
                return Err(failed!("{}/guest.json is damaged: it names no port", dir.path().display()));
            };
            self.net.unplug(network, port).await?;
        }
        self.cgroups.remove(&self.world, guest).await
    }

    pub(crate) async fn export(self: &Arc<Self>, guest: GuestId, into: &Path) -> Result<()> {
        let dir = self.layout.guest(guest);
        let disk = dir.disk();
        if !disk.exists() {
            return Err(failed!("the guest has no disk on this node"));
        }
        let img = self.storage.img.reading(disk_header::check_root(&dir, &disk)?);
        let extent = img.extent(&disk).await?;
        let _space = self.storage.reserve_export(extent, 1)?;
        match self.find_running(guest).await? {
            Some(running) => {
                self.storage.img.create_empty(into, extent.virtual_bytes).await?;
                running.export("disk", into).await?;
            }
            None => img.flatten(&disk, into).await?,
        }
        Ok(())
    }

    /// Removes the guests of interrupted self-checks, and the KVM test guests of an earlier release.
    pub(crate) async fn remove_old_probes(&self) -> Result<()> {
        for id in ids_in(&self.layout.probes()).context("cannot list old test guests")? {
            self.remove_old_probe(id).await?;
        }
        Ok(())
    }

    async fn remove_old_probe(&self, id: GuestId) -> Result<()> {
        let cannot = |error: std::io::Error| io_error("cannot remove an old test guest", &error);
        for left in process::scan().map_err(cannot)?.into_iter().filter(|one| one.guest == id) {
            if let Some((process, _)) = process::find_in(&[left], id, left.uid).map_err(cannot)? {
                // The children of a wrapper script have no marker.
                process.kill_group().map_err(cannot)?;
                process.ended().await.map_err(cannot)?;
            }
        }
        self.cgroups.remove(&self.world, id).await?;
        self.layout.probe(id).remove().map_err(cannot)
    }
}
