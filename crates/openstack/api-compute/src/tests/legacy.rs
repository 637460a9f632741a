//! Legacy API calls, and the ids by which current clients match resources across services.

use std::sync::Arc;

use ::servers::{Server, Task};
use names::{Listing, Version};
use pki::{Identity, Role};
use placement::Node;
use serde_json::{Value, json};
use store::{Record, Txn};

use super::cloud::Cloud;
use super::{ADMIN, BLUE};

#[tokio::test]
async fn hypervisor_id_is_provider_id() {
    let cloud = Cloud::new().await;
    let (node, _) = cloud.view.try_complete().unwrap().peek(|reader| reader.get::<Node>("node-1").unwrap().unwrap());
    let all = cloud.get(ADMIN, "2.53", "/os-hypervisors/detail?with_servers=true").await.is(200);
    let shown = &all["hypervisors"][0];
    assert_eq!(shown["id"], node.provider.to_string());
    assert_eq!(shown["service"]["id"], node.id.to_string());
    // The second id is the one that an earlier release used.
    for id in [node.provider.to_string(), node.id.to_string()] {
        let one = cloud.get(ADMIN, "2.53", &format!("/os-hypervisors/{id}")).await.is(200);
        assert_eq!(one["hypervisor"]["hypervisor_hostname"], "node-1");
    }
    let old = cloud.get(ADMIN, "2.52", "/os-hypervisors").await.is(200)["hypervisors"][0]["id"].clone();
    cloud.get(ADMIN, "2.52", &format!("/os-hypervisors/{old}")).await.is(200);
}

#[tokio::test]
async fn hypervisor_counts_its_active_and_busy_servers() {
    let cloud = Cloud::new().await;
    cloud.server(BLUE, "unplaced", json!({})).await;
    for (name, state, task) in [
        ("running", servers::State::Active(None), None),
        ("rebooting", servers::State::Active(None), Some(Task::Rebooting)),
        ("stopped", servers::State::Stopped, None),
    ] {
        let id = cloud.server(BLUE, name, json!({})).await;
        let (server, revision) =
            cloud.view.read(|reader| reader.get_by_text::<Server>(&id)).await.unwrap().unwrap().unwrap();
        let server = Server { state, task, node: Some("node-1".into()), ..server };
        let mut txn = Txn::new();
        txn.replace(server.key(), revision, server.encode());
        cloud.view.store().commit(txn).await.unwrap();
    }
    let listed = cloud.get(ADMIN, "2.1", "/os-hypervisors/detail").await.is(200);
    let sums = cloud.get(ADMIN, "2.1", "/os-hypervisors/statistics").await.is(200);
    for shown in [&listed["hypervisors"][0], &sums["hypervisor_statistics"]] {
        assert_eq!((&shown["running_vms"], &shown["current_workload"]), (&json!(2), &json!(1)));
    }
}

#[tokio::test]
async fn services_report_last_seen_time() {
    let cloud = Cloud::new().await;
    let seen = async || cloud.get(ADMIN, "2.53", "/os-services").await.is(200)["services"][0]["updated_at"].clone();
    assert_eq!(seen().await, Value::Null, "the node has never been seen");
    let identity = Identity { cell: "c".into(), role: Role::Agent, name: "node-1".into() };
    let listing = Arc::new(Listing::new(identity, [Role::Agent], "192.0.2.7:9000"));
    cloud.directory.replace(Version { instance: 1, number: 1 }, [listing]);
    assert_eq!(seen().await, Value::Null, "the directory may be stale");
    cloud.directory.vouch(Some(cloud.now()));
    assert!(seen().await.is_string());
}

