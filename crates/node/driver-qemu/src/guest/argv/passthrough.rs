//! The arguments for passthrough devices.

use driver::hardware::Firmware;
use node_pci::AttachedGroup;

use super::{CommandLine, Plan};
use crate::guest::hardware::{HardwareRecord, PASSTHROUGH};

/// The chassis number of the root ports, which no other port uses.
const CHASSIS: u8 = 200;
/// OVMF's default address window for 64-bit BARs.
const DEFAULT_WINDOW_BYTES: u64 = 32 << 30;

/// The address window that the BARs of `groups` need with their alignment, if it exceeds the default.
pub(crate) fn large_window_bytes(groups: &[AttachedGroup]) -> Option<u64> {
    let aligned: u64 = groups.iter().map(|group| group.bar_bytes.next_power_of_two()).sum();
    Some(aligned.next_power_of_two() * 2).filter(|bytes| *bytes > DEFAULT_WINDOW_BYTES)
}

/// Each IOMMU group becomes one device with a function for each member; on q35 behind its own root port.
pub(super) fn passthrough(plan: &Plan<'_>, recorded: &mut HardwareRecord, line: &mut CommandLine) {
    let is_attached = |request: &str| plan.passthrough.iter().any(|group| group.request == request);
    recorded.slots.retain(|name, _| name.strip_prefix(PASSTHROUGH).is_none_or(is_attached));
    for (index, group) in plan.passthrough.iter().enumerate() {
        let mut slot = recorded.address(&format!("{PASSTHROUGH}{}", group.request));
        if recorded.is_q35() {
            let port = format!("passthrough-{index}");
            line.pair("-device", format!("pcie-root-port,id={port},chassis={CHASSIS},slot={index},hotplug=off,{slot}"));
            slot = format!("bus={port},addr=0x0");
        }
        for (function, address) in group.functions.iter().enumerate() {
            let multifunction = if function == 0 && group.functions.len() > 1 { ",multifunction=on" } else { "" };
            line.pair(
                "-device",
                format!("vfio-pci,sysfsdev=/sys/bus/pci/devices/{address},{slot}.{function}{multifunction}"),
            );
        }
    }
    if let Some(bytes) = large_window_bytes(&plan.passthrough).filter(|_| plan.wanted.firmware == Firmware::Uefi) {
        line.pair("-fw_cfg", format!("name=opt/ovmf/X-PciMmio64Mb,string={}", bytes >> 20));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests_support::{hardware_record, plan, spec};

    #[test]
    fn group_is_one_device_in_a_recorded_slot() {
        let functions = ["01:00.0", "01:00.1"].map(|address| address.parse().unwrap()).to_vec();
        let gpu = AttachedGroup { request: "pci:gpu:0".into(), functions, bar_bytes: (64 << 30) + 4096 };
        let (spec, mut line) = (spec(), CommandLine(Vec::new()));
        let mut plan = Plan { passthrough: vec![gpu], ..plan(&spec) };
        plan.wanted.firmware = Firmware::Uefi;
        let mut recorded = HardwareRecord { machine: "pc-q35-7.2".into(), ..hardware_record() };
        passthrough(&plan, &mut recorded, &mut line);
        let values: Vec<&str> = line.0.iter().skip(1).step_by(2).map(String::as_str).collect();
        let expected = [
            "pcie-root-port,id=passthrough-0,chassis=200,slot=0,hotplug=off,bus=pcie.0,addr=0x2",
            "vfio-pci,sysfsdev=/sys/bus/pci/devices/0000:01:00.0,bus=passthrough-0,addr=0x0.0,multifunction=on",
            "vfio-pci,sysfsdev=/sys/bus/pci/devices/0000:01:00.1,bus=passthrough-0,addr=0x0.1",
            "name=opt/ovmf/X-PciMmio64Mb,string=262144",
        ];
        assert_eq!((values, recorded.slots.len()), (expected.to_vec(), 1));
        plan.passthrough.clear();
        passthrough(&plan, &mut recorded, &mut line);
        assert!(recorded.slots.is_empty());
    }
}
