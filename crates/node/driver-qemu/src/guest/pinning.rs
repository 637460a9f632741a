//! Chooses a guest's dedicated CPUs, and keeps every guest's threads on their CPUs.
//!
//! A guest's CPUs are in its `pinning.json`, which is written before its process starts and lasts as long as its claim:
//! until the guest is reconfigured or removed. The agents of a host choose under one lock, after reading all these files.
//!
//! QEMU's sandbox denies `sched_setaffinity`, so affinities are set from outside and cannot be escaped. The process
//! inherits that of its emulator threads, and starts paused until its vCPU threads have theirs. Those are in its
//! `affinity.json`, for the agent that adopts a process that is still paused.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::Path;

use driver::numa::CpuSet;
use driver::{GuestId, GuestSpec};
use qemu::commands::QueryCpusFast;
use qemu::{Context, Result, Running, failed, files, io_error, qmp_error, refused};
use rustix::process::Pid;
use rustix::thread::{CpuSet as Mask, sched_getaffinity, sched_setaffinity};
use serde::{Deserialize, Serialize};

use crate::dedicated::backing::{self, Backing};
use crate::dedicated::cells::{self, Cell, SYSTEM};
use crate::guest::guests::Guests;
use crate::layout::GuestDir;

/// The name of a guest's [`Pinning`].
pub(crate) const RECORD: &str = "pinning.json";
/// The name of a guest's [`VcpuAffinity`].
const AFFINITY_RECORD: &str = "affinity.json";

/// The host CPUs of each vCPU, in the latest start of a guest with NUMA nodes.
type VcpuAffinity = BTreeMap<u32, Vec<u32>>;

/// A guest's dedicated CPUs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Pinning {
    /// The host CPUs of each NUMA node: one for each vCPU in order, then the one for emulator threads, if any.
    nodes: Vec<Vec<u32>>,
}

