//! Servers and load balancers on a provider network use only nodes with its physical network, and its loss is reported.

use std::time::Duration;

use cell_tests::{Cell, Client, until};
use serde_json::{Value, json};

const WITHIN: Duration = Duration::from_secs(60);
const BALANCERS: &str = "/load-balancer/v2/lbaas/loadbalancers";
const HOST: &str = "OS-EXT-SRV-ATTR:host";
const UNMAPPED: &str = "lacks the physical network lan";

/// Three nodes, of which only `node-1` has the physical network at first.
struct Site {
    cell: Cell,
    admin: Client,
}

impl Site {
    fn start() -> Site {
        let cell = Cell::start(3);
        let site = Site { admin: cell.admin(), cell };
        site.connect("node-1");
        site
    }

    fn connect(&self, node: &str) {
        self.cell.operator(&["config", "set", "--node", node, "network.physnets", "lan:br-lan"]);
    }

    fn disconnect(&self, node: &str) {
        self.cell.operator(&["config", "unset", "--node", node, "network.physnets"]);
    }

    fn create(&self, kind: &str, body: Value) -> String {
        let path = format!("/network/v2.0/{}s", kind.replace('_', "-"));
        self.admin.post(&path, &json!({ kind: body })).is(201).text(&format!("/{kind}/id"))
    }

    fn create_vlan(&self, vlan: u16) -> String {
        let body = json!({
            "provider:network_type": "vlan", "provider:physical_network": "lan", "provider:segmentation_id": vlan,
            "router:external": true, "mtu": 1280,
        });
        self.create("network", body)
    }

    fn create_subnet(&self, network: &str, cidr: &str) -> String {
        self.create("subnet", json!({ "network_id": network, "ip_version": 4, "cidr": cidr }))
    }

    fn boot(&self, name: &str, network: &str, options: &[(&str, Value)]) -> String {
        let mut body = self.admin.server(name);
        body["server"]["networks"] = json!([{ "uuid": network }]);
        for (key, value) in options {
            body["server"][key] = value.clone();
        }
        self.admin.post("/compute/v2.1/servers", &body).is(202).text("/server/id")
    }

    fn find_port(&self, server: &str) -> String {
        self.admin.get(&format!("/network/v2.0/ports?device_id={server}")).is(200).text("/ports/0/id")
    }

    fn await_port(&self, port: &str, host: &str, status: &str) {
        until(&format!("the port is {status} on {host}"), WITHIN, || {
            let shown = self.admin.get(&format!("/network/v2.0/ports/{port}")).is(200).body["port"].take();
            if shown["status"] == status && shown["binding:host_id"] == host { Ok(()) } else { Err(shown.to_string()) }
        });
    }

    fn await_output(&self, command: &[&str], expected: &str) {
        until(&format!("{command:?} prints {expected:?}"), WITHIN, || {
            let (_, text) = self.cell.operator_text(command);
            if text.contains(expected) { Ok(()) } else { Err(text) }
        });
    }
}