#[tokio::test]
async fn old_clients_manage_security_groups() {
    let cloud = Cloud::new().await;
    let make = async |name: &str| {
        let body = json!({ "security_group": { "name": name, "description": "d" } });
        cloud.send(BLUE, "2.1", "POST", "/os-security-groups", body).await.is(200)["security_group"].clone()
    };
    let (web, db) = (make(" web ").await, make("db").await);
    assert_eq!((&web["name"], &web["rules"], &web["tenant_id"]), (&json!(" web "), &json!([]), &json!("blue")));
    let rule = async |more: Value| {
        let mut rule = json!({ "parent_group_id": web["id"], "ip_protocol": "tcp", "from_port": 22, "to_port": "22" });
        rule.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
        cloud.send(BLUE, "2.1", "POST", "/os-security-group-rules", json!({ "security_group_rule": rule })).await
    };
    let any = rule(json!({})).await.is(200)["security_group_rule"].clone();
    assert_eq!((&any["ip_range"], &any["from_port"]), (&json!({ "cidr": "0.0.0.0/0" }), &json!(22)));
    let ping = json!({ "ip_protocol": "ICMP", "from_port": -1, "to_port": -1, "cidr": "192.0.2.0/24" });
    let ping = rule(ping).await.is(200)["security_group_rule"].clone();
    assert_eq!((&ping["ip_protocol"], &ping["to_port"]), (&json!("icmp"), &json!(-1)));
    let from = rule(json!({ "group_id": db["id"], "from_port": null, "to_port": null })).await.is(200);
    let from = &from["security_group_rule"];
    assert_eq!((&from["group"], &from["ip_range"]), (&json!({ "name": "db", "tenant_id": "blue" }), &json!({})));
    assert_eq!((&from["from_port"], &from["to_port"]), (&json!(1), &json!(65_535)));
    for (wrong, status) in [
        (json!({}), 400),
        (json!({ "ip_protocol": "gre" }), 400),
        (json!({ "from_port": 23 }), 400),
        (json!({ "from_port": "x" }), 400),
        (json!({ "to_port": 65_536 }), 400),
        (json!({ "to_port": null }), 400),
        (json!({ "cidr": "here" }), 400),
        (json!({ "parent_group_id": "x" }), 400),
        (json!({ "parent_group_id": "00000000-0000-4000-8000-000000000000" }), 404),
    ] {
        rule(wrong).await.is(status);
    }
    let path = format!("/os-security-groups/{}", web["id"].as_str().unwrap());
    let shown = cloud.get(BLUE, "2.35", &path).await.is(200)["security_group"].clone();
    assert_eq!(shown["rules"].as_array().unwrap().len(), 3);
    let rule = format!("/os-security-group-rules/{}", any["id"].as_str().unwrap());
    cloud.send("red:member", "2.1", "DELETE", &rule, Value::Null).await.is(404);
    cloud.send(BLUE, "2.1", "DELETE", &rule, Value::Null).await.is(202);
    cloud.send(BLUE, "2.1", "DELETE", &rule, Value::Null).await.is(404);
    let names = async |token: &str, query: &str| {
        let list = cloud.get(token, "2.1", &format!("/os-security-groups{query}")).await.is(200);
        let names = list["security_groups"].as_array().unwrap().iter().map(|group| group["name"].clone());
        names.collect::<Value>()
    };
    assert_eq!(names(BLUE, "").await, json!([" web ", "db", "default"]));
    assert_eq!(names(BLUE, "?limit=1&offset=1").await, json!(["db"]));
    assert_eq!(names(ADMIN, "").await, json!(["default"]));
    assert_eq!(names(ADMIN, "?all_tenants=1").await, json!(["default", " web ", "db", "default"]));
    let renamed = json!({ "security_group": { "name": "www", "description": "" } });
    cloud.send("blue:reader", "2.1", "PUT", &path, renamed.clone()).await.is(403);
    assert_eq!(cloud.send(BLUE, "2.1", "PUT", &path, renamed).await.is(200)["security_group"]["name"], "www");
    cloud.send("red:member", "2.1", "DELETE", &path, Value::Null).await.is(404);
    cloud.send(BLUE, "2.1", "DELETE", &path, Value::Null).await.is(202);
    cloud.get(BLUE, "2.1", &path).await.is(404);
    cloud.get(BLUE, "2.36", "/os-security-groups").await.is(404);
}

#[tokio::test]
async fn security_group_in_use_is_not_deleted_by_old_clients() {
    let cloud = Cloud::new().await;
    let id = cloud.server(BLUE, "web", json!({})).await;
    cloud.build(&id).await;
    cloud.plug(&id).await;
    let groups = cloud.get(BLUE, "2.96", &format!("/servers/{id}/os-security-groups")).await.is(200);
    let group = &groups["security_groups"][0];
    assert_eq!(group["rules"][0]["group"], json!({ "name": "default", "tenant_id": "blue" }));
    let path = format!("/os-security-groups/{}", group["id"].as_str().unwrap());
    cloud.send(BLUE, "2.1", "DELETE", &path, Value::Null).await.is(400);
    cloud.send(ADMIN, "2.1", "DELETE", &path, Value::Null).await.is(400);
}

