//! Inputs that Cinder stores, reads from images, or ignores.

use super::*;

fn id(resource: &Value) -> &str {
    resource["id"].as_str().unwrap()
}

impl Cloud {
    async fn create_as(&self, kind: &str, attributes: Value) -> Value {
        let created = self.call(BLUE, &format!("POST {kind}s"), json!({ kind: attributes })).await.is(202);
        self.get(BLUE, &format!("{kind}s/{}", id(&created[kind]))).await.is(200)[kind].take()
    }

    async fn restore_and_show(&self, backup: &Value, request: Value) -> Value {
        let line = format!("POST backups/{}/restore", id(backup));
        let restore = self.call(BLUE, &line, json!({ "restore": request })).await.is(202);
        let path = format!("volumes/{}", restore["restore"]["volume_id"].as_str().unwrap());
        self.get(BLUE, &path).await.is(200)["volume"].take()
    }
}

#[tokio::test]
async fn backup_of_a_snapshot_retains_its_inputs() {
    let cloud = Cloud::at_current_format().await;
    let volume = cloud.volume(BLUE, "data", json!({ "metadata": { "app": "db" } })).await;
    let snapshot = cloud.create_as("snapshot", json!({ "volume_id": id(&volume), "metadata": { "by": "me" } })).await;
    let request = json!({
        "volume_id": id(&volume), "snapshot_id": id(&snapshot), "container": "velero", "availability_zone": "far",
    });
    let backup = cloud.create_as("backup", request).await;
    assert_eq!(backup["container"], "velero");
    assert_eq!(backup["availability_zone"], "far");
    assert_eq!(backup["data_timestamp"], snapshot["created_at"]);
    let restored = cloud.restore_and_show(&backup, json!({})).await;
    assert_eq!(restored["metadata"], volume["metadata"]);
    assert_eq!(restored["availability_zone"], volume["availability_zone"]);
}

#[tokio::test]
async fn restore_names_its_target_and_erases_no_metadata() {
    let cloud = Cloud::at_current_format().await;
    let volume = cloud.volume(BLUE, "data", json!({})).await;
    let backup = cloud.create_as("backup", json!({ "volume_id": id(&volume) })).await;
    let target = cloud.volume(BLUE, "", json!({ "metadata": { "app": "db" } })).await;
    let restored = cloud.restore_and_show(&backup, json!({ "volume_id": id(&target) })).await;
    assert_eq!(restored["name"], "data");
    assert_eq!(restored["metadata"], target["metadata"]);
}

#[tokio::test]
async fn image_selects_the_type_unless_the_request_does() {
    let cloud = Cloud::new().await;
    let changed = cloud.view.decide(|reader, txn| {
        let (mut image, revision) = reader.get_by_text::<images::Image>(&cloud.image).unwrap().unwrap();
        image.properties.insert("cinder_img_volume_type".into(), "slow".into());
        txn.replace(image.key(), revision, image.encode());
        Ok::<_, String>(())
    });
    changed.await.unwrap();
    let mut request = json!({ "size": 2, "imageRef": cloud.image });
    let refused = cloud.call(BLUE, "POST volumes", json!({ "volume": request })).await.is(404);
    assert!(refused.to_string().contains("cinder_img_volume_type"), "{refused}");
    cloud.call(ADMIN, "POST types", json!({ "volume_type": { "name": "slow" } })).await.is(200);
    assert_eq!(cloud.create_as("volume", request.clone()).await["volume_type"], "slow");
    request["volume_type"] = json!("__DEFAULT__");
    assert_eq!(cloud.create_as("volume", request).await["volume_type"], "__DEFAULT__");
}

#[tokio::test]
async fn bodies_are_as_open_as_those_of_cinder() {
    let cloud = Cloud::new().await;
    let extra = json!({ "volume": { "size": 1, "bootable": false, "backup_id": null } });
    for (version, status) in [("volume 3.0", 202), ("volume 3.52", 202), ("volume 3.53", 400)] {
        cloud.send(BLUE, "POST volumes", &[("openstack-api-version", version)], extra.clone()).await.is(status);
    }
    let volume = cloud.volume(BLUE, "data", json!({})).await;
    let snapshot = cloud.create_as("snapshot", json!({ "volume_id": id(&volume) })).await;
    let action = format!("POST volumes/{}/action", id(&volume));
    let metadata = format!("POST snapshots/{}/metadata", id(&snapshot));
    for (line, body, status) in [
        (action.as_str(), json!({ "revert": { "snapshot_id": id(&snapshot), "force": true } }), 202),
        (metadata.as_str(), json!({ "metadata": { "a": "b" }, "id": "x" }), 200),
        ("POST types", json!({ "volume_type": { "name": "secret", "extra_specs": { "site:flag": null } } }), 200),
        ("POST types/secret/encryption", json!({ "encryption": { "provider": "luks", "volume_type_id": "x" } }), 200),
    ] {
        cloud.call(ADMIN, line, body).await.is(status);
    }
}

#[tokio::test]
async fn upload_inherits_long_properties_but_no_signature() {
    let cloud = Cloud::new().await;
    let volume = cloud.volume(BLUE, "data", json!({})).await;
    let action = format!("POST volumes/{}/action", id(&volume));
    let metadata = json!({ "notes": "n".repeat(1000), "img_signature": "c2ln" });
    cloud.call(BLUE, &action, json!({ "os-set_image_metadata": { "metadata": metadata } })).await.is(200);
    cloud.call(BLUE, &action, json!({ "os-volume_upload_image": { "image_name": "copy" } })).await.is(202);
    let image = cloud.get(BLUE, "/image/v2/images?name=copy").await.is(200)["images"][0].take();
    assert_eq!(image["notes"], metadata["notes"]);
    assert_eq!(image.get("img_signature"), None);
}
