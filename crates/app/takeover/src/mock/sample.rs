//! The resources with which the mock starts, in the form of OpenStack's responses.
//!
//! The project `shop` has a running server, with a port on its own network and one on the shared VLAN `office`. It boots
//! from a volume in the Ceph pool `volumes`. The project `lab` is empty.

use serde_json::{Value, json};

use super::api::{State, merge};

pub(crate) const ADMIN_PROJECT: &str = "a0000000000040008000000000000001";
pub(crate) const SHOP: &str = "a0000000000040008000000000000002";
pub(crate) const LAB: &str = "a0000000000040008000000000000003";
pub(crate) const ADMIN_USER: &str = "b0000000000040008000000000000001";
pub(crate) const USER: &str = "b0000000000040008000000000000002";
const ROLE: &str = "b0000000000040008000000000000003";
pub(crate) const SERVER: &str = "c0000000-0000-4000-8000-000000000001";
pub(crate) const VOLUME: &str = "c0000000-0000-4000-8000-000000000002";
const VOLUME_TYPE: &str = "c0000000-0000-4000-8000-000000000003";
const ATTACHMENT: &str = "c0000000-0000-4000-8000-000000000004";
const FSID: &str = "c0000000-0000-4000-8000-000000000005";
pub(crate) const ROUTER: &str = "c0000000-0000-4000-8000-000000000006";
pub(crate) const BALANCER: &str = "c0000000-0000-4000-8000-000000000007";
const CREATED: &str = "2020-06-01T10:00:00Z";
const BACKEND: &str = "old-1@ceph#ceph";
pub(crate) const LAN: Network = Network(1);
pub(crate) const OFFICE: Network = Network(2);

/// The network with the subnet 10.NUMBER.0.0/24.
#[derive(Clone, Copy)]
pub(crate) struct Network(u8);

impl Network {
    pub(crate) fn id(self) -> String {
        format!("d0000000-0000-4000-8000-{:012}", self.0)
    }

    pub(crate) fn subnet_id(self) -> String {
        format!("d1000000-0000-4000-8000-{:012}", self.0)
    }

    /// The server's ports have the host number 10.
    pub(crate) fn port_id(self, host: u8) -> String {
        format!("d2000000-0000-4000-8000-{:06}{host:06}", self.0)
    }

    fn address(self, host: u8) -> String {
        format!("10.{}.0.{host}", self.0)
    }

    /// A port without a device.
    pub(crate) fn build_port(self, project: &str, host: u8) -> Value {
        let port = json!({
            "id": self.port_id(host), "network_id": self.id(), "mac_address": format!("fa:16:3e:00:{:02x}:{host:02x}", self.0),
            "fixed_ips": [{ "subnet_id": self.subnet_id(), "ip_address": self.address(host) }],
            "admin_state_up": true, "status": "DOWN", "device_id": "", "device_owner": "", "binding:vnic_type": "normal",
            "security_groups": [], "port_security_enabled": false,
        });
        add_standard_attributes(project, &port)
    }

    fn add(self, state: &mut State, project: &str, particular: &Value) {
        let mut network = json!({
            "id": self.id(), "admin_state_up": true, "mtu": 1450, "status": "ACTIVE", "subnets": [self.subnet_id()],
            "shared": false, "router:external": false, "port_security_enabled": true, "provider:segmentation_id": 20,
        });
        merge(&mut network, particular);
        state.insert("network/networks", add_standard_attributes(project, &network));
        let subnet = json!({
            "id": self.subnet_id(), "network_id": self.id(), "ip_version": 4, "enable_dhcp": true,
            "cidr": format!("{}/24", self.address(0)), "gateway_ip": self.address(1),
            "allocation_pools": [{ "start": self.address(2), "end": self.address(254) }],
        });
        state.insert("network/subnets", add_standard_attributes(project, &subnet));
        let mut port = self.build_port(SHOP, 10);
        merge(&mut port, &json!({ "device_id": SERVER, "device_owner": "compute:nova", "status": "ACTIVE" }));
        state.insert("network/ports", port);
    }
}

fn add_standard_attributes(project: &str, particular: &Value) -> Value {
    let mut body = json!({
        "name": "", "description": "", "project_id": project, "tenant_id": project, "tags": [],
        "created_at": CREATED, "updated_at": CREATED, "revision_number": 1,
    });
    merge(&mut body, particular);
    body
}

pub(super) fn populate(state: &mut State) {
    add_identity(state);
    LAN.add(state, SHOP, &json!({ "name": "lan", "provider:network_type": "vxlan" }));
    let office = json!({
        "name": "office", "shared": true, "provider:network_type": "vlan", "provider:physical_network": "physnet1",
    });
    OFFICE.add(state, ADMIN_PROJECT, &office);
    add_volume(state);
    add_server(state);
}

/// Gives `shop` a router whose gateway is in the office.
pub(crate) fn add_router(state: &mut State) {
    let mut gateway = OFFICE.build_port("", 2);
    merge(&mut gateway, &json!({ "device_id": ROUTER, "device_owner": "network:router_gateway" }));
    let external = json!({ "network_id": OFFICE.id(), "external_fixed_ips": gateway["fixed_ips"] });
    let router = json!({ "id": ROUTER, "name": "gate", "admin_state_up": true, "external_gateway_info": external });
    state.insert("network/extensions", json!({ "alias": "router" }));
    state.insert("network/routers", add_standard_attributes(SHOP, &router));
    state.insert("network/ports", gateway);
    state.find("network/networks", &OFFICE.id()).unwrap()["router:external"] = true.into();
}

