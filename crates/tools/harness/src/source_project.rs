//! A project of another OpenStack, as the documents that a takeover reads from it.
//!
//! Each server has a port, a root disk and a volume. The first also has a snapshot, and optionally a floating IP.

use std::net::Ipv4Addr;

use serde_json::{Value, json};

/// The Ceph pool of all adopted disks.
pub const POOL: &str = "cinder";
/// The physical network of the external networks.
pub const PHYSICAL_NETWORK: &str = "lan";
const CREATED: &str = "2020-05-13T10:00:00Z";
const DOMAIN: &str = "company";

/// The shape of the project.
#[derive(Clone, Copy, Debug, Default)]
pub struct SourceProject {
    /// Distinguishes its ids from those of other projects.
    pub number: u16,
    /// The number of its servers, which share one network and one security group.
    pub servers: u32,
    /// Whether its disks are outside Ceph.
    pub is_copied: bool,
    /// Whether it has a router to an external network.
    pub has_gateway: bool,
    /// Whether its servers are shut off.
    pub is_stopped: bool,
    /// Whether a load balancer has the first server as its member.
    pub has_balancer: bool,
}

/// The part of an id that distinguishes the resources of a project.
#[derive(Clone, Copy)]
enum IdSpace {
    Network,
    Subnet,
    Group,
    Router,
    RouterPort,
    FloatingIp,
    Port,
    Server,
    Volume,
    Snapshot,
    Image,
    Balancer,
}

impl SourceProject {
    /// The project's id and name.
    pub fn id(self) -> String {
        format!("shop-{}", self.number)
    }

    /// Its documents, with the shared ones that they need.
    pub fn list_documents(self) -> Vec<Value> {
        let project = json!({ "id": self.id(), "name": self.id(), "domain_id": DOMAIN, "enabled": true });
        let mut documents = vec![
            share("domain", json!({ "id": DOMAIN, "name": DOMAIN, "enabled": true })),
            share("project", project.clone()),
            self.own("project_access", project),
            self.own("network", json!({ "id": self.uuid(IdSpace::Network, 0), "provider:network_type": "vxlan" })),
            self.own("subnet", self.describe_subnet(0, "10.0.0.0/8", "10.0.0.1")),
            self.own("security_group", json!({ "id": self.uuid(IdSpace::Group, 0), "name": "default" })),
        ];
        for number in 0..self.servers {
            let mut port = self.describe_port(IdSpace::Port, number, 0, server_address(number));
            port["device_id"] = self.uuid(IdSpace::Server, number).into();
            port["device_owner"] = "compute:nova".into();
            port["port_security_enabled"] = true.into();
            port["security_groups"] = json!([self.uuid(IdSpace::Group, 0)]);
            documents.push(self.own("port", port));
            documents.push(self.own("volume", self.describe_volume(number)));
            documents.push(self.own("server", self.describe_server(number)));
        }
        let snapshot = json!({
            "id": self.uuid(IdSpace::Snapshot, 0), "volume_id": self.uuid(IdSpace::Volume, 0), "status": "available",
            "size": 1, "created_at": CREATED, "os-extended-snapshot-attributes:project_id": self.id(),
            "mainstay:rbd": self.locate_volume(0),
        });
        documents.push(self.own("snapshot", snapshot));
        if self.has_gateway {
            documents.extend(self.list_routing());
        }
        if self.has_balancer {
            documents.extend(self.list_balancing());
        }
        documents
    }

    fn describe_server(self, number: u32) -> Value {
        let volume = self.uuid(IdSpace::Volume, number);
        json!({
            "id": self.uuid(IdSpace::Server, number), "name": format!("{}-{number}", self.id()),
            "status": if self.is_stopped { "SHUTOFF" } else { "ACTIVE" },
            "tenant_id": self.id(), "user_id": "ann", "created": CREATED, "metadata": { "role": "web" },
            "flavor": { "original_name": "old", "vcpus": 1, "ram": 128, "disk": 1, "extra_specs": {} },
            "image": { "id": self.uuid(IdSpace::Image, 0) },
            "OS-EXT-SRV-ATTR:user_data": "I2Nsb3VkLWNvbmZpZwo=", "OS-EXT-SRV-ATTR:root_device_name": "/dev/vda",
            "OS-EXT-SRV-ATTR:instance_name": format!("instance-{number:08x}"),
            "os-extended-volumes:volumes_attached": [{ "id": volume }],
            "mainstay:flavor_id": "old", "mainstay:image": {}, "mainstay:root_pool": (!self.is_copied).then_some(POOL),
            "mainstay:nics": [{ "port": self.uuid(IdSpace::Port, number) }],
            "mainstay:attachments": [{ "volume": volume, "device": "vdb", "delete_on_termination": true }],
        })
    }

    fn describe_volume(self, number: u32) -> Value {
        json!({
            "id": self.uuid(IdSpace::Volume, number), "status": "in-use", "size": 1, "created_at": CREATED,
            "volume_type": "__DEFAULT__", "os-vol-tenant-attr:tenant_id": self.id(), "user_id": "ann",
            "attachments": [{ "server_id": self.uuid(IdSpace::Server, number) }],
            "mainstay:rbd": self.locate_volume(number),
        })
    }

