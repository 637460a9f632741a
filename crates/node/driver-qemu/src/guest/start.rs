//! Starts the process of a prepared guest: opens, creates and passes everything it needs.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Write;
use std::os::fd::OwnedFd;
use std::path::Path;
use std::time::Duration;

use driver::hardware::{Bus, Hardware};
use driver::{GuestSpec, Run};
use qemu::{Context, DiskIo, FileIo, Launch, Process, Result, VolumeData, bind_monitor, log_pipe, spawn_error};

use crate::guest::argv::{FirmwareFds, Netdev, Plan, VolumeBackend, fd};
use crate::guest::firmware::{FirmwareFiles, tpm};
use crate::guest::guests::Guests;
use crate::guest::hardware::HardwareRecord;
use crate::guest::io::{NFS_IO, limits};
use crate::guest::{argv, local_disks};
use crate::layout::GuestDir;
use crate::net::NicBackend;

/// The inputs of one start.
pub(crate) struct Start<'a> {
    pub(crate) guests: &'a Guests,
    pub(crate) dir: &'a GuestDir,

    /// The keys of its volumes, in order; `None` for unencrypted ones.
    pub(crate) secrets: Vec<Option<String>>,
    /// The Ceph key, if it has volumes in pools.
    pub(crate) ceph_key: Option<String>,
    pub(crate) spec: &'a GuestSpec,
    pub(crate) run: Run,

    /// The hardware that its image and flavor request.
    pub(crate) wanted: Hardware,
    /// The hardware recorded at its first start.
    pub(crate) recorded: HardwareRecord,

    pub(crate) nic_backends: Vec<NicBackend>,
    pub(crate) passthrough: Vec<node_pci::AttachedGroup>,
    pub(crate) user: Option<u32>,

    /// The guest's lock: inherited by the process, and released when that exits.
    pub(crate) lock: File,

    /// For the self-check: the process is killed after this time, and its hardware is not recorded.
    pub(crate) time_limit: Option<Duration>,
}

