//! A server returns although its network, its host or its project has changed since its deletion or its backup.

use std::time::Duration;

use cell_tests::{Cell, Client, Storage, until};
use serde_json::{Value, json};

use super::servers::{boot, delete, list_entries, request_volume_backed, send, undo};
use crate::tenant::{create, member};

const COMPUTE: &str = "compute/v2.1";
const NETWORK: &str = "network/v2.0";
const WITHIN: Duration = Duration::from_secs(120);

/// The item of `server` in the plan of its undo.
fn plan(client: &Client, server: &str) -> Value {
    let plan = client.post("/recycle-bin/v1/plans", &json!({ "undo": { "resources": [server] } })).is(200).body;
    plan["plan"]["items"].as_array().into_iter().flatten().find(|it| it["id"] == server).expect("an item").clone()
}

/// Restores a server that has a conflict, and returns it.
#[track_caller]
fn adapt(client: &Client, server: &str, alternative: &str) -> Value {
    let item = plan(client, server);
    assert!(item["status"] == "conflict" && item["alternative"].to_string().contains(alternative), "{item}");
    assert_eq!(undo(client, json!({ "resources": [server], "adapt": true })), json!([]));
    client.reaches(server, "ACTIVE")
}

/// Puts `host` into a new aggregate, and returns the path of its actions.
fn create_aggregate(admin: &Client, host: &str, zone: &str) -> String {
    let aggregate = json!({ "aggregate": { "name": zone, "availability_zone": zone } });
    let id = admin.post("/compute/v2.1/os-aggregates", &aggregate).is(200).body["aggregate"]["id"].take();
    let actions = format!("/{COMPUTE}/os-aggregates/{id}/action");
    admin.post(&actions, &json!({ "add_host": { "host": host } })).is(200);
    actions
}

#[test]
fn server_returns_without_its_address_rule_or_network() {
    let cell = Cell::start(1);
    let admin = cell.admin();
    let ann = member(&admin);
    let network = create(&admin, NETWORK, "network", &json!({ "name": "lan", "shared": true }));
    create(&admin, NETWORK, "subnet", &json!({ "network_id": network, "ip_version": 4, "cidr": "10.5.0.0/28" }));
    let create_group = |client: &Client| {
        let body = json!({ "security_group": { "name": "web" } });
        client.post("/network/v2.0/security-groups", &body).is(201).body["security_group"].take()
    };
    let foreign = create_group(&admin)["id"].take();
    let own = create_group(&ann);
    let policy = json!({ "rbac_policy": {
        "object_type": "security_group", "object_id": foreign, "action": "access_as_shared", "target_tenant": own["project_id"],
    }});
    let policy = admin.post("/network/v2.0/rbac-policies", &policy).is(201).text("/rbac_policy/id");
    let rule = json!({ "security_group_id": own["id"], "direction": "ingress", "remote_group_id": foreign });
    ann.post("/network/v2.0/security-group-rules", &json!({ "security_group_rule": rule })).is(201);
    admin.delete(&format!("/{NETWORK}/rbac-policies/{policy}")).is(204);
    let mut request = ann.server("web");
    request["server"]["networks"] = json!([{ "uuid": network }]);
    request["server"]["security_groups"] = json!([{ "name": own["id"] }]);
    let server = boot(&ann, &request);
    let address = ann.show(&server).text("/server/addresses/lan/0/addr");

    delete(&ann, &server);
    let group = format!("/{NETWORK}/security-groups/{}", own["id"].as_str().expect("an id"));
    ann.delete(&group).is(204);
    let rival = json!({ "network_id": network, "fixed_ips": [{ "ip_address": address }] });
    let rival = create(&admin, NETWORK, "port", &rival);
    let restored = adapt(&ann, &server, "it returns");
    assert_ne!(restored["addresses"]["lan"][0]["addr"].as_str().expect("an address"), address);
    assert_eq!(ann.get(&group).is(200).body["security_group"]["security_group_rules"], own["security_group_rules"]);

    delete(&admin, &server);
    assert_eq!(list_entries(&ann)[0]["deleted_by"], "");
    admin.delete(&format!("/{NETWORK}/ports/{rival}")).is(204);
    admin.delete(&format!("/{NETWORK}/networks/{network}")).is(204);
    assert_eq!(adapt(&ann, &server, "without the port")["addresses"], json!({}));
    cell.audits_clean(WITHIN);
}

