//! Network resources and their connections return unchanged, without overwriting anything or granting a right.

use std::time::Duration;

use cell_tests::{Cell, Client, until};
use serde_json::{Value, json};

use crate::tenant::member;

const WITHIN: Duration = Duration::from_secs(60);
const COLLECTIONS: [&str; 12] = [
    "address-scopes",
    "subnetpools",
    "qos/policies",
    "address-groups",
    "security-groups",
    "networks",
    "subnets",
    "ports",
    "trunks",
    "routers",
    "floatingips",
    "rbac-policies",
];

/// A client of the network API, which can reverse its requests as `terraform destroy` does.
struct Project {
    client: Client,
    teardown: Vec<Request>,
}

/// A `PUT`, or without a body a `DELETE`.
struct Request {
    path: String,
    body: Option<Value>,
}

impl Project {
    fn new(client: Client) -> Project {
        Project { client, teardown: Vec::new() }
    }

    fn create(&mut self, collection: &str, attributes: Value) -> String {
        let plural = collection.rsplit('/').next().expect("a name").replace('-', "_").replace("policies", "policys");
        let kind = plural.strip_suffix('s').expect("a plural");
        let created = self.client.post(&format!("/network/v2.0/{collection}"), &json!({ kind: attributes }));
        let id = created.is(201).text(&format!("/{kind}/id"));
        self.teardown.push(Request { path: format!("{collection}/{id}"), body: None });
        id
    }

    fn create_subnet(&mut self, network: &str, cidr: &str) -> String {
        self.create("subnets", json!({ "network_id": network, "ip_version": 4, "cidr": cidr }))
    }

    fn get(&self, path: &str) -> Value {
        let body = self.client.get(&format!("/network/v2.0/{path}")).is(200).body;
        body.as_object().and_then(|fields| fields.values().next()).expect("one field").clone()
    }

    fn put(&self, path: &str, body: &Value) {
        self.client.ask("PUT", &format!("/network/v2.0/{path}"), Some(body)).expect("an answer").is(200);
    }

    fn delete(&self, path: &str) {
        self.client.delete(&format!("/network/v2.0/{path}")).is(204);
    }

    /// Sets an attribute, which the teardown clears.
    fn set(&mut self, kind: &str, id: &str, attribute: &str, value: Value) {
        let path = format!("{kind}s/{id}");
        let empty = if value.is_array() { json!([]) } else { Value::Null };
        self.put(&path, &json!({ kind: { attribute: value } }));
        self.teardown.push(Request { path, body: Some(json!({ kind: { attribute: empty } })) });
    }

    /// Calls an action `add_NAME`, which the teardown reverses with `remove_NAME`.
    fn add(&mut self, path: &str, name: &str, body: Value) {
        self.put(&format!("{path}/add_{name}"), &body);
        self.teardown.push(Request { path: format!("{path}/remove_{name}"), body: Some(body) });
    }

    /// A network behind a router with a gateway on `external`.
    fn create_routed_network(&mut self, external: &str) -> String {
        let network = self.create("networks", json!({ "name": "inner" }));
        let subnet = self.create_subnet(&network, "192.168.1.0/24");
        let router = self.create("routers", json!({ "external_gateway_info": { "network_id": external } }));
        self.add(&format!("routers/{router}"), "router_interface", json!({ "subnet_id": subnet }));
        network
    }

    fn destroy(&self) {
        for Request { path, body } in self.teardown.iter().rev() {
            match body {
                Some(body) => self.put(path, body),
                None => self.delete(path),
            }
        }
    }

    fn list_all(&self) -> Vec<Value> {
        let mut all = COLLECTIONS.map(|collection| self.get(collection));
        all.iter_mut().for_each(normalize);
        all.into()
    }

    #[track_caller]
    fn assert_shows(&self, expected: &[Value]) {
        for (shown, expected) in self.list_all().iter().zip(expected) {
            assert_eq!(shown.to_string(), expected.to_string());
        }
    }

