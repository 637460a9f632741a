//! Inventories, CPU choice and command lines on a host of two cells, each with two cores of two threads.

use std::num::NonZeroU32;
use std::path::Path;
use std::time::Duration;

use driver::numa::{CpuSet, NumaNode, PAGES_2M_MB, PCPU};
use driver::{GuestId, GuestSpec, PartClaim, Run};
use qemu::Running;
use qemu::commands::{Command, QueryCpusFast, RunState, Stop};
use rustix::process::Pid;
use rustix::thread::{sched_getaffinity, sched_setaffinity};

use super::{Affinity, Pinning, RECORD, mask, threads};
use crate::dedicated::{backing, cells};
use crate::guest::argv::argv;
use crate::share::Share;
use crate::tests_support::{self, halting_guest, in_agent, rerun_in_namespaces};

fn cpus(text: &str) -> CpuSet {
    text.parse().unwrap()
}

/// Cell 0 has the cores 0,4 and 1,5, and 1 GiB in huge pages. Cell 1 has 2,6 and 3,7.
fn system() -> tempfile::TempDir {
    let dir = tempfile::tempdir().unwrap();
    let write = |path: String, text: &str| {
        let path = dir.path().join(path);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, format!("{text}\n")).unwrap();
    };
    write("node/online".into(), "0-1");
    for (cell, list, pages) in [(0, "0-1,4-5", "512"), (1, "2-3,6-7", "0")] {
        write(format!("node/node{cell}/cpulist"), list);
        write(format!("node/node{cell}/meminfo"), "Node 0 MemTotal:  2097152 kB\nNode 0 MemFree: 1 kB");
        write(format!("node/node{cell}/hugepages/hugepages-2048kB/nr_hugepages"), pages);
    }
    for cpu in 0..8 {
        write(format!("cpu/cpu{cpu}/topology/thread_siblings_list"), &format!("{},{}", cpu % 4, cpu % 4 + 4));
    }
    dir
}

/// A guest with a node of 64 MiB for each of: cell, vCPUs, claimed PCPU.
fn guest(nodes: &[(u32, &str, u64)]) -> GuestSpec {
    let mut spec = GuestSpec { vcpus: 0, memory_mib: 0, ..tests_support::spec() };
    for (index, (cell, vcpus, dedicated)) in nodes.iter().enumerate() {
        spec.assignment.numa_nodes.push(NumaNode { vcpus: cpus(vcpus), memory_mib: 64 });
        let resources = (*dedicated > 0).then(|| (PCPU.to_owned(), *dedicated)).into_iter().collect();
        spec.assignment.parts.push(PartClaim {
            part: format!("numa{cell}"),
            group: format!("numa:{index}"),
            resources,
        });
        spec.vcpus += u32::try_from(cpus(vcpus).len()).unwrap();
        spec.memory_mib += 64;
    }
    spec
}

#[test]
fn cells_report_their_share_of_cpus_and_pages() {
    let cells = cells::read(system().path());
    let amounts = |agents| {
        let share =
            Share { parts: NonZeroU32::new(agents).unwrap(), dedicated_cpus: cpus("1-3,5-7"), ..Share::default() };
        let parts = cells::parts(&cells, &share, 1500).into_iter();
        parts.map(|part| (part.resources.into_values().collect::<Vec<_>>(), part.traits.len())).collect::<Vec<_>>()
    };
    assert_eq!(amounts(1), [(vec![1024, 500, 2], 3), (vec![1000, 4], 2)]);
    assert_eq!(amounts(3), [(vec![340, 500], 3), (vec![1000, 1], 2)]);
    assert!(cells::check(&cpus("7-9"), &cpus("0-7")).unwrap_err().contains("names 8-9"));
    assert!(cells::check(&cpus("0-7"), &cpus("0-7")).unwrap_err().contains("every CPU"));
}

#[test]
fn whole_cores_are_chosen_first() {
    let cells = cells::read(system().path());
    let choose = |vcpus, count, free| {
        let spec = guest(&[(1, vcpus, count)]);
        Pinning::choose(&backing::of(&spec).unwrap(), &cells, &cpus(free)).map(|pinning| pinning.nodes.concat())
    };
    assert_eq!(choose("0-1", 2, "0-1,3-7"), Ok(vec![3, 7]));
    assert_eq!(choose("0", 1, "2,6,7"), Ok(vec![7]), "a whole core is not split while a single thread is free");
    assert_eq!(choose("0-2", 3, "0-7"), Ok(vec![2, 6, 3]));
    assert!(choose("0-2", 3, "0-2,6").unwrap_err().to_string().contains("has 2 free"));
}

#[test]
fn threads_stay_on_their_cells() {
    let (cells, shared) = (cells::read(system().path()), cpus("0,2"));
    let affinity = |spec: GuestSpec, nodes| {
        let found = Affinity::of(&backing::of(&spec).unwrap(), &Pinning { nodes }, &cells, &shared).unwrap();
        found.vcpus.values().chain([&found.emulator]).map(CpuSet::to_string).collect::<Vec<_>>()
    };
    assert_eq!(affinity(guest(&[(1, "0-1", 2)]), vec![vec![3, 7]]), ["3", "7", "2"]);
    assert_eq!(affinity(guest(&[(1, "1", 2), (0, "0", 1)]), vec![vec![3, 7], vec![5]]), ["5", "3", "7"]);
    assert_eq!(affinity(guest(&[(0, "0", 0), (1, "1", 0)]), vec![]), ["0", "2", "0,2"]);
    assert!(backing::of(&GuestSpec { vcpus: 3, ..guest(&[(0, "0-1", 2)]) }).is_err());
}

