//! Offers and handovers on a simulated host.

mod host;

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use driver::pci::{DeviceRule, DirectNic, PciAddress, function_class, port_group};
use driver::{Assignment, DriverError, GuestId, PartClaim};

use crate::{AttachedGroup, Devices, survey};
use host::FakeHost;

const USER: u32 = 7;
const GPU: &str = "01:00.0";

fn guest(number: u8) -> GuestId {
    format!("00000000-0000-4000-8000-{number:012}").parse().unwrap()
}

fn rule(alias: &str, address: &str) -> DeviceRule {
    DeviceRule::Address(alias.parse().unwrap(), address.parse().unwrap())
}

fn claim(group: &str, address: &str, class: &str) -> Assignment {
    let part = address.parse::<PciAddress>().unwrap().part();
    let claim = PartClaim { part, group: group.into(), resources: [(class.to_owned(), 1)].into() };
    Assignment { parts: vec![claim], ..Assignment::default() }
}

fn gpu() -> Assignment {
    claim("pci:gpu:0", GPU, "CUSTOM_PCI_GPU")
}

/// A GPU with an audio function, in one group with its bridge.
fn host_with_gpu() -> Arc<FakeHost> {
    let fake = FakeHost::new();
    fake.add("00:01.0", "8086:1901", "0x060400", 1);
    let card = fake.add(GPU, "10de:1eb8", "0x030200", 1);
    fake.put(&format!("{card}/resource"), "0x0 0x0 0x0\n0x6000000000 0x67ffffffff 0x14220c");
    fake.add("01:00.1", "10de:10f8", "0x040300", 1);
    fake
}

fn open(fake: &Arc<FakeHost>, rules: &[DeviceRule]) -> Devices {
    let devices = Devices::open(fake.host(), &fake.path("state"));
    devices.offer(rules);
    devices
}

fn start(devices: &Devices, number: u8, assignment: &Assignment) -> Result<Vec<AttachedGroup>, DriverError> {
    devices.reserve(guest(number), assignment, &[])?;
    devices.attach(guest(number), assignment, USER)
}

fn remove(devices: &Devices, number: u8) {
    devices.reserve(guest(number), &Assignment::default(), &[]).unwrap();
}

fn refusal<T: std::fmt::Debug>(result: Result<T, DriverError>) -> String {
    let Err(DriverError::Refused(text)) = result else { panic!("{result:?} is no refusal") };
    text.to_string()
}

