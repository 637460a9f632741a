//! Resource limits of a guest's process: its own cgroup, outside the agent's.
//!
//! Each controller is used where it is mounted: in the unified hierarchy (v2), or in its own (v1, on hybrid systems). A
//! controller in neither is reported in the node's facts and not used. The child enters its cgroups itself before it
//! execs QEMU, so none of its usage is ever charged elsewhere.

use std::path::{Path, PathBuf};
use std::time::Duration;

use driver::GuestId;
use driver::hardware::limits::CpuQuota;
use world::World;

use crate::accel::{Accel, TCG_CACHE_MIB};
use crate::commands::CpuInfoFast;
use crate::error::{Result, io_error};

const PARENT: &str = "mainstay";
/// The CPU weight of one vCPU, and the kernel's bounds, on the scale of cgroup v1.
const VCPU_SHARES: u64 = 1024;
const SHARES_MIN: u64 = 2;
const SHARES_MAX: u64 = 262_144;
const REMOVE_TIMEOUT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Controller {
    Memory,
    Pids,
    Cpu,
}

impl Controller {
    const ALL: [Controller; 3] = [Controller::Memory, Controller::Pids, Controller::Cpu];

    fn name(self) -> &'static str {
        match self {
            Controller::Memory => "memory",
            Controller::Pids => "pids",
            Controller::Cpu => "cpu",
        }
    }
}

/// The resource limits of a guest's process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    memory_bytes: u64,
    threads: u64,
    cpu_shares: u64,
}

impl Limits {
    /// The guest's memory plus QEMU's overhead: devices, I/O buffers, stacks, translated code.
    pub fn of(vcpus: u32, memory_mib: u64, accel: Accel) -> Limits {
        let vcpus = u64::from(vcpus);
        let code = match accel {
            Accel::Kvm => 0,
            // Doubled, for the metadata of the translated code.
            Accel::Tcg => 2 * TCG_CACHE_MIB,
        };
        let overhead_mib = 256 + 16 * vcpus + memory_mib / 64 + code;
        // 64 threads of the I/O pool, plus QEMU's other threads.
        Limits {
            memory_bytes: (memory_mib + overhead_mib) << 20,
            threads: 128 + vcpus,
            cpu_shares: VCPU_SHARES * vcpus,
        }
    }

    /// The limits of a program other than QEMU, with the CPU weight of one vCPU.
    pub fn of_program(memory_mib: u64, threads: u64) -> Limits {
        Limits { memory_bytes: memory_mib << 20, threads, cpu_shares: VCPU_SHARES }
    }

    /// The same with an allowance for devices.
    #[must_use]
    pub fn plus(mut self, threads: u64, memory_mib: u64) -> Limits {
        self.threads += threads;
        self.memory_bytes += memory_mib << 20;
        self
    }

    /// The same with another CPU weight.
    #[must_use]
    pub fn with_cpu_shares(self, shares: u64) -> Limits {
        Limits { cpu_shares: shares.clamp(SHARES_MIN, SHARES_MAX), ..self }
    }

    /// The most threads.
    pub fn threads(self) -> u64 {
        self.threads
    }

    /// The most memory, in MiB.
    pub fn memory_mib(self) -> u64 {
        self.memory_bytes >> 20
    }
}

/// The hierarchies of this node.
#[derive(Clone, Debug, Default)]
pub struct Cgroups {
    /// The unified hierarchy and the controllers that it has.
    unified: Option<(PathBuf, Vec<Controller>)>,
    /// Controllers with a hierarchy of their own.
    single: Vec<(PathBuf, Controller)>,
    /// The prefix of group names when several agents share the host.
    prefix: String,
}