    fn plan(&self, selection: &Value) -> Value {
        self.client.post("/recycle-bin/v1/plans", &json!({ "undo": selection })).is(200).body["plan"].clone()
    }

    #[track_caller]
    fn assert_conflict(&self, selection: &Value, cause: &str) {
        let plan = self.plan(selection);
        let is_named = |item: &Value| item["status"] == "conflict" && item["reason"].to_string().contains(cause);
        assert!(plan["items"].as_array().expect("a list").iter().any(is_named), "{cause}: {plan}");
    }

    #[track_caller]
    fn undo(&self, selection: &Value) {
        let plan = self.plan(selection);
        assert!(!plan.to_string().contains("\"conflict\""), "{plan}");
        let id = self.client.post("/recycle-bin/v1/undos", &json!({ "undo": selection })).is(202).text("/undo/id");
        let run = until("the undo has ended", WITHIN, || {
            let run = self.client.get(&format!("/recycle-bin/v1/undos/{id}")).is(200).body;
            if run["undo"]["status"] == "running" { Err(run.to_string()) } else { Ok(run) }
        });
        assert_eq!(run["undo"]["status"], "done", "{run}");
    }

    fn list_retained(&self) -> Vec<Value> {
        let page = self.client.get("/recycle-bin/v1/entries").is(200).body;
        let entries = page["entries"].as_array().expect("a list").iter();
        entries.filter(|entry| entry["state"] == "retained").map(|entry| entry["resource_id"].clone()).collect()
    }
}

/// Drops the stamps of changes, the status that nodes report, and the order of lists.
fn normalize(value: &mut Value) {
    if let Some(fields) = value.as_object_mut() {
        fields.retain(|name, _| !["updated_at", "revision_number", "status"].contains(&name.as_str()));
        fields.values_mut().for_each(normalize);
    } else if let Some(items) = value.as_array_mut() {
        items.iter_mut().for_each(normalize);
        items.sort_by_cached_key(Value::to_string);
    }
}

fn select_recent() -> Value {
    json!({ "since": "1h" })
}

fn select(id: &str) -> Value {
    json!({ "resources": [id] })
}

struct Lab {
    cell: Cell,
    admin: Project,
    ann: Project,
    external: String,
}

fn start_lab() -> Lab {
    let cell = Cell::start(1);
    let mut admin = Project::new(cell.admin());
    let ann = Project::new(member(&admin.client));
    let external = admin.create("networks", json!({ "router:external": true }));
    admin.create_subnet(&external, "203.0.113.0/29");
    Lab { cell, admin, ann, external }
}

