//! Every compute `POST` is idempotent when retried with its key.

use std::sync::Arc;

use api::conformance::{Case, Family, assert_idempotent, without_case};
use serde_json::{Value, json};

use super::cloud::Cloud;
use super::{ADMIN, BLUE};

fn case(token: &str, version: &str, path: &str, body: Value, id: &'static str) -> Case {
    let headers = vec![("openstack-api-version", format!("compute {version}"))];
    Case { path: path.to_owned(), token: token.to_owned(), headers, body, id }
}

async fn cases(cloud: &Cloud) -> Vec<Case> {
    let id = cloud.server(BLUE, "web", json!({})).await;
    cloud.build(&id).await;
    let other = cloud.server(BLUE, "other", json!({})).await;
    cloud.build(&other).await;
    let third = cloud.server(BLUE, "third", json!({})).await;
    cloud.build(&third).await;
    let private =
        json!({ "flavor": { "name": "p", "vcpus": 1, "ram": 64, "disk": 1, "os-flavor-access:is_public": false } });
    let private = cloud.send(ADMIN, "2.1", "POST", "/flavors", private).await.is(200)["flavor"]["id"].clone();
    let private = private.as_str().unwrap();
    let aggregate = json!({ "aggregate": { "name": "a" } });
    let aggregate =
        cloud.send(ADMIN, "2.1", "POST", "/os-aggregates", aggregate).await.is(200)["aggregate"]["id"].clone();
    let flavor = json!({ "flavor": { "name": "f", "vcpus": 1, "ram": 64, "disk": 1 } });
    let server = |more: Value| {
        let mut server = json!({ "name": "n", "flavorRef": "1", "imageRef": cloud.image, "networks": "none" });
        server.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
        json!({ "server": server })
    };
    let action = format!("/servers/{id}/action");
    let other = format!("/servers/{other}/action");
    let metadata = json!({ "metadata": { "a": "b" } });
    let group = json!({ "security_group": { "name": "db", "description": "" } });
    let group = cloud.send(BLUE, "2.1", "POST", "/os-security-groups", group).await.is(200)["security_group"].clone();
    let rule = json!({ "parent_group_id": group["id"], "ip_protocol": "tcp", "from_port": 22, "to_port": 22 });
    let console = json!({ "protocol": "vnc", "type": "novnc" });
    let volume = cloud.volume(1).await;
    vec![
        case(ADMIN, "2.1", "/flavors", flavor, "/flavor/id"),
        case(ADMIN, "2.1", "/flavors/1/os-extra_specs", json!({ "extra_specs": { "hw:x": "1" } }), ""),
        case(
            ADMIN,
            "2.1",
            &format!("/flavors/{private}/action"),
            json!({ "addTenantAccess": { "tenant": "red" } }),
            "/flavor_access/0/tenant_id",
        ),
        case(BLUE, "2.96", "/servers", server(json!({})), "/server/id"),
        case(
            BLUE,
            "2.96",
            "/servers",
            server(json!({ "return_reservation_id": true, "min_count": 2 })),
            "/reservation_id",
        ),
        case(BLUE, "2.96", "/servers", server(json!({ "flavorRef": "none" })), ""),
        case(BLUE, "2.96", &action, json!({ "lock": null }), ""),
        case(BLUE, "2.96", &action, json!({ "createImage": { "name": "i" } }), "/image_id"),
        case(BLUE, "2.96", &action, json!({ "os-start": null }), ""),
        case(BLUE, "2.1", &other, json!({ "os-stop": null }), ""),
        case(ADMIN, "2.96", &format!("/servers/{id}/migrations/1/action"), json!({ "force_complete": null }), ""),
        case(BLUE, "2.96", &format!("/servers/{id}/metadata"), metadata.clone(), "/metadata/a"),
        case(BLUE, "2.96", &format!("/servers/{id}/os-interface"), json!({}), ""),
        case(
            BLUE,
            "2.1",
            &format!("/servers/{third}/os-volume_attachments"),
            json!({ "volumeAttachment": { "volumeId": cloud.volume(1).await } }),
            "/volumeAttachment/id",
        ),
        case(
            BLUE,
            "2.96",
            &format!("/servers/{id}/remote-consoles"),
            json!({ "remote_console": console }),
            "/remote_console/type",
        ),
        case("admin:admin", "2.1", &format!("/images/{}/metadata", cloud.image), metadata, "/metadata/a"),
        case(
            BLUE,
            "2.1",
            "/os-server-groups",
            json!({ "server_group": { "name": "g", "policies": ["affinity"] } }),
            "/server_group/id",
        ),
        case(BLUE, "2.2", "/os-keypairs", json!({ "keypair": { "name": "k" } }), "/keypair/fingerprint"),
        case(ADMIN, "2.1", "/os-aggregates", json!({ "aggregate": { "name": "b" } }), "/aggregate/id"),
        case(
            ADMIN,
            "2.1",
            &format!("/os-aggregates/{aggregate}/action"),
            json!({ "set_metadata": { "metadata": { "k": "v" } } }),
            "/aggregate/id",
        ),
        case(ADMIN, "2.96", &format!("/os-aggregates/{aggregate}/images"), json!({}), ""),
        case(
            BLUE,
            "2.1",
            "/os-security-groups",
            json!({ "security_group": { "name": "web", "description": "" } }),
            "/security_group/id",
        ),
        case(
            BLUE,
            "2.1",
            "/os-security-group-rules",
            json!({ "security_group_rule": rule }),
            "/security_group_rule/id",
        ),
        case(BLUE, "2.1", "/os-floating-ips", json!({ "pool": "outside" }), ""),
        case(ADMIN, "2.1", "/os-assisted-volume-snapshots", json!({}), ""),
        case(ADMIN, "2.1", "/os-baremetal-nodes", json!({}), ""),
        case(ADMIN, "2.1", "/os-server-external-events", json!({}), ""),
        case(ADMIN, "2.1", "/os-volumes_boot", json!({}), ""),
        case(BLUE, "2.1", "/os-volumes", json!({ "volume": { "size": 1 } }), "/volume/id"),
        case(BLUE, "2.1", "/os-snapshots", json!({ "snapshot": { "volume_id": volume } }), "/snapshot/id"),
    ]
}

