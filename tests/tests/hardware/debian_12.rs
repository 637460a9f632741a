//! Secure Boot under KVM. This runs on a host with Debian 12, whose QEMU can still emulate the APIC of a KVM guest.

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt;

use cell_tests::{Guests, secure_boot};
use serde_json::json;

use crate::site::{self, descriptors};

/// The QEMU that emulates this host aborts if a nested guest writes CR8 while an interrupt is pending, as UEFI firmware
/// does. KVM intercepts all those writes for a guest whose APIC is not in the kernel.
const QEMU_WITH_OWN_APIC: &str = r#"#!/bin/sh
case "$*" in *pflash*) set -- "$@" -machine kernel-irqchip=off ;; esac
exec /usr/bin/qemu-system-x86_64 "$@"
"#;

#[test]
fn secure_boot_rejects_an_unsigned_kernel() {
    let mut cell = site::cell(1);
    let programs = cell.dir().join("bin");
    std::fs::create_dir(&programs).unwrap();
    let qemu = programs.join("qemu-system-x86_64");
    std::fs::write(&qemu, QEMU_WITH_OWN_APIC).unwrap();
    std::fs::set_permissions(qemu, Permissions::from_mode(0o755)).unwrap();
    cell.prepend_path(&programs);
    let mut guests = Guests::start(cell);
    let flavor = site::flavor(&guests, "uefi", 1, &json!({}));
    for (name, line) in [("unsigned", secure_boot::REJECTED), ("signed", secure_boot::ENABLED)] {
        let image = site::image(&guests, name, &json!({ "hw_firmware_type": "uefi", "os_secure_boot": "required" }));
        let (id, _) = site::boot(&mut guests, name, &json!({ "imageRef": image, "flavorRef": flavor }));
        assert_eq!(descriptors(&guests, &id, "kvm-vcpu:"), 1);
        let log = site::console(&guests, &id, |log| log.contains(line).then(|| log.to_owned()));
        assert_eq!(log.contains("bad shim"), name == "unsigned", "{log}");
        guests.end_empty();
    }
}