fn build_topology(ann: &mut Project, external: &str, partner: &str) {
    let scope = ann.create("address-scopes", json!({ "name": "scope", "ip_version": 4 }));
    let pool = json!({ "name": "pool", "prefixes": ["172.20.0.0/16"], "address_scope_id": scope });
    let pool = ann.create("subnetpools", pool);
    let network = ann.create("networks", json!({ "name": "net", "description": "text", "mtu": 1400 }));
    let share = json!({ "object_type": "network", "object_id": network, "action": "access_as_shared", "target_tenant": partner });
    ann.create("rbac-policies", share);
    let subnet = json!({ "network_id": network, "ip_version": 4, "cidr": "172.20.1.0/24", "subnetpool_id": pool });
    let subnet = ann.create("subnets", subnet);
    let route = json!([{ "destination": "10.99.0.0/16", "nexthop": "172.20.1.9" }]);
    ann.set("subnet", &subnet, "host_routes", route.clone());
    let router = ann.create("routers", json!({ "name": "edge" }));
    ann.set("router", &router, "external_gateway_info", json!({ "network_id": external }));
    ann.add(&format!("routers/{router}"), "router_interface", json!({ "subnet_id": subnet }));
    ann.set("router", &router, "routes", route);

    let office = ann.create("address-groups", json!({ "name": "office", "addresses": ["192.0.2.0/24"] }));
    let groups = ["web", "db"].map(|name| ann.create("security-groups", json!({ "name": name })));
    for (group, other) in groups.iter().zip(groups.iter().rev()) {
        let rule = json!({ "security_group_id": group, "direction": "ingress", "remote_group_id": other });
        ann.create("security-group-rules", rule);
        // These rules are deleted only with the groups.
        ann.teardown.pop();
    }
    let ssh = json!({ "security_group_id": groups[0], "direction": "ingress", "protocol": "tcp",
        "port_range_min": 22, "port_range_max": 22, "remote_address_group_id": office });
    ann.create("security-group-rules", ssh);

    let port = json!({ "network_id": network, "allowed_address_pairs": [{ "ip_address": "10.99.0.0/16" }] });
    let web = ann.create("ports", port);
    ann.set("port", &web, "security_groups", json!(groups));
    let child = ann.create("ports", json!({ "network_id": network, "name": "child" }));
    let trunk = ann.create("trunks", json!({ "port_id": web }));
    let subports = json!({ "sub_ports": [{ "port_id": child, "segmentation_type": "vlan", "segmentation_id": 7 }] });
    ann.add(&format!("trunks/{trunk}"), "subports", subports);
    let associated = ann.create("floatingips", json!({ "floating_network_id": external }));
    ann.set("floatingip", &associated, "port_id", json!(web));
    let forwarded = ann.create("floatingips", json!({ "floating_network_id": external }));
    forward(ann, &forwarded, &child, 80);

    // Its deletion removes addresses from the ports above.
    let slaac = json!({ "network_id": network, "ip_version": 6, "cidr": "fd00:1::/64", "ipv6_address_mode": "slaac" });
    ann.create("subnets", slaac);
    let second = ann.create("networks", json!({}));
    let v4 = ann.create_subnet(&second, "172.21.0.0/24");
    let v6 = ann.create("subnets", json!({ "network_id": second, "ip_version": 6, "cidr": "fd00:2::/64" }));
    let bare = ann.create("ports", json!({ "network_id": second, "fixed_ips": [] }));
    ann.set("port", &bare, "fixed_ips", json!([{ "subnet_id": v4 }]));
    let dual = ann.create("ports", json!({ "network_id": second, "name": "dual" }));
    ann.teardown.pop();
    ann.put(&format!("routers/{router}/add_router_interface"), &json!({ "port_id": dual }));
    for subnet in [v4, v6] {
        let path = format!("routers/{router}/remove_router_interface");
        ann.teardown.push(Request { path, body: Some(json!({ "subnet_id": subnet })) });
    }
}

fn forward(project: &mut Project, floating_ip: &str, port: &str, number: u16) {
    let fixed = &project.get(&format!("ports/{port}"))["fixed_ips"][0]["ip_address"];
    let forwarding = json!({ "protocol": "tcp", "internal_port_id": port, "internal_ip_address": fixed,
        "internal_port": number, "external_port": number });
    project.create(&format!("floatingips/{floating_ip}/port_forwardings"), forwarding);
}

#[test]
fn destroyed_topology_returns_unchanged() {
    let Lab { cell, mut admin, mut ann, external } = start_lab();
    let qos = admin.create("qos/policies", json!({ "name": "slow" }));
    admin.create(&format!("qos/policies/{qos}/bandwidth_limit_rules"), json!({ "max_kbps": 1000 }));
    let open = admin.create("networks", json!({ "qos_policy_id": qos }));
    let share =
        json!({ "object_type": "network", "object_id": open, "action": "access_as_shared", "target_tenant": "*" });
    admin.create("rbac-policies", share);
    build_topology(&mut ann, &external, &admin.client.project);
    let before = admin.list_all();
    for _ in 0..2 {
        ann.destroy();
        admin.destroy();
        cell.audits_clean(WITHIN);
        ann.assert_conflict(&select_recent(), &external);
        admin.undo(&select_recent());
        let plan = ann.plan(&select_recent());
        assert!(plan["firewall_rules"].to_string().contains("web: ingress tcp port 22 from address group"), "{plan}");
        assert_eq!(plan["public_addresses"].as_array().unwrap().len(), 5, "{plan}");
        assert!(plan["sharing"].to_string().contains(&admin.client.project), "{plan}");
        ann.undo(&select_recent());
        admin.assert_shows(&before);
        assert_eq!(ann.list_retained(), [""; 0]);
    }
    cell.audits_clean(WITHIN);
}

