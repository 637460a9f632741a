//! Volume attachments through the compute API.

use ::servers::Server;
use ::volumes::{Attachment, Phase, VolumeRecord};
use config::{ChangeRequest, Scope, Slot};
use node_spec::pool::{PoolReport, PoolSpace};
use placement::Node;
use serde_json::{Value, json};
use store::{Record, Txn};

use super::BLUE;
use super::cloud::Cloud;

/// Changes a record as an operation or a node would.
async fn change<R: Record>(cloud: &Cloud, id: &str, change: impl Fn(&mut R)) {
    let changed = cloud.view.read(|reader| {
        let ((mut record, revision), mut txn) = (reader.get_by_text::<R>(&id).unwrap().unwrap(), Txn::new());
        change(&mut record);
        txn.replace(record.key(), revision, record.encode());
        txn
    });
    cloud.view.store().commit(changed.await.unwrap()).await.unwrap();
}

/// An active server with a volume of 1 GiB. Returns both ids.
async fn server_with_volume(cloud: &Cloud) -> (String, String) {
    let (server, volume) = (cloud.server(BLUE, "web", json!({})).await, cloud.volume(1).await);
    cloud.build(&server).await;
    let body = json!({ "volumeAttachment": { "volumeId": volume } });
    cloud.send(BLUE, "2.1", "POST", &format!("/servers/{server}/os-volume_attachments"), body).await.is(200);
    change(cloud, &volume, |it: &mut Attachment| it.phase = Phase::Attached).await;
    cloud.build(&server).await;
    (server, volume)
}

#[tokio::test]
async fn volume_beyond_the_virtio_limit_is_refused_with_403() {
    let cloud = Cloud::new().await;
    let (server, _) = server_with_volume(&cloud).await;
    let path = format!("/servers/{server}/os-volume_attachments");
    let attach = async |volume: &str| {
        cloud.send(BLUE, "2.1", "POST", &path, json!({ "volumeAttachment": { "volumeId": volume } })).await
    };
    for _ in 1..64 {
        let volume = cloud.volume(1).await;
        attach(&volume).await.is(200);
        change(&cloud, &volume, |it: &mut Attachment| it.phase = Phase::Attached).await;
        cloud.build(&server).await;
    }
    let refused = attach(&cloud.volume(1).await).await.is(403);
    assert!(refused.to_string().contains("hw_disk_bus=scsi"), "{refused}");
}

#[tokio::test]
async fn root_disk_does_not_grow_in_a_full_pool() {
    let cloud = Cloud::new().await;
    let (server, volume) = server_with_volume(&cloud).await;
    let pools = ChangeRequest::Set(Slot { key: "volume.pools".into(), scope: Scope::Cell }, "shared".into());
    config::change(&cloud.world, &cloud.view, "operator", &pools).await.unwrap();
    change(&cloud, &server, |it: &mut Server| it.content.is_in_pool = true).await;
    change(&cloud, &volume, |it: &mut Attachment| it.is_root = true).await;
    change(&cloud, &volume, |it: &mut VolumeRecord| it.pool = Some("shared".into())).await;
    for (free_bytes, status) in [(0, 409), (50 << 30, 202)] {
        let space = Some(PoolSpace { total_bytes: 100 << 30, free_bytes });
        let report = PoolReport { space, ..PoolReport::default() }.to_fact("shared");
        let facts = || node_spec::commands::own_facts().into_iter().chain([report.clone()]);
        change(&cloud, "node-1", |it: &mut Node| it.facts.extend(facts())).await;
        let resize = json!({ "resize": { "flavorRef": "2" } });
        let answer = cloud.send(BLUE, "2.1", "POST", &format!("/servers/{server}/action"), resize).await.is(status);
        assert_eq!(answer.to_string().contains("Backend shared is full"), status == 409, "{answer}");
    }
}

