//! PCI devices and SR-IOV functions, through the emulated IOMMU.

use cell_tests::Guests;
use serde_json::{Value, json};

use super::site::{self, descriptors, shell};

const CARD: &str = "/sys/bus/pci/devices/0000:01:00.0";
/// A NIC of the host on the same wire as the card.
const PEER: &str = "/sys/bus/pci/devices/0000:00:11.0";
/// QEMU's `edu`, which cannot be reset.
const WITHOUT_RESET: &str = "0000:00:12.0";

/// Creates one virtual function, and returns the card's interface.
fn prepare_card() -> String {
    let interface = shell(&format!("ls {CARD}/net"));
    shell(&format!("ip link set {interface} up; echo 0 > {CARD}/sriov_numvfs; echo 1 > {CARD}/sriov_numvfs"));
    interface
}

fn start(devices: &Value) -> Guests {
    let mut cell = site::cell(1);
    // The first start creates the home.
    cell.run();
    cell.stop();
    cell.wait_agents_exit();
    let offers = cell.home().join("offers");
    std::fs::create_dir_all(&offers).expect("the home can be written");
    std::fs::write(offers.join("node-1.json"), json!({ "devices": devices }).to_string()).expect("so can the file");
    Guests::start(cell)
}

#[test]
fn device_belongs_to_one_guest_at_a_time() {
    prepare_card();
    let mut guests =
        start(&json!([{ "alias": "nic", "id": "8086:10ca" }, { "alias": "edu", "address": WITHOUT_RESET }]));
    let status = guests.cell.operator_text(&["status"]).1;
    assert!(status.contains(WITHOUT_RESET) && status.contains("reset"), "{status}");
    let listed = shell("$MAINSTAY_BIN node devices");
    assert!(listed.contains("8086:10ca") && listed.contains(WITHOUT_RESET), "{listed}");

    let more = json!({ "flavorRef": site::flavor(&guests, "nic", 1, &json!({ "pci_passthrough:alias": "nic:1" })) });
    let (first, address) = site::boot(&mut guests, "first", &more);
    assert_eq!(guests.ssh_output(&address, "cat /sys/bus/pci/devices/*/device | grep -c 0x10ca"), "1");
    assert_eq!(site::try_boot(&mut guests, "second", &more)["status"], "ERROR", "the only device is in use");
    guests.end_empty();

    let (third, _) = site::boot(&mut guests, "third", &more);
    assert_ne!(first, third);
    assert_eq!(descriptors(&guests, &third, "vfio-device"), 1);
    guests.end_empty();
}

#[test]
fn direct_port_carries_traffic_through_its_function() {
    let card = prepare_card();
    let peer = shell(&format!("ls {PEER}/net"));
    shell(&format!("ip address replace 192.0.2.1/24 dev {peer}; ip link set {peer} up"));
    let mut guests = start(&json!([{ "physical_network": "wire", "interface": card }]));
    let admin = guests.admin.clone();
    let (is_set, output) = guests.cell.operator_text(&["config", "set", "network.physnets", "wire:br-wire"]);
    assert!(is_set, "{output}");
    let network =
        json!({ "network": { "name": "wire", "provider:network_type": "flat", "provider:physical_network": "wire" } });
    let network = admin.post("/network/v2.0/networks", &network).is(201).text("/network/id");
    let subnet =
        json!({ "subnet": { "network_id": network, "cidr": "192.0.2.0/24", "ip_version": 4, "enable_dhcp": false } });
    admin.post("/network/v2.0/subnets", &subnet).is(201);
    let port =
        json!({ "port": { "network_id": network, "binding:vnic_type": "direct", "port_security_enabled": false } });
    let port = admin.post("/network/v2.0/ports", &port).is(201);
    let mac = port.text("/port/mac_address");

    let image = site::image(&guests, "generic", &json!({}));
    let more = json!({ "imageRef": image, "networks": [{ "port": port.text("/port/id") }] });
    let (_, address) = site::boot(&mut guests, "direct", &more);
    assert_eq!(guests.ssh_output(&address, "basename $(readlink /sys/class/net/eth0/device/driver)"), "igbvf");
    assert!(shell(&format!("ip neighbour show {address} dev {peer}")).contains(&mac));

    guests.end_empty();
    assert!(!shell(&format!("ip link show {card}")).contains(&mac), "the function is cleared");
}
