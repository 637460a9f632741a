//! One driver's share of a host with several agents.
//!
//! CPUs, memory and disk are divided. Guest uids are not, so drivers check each other's records before they choose one.
//! Everything else has a name that is unique to one driver.

use std::fs::File;
use std::num::NonZeroU32;
use std::os::fd::AsFd;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use driver::Part;
use driver::numa::CpuSet;
use qemu::host;
use qemu::host::free_bytes;

use crate::dedicated::cells::{self, SYSTEM};
use crate::layout::Layout;

/// The minimum number of CPUs per share, if the host has that many: no server may have more vCPUs than its node.
const VCPUS_MIN: u32 = 2;

/// This driver's share of the host. By default the whole host.
#[derive(Clone, Debug)]
pub struct Share {
    /// Distinguishes its cgroups from those of other drivers. `None`: it is the only or the first driver. Must not
    /// change for the lifetime of the state directory.
    pub name: Option<String>,
    /// The parent directory of the state directories of all drivers.
    pub among: Option<PathBuf>,
    /// The number of equal shares of the host, of which it has one.
    pub parts: NonZeroU32,
    /// Overrides its share of CPUs.
    pub vcpus: Option<u32>,
    /// Overrides its share of memory.
    pub memory_mib: Option<u64>,
    /// Overrides its share of disk.
    pub disk_gib: Option<u64>,
    /// The host's CPUs for guests with dedicated CPUs; the same for all its drivers.
    pub dedicated_cpus: CpuSet,
    /// Overrides the memory that the host reserves for itself.
    pub reserved_memory_mib: Option<u64>,
    /// The number of the host's disks in the managed Ceph cluster.
    pub ceph_disks: usize,
    /// The further memory that its Ceph daemons need.
    pub ceph_memory_mib: u64,
}

impl Default for Share {
    fn default() -> Share {
        Share {
            name: None,
            among: None,
            parts: NonZeroU32::MIN,
            vcpus: None,
            memory_mib: None,
            disk_gib: None,
            dedicated_cpus: CpuSet::default(),
            reserved_memory_mib: None,
            ceph_disks: 0,
            ceph_memory_mib: 0,
        }
    }
}

impl Share {
    /// Rejects settings that this host cannot meet.
    pub(crate) fn check(&self) -> qemu::Result<()> {
        cells::check(&self.dedicated_cpus, &cells::online(Path::new(SYSTEM))).map_err(|why| qemu::refused!("{why}"))
    }

    /// The host's CPUs that are not dedicated.
    pub(crate) fn shared_cpus(&self) -> CpuSet {
        cells::online(Path::new(SYSTEM)).difference(&self.dedicated_cpus)
    }

    /// Its share of each NUMA cell.
    pub(crate) fn cells(&self) -> Vec<Part> {
        cells::parts(&cells::read(Path::new(SYSTEM)), self, self.memory_mib())
    }

    pub(crate) fn vcpus(&self) -> u32 {
        let shared = || u32::try_from(self.shared_cpus().len()).unwrap_or(u32::MAX);
        let cpus = if self.dedicated_cpus.is_empty() { host::cpus() } else { shared() };
        self.vcpus.unwrap_or((cpus / self.parts).max(cpus.min(VCPUS_MIN)))
    }

    pub(crate) fn memory_mib(&self) -> u64 {
        let for_guests = host::guest_memory_mib(self.reserved_memory_mib).saturating_sub(self.ceph_memory_mib);
        self.memory_mib.unwrap_or(for_guests / u64::from(self.parts.get()))
    }

    /// A share of the free space plus the space already used by all guests, retained disks and volumes on the host.
    pub(crate) fn disk_gib(&self, own: &Layout) -> u64 {
        self.disk_gib.unwrap_or_else(|| {
            // If the other directories cannot be read, the shares still fit, but shrink as the others build guests.
            let others = self.others(own).unwrap_or_default();
            let all = std::iter::once(own).chain(&others);
            let disks: Vec<PathBuf> =
                all.flat_map(|layout| [layout.guests(), layout.retained(), layout.storage.volumes()]).collect();
            (guest_disk_bytes(own.root(), &disks) / u64::from(self.parts.get())) >> 30
        })
    }

