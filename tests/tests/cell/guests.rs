//! A cell with real guests: real processes of the binary, real QEMUs, real networks.
//!
//! Needs root, QEMU, `ip`, `nft`, `ssh` and the guest image (`cargo xtask guest-image`), and fails if any is missing.
//! Emulated guests take about ten seconds to boot, so there is one cell and few boots. Longer tests are in the
//! module `machines` of the target `suites`.

mod iso_install;
mod local_disks;
mod outlive;
mod released;
mod volumes;
