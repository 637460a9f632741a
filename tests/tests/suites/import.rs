//! The page "Move VMs from VMware or Proxmox", with the real virt-v2v, the real client and real guests.
//!
//! Each VM first runs on the site's network with its old hypervisor's devices, and writes the data that its server must
//! have.

mod office;
mod openstack_output;
mod ova;
mod source_vm;

use cell_tests::until;

use office::{MAC, Office, WITHIN};
use source_vm::{CHECKSUMS, PROXMOX, VMWARE};

/// Stands in for Proxmox's program, which prints the path of a volume.
const PVESM: &str = "pvesm() { case $2 in local-lvm:*) echo disk1.raw;; local:*) echo disk2.raw;; esac; }";
/// Configures virt-v2v's appliance. This machine may have a `/dev/kvm` that cannot run it. The appliance gets only the files of
/// Debian's packages, while a newer GCC may have redirected their link to the C++ library.
const APPLIANCE: &str =
    "export LIBGUESTFS_CACHEDIR=$HOME LIBGUESTFS_BACKEND_SETTINGS=force_tcg LIBGUESTFS_PATH=$HOME/guestfs
cp -r /usr/lib/x86_64-linux-gnu/guestfs $LIBGUESTFS_PATH
realpath /usr/lib/x86_64-linux-gnu/libstdc++.so.6 >> $LIBGUESTFS_PATH/supermin.d/hostfiles";
/// Prints the devices of the mounted ext4 file systems, in the order of the VM's disks.
const MOUNTED: &str = "for dir in / /srv/disk?; do findmnt -no SOURCE $dir; done | xargs";

#[test]
fn vmware_vm_retains_its_data_and_addresses() {
    let office = Office::create(60);
    let checksums = source_vm::run_until_export(&office, &VMWARE);
    ova::pack(&office.workstation, VMWARE.disks);
    let refusal =
        office.run("! openstack image create --disk-format vmdk --container-format ova --file web.ova web 2>&1");
    assert!(refusal.contains("3 disks") && refusal.contains("docs/tenant/import.md"), "{refusal}");

    let output = import(&office, APPLIANCE, "Convert a VM of VMware");
    for expected in [&format!("<mac address='{MAC}'/>"), "machine='q35'", "sockets='1' cores='1'"] {
        assert!(output.contains(expected), "{output}");
    }
    assert_eq!(office.ssh(MOUNTED), "/dev/vda1 /dev/vdb /dev/vdc");
    resize_and_migrate(&office, VMWARE.nic_name, &checksums);
}

#[test]
fn proxmox_vm_boots_by_uefi_from_scsi() {
    let office = Office::create(61);
    let checksums = source_vm::run_until_export(&office, &PROXMOX);
    import(&office, PVESM, "Copy a VM of Proxmox");
    assert_eq!(office.run("openstack image show -f value -c disk_format web-sdb"), "raw");
    assert_eq!(office.ssh(MOUNTED).matches("/dev/sd").count(), PROXMOX.disks);
    office.ssh("test -d /sys/firmware/efi");
    resize_and_migrate(&office, PROXMOX.nic_name, &checksums);

    // The page advises this for a change of hardware.
    office.run("openstack server delete --wait web; openstack port show web");
    until("both volumes remain", WITHIN, || {
        let statuses = office.run("openstack volume list -f value -c Status");
        if statuses == "available\navailable" { Ok(()) } else { Err(statuses) }
    });
}

/// Follows the page from the hypervisor's section to the first login, in one shell that begins with `setup`.
fn import(office: &Office, setup: &str, heading: &str) -> String {
    let commands = [heading, "Upload the disks", "Create the server"].map(|heading| office.find_commands(heading));
    let output = office.run(&format!("{setup}\n{}", commands.join("\n")));
    office.wait_for_server();
    output
}

fn resize_and_migrate(office: &Office, nic_name: &str, checksums: &str) {
    let check_guest = |vcpus: &str| {
        assert_eq!(office.ssh(&format!("cat /sys/class/net/{nic_name}/address")), MAC);
        assert_eq!(office.ssh(CHECKSUMS), checksums);
        assert_eq!(office.ssh("nproc"), vcpus);
    };
    check_guest("1");
    office.run(&office.find_commands("Finish"));
    office.wait_for_server();
    check_guest("2");

    let source = office.find_host("web");
    let echoed = office.run(&format!(
        "coproc ssh -i id_ed25519 -o StrictHostKeyChecking=no -o ServerAliveInterval=60 root@{} cat
         echo before >&${{COPROC[1]}}; head -n 1 <&${{COPROC[0]}}
         OS_CLOUD=admin openstack server migrate --live-migration --wait {} >&2
         echo after >&${{COPROC[1]}}; head -n 1 <&${{COPROC[0]}}",
        office.vm_address(),
        office.find_server("web"),
    ));
    assert_eq!(echoed, "before\nafter");
    assert_ne!(office.find_host("web"), source);
    check_guest("2");
}