#[tokio::test]
async fn legacy_api_lists_and_disables_hosts() {
    let cloud = Cloud::new().await;
    let id = cloud.server(BLUE, "web", json!({})).await;
    cloud.build(&id).await;
    cloud.get(BLUE, "2.1", "/os-hosts").await.is(403);
    cloud.get(ADMIN, "2.43", "/os-hosts").await.is(404);
    let host = json!({ "host_name": "node-1", "service": "compute", "zone": "nova" });
    for (query, hosts) in [("", json!([host])), ("?zone=", json!([host])), ("?zone=east", json!([]))] {
        assert_eq!(cloud.get(ADMIN, "2.1", &format!("/os-hosts{query}")).await.is(200), json!({ "hosts": hosts }));
    }
    let shown = cloud.get(ADMIN, "2.1", "/os-hosts/node-1").await.is(200);
    let of = |at: usize| shown["host"][at]["resource"].clone();
    assert_eq!((&of(0)["project"], &of(0)["cpu"]), (&json!("(total)"), &json!(8)));
    assert_eq!((&of(3)["project"], &of(3)["cpu"], &of(3)["host"]), (&json!("blue"), &json!(1), &json!("node-1")));
    cloud.get(ADMIN, "2.1", "/os-hosts/none").await.is(404);
    for (method, path, body, status) in [
        ("PUT", "node-1", json!({}), 400),
        ("PUT", "node-1", json!({ "status": "off" }), 400),
        ("PUT", "none", json!({ "status": "enable" }), 404),
        ("PUT", "node-1", json!({ "maintenance_mode": "enable" }), 501),
        ("GET", "node-1/reboot", Value::Null, 501),
        ("GET", "none/startup", Value::Null, 404),
        ("PUT", "node-1", json!({ "status": "disable" }), 200),
    ] {
        cloud.send(ADMIN, "2.1", method, &format!("/os-hosts/{path}"), body).await.is(status);
    }
    assert_eq!(cloud.get(ADMIN, "2.1", "/os-hosts").await.is(200), json!({ "hosts": [] }));
}

#[tokio::test]
async fn no_host_writes_an_audit_log_of_usage() {
    let cloud = Cloud::new().await;
    let path = "/os-instance_usage_audit_log";
    cloud.get(BLUE, "2.1", path).await.is(403);
    let log = cloud.get(ADMIN, "2.1", path).await.is(200)["instance_usage_audit_logs"].clone();
    assert_eq!((&log["hosts_not_run"], &log["total_instances"]), (&json!(["node-1"]), &json!(0)));
    let log = cloud.get(ADMIN, "2.1", &format!("{path}/2026-01-05%2010:00:00")).await.is(200);
    assert_eq!(log["instance_usage_audit_log"]["period_ending"], "2026-01-01 00:00:00");
    cloud.get(ADMIN, "2.1", &format!("{path}/yesterday")).await.is(400);
}

#[tokio::test]
async fn old_clients_see_networks_and_no_floating_ips() {
    let cloud = Cloud::new().await;
    let id = cloud.server(BLUE, "web", json!({})).await;
    cloud.build(&id).await;
    cloud.plug(&id).await;
    let found = cloud.get(BLUE, "2.1", "/os-tenant-networks").await.is(200)["networks"].clone();
    assert_eq!(found.as_array().unwrap().len(), 1, "{found}");
    let network = found[0]["id"].as_str().unwrap();
    for (token, path, version, status) in [
        (BLUE, format!("/os-networks/{network}"), "2.1", 200),
        (BLUE, format!("/os-tenant-networks/{network}"), "2.36", 404),
        ("red:member", format!("/os-networks/{network}"), "2.1", 404),
        (BLUE, "/os-networks/none".into(), "2.1", 404),
        (BLUE, "/os-floating-ips/1".into(), "2.1", 404),
    ] {
        cloud.get(token, version, &path).await.is(status);
    }
    assert_eq!(cloud.get("red:member", "2.1", "/os-networks").await.is(200), json!({ "networks": [] }));
    assert_eq!(cloud.get(BLUE, "2.1", "/os-floating-ips").await.is(200), json!({ "floating_ips": [] }));
    let add = json!({ "addFloatingIp": { "address": "192.0.2.9" } });
    cloud.send(BLUE, "2.43", "POST", &format!("/servers/{id}/action"), add.clone()).await.is(404);
    cloud.send(BLUE, "2.44", "POST", &format!("/servers/{id}/action"), add).await.is(400);
}

#[tokio::test]
async fn key_pairs_have_long_names_kinds_and_owners() {
    let cloud = Cloud::new().await;
    let name = "n".repeat(255);
    let pair = json!({ "keypair": { "name": name, "type": "ssh", "user_id": "anna" } });
    cloud.send(BLUE, "2.10", "POST", "/os-keypairs", pair.clone()).await.is(403);
    let created = cloud.send(ADMIN, "2.10", "POST", "/os-keypairs", pair).await.is(201)["keypair"].clone();
    assert_eq!((&created["user_id"], &created["type"]), (&json!("anna"), &json!("ssh")));
    let path = format!("/os-keypairs/{name}");
    cloud.get(ADMIN, "2.10", &path).await.is(404);
    let theirs = format!("{path}?user_id=anna");
    assert_eq!(cloud.get(ADMIN, "2.10", &theirs).await.is(200)["keypair"]["public_key"], created["public_key"]);
    cloud.send(ADMIN, "2.10", "DELETE", &theirs, Value::Null).await.is(204);
    for (more, status) in [
        (json!({ "type": "x509" }), 201),
        (json!({ "type": "x509", "public_key": created["public_key"] }), 400),
        (json!({ "type": "pgp" }), 400),
    ] {
        let mut pair = json!({ "name": "k" });
        pair.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
        cloud.send(BLUE, "2.2", "POST", "/os-keypairs", json!({ "keypair": pair })).await.is(status);
    }
}
