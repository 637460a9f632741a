//! Imported servers have no image, or one that is deleted after the import, and the CPU topology of their source.

use std::time::Duration;

use cell_tests::{Answer, Cell, Client, Storage};
use serde_json::{Value, json};

const WITHIN: Duration = Duration::from_secs(60);

/// As virt-v2v records it. It fits only the flavor `same`.
fn describe_topology() -> Value {
    json!({ "hw_cpu_sockets": "1", "hw_cpu_cores": "2", "hw_cpu_threads": "1" })
}

fn create_flavors(admin: &Client) {
    for (id, vcpus, disk) in [("same", 2, 0), ("larger", 4, 3), ("odd", 3, 0), ("smaller", 1, 1)] {
        let flavor = json!({ "flavor": { "id": id, "name": id, "vcpus": vcpus, "ram": 512, "disk": disk } });
        admin.post("/compute/v2.1/flavors", &flavor).is(200);
    }
}

fn upload_disk(admin: &Client) -> String {
    let mut image = describe_topology();
    image["disk_format"] = json!("raw");
    image["container_format"] = json!("bare");
    image["min_disk"] = json!(2);
    let id = admin.post("/image/v2/images", &image).is(201).text("/id");
    let octets = [("content-type", "application/octet-stream")];
    admin.send("PUT", &format!("/image/v2/images/{id}/file"), &octets, Some(&[1; 512])).expect("an answer").is(204);
    id
}

struct ImportedServer<'a> {
    admin: &'a Client,
    id: String,
}

impl<'a> ImportedServer<'a> {
    /// Boots from `volume`, or else from `image`.
    fn create(admin: &'a Client, image: &str, volume: Option<&str>) -> ImportedServer<'a> {
        let mut body = admin.server("imported");
        body["server"]["flavorRef"] = json!("same");
        body["server"]["imageRef"] = json!(image);
        if let Some(volume) = volume {
            body["server"]["block_device_mapping_v2"] =
                json!([{ "source_type": "volume", "destination_type": "volume", "uuid": volume, "boot_index": 0 }]);
        }
        let id = admin.post("/compute/v2.1/servers", &body).is(202).text("/server/id");
        admin.reaches(&id, "ACTIVE");
        ImportedServer { admin, id }
    }

    fn request(&self, action: &Value) -> Answer {
        let path = format!("/compute/v2.1/servers/{}/action", self.id);
        let version = [("openstack-api-version", "compute 2.93")];
        self.admin.send("POST", &path, &version, Some(action.to_string().as_bytes())).expect("an answer")
    }

    fn perform(&self, action: Value, status: &str) -> Value {
        let answer = self.request(&action);
        assert!(answer.status < 300, "{action}: {}", answer.body);
        self.admin.reaches(&self.id, status)
    }

    fn resize(&self, flavor: &str) {
        self.perform(json!({ "resize": { "flavorRef": flavor } }), "VERIFY_RESIZE");
        assert_eq!(self.perform(json!({ "confirmResize": null }), "ACTIVE")["flavor"]["id"], flavor);
    }

    /// Each action that starts the guest again must accept a flavor that differs from the topology.
    fn check_actions(&self, other_image: &str) {
        self.resize("larger");
        self.perform(json!({ "os-migrateLive": { "host": null, "block_migration": "auto" } }), "ACTIVE");
        self.perform(json!({ "shelve": null }), "SHELVED_OFFLOADED");
        self.perform(json!({ "unshelve": null }), "ACTIVE");
        let refusal = self.request(&json!({ "rescue": {} })).is(400).body.to_string();
        assert!(refusal.contains("specify one to rescue it with"), "{refusal}");
        self.perform(json!({ "rescue": { "rescue_image_ref": other_image } }), "RESCUE");
        self.perform(json!({ "unrescue": null }), "ACTIVE");
        // A boot volume is rebuilt only on its own host, so the unshelve must have returned there.
        self.perform(json!({ "rebuild": { "imageRef": other_image } }), "ACTIVE");
        // An action that is rolled back also leaves the server active.
        let actions = self.admin.get(&format!("/compute/v2.1/servers/{}/os-instance-actions", self.id)).is(200).body;
        let actions = actions["instanceActions"].as_array().expect("a list");
        assert!(actions.len() >= 9 && actions.iter().all(|action| action["message"].is_null()), "{actions:?}");
    }
}

#[test]
fn all_actions_work_without_the_image() {
    let cell = Cell::start(2);
    let admin = cell.admin();
    let storage = Storage(admin.clone());
    create_flavors(&admin);
    let image = upload_disk(&admin);
    let uploaded = storage.create(&json!({ "size": 2, "imageRef": image }));
    let written = storage.create(&json!({ "size": 2 }));
    for action in [
        json!({ "os-set_bootable": { "bootable": true } }),
        json!({ "os-set_image_metadata": { "metadata": describe_topology() } }),
    ] {
        admin.post(&format!("/volume/v3/volumes/{written}/action"), &action).is(200);
    }
    let local = ImportedServer::create(&admin, &image, None);
    let volume_backed = [uploaded, written].map(|volume| ImportedServer::create(&admin, "", Some(&volume)));
    admin.delete(&format!("/image/v2/images/{image}")).is(204);

    let other_image = upload_disk(&admin);
    for server in &volume_backed {
        // The flavor's disk has no effect: it may be below the image's `min_disk`, and shrink to 0.
        server.resize("smaller");
        server.resize("odd");
        server.check_actions(&other_image);
    }
    local.resize("odd");
    local.check_actions(&other_image);
    cell.audits_clean(WITHIN);
}
