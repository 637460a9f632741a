//! Details of Nova's requests and responses that clients rely on. The suite `schemas` checks all of them.

use serde_json::{Value, json};

use super::cloud::Cloud;
use super::{ADMIN, BLUE};

#[tokio::test]
async fn attach_response_keeps_its_id_after_2_89() {
    let cloud = Cloud::new().await;
    let (server, volume) = (cloud.server(BLUE, "web", json!({})).await, cloud.volume(1).await);
    cloud.build(&server).await;
    let path = format!("/servers/{server}/os-volume_attachments");
    let body = json!({ "volumeAttachment": { "volumeId": volume } });
    let created = cloud.send(BLUE, "2.96", "POST", &path, body).await.is(200)["volumeAttachment"].clone();
    assert_eq!((&created["id"], created.get("bdm_uuid")), (&json!(volume), None));
    let shown = cloud.get(BLUE, "2.96", &format!("{path}/{volume}")).await.is(200)["volumeAttachment"].clone();
    assert!(shown.get("id").is_none() && shown["bdm_uuid"].is_string(), "{shown}");
}

#[tokio::test]
async fn legacy_block_device_mapping_attaches_its_volumes() {
    let cloud = Cloud::new().await;
    let volume = cloud.volume(1).await;
    let mapping = json!([{ "volume_id": volume, "device_name": "vdb", "delete_on_termination": "True" }]);
    let current = json!([{ "source_type": "blank", "destination_type": "volume", "volume_size": 1 }]);
    for (legacy, current) in [(mapping.clone(), current), (json!([{ "device_name": "vdb" }]), json!([]))] {
        let server = json!({
            "name": "n", "flavorRef": "1", "imageRef": cloud.image, "networks": [],
            "block_device_mapping": legacy, "block_device_mapping_v2": current,
        });
        cloud.send(BLUE, "2.1", "POST", "/servers", json!({ "server": server })).await.is(400);
    }
    let server = cloud.server(BLUE, "web", json!({ "block_device_mapping": mapping })).await;
    let listed = cloud.get(BLUE, "2.79", &format!("/servers/{server}/os-volume_attachments")).await.is(200);
    let attachment = &listed["volumeAttachments"][0];
    assert_eq!((&attachment["volumeId"], &attachment["delete_on_termination"]), (&json!(volume), &json!(true)));
}

#[tokio::test]
async fn service_accepts_forced_down_only_if_false() {
    let cloud = Cloud::new().await;
    let listed = cloud.get(ADMIN, "2.53", "/os-services").await.is(200);
    let by_id = format!("/os-services/{}", listed["services"][0]["id"].as_str().unwrap());
    for (is_forced, status) in [(false, 200), (true, 501)] {
        cloud.send(ADMIN, "2.53", "PUT", &by_id, json!({ "forced_down": is_forced })).await.is(status);
        let body = json!({ "host": "node-1", "binary": "nova-compute", "forced_down": is_forced });
        cloud.send(ADMIN, "2.11", "PUT", "/os-services/force-down", body).await.is(status);
    }
}

#[tokio::test]
async fn description_lists_refused_members_and_routes() {
    let cloud = Cloud::new().await;
    let paths: Value = cloud.get(BLUE, "2.1", "/openapi.json").await.is(200)["paths"].clone();
    let refused = &paths["/servers"]["post"]["x-refused"];
    for name in ["server.trusted_image_certificates", "server.block_device_mapping_v2.connection_info"] {
        assert!(refused[name].is_string(), "{name}: {refused}");
    }
    assert_eq!(paths["/os-services/{what}"]["delete"]["x-support"], "refused");
}

#[tokio::test]
async fn topology_is_refused_only_for_a_visible_server() {
    let cloud = Cloud::new().await;
    let path = format!("/servers/{}/topology", cloud.server(BLUE, "web", json!({})).await);
    for (token, version, status) in [(BLUE, "2.78", 501), (BLUE, "2.77", 404), ("red:member", "2.78", 404)] {
        cloud.get(token, version, &path).await.is(status);
    }
}

#[tokio::test]
async fn version_is_shown_by_id() {
    let cloud = Cloud::new().await;
    assert_eq!(cloud.get(BLUE, "2.1", "/versions/v2.1").await.is(200)["version"]["min_version"], "2.1");
    cloud.get(BLUE, "2.1", "/versions/v3").await.is(404);
}
