//! Runs a test program on an emulated host that has the hardware of a real one.
//!
//! The host runs Debian 13, and has KVM (through emulated AMD-V), vhost, an IOMMU, two NUMA nodes, an SR-IOV card and a
//! device without a reset. The card is connected to a second NIC of the same host, and to nothing else. The program,
//! the binary and the guest images are on the host's second disk.

use std::fs;
use std::path::Path;

use crate::debian_vm::{self, DebianVm, Recipe};
use crate::{packages, paths, qemu, run};

const RECIPE: Recipe = Recipe {
    name: "on-hardware",
    release: "trixie",
    installed: "linux-image-amd64,iproute2,nftables,conntrack,wireguard-tools,procps,openssh-client,pciutils,\
                qemu-system-x86,qemu-utils,ovmf,swtpm,busybox-static,nfs-kernel-server",
    disk_size: "20G",
    script: "export PATH=/usr/sbin:/usr/bin HOME=/root
export MAINSTAY_BIN=/payload/mainstay MAINSTAY_TINY=/payload/tiny.qcow2
mkdir -p /run/netns /dev/pts /dev/shm /payload
mount -t devpts none /dev/pts
mount -t tmpfs none /dev/shm
mount -t cgroup2 none /sys/fs/cgroup
mount -o ro /dev/vdb /payload
modprobe -a kvm_amd vhost_net tun igb e1000
# As udev does on an installed host.
chgrp kvm /dev/kvm /dev/vhost-net
chmod 660 /dev/kvm /dev/vhost-net
chmod 666 /dev/net/tun
ip link set lo up
# QEMU's `cpu_clear_ignne` rewrites CPU 0's AMD-V flags from any CPU's thread, without a lock. A guest on CPU 0 can
# lose its nested paging that way, and overwrite the host's memory.
taskset --cpu-list 1-3 /payload/program \"$@\"
",
};

/// The same host with Debian 12, for tests that need its QEMU.
const DEBIAN_12: Recipe = Recipe { name: "on-hardware-12", release: "bookworm", ..RECIPE };

/// Reading the emulated HPET is slow, and the emulated TSCs are in step.
const KERNEL_OPTIONS: &str = "intel_iommu=on iommu=pt mitigations=off tsc=reliable clocksource=tsc";

const HARDWARE: &[(&str, &str)] = &[
    ("-machine", "q35,kernel-irqchip=split"),
    ("-accel", "tcg,thread=multi,tb-size=512"),
    ("-cpu", "max,la57=off"),
    ("-smp", "4,sockets=2,cores=2"),
    ("-m", "8G"),
    ("-object", "memory-backend-ram,id=m0,size=4G"),
    ("-object", "memory-backend-ram,id=m1,size=4G"),
    ("-numa", "node,memdev=m0,cpus=0-1"),
    ("-numa", "node,memdev=m1,cpus=2-3"),
    // `eim` enables x2APIC. While the memory map changes, TCG may deliver a write to a memory-mapped APIC elsewhere.
    ("-device", "intel-iommu,intremap=on,eim=on,caching-mode=on"),
    ("-device", "pcie-root-port,id=port1,chassis=1,addr=0x10"),
    ("-netdev", "hubport,id=card,hubid=0"),
    ("-device", "igb,bus=port1,netdev=card,romfile="),
    ("-netdev", "hubport,id=peer,hubid=0"),
    ("-device", "e1000,netdev=peer,romfile=,addr=0x11"),
    ("-device", "edu,addr=0x12"),
];

/// Writes the guest images: `tiny`, `generic` with a driver for the card, and `signed` and `unsigned` for Secure Boot.
fn add_images(content: &Path) -> anyhow::Result<()> {
    let tiny = paths::guest_image();
    let generic = tiny.with_file_name("generic.qcow2");
    guest_image::build_generic(&generic, &mut |line| println!("{line}"))?;
    fs::copy(&tiny, content.join("tiny.qcow2"))?;
    fs::copy(generic, content.join("generic.qcow2"))?;
    packages::unpack_boot_loaders()?;
    let script = include_str!("../../tests/src/secure_boot.sh");
    run::check(run::command("sh").args(["-c", script, "secure_boot.sh"]).arg(tiny).arg(content))
}

/// Builds both hosts, which needs the network.
pub(crate) fn prepare() -> anyhow::Result<()> {
    packages::for_debian()?;
    [RECIPE, DEBIAN_12].iter().try_for_each(|recipe| DebianVm::ensure_built(recipe).map(drop))
}

/// Runs the program on the host, and fails if it fails.
pub(crate) fn run(program: &Path, args: &[String], is_debian_12: bool) -> anyhow::Result<()> {
    let recipe = if is_debian_12 { &DEBIAN_12 } else { &RECIPE };
    let vm = DebianVm::ensure_built(recipe)?;
    let dir = paths::target().join("guest").join(recipe.name);
    let (content, payload) = (dir.join("payload"), dir.join("payload.disk"));
    if content.exists() {
        fs::remove_dir_all(&content)?;
    }
    fs::create_dir_all(&content)?;
    for (from, name) in [(program, "program"), (&*crate::build::mainstay()?, "mainstay")] {
        run::check(run::command("strip").arg("-o").arg(content.join(name)).arg(from))?;
    }
    add_images(&content)?;
    debian_vm::make_disk(&content, &payload, "2G")?;
    // QEMU emulates the card since version 8.0.
    let mut qemu = run::command(qemu::later()?.join("qemu-system-x86_64"));
    qemu.arg("-nodefaults").args(HARDWARE.iter().flat_map(|(option, value)| [option, value]));
    vm.run(qemu, KERNEL_OPTIONS, &payload, args)
}
