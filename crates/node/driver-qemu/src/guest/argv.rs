//! QEMU's command line, as a pure function of the guest's plan.
//!
//! Files never appear by path: disks, console, monitor and taps are open descriptors with fixed numbers, so the
//! confined process needs no file permissions, and every block node states its format. The marker in `-name` identifies
//! a guest's process ([`qemu::process`]).

use std::collections::{BTreeMap, BTreeSet};

use driver::hardware::{Bus, Firmware, Hardware, NicModel, Screen, ScsiModel};
use driver::{Exporter, GuestSpec, ImageFormat, Nic, PortId, Run, Volume};
use qemu::accel::{Accel, TCG_CACHE_MIB};
use qemu::process::marker;
use qemu::{CONSOLE_BYTES, Drive, Filters, RbdImage, Source, format_name, key_at, tls};
use serde_json::json;

use crate::guest::hardware::{BRIDGE, HardwareRecord, model};
use crate::guest::smbios;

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

/// The fd set of the first volume; lower sets are for the guest's own files.
const VOLUMES_SET: u64 = 16;

const VIRTIO_NIC: &str = "virtio-net-pci";
/// The prefix of a NIC's QEMU device id, followed by the port id.
pub(crate) const NIC_ID_PREFIX: &str = "card-"; // Named for compatibility.

/// The Hyper-V enlightenments that Windows uses for timekeeping and yielding.
const HYPER_V: &str = ",hv-relaxed,hv-vapic,hv-spinlocks=0x1fff,hv-time,hv-vpindex,hv-runtime,hv-synic,hv-stimer";

/// The backend of a NIC.
pub(crate) enum Netdev {
    /// A tap, inherited at this descriptor.
    Tap(i32),
    /// QEMU's user-mode network with these options.
    User(String),
}

/// The location of a volume's data.
pub(crate) enum VolumeBackend {
    /// In a file, inherited at this descriptor.
    File(i32),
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
    /// The data of its volumes, in order.
    pub(crate) volumes: Vec<VolumeBackend>,
    /// The key descriptors of its volumes, in order. Volumes past the end of the list are unencrypted.
    pub(crate) secrets: Vec<Option<i32>>,
    /// The descriptor of the Ceph key, if any volume is in a pool. The guest then starts paused, until the agent
    /// resumes it.
    pub(crate) key: Option<i32>,
    /// The descriptors of the rescue disk and its base image.
    pub(crate) rescue: Option<(i32, i32)>,
    /// Whether its memory is loaded from another node or a file. It then starts paused too.
    pub(crate) awaits_memory: bool,
}

/// The arguments after the program name. New devices are assigned a slot in `recorded`, in the same device order as in
/// earlier releases.
pub(crate) fn argv(plan: &Plan<'_>, recorded: &mut HardwareRecord) -> Vec<String> {
    let mut line = CommandLine(Vec::new());
    machine(plan, recorded, &mut line);
    if plan.key.is_some() || plan.awaits_memory {
        line.flag("-S");
    }
    if plan.awaits_memory {
        line.pair("-incoming", "defer");
    }
    if let Some(key) = plan.key {
        line.pair("-object", key_at(key));
    }
    disks(plan, recorded, &mut line);
    nics(plan, false, recorded, &mut line);
    screen(plan, recorded, &mut line);
    if plan.wanted.agent {
        line.pair("-device", format!("virtio-serial-pci,id=channels,{}", recorded.address("channels")));
        line.pair("-chardev", "null,id=agent");
        line.pair("-device", "virtserialport,bus=channels.0,chardev=agent,name=org.qemu.guest_agent.0");
    }
    volumes(plan, recorded, &mut line);
    nics(plan, true, recorded, &mut line);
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
    let mut machine = format!("{},usb=off,dump-guest-core=off", recorded.machine);
    match wanted.firmware {
        Firmware::Bios => {}
        Firmware::Uefi => {
            firmware(line);
            machine.push_str(",pflash0=firmware,pflash1=nvram");
        }
    }
    if !wanted.hpet.unwrap_or(!wanted.windows) {
        machine.push_str(",hpet=off");
    }
    line.pair("-machine", machine);
    match plan.accel {
        Accel::Kvm => line.pair("-accel", "kvm"),
        Accel::Tcg => line.pair("-accel", format!("tcg,thread=multi,tb-size={TCG_CACHE_MIB}")),
    }
    line.pair("-cpu", cpu_argument(plan, recorded));
    line.pair("-smp", spec.vcpus.to_string());
    line.pair("-m", format!("{}M", spec.memory_mib));
    line.pair("-rtc", if wanted.windows { "base=localtime,driftfix=slew" } else { "base=utc" });
    line.pair("-device", format!("virtio-rng-pci,{}", recorded.address("rng")));
}

