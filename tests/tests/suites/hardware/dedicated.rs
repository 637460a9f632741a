//! Pinned vCPUs, huge pages and NUMA nodes.

use cell_tests::Guests;
use serde_json::json;

use super::site::{self, shell};

const PAGES: &str = "/sys/devices/system/node/node[01]/hugepages/hugepages-2048kB";

#[test]
fn dedicated_guest_gets_cpus_and_pages_of_both_cells() {
    shell(&format!("for cell in {PAGES}; do echo 100 > $cell/nr_hugepages; done"));
    let mut cell = site::cell(1);
    cell.set_variable("MAINSTAY_DEDICATED_CPUS", "1,3".as_ref());
    let mut guests = Guests::start(cell);
    let specs = json!({ "hw:cpu_policy": "dedicated", "hw:mem_page_size": "large", "hw:numa_nodes": "2" });
    let more = json!({ "flavorRef": site::flavor(&guests, "pinned", 2, &specs) });
    let (id, address) = site::boot(&mut guests, "pinned", &more);

    assert_eq!(shell(&format!("cat {PAGES}/free_hugepages")), "36\n36", "128 MiB from each cell");
    assert_eq!(guests.ssh_output(&address, "cat /sys/devices/system/node/node*/cpulist"), "0\n1");
    let files = format!("/proc/{}/task/*/status", guests.machine.process(&id));
    let threads = shell(&format!("sed -n 's/^\\(Name\\|Cpus_allowed_list\\):\\s*//p' {files} | paste - -"));
    // KVM's own worker inherits the CPU of the vCPU that runs first.
    let of_qemu = threads.lines().filter(|line| !line.starts_with("kvm-nx-lpage"));
    let cpus = of_qemu.filter_map(|line| line.rsplit('\t').next());
    let mut pinned: Vec<&str> = cpus.filter(|cpus| *cpus != "0,2").collect();
    pinned.sort_unstable();
    assert_eq!(pinned, ["1", "3"], "the CPUs of its threads:\n{threads}");
    assert_eq!(site::try_boot(&mut guests, "second", &more)["status"], "ERROR", "no dedicated CPU is left");

    guests.end_empty();
    assert_eq!(shell(&format!("cat {PAGES}/free_hugepages")), "100\n100");
    shell(&format!("for cell in {PAGES}; do echo 0 > $cell/nr_hugepages; done"));
}