    fn locate_volume(self, number: u32) -> Option<Value> {
        let image = format!("volume-{}", self.uuid(IdSpace::Volume, number));
        (!self.is_copied).then(|| json!({ "pool": POOL, "image": image }))
    }

    fn list_routing(self) -> Vec<Value> {
        let external = self.uuid(IdSpace::Network, 1);
        let router_id = self.uuid(IdSpace::Router, 0);
        let network = json!({
            "id": external, "project_id": self.id(), "router:external": true, "provider:network_type": "vlan",
            "provider:physical_network": PHYSICAL_NETWORK, "provider:segmentation_id": 100 + self.number,
        });
        let mut interface = self.describe_port(IdSpace::RouterPort, 0, 0, Ipv4Addr::new(10, 0, 0, 1));
        interface["device_id"] = router_id.as_str().into();
        interface["device_owner"] = "network:router_interface".into();
        let router = json!({
            "id": router_id, "external_gateway_info": { "network_id": external },
            "mainstay:external_port": self.describe_port(IdSpace::RouterPort, 1, 1, Ipv4Addr::new(192, 0, 2, 2)),
        });
        let floating_ip = json!({
            "id": self.uuid(IdSpace::FloatingIp, 0), "floating_network_id": external, "floating_ip_address": "192.0.2.3",
            "port_id": self.uuid(IdSpace::Port, 0), "fixed_ip_address": server_address(0), "router_id": router_id,
            "mainstay:external_port": self.describe_port(IdSpace::RouterPort, 2, 1, Ipv4Addr::new(192, 0, 2, 3)),
            "mainstay:interfaces": [interface["id"]],
        });
        vec![
            share("network", network),
            share("subnet", self.describe_subnet(1, "192.0.2.0/24", "192.0.2.1")),
            self.own("router", router),
            self.own("port", interface),
            self.own("floating_ip", floating_ip),
        ]
    }

    fn list_balancing(self) -> [Value; 2] {
        let id = |number| self.uuid(IdSpace::Balancer, number);
        let vip = Ipv4Addr::new(10, 0, 0, 5);
        let mut port = self.describe_port(IdSpace::Balancer, 1, 0, vip);
        port["device_id"] = format!("lb-{}", id(0)).into();
        port["device_owner"] = "Octavia".into();
        port["mainstay:is_vip"] = true.into();
        let member = json!({ "id": id(2), "address": server_address(0), "protocol_port": 80, "weight": 3 });
        let pool =
            json!({ "id": id(3), "protocol": "TCP", "lb_algorithm": "ROUND_ROBIN", "mainstay:children": [member] });
        let listener = json!({ "id": id(4), "protocol": "TCP", "protocol_port": 80, "default_pool_id": pool["id"] });
        let balancer = json!({
            "id": id(0), "project_id": self.id(), "provider": "amphora", "provisioning_status": "ACTIVE",
            "vip_port_id": port["id"], "vip_address": vip, "created_at": CREATED,
            "mainstay:owns_port": true, "mainstay:listeners": [listener], "mainstay:pools": [pool],
        });
        [self.own("port", port), self.own("load_balancer", balancer)]
    }

    fn describe_subnet(self, network: u32, cidr: &str, gateway: &str) -> Value {
        json!({
            "id": self.uuid(IdSpace::Subnet, network), "network_id": self.uuid(IdSpace::Network, network),
            "project_id": self.id(), "cidr": cidr, "gateway_ip": gateway, "allocation_pools": [],
        })
    }

    fn describe_port(self, space: IdSpace, number: u32, network: u32, address: Ipv4Addr) -> Value {
        let mac_end = address.octets().map(|byte| format!("{byte:02x}")).join(":");
        json!({
            "id": self.uuid(space, number), "network_id": self.uuid(IdSpace::Network, network),
            "mac_address": format!("fa:16:{mac_end}"), "port_security_enabled": false,
            "fixed_ips": [{ "subnet_id": self.uuid(IdSpace::Subnet, network), "ip_address": address }],
        })
    }

    /// Nodes name devices by the first digits of an id, so those vary too.
    fn uuid(self, space: IdSpace, number: u32) -> String {
        let space = space as u32;
        let spread = (number ^ (u32::from(self.number) << 18) ^ (space << 28)).wrapping_mul(0x9e37_79b9);
        format!("{spread:08x}-{:04x}-4{space:03x}-8000-{number:04x}{spread:08x}", self.number, number = number & 0xffff)
    }

    fn own(self, kind: &str, body: Value) -> Value {
        let mut document = share(kind, body);
        document["project"] = self.id().into();
        document
    }
}

fn share(kind: &str, mut body: Value) -> Value {
    body["mainstay:source"] = "old".into();
    json!({ "kind": kind, "id": body["id"], "body": body })
}

fn server_address(number: u32) -> Ipv4Addr {
    Ipv4Addr::from_bits(Ipv4Addr::new(10, 0, 1, 0).to_bits() + number)
}
