//! UEFI guests under KVM. This runs on a host with Debian 12, whose QEMU can still emulate the APIC of a KVM guest.

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt;

use cell_tests::{Guests, base64, secure_boot, tpm};
use serde_json::json;

use super::site::{self, descriptors};

/// The QEMU that emulates this host aborts if a nested guest writes CR8 while an interrupt is pending, as UEFI firmware
/// does. KVM intercepts all those writes for a guest whose APIC is not in the kernel.
const QEMU_WITH_OWN_APIC: &str = r#"#!/bin/sh
case "$*" in *pflash*) set -- "$@" -machine kernel-irqchip=off ;; esac
exec /usr/bin/qemu-system-x86_64 "$@"
"#;

fn start(nodes: usize) -> Guests {
    let mut cell = site::cell(nodes);
    let programs = cell.dir().join("bin");
    std::fs::create_dir(&programs).expect("the cell's directory is writable");
    let qemu = programs.join("qemu-system-x86_64");
    std::fs::write(&qemu, QEMU_WITH_OWN_APIC).expect("the new directory is writable");
    std::fs::set_permissions(qemu, Permissions::from_mode(0o755)).expect("the file exists");
    cell.prepend_path(&programs);
    Guests::start(cell)
}

#[test]
fn secure_boot_rejects_an_unsigned_kernel() {
    let mut guests = start(1);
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

/// Not with the BIOS, which disables a TPM that answers slowly.
#[test]
fn tpm_secret_is_unsealed_after_a_live_migration() {
    let mut guests = start(2);
    let user_data = base64(tpm::user_data("disk-key").as_bytes());
    let flavor = site::flavor(&guests, "tpm", 1, &json!({ "hw:tpm_version": "2.0" }));
    let image = site::image(&guests, "signed", &json!({ "hw_firmware_type": "uefi", "os_secure_boot": "required" }));
    let (id, _) =
        site::boot(&mut guests, "sealed", &json!({ "imageRef": image, "flavorRef": flavor, "user_data": user_data }));
    // The secret, the boot id and a count.
    let report = |log: &str| Some(tpm::last_report(log)?.rsplit_once(' ')?).map(|(a, b)| (a.to_owned(), b.to_owned()));
    let (before, _) = site::console(&guests, &id, report);
    assert!(before.starts_with("disk-key "), "{before}");

    site::migrate_live(&guests, &id);
    assert_eq!(descriptors(&guests, &id, "kvm-vcpu:"), 1);
    let (_, count) = site::console(&guests, &id, report);
    let (after, _) = site::console(&guests, &id, |log| report(log).filter(|(_, later)| *later != count));
    assert_eq!(after, before);
    guests.end_empty();
}