#[test]
fn nodes_get_memory_backends_and_start_paused() {
    let mut spec = guest(&[(1, "0,2-3", 3), (0, "1", 1)]);
    spec.assignment.parts[0].resources.insert(PAGES_2M_MB.into(), 64);
    let line = argv(&tests_support::plan(&spec), &mut tests_support::hardware_record()).join(" ");
    for expected in [
        "-object memory-backend-memfd,id=numa0,size=64M,host-nodes=1,policy=bind,hugetlb=on,hugetlbsize=2M,prealloc=on ",
        "-numa node,nodeid=0,memdev=numa0,cpus=0,cpus=2-3 ",
        "-object memory-backend-ram,id=numa1,size=64M,host-nodes=0,policy=preferred ",
        " -S ",
    ] {
        assert!(line.contains(expected), "{expected} is not in {line}");
    }
}

#[tokio::test]
async fn agents_of_one_host_never_share_a_cpu() {
    let (system, dir) = (system(), tempfile::tempdir().unwrap());
    let world = world::os::OsHost::world(tokio::runtime::Handle::current(), dir.path());
    let agent = |name: &str| {
        let mut guests = tests_support::guests(&world, &dir.path().join(name));
        guests.share = Share { among: Some(dir.path().to_path_buf()), dedicated_cpus: cpus("1-7"), ..Share::default() };
        guests
    };
    let spec = || GuestSpec { id: GuestId::random(&world), ..guest(&[(1, "0-1", 2)]) };
    let reserve = async |name: &str, spec: &GuestSpec| {
        let guests = agent(name);
        std::fs::create_dir_all(guests.layout.guest(spec.id).path()).unwrap();
        guests.reserve_cpus(spec, system.path()).await.map(|()| recorded(&guests.layout.guest(spec.id).join(RECORD)))
    };
    let (first, second, third) = (spec(), spec(), spec());
    assert_eq!(reserve("one", &first).await, Ok(vec![2, 6]));
    assert_eq!(reserve("two", &second).await, Ok(vec![3, 7]));
    assert!(reserve("one", &third).await.is_err());
    agent("one").layout.guest(first.id).remove().unwrap();
    assert_eq!(reserve("two", &second).await, Ok(vec![3, 7]), "a restart retains the choice");
    assert_eq!(reserve("one", &third).await, Ok(vec![2, 6]));
}

fn recorded(file: &Path) -> Vec<u32> {
    qemu::files::read::<Pinning>(file).unwrap().unwrap().nodes.concat()
}

/// Returns a paused QEMU to the state in which it started.
#[derive(serde::Serialize)]
struct SystemReset {}

impl Command for SystemReset {
    const NAME: &'static str = "system_reset";
    type Reply = serde_json::Value;
}

async fn vcpu_thread(running: &Running) -> Option<Pid> {
    let id = running.execute(QueryCpusFast).await.unwrap()[0].thread_id;
    Some(threads(running.pid()).unwrap()[&id])
}

/// Waits until the guest's state is another, and returns that.
async fn state_after(running: &Running, state: RunState) -> RunState {
    loop {
        match running.state().await.unwrap() {
            same if same == state => running.world.sleep(Duration::from_millis(20)).await,
            other => return other,
        }
    }
}

#[test]
fn adopted_guest_is_pinned_before_it_runs() {
    let name = "guest::pinning::tests::adopted_guest_is_pinned_before_it_runs";
    if rerun_in_namespaces(name, "--mount", "mount -t tmpfs none /mnt") {
        return;
    }
    let (home, (halting, disk)) = (Path::new("/mnt"), halting_guest());
    let spec = GuestSpec { image: halting.image, nics: Vec::new(), ..guest(&[(0, "0", 0)]) };
    let mut pinned = None;
    in_agent(home, async |guests| {
        guests.prepare(&spec, &disk).await.unwrap();
        guests.run(&spec, Run(1)).await.unwrap();
        let running = guests.tracked(spec.id).unwrap();
        let thread = vcpu_thread(&running).await;
        let before = *pinned.insert(sched_getaffinity(thread).unwrap());
        assert!(before.count() > 1, "the test needs two CPUs");
        // As if this agent had crashed right after it started the process.
        let first = (0..).find(|cpu| before.is_set(*cpu as usize));
        sched_setaffinity(thread, &mask(&first.into_iter().collect())).unwrap();
        running.execute(Stop).await.unwrap();
        running.execute(SystemReset {}).await.unwrap();
        state_after(&running, RunState::Paused).await;
    });
    in_agent(home, async |guests| {
        let running = guests.find_running(spec.id).await.unwrap().unwrap();
        assert_eq!(state_after(&running, RunState::Prelaunch).await, RunState::Other, "it runs");
        assert_eq!(sched_getaffinity(vcpu_thread(&running).await).ok(), pinned);
    });
}
