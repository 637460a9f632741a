//! The system disk of a VM that was installed on another hypervisor: Debian with ifupdown, and without cloud-init.
//!
//! The suite `import` adds its address and its SSH key, and boots it on that hypervisor's devices.

use std::fs;
use std::path::Path;

use super::{Contents, install, mask_units, write_disk};
use crate::cache;

const CONTENTS: Contents<'static> = Contents {
    packages: "ifupdown,e2fsprogs",
    // The devices of VMware and Proxmox. Without `virtio_blk`, it boots on the default bus only after a conversion.
    drivers: "vmw_pvscsi virtio_pci virtio_scsi sd_mod ext4 vmxnet3 virtio_net",
};

/// Builds `disk.raw`, unless the same code has already built it.
pub(crate) fn build() -> anyhow::Result<()> {
    let pins = format!("{}\n{}", super::hash_code(), include_str!("conventional.rs"));
    cache::install("conventional-vm", &pins, &build_in).map(drop)
}

fn build_in(dir: &Path) -> anyhow::Result<()> {
    fs::create_dir_all(dir)?;
    let root = dir.join("root");
    install(&root, &CONTENTS)?;
    mask_units(&root)?;
    fs::write(root.join("etc/hostname"), "debian\n")?;
    // It is a copy of this machine's.
    fs::write(root.join("etc/resolv.conf"), "")?;
    fs::write(root.join("etc/fstab"), "LABEL=root / ext4 errors=remount-ro 0 1\n")?;
    fs::write(root.join("etc/default/grub"), "GRUB_TIMEOUT=0\nGRUB_CMDLINE_LINUX=\"console=ttyS0\"\n")?;
    write_disk(&dir.join("disk.raw"), &root)?;
    Ok(fs::remove_dir_all(root)?)
}