#[test]
fn attachment_yields_its_device_name_to_a_local_disk() {
    let cell = Cell::start(1);
    let admin = cell.admin();
    let storage = Storage(admin.clone());
    let flavor =
        json!({ "id": "more", "name": "more", "vcpus": 1, "ram": 512, "disk": 20, "OS-FLV-EXT-DATA:ephemeral": 1 });
    admin.post("/compute/v2.1/flavors", &json!({ "flavor": flavor })).is(200);
    let server = boot(&admin, &admin.server("web"));
    let volume = storage.create(&json!({ "size": 1 }));
    storage.attach(&server, &volume);
    storage.detach(&server, &volume);
    admin.server_action(&server, &json!({ "resize": { "flavorRef": "more" } }));
    admin.reaches(&server, "VERIFY_RESIZE");
    delete(&admin, &server);

    assert_eq!(undo(&admin, json!({ "resources": [server] })), json!([]));
    admin.reaches(&server, "ACTIVE");
    storage.becomes("volume", &volume, "available");
}

#[test]
fn trunk_returns_without_a_subport_that_is_now_a_parent() {
    let cell = Cell::start(1);
    let admin = cell.admin();
    let network = create(&admin, NETWORK, "network", &json!({ "name": "lan" }));
    let [parent, child] = [(); 2].map(|()| create(&admin, NETWORK, "port", &json!({ "network_id": network })));
    let subports = json!([{ "port_id": child, "segmentation_type": "vlan", "segmentation_id": 7 }]);
    let trunk = create(&admin, NETWORK, "trunk", &json!({ "port_id": parent, "sub_ports": subports }));
    let path = format!("/{NETWORK}/trunks/{trunk}");
    admin.delete(&path).is(204);
    create(&admin, NETWORK, "trunk", &json!({ "port_id": child }));

    assert_eq!(undo(&admin, json!({ "resources": [trunk] })), json!([]));
    assert_eq!(admin.get(&path).is(200).body["trunk"]["sub_ports"], json!([]));
}

#[test]
fn old_host_passes_the_schedulers_filters() {
    let cell = Cell::start(1);
    let admin = cell.admin();
    let ann = member(&admin);
    let aggregate = create_aggregate(&admin, "node-1", "east");
    let set = |metadata: Value| admin.post(&aggregate, &json!({ "set_metadata": { "metadata": metadata } })).is(200);
    let mut request = ann.server("web");
    request["server"]["availability_zone"] = json!("east");
    request["server"]["networks"] = json!("none");
    let server = boot(&ann, &request);
    delete(&ann, &server);
    set(json!({ "availability_zone": "west" }));
    assert_eq!(adapt(&ann, &server, "availability zone")["OS-EXT-AZ:availability_zone"], "west");

    delete(&ann, &server);
    set(json!({ "filter_tenant_id": "another" }));
    ann.post("/recycle-bin/v1/undos", &json!({ "undo": { "resources": [server], "adapt": true } })).is(409);
    let (is_restored, text) = cell.operator_text(&["undo", "--yes", "--resource", &server]);
    assert!(!is_restored && text.contains("reserved for other projects") && text.contains("--adapt"), "{text}");
    cell.operator(&["undo", "--yes", "--adapt", "--resource", &server]);
    ann.reaches(&server, "ACTIVE");
}

