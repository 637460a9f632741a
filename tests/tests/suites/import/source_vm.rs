//! The VM before its import: QEMU with the devices of VMware or Proxmox, on the workstation's bridge.
//!
//! Its disks are the workstation's files `disk1.raw`, `disk2.raw` and so on.

use std::process::Command;

use cell_tests::binary::target_dir;
use cell_tests::rig::external::BRIDGE;
use cell_tests::{Process, log_end, until};

use super::office::{MAC, Office, WITHIN};

/// The directory below `target` in which the suite has built the system disk.
const BUILD_DIR: &str = "tools/conventional-vm";
/// Prints the checksums of a file on each disk and of the guest's identity, from the disks instead of the cache.
pub(super) const CHECKSUMS: &str =
    "sync; echo 1 > /proc/sys/vm/drop_caches; sha256sum /srv/data /srv/disk?/data /etc/ssh/ssh_host_ed25519_key";
/// The start of the system disk's root partition, in bytes.
const ROOT_OFFSET: u64 = 16 << 20;

/// A VM as a hypervisor creates it.
pub(super) struct SourceVm {
    pub(super) disks: usize,
    /// The name that the guest derives from the NIC's slot.
    pub(super) nic_name: &'static str,
    /// QEMU's options for the machine and its SCSI controller.
    machine: &'static str,
    nic: &'static str,
    /// Leaves the boot loader and the mounts as on an installed system.
    setup: &'static str,
}

pub(super) const VMWARE: SourceVm = SourceVm {
    disks: 3,
    nic_name: "ens192",
    machine: "-machine q35 -global ICH9-LPC.acpi-pci-hotplug-with-bridge-support=off -device pvscsi \
              -device pcie-root-port,id=slot192,slot=192",
    nic: "vmxnet3,bus=slot192",
    setup: "",
};

pub(super) const PROXMOX: SourceVm = SourceVm {
    disks: 2,
    nic_name: "ens18",
    machine: "-machine pc -bios /usr/share/ovmf/OVMF.fd -device virtio-scsi-pci",
    nic: "virtio-net-pci,addr=0x12",
    // Debian's installer relies on a boot entry, and puts no loader at the default path.
    setup: "mkdir /boot/efi; echo LABEL=ESP /boot/efi vfat x-systemd.device-timeout=0 >> /etc/fstab; mount /boot/efi
            mv /boot/efi/EFI/BOOT /boot/efi/EFI/debian",
};

/// Boots the VM, writes random data to each disk, prepares it as the page says, and shuts it down. Returns the output
/// of [`CHECKSUMS`].
pub(super) fn run_until_export(office: &Office, vm: &SourceVm) -> String {
    create_disks(office, vm);
    let mut qemu = start(office, vm);
    let console = office.workstation.home().join("console.log");
    until("the VM accepts SSH", WITHIN, || {
        assert!(!qemu.has_ended(), "{}", qemu.log_end());
        office.try_ssh("true").map_err(|error| format!("{error}\n{}", log_end(&console)))
    });
    // On a busy machine, the default timeout for a device would end the boot in emergency mode.
    office.ssh(&format!(
        "{}
         for disk in $(seq -f disk%g 2 {}); do
           mkdir /srv/$disk; echo LABEL=$disk /srv/$disk ext4 x-systemd.device-timeout=0 >> /etc/fstab; mount /srv/$disk
         done
         for dir in /srv /srv/disk?; do head -c 4M /dev/urandom > $dir/data; done",
        vm.setup, vm.disks
    ));
    let checksums = office.ssh(CHECKSUMS);
    assert_eq!(checksums.matches("/data").count(), vm.disks);
    let addresses = office.ssh(&office.find_commands("Prepare the guest"));
    assert!(addresses.contains(MAC) && addresses.contains(&office.vm_address()), "{addresses}");
    // The shutdown may close the connection before the exit status arrives.
    let result = office.try_ssh("systemctl poweroff");
    until("the VM is off", WITHIN, || if qemu.has_ended() { Ok(()) } else { Err(format!("{result:?}")) });
    checksums
}

fn create_disks(office: &Office, vm: &SourceVm) {
    let nic = vm.nic_name;
    let address = office.vm_address();
    let gateway = office.gateway();
    office.workstation.write(
        "static",
        &format!("allow-hotplug {nic}\niface {nic} inet static\naddress {address}/24\ngateway {gateway}"),
    );
    office.workstation.write(
        "edits",
        "cd root/.ssh\nwrite id_ed25519.pub authorized_keys\ncd /etc/network/interfaces.d\nwrite static static",
    );
    // The second disk is just larger than 1 GiB, so that its volume's size must be rounded up.
    office.run(&format!(
        "cp '{}/disk.raw' disk1.raw
         /sbin/debugfs -w -f edits 'disk1.raw?offset={ROOT_OFFSET}'
         for n in $(seq 2 {}); do /sbin/mke2fs -q -t ext4 -L disk$n disk$n.raw $((n == 2 ? 1100 : 64))M; done",
        target_dir().join(BUILD_DIR).display(),
        vm.disks
    ));
}

fn start(office: &Office, vm: &SourceVm) -> Process {
    office.run(&format!("ip tuntap add vm mode tap; ip link set vm master {BRIDGE} up"));
    let mut qemu = Command::new("ip");
    qemu.args(["netns", "exec", &office.namespace, "qemu-system-x86_64", "-nodefaults", "-m", "512"]);
    qemu.args(["-display", "none", "-serial", "file:console.log"]).args(vm.machine.split_whitespace());
    qemu.args(["-netdev", "tap,id=lan,ifname=vm,script=no,downscript=no"]);
    qemu.args(["-device", &format!("{},netdev=lan,mac={MAC}", vm.nic)]);
    for number in 1..=vm.disks {
        qemu.args(["-drive", &format!("if=none,id=disk{number},format=raw,file=disk{number}.raw")]);
        qemu.args(["-device", &format!("scsi-hd,drive=disk{number},bootindex={number}")]);
    }
    qemu.current_dir(office.workstation.home());
    Process::spawn(qemu, &office.workstation.home().join("qemu.log")).expect("QEMU is installed")
}