#[test]
fn unsafe_devices_are_not_offered() {
    let fake = host_with_gpu();
    fake.add_nic();
    fake.add("02:00.0", "1000:0001", "0x120000", 2);
    fake.add("03:00.0", "1000:0002", "0x120000", 2);
    let edu = fake.add("04:00.0", "1234:11e8", "0x00ff00", 4);
    std::fs::remove_file(fake.path(&format!("{edu}/reset"))).unwrap();
    let controller = fake.add("06:00.0", "144d:a808", "0x010802", 6);
    for (name, at) in [
        ("nvme0c0n1", format!("{controller}/nvme0c0n1")),
        ("nvme0n1", "sys/devices/virtual/nvme0n1".to_owned()),
        ("nvme0n1p2", "sys/devices/virtual/nvme0n1/nvme0n1p2".to_owned()),
    ] {
        fake.put(&format!("{at}/dev"), &format!("259:{}", name.len() + at.len()));
        fake.link(&format!("sys/class/block/{name}"), &at);
    }
    fake.put("proc/self/mountinfo", "29 1 0:27 / / rw - btrfs /dev/nvme0n1p2 rw");
    fake.add_interface(&fake.add("07:00.0", "8086:1533", "0x020000", 7), "eth7", true);
    fake.add_interface(&fake.add("08:00.0", "8086:1533", "0x020000", 8), "eth8", false);
    fake.put("addresses/eth8", "8: eth8 inet 192.0.2.8/24");
    fake.put("usr/share/misc/pci.ids", "10de  NVIDIA\n# comment\n\t1eb8  Tesla T4\n1234  Other\n\t10f8  Wrong");

    let expected = [
        Some("it is a bridge"),
        None,
        None,
        Some("also contains 0000:03:00.0"),
        Some("also contains 0000:02:00.0"),
        Some("no reset method"),
        Some("it has virtual functions"),
        None,
        None,
        Some("nvme0n1p2 is mounted"),
        Some("eth7 is up"),
        Some("eth8 has addresses"),
    ];
    let found = survey(&fake.host());
    assert_eq!(found.len(), expected.len());
    for (finding, expected) in found.iter().zip(expected) {
        let is_match = finding.obstacle.as_deref().zip(expected).is_none_or(|(why, part)| why.contains(part));
        assert!(is_match && finding.obstacle.is_some() == expected.is_some(), "{finding:?}");
    }
    assert_eq!([&found[1].description, &found[2].description], ["NVIDIA Tesla T4", "NVIDIA multimedia controller"]);

    let counts = |rules: &[DeviceRule]| {
        let devices = open(&fake, rules);
        (devices.parts().len(), devices.problems().len())
    };
    assert_eq!(counts(&[rule("a", "02:00.0"), rule("a", "03:00.0")]), (1, 0));
    assert_eq!(counts(&[rule("a", GPU), rule("b", "01:00.1"), rule("c", "0f:00.0")]), (0, 3));
    assert_eq!(counts(&[DeviceRule::Id("vf".parse().unwrap(), "8086:10ca".parse().unwrap())]), (2, 0));
    fake.put("sys/devices/bridge04/reset_subordinate", "");
    assert_eq!(counts(&[rule("edu", "04:00.0")]), (1, 0));
    fake.put("proc/interrupts", "  0:  9  IO-APIC  2-edge  timer");
    assert!(open(&fake, &[rule("gpu", GPU)]).problems()[0].contains("does not remap interrupts"));
    assert_eq!(fake.take_calls(), [""; 0]);
}

#[test]
fn group_is_reset_before_and_after_its_only_holder() {
    let fake = host_with_gpu();
    let devices = open(&fake, &[rule("gpu", GPU)]);
    let attached = start(&devices, 1, &gpu()).unwrap();
    assert_eq!((attached[0].functions.len(), attached[0].bar_bytes), (2, 32 << 30));
    let calls = fake.take_calls();
    assert_eq!(calls[..3], ["driver_override 01:00.0", "unbind 01:00.0", "drivers_probe 01:00.0"]);
    assert_eq!(calls[6..], ["reset 01:00.0", "reset 01:00.1", "owner 1 7"]);

    // The holder outlives the agent, and a change of the rules.
    let devices = open(&fake, &[rule("renamed", GPU)]);
    assert!(devices.parts().is_empty() && devices.problems()[0].contains("previous name"));
    assert!(refusal(start(&devices, 2, &gpu())).contains("belongs to the guest"));
    let neighbour = Devices::open(fake.host(), &fake.path("other"));
    neighbour.offer(&[rule("gpu", GPU)]);
    assert!(refusal(neighbour.reserve(guest(2), &gpu(), &[fake.path("state")])).contains("another node"));
    devices.offer(&[]);
    assert!(fake.take_calls().is_empty() && !neighbour.is_holder(guest(2)));
    start(&devices, 1, &gpu()).unwrap();
    fake.take_calls();
    remove(&devices, 1);
    assert_eq!(fake.take_calls(), ["owner 1 0", "reset 01:00.0", "reset 01:00.1"]);
    assert!(refusal(start(&devices, 2, &gpu())).contains("no longer offers"));
}