/// The firmware's code, which belongs to the node, and its variables, which belong to the guest.
fn firmware(line: &mut CommandLine) {
    for (name, fd, set, read_only) in [("firmware", fd::FIRMWARE, 4, true), ("nvram", fd::NVRAM, 5, false)] {
        line.pair("-add-fd", format!("fd={fd},set={set}"));
        let file = format!("{name}-file");
        line.json(
            "-blockdev",
            json!({"driver": "file", "node-name": file, "filename": format!("/dev/fdset/{set}"), "read-only": read_only}),
        );
        line.json("-blockdev", json!({"driver": "raw", "node-name": name, "file": file, "read-only": read_only}));
    }
}

fn cpu_argument(plan: &Plan<'_>, recorded: &HardwareRecord) -> String {
    let mut name = model(plan.accel, &recorded.processor).to_owned();
    if plan.accel == Accel::Kvm {
        name.extend(recorded.cpu_flags.iter().map(|flag| format!(",{flag}=on")));
    }
    match plan.accel {
        Accel::Kvm if plan.wanted.windows => name.push_str(HYPER_V),
        Accel::Kvm | Accel::Tcg => {}
    }
    match plan.accel {
        Accel::Kvm if plan.wanted.hidden => name.push_str(",kvm=off"),
        Accel::Tcg if plan.wanted.hidden => name.push_str(",tcg-cpuid=off"),
        Accel::Kvm | Accel::Tcg => {}
    }
    name
}

fn disks(plan: &Plan<'_>, recorded: &mut HardwareRecord, line: &mut CommandLine) {
    let wanted = &plan.wanted;
    let mut buses = Buses { scsi: wanted.scsi, used: BTreeMap::new() };
    if let (Some(image), Some((disk, base))) = (&plan.spec.rescue, plan.rescue) {
        overlay(line, ("rescue-disk", disk, 6), Some(("rescue-base", base, 7, image.format)));
        match image.format == ImageFormat::Iso {
            true => buses.attach(
                cd_bus(plan, recorded),
                Medium::Cd,
                "drive=rescue-base,id=rescue,bootindex=0",
                recorded,
                line,
            ),
            false => {
                buses.attach(wanted.disk_bus, Medium::Disk, "drive=rescue-disk,id=rescue,bootindex=0", recorded, line)
            }
        }
    }
    if !plan.spec.has_disk() {
        // Before all other disks: guests name disks in slot order.
        for at in volumes_of(plan).filter(|at| at.0.is_root) {
            volume(at, recorded, line);
        }
    } else {
        root(plan, recorded, &mut buses, line);
    }
    if plan.config_drive {
        line.pair("-add-fd", format!("fd={},set=3", fd::CONFIG));
        line.json(
            "-blockdev",
            json!({"driver": "file", "node-name": "config-file", "filename": "/dev/fdset/3", "read-only": true}),
        );
        line.json(
            "-blockdev",
            json!({"driver": "raw", "node-name": "config", "file": "config-file", "read-only": true}),
        );
        // A guest OS that cannot read its disk over virtio cannot read this over virtio either.
        let bus = wanted.cd_bus.unwrap_or(wanted.disk_bus);
        buses.attach(bus, Medium::Cd, "drive=config,id=config-drive", recorded, line);
    }
}

