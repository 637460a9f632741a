//! Runs a program on Debian's kernel in a virtual machine, to test features that this machine's kernel may lack.
//!
//! The VM has Debian with a node's network tools, and two emulated vCPUs. The program's file is its second disk.

use std::path::Path;

use crate::debian_vm::{DebianVm, Recipe};
use crate::{packages, run};

const RECIPE: Recipe = Recipe {
    name: "on-debian",
    release: "bookworm",
    installed: "linux-image-cloud-amd64,iproute2,nftables,conntrack,wireguard-tools",
    disk_size: "2G",
    script: "mount -t tmpfs none /tmp
mkdir -p /run/netns
ip link set lo up
cat /dev/vdb > /tmp/program
chmod +x /tmp/program
/tmp/program \"$@\"
",
};

/// Builds the VM, which needs the network.
pub(crate) fn prepare() -> anyhow::Result<()> {
    packages::for_debian()?;
    DebianVm::ensure_built(&RECIPE).map(drop)
}

/// Runs the program in the VM, and fails if it fails.
pub(crate) fn run(program: &Path, args: &[String]) -> anyhow::Result<()> {
    let vm = DebianVm::ensure_built(&RECIPE)?;
    let mut qemu = run::command("qemu-system-x86_64");
    // Use emulation: under nested virtualisation, a KVM guest may start and then hang.
    qemu.args(["-accel", "tcg,thread=multi", "-cpu", "max", "-smp", "2", "-m", "2048"]);
    vm.run(qemu, "", program, args)
}
