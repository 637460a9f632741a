//! A server backup is one image, from which one request restores all disks.

use cell_tests::{Cell, Client, Storage};
use serde_json::{Value, json};

fn create(admin: &Client, name: &str, image: Option<&str>) -> String {
    let mut body = admin.server(name);
    if let Some(image) = image {
        body["server"]["imageRef"] = json!(image);
    }
    let id = admin.post("/compute/v2.1/servers", &body).is(202).text("/server/id");
    admin.reaches(&id, "ACTIVE");
    id
}

fn list(admin: &Client, collection: &str) -> Vec<Value> {
    let listed = admin.get(&format!("/volume/v3/{collection}/detail")).is(200).body;
    listed[collection].as_array().cloned().expect("a list")
}

/// The names and sizes of a server's volumes, in the order of their devices.
fn volumes_of(admin: &Client, server: &str) -> Vec<(Value, Value)> {
    let mut volumes = list(admin, "volumes");
    volumes.retain(|volume| volume["attachments"][0]["server_id"] == server);
    volumes.sort_by_key(|volume| volume["attachments"][0]["device"].to_string());
    volumes.iter().map(|volume| (volume["name"].clone(), volume["size"].clone())).collect()
}

#[test]
fn server_backup_is_restored_and_deleted_as_a_whole() {
    let cell = Cell::start(1);
    let (admin, storage) = (cell.admin(), Storage(cell.admin()));
    let server = create(&admin, "db", None);
    for (name, size) in [("data", 2), ("log", 1)] {
        storage.attach(&server, &storage.create(&json!({ "name": name, "size": size })));
    }
    let request = json!({ "createBackup": { "name": "monday", "backup_type": "daily", "rotation": 2 } });
    let image = admin.begin_image(&server, &request);
    assert!(admin.await_image(&image).expect("it is complete")["size"].as_u64() > Some(0), "it has the root disk");

    let parts = list(&admin, "backups");
    assert_eq!(parts.iter().map(|part| &part["status"]).collect::<Vec<_>>(), ["available"; 2]);
    let refused = admin.delete(&format!("/volume/v3/backups/{}", parts[0]["id"].as_str().expect("an id"))).is(400);
    assert!(refused.body.to_string().contains(&image), "{}", refused.body);

    let restored = create(&admin, "restored", Some(&image));
    assert_eq!(volumes_of(&admin, &restored), [(json!("data"), json!(2)), (json!("log"), json!(1))]);

    let quota = json!({ "quota_set": { "backups": 3 } });
    let quota = admin.ask("PUT", &format!("/volume/v3/os-quota-sets/{}", admin.project), Some(&quota));
    quota.expect("an answer").is(200);
    admin.post(&format!("/compute/v2.1/servers/{server}/action"), &request).is(403);

    admin.delete(&format!("/image/v2/images/{image}")).is(204);
    assert_eq!(list(&admin, "backups"), [Value::Null; 0]);
    cell.audits_clean(std::time::Duration::from_secs(60));
}