#[test]
fn failed_reset_withdraws_the_device() {
    let fake = host_with_gpu();
    let devices = open(&fake, &[rule("gpu", GPU)]);
    *fake.failing.lock() = Some("reset 01:00.1".into());
    assert!(refusal(start(&devices, 1, &gpu())).contains("its reset failed"));
    assert!(!fake.take_calls().contains(&"owner 1 7".to_owned()));
    remove(&devices, 1);
    assert_eq!((devices.parts().len(), devices.problems().len()), (0, 1));
    *fake.failing.lock() = None;
    assert!(refusal(start(&devices, 2, &gpu())).contains("is not offered"));
    devices.offer(&[rule("gpu", GPU)]);
    start(&devices, 2, &gpu()).unwrap();
}

#[test]
fn replaced_hardware_is_not_attached() {
    let fake = host_with_gpu();
    let devices = open(&fake, &[rule("gpu", GPU)]);
    devices.reserve(guest(1), &gpu(), &[]).unwrap();
    fake.put("sys/bus/pci/devices/0000:01:00.0/device", "20b5");
    assert!(refusal(start(&devices, 1, &gpu())).contains("has changed"));
    remove(&devices, 1);
    assert_eq!(fake.take_calls(), [""; 0]);
}

#[test]
fn crash_at_any_step_leaks_no_device() {
    // A start makes nine calls, and a removal three.
    for calls in 0..12 {
        let fake = host_with_gpu();
        let devices = open(&fake, &[rule("gpu", GPU)]);
        *fake.crash_after.lock() = Some(calls);
        let crashed = catch_unwind(AssertUnwindSafe(|| {
            start(&devices, 1, &gpu()).unwrap();
            remove(&devices, 1);
        }));
        assert!(crashed.is_err(), "{calls}");
        let devices = open(&fake, &[rule("gpu", GPU)]);
        assert!(refusal(start(&devices, 2, &gpu())).contains("belongs to the guest"), "{calls}");
        remove(&devices, 1);
        let last_owner = fake.take_calls().into_iter().rfind(|call| call.starts_with("owner"));
        assert!(last_owner.is_none_or(|call| call == "owner 1 0"), "{calls}");
        start(&devices, 2, &gpu()).unwrap();
        assert_eq!(fake.take_calls().iter().filter(|call| call.starts_with("reset")).count(), 2, "{calls}");
    }
}

#[test]
fn virtual_function_gets_and_loses_its_port() {
    let fake = FakeHost::new();
    fake.add_nic();
    let devices =
        open(&fake, &[DeviceRule::Functions { physical_network: "physnet1".into(), interface: "eth1".into() }]);
    assert_eq!(devices.parts().len(), 2);
    let port = guest(9).to_string().parse().unwrap();
    let mut assignment = claim(&port_group(port), "05:10.1", &function_class("physnet1"));
    assert!(refusal(start(&devices, 1, &assignment)).contains("has no direct port"));
    assignment.direct_nics =
        vec![DirectNic { port, mac: "fa:16:3e:00:00:09".into(), vlan: Some(30), spoof_check: false }];
    start(&devices, 1, &assignment).unwrap();
    let settings = ["eth1 vf 1 vlan 30", "eth1 vf 1 mac fa:16:3e:00:00:09", "eth1 vf 1 spoofchk off", "owner 51 7"];
    assert_eq!(fake.take_calls()[4..], settings);
    remove(&devices, 1);
    let cleared = ["eth1 vf 1 vlan 0", "eth1 vf 1 mac 00:00:00:00:00:00", "eth1 vf 1 spoofchk on"];
    assert_eq!(fake.take_calls()[2..], cleared);
}

#[test]
fn offered_device_names_its_numa_cell() {
    let fake = FakeHost::new();
    let device = fake.add(GPU, "10de:1eb8", "0x030200", 1);
    for (reported, expected) in [("1", "CUSTOM_NUMA_CELL_1"), ("-1", "")] {
        fake.put(&format!("{device}/numa_node"), reported);
        let part = open(&fake, &[rule("gpu", GPU)]).parts().remove(0);
        assert_eq!(part.traits.into_iter().collect::<String>(), expected);
    }
}
