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
                Netdev::Tap { queues, vhost } => tap(&backend, queues, vhost),
                Netdev::User(options) => format!("user,id={backend}{options}"),
            },
        );
        let address = recorded.nic_address(nic.port);
        line.pair("-device", nic_device(nic, device(plan.wanted.nic), &address, recorded));
    }
}

/// The `-netdev` value of a tap.
fn tap(id: &str, queues: &[i32], vhost: &[i32]) -> String {
    let list = |name: &str, fds: &[i32]| {
        let plural = if fds.len() > 1 { "s" } else { "" };
        format!("{name}{plural}={}", fds.iter().map(i32::to_string).collect::<Vec<_>>().join(":"))
    };
    let vhost = if vhost.is_empty() { "off".to_owned() } else { format!("on,{}", list("vhostfd", vhost)) };
    format!("tap,id={id},{},vhost={vhost}", list("fd", queues))
}

/// Whether this NIC device can have vhost-net and several queues.
pub(crate) fn is_virtio(device: &str) -> bool {
    device == VIRTIO_NIC
}

/// The queue pairs of a guest's NIC of this type.
pub(crate) fn nic_queues(device: &str, recorded: &HardwareRecord) -> u8 {
    if is_virtio(device) { recorded.nic_queues() } else { 1 }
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
pub(crate) fn nic_device(nic: &Nic, device: &str, address: &str, recorded: &HardwareRecord) -> String {
    let mut options = Vec::new();
    if is_virtio(device) {
        options.push(format!("host_mtu={},", nic.mtu));
        // Older kernels' vhost-net lacks queue reset: a guest that used it could not migrate to such a node.
        options.extend(recorded.io.map(|_| "queue_reset=off,rx_queue_size=1024,".to_owned()));
    }
    if let queues @ 2.. = nic_queues(device, recorded) {
        // One MSI-X vector for each direction of each pair, one for the control queue, and one for the configuration.
        options.push(format!("mq=on,vectors={},", 2 * queues + 2));
    }
    let options = options.concat();
    format!(
        "{device},netdev={},id={NIC_ID_PREFIX}{},mac={},{options}romfile=,{address}",
        backend(nic.port),
        nic.port,
        nic.mac
    )
}
