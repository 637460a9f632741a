//! Starts the process of a prepared guest: everything that is opened, created and handed over for it.

use std::fs::File;
use std::io::Write;
use std::os::fd::OwnedFd;
use std::path::Path;

use driver::hardware::{Firmware, Hardware};
use driver::{DriverError, GuestSpec, Run};

use crate::accel::Accel;
use crate::argv::{self, Behind, Plan, Stored, fd};
use crate::ceph::Ceph;
use crate::cgroup::{Cgroups, Limits};
use crate::disk::{Tools, missing};
use crate::hardware::{self, Kept};
use crate::launch::Launch;
use crate::layout::{GuestDir, Layout, failed};
use crate::monitor;
use crate::net::Card;
use crate::process::Process;
use crate::tail::Stream;
use crate::{sleep, tls};

/// One start.
pub(crate) struct Start<'a> {
    pub(crate) tools: &'a Tools,
    pub(crate) cgroups: &'a Cgroups,
    pub(crate) dir: &'a GuestDir,
    /// The image under the guest's disk.
    pub(crate) base: &'a Path,
    /// Where its volumes are on this node.
    pub(crate) layout: &'a Layout,
    /// The keys of those that are encrypted, in their order.
    pub(crate) secrets: Vec<Option<String>>,
    /// What reaches pools, and its key, if it has volumes there.
    pub(crate) ceph: Option<(Ceph, String)>,
    pub(crate) spec: &'a GuestSpec,
    pub(crate) run: Run,
    pub(crate) accel: Accel,
    /// The hardware that its image and flavor ask for.
    pub(crate) wanted: Hardware,
    /// The hardware of its first start.
    pub(crate) kept: Kept,
    pub(crate) config_drive: bool,
    pub(crate) cards: Vec<Card>,
    pub(crate) user: Option<u32>,
    pub(crate) background: bool,
    /// The guest's lock: goes to the process, and with it.
    pub(crate) lock: File,
}

/// The two streams of a guest.
pub(crate) fn console(dir: &GuestDir) -> Stream {
    Stream::new(dir.path(), "console")
}

pub(crate) fn log(dir: &GuestDir) -> Stream {
    Stream::new(dir.path(), "qemu")
}