/// The overlay disk, and the CD if the image is an ISO.
fn root(plan: &Plan<'_>, recorded: &mut HardwareRecord, buses: &mut Buses, line: &mut CommandLine) {
    let format = plan.spec.image.format;
    overlay(line, ("disk", fd::DISK, 1), (!plan.spec.is_flat).then_some(("base", fd::BASE, 2, format)));
    buses.attach(plan.wanted.disk_bus, Medium::Disk, "drive=disk,id=root,bootindex=1", recorded, line);
    if format == ImageFormat::Iso {
        buses.attach(cd_bus(plan, recorded), Medium::Cd, "drive=base,id=cd,bootindex=2", recorded, line);
    }
}

fn cd_bus(plan: &Plan<'_>, recorded: &HardwareRecord) -> Bus {
    plan.wanted.cd_bus.unwrap_or(if recorded.is_q35() { Bus::Sata } else { Bus::Ide })
}

/// The block nodes of a disk and its base image, each specified by name, descriptor and fd set.
fn overlay(line: &mut CommandLine, (name, fd, set): (&str, i32, u8), image: Option<(&str, i32, u8, ImageFormat)>) {
    line.pair("-add-fd", format!("fd={fd},set={set}"));
    let mut backing = serde_json::Value::Null;
    if let Some((name, fd, set, format)) = image {
        line.pair("-add-fd", format!("fd={fd},set={set}"));
        let file = format!("{name}-file");
        line.json(
            "-blockdev",
            json!({"driver": "file", "node-name": file, "filename": format!("/dev/fdset/{set}"), "read-only": true}),
        );
        let mut base = json!({"driver": format_name(format), "node-name": name, "file": file, "read-only": true});
        if format_name(format) == "qcow2" {
            // An image has no backing file, regardless of its header.
            base["backing"] = serde_json::Value::Null;
        }
        line.json("-blockdev", base);
        // A CD is attached next to the disk, which starts empty: the firmware falls back to the CD until the disk is
        // bootable.
        if format != ImageFormat::Iso {
            backing = name.into();
        }
    }
    let file = format!("{name}-file");
    line.json(
        "-blockdev",
        json!({"driver": "file", "node-name": file, "filename": format!("/dev/fdset/{set}"), "discard": "unmap"}),
    );
    line.json(
        "-blockdev",
        json!({"driver": "qcow2", "node-name": name, "file": file, "backing": backing, "discard": "unmap"}),
    );
}

/// Its NICs; `hotplugged` ones are behind the bridge.
fn nics(plan: &Plan<'_>, hotplugged: bool, recorded: &mut HardwareRecord, line: &mut CommandLine) {
    for (nic, netdev) in plan.spec.nics.iter().zip(&plan.netdevs) {
        if recorded.is_hotplugged(nic.port) != hotplugged {
            continue;
        }
        let backend = backend(nic.port);
        line.pair(
            "-netdev",
            match netdev {
                Netdev::Tap(fd) => format!("tap,id={backend},fd={fd},vhost=off"),
                Netdev::User(options) => format!("user,id={backend}{options}"),
            },
        );
        line.pair("-device", nic_device(nic, device(plan.wanted.nic), &recorded.nic_address(nic.port)));
    }
}

/// The QEMU netdev id of a port.
pub(crate) fn backend(port: PortId) -> String {
    format!("port-{port}")
}

/// QEMU's device name for this NIC model.
pub(crate) fn device(model: NicModel) -> &'static str {
    match model {
        NicModel::Virtio => VIRTIO_NIC,
        NicModel::E1000 => "e1000",
        NicModel::E1000e => "e1000e",
        NicModel::Rtl8139 => "rtl8139",
        NicModel::Ne2k => "ne2k_pci",
        NicModel::Pcnet => "pcnet",
        NicModel::Vmxnet3 => "vmxnet3",
    }
}