#[test]
fn server_follows_its_physical_network() {
    let site = Site::start();
    let admin = &site.admin;
    let network = site.create_vlan(7);
    let web = site.boot("web", &network, &[]);
    assert_eq!(admin.reaches(&web, "ACTIVE")[HOST], "node-1");
    let port = site.find_port(&web);
    site.await_port(&port, "node-1", "ACTIVE");
    let subnet = json!({ "subnet": { "network_id": network, "ip_version": 4, "cidr": "192.0.2.0/24" } });
    admin.post("/network/v2.0/subnets", &subnet).is(409);

    let forced = site.boot("forced", &network, &[("availability_zone", json!("nova:node-2"))]);
    let fault = admin.reaches(&forced, "ERROR")["fault"]["message"].to_string();
    assert!(fault.contains("1 × it is not connected to the server's provider networks"), "{fault}");
    let live =
        |host: Value| json!({ "os-migrateLive": { "host": host, "block_migration": true, "disk_over_commit": false } });
    let refused = admin.post(&format!("/compute/v2.1/servers/{web}/action"), &live(json!("node-2"))).is(400);
    assert!(refused.body.to_string().contains(UNMAPPED), "{}", refused.body);
    site.await_output(&["why-not", "web", "node-2"], UNMAPPED);
    site.await_output(&["node", "drain", "node-1", "--plan"], UNMAPPED);

    site.connect("node-3");
    site.disconnect("node-1");
    site.await_port(&port, "node-1", "DOWN");
    site.await_output(&["status"], &port);
    site.await_output(&["explain", "192.0.2.9", "web"], UNMAPPED);
    assert_eq!(site.cell.operator(&["node", "drain", "node-1", "--plan"])["servers"][0]["destination"], "node-3");
    admin.server_action(&web, &live(Value::Null));
    site.await_port(&port, "node-3", "ACTIVE");
    admin.reaches(&web, "ACTIVE");

    site.connect("node-2");
    site.disconnect("node-3");
    admin.server_action(&web, &json!({ "resize": { "flavorRef": "2" } }));
    assert_eq!(admin.reaches(&web, "VERIFY_RESIZE")[HOST], "node-2");

    // Servers that are placed together are refused at once.
    site.disconnect("node-2");
    let mut several = admin.server("several");
    several["server"]["networks"] = json!([{ "uuid": network }]);
    several["server"]["min_count"] = json!(2);
    let refused = admin.post("/compute/v2.1/servers", &several).is(409);
    assert!(refused.body.to_string().contains(UNMAPPED), "{}", refused.body);
    site.cell.audits_clean(WITHIN);
}

#[test]
fn new_interface_needs_the_physical_network() {
    let site = Site::start();
    let admin = &site.admin;
    let overlay = site.create("network", json!({}));
    site.create_subnet(&overlay, "10.9.0.0/24");
    let web = site.boot("web", &overlay, &[("availability_zone", json!("nova:node-2"))]);
    admin.reaches(&web, "ACTIVE");
    let network = site.create_vlan(7);
    let subport = site.create("port", json!({ "network_id": network }));
    let subports = json!([{ "port_id": subport, "segmentation_type": "inherit" }]);
    let trunk = json!({ "trunk": { "port_id": site.find_port(&web), "sub_ports": subports } });
    let add_subport = || admin.post("/network/v2.0/trunks", &trunk);
    let interface = json!({ "interfaceAttachment": { "net_id": network } });
    let attach = || admin.post(&format!("/compute/v2.1/servers/{web}/os-interface"), &interface);
    for refused in [add_subport().is(400), attach().is(400)] {
        assert!(refused.body.to_string().contains("not connected to the server's host"), "{}", refused.body);
    }
    site.connect("node-2");
    assert_eq!(add_subport().is(201).body["trunk"]["sub_ports"][0]["segmentation_id"], 7);
    site.await_port(&subport, "node-2", "ACTIVE");
    site.await_output(&["why-not", "web", "node-3"], UNMAPPED);
    site.await_port(&attach().is(200).text("/interfaceAttachment/port_id"), "node-2", "ACTIVE");
    site.disconnect("node-2");
    site.await_port(&subport, "node-2", "DOWN");
    site.await_output(&["status"], &subport);
}