impl Start<'_> {
    /// Starts QEMU. Killed at any point in here, it leaves either no process or one that is found by its marker.
    pub(crate) fn start(mut self) -> Result<Process, DriverError> {
        let spec = self.spec;
        let mut descriptors: Vec<(OwnedFd, i32)> = vec![(self.lock.into(), fd::LOCK)];
        let (log_hold, log_write) =
            log_pipe(self.dir).map_err(|error| failed("cannot make the log of the guest's QEMU", &error))?;
        descriptors.push((log_hold, fd::LOG_HOLD));
        let listener = monitor::bind(&self.dir.join("monitor"))
            .map_err(|error| failed("cannot make the guest's monitor", &error))?;
        descriptors.push((listener.into(), fd::MONITOR));
        let open = |path: &Path, write: bool| {
            let opened = File::options().read(true).write(write).open(path);
            opened.map(OwnedFd::from).map_err(|error| failed(&format!("cannot open {}", path.display()), &error))
        };
        if spec.has_disk() {
            descriptors.push((open(&self.dir.disk(), true)?, fd::DISK));
        }
        if spec.has_disk() && !spec.is_flat {
            descriptors.push((open(self.base, false)?, fd::BASE));
        }
        if self.config_drive {
            descriptors.push((open(&self.dir.config(), false)?, fd::CONFIG));
        }
        if self.wanted.firmware == Firmware::Uefi {
            descriptors.push((open(Path::new(hardware::UEFI_CODE), false)?, fd::FIRMWARE));
            descriptors.push((open(&self.dir.nvram(), true)?, fd::NVRAM));
        }
        let mut cards = Vec::new();
        let mut next_tap = fd::TAPS;
        for card in self.cards {
            cards.push(match card {
                Card::Tap(tap) => {
                    descriptors.push((tap, next_tap));
                    next_tap += 1;
                    Behind::Tap(next_tap - 1)
                }
                Card::User(options) => Behind::User(options),
            });
        }
        let (mut volumes, mut next) = (Vec::new(), next_tap);
        for volume in &spec.volumes {
            let (data, stored): (OwnedFd, _) = match (&volume.lender, &volume.pool, &self.ceph) {
                (Some(lender), ..) => {
                    let keys = tls::keep(&self.layout.volume(volume.id), &lender.key, self.user)?;
                    (keys.into(), Stored::Lent(lender.clone(), next))
                }
                (None, Some(pool), Some((ceph, _))) => {
                    volumes.push(Stored::Pool(ceph.clone(), pool.clone()));
                    continue;
                }
                (None, _, _) => (open(&self.layout.volume_disk(volume.id), true)?, Stored::File(next)),
            };
            descriptors.push((data, next));
            volumes.push(stored);
            next += 1;
        }
        let mut secrets = Vec::new();
        for secret in &self.secrets {
            secrets.push(match secret {
                Some(secret) => {
                    let secret = in_memory(secret).map_err(|error| failed("cannot hand over a key", &error))?;
                    descriptors.push((secret, next));
                    next += 1;
                    Some(next - 1)
                }
                None => None,
            });
        }
        let mut rescue = None;
        if let Some(image) = &spec.rescue {
            descriptors.push((open(&self.dir.rescue_disk(), true)?, next));
            descriptors.push((open(&self.layout.base(image), false)?, next + 1));
            (rescue, next) = (Some((next, next + 1)), next + 2);
            // The disk that rescues it is to be its first, and nothing of this start is kept.
            self.kept.slots.clear();
        }
        let key = match &self.ceph {
            Some((_, key)) => {
                descriptors.push((in_memory(key).map_err(|error| failed("cannot hand over a key", &error))?, next));
                Some(next)
            }
            None => None,
        };
        let plan = Plan {
            spec,
            wanted: self.wanted,
            run: self.run,
            accel: self.accel,
            config_drive: self.config_drive,
            cards,
            volumes,
            secrets,
            key,
            rescue,
            awaits_memory: spec.arrival().is_some() || sleep::is_asleep(self.dir),
        };
        self.kept.keep_volumes(|id| spec.volumes.iter().any(|volume| volume.id == id));
        self.kept.keep_cards(|port| spec.nics.iter().any(|nic| nic.port == port));
        let argv = argv::argv(&plan, &mut self.kept);
        self.kept.check()?;
        // Written before the process is there: killed in between, the next start finds what it would have chosen.
        if rescue.is_none() && Kept::read(self.dir)?.as_ref() != Some(&self.kept) {
            self.kept.write(self.dir)?;
        }
        let limits = Limits::of(spec.vcpus, spec.memory_mib, self.accel);
        let groups = self.cgroups.ensure(spec.id, limits).map_err(|error| failed("cannot limit the guest", &error))?;
        let launch = Launch {
            qemu: &self.tools.qemu,
            argv,
            descriptors,
            log: log_write,
            groups,
            user: self.user,
            accel: self.accel,
            background: self.background,
        };
        launch.spawn().map_err(|error| missing(Path::new("/bin/sh"), &error))
    }
}

/// A file without a place, which only whoever gets its descriptor can read.
fn in_memory(text: &str) -> std::io::Result<OwnedFd> {
    let mut file = File::from(rustix::fs::memfd_create("key", rustix::fs::MemfdFlags::CLOEXEC)?);
    file.write_all(text.as_bytes())?;
    Ok(file.into())
}

/// The pipe of the process's own log.
pub(crate) fn log_pipe(dir: &GuestDir) -> std::io::Result<(OwnedFd, OwnedFd)> {
    // Runs that an earlier release started have a pipe for the console too.
    console(dir).close()?;
    let log = log(dir);
    log.forget()?;
    log.create()?;
    log.ends()
}