#[test]
fn deletions_beyond_one_transaction_return_in_full() {
    let Lab { cell, mut ann, external, .. } = start_lab();
    let wide = ann.create("networks", json!({}));
    for number in 0..70 {
        ann.create_subnet(&wide, &format!("10.1.{number}.0/24"));
    }
    let network = ann.create_routed_network(&external);
    let port = ann.create("ports", json!({ "network_id": network }));
    let floating_ip = ann.create("floatingips", json!({ "floating_network_id": external }));
    for number in 1..=100 {
        forward(&mut ann, &floating_ip, &port, number);
    }
    let subports = (1..=50).map(|vlan| {
        let child = ann.create("ports", json!({ "network_id": network }));
        json!({ "port_id": child, "segmentation_type": "vlan", "segmentation_id": vlan })
    });
    let trunk = json!({ "port_id": port, "sub_ports": subports.collect::<Vec<_>>() });
    let trunk = ann.create("trunks", trunk);
    let before = ann.list_all();
    for path in [format!("networks/{wide}"), format!("trunks/{trunk}"), format!("ports/{port}")] {
        ann.delete(&path);
    }
    ann.undo(&json!({ "resources": [wide, port] }));
    ann.assert_shows(&before);
    cell.audits_clean(WITHIN);
}

#[test]
fn undo_replaces_no_address_or_association() {
    let Lab { cell, mut ann, external, .. } = start_lab();
    let network = ann.create_routed_network(&external);
    let fixed = json!({ "network_id": network, "fixed_ips": [{ "ip_address": "192.168.1.5" }] });
    let first = ann.create("ports", fixed.clone());
    let floating_ip = ann.create("floatingips", json!({ "floating_network_id": external, "port_id": first }));
    let before = ann.list_all();
    ann.delete(&format!("ports/{first}"));
    let second = ann.create("ports", fixed);
    ann.assert_conflict(&select_recent(), "192.168.1.5 is in use");
    ann.set("port", &second, "fixed_ips", json!([{ "ip_address": "192.168.1.6" }]));
    ann.set("floatingip", &floating_ip, "port_id", json!(second));
    ann.assert_conflict(&select_recent(), &format!("associated with the port {second}"));
    ann.delete(&format!("ports/{second}"));
    ann.undo(&select(&first));
    ann.assert_shows(&before);

    // Terraform's `delete_default_rules`.
    let group = format!("security-groups/{}", ann.create("security-groups", json!({ "name": "closed" })));
    for rule in ann.get(&group)["security_group_rules"].as_array().unwrap() {
        ann.delete(&format!("security-group-rules/{}", rule["id"].as_str().unwrap()));
    }
    ann.delete(&group);
    ann.undo(&select("closed"));
    assert_eq!(ann.get(&group)["security_group_rules"], json!([]));
    cell.audits_clean(WITHIN);
}