impl Start<'_> {
    /// Starts QEMU. If the agent is killed at any point, there is either no process or one that its marker identifies.
    pub(crate) fn start(mut self) -> Result<Process> {
        let (spec, Guests { tools, cgroups, storage, kvm, .. }) = (self.spec, self.guests);
        let (accel, config_drive) = (kvm.accel(), self.guests.wants_config_drive(spec));
        let mut descriptors: Vec<(OwnedFd, i32)> = vec![(self.lock.into(), fd::LOCK)];
        let (log_hold, log) = log_pipe(self.dir.path()).context("cannot create the log of the guest's QEMU")?;
        descriptors.push((log_hold, fd::LOG_HOLD));
        let listener = bind_monitor(&self.dir.join("monitor")).context("cannot create the guest's monitor socket")?;
        descriptors.push((listener.into(), fd::MONITOR));
        let open = |path: &Path, write: bool| {
            let opened = File::options().read(true).write(write).open(path);
            opened.map(OwnedFd::from).context(&format!("cannot open {}", path.display()))
        };
        if spec.has_disk() {
            descriptors.push((open(&self.dir.disk(), true)?, fd::DISK));
        }
        if spec.opens_image() {
            descriptors.push((open(&storage.layout.base(&spec.image), false)?, fd::BASE));
        }
        if config_drive {
            descriptors.push((open(&self.dir.config(), false)?, fd::CONFIG));
        }
        let mut netdevs = Vec::new();
        let mut next_tap = fd::TAPS;
        for backend in self.nic_backends {
            netdevs.push(match backend {
                NicBackend::Tap(queues) => {
                    let is_virtio = argv::is_virtio(argv::device(self.wanted.nic));
                    let vhost = self.guests.io.open_vhost(&self.recorded, is_virtio, queues.len());
                    let mut inherit = |descriptor| {
                        descriptors.push((descriptor, next_tap));
                        next_tap += 1;
                        next_tap - 1
                    };
                    let queues = queues.into_iter().map(&mut inherit).collect();
                    Netdev::Tap { queues, vhost: vhost.into_iter().map(inherit).collect() }
                }
                NicBackend::User(options) => Netdev::User(options),
            });
        }
        let (mut volumes, mut next) = (Vec::new(), next_tap);
        for volume in &spec.volumes {
            let (data, stored) = match storage.backend(volume).open(volume.id, self.user)? {
                VolumeData::File(file) => (file, VolumeBackend::File(next)),
                VolumeData::Layers(file, lower) => {
                    let mode = if volume.is_on_mount() { Some(NFS_IO) } else { self.guests.io.disk_io(&self.recorded) };
                    let lower = lower.inherit(qemu::Drive(volume.id), mode, &mut descriptors, &mut next);
                    (file, VolumeBackend::Layers(next, lower))
                }
                VolumeData::Nbd(exporter, keys) => (keys, VolumeBackend::Nbd(exporter, next)),
                VolumeData::Pool(image) => {
                    volumes.push(VolumeBackend::Pool(image));
                    continue;
                }
            };
            descriptors.push((data.into(), next));
            volumes.push(stored);
            next += 1;
        }
        let mut secrets = Vec::new();
        for secret in &self.secrets {
            secrets.push(match secret {
                Some(secret) => {
                    let secret = in_memory(secret).context("cannot pass a key to QEMU")?;
                    descriptors.push((secret, next));
                    next += 1;
                    Some(next - 1)
                }
                None => None,
            });
        }
        let files = self.guests.firmware.open(spec.id, self.dir, &self.wanted)?;
        let (firmware, tpm_socket) = inherit_firmware(files, &mut descriptors, &mut next);
        let mut rescue = None;
        if let Some(image) = &spec.rescue {
            descriptors.push((open(&self.dir.rescue_disk(), true)?, next));
            descriptors.push((open(&storage.layout.base(image), false)?, next + 1));
            (rescue, next) = (Some((next, next + 1)), next + 2);
            // The rescue disk must be the first disk, and this start's slots are not recorded.
            self.recorded.slots.clear();
            self.recorded.cd_drives.clear();
        }
        let mut local_fds = Vec::new();
        for disk in spec.list_file_disks() {
            descriptors.push((open(&local_disks::path(self.dir, disk), true)?, next));
            local_fds.push(next);
            next += 1;
        }
        let key = match &self.ceph_key {
            Some(key) => {
                descriptors.push((in_memory(key).context("cannot pass a key to QEMU")?, next));
                Some(next)
            }
            None => None,
        };
        let mut file_io = file_io(self.guests.io.disk_io(&self.recorded), &descriptors, &volumes, &local_fds);
        file_io.extend(nfs_file_io(spec, &descriptors, &volumes));
        let plan = Plan {
            file_io,
            spec,
            wanted: self.wanted,
            run: self.run,
            accel,
            config_drive,
            netdevs,
            local_disks: local_fds,
            volumes,
            secrets,
            firmware,
            key,
            rescue,
            passthrough: self.passthrough,
            awaits_memory: spec.incoming_migration().is_some() || self.dir.is_suspended(),
        };
        // A volume that was reattached to another bus meanwhile gets a new address.
        let before = self.recorded.clone();
        let is_same = |volume: &driver::Volume| before.has_volume_slot(volume.id) == (volume.bus == Bus::Virtio);
        self.recorded.retain_volumes(|id| spec.volumes.iter().any(|volume| volume.id == id && is_same(volume)));
        self.recorded.retain_nics(|port| spec.nics.iter().any(|nic| nic.port == port));
        let argv = argv::argv(&plan, &mut self.recorded);
        self.recorded.check()?;
        // Written before the process starts, so that after a crash the next start finds the same slots.
        let is_recorded = rescue.is_none() && self.time_limit.is_none();
        if is_recorded && HardwareRecord::read(self.dir)?.as_ref() != Some(&self.recorded) {
            self.recorded.write(self.dir)?;
        }
        self.guests.record_start(self.dir, self.run, &argv);
        let limits = limits::of(spec, None, accel);
        let groups = cgroups.ensure(spec.id, limits).context("cannot set up the guest's cgroups")?;
        if let Some(socket) = tpm_socket {
            tpm::start(
                &self.guests.firmware,
                spec.id,
                socket,
                &tpm::Confinement { user: self.user, groups: &groups, log: &log },
            )?;
        }
        let (program, argv) = match self.time_limit {
            Some(limit) => {
                let qemu = tools.qemu.to_string_lossy().into_owned();
                (Path::new("timeout"), [vec!["--signal=KILL".into(), limit.as_secs().to_string(), qemu], argv].concat())
            }
            None => (tools.qemu.as_path(), argv),
        };
        let (program, argv) = self.guests.on_emulator_cpus(spec, program, argv)?;
        let launch = Launch { program, argv, descriptors, log, groups, user: self.user, accel, background: false };
        launch
            .spawn_locking(super::passthrough::locked_bytes(spec, &plan.passthrough))
            .map_err(|error| spawn_error(Path::new("/bin/sh"), &error))
    }
}