#[test]
fn balancer_follows_the_networks_of_vip_and_members() {
    let site = Site::start();
    let subnet = site.create_subnet(&site.create_vlan(7), "192.0.2.0/24");
    site.disconnect("node-1");
    let body = json!({ "loadbalancer": { "name": "front", "vip_subnet_id": subnet } });
    let created = site.admin.post(BALANCERS, &body).is(201);
    let vip = created.text("/loadbalancer/vip_port_id");
    site.await_output(&["why", "front"], "on its provider networks");
    site.connect("node-2");
    site.await_port(&vip, "node-2", "ACTIVE");
    assert_eq!(site.cell.operator(&["node", "drain", "node-2", "--plan"])["load_balancers"][0]["plan"], "stays");
    site.connect("node-1");
    site.cell.operator(&["node", "drain", "node-2"]);
    site.await_port(&vip, "node-1", "ACTIVE");

    // It stays while no other node has the physical network, and fails over as soon as one has.
    site.disconnect("node-1");
    site.await_port(&vip, "node-1", "DOWN");
    site.await_output(&["status"], &vip);
    site.cell.operator(&["node", "undrain", "node-2"]);
    site.await_port(&vip, "node-2", "ACTIVE");

    site.cell.operator(&["config", "set", "--node", "node-3", "network.physnets", "lan:br-lan, dmz:br-dmz"]);
    let dmz = site.create("network", json!({ "provider:network_type": "flat", "provider:physical_network": "dmz" }));
    let pool = json!({ "pool": {
        "loadbalancer_id": created.text("/loadbalancer/id"), "protocol": "TCP", "lb_algorithm": "ROUND_ROBIN",
    }});
    site.await_output(&["why", "front"], "ACTIVE");
    let pool = site.admin.post("/load-balancer/v2/lbaas/pools", &pool).is(201).text("/pool/id");
    let subnet = site.create_subnet(&dmz, "198.51.100.0/24");
    let member = json!({ "member": { "address": "198.51.100.9", "protocol_port": 80, "subnet_id": subnet } });
    site.await_output(&["why", "front"], "ACTIVE");
    site.admin.post(&format!("/load-balancer/v2/lbaas/pools/{pool}/members"), &member).is(201);
    site.await_port(&vip, "node-3", "ACTIVE");
    site.cell.audits_clean(WITHIN);
}

#[test]
fn paths_through_the_site_are_explained() {
    let site = Site::start();
    site.connect("node-2");
    let lan = site.create_vlan(7);
    site.create_subnet(&lan, "192.0.2.0/24");
    let overlay = site.create("network", json!({}));
    let interface = json!({ "subnet_id": site.create_subnet(&overlay, "10.9.0.0/24") });
    let router = site.create("router", json!({ "external_gateway_info": { "network_id": lan } }));
    let path = format!("/network/v2.0/routers/{router}/add_router_interface");
    site.admin.ask("PUT", &path, Some(&interface)).expect("an answer").is(200);
    let servers = [("web", &lan, 1), ("db", &lan, 2), ("inner", &overlay, 3), ("leased", &site.create_vlan(8), 1)];
    let servers = servers.map(|(name, network, node)| {
        site.boot(name, network, &[("availability_zone", json!(format!("nova:node-{node}")))])
    });
    for server in &servers {
        site.admin.reaches(server, "ACTIVE");
    }
    let check = |from: &str, to: &str, is_reached: bool, reason: &str| {
        let explained = site.cell.operator(&["explain", from, to]);
        assert!(explained["reached"] == is_reached && explained.to_string().contains(reason), "{explained}");
    };
    check("web", "db", true, "share a network");
    check("web", "198.51.100.9", true, "the site's network");
    check("198.51.100.9", "web", false, "lets it in from 198.51.100.9");
    check("web", "leased", true, "the site's network");
    // The default group admits its members, but neither source address is known as one.
    check("leased", "web", false, "an address from the site");
    check("inner", "web", false, "lets it in from 192.0.2.");
    let port = site.admin.get(&format!("/network/v2.0/ports/{}", site.find_port(&servers[0]))).is(200);
    let group = port.text("/port/security_groups/0");
    let rule = json!({ "security_group_id": group, "direction": "ingress", "remote_ip_prefix": "192.0.2.0/24" });
    site.create("security_group_rule", rule);
    check("inner", "web", true, "sends it to the site's network");
    check("192.0.2.1", "leased", true, "by the rule");
    check("web", "inner", false, "no enabled router");
    let explained = site.cell.operator(&["explain", "inner", "web"]).to_string();
    assert!(!explained.contains("has not learned"), "the hosts share no network: {explained}");
    let body = json!({ "floatingip": { "floating_network_id": lan, "port_id": site.find_port(&servers[2]) } });
    let floating = site.admin.post("/network/v2.0/floatingips", &body).is(201).text("/floatingip/floating_ip_address");
    check("db", "inner", true, &floating);
    site.await_output(&["explain", "db", &floating], "an address of this cloud");
    site.disconnect("node-2");
    check("web", "db", false, UNMAPPED);
    check("db", "inner", false, UNMAPPED);
}