#[test]
fn plan_names_conflicts_behind_deleted_needs() {
    let Lab { cell, mut admin, mut ann, external } = start_lab();
    let routed = ann.create_routed_network(&external);
    let port = ann.create("ports", json!({ "network_id": routed }));
    let router = format!("routers/{}", ann.get("routers")[0]["id"].as_str().unwrap());
    let pool = json!({ "name": "pool", "prefixes": ["172.20.0.0/24"], "default_prefixlen": 24, "shared": true });
    let pool = admin.create("subnetpools", pool);
    let allocate = |project: &mut Project| {
        let network = project.create("networks", json!({}));
        project.create("subnets", json!({ "network_id": network, "ip_version": 4, "subnetpool_id": pool }))
    };
    let apply = |ann: &mut Project| {
        ann.teardown.clear();
        ann.create("floatingips", json!({ "floating_network_id": external, "port_id": port }));
        let network = ann.create("networks", json!({}));
        let subnet = ann.create_subnet(&network, "10.3.0.0/24");
        ann.add(&router, "router_interface", json!({ "subnet_id": subnet }));
        allocate(ann)
    };
    let pooled = apply(&mut ann);
    ann.destroy();
    apply(&mut ann);
    for cause in ["it has the floating IP", "overlaps 10.3.0.0/24", "has 172.20.0.0/24 from its pool"] {
        ann.assert_conflict(&select_recent(), cause);
    }
    ann.destroy();
    allocate(&mut admin);
    ann.undo(&select(&pooled));
    assert_eq!(ann.get(&format!("subnets/{pooled}"))["subnetpool_id"], Value::Null);
    cell.audits_clean(WITHIN);
}

#[test]
fn tenant_regains_no_revoked_access() {
    let Lab { cell, mut admin, mut ann, external } = start_lab();
    let network = admin.create("networks", json!({ "shared": true }));
    admin.create_subnet(&network, "10.2.0.0/24");
    let group = admin.create("security-groups", json!({ "name": "common" }));
    let share = json!({ "object_type": "security_group", "object_id": group, "action": "access_as_shared",
        "target_tenant": ann.client.project });
    let share = admin.create("rbac-policies", share);
    let port = ann.create("ports", json!({ "network_id": network, "security_groups": [group] }));
    let spoofer = ann.create("ports", json!({ "network_id": network }));
    admin.set("port", &spoofer, "allowed_address_pairs", json!([{ "ip_address": "10.2.0.1" }]));
    let floating_ip = ann.create("floatingips", json!({ "floating_network_id": external }));
    ann.destroy();

    ann.assert_conflict(&select(&spoofer), "only an administrator");
    admin.undo(&json!({ "resources": [spoofer], "project_id": ann.client.project }));
    ann.delete(&format!("ports/{spoofer}"));
    admin.set("network", &external, "router:external", json!(false));
    ann.assert_conflict(&select(&floating_ip), &format!("{external} is not shared"));
    admin.delete(&format!("rbac-policies/{share}"));
    ann.assert_conflict(&select(&port), &format!("{group} is not shared"));
    admin.delete(&format!("security-groups/{group}"));
    admin.set("network", &network, "shared", json!(false));
    ann.assert_conflict(&select(&port), &format!("{network} is not shared"));
    admin.set("network", &network, "shared", json!(true));
    ann.undo(&select(&port));
    assert_eq!(ann.get(&format!("ports/{port}"))["security_groups"], json!([]));
    cell.audits_clean(WITHIN);
}

#[test]
fn retained_floating_ips_are_allocated_last() {
    let Lab { cell, mut admin, mut ann, external } = start_lab();
    let any = json!({ "floating_network_id": external });
    let of_ann = [(); 4].map(|()| ann.create("floatingips", any.clone()));
    let of_admin = admin.create("floatingips", any.clone());
    let address = admin.get(&format!("floatingips/{of_admin}"))["floating_ip_address"].clone();
    ann.destroy();
    admin.delete(&format!("floatingips/{of_admin}"));

    admin.create_subnet(&external, "198.51.100.0/30");
    let free = admin.create("floatingips", any.clone());
    assert_eq!(admin.get(&format!("floatingips/{free}"))["floating_ip_address"], "198.51.100.2");
    assert_eq!(ann.list_retained().len(), 4);
    // The project with the most addresses loses its newest deletion, and churn displaces only itself.
    admin.create("routers", json!({ "external_gateway_info": { "network_id": external } }));
    for _ in 0..5 {
        let churned = ann.create("floatingips", any.clone());
        ann.delete(&format!("floatingips/{churned}"));
    }
    assert_eq!(ann.list_retained()[1..], of_ann[2..]);
    assert_eq!(admin.list_retained(), [of_admin]);
    admin.create("floatingips", json!({ "floating_network_id": external, "floating_ip_address": address }));
    assert_eq!(admin.list_retained(), [""; 0]);
    ann.undo(&select_recent());
    assert_eq!(ann.get("floatingips").as_array().unwrap().len(), 3);
    cell.audits_clean(WITHIN);
}