/// Prepares the descriptors of the guest's disk and local volumes. Base images stay in the page cache, where guests share
/// them.
fn file_io(
    mode: Option<DiskIo>,
    descriptors: &[(OwnedFd, i32)],
    volumes: &[VolumeBackend],
    local: &[i32],
) -> BTreeMap<i32, FileIo> {
    let Some(mode) = mode else { return BTreeMap::new() };
    let is_volume = |number| {
        volumes
            .iter()
            .any(|volume| matches!(volume, VolumeBackend::File(at) | VolumeBackend::Layers(at, _) if *at == number))
    };
    let disks =
        descriptors.iter().filter(|(_, number)| *number == fd::DISK || local.contains(number) || is_volume(*number));
    disks.map(|(file, number)| (*number, FileIo::prepare(file, mode))).collect()
}

/// The same for its volumes on NFS, whose access does not depend on the guest's I/O profile.
fn nfs_file_io(spec: &GuestSpec, descriptors: &[(OwnedFd, i32)], volumes: &[VolumeBackend]) -> BTreeMap<i32, FileIo> {
    let is_on_mount = |number: i32| {
        let mut all = spec.volumes.iter().zip(volumes);
        all.any(|(volume, data)| {
            volume.is_on_mount()
                && matches!(data, VolumeBackend::File(at) | VolumeBackend::Layers(at, _) if *at == number)
        })
    };
    let files = descriptors.iter().filter(|(_, number)| is_on_mount(*number));
    files.map(|(file, number)| (*number, FileIo::prepare(file, NFS_IO))).collect()
}

/// Adds the firmware's files to QEMU's descriptors, the optional ones from `next` on. Also returns the socket for swtpm.
fn inherit_firmware(
    files: FirmwareFiles,
    descriptors: &mut Vec<(OwnedFd, i32)>,
    next: &mut i32,
) -> (FirmwareFds, Option<std::os::unix::net::UnixStream>) {
    descriptors
        .extend(files.flash.into_iter().flat_map(|(code, variables)| [(code, fd::FIRMWARE), (variables, fd::NVRAM)]));
    let mut inherit = |descriptor: OwnedFd| {
        descriptors.push((descriptor, *next));
        *next += 1;
        *next - 1
    };
    let (qemu, swtpm) = files.tpm.unzip();
    (FirmwareFds { key: files.key.map(&mut inherit), tpm: qemu.map(|socket| inherit(socket.into())) }, swtpm)
}

/// An anonymous in-memory file, readable only through its descriptor.
fn in_memory(text: &str) -> std::io::Result<OwnedFd> {
    let mut file = File::from(rustix::fs::memfd_create("key", rustix::fs::MemfdFlags::CLOEXEC)?);
    file.write_all(text.as_bytes())?;
    Ok(file.into())
}
