//! The arguments for NICs.

use driver::hardware::NicModel;
use driver::{Nic, PortId};

use super::{CommandLine, Netdev, Plan};
use crate::guest::hardware::HardwareRecord;

const VIRTIO_NIC: &str = "virtio-net-pci";
/// The prefix of a NIC's QEMU device id, followed by the port id.
pub(crate) const NIC_ID_PREFIX: &str = "card-"; // Named for compatibility.

/// Its NICs; `hotplugged` ones are behind the bridge.
pub(super) fn nics(plan: &Plan<'_>, hotplugged: bool, recorded: &mut HardwareRecord, line: &mut CommandLine) {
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
