//! QEMU's command line, as a pure function of the guest's plan.
//!
//! Files never appear by path: disks, console, monitor and taps are open descriptors with fixed numbers, so the
//! confined process needs no file permissions, and every block node states its format. The marker in `-name` identifies
//! a guest's process ([`qemu::process`]).

#[cfg(test)]
mod bus_tests;
mod cpu;
mod devices;
mod disks;
mod firmware;
mod io;
mod memory;
mod nics;
mod passthrough;
#[cfg(test)]
mod tests;
mod volumes;

use std::collections::BTreeMap;

use driver::hardware::{Hardware, LIBVIRT_NIC_SLOTS};
use driver::{Exporter, GuestSpec, Run};
use qemu::accel::{Accel, TCG_CACHE_MIB};
use qemu::process::marker;
use qemu::{CONSOLE_BYTES, FileIo, RbdImage, key_at};

use crate::guest::hardware::HardwareRecord;
use crate::guest::smbios;

pub(crate) use firmware::FirmwareFds;
pub(crate) use nics::{NIC_ID_PREFIX, backend, device, is_virtio, nic_device, nic_queues};
pub(crate) use passthrough::large_window_bytes;

/// The descriptors that the child inherits. 0 is `/dev/null`; 1 and 2 are the process's log.
pub(crate) mod fd {
    /// The guest's lock, held as long as any process of it lives.
    pub(crate) const LOCK: i32 = 3;
    /// The firmware's code, if it is UEFI.
    pub(crate) const FIRMWARE: i32 = 4;
    /// The process's log pipe, open at both ends so that its content survives while the agent is down.
    pub(crate) const LOG_HOLD: i32 = 5;
    /// The firmware's variables, if it is UEFI.
    pub(crate) const NVRAM: i32 = 6;
    /// The listening socket of the monitor.
    pub(crate) const MONITOR: i32 = 7;
    /// The guest's local disk.
    pub(crate) const DISK: i32 = 8;
    /// Its base image.
    pub(crate) const BASE: i32 = 9;
    /// The config drive, if there is one.
    pub(crate) const CONFIG: i32 = 10;
    /// The first tap; the others follow, and then its volumes.
    pub(crate) const TAPS: i32 = 11;
}

/// The backend of a NIC.
pub(crate) enum Netdev {
    /// A tap: the inherited descriptors of its queues, and as many of vhost-net, or none.
    Tap { queues: Vec<i32>, vhost: Vec<i32> },
    /// QEMU's user-mode network with these options.
    User(String),
}

/// The location of a volume's data.
pub(crate) enum VolumeBackend {
    /// In a file, inherited at this descriptor.
    File(i32),
    /// In such a file, above lower layers.
    Layers(i32, qemu::backing::InheritedBacking),
    /// In a Ceph pool.
    Pool(RbdImage),
    /// On another node, exported over NBD. The key directory is inherited at this descriptor.
    Nbd(Exporter, i32),
}

/// All inputs of the command line.
pub(crate) struct Plan<'a> {
    pub(crate) spec: &'a GuestSpec,
    /// The hardware that its image and flavor request.
    pub(crate) wanted: Hardware,
    pub(crate) run: Run,
    pub(crate) accel: Accel,
    pub(crate) config_drive: bool,
    /// One for each of the guest's NICs, in order.
    pub(crate) netdevs: Vec<Netdev>,
    /// The descriptors of those ephemeral and swap disks that are files, in order.
    pub(crate) local_disks: Vec<i32>,
    /// The data of its volumes, in order.
    pub(crate) volumes: Vec<VolumeBackend>,
    /// The key descriptors of its volumes, in order. Volumes past the end of the list are unencrypted.
    pub(crate) secrets: Vec<Option<i32>>,
    /// The descriptor of the Ceph key, if any volume is in a pool. The guest then starts paused, until the agent
    /// resumes it.
    pub(crate) key: Option<i32>,
    pub(crate) firmware: FirmwareFds,
    /// The descriptors of the rescue disk and its base image.
    pub(crate) rescue: Option<(i32, i32)>,
    /// Whether its memory is loaded from another node or a file. It then starts paused too.
    pub(crate) awaits_memory: bool,
    /// Its passthrough devices.
    pub(crate) passthrough: Vec<node_pci::AttachedGroup>,
    /// The options of its writable disk files, by descriptor.
    pub(crate) file_io: BTreeMap<i32, FileIo>,
}