#[test]
fn operator_restores_a_deleted_project_without_roles() {
    let cell = Cell::start(1);
    let admin = cell.admin();
    let ann = member(&admin);
    let mut request = ann.server("web");
    request["server"]["networks"] = json!("none");
    let server = boot(&ann, &request);
    let id = ann.show(&server).text("/server/tenant_id");
    let project = format!("/identity/v3/projects/{id}");
    let original = admin.get(&project).is(200).body;
    delete(&ann, &server);
    admin.delete(&project).is(204);
    admin.post("/recycle-bin/v1/undos", &json!({ "undo": { "project_id": id, "since": "1h" } })).is(404);

    cell.operator(&["undo", "--plan", "--project", "blue", "--since", "1h"]);
    admin.get(&project).is(404);
    cell.operator(&["undo", "--yes", "--project", "blue", "--since", "1h"]);
    assert_eq!(admin.get(&project).is(200).body, original);
    admin.reaches(&server, "ACTIVE");
    ann.show(&server).is(401);

    // Without its entry, its domain is unknown.
    admin.delete(&project).is(204);
    cell.purge_bin();
    delete(&admin, &server);
    cell.operator(&["undo", "--yes", "--resource", &server]);
    assert_eq!(admin.get(&project).is(200).text("/project/domain_id"), "restored-projects");
    cell.audits_clean(WITHIN);
}

#[test]
fn backup_restores_zone_group_and_tags() {
    let cell = Cell::start(2);
    let admin = cell.admin();
    create_aggregate(&admin, "node-2", "east");
    let group = json!({ "server_group": { "name": "db", "policy": "anti-affinity" } });
    let group = send(&admin, "POST", "/compute/v2.1/os-server-groups", Some(&group))["server_group"]["id"].take();
    let mut request = admin.server("db");
    request["os:scheduler_hints"] = json!({ "group": group });
    request["server"]["availability_zone"] = json!("east");
    request["server"]["tags"] = json!(["prod"]);
    request["server"]["description"] = json!("primary");
    let describe = |id: &str| {
        let shown = send(&admin, "GET", &format!("/{COMPUTE}/servers/{id}"), None);
        ["server_groups", "OS-EXT-AZ:availability_zone", "tags", "description"].map(|it| shown["server"][it].clone())
    };
    let server = boot(&admin, &request);
    let original = describe(&server);
    let backup = json!({ "createBackup": { "name": "b", "backup_type": "daily", "rotation": 1 } });
    let backup = admin.begin_image(&server, &backup);
    admin.await_image(&backup).expect("it is complete");
    delete(&admin, &server);
    let mut request = admin.server("restored");
    request["server"]["imageRef"] = json!(backup);
    assert_eq!(describe(&boot(&admin, &request)), original);
}

#[test]
fn members_of_a_group_do_not_compete_for_a_host() {
    let cell = Cell::start(2);
    let admin = cell.admin();
    let group = json!({ "server_group": { "name": "db", "policy": "anti-affinity" } });
    let group = send(&admin, "POST", "/compute/v2.1/os-server-groups", Some(&group))["server_group"]["id"].take();
    let requests = [request_volume_backed(&admin, 0), admin.server("older"), admin.server("newer")];
    let [unbound, older, newer] = requests.map(|mut request| {
        request["os:scheduler_hints"] = json!({ "group": group });
        request["server"]["hypervisor_hostname"] = json!("node-1");
        let server = boot(&admin, &request);
        delete(&admin, &server);
        server
    });

    let both = json!({ "undo": { "resources": [older, newer] } });
    let plan = admin.post("/recycle-bin/v1/plans", &both).is(200).body.to_string();
    assert_eq!(plan.matches("another member of its server group").count(), 1, "{plan}");

    assert_eq!(undo(&admin, json!({ "resources": [unbound, newer] })), json!([]));
    let hosts = [newer, unbound].map(|server| admin.show(&server).text("/server/OS-EXT-SRV-ATTR:host"));
    assert_eq!(hosts, ["node-1", "node-2"]);
}

