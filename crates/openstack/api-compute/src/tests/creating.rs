//! Less common options of `POST /servers`: hints, files, tags and legacy request forms.

use std::sync::Arc;

use ::servers::{Server, UserData};
use networks::network::{self, NewNetwork};
use networks::policy::{self, NewPolicy, Object, Target};
use networks::subnet::{self, NewSubnet};
use networks::{GroupId, NetworkId, Networks, Requester, group};
use serde_json::{Value, json};
use store::Record;

use super::cloud::Cloud;
use super::{ADMIN, BLUE};

/// A cloud in which the project has unlimited server quotas.
async fn unlimited() -> Cloud {
    let cloud = Cloud::new().await;
    let limits = json!({ "quota_set": { "instances": -1, "cores": -1, "ram": -1 } });
    cloud.send(ADMIN, "2.36", "PUT", "/os-quota-sets/blue", limits).await.is(200);
    cloud
}

impl Cloud {
    /// Posts a server with extra fields in the `server` object and at the top level.
    async fn post_server(&self, version: &str, more: Value, top_level: Value) -> super::cloud::TestResponse {
        let mut server = json!({ "name": "n", "flavorRef": "1", "imageRef": self.image });
        server.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
        let mut body = json!({ "server": server });
        body.as_object_mut().unwrap().extend(top_level.as_object().unwrap().clone());
        self.send(BLUE, version, "POST", "/servers", body).await
    }

    pub(super) fn networks(&self) -> Networks {
        Networks::new(&self.world, Arc::clone(&self.view))
    }

    /// A network with a subnet, and the group `web`.
    async fn networks_of(&self, requester: &Requester) -> (NetworkId, GroupId) {
        let networks = self.networks();
        let created = networks.decide(requester, |plan| network::create(plan, NewNetwork::default()));
        let network = created.await.unwrap().id;
        let new = NewSubnet::minimal(network, subnet::Range::Own("10.1.0.0/24".parse().unwrap()));
        networks.decide(requester, |plan| subnet::create(plan, new.clone())).await.unwrap();
        let created = networks.decide(requester, |plan| group::create(plan, "web".into(), String::new(), None));
        (network, created.await.unwrap().id)
    }

    async fn record(&self, created: &Value) -> Server {
        let id = created["server"]["id"].as_str().unwrap().to_owned();
        self.view.read(|reader| reader.get_by_text::<Server>(&id).unwrap().unwrap().0).await.unwrap()
    }
}

#[tokio::test]
async fn hints_retain_only_servers_visible_to_the_owner() {
    let cloud = unlimited().await;
    let own = cloud.server(BLUE, "own", json!({})).await;
    let foreign = cloud.server("red:member", "foreign", json!({})).await;
    let unknown = "00000000-0000-4000-8000-000000000000";
    for (hints, lines) in [
        (json!({ "same_host": own }), vec![format!("same_host {own}")]),
        (json!({ "different_host": [own, own, foreign, unknown] }), vec![format!("different_host {own}")]),
        (json!({ "different_host": foreign }), vec![]),
        (json!({ "cidr": "/24", "rack": "7", "target_cell": "" }), vec![]),
        (json!({ "same_host": [foreign, unknown] }), vec!["same_host unknown".to_owned()]),
        (json!({ "build_near_host_ip": "10.1.2.3" }), vec!["build_near_host_ip 10.1.2.0/24".to_owned()]),
        (json!({ "build_near_host_ip": "10.1.2.3", "cidr": "/16" }), vec!["build_near_host_ip 10.1.0.0/16".to_owned()]),
    ] {
        for name in ["os:scheduler_hints", "OS-SCH-HNT:scheduler_hints"] {
            let created = cloud.post_server("2.1", json!({}), json!({ name: hints })).await.is(202);
            let server = cloud.record(&created).await;
            assert_eq!(server.hints.lines(), lines, "{name} {hints}");
        }
    }
    for (hints, expected) in [
        (json!({ "same_host": "web" }), "same_host"),
        (json!({ "different_host": [7] }), "different_host"),
        (json!({ "build_near_host_ip": "10.1.2.3", "cidr": "/99" }), "cidr"),
        (json!({ "query": "[\">=\",\"$free_ram_mb\",1024]" }), "query"),
        (json!({ "target_cell": "cell1" }), "target_cell"),
    ] {
        let refused = cloud.post_server("2.1", json!({}), json!({ "os:scheduler_hints": hints })).await.is(400);
        let message = refused["badRequest"]["message"].as_str().unwrap().to_owned();
        assert!(message.contains(expected), "{hints}: {message}");
    }
}

