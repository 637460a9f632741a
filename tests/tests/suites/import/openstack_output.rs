//! The client calls of `virt-v2v -o openstack` 2.2, in its order, for a guest that stands in for its conversion server.

use cell_tests::until;
use serde_json::Value;

use super::office::{Office, WITHIN};

/// The properties that it sets for a Debian guest.
const IMAGE_PROPERTIES: &str = "architecture=x86_64 hypervisor_type=kvm vm_mode=hvm hw_disk_bus=virtio \
    hw_vif_model=virtio hw_video_model=vga hw_machine_type=q35 os_type=linux os_distro=debian hw_cpu_sockets=1 \
    hw_cpu_cores=1 hw_cpu_threads=1 os_version=12.15 hw_rng_model=virtio";
/// It finds a disk by this many characters of the volume's id.
const SERIAL_PREFIX: usize = 16;

#[test]
fn volumes_become_a_server_that_is_evacuated() {
    let mut office = Office::create(62);
    office.run(&format!(
        "openstack keypair create --public-key id_ed25519.pub key
         openstack security group rule create --protocol tcp --dst-port 22 default
         network=$(openstack network show -f value -c id office)
         openstack server create --image tiny --flavor m1.tiny --key-name key --nic net-id=$network,v4-fixed-ip={} \
           --wait converter",
        office.vm_address()
    ));
    until("the converter accepts SSH", WITHIN, || office.login.run(&office.vm_address(), "true"));
    replay_conversion(&office);

    // A server can be evacuated only if its volumes, which are on the converter's host, are not on its own.
    let volume_host = office.find_host("converter");
    let other = office.rig.hosts().into_iter().rfind(|host| host.name() != volume_host).expect("there are two nodes");
    let control = office.rig.control().remove(0);
    office.run(&format!(
        "OS_CLOUD=admin openstack compute service set --disable {volume_host} nova-compute
         openstack server create --flavor m1.medium --network office --volume web-sda --wait web
         OS_CLOUD=admin openstack compute service set --enable {volume_host} nova-compute"
    ));
    assert_eq!(office.find_host("web"), other.name());
    office.rig.power_off(&other);
    until("the host is fenced", WITHIN, || office.rig.command(&control, &["node", "fence", &other.name(), "--is-off"]));
    until("the server is evacuated", WITHIN, || {
        let host = office.find_host("web");
        if host == volume_host { Ok(()) } else { Err(host) }
    });
}

fn replay_conversion(office: &Office) {
    office.run("openstack token issue");
    let volumes = ["web-sda", "web-sdb", "web-sdc"].map(|name| create_volume(office, name));
    for id in &volumes {
        office.run(&format!("openstack server add volume converter {id}"));
        let search = format!("grep {} /sys/block/*/serial", &id[..SERIAL_PREFIX]);
        until("the guest has the disk", WITHIN, || office.login.run(&office.vm_address(), &search));
    }
    let properties = IMAGE_PROPERTIES.replace(' ', " --image-property ");
    office.run(&format!("openstack volume set --bootable --image-property {properties} {}", volumes[0]));
    for (number, id) in (1..).zip(&volumes) {
        office.run(&format!(
            "openstack volume set --description 'web disk {number}/3 converted by virt-v2v' \
               --property virt_v2v_version=2.2.0 --property 'virt_v2v_conversion_date=2026/01/02 03:04:05' \
               --property virt_v2v_guest_name=web --property virt_v2v_disk_index={number}/3 {id}"
        ));
    }
    // It does not wait between these, and does not repeat one that is refused.
    office.run(&format!("for id in {}; do openstack server remove volume converter $id; done", volumes.join(" ")));
    for id in &volumes {
        wait_until_available(office, id, "detaching");
    }
}

fn create_volume(office: &Office, name: &str) -> String {
    let command =
        format!("openstack volume create -f json --size 1 --description 'virt-v2v temporary volume for web' {name}");
    let id = read_field(&office.run(&command), "id");
    // Any other status ends the conversion.
    wait_until_available(office, &id, "creating");
    id
}

fn wait_until_available(office: &Office, id: &str, transient: &str) {
    let status = until("the volume's status changes", WITHIN, || {
        let status = read_field(&office.run(&format!("openstack volume show -f json {id}")), "status");
        if status == transient { Err(status) } else { Ok(status) }
    });
    assert_eq!(status, "available");
}

fn read_field(output: &str, name: &str) -> String {
    let shown: Value = serde_json::from_str(output).expect("the client prints JSON");
    shown[name].as_str().unwrap_or_else(|| panic!("no {name} in {output}")).to_owned()
}