impl Cgroups {
    /// The writable control groups of this node; none without root. `own` separates an agent's groups from those of others.
    pub fn detect(own: Option<&str>) -> Cgroups {
        let prefix = own.map(|own| format!("{own}.")).unwrap_or_default();
        let mut found = Cgroups { unified: None, single: Vec::new(), prefix };
        if !rustix::process::geteuid().is_root() {
            return found;
        }
        let mount = Path::new("/sys/fs/cgroup");
        for unified in [mount.to_path_buf(), mount.join("unified")] {
            if let Ok(names) = std::fs::read_to_string(unified.join("cgroup.controllers")) {
                let here = |controller: &Controller| names.split_whitespace().any(|name| name == controller.name());
                let controllers = Controller::ALL.into_iter().filter(here).collect();
                found.unified = Some((unified, controllers));
                break;
            }
        }
        for controller in Controller::ALL {
            let own = mount.join(controller.name());
            let in_unified = found.unified.as_ref().is_some_and(|(_, have)| have.contains(&controller));
            if !in_unified && own.join("cgroup.procs").exists() {
                found.single.push((own, controller));
            }
        }
        found
    }

    /// A human-readable list of the limits that apply on this node.
    pub fn describe(&self) -> String {
        let has = |controller: &Controller| {
            self.unified.as_ref().is_some_and(|(_, have)| have.contains(controller))
                || self.single.iter().any(|(_, have)| have == controller)
        };
        let (have, lack): (Vec<_>, Vec<_>) = Controller::ALL.into_iter().partition(has);
        let names = |list: Vec<Controller>| list.into_iter().map(Controller::name).collect::<Vec<_>>().join(", ");
        match (have.is_empty(), lack.is_empty()) {
            (true, _) => "none".into(),
            (false, true) => names(have),
            (false, false) => format!("{}; without {}", names(have), names(lack)),
        }
    }

    /// Whether this node has any hierarchy.
    pub fn is_available(&self) -> bool {
        self.roots().next().is_some()
    }