#[tokio::test]
async fn group_accepts_max_server_per_host() {
    let cloud = unlimited().await;
    let group =
        |policy: &str, rules: Value| json!({ "server_group": { "name": "g", "policy": policy, "rules": rules } });
    for (rules, shown) in [
        (json!({}), json!({})),
        (json!({ "max_server_per_host": 1 }), json!({ "max_server_per_host": 1 })),
        (json!({ "max_server_per_host": "3" }), json!({ "max_server_per_host": 3 })),
    ] {
        let created =
            cloud.send(BLUE, "2.64", "POST", "/os-server-groups", group("anti-affinity", rules)).await.is(200);
        let path = format!("/os-server-groups/{}", created["server_group"]["id"].as_str().unwrap());
        assert_eq!(cloud.get(BLUE, "2.64", &path).await.is(200)["server_group"]["rules"], shown);
    }
    for (policy, most) in [("anti-affinity", 0), ("affinity", 2), ("soft-anti-affinity", 2)] {
        let refused = group(policy, json!({ "max_server_per_host": most }));
        cloud.send(BLUE, "2.64", "POST", "/os-server-groups", refused).await.is(400);
    }
}

#[tokio::test]
async fn injected_files_are_limited_by_quotas() {
    let cloud = unlimited().await;
    let file = |path: &str, contents: &str| json!({ "path": path, "contents": contents });
    let ask = async |files: Value| {
        cloud.post_server("2.56", json!({ "networks": "none", "personality": files }), json!({})).await
    };
    let created = ask(json!([file("/etc/motd", "aGVs\nbG8="), file("/etc/none", "")])).await.is(202);
    let server = cloud.record(&created).await;
    assert!(server.has_files && !server.has_user_data);
    let stored =
        cloud.view.read(|reader| reader.entry(&UserData::key_of(&server.id)).map(UserData::decode_entry)).await;
    let (stored, _) = stored.unwrap().unwrap().unwrap();
    let files: Vec<_> = stored.files.iter().map(|file| (&*file.path, &*file.content)).collect();
    assert_eq!(files, [("/etc/motd", &b"hello"[..]), ("/etc/none", b"")]);
    assert_eq!(
        cloud.get(ADMIN, "2.3", &format!("/servers/{}", server.id)).await.is(200)["server"]["OS-EXT-SRV-ATTR:user_data"],
        Value::Null
    );
    // Up to the count and sizes that `/limits` reports, and just over.
    let large = |bytes: usize| "AAAA".repeat(bytes / 3);
    ask(Value::from(vec![file("/a", &large(10_239)); 5])).await.is(202);
    ask(Value::from(vec![file("/a", ""); 6])).await.is(403);
    ask(json!([file("/a", &large(10_242))])).await.is(403);
    ask(json!([file(&"a".repeat(256), "")])).await.is(403);
    for wrong in [json!([file("/a", "not base64!")]), json!([{ "path": "/a" }]), json!([file("", "")]), json!("a")] {
        ask(wrong).await.is(400);
    }
    let more = json!({ "quota_set": { "injected_files": -1, "injected_file_content_bytes": -1 } });
    cloud.send(ADMIN, "2.56", "PUT", "/os-quota-sets/blue", more).await.is(200);
    ask(Value::from(vec![file("/a", ""); 16])).await.is(202);
    ask(Value::from(vec![file("/a", ""); 17])).await.is(400);
    ask(json!([file("/a", &large(66_000))])).await.is(400);
}

#[tokio::test]
async fn server_can_use_shared_networks_and_groups() {
    let cloud = unlimited().await;
    let networks = cloud.networks();
    let red = Requester { project: "red".parse().unwrap(), admin: false };
    let (network, group) = cloud.networks_of(&red).await;
    let body = json!({ "networks": [{ "uuid": network.to_string() }], "security_groups": [{ "name": "web" }] });
    cloud.post_server("2.96", body.clone(), json!({})).await.is(400);
    for object in [Object::Network(network), Object::SecurityGroup(group)] {
        let new = NewPolicy { project: None, object, target: Target::Project("blue".parse().unwrap()) };
        networks.decide(&red, |plan| policy::create(plan, new.clone())).await.unwrap();
    }
    let created = cloud.post_server("2.96", body, json!({})).await.is(202);
    assert_eq!(cloud.record(&created).await.security_groups, [(group.to_string(), "web".to_owned())]);
    let listed = cloud.get(BLUE, "2.1", "/os-networks").await.is(200);
    assert_eq!(listed["networks"][0]["id"], network.to_string());
}