/// The `-device` value of the NIC at `address`. No boot ROM: guests never boot from the network, and loading it costs
/// time.
pub(crate) fn nic_device(nic: &Nic, device: &str, address: &str) -> String {
    let mtu = if device == VIRTIO_NIC { format!("host_mtu={},", nic.mtu) } else { String::new() };
    format!(
        "{device},netdev={},id={NIC_ID_PREFIX}{},mac={},{mtu}romfile=,{address}",
        backend(nic.port),
        nic.port,
        nic.mac
    )
}

fn screen(plan: &Plan<'_>, recorded: &mut HardwareRecord, line: &mut CommandLine) {
    let device = match plan.wanted.screen {
        Screen::Vga => "VGA",
        Screen::Cirrus => "cirrus-vga",
        Screen::Virtio => "virtio-vga",
        Screen::Vmvga => "vmware-svga",
        Screen::Bochs => "bochs-display",
        Screen::None => return,
    };
    line.pair("-device", format!("{device},id=screen,{}", recorded.address("screen")));
}

/// Its volumes, each configured as if it were hot-plugged.
fn volumes(plan: &Plan<'_>, recorded: &mut HardwareRecord, line: &mut CommandLine) {
    if recorded.is_q35() {
        line.pair("-device", format!("pcie-pci-bridge,id={BRIDGE},{}", recorded.address(BRIDGE)));
    }
    for at in volumes_of(plan).filter(|at| !at.0.is_root) {
        volume(at, recorded, line);
    }
}

/// Its volumes, each with its backend, key descriptor and fd set.
fn volumes_of<'a>(plan: &'a Plan<'_>) -> impl Iterator<Item = (&'a Volume, &'a VolumeBackend, Option<i32>, u64)> {
    let secrets = plan.secrets.iter().copied().chain(std::iter::repeat(None));
    let all = plan.spec.volumes.iter().zip(&plan.volumes).zip(secrets).zip(VOLUMES_SET..);
    all.map(|(((volume, stored), secret), set)| (volume, stored, secret, set))
}

fn volume(
    (volume, stored, secret, set): (&Volume, &VolumeBackend, Option<i32>, u64),
    recorded: &mut HardwareRecord,
    line: &mut CommandLine,
) {
    let drive = Drive(volume.id);
    let source = match stored {
        VolumeBackend::File(fd) => {
            line.pair("-add-fd", format!("fd={fd},set={set},opaque={}", drive.device()));
            Source::Set(set)
        }
        VolumeBackend::Pool(image) => Source::Pool(image.clone()),
        VolumeBackend::Nbd(exporter, keys) => {
            line.json("-object", tls::credentials(&drive.credentials(), tls::End::Client, (*keys).into()));
            Source::Nbd(exporter.clone())
        }
    };
    let limits = drive.limits(&volume.limits);
    let is_limited = limits.is_some();
    if let Some(limits) = limits {
        line.json("-object", limits);
    }
    if let Some(secret) = secret {
        line.pair("-object", format!("secret,id={},file=/proc/self/fd/{secret}", drive.secret()));
    }
    for layer in
        drive.layers(&source, Filters { is_encrypted: secret.is_some(), is_limited, is_read_only: volume.is_read_only })
    {
        line.json("-blockdev", layer);
    }
    line.pair(
        "-device",
        match volume.is_root {
            true => format!("{},bootindex=1", drive.disk(&recorded.root_volume_address(volume.id))),
            false => drive.disk(&recorded.volume_address(volume.id, &BTreeSet::new())),
        },
    );
}

/// The content of a drive.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Medium {
    Disk,
    Cd,
}

/// The disk controllers, added on demand.
struct Buses {
    scsi: ScsiModel,
    /// The number of drives on each.
    used: BTreeMap<&'static str, u8>,
}