impl Pinning {
    /// Chooses among the `free` CPUs.
    fn choose(backing: &[Backing<'_>], cells: &[Cell], free: &CpuSet) -> Result<Pinning> {
        let (mut free, mut nodes) = (free.clone(), Vec::new());
        for node in backing {
            let cell = cell(cells, node.cell)?;
            let chosen = choose_in(cell, &free, node.dedicated);
            if chosen.len() < node.dedicated {
                return Err(refused!(
                    "NUMA cell {} has {} free dedicated CPUs, and the guest needs {}: check --dedicated-cpus, or migrate the \
                     server",
                    cell.number,
                    chosen.len(),
                    node.dedicated
                ));
            }
            free = free.difference(&chosen.iter().copied().collect());
            nodes.push(chosen);
        }
        Ok(Pinning { nodes })
    }

    /// Whether it is a choice that `backing` allows.
    fn satisfies(&self, backing: &[Backing<'_>], cells: &[Cell], dedicated: &CpuSet) -> bool {
        let fits = |(cpus, node): (&Vec<u32>, &Backing<'_>)| {
            let allowed = cell(cells, node.cell).map(|cell| cell.cpus().intersection(dedicated)).unwrap_or_default();
            cpus.len() == node.dedicated && cpus.iter().all(|cpu| allowed.contains(*cpu))
        };
        self.nodes.len() == backing.len() && self.nodes.iter().zip(backing).all(fits)
    }
}

fn cell(cells: &[Cell], number: u32) -> Result<&Cell> {
    let found = cells.iter().find(|cell| cell.number == number);
    found.ok_or_else(|| refused!("this host has no NUMA cell {number}: migrate the server"))
}

/// Up to `count` free CPUs of a cell: whole cores, then single threads of cores that are partly taken, then others.
fn choose_in(cell: &Cell, free: &CpuSet, count: usize) -> Vec<u32> {
    let (mut chosen, mut partial, mut whole) = (Vec::new(), Vec::new(), Vec::new());
    for core in &cell.cores {
        let threads = core.intersection(free);
        match threads.len() == core.len() {
            true if chosen.len() + core.len() <= count => chosen.extend(threads.iter()),
            true => whole.extend(threads.iter()),
            false => partial.extend(threads.iter()),
        }
    }
    chosen.into_iter().chain(partial).chain(whole).take(count).collect()
}

/// The CPUs on which a guest's threads may run.
#[derive(Debug, PartialEq, Eq)]
struct Affinity {
    /// Those of each vCPU; empty for a guest without NUMA nodes.
    vcpus: BTreeMap<u32, CpuSet>,
    /// Those of all other threads.
    emulator: CpuSet,
}

impl Affinity {
    fn of(backing: &[Backing<'_>], pinning: &Pinning, cells: &[Cell], shared: &CpuSet) -> Result<Affinity> {
        let (mut vcpus, mut near, mut isolated) = (BTreeMap::new(), CpuSet::default(), CpuSet::default());
        for (index, node) in backing.iter().enumerate() {
            let local = cell(cells, node.cell)?.cpus().intersection(shared);
            let mut own = pinning.nodes.get(index).into_iter().flatten().copied();
            for vcpu in node.node.vcpus.iter() {
                let cpus = if node.dedicated > 0 { own.next().into_iter().collect() } else { local.clone() };
                if cpus.is_empty() {
                    return Err(refused!("NUMA cell {} has no CPU for vCPU {vcpu}: migrate the server", node.cell));
                }
                vcpus.insert(vcpu, cpus);
            }
            isolated.extend(own);
            near.extend(local.iter());
        }
        let emulator = [isolated, near].into_iter().find(|cpus| !cpus.is_empty()).unwrap_or_else(|| shared.clone());
        Ok(Affinity { vcpus, emulator })
    }
}

impl Guests {
    /// Records the dedicated CPUs of a guest that is about to start, unless its record is still valid.
    pub(crate) async fn reserve_cpus(&self, spec: &GuestSpec, system: &Path) -> Result<()> {
        let backing = backing::of(spec)?;
        if backing.iter().all(|node| node.dedicated == 0) {
            return Ok(());
        }
        let (cells, dedicated) = (cells::read(system), &self.share.dedicated_cpus);
        let record = self.layout.guest(spec.id).join(RECORD);
        if files::read::<Pinning>(&record)?.is_some_and(|pinning| pinning.satisfies(&backing, &cells, dedicated)) {
            return Ok(());
        }
        let (_tasks, _agents) = (self.users.lock().await, self.lock_uid_allocation().await?);
        let others = self.share.others(&self.layout).context("cannot list the other agents of this host")?;
        let mut taken = CpuSet::default();
        for layout in others.iter().chain([&self.layout]) {
            for guest in layout.all_guests().context("cannot list the guests")? {
                let other = layout.guest(guest).join(RECORD);
                if other != record {
                    taken.extend(files::read::<Pinning>(&other)?.into_iter().flat_map(|it| it.nodes).flatten());
                }
            }
        }
        let pinning = Pinning::choose(&backing, &cells, &dedicated.difference(&taken))?;
        files::write(&record, &pinning).context("cannot record the guest's dedicated CPUs")
    }

    /// `None` if the guest may run on any CPU.
    fn affinity(&self, spec: &GuestSpec) -> Result<Option<Affinity>> {
        let backing = backing::of(spec)?;
        if backing.is_empty() {
            let confined = || Affinity { vcpus: BTreeMap::new(), emulator: self.share.shared_cpus() };
            return Ok((!self.share.dedicated_cpus.is_empty()).then(confined));
        }
        let pinning = files::read(&self.layout.guest(spec.id).join(RECORD))?.unwrap_or_default();
        Affinity::of(&backing, &pinning, &cells::read(Path::new(SYSTEM)), &self.share.shared_cpus()).map(Some)
    }

    /// The command that runs `program` on the CPUs of the guest's emulator threads.
    pub(crate) fn on_emulator_cpus<'a>(
        &self,
        spec: &GuestSpec,
        program: &'a Path,
        argv: Vec<String>,
    ) -> Result<(&'a Path, Vec<String>)> {
        let Some(Affinity { emulator, .. }) = self.affinity(spec)? else { return Ok((program, argv)) };
        let prefix = vec!["--cpu-list".to_owned(), emulator.to_string(), program.to_string_lossy().into_owned()];
        Ok((Path::new("taskset"), [prefix, argv].concat()))
    }

    /// Records the CPUs of each vCPU of a guest that is about to start.
    pub(crate) fn record_affinity(&self, spec: &GuestSpec) -> Result<()> {
        let record = self.layout.guest(spec.id).join(AFFINITY_RECORD);
        let vcpus = self.affinity(spec)?.into_iter().flat_map(|affinity| affinity.vcpus);
        let vcpus: VcpuAffinity = vcpus.map(|(vcpu, cpus)| (vcpu, cpus.iter().collect())).collect();
        if vcpus.is_empty() {
            return files::remove_synced(&record);
        }
        files::write(&record, &vcpus).context("cannot record the CPUs of the guest's vCPUs")
    }

    /// Pins the vCPU threads of a guest with NUMA nodes. Idempotent.
    pub(crate) async fn pin_vcpus(&self, guest: GuestId, running: &Running) -> Result<()> {
        let record = self.layout.guest(guest).join(AFFINITY_RECORD);
        let Some(vcpus) = files::read::<VcpuAffinity>(&record)? else { return Ok(()) };
        let reported =
            running.execute(QueryCpusFast).await.map_err(|error| qmp_error("cannot list the vCPUs", error))?;
        let threads = threads(running.pid()).context("cannot list the guest's threads")?;
        for (vcpu, cpus) in vcpus {
            let cpus: CpuSet = cpus.into_iter().collect();
            // QEMU is not trusted to name only its own threads.
            let thread = reported.iter().find(|it| it.cpu_index == vcpu).map(|it| it.thread_id);
            let thread =
                thread.and_then(|id| threads.get(&id)).ok_or_else(|| failed!("QEMU has no thread for vCPU {vcpu}"))?;
            sched_setaffinity(Some(*thread), &mask(&cpus))
                .map_err(|error| io_error(&format!("cannot pin vCPU {vcpu} to the CPUs {cpus}"), &error.into()))?;
        }
        Ok(())
    }

    /// Removes the dedicated CPUs from the threads of an adopted guest that has none: it may predate `--dedicated-cpus`.
    pub(crate) fn vacate_dedicated_cpus(&self, dir: &GuestDir, running: &Running) {
        if self.share.dedicated_cpus.is_empty() || dir.join(RECORD).exists() {
            return;
        }
        let shared = self.share.shared_cpus();
        let vacate = |thread: Pid| {
            let before = sched_getaffinity(Some(thread))?;
            let left: CpuSet = shared.iter().filter(|cpu| bit(*cpu).is_some_and(|bit| before.is_set(bit))).collect();
            sched_setaffinity(Some(thread), &mask(if left.is_empty() { &shared } else { &left }))
        };
        for thread in threads(running.pid()).unwrap_or_default().into_values() {
            match vacate(thread) {
                Ok(()) | Err(rustix::io::Errno::SRCH) => {}
                Err(error) => {
                    tracing::warn!(%error, guest = %dir.path().display(), "a shared guest remains on dedicated CPUs")
                }
            }
        }
    }
}

/// The threads of a process, by id.
fn threads(pid: u32) -> std::io::Result<BTreeMap<u32, Pid>> {
    let thread = |entry: std::io::Result<std::fs::DirEntry>| {
        let id = entry?.file_name().to_string_lossy().parse::<u32>().map_err(|_| ErrorKind::InvalidData)?;
        Ok((id, i32::try_from(id).ok().and_then(Pid::from_raw).ok_or(ErrorKind::InvalidData)?))
    };
    std::fs::read_dir(format!("/proc/{pid}/task"))?.map(thread).collect()
}

/// The position of a CPU in an affinity mask, which has 1,024.
fn bit(cpu: u32) -> Option<usize> {
    Some(cpu as usize).filter(|bit| *bit < Mask::MAX_CPU)
}

fn mask(cpus: &CpuSet) -> Mask {
    let mut mask = Mask::new();
    cpus.iter().filter_map(bit).for_each(|bit| mask.set(bit));
    mask
}