#[tokio::test]
async fn device_tags_depend_on_microversion() {
    let cloud = unlimited().await;
    let network = cloud.shared_network().await.to_string();
    let disk = |more: Value| {
        let mut disk =
            json!({ "boot_index": "0", "source_type": "image", "destination_type": "local", "uuid": cloud.image });
        disk.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
        json!({ "networks": [], "block_device_mapping_v2": [disk] })
    };
    let (nic, tagged) = (json!({ "networks": [{ "uuid": network, "tag": "dmz" }] }), disk(json!({ "tag": "root" })));
    for (version, of_nic, of_disk) in [
        ("2.31", 400, 400),
        ("2.32", 202, 202),
        ("2.36", 202, 400),
        ("2.37", 400, 400),
        ("2.41", 400, 400),
        ("2.42", 202, 202),
    ] {
        cloud.post_server(version, nic.clone(), json!({})).await.is(of_nic);
        cloud.post_server(version, tagged.clone(), json!({})).await.is(of_disk);
    }
    let created = cloud.post_server("2.96", tagged, json!({})).await.is(202);
    assert_eq!(cloud.record(&created).await.disk_tag.as_deref(), Some("root"));
    let created = cloud.post_server("2.96", nic, json!({})).await.is(202);
    let id = created["server"]["id"].as_str().unwrap();
    cloud.build(id).await;
    cloud.plug(id).await;
    let path = format!("/servers/{id}/os-interface");
    assert_eq!(cloud.get(BLUE, "2.70", &path).await.is(200)["interfaceAttachments"][0]["tag"], "dmz");
    assert!(cloud.get(BLUE, "2.69", &path).await.is(200)["interfaceAttachments"][0].get("tag").is_none());
    // Other disk options are applied, or rejected with the field's name.
    let created = cloud
        .post_server("2.96", disk(json!({ "disk_bus": "scsi", "device_name": "/dev/vda" })), json!({}))
        .await
        .is(202);
    assert_eq!(cloud.record(&created).await.content.hardware["hw_disk_bus"], "scsi");
    for (member, value) in [
        ("disk_bus", json!("fdc")),
        ("device_type", json!("cdrom")),
        ("device_type", json!("floppy")),
        ("volume_size", json!(10)),
        ("volume_type", json!("fast")),
        ("no_device", json!(true)),
    ] {
        let refused = cloud.post_server("2.96", disk(json!({ member: value })), json!({})).await.is(400);
        assert!(refused["badRequest"]["message"].as_str().unwrap().contains(member), "{refused}");
    }
}

#[tokio::test]
async fn legacy_request_forms_are_accepted() {
    let cloud = unlimited().await;
    cloud.send(BLUE, "2.1", "POST", "/os-keypairs", json!({ "keypair": { "name": "k" } })).await.is(200);
    for (member, key) in [
        (json!({ "key_name": " k\n" }), Some("k")),
        (json!({ "key_name": "" }), None),
        (json!({ "key_name": null, "config_drive": "" }), None),
    ] {
        let created = cloud.post_server("2.1", member, json!({})).await.is(202);
        assert_eq!(cloud.record(&created).await.key.map(|(name, _)| name).as_deref(), key);
    }
    for (flag, names_request) in [
        (json!("True"), true),
        (json!("1"), true),
        (json!(1), true),
        (json!("False"), false),
        (json!(""), false),
        (json!(null), false),
    ] {
        let disk = json!({ "boot_index": 0, "image_id": cloud.image, "delete_on_termination": flag });
        let more = json!({ "return_reservation_id": flag, "block_device_mapping_v2": [disk] });
        let created = cloud.post_server("2.1", more, json!({})).await.is(202);
        assert_eq!(created.get("reservation_id").is_some(), names_request, "{flag}");
    }
    cloud.post_server("2.1", json!({ "return_reservation_id": "perhaps" }), json!({})).await.is(400);
}
