//! Guests under KVM. These tests run inside the emulated host of `cargo xtask on-hardware`, one at a time.

mod check;
mod debian_12;
mod dedicated;
mod kvm;
mod nfs;
mod passthrough;
mod site;