/// Gives `shop` a load balancer without objects, whose VIP is in the office.
pub(crate) fn add_balancer(state: &mut State, provider: &str) {
    state.add_service("load-balancer", "octavia");
    let mut port = OFFICE.build_port(SHOP, 5);
    merge(&mut port, &json!({ "device_id": format!("lb-{BALANCER}"), "device_owner": "Octavia" }));
    let balancer = json!({
        "id": BALANCER, "name": "front", "project_id": SHOP, "provider": provider, "provisioning_status": "ACTIVE",
        "admin_state_up": true, "vip_port_id": port["id"], "vip_address": OFFICE.address(5), "listeners": [], "pools": [],
    });
    state.insert("octavia/lbaas/loadbalancers", balancer);
    state.insert("network/ports", port);
}

fn add_identity(state: &mut State) {
    state.insert("identity/domains", json!({ "id": "default", "name": "Default", "enabled": true }));
    for (id, name) in [(ADMIN_PROJECT, "admin"), (SHOP, "shop"), (LAB, "lab")] {
        let project = json!({
            "id": id, "name": name, "domain_id": "default", "parent_id": "default", "description": "", "enabled": true,
        });
        state.insert("identity/projects", project);
        state.insert("compute/os-quota-sets", json!({ "id": id, "cores": 20, "instances": 10, "ram": 51200 }));
        state.insert("volume/os-quota-sets", json!({ "id": id, "volumes": 10, "snapshots": 10, "gigabytes": 1000 }));
    }
    for (id, name) in [(ADMIN_USER, "admin"), (USER, "alice")] {
        state.insert("identity/users", json!({ "id": id, "name": name, "domain_id": "default", "enabled": true }));
    }
    state.insert("identity/roles", json!({ "id": ROLE, "name": "member", "domain_id": null }));
    let assignment = json!({ "scope": { "project": { "id": SHOP } }, "user": { "id": USER }, "role": { "id": ROLE } });
    state.insert("identity/role_assignments", assignment);
}

fn add_volume(state: &mut State) {
    state.insert("volume/types", json!({ "id": VOLUME_TYPE, "name": "ceph", "is_public": true, "extra_specs": {} }));
    state.fixed.insert(format!("volume/types/{VOLUME_TYPE}/encryption"), json!({}));
    let capabilities = json!({
        "storage_protocol": "ceph", "volume_backend_name": "ceph",
        "location_info": format!("ceph:/etc/ceph/ceph.conf:{FSID}:cinder:volumes"),
    });
    state.insert("volume/scheduler-stats/get_pools", json!({ "name": BACKEND, "capabilities": capabilities }));
    let volume = json!({
        "id": VOLUME, "name": "root", "status": "in-use", "size": 100, "availability_zone": "nova", "volume_type": "ceph",
        "created_at": "2020-06-01T10:00:00.000000", "user_id": USER, "bootable": "true", "encrypted": false,
        "attachments": [{ "attachment_id": ATTACHMENT, "server_id": SERVER, "device": "/dev/vda" }],
        "os-vol-tenant-attr:tenant_id": SHOP, "os-vol-host-attr:host": BACKEND,
    });
    state.insert("volume/volumes", volume);
}

fn add_server(state: &mut State) {
    let flavor = json!({
        "id": "small", "name": "old.small", "vcpus": 2, "ram": 512, "disk": 1, "swap": 0, "extra_specs": {},
        "OS-FLV-EXT-DATA:ephemeral": 0, "os-flavor-access:is_public": true,
    });
    state.insert("compute/flavors", flavor);
    // It has the members of all microversions.
    let embedded = json!({
        "id": "small", "original_name": "old.small", "vcpus": 2, "ram": 512, "disk": 1, "ephemeral": 0, "swap": 0,
        "extra_specs": {},
    });
    let describe_nic = |it: Network| json!({ "OS-EXT-IPS-MAC:mac_addr": it.build_port(SHOP, 10)["mac_address"] });
    let server = json!({
        "id": SERVER, "name": "web", "status": "ACTIVE", "tenant_id": SHOP, "user_id": USER, "created": CREATED,
        "flavor": embedded, "image": "", "metadata": {}, "config_drive": "", "locked": false, "locked_reason": null,
        "OS-EXT-AZ:availability_zone": "nova", "OS-EXT-SRV-ATTR:host": "old-1", "OS-EXT-SRV-ATTR:hostname": "web",
        "OS-EXT-SRV-ATTR:instance_name": "instance-00000001", "OS-EXT-SRV-ATTR:reservation_id": "r-00000001",
        "OS-EXT-SRV-ATTR:root_device_name": "/dev/vda", "OS-EXT-SRV-ATTR:user_data": null, "host_status": "UP",
        "OS-EXT-STS:task_state": null, "OS-EXT-STS:vm_state": "active", "OS-EXT-STS:power_state": 1,
        "addresses": { "lan": [describe_nic(LAN)], "office": [describe_nic(OFFICE)] },
        "os-extended-volumes:volumes_attached": [{ "id": VOLUME, "delete_on_termination": false }],
    });
    state.insert("compute/servers", server);
}
