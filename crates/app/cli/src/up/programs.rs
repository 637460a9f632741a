//! The external programs that a cell needs, and their Debian packages.

use std::collections::BTreeSet;

use anyhow::ensure;

const NEEDED: [(&str, &str); 6] = [
    ("ip", "iproute2"),
    ("nft", "nftables"),
    ("qemu-img", "qemu-utils"),
    ("qemu-system-x86_64", "qemu-system-x86"),
    ("ssh", "openssh-client"),
    ("setsid", "util-linux"),
];
/// Tools for building the guest image, one program per package.
const BUILDING: [(&str, &str); 4] =
    [("debugfs", "e2fsprogs"), ("gzip", "gzip"), ("mcopy", "mtools"), ("syslinux", "syslinux syslinux-common")];

/// Reports missing programs and how to install them. With `building`, also checks the tools that build the guest image.
pub fn check(building: bool) -> anyhow::Result<()> {
    let building = if building { BUILDING.as_slice() } else { &[] };
    let missing = NEEDED.iter().chain(building).filter(|(program, _)| !is_installed(program));
    let packages: BTreeSet<&str> = missing.map(|(_, package)| *package).collect();
    let packages: Vec<&str> = packages.into_iter().collect();
    ensure!(
        packages.is_empty(),
        "programs are missing here; install them: apt-get install {}\nA cloud without real guests needs none: mainstay dev \
         --preset devstack",
        packages.join(" ")
    );
    Ok(())
}

/// Also searches the sbin directories, which an ordinary user's PATH omits.
fn is_installed(program: &str) -> bool {
    let search = std::env::var_os("PATH").unwrap_or_default();
    let own = ["/usr/sbin", "/sbin"].map(std::path::PathBuf::from);
    std::env::split_paths(&search).chain(own).any(|dir| dir.join(program).is_file())
}
