//! Tests of profiles, their command lines, limits and probes.

use driver::hardware::Hardware;
use driver::{GuestSpec, PartClaim, Volume};
use qemu::accel::Accel;
use qemu::tools::Tools;
use qemu::{DiskIo, FileIo};
use serde_json::json;

use super::limits;
use super::profile::{BootNode, adapt, assign};
use super::support::IoSupport;
use crate::guest::argv::{Netdev, Plan, argv, fd};
use crate::guest::hardware::HardwareRecord;
use crate::tests_support::{hardware_record, plan, spec, volume};

const SUPPORT: IoSupport =
    IoSupport { vhost_net: true, disk_io: DiskIo::IoUring, discard: true, threaded_volumes: true, hyper_v: Some(true) };
const NODE: BootNode = BootNode { has_taps: true, support: SUPPORT };

fn wanted(properties: &[(&str, &str)]) -> Hardware {
    let properties = properties.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
    Hardware::from_properties(&properties).unwrap()
}

fn booted(spec: &GuestSpec, properties: &[(&str, &str)]) -> HardwareRecord {
    let mut recorded = hardware_record();
    assign(&mut recorded, spec, &wanted(properties), NODE).unwrap();
    recorded
}

fn line(spec: &GuestSpec, properties: &[(&str, &str)]) -> String {
    let plan = Plan { wanted: wanted(properties), accel: Accel::Kvm, ..plan(spec) };
    argv(&plan, &mut booted(spec, properties)).join(" ")
}

#[test]
fn new_guest_gets_the_fast_paths() {
    let (spec, file) = (GuestSpec { vcpus: 2, ..spec() }, tempfile::tempfile().unwrap());
    let netdevs = vec![Netdev::Tap { queues: vec![11, 12], vhost: vec![13, 14] }];
    let file_io = [(fd::DISK, FileIo::prepare(&file, DiskIo::Buffered))].into();
    let line = argv(&Plan { netdevs, file_io, ..plan(&spec) }, &mut booted(&spec, &[])).join(" ");
    for part in [
        "-object iothread,id=io0 ",
        "id=root,bootindex=1,werror=stop,bus=pci.0,addr=0x3,iothread=io0 ",
        r#""l2-cache-size":33554432"#,
        ",fds=11:12,vhost=on,vhostfds=13:14 ",
        "queue_reset=off,rx_queue_size=1024,mq=on,vectors=6,",
        "virtio-balloon-pci,id=balloon,free-page-reporting=on,bus=pci.0,addr=0x1e.0,",
        "virtio-tablet-pci,id=tablet,bus=pci.0,addr=0x1e.1,",
    ] {
        assert!(line.contains(part), "{part} is missing in {line}");
    }
}

#[test]
fn thread_of_volumes_follows_each_node() {
    let mut recorded = booted(&spec(), &[]);
    for threaded_volumes in [false, true] {
        adapt(&mut recorded, BootNode { support: IoSupport { threaded_volumes, ..SUPPORT }, ..NODE });
        assert_eq!(recorded.volume_thread().contains("iothread"), threaded_volumes);
        assert!(recorded.io_thread().contains("iothread"));
    }
}

#[test]
fn profile_follows_size_properties_and_claims() {
    let large = GuestSpec { vcpus: 256, ..spec() };
    assert_eq!(booted(&large, &[]).nic_queues(), 8);
    assert_eq!(booted(&large, &[("hw_vif_multiqueue_enabled", "false")]).nic_queues(), 1);
    assert!(!line(&GuestSpec { vcpus: 4, ..spec() }, &[("hw_vif_model", "e1000")]).contains("mq=on"));
    let windows = line(&spec(), &[("os_type", "windows")]);
    assert!(windows.contains("usb-tablet") && windows.contains(",hv-tlbflush,hv-ipi"), "{windows}");
    assert!(!line(&spec(), &[("hw_pointer_model", "ps2mouse")]).contains("tablet"));
    let mut dedicated = spec();
    dedicated.assignment.parts.push(PartClaim::default());
    assert!(booted(&dedicated, &[]).io.is_some_and(|io| !io.balloon));
}

#[test]
fn old_guest_keeps_its_slots_when_it_gets_a_profile() {
    let (spec, mut recorded) = (spec(), hardware_record());
    argv(&plan(&spec), &mut recorded);
    while recorded.slots.len() < 25 {
        recorded.address(&format!("device {}", recorded.slots.len()));
    }
    let before = recorded.slots.clone();
    assign(&mut recorded, &spec, &Hardware::default(), NODE).unwrap();
    assert!(argv(&plan(&spec), &mut recorded).join(" ").contains("balloon"));
    assert_eq!((recorded.check(), recorded.slots), (Ok(()), before));
}

#[test]
fn queue_count_from_another_node_is_bounded() {
    let mut described = json!(booted(&spec(), &[]));
    for (sent, used) in [(0, 1), (255, 8)] {
        described["io"]["nic_queues"] = sent.into();
        assert_eq!(serde_json::from_value::<HardwareRecord>(described.clone()).unwrap().nic_queues(), used);
    }
}

#[test]
fn limits_follow_the_volumes() {
    let ceph = |number: u64| Volume {
        pool: Some("volumes".into()),
        ..volume(format!("00000000-0000-4000-8000-{number:012}").parse().unwrap())
    };
    let of = |spec: &GuestSpec, added: Option<&Volume>| limits::of(spec, added, Accel::Kvm);
    let (bare, full) = (of(&spec(), None), GuestSpec { volumes: (0..250).map(ceph).collect(), ..spec() });
    assert!(of(&full, None).threads() >= bare.threads() + 250 * 15);
    assert_eq!(of(&full, Some(&ceph(0))), of(&full, None));
    assert!(of(&full, Some(&ceph(250))).threads() >= of(&full, None).threads() + 15);
    let local = Volume { pool: None, gib: 2048, ..ceph(0) };
    assert!(of(&spec(), Some(&local)).memory_mib() >= bare.memory_mib() + 256);
}

#[tokio::test]
async fn node_without_a_working_probe_falls_back() {
    let dir = tempfile::tempdir().unwrap();
    let tools = Tools { qemu_img: "false".into(), ..Tools::default() };
    let support = IoSupport::probe(&tools, dir.path(), None, Accel::Tcg).await;
    assert_eq!((support.disk_io, support.hyper_v), (DiskIo::Buffered, None));
    assert!(support.fallbacks().iter().any(|text| text.starts_with("no direct I/O")));
    assert_eq!((SUPPORT.fallbacks().len(), std::fs::read_dir(dir.path()).unwrap().count()), (0, 0));
}