/// The arguments after the program name. New devices are assigned a slot in `recorded`, in the same device order as in
/// earlier releases.
pub(crate) fn argv(plan: &Plan<'_>, recorded: &mut HardwareRecord) -> Vec<String> {
    let mut line = CommandLine(Vec::new());
    if plan.spec.hardware.contains_key(LIBVIRT_NIC_SLOTS) {
        recorded.assign_libvirt_slots(plan.spec.nics.iter().map(|nic| nic.port));
    }
    machine(plan, recorded, &mut line);
    // The ownership of volumes in pools is confirmed first.
    let is_on_mount = plan.spec.volumes.iter().any(driver::Volume::is_on_mount);
    if plan.key.is_some() || is_on_mount || !plan.spec.assignment.numa_nodes.is_empty() || plan.awaits_memory {
        line.flag("-S");
    }
    if plan.awaits_memory {
        line.pair("-incoming", "defer");
    }
    if let Some(key) = plan.key {
        line.pair("-object", key_at(key));
    }
    io::io(recorded, &mut line);
    for bridge in recorded.list_expansion_bridges() {
        line.pair("-device", bridge);
    }
    let own_ide_drives = disks::disks(plan, recorded, &mut line);
    nics::nics(plan, false, recorded, &mut line);
    devices::add_screen(&plan.wanted, recorded, &mut line);
    if plan.wanted.devices.boot_menu == Some(true) {
        line.pair("-boot", "menu=on");
    }
    firmware::tpm(plan, &mut line);
    if plan.wanted.agent {
        line.pair("-device", format!("virtio-serial-pci,id=channels,{}", recorded.address("channels")));
        line.pair("-chardev", "null,id=agent");
        line.pair("-device", "virtserialport,bus=channels.0,chardev=agent,name=org.qemu.guest_agent.0");
    }
    volumes::volumes(plan, own_ide_drives, recorded, &mut line);
    nics::nics(plan, true, recorded, &mut line);
    passthrough::passthrough(plan, recorded, &mut line);
    line.pair("-chardev", format!("ringbuf,id=console,size={CONSOLE_BYTES}"));
    line.pair("-serial", "chardev:console");
    // After a guest powers itself off, QEMU waits until its last output has been read.
    line.pair("-action", "shutdown=pause");
    line.pair("-chardev", format!("socket,id=monitor,fd={},server=on,wait=off", fd::MONITOR));
    line.pair("-mon", "chardev=monitor,mode=control");
    line.0
}

fn machine(plan: &Plan<'_>, recorded: &mut HardwareRecord, line: &mut CommandLine) {
    let (spec, wanted) = (plan.spec, &plan.wanted);
    line.pair("-name", marker(spec.id, plan.run));
    line.pair("-uuid", spec.id.to_string());
    line.pair("-smbios", smbios::system(spec.id));
    line.flag("-nodefaults");
    line.flag("-no-user-config");
    line.pair("-display", "none");
    // No listener: authorized clients are passed in through QMP.
    line.pair("-vnc", "none");
    line.pair("-sandbox", "on,obsolete=deny,elevateprivileges=deny,spawn=deny,resourcecontrol=deny");
    let machine = crate::guest::cpu_layout::machine_for(&recorded.machine, plan.spec.vcpus);
    let mut machine = format!("{machine},usb=off,dump-guest-core=off");
    machine.push_str(firmware::firmware(plan, line));
    if !wanted.hpet.unwrap_or(!wanted.windows) {
        machine.push_str(",hpet=off");
    }
    line.pair("-machine", machine);
    match plan.accel {
        Accel::Kvm => line.pair("-accel", "kvm"),
        Accel::Tcg => line.pair("-accel", format!("tcg,thread=multi,tb-size={TCG_CACHE_MIB}")),
    }
    cpu::cpu_and_memory(plan, recorded, line);
    memory::numa_nodes(plan, line);
    line.pair("-rtc", if wanted.windows { "base=localtime,driftfix=slew" } else { "base=utc" });
    devices::add_optional(wanted, recorded, line);
    devices::add_rng(wanted, recorded, line);
}

struct CommandLine(Vec<String>);

impl CommandLine {
    fn flag(&mut self, name: &str) {
        self.0.push(name.to_owned());
    }
    fn pair(&mut self, name: &str, value: impl Into<String>) {
        self.0.extend([name.to_owned(), value.into()]);
    }
    /// Adds a block node of a disk file, with the file's options.
    fn blockdev(&mut self, mut node: serde_json::Value, file_io: Option<&FileIo>) {
        if let Some(file_io) = file_io {
            file_io.apply(&mut node);
        }
        self.json("-blockdev", node);
    }
    fn json(&mut self, name: &str, value: serde_json::Value) {
        self.pair(name, value.to_string());
    }
}