impl Buses {
    fn attach(
        &mut self,
        bus: Bus,
        medium: Medium,
        options: &str,
        recorded: &mut HardwareRecord,
        line: &mut CommandLine,
    ) {
        let before = self.used.entry(bus.word()).or_default();
        let number = *before;
        *before += 1;
        let is_q35 = recorded.is_q35();
        let mut controller = |device: &str, name: &str| {
            if number == 0 {
                line.pair("-device", format!("{device},id={name},{}", recorded.address(name)));
            }
        };
        let device = match (bus, medium) {
            (Bus::Virtio, _) => {
                let id = options.split("id=").nth(1).and_then(|rest| rest.split(',').next()).unwrap_or(options);
                format!("virtio-blk-pci,{options},{}", recorded.address(id))
            }
            (Bus::Scsi, _) => {
                let model = match self.scsi {
                    ScsiModel::Virtio => "virtio-scsi-pci",
                    ScsiModel::Lsi => "lsi53c895a",
                    ScsiModel::Pvscsi => "pvscsi",
                };
                controller(model, "scsi");
                let device = if medium == Medium::Cd { "scsi-cd" } else { "scsi-hd" };
                format!("{device},bus=scsi.0,{options}")
            }
            (Bus::Usb, _) => {
                controller("qemu-xhci", "usb");
                format!("usb-storage,bus=usb.0,{options}")
            }
            (Bus::Ide | Bus::Sata, _) => {
                let address = match (bus, is_q35) {
                    (Bus::Sata, false) => {
                        controller("ich9-ahci", "sata");
                        format!("sata.{number}")
                    }
                    // The machine's built-in controller, which is of this type.
                    (_, true) => format!("ide.{number}"),
                    (_, false) => format!("ide.{},unit={}", number / 2, number % 2),
                };
                let device = if medium == Medium::Cd { "ide-cd" } else { "ide-hd" };
                format!("{device},bus={address},{options}")
            }
        };
        line.pair("-device", device);
    }
}

struct CommandLine(Vec<String>);

impl CommandLine {
    fn flag(&mut self, name: &str) {
        self.0.push(name.to_owned());
    }
    fn pair(&mut self, name: &str, value: impl Into<String>) {
        self.0.extend([name.to_owned(), value.into()]);
    }
    fn json(&mut self, name: &str, value: serde_json::Value) {
        self.pair(name, value.to_string());
    }
}

#[cfg(test)]
mod tests {
    use qemu::process::parse_marker;

    use super::*;
    use crate::tests_support::{hardware_record, plan, spec};

    fn text(plan: &Plan<'_>) -> String {
        let words = argv(plan, &mut hardware_record());
        let mut text = String::new();
        for word in &words {
            text.push_str(if word.starts_with('-') && !text.is_empty() {
                "\n"
            } else if text.is_empty() {
                ""
            } else {
                " "
            });
            text.push_str(word);
        }
        text
    }

