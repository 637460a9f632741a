//! The suite `bonds`: `mainstay lan connect` on an emulated host with a bond and VLANs, under each network manager.
//!
//! The host runs Debian's kernel and systemd. Its three NICs are on one hub: two form its bond, and the third is the site's.
//! The scenario is in `bonds.sh`.

use std::fs;

use crate::debian_vm::{self, DebianVm, Recipe};
use crate::{package, packages, paths, run};

const MANAGERS: &str = "ifupdown networkd netplan";
const NICS: u8 = 3;
/// Reading the emulated HPET is slow, and the emulated TSCs are in step.
const KERNEL_OPTIONS: &str = "net.ifnames=0 mitigations=off tsc=reliable clocksource=tsc";

const RECIPE: Recipe = Recipe {
    name: "bonds",
    release: "bookworm",
    installed: "linux-image-cloud-amd64,systemd-sysv,udev,dbus,iproute2,nftables,procps,openssh-client,qemu-system-x86,\
                qemu-utils,wireguard-tools,bridge-utils,ifupdown,ifenslave,vlan,netplan.io,iputils-ping,curl,jq",
    disk_size: "20G",
    // systemd runs this script again, as a service.
    script: "export PATH=/usr/sbin:/usr/bin HOME=/root
if [ $$ = 1 ]; then
  mkdir -p /payload
  mount -o ro /dev/vdb /payload
  bash /payload/bonds.sh prepare \"$1\" && exec /lib/systemd/systemd
else
  timeout 30m bash /payload/bonds.sh check \"$1\"
fi
",
};

/// Builds the host, which needs the network.
pub(crate) fn prepare() -> anyhow::Result<()> {
    packages::for_debian()?;
    packages::for_packages()?;
    DebianVm::ensure_built(&RECIPE).map(drop)
}

/// The suite. `MAINSTAY_PARTS` selects managers.
pub(crate) fn run_suite() -> anyhow::Result<()> {
    let vm = DebianVm::ensure_built(&RECIPE)?;
    let dir = tempfile::tempdir_in(paths::target())?;
    let content = dir.path().join("payload");
    let payload = dir.path().join("payload.disk");
    fs::create_dir(&content)?;
    fs::write(content.join("bonds.sh"), include_str!("bonds.sh"))?;
    // Unpacking it under emulation would take minutes.
    run::check(
        run::command("dpkg-deb").arg("--raw-extract").arg(package::current_for_tests()?).arg(content.join("package")),
    )?;
    debian_vm::make_disk(&content, &payload, "2G")?;
    for manager in std::env::var("MAINSTAY_PARTS").as_deref().unwrap_or(MANAGERS).split_whitespace() {
        let mut qemu = run::command("qemu-system-x86_64");
        // With five-level paging, this kernel cannot print paths in /proc, which systemd needs.
        qemu.args(["-accel", "tcg,thread=multi", "-cpu", "max,la57=off,svm=off", "-smp", "2", "-m", "4096"]);
        qemu.args(["-action", "reboot=reset"]);
        for nic in 0..NICS {
            qemu.args(["-netdev", &format!("hubport,id=n{nic},hubid=0")]);
            qemu.args(["-device", &format!("virtio-net-pci,netdev=n{nic},romfile=")]);
        }
        vm.run(qemu, KERNEL_OPTIONS, &payload, &[manager.to_owned()])?;
    }
    Ok(())
}