    /// The directories of the other drivers.
    pub(crate) fn others(&self, own: &Layout) -> std::io::Result<Vec<Layout>> {
        let Some(among) = &self.among else { return Ok(Vec::new()) };
        let mut found = Vec::new();
        for entry in std::fs::read_dir(among)? {
            let other = Layout::at(&entry?.path())?;
            if other.root() != own.root() && other.guests().is_dir() {
                found.push(other);
            }
        }
        Ok(found)
    }

    /// Blocks uid allocation by other drivers until the result is dropped.
    pub(crate) fn try_lock_uid_allocation(&self) -> std::io::Result<UidLock> {
        let Some(among) = &self.among else { return Ok(UidLock::Acquired(None)) };
        let lock = File::open(among)?;
        match rustix::fs::flock(lock.as_fd(), rustix::fs::FlockOperation::NonBlockingLockExclusive) {
            Ok(()) => Ok(UidLock::Acquired(Some(lock))),
            Err(rustix::io::Errno::WOULDBLOCK) => Ok(UidLock::Busy),
            Err(error) => Err(error.into()),
        }
    }
}

/// Disk capacity for guests: the free space at `root` plus the space already used by the disks in these directories.
pub(crate) fn guest_disk_bytes(root: &Path, disks: &[PathBuf]) -> u64 {
    let disks: Vec<_> = disks.iter().filter_map(|dir| std::fs::read_dir(dir).ok()).flatten().flatten().collect();
    let mut bytes = free_bytes(root).unwrap_or(0) + node_storage::disk_bytes(disks.iter().map(|disk| disk.path()));
    for disk in disks {
        let local = crate::layout::local_disk_files(&disk.path()).unwrap_or_default();
        bytes += local.iter().filter_map(|file| file.metadata().ok()).map(|file| file.blocks() * 512).sum::<u64>();
    }
    bytes
}

/// The result of trying to lock uid allocation.
#[derive(Debug)]
pub(crate) enum UidLock {
    /// Acquired, for as long as this file is open.
    Acquired(Option<File>),
    /// Held by another driver.
    Busy,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shares_fit_the_host_and_overrides_apply() {
        let parts = |parts| Share { parts: NonZeroU32::new(parts).unwrap(), ..Share::default() };
        let (whole, third) = (parts(1), parts(3));
        assert_eq!(whole.vcpus() as usize, std::thread::available_parallelism().unwrap().get());
        assert!(third.vcpus() > 0 && third.vcpus() <= whole.vcpus());
        assert!(third.memory_mib() > 0 && third.memory_mib() * 3 <= whole.memory_mib());
        let stated = Share { vcpus: Some(5), memory_mib: Some(6), disk_gib: Some(7), ..parts(3) };
        let dir = tempfile::tempdir().unwrap();
        let layout = Layout::create(dir.path()).unwrap();
        assert_eq!((stated.vcpus(), stated.memory_mib(), stated.disk_gib(&layout)), (5, 6, 7));
    }

    #[test]
    fn other_drivers_are_found_and_locked_out() {
        let dir = tempfile::tempdir().unwrap();
        let one = Layout::create(&dir.path().join("node-1")).unwrap();
        let two = Layout::create(&dir.path().join("node-2")).unwrap();
        std::fs::create_dir(dir.path().join("not-a-driver")).unwrap();
        let among = Some(dir.path().to_path_buf());
        let share = Share { among, ..Share::default() };
        let others = share.others(&one).unwrap();
        assert_eq!(others.iter().map(Layout::root).collect::<Vec<_>>(), [two.root()]);
        let lock = share.try_lock_uid_allocation().unwrap();
        assert!(matches!(lock, UidLock::Acquired(Some(_))));
        assert!(matches!(share.try_lock_uid_allocation().unwrap(), UidLock::Busy));
        drop(lock);
        assert!(matches!(share.try_lock_uid_allocation().unwrap(), UidLock::Acquired(Some(_))));
    }
}