    #[test]
    fn command_line_with_tcg_tap_and_config_drive() {
        let spec = spec();
        assert_eq!(
            text(&plan(&spec)),
            r#"-name guest=6d1f3c58-5a1c-4c9b-8f0e-0a5d1c2b3e4f-run-7
-uuid 6d1f3c58-5a1c-4c9b-8f0e-0a5d1c2b3e4f
-smbios type=1,manufacturer=OpenStack Foundation,product=OpenStack Nova,serial=6d1f3c58-5a1c-4c9b-8f0e-0a5d1c2b3e4f,uuid=6d1f3c58-5a1c-4c9b-8f0e-0a5d1c2b3e4f,family=Virtual Machine
-nodefaults
-no-user-config
-display none
-vnc none
-sandbox on,obsolete=deny,elevateprivileges=deny,spawn=deny,resourcecontrol=deny
-machine pc-i440fx-7.2,usb=off,dump-guest-core=off
-accel tcg,thread=multi,tb-size=128
-cpu Westmere
-smp 1
-m 128M
-rtc base=utc
-device virtio-rng-pci,bus=pci.0,addr=0x2
-add-fd fd=8,set=1
-add-fd fd=9,set=2
-blockdev {"driver":"file","filename":"/dev/fdset/2","node-name":"base-file","read-only":true}
-blockdev {"backing":null,"driver":"qcow2","file":"base-file","node-name":"base","read-only":true}
-blockdev {"discard":"unmap","driver":"file","filename":"/dev/fdset/1","node-name":"disk-file"}
-blockdev {"backing":"base","discard":"unmap","driver":"qcow2","file":"disk-file","node-name":"disk"}
-device virtio-blk-pci,drive=disk,id=root,bootindex=1,bus=pci.0,addr=0x3
-add-fd fd=10,set=3
-blockdev {"driver":"file","filename":"/dev/fdset/3","node-name":"config-file","read-only":true}
-blockdev {"driver":"raw","file":"config-file","node-name":"config","read-only":true}
-device virtio-blk-pci,drive=config,id=config-drive,bus=pci.0,addr=0x4
-netdev tap,id=port-11111111-1111-4111-8111-111111111111,fd=11,vhost=off
-device virtio-net-pci,netdev=port-11111111-1111-4111-8111-111111111111,id=card-11111111-1111-4111-8111-111111111111,mac=fa:16:3e:00:00:01,host_mtu=1500,romfile=,bus=pci.0,addr=0x5
-device VGA,id=screen,bus=pci.0,addr=0x6
-chardev ringbuf,id=console,size=524288
-serial chardev:console
-action shutdown=pause
-chardev socket,id=monitor,fd=7,server=on,wait=off
-mon chardev=monitor,mode=control"#
        );
    }

    #[test]
    fn each_hardware_option_changes_only_its_own_arguments() {
        let mut spec = spec();
        spec.image.format = ImageFormat::Raw;
        let netdevs = vec![Netdev::User(",net=10.0.0.0/24".into())];
        let line = text(&Plan { accel: Accel::Kvm, config_drive: false, netdevs, ..plan(&spec) });
        for part in [
            "-accel kvm\n-cpu Westmere\n",
            "{\"driver\":\"raw\",\"file\":\"base-file\"",
            "-netdev user,id=port-11111111-1111-4111-8111-111111111111,net=10.0.0.0/24\n",
        ] {
            assert!(line.contains(part), "{part} is missing in {line}");
        }
        assert!(!line.contains("config-drive") && !line.contains("tcg"));
    }

    #[test]
    fn volume_at_boot_matches_hotplugged_volume() {
        let mut spec = spec();
        let id = "7e2a4d69-6b2d-4dac-9a1f-1b6e2d3c4f50".parse().unwrap();
        spec.volumes = vec![crate::tests_support::volume(id)];
        let line = text(&Plan { volumes: vec![VolumeBackend::File(12)], ..plan(&spec) });
        let wanted = r#"
-add-fd fd=12,set=16,opaque=volume-7e2a4d69-6b2d-4dac-9a1f-1b6e2d3c4f50
-blockdev {"discard":"unmap","driver":"file","filename":"/dev/fdset/16","node-name":"v7e2a4d69-6b2d-4dac-9-file"}
-blockdev {"backing":null,"discard":"unmap","driver":"qcow2","file":"v7e2a4d69-6b2d-4dac-9-file","node-name":"v7e2a4d69-6b2d-4dac-9-data"}
-blockdev {"discard":"unmap","driver":"raw","file":"v7e2a4d69-6b2d-4dac-9-data","node-name":"v7e2a4d69-6b2d-4dac-9-top"}
-device virtio-blk-pci,drive=v7e2a4d69-6b2d-4dac-9-top,id=volume-7e2a4d69-6b2d-4dac-9a1f-1b6e2d3c4f50,serial=7e2a4d69-6b2d-4dac-9a1f-1b6e2d3c4f50,bus=pci.0,addr=0x7
"#;
        assert!(line.contains(wanted), "{line}");
    }