#[tokio::test]
async fn volume_attaches_to_one_server_and_is_listed() {
    let cloud = Cloud::new().await;
    let mut servers = Vec::new();
    for name in ["web", "db"] {
        let id = cloud.server(BLUE, name, json!({})).await;
        cloud.build(&id).await;
        servers.push(id);
    }
    let volume = cloud.volume(3).await;
    let path = |server: usize| format!("/servers/{}/os-volume_attachments", servers[server]);
    let body = |volume: &str, more: Value| {
        let mut attachment = json!({ "volumeId": volume });
        attachment.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
        json!({ "volumeAttachment": attachment })
    };
    cloud.send("red:member", "2.1", "POST", &path(0), body(&volume, json!({}))).await.is(404);
    cloud.send(BLUE, "2.1", "POST", &path(0), body("none", json!({}))).await.is(404);
    cloud.send(BLUE, "2.48", "POST", &path(0), body(&volume, json!({ "tag": "db" }))).await.is(400);

    let created = cloud.send(BLUE, "2.79", "POST", &path(0), body(&volume, json!({ "tag": "db" }))).await.is(200);
    let shown = json!({
        "id": volume, "volumeId": volume, "serverId": servers[0], "device": "/dev/vdb", "tag": "db",
        "delete_on_termination": false,
    });
    assert_eq!(created["volumeAttachment"], shown);
    assert_eq!(cloud.get(BLUE, "2.79", &path(0)).await.is(200)["volumeAttachments"], json!([shown]));
    assert_eq!(cloud.get(BLUE, "2.79", &path(1)).await.is(200)["volumeAttachments"], json!([]));
    let server = cloud.get(BLUE, "2.1", &format!("/servers/{}", servers[0])).await.is(200);
    assert_eq!(server["server"]["os-extended-volumes:volumes_attached"], json!([{ "id": volume }]));
    cloud.send(BLUE, "2.1", "POST", &path(1), body(&volume, json!({}))).await.is(400);

    // A requested device name has no effect, also one that is in use.
    let further = cloud.volume(1).await;
    let second =
        cloud.send(BLUE, "2.1", "POST", &path(0), body(&further, json!({ "device": "/dev/vdb" }))).await.is(200);
    assert_eq!(second["volumeAttachment"]["device"], "/dev/vdc");

    let one = format!("{}/{volume}", path(0));
    let update = body(&volume, json!({ "delete_on_termination": true }));
    cloud.send(BLUE, "2.85", "PUT", &one, update).await.is(202);
    let shown = cloud.get(BLUE, "2.89", &one).await.is(200)["volumeAttachment"].clone();
    assert_eq!((&shown["delete_on_termination"], &shown["id"]), (&json!(true), &Value::Null));
    let upper = volume.to_uppercase();
    cloud.send(BLUE, "2.85", "PUT", &one, body(&upper, json!({}))).await.is(202);
    cloud.send(BLUE, "2.85", "PUT", &format!("{}/{upper}", path(0)), body(&further, json!({}))).await.is(501);
    cloud.send(BLUE, "2.85", "PUT", &one, body(&further, json!({}))).await.is(501);
    cloud.send(BLUE, "2.1", "DELETE", &one, Value::Null).await.is(409);
    cloud.send(BLUE, "2.1", "DELETE", &format!("{}/{further}", path(1)), Value::Null).await.is(404);
}

#[tokio::test]
async fn server_boots_from_a_volume_created_with_it() {
    let cloud = Cloud::new().await;
    let create = async |image: Value, disks: Value| {
        let server = json!({
            "name": "web", "flavorRef": "1", "imageRef": image, "networks": "none", "block_device_mapping_v2": disks,
        });
        cloud.send(BLUE, "2.96", "POST", "/servers", json!({ "server": server })).await
    };
    let root = json!({
        "boot_index": 0, "source_type": "image", "destination_type": "volume", "uuid": cloud.image, "volume_size": "2",
        "delete_on_termination": true,
    });
    let with = |more: Value| {
        let mut disk = root.clone();
        disk.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
        json!([disk])
    };
    for wrong in [
        with(json!({ "volume_size": null })),
        with(json!({ "volume_size": 0 })),
        with(json!({ "volume_type": "fast" })),
        with(json!({ "source_type": "snapshot" })),
        with(json!({ "source_type": "blank" })),
        with(json!({ "source_type": "volume" })),
        with(json!({ "destination_type": "invalid" })),
        with(json!({ "uuid": "none" })),
        json!([root, root]),
        json!(vec![json!({ "source_type": "blank", "destination_type": "volume", "volume_size": 1 }); 9]),
    ] {
        create(json!(""), wrong).await.is(400);
    }
    let spare = cloud.volume(1).await;
    // It is empty.
    let existing = json!({ "boot_index": 0, "source_type": "volume", "destination_type": "volume", "uuid": spare });
    create(json!(""), json!([existing])).await.is(400);
    assert_eq!(cloud.live_servers().await, 0);

    let second = json!({ "boot_index": null, "source_type": "volume", "destination_type": "volume", "uuid": spare });
    let third = json!({ "boot_index": -1, "source_type": "blank", "destination_type": "volume", "volume_size": 3 });
    let created = create(json!(""), json!([root, second, third])).await.is(202);
    let id = created["server"]["id"].as_str().unwrap();
    let shown = cloud.get(BLUE, "2.96", &format!("/servers/{id}")).await.is(200)["server"].clone();
    assert_eq!(shown["image"], "");
    let attachments = shown["os-extended-volumes:volumes_attached"].as_array().unwrap().iter();
    assert_eq!(attachments.map(|it| it["delete_on_termination"] == true).collect::<Vec<_>>(), [true, false, false]);
    let path = format!("/servers/{id}/os-volume_attachments");
    let attached = cloud.get(BLUE, "2.96", &path).await.is(200)["volumeAttachments"].clone();
    let mut devices: Vec<_> = attached.as_array().unwrap().iter().map(|it| it["device"].as_str().unwrap()).collect();
    devices.sort_unstable();
    assert_eq!(devices, ["/dev/vda", "/dev/vdb", "/dev/vdc"]);
    // The volume is reserved for its server as soon as the request is accepted.
    create(json!(cloud.image), json!([second])).await.is(400);
}