#[tokio::test]
async fn every_post_with_a_key_is_idempotent() {
    let cloud = Cloud::new().await;
    let family = Family { router: cloud.router.clone(), view: Arc::clone(&cloud.view) };
    let cases = cases(&cloud).await;
    for case in &cases {
        assert_idempotent(&family, case).await;
    }
    let paths: Vec<String> = cases.iter().map(|case| case.path.clone()).collect();
    assert_eq!(without_case(&cloud.table, &paths), Vec::<&str>::new());
}

#[tokio::test]
async fn create_is_found_after_a_lost_response() {
    let cloud = Cloud::new().await;
    let family = Family { router: cloud.router.clone(), view: Arc::clone(&cloud.view) };
    let body = json!({ "server": { "name": "n", "flavorRef": "1", "imageRef": cloud.image, "networks": "none" } });
    cloud.store.lose_next();
    assert_idempotent(&family, &case(BLUE, "2.96", "/servers", body, "/server/id")).await;
    assert_eq!(cloud.live_servers().await, 1);
}

#[tokio::test]
async fn partial_create_is_completed_on_retry() {
    let cloud = Cloud::new().await;
    let body = json!({ "server": {
        "name": "n", "flavorRef": "1", "imageRef": cloud.image, "networks": "none", "min_count": 3, "max_count": 3,
    } });
    let family = Family { router: cloud.router.clone(), view: Arc::clone(&cloud.view) };
    let case = case(BLUE, "2.96", "/servers", body, "/server/id");
    assert_idempotent(&family, &case).await;
    assert_eq!(cloud.live_servers().await, 3);
    // Simulates a crash after the first server.
    cloud.truncate_replay_record().await;
    assert_eq!(family.repeat(&case).await, (202, true));
    assert_eq!(cloud.live_servers().await, 5);
}