    /// QEMU's error for a command line that it does not accept, without starting a guest.
    fn qemu_error_for(words: &[(&str, &str)]) -> String {
        let mut spec = spec();
        spec.hardware = words.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
        let wanted = crate::guest::hardware::wanted(&spec).unwrap();
        let mut recorded = hardware_record();
        if wanted.is_q35() {
            recorded.machine = "pc-q35-7.2".into();
        }
        let netdevs = vec![Netdev::User(String::new())];
        let dir = tempfile::tempdir().unwrap();
        let mut line = argv(&Plan { wanted, netdevs, ..plan(&spec) }, &mut recorded);
        // Use files in place of the descriptors that a real start passes.
        let file = |name: &str, bytes: u64| {
            let path = dir.path().join(name);
            std::fs::File::create(&path).unwrap().set_len(bytes).unwrap();
            path.to_str().unwrap().to_owned()
        };
        let raw = file("disk", 1 << 20);
        let flash = [file("code", 4 << 20), file("nvram", 1 << 20)];
        for word in &mut line {
            *word = word
                .replace("\"qcow2\"", "\"raw\"")
                .replace("\"backing\":\"base\",", "")
                .replace("\"backing\":null,", "");
            for (set, path) in [(1, &raw), (2, &raw), (3, &raw), (4, &flash[0]), (5, &flash[1])] {
                *word = word.replace(&format!("\"/dev/fdset/{set}\""), &format!("\"{path}\",\"locking\":\"off\""));
            }
        }
        let mut arguments = Vec::new();
        let mut words = line.into_iter().peekable();
        while let Some(word) = words.next() {
            match &*word {
                "-add-fd" | "-mon" | "-chardev"
                    if words.peek().is_some_and(|next| next.contains("fd=") || next.contains("=monitor")) =>
                {
                    drop(words.next())
                }
                _ => arguments.push(word),
            }
        }
        let mut qemu = std::process::Command::new("qemu-system-x86_64");
        let (input, mut quit) = std::io::pipe().unwrap();
        std::io::Write::write_all(&mut quit, b"quit\n").unwrap();
        let done = qemu.args(arguments).args(["-S", "-monitor", "stdio"]).stdin(input).output().unwrap();
        String::from_utf8_lossy(&done.stderr).into_owned()
    }

    #[test]
    fn qemu_accepts_every_hardware_option() {
        let models = |key: &'static str, values: &[&'static str]| {
            values.iter().map(|value| vec![(key, *value)]).collect::<Vec<_>>()
        };
        let mut all = models("hw_disk_bus", &["virtio", "scsi", "ide", "sata", "usb"]);
        all.extend(models("hw_vif_model", &["e1000", "e1000e", "rtl8139", "ne2k_pci", "pcnet", "vmxnet3"]));
        all.extend(models("hw_video_model", &["cirrus", "virtio", "vmvga", "bochs", "none"]));
        all.push(vec![("hw_disk_bus", "scsi"), ("hw_scsi_model", "lsilogic"), ("hw_cdrom_bus", "ide")]);
        all.push(vec![("hw_disk_bus", "scsi"), ("hw_scsi_model", "vmpvscsi"), ("hw_qemu_guest_agent", "yes")]);
        all.push(vec![
            ("hw_machine_type", "q35"),
            ("hw_disk_bus", "sata"),
            ("hw_cdrom_bus", "sata"),
            ("hw_vif_model", "e1000e"),
        ]);
        all.push(vec![("hw_firmware_type", "uefi"), ("os_type", "windows"), ("img_hide_hypervisor_id", "true")]);
        for words in all {
            assert_eq!(qemu_error_for(&words), "", "{words:?}");
        }
    }

    #[test]
    fn marker_round_trips_and_other_names_are_rejected() {
        let spec = spec();
        assert_eq!(parse_marker(&marker(spec.id, Run(41))), Some((spec.id, Run(41))));
        for other in ["guest=vm1", "guest=6d1f3c58-5a1c-4c9b-8f0e-0a5d1c2b3e4f-run-", "guest=x-run-1", ""] {
            assert_eq!(parse_marker(other), None);
        }
    }
}