#[test]
fn tenant_does_not_revert_to_a_drained_node() {
    let cell = Cell::start(2);
    let admin = cell.admin();
    let ann = member(&admin);
    let mut request = ann.server("web");
    request["server"]["networks"] = json!("none");
    let server = boot(&ann, &request);
    let source = admin.show(&server).text("/server/OS-EXT-SRV-ATTR:host");
    admin.server_action(&server, &json!({ "migrate": null })).is(202);
    ann.reaches(&server, "VERIFY_RESIZE");
    until("the node is empty", WITHIN, || cell.try_operator(&["node", "drain", &source]));
    let revert = json!({ "revertResize": null });
    let refusal = ann.post(&format!("/{COMPUTE}/servers/{server}/action"), &revert).is(409).body;
    assert!(refusal.to_string().contains("out of service"), "{refusal}");
}

#[test]
fn resources_of_a_deleted_project_are_named_and_purged() {
    let cell = Cell::start(1);
    let admin = cell.admin();
    let ann = member(&admin);
    let server = boot(&ann, &ann.server("web"));
    let project = ann.show(&server).text("/server/tenant_id");
    let network = create(&ann, NETWORK, "network", &json!({ "name": "lan" }));
    let subnet =
        create(&ann, NETWORK, "subnet", &json!({ "network_id": network, "ip_version": 4, "cidr": "10.5.0.0/28" }));
    ann.post("/load-balancer/v2/lbaas/loadbalancers", &json!({ "loadbalancer": { "vip_subnet_id": subnet } })).is(201);
    let usage = cell.operator(&["usage", "--project", &project]);
    assert_eq!(usage["projects"][0]["load_balancers"], 1, "{usage}");
    until("the load balancer is active", WITHIN, || {
        let status = ann.get("/load-balancer/v2/lbaas/loadbalancers").text("/loadbalancers/0/provisioning_status");
        if status == "ACTIVE" { Ok(()) } else { Err(status) }
    });
    let list = || cell.operator(&["project", "show", &project])["resources"].take();
    let before = list();

    admin.delete(&format!("/identity/v3/projects/{project}")).is(204);
    until("the status names its resources", WITHIN, || {
        let status = cell.operator(&["status"]).to_string();
        if status.contains("load balancer: 1, server: 1") { Ok(()) } else { Err(status) }
    });
    cell.operator(&["project", "purge", &project, "--plan"]);
    assert!(cell.try_operator(&["project", "purge", &project]).is_err(), "it needs a confirmation");
    assert_eq!(list(), before);
    cell.operator(&["project", "purge", &project, "--yes"]);
    assert_eq!(list(), json!([]));
    cell.operator(&["undo", "--project", &project, "--since", "1h", "--yes"]);
    assert_eq!(list(), before);

    cell.operator(&["bin", "retention", "off"]);
    assert!(cell.try_operator(&["project", "purge", &project, "--yes"]).unwrap_err().contains("final"));
    assert_eq!(list(), before);
}

#[test]
fn action_restore_undoes_only_the_callers_own_deletion() {
    let cell = Cell::start(1);
    let admin = cell.admin();
    let ann = member(&admin);
    let restore = |server: &str| ann.post(&format!("/{COMPUTE}/servers/{server}/action"), &json!({ "restore": null }));
    let search =
        |server: &str| ann.get(&format!("/{COMPUTE}/servers/detail?name={server}")).is(200).body["servers"].take();
    let own = boot(&ann, &ann.server("web"));
    let foreign = boot(&admin, &admin.server("other"));
    restore(&own).is(409);
    delete(&ann, &own);
    delete(&admin, &foreign);
    assert_eq!(search(&own), json!([]));
    cell.operator(&["config", "set", "bin.find_servers_by_id", "true"]);
    assert_eq!(search(&own)[0]["status"], "DELETED");
    assert_eq!(search(&foreign), json!([]));
    restore(&foreign).is(404);
    restore(&own).is(202);
    ann.reaches(&own, "ACTIVE");
}