    /// The ids of the processes in the guest's groups.
    pub fn processes(&self, guest: GuestId) -> std::io::Result<Vec<u32>> {
        let Some(root) = self.roots().next() else { return Ok(Vec::new()) };
        match std::fs::read_to_string(self.group(root, guest).join("cgroup.procs")) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(Vec::new()),
            text => Ok(text?.lines().filter_map(|line| line.parse().ok()).collect()),
        }
    }

    /// Creates the guest's groups with these limits, and returns the files to which its process writes its pid.
    pub fn ensure(&self, guest: GuestId, limits: Limits) -> std::io::Result<Vec<PathBuf>> {
        let mut entries = Vec::new();
        if let Some((root, controllers)) = &self.unified {
            let group = create_group(&self.group(root, guest))?;
            for controller in controllers {
                let enable = format!("+{}", controller.name());
                std::fs::write(root.join("cgroup.subtree_control"), &enable)?;
                std::fs::write(root.join(PARENT).join("cgroup.subtree_control"), &enable)?;
                match controller {
                    Controller::Memory => std::fs::write(group.join("memory.max"), limits.memory_bytes.to_string())?,
                    Controller::Pids => std::fs::write(group.join("pids.max"), limits.threads.to_string())?,
                    Controller::Cpu => {
                        let weight = (100 * limits.cpu_shares / VCPU_SHARES).clamp(1, 10_000);
                        std::fs::write(group.join("cpu.weight"), weight.to_string())?
                    }
                }
            }
            entries.push(group.join("cgroup.procs"));
        }
        for (root, controller) in &self.single {
            let group = create_group(&self.group(root, guest))?;
            match controller {
                Controller::Memory => {
                    std::fs::write(group.join("memory.limit_in_bytes"), limits.memory_bytes.to_string())?
                }
                Controller::Pids => std::fs::write(group.join("pids.max"), limits.threads.to_string())?,
                Controller::Cpu => {
                    std::fs::write(group.join("cpu.shares"), limits.cpu_shares.min(SHARES_MAX).to_string())?
                }
            }
            entries.push(group.join("cgroup.procs"));
        }
        Ok(entries)
    }

    /// Raises the limits of a running guest before it gets another device. A limit is never lowered: a force-detached
    /// device may still use its share.
    pub fn raise(&self, guest: GuestId, limits: Limits) -> std::io::Result<()> {
        let Limits { memory_bytes, threads, .. } = limits;
        let files = [("memory.max", memory_bytes), ("memory.limit_in_bytes", memory_bytes), ("pids.max", threads)];
        for root in self.roots() {
            for (name, wanted) in files {
                let file = self.group(root, guest).join(name);
                // Each hierarchy has only some of the files, and `max` is no limit.
                let current = std::fs::read_to_string(&file).ok().and_then(|text| text.trim().parse::<u64>().ok());
                if current.is_some_and(|current| current < wanted) {
                    std::fs::write(file, wanted.to_string())?;
                }
            }
        }
        Ok(())
    }

    /// Moves the thread of a vCPU into a child of the guest's group that has this quota. QEMU's other threads have none,
    /// so a busy guest does not delay its monitor or its migration.
    pub fn limit_vcpu(&self, guest: GuestId, vcpu: &CpuInfoFast, quota: CpuQuota) -> std::io::Result<()> {
        let CpuQuota { quota_us, period_us } = quota;
        let name = format!("vcpu{}", vcpu.cpu_index);
        if let Some((root, _)) = self.unified.as_ref().filter(|(_, have)| have.contains(&Controller::Cpu)) {
            let parent = self.group(root, guest);
            let group = create_group(&parent.join(name))?;
            std::fs::write(group.join("cgroup.type"), "threaded")?;
            std::fs::write(parent.join("cgroup.subtree_control"), "+cpu")?;
            std::fs::write(group.join("cpu.max"), format!("{quota_us} {period_us}"))?;
            return std::fs::write(group.join("cgroup.threads"), vcpu.thread_id.to_string());
        }
        let Some((root, _)) = self.single.iter().find(|(_, controller)| *controller == Controller::Cpu) else {
            return Err(std::io::Error::other("the agent is not root, or the node has no cgroup controller for CPUs"));
        };
        let group = create_group(&self.group(root, guest).join(name))?;
        std::fs::write(group.join("cpu.cfs_period_us"), period_us.to_string())?;
        std::fs::write(group.join("cpu.cfs_quota_us"), quota_us.to_string())?;
        std::fs::write(group.join("tasks"), vcpu.thread_id.to_string())
    }

    /// Removes the guest's groups, as soon as the kernel has taken its last process out of them.
    pub async fn remove(&self, world: &World, guest: GuestId) -> Result<()> {
        let deadline = world.now() + REMOVE_TIMEOUT;
        while let Err(error) = self.try_remove(guest) {
            if world.now() >= deadline {
                return Err(io_error("cannot remove the guest's control groups", &error));
            }
            world.sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    fn try_remove(&self, guest: GuestId) -> std::io::Result<()> {
        for root in self.roots() {
            match remove_group(&self.group(root, guest)) {
                Ok(()) => {}
                Err(error) if error.kind() == std::io::ErrorKind::NotFound => continue,
                Err(error) => return Err(error),
            }
            // The last guest removes the parent; with other guests in it this fails, as intended.
            let _others_are_left = std::fs::remove_dir(root.join(PARENT));
        }
        Ok(())
    }

    /// Whether the OOM killer has killed a process in the guest's groups.
    pub fn out_of_memory(&self, guest: GuestId) -> bool {
        let counted = |root: &PathBuf| {
            ["memory.events", "memory.oom_control"].iter().any(|file| {
                let text = std::fs::read_to_string(self.group(root, guest).join(file)).unwrap_or_default();
                text.lines().filter_map(|line| line.strip_prefix("oom_kill ")).any(|count| count.trim() != "0")
            })
        };
        self.roots().any(counted)
    }

    fn group(&self, root: &Path, guest: GuestId) -> PathBuf {
        root.join(PARENT).join(format!("{}{guest}", self.prefix))
    }

    fn roots(&self) -> impl Iterator<Item = &PathBuf> {
        self.unified.iter().map(|(root, _)| root).chain(self.single.iter().map(|(root, _)| root))
    }
}

fn create_group(group: &Path) -> std::io::Result<PathBuf> {
    // Removal of the last other guest may delete the parent between the two `mkdir` calls.
    let mut result = std::fs::create_dir_all(group);
    for _ in 0..3 {
        if result.as_ref().is_err_and(|error| error.kind() == std::io::ErrorKind::NotFound) {
            result = std::fs::create_dir_all(group);
        }
    }
    result.map(|()| group.to_path_buf())
}

/// Removes a group with those of its vCPUs.
fn remove_group(group: &Path) -> std::io::Result<()> {
    for entry in std::fs::read_dir(group)? {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            std::fs::remove_dir(entry.path())?;
        }
    }
    std::fs::remove_dir(group)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memory_limit_includes_qemu_overhead() {
        let small = Limits::of(1, 128, Accel::Tcg);
        assert_eq!(small.memory_bytes >> 20, 128 + 256 + 16 + 2 + 256);
        assert!(Limits::of(1, 128, Accel::Kvm).memory_bytes < small.memory_bytes);
    }

    #[test]
    fn limits_are_raised_but_never_lowered() {
        let (root, guest) = (tempfile::tempdir().unwrap(), "6d1f3c58-5a1c-4c9b-8f0e-0a5d1c2b3e4f".parse().unwrap());
        let cgroups = Cgroups { single: vec![(root.path().into(), Controller::Pids)], ..Cgroups::default() };
        let base = Limits::of(2, 128, Accel::Kvm);
        cgroups.ensure(guest, base).unwrap();
        cgroups.raise(guest, base.plus(20, 1)).unwrap();
        cgroups.raise(guest, base).unwrap();
        let group = cgroups.group(root.path(), guest);
        assert_eq!(std::fs::read_to_string(group.join("pids.max")).unwrap(), "150");
        assert!(!group.join("memory.max").exists());
    }

    #[test]
    fn agents_on_one_host_use_distinct_group_names() {
        let guest: GuestId = "6d1f3c58-5a1c-4c9b-8f0e-0a5d1c2b3e4f".parse().unwrap();
        let named = |own| Cgroups::detect(own).group(Path::new("/x"), guest);
        assert_eq!(named(None), Path::new("/x/mainstay").join(guest.to_string()));
        assert_eq!(named(Some("n-2")), Path::new("/x/mainstay").join(format!("n-2.{guest}")));
    }

    #[test]
    fn cpu_limits_reach_either_hierarchy() {
        let root = tempfile::tempdir().unwrap();
        let guest = "6d1f3c58-5a1c-4c9b-8f0e-0a5d1c2b3e4f".parse().unwrap();
        let v1 = Cgroups { single: vec![(root.path().into(), Controller::Cpu)], ..Cgroups::default() };
        let v2 = Cgroups { unified: Some((root.path().into(), vec![Controller::Cpu])), ..Cgroups::default() };
        let vcpu = CpuInfoFast { cpu_index: 1, qom_path: String::new(), thread_id: 77 };
        let quota = CpuQuota { quota_us: 2000, period_us: 5000 };
        for cgroups in [&v1, &v2] {
            cgroups.ensure(guest, Limits::of(2, 128, Accel::Kvm).with_cpu_shares(512)).unwrap();
            cgroups.limit_vcpu(guest, &vcpu, quota).unwrap();
        }
        let read = |name: &str| std::fs::read_to_string(v1.group(root.path(), guest).join(name)).unwrap();
        assert_eq!(["cpu.shares", "vcpu1/cpu.cfs_quota_us", "vcpu1/tasks"].map(read), ["512", "2000", "77"]);
        assert_eq!(["cpu.weight", "vcpu1/cpu.max", "vcpu1/cgroup.threads"].map(read), ["50", "2000 5000", "77"]);
        assert!(Cgroups::default().limit_vcpu(guest, &vcpu, quota).is_err());
    }
}