#[test]
fn only_administrators_restore_provider_or_shared_networks() {
    let Lab { cell, mut admin, mut ann, .. } = start_lab();
    cell.operator(&["config", "set", "network.physnets", "physnet1:br-ex"]);
    let project = ann.client.project.clone();
    let provider = json!({ "network": {
        "project_id": project, "provider:network_type": "flat", "provider:physical_network": "physnet1",
    }});
    let provider = until("the API knows the physical network", WITHIN, || {
        let answer = admin.client.post("/network/v2.0/networks", &provider);
        if answer.status == 201 { Ok(answer.text("/network/id")) } else { Err(answer.body.to_string()) }
    });
    let shared = admin.create("networks", json!({ "project_id": project, "shared": true }));
    let external = admin.create("networks", json!({ "project_id": project, "router:external": true }));
    ann.create_subnet(&provider, "198.51.100.0/24");
    ann.create("ports", json!({ "network_id": provider, "fixed_ips": [{ "ip_address": "198.51.100.9" }] }));
    let before = ann.list_all();
    ann.destroy();
    for (network, cause) in [(provider, "a provider network"), (shared, "every project"), (external, "every project")] {
        admin.delete(&format!("networks/{network}"));
        ann.assert_conflict(&select(&network), &format!("{cause}, so only an administrator"));
    }
    ann.client.post("/recycle-bin/v1/undos", &json!({ "undo": select_recent() })).is(409);

    let selection = json!({ "since": "1h", "project_id": project });
    let plan = admin.plan(&selection);
    assert!(plan["public_addresses"].to_string().contains("198.51.100.9"), "{plan}");
    admin.undo(&selection);
    ann.assert_shows(&before);
    cell.audits_clean(WITHIN);
}

#[test]
fn router_regains_one_of_two_subnets_with_one_range() {
    let Lab { cell, mut ann, .. } = start_lab();
    let router = ann.create("routers", json!({}));
    let subnets = [(); 2].map(|()| {
        ann.teardown.clear();
        let network = ann.create("networks", json!({}));
        let subnet = ann.create_subnet(&network, "10.3.0.0/24");
        ann.add(&format!("routers/{router}"), "router_interface", json!({ "subnet_id": subnet }));
        ann.destroy();
        subnet
    });
    ann.undo(&select_recent());
    assert_eq!(ann.get(&format!("ports?device_id={router}"))[0]["fixed_ips"][0]["subnet_id"], subnets[1]);
    cell.audits_clean(WITHIN);
}

#[test]
fn rules_that_refer_to_a_group_return_to_large_groups() {
    let Lab { cell, admin, mut ann, .. } = start_lab();
    admin.put(&format!("quotas/{}", ann.client.project), &json!({ "quota": { "security_group_rule": -1 } }));
    let hub = ann.create("security-groups", json!({ "name": "hub" }));
    // Their records nearly fill one transaction.
    for _ in 0..4 {
        let group = ann.create("security-groups", json!({ "name": "large" }));
        let rules = (1..=400).map(|port| {
            json!({ "security_group_id": group, "direction": "ingress", "protocol": "tcp", "description": "x".repeat(250),
                "port_range_min": port, "port_range_max": port, "remote_group_id": (port <= 20).then_some(&hub) })
        });
        let body = json!({ "security_group_rules": rules.collect::<Vec<_>>() });
        ann.client.post("/network/v2.0/security-group-rules", &body).is(201);
    }
    ann.delete(&format!("security-groups/{hub}"));
    ann.undo(&select(&hub));
    assert_eq!(ann.get(&format!("security-group-rules?remote_group_id={hub}")).as_array().unwrap().len(), 80);
    cell.audits_clean(WITHIN);
}
