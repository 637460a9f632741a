//! Backup policies, scheduler hints, reimaging, attachments and filters.

use super::*;

const POLICY: &str = "mainstay:backup";

fn id(volume: &Value) -> &str {
    volume["id"].as_str().unwrap()
}

impl Cloud {
    async fn hinted(&self, hints: Value) -> TestResponse {
        self.call(BLUE, "POST volumes", json!({ "volume": { "size": 1 }, "OS-SCH-HNT:scheduler_hints": hints })).await
    }

    /// Whether the hints of `volume` allow a first server on `node`.
    async fn allows(&self, volume: &Value, node: &str) -> bool {
        let server = id(volume).parse().unwrap();
        let obstacle = self.view.read(|reader| {
            let (volume, _) = reader.get_by_text::<VolumeRecord>(&id(volume)).unwrap().unwrap();
            volumes::hints::obstacle(reader, &volume, (server, node), &mut Txn::new()).unwrap()
        });
        obstacle.await.unwrap().is_none()
    }
}

#[tokio::test]
async fn invalid_backup_policy_is_refused_with_its_cause() {
    let create = |key: &str, policy: &str| json!({ "volume": { "size": 1, "metadata": { key: policy } } });

    let cloud = Cloud::at_current_format().await;
    let volume = cloud.call(BLUE, "POST volumes", create(POLICY, "Daily, keep 7")).await.is(202)["volume"].clone();
    assert_eq!(volume["metadata"], json!({ POLICY: "Daily, keep 7" }));
    let merge = format!("POST volumes/{}/metadata", id(&volume));
    for (key, policy, cause) in [
        (POLICY, "nightly", "`nightly`"),
        (POLICY, "every 5 minutes", "volume.backup_interval_min_seconds"),
        ("Mainstay_Backup", "daily", POLICY),
        ("mainstay:bakup", "daily", POLICY),
        ("mainstay:restart", "true", "no effect"),
        (POLICY, "daily at 02:00 and 02:05", "volume.backup_interval_min_seconds"),
    ] {
        for (line, body) in [("POST volumes", create(key, policy)), (&merge, json!({ "metadata": { key: policy } }))] {
            let refused = cloud.call(BLUE, line, body).await.is(400);
            assert!(refused.to_string().contains(cause), "{refused}");
        }
    }
    cloud.call(BLUE, &merge, json!({ "metadata": { POLICY: "OFF" } })).await.is(200);
}

#[tokio::test]
async fn restore_gives_a_new_volume_its_name_and_keeps_a_policy() {
    let cloud = Cloud::at_current_format().await;
    let volume = cloud.volume(BLUE, "data", json!({ "description": "d", "metadata": { "app": "db" } })).await;
    let backup = cloud.call(BLUE, "POST backups", json!({ "backup": { "volume_id": id(&volume) } })).await.is(202);
    let restore = async |body: Value| {
        let line = format!("POST backups/{}/restore", id(&backup["backup"]));
        let restored = cloud.call(BLUE, &line, json!({ "restore": body })).await.is(202);
        let path = format!("volumes/{}", restored["restore"]["volume_id"].as_str().unwrap());
        let shown = cloud.get(BLUE, &path).await.is(200)["volume"].clone();
        json!([shown["name"], shown["description"], shown["metadata"]])
    };
    assert_eq!(restore(json!({})).await, json!(["data", "d", { "app": "db" }]));
    assert_eq!(restore(json!({ "name": "other" })).await, json!(["other", null, { "app": "db" }]));
    let target = cloud.volume(BLUE, "target", json!({ "metadata": { POLICY: "daily" } })).await;
    assert_eq!(
        restore(json!({ "volume_id": id(&target) })).await,
        json!(["target", null, { "app": "db", POLICY: "daily" }])
    );
}

#[tokio::test]
async fn scheduler_hints_exclude_hosts_in_both_directions() {
    let cloud = Cloud::at_current_format().await;
    let (first, foreign) = (cloud.volume(BLUE, "first", json!({})).await, cloud.volume(RED, "red", json!({})).await);
    let apart = cloud.hinted(json!({ "different_host": [id(&first)] })).await.is(202)["volume"].clone();
    let beside = cloud.hinted(json!({ "same_host": id(&apart) })).await.is(202)["volume"].clone();
    assert!(cloud.allows(&first, "node-1").await && cloud.allows(&beside, "node-2").await);
    cloud.attach(id(&apart)).await;
    assert!(!cloud.allows(&first, "node-1").await && cloud.allows(&first, "node-2").await);
    assert!(cloud.allows(&beside, "node-1").await && !cloud.allows(&beside, "node-2").await);

    cloud.change(id(&first), |volume| volume.pool = Some("ceph".into())).await;
    for (hints, status) in [
        (json!({}), 202),
        (json!({ "same_host": id(&first) }), 400),
        (json!({ "same_host": id(&foreign) }), 400),
        (json!({ "same_host": "first" }), 400),
        (json!({ "same_host": id(&apart), "different_host": id(&apart) }), 400),
        (json!({ "local_to_instance": id(&first) }), 400),
        (json!({ "colour": "red" }), 202),
        (json!({ "query": "x" }), 501),
    ] {
        cloud.hinted(hints).await.is(status);
    }
}

#[tokio::test]
async fn detached_volume_is_reimaged_if_the_image_fits() {
    let cloud = Cloud::at_current_format().await;
    let body = json!({ "os-reimage": { "image_id": cloud.image, "reimage_reserved": false } });
    let reimage = async |volume: &Value, status: u16| {
        cloud.call(BLUE, &format!("POST volumes/{}/action", id(volume)), body.clone()).await.is(status);
        cloud.get(BLUE, &format!("volumes/{}", id(volume))).await.is(200)["volume"].clone()
    };
    reimage(&cloud.volume(BLUE, "small", json!({})).await, 400).await;
    let volume = cloud.volume(BLUE, "empty", json!({ "size": 2 })).await;
    let shown = reimage(&volume, 202).await;
    assert_eq!(
        (&shown["bootable"], &shown["volume_image_metadata"]["image_id"]),
        (&json!("true"), &json!(cloud.image))
    );
    cloud.change(id(&volume), |volume| volume.node = Some("node-1".into())).await;
    assert_eq!(reimage(&volume, 202).await["status"], "downloading");
    // Only the operation needs the image now.
    cloud.call(ADMIN, &format!("DELETE /image/v2/images/{}", cloud.image), Value::Null).await.is(409);

    let attached = cloud.volume(BLUE, "by name", json!({ "size": 2, "imageRef": "small" })).await;
    cloud.attach(id(&attached)).await;
    assert_eq!(reimage(&attached, 400).await["volume_image_metadata"]["image_id"], json!(cloud.image));
}

#[tokio::test]
async fn attachments_are_filtered_paged_and_shown() {
    let cloud = Cloud::new().await;
    let (one, two) = (cloud.volume(BLUE, "one", json!({})).await, cloud.volume(BLUE, "two", json!({})).await);
    for volume in [&one, &two] {
        cloud.attach(id(volume)).await;
    }
    let list = async |token: &str, query: &str| cloud.get(token, &format!("attachments?{query}")).await.is(200);
    let (by_volume, by_server) = (format!("volume_id={}", id(&one)), format!("instance_id={}", id(&two)));
    for (token, query, count) in [
        (BLUE, "", 2),
        (BLUE, by_volume.as_str(), 1),
        (BLUE, by_server.as_str(), 1),
        (BLUE, "status=detaching", 0),
        (BLUE, "offset=1", 1),
        (RED, "", 0),
        (RED, by_volume.as_str(), 0),
        (ADMIN, "all_tenants=1&project_id=red", 0),
        (ADMIN, "all_tenants=1", 2),
    ] {
        assert_eq!(list(token, query).await["attachments"].as_array().unwrap().len(), count, "{token} {query}");
    }
    let first = list(BLUE, "limit=1").await;
    let second = list(BLUE, &format!("marker={}", id(&first["attachments"][0]))).await;
    assert!(first["attachments_links"].is_array() && second["attachments_links"].is_null(), "{first} {second}");
    let path = format!("attachments/{}", id(&list(BLUE, &by_volume).await["attachments"][0]));
    assert_eq!(cloud.get(BLUE, &path).await.is(200)["attachment"]["volume_id"], one["id"]);
    cloud.get(RED, &path).await.is(404);
    cloud.call(RED, &format!("DELETE {path}"), Value::Null).await.is(404);
    cloud.call(BLUE, &format!("DELETE {path}"), Value::Null).await.is(409);
    assert_ne!(first["attachments"], second["attachments"]);
    cloud.change(id(&one), |volume| volume.project = "red".parse().unwrap()).await;
    assert_eq!(list(RED, "").await["attachments"][0]["volume_id"], one["id"], "the list follows the volume's project");

    let filters = cloud.get(BLUE, "resource_filters?resource=attachment").await.is(200);
    let expected = ["project_id", "volume_id", "instance_id", "status", "attach_status"];
    assert_eq!(filters["resource_filters"], json!([{ "resource": "attachment", "filters": expected }]));
}

#[tokio::test]
async fn null_clears_the_name_and_description() {
    let cloud = Cloud::new().await;
    let volume = cloud.volume(BLUE, "data", json!({ "description": "text" })).await;
    let change = json!({ "volume": { "name": null, "description": null } });
    let changed = cloud.call(BLUE, &format!("PUT volumes/{}", id(&volume)), change).await.is(200);
    assert_eq!((&changed["volume"]["name"], &changed["volume"]["description"]), (&json!(""), &Value::Null));
}

#[tokio::test]
async fn image_of_a_server_yields_its_boot_snapshot_from_3_46() {
    let cloud = Cloud::new().await;
    let root = cloud.volume(BLUE, "root", json!({})).await;
    let snapshot = cloud.call(BLUE, "POST snapshots", json!({ "snapshot": { "volume_id": id(&root) } })).await.is(202);
    let snapshot = &snapshot["snapshot"]["id"];
    let mappings = json!([
        { "source_type": "snapshot", "snapshot_id": "of a data volume", "boot_index": null },
        { "source_type": "snapshot", "snapshot_id": snapshot, "boot_index": 0 },
    ]);
    for (owner, version, expected) in
        [("blue", "3.46", snapshot), ("blue", "3.45", &Value::Null), ("red", "3.46", &Value::Null)]
    {
        let found = cloud.view.read(|reader| reader.get_by_text::<images::Image>(&cloud.image)).await;
        let (mut image, revision) = found.unwrap().unwrap().unwrap();
        image.owner = images::Project::new(owner);
        image.properties.insert("block_device_mapping".into(), mappings.to_string());
        let mut txn = Txn::new();
        txn.replace(image.key(), revision, image.encode());
        cloud.view.store().commit(txn).await.unwrap();

        let (version, body) =
            (format!("volume {version}"), json!({ "volume": { "size": 2, "imageRef": cloud.image } }));
        let created =
            cloud.send(BLUE, "POST volumes", &[("openstack-api-version", version.as_str())], body).await.is(202);
        assert_eq!(&created["volume"]["snapshot_id"], expected, "{owner} {version}");
    }
}
