//! Quotas across microversions, and validation of query parameters.

use serde_json::{Value, json};

use super::cloud::Cloud;
use super::{ADMIN, BLUE};

#[tokio::test]
async fn legacy_quota_fields_are_stored_and_shown() {
    let cloud = Cloud::new().await;
    // The fields that Terraform sends and reads back.
    let set = json!({
        "fixed_ips": 2, "floating_ips": 2, "injected_file_content_bytes": 2, "injected_file_path_bytes": 1,
        "injected_files": 2, "key_pairs": 1, "metadata_items": 1, "ram": 2, "security_group_rules": 2,
        "security_groups": 2, "cores": 1, "instances": 2, "server_groups": 1, "server_group_members": 1,
    });
    let request = json!({ "quota_set": set });
    assert_eq!(cloud.send(ADMIN, "2.1", "PUT", "/os-quota-sets/blue", request.clone()).await.is(200), request);
    let mut shown = cloud.get(BLUE, "2.1", "/os-quota-sets/blue").await.is(200)["quota_set"].clone();
    assert_eq!(shown.as_object_mut().unwrap().remove("id"), Some(json!("blue")));
    assert_eq!(shown, set);
    for (version, members) in [("2.35", 14), ("2.36", 10), ("2.57", 7)] {
        let shown = cloud.get(BLUE, version, "/os-quota-sets/blue").await.is(200)["quota_set"].clone();
        assert_eq!(shown.as_object().unwrap().len(), members + 1, "{version}: {shown}");
    }
    let later = json!({ "quota_set": { "floating_ips": 3 } });
    cloud.send(ADMIN, "2.36", "PUT", "/os-quota-sets/blue", later).await.is(400);
    let limits = cloud.get(BLUE, "2.1", "/limits").await.is(200)["limits"]["absolute"].clone();
    assert_eq!((&limits["maxTotalFloatingIps"], &limits["maxSecurityGroups"]), (&json!(2), &json!(2)));
    assert_eq!(
        cloud.get(BLUE, "2.36", "/limits").await.is(200)["limits"]["absolute"]["maxSecurityGroups"],
        Value::Null
    );
}

#[tokio::test]
async fn default_quotas_are_changed_for_all_projects() {
    let cloud = Cloud::new().await;
    let path = "/os-quota-class-sets/default";
    let change = json!({ "quota_class_set": { "instances": 1, "floating_ips": 9 } });
    cloud.send(BLUE, "2.1", "PUT", path, change.clone()).await.is(403);
    cloud.send(ADMIN, "2.50", "PUT", path, change.clone()).await.is(400);
    cloud.send(ADMIN, "2.1", "PUT", "/os-quota-class-sets/gold", change.clone()).await.is(400);
    let set = cloud.send(ADMIN, "2.49", "PUT", path, change).await.is(200)["quota_class_set"].clone();
    assert_eq!((&set["instances"], &set["floating_ips"], &set["server_groups"]), (&json!(1), &json!(9), &Value::Null));
    for path in ["/os-quota-sets/blue", "/os-quota-sets/blue/defaults"] {
        assert_eq!(cloud.get(BLUE, "2.1", path).await.is(200)["quota_set"]["instances"], 1, "{path}");
    }
    cloud.server(BLUE, "one", json!({})).await;
    let second = json!({ "server": { "name": "two", "flavorRef": "1", "imageRef": cloud.image, "networks": "none" } });
    cloud.send(BLUE, "2.37", "POST", "/servers", second).await.is(403);
    // The response can be sent back unchanged.
    let mut set = cloud.get(ADMIN, "2.50", path).await.is(200)["quota_class_set"].clone();
    assert_eq!(set.as_object_mut().unwrap().remove("id"), Some(json!("default")));
    set["instances"] = json!("10");
    cloud.send(ADMIN, "2.50", "PUT", path, json!({ "quota_class_set": set })).await.is(200);
    assert_eq!(cloud.get(BLUE, "2.50", "/os-quota-sets/blue").await.is(200)["quota_set"]["instances"], 10);
}

#[tokio::test]
async fn key_pair_quota_applies_per_user() {
    let cloud = Cloud::new().await;
    let limit = json!({ "quota_set": { "key_pairs": 1 } });
    cloud.send(ADMIN, "2.36", "PUT", "/os-quota-sets/blue", limit).await.is(200);
    let first = json!({ "keypair": { "name": "one" } });
    let public = cloud.send(BLUE, "2.2", "POST", "/os-keypairs", first).await.is(201)["keypair"]["public_key"].clone();
    let more = |name: &str| json!({ "keypair": { "name": name, "public_key": public } });
    let generated = json!({ "keypair": { "name": "two" } });
    for refused in [more("two"), generated] {
        let response = cloud.send(BLUE, "2.2", "POST", "/os-keypairs", refused).await.is(403);
        assert_eq!(response["forbidden"]["message"], "Quota exceeded, too many key pairs.");
    }
    // For the same user, in a project that allows more.
    let mut given = more("two");
    given["keypair"]["user_id"] = json!("someone-blue");
    cloud.send(ADMIN, "2.10", "POST", "/os-keypairs", given).await.is(201);
    cloud.send(BLUE, "2.2", "DELETE", "/os-keypairs/two", Value::Null).await.is(204);
    cloud.send(BLUE, "2.2", "POST", "/os-keypairs", more("two")).await.is(403);
}

#[tokio::test]
async fn metadata_quota_applies_to_every_call() {
    let cloud = Cloud::new().await;
    let limit = async |items: i64| {
        let limit = json!({ "quota_set": { "metadata_items": items } });
        cloud.send(ADMIN, "2.36", "PUT", "/os-quota-sets/blue", limit).await.is(200);
    };
    limit(1).await;
    let new = |metadata: Value| {
        let mut server = json!({ "name": "n", "flavorRef": "1", "imageRef": cloud.image, "networks": "none" });
        server["metadata"] = metadata;
        json!({ "server": server })
    };
    let two = json!({ "a": "1", "b": "2" });
    let response = cloud.send(BLUE, "2.37", "POST", "/servers", new(two.clone())).await.is(403);
    assert_eq!(response["forbidden"]["message"], "Maximum number of metadata items exceeds 1");
    let created = cloud.send(BLUE, "2.37", "POST", "/servers", new(json!({ "a": "1" }))).await.is(202);
    let id = created["server"]["id"].as_str().unwrap().to_owned();
    cloud.build(&id).await;
    let path = format!("/servers/{id}/metadata");
    cloud.send(BLUE, "2.37", "POST", &path, json!({ "metadata": { "b": "2" } })).await.is(403);
    let image = json!({ "createImage": { "name": "i", "metadata": two } });
    cloud.send(BLUE, "2.37", "POST", &format!("/servers/{id}/action"), image).await.is(403);
    let of_image = format!("/images/{}/metadata", cloud.image);
    cloud.send(ADMIN, "2.1", "PUT", &of_image, json!({ "metadata": two })).await.is(200);
    // Items over a lowered limit can still be deleted.
    limit(0).await;
    cloud.send(BLUE, "2.37", "PUT", &format!("{path}/a"), json!({ "meta": { "a": "2" } })).await.is(403);
    cloud.send(BLUE, "2.37", "DELETE", &format!("{path}/a"), Value::Null).await.is(204);
}

#[tokio::test]
async fn extra_specs_are_checked_by_newer_versions() {
    let cloud = Cloud::new().await;
    let path = "/flavors/1/os-extra_specs";
    for (key, value) in [("hw:cpu_policy", "nope"), ("hw:nope", "1"), ("hw:mem_page_sizes", "large")] {
        let specs = json!({ key: value });
        let response = cloud.send(ADMIN, "2.86", "POST", path, json!({ "extra_specs": specs })).await.is(400);
        assert!(response["badRequest"]["message"].as_str().unwrap().contains(key), "{response}");
        cloud.send(ADMIN, "2.86", "PUT", &format!("{path}/{key}"), specs.clone()).await.is(400);
        cloud.send(ADMIN, "2.85", "POST", path, json!({ "extra_specs": specs })).await.is(200);
    }
    let known = json!({ "extra_specs": { "hw:cpu_policy": "dedicated", "hw:disk_bus": "scsi", "my:own": "text" } });
    cloud.send(ADMIN, "2.86", "POST", path, known).await.is(200);
}

#[tokio::test]
async fn unknown_parameters_are_refused_by_newer_versions() {
    let cloud = Cloud::new().await;
    for (token, path, since) in [
        (BLUE, "/servers", 75),
        (BLUE, "/flavors", 75),
        (BLUE, "/os-keypairs", 75),
        (BLUE, "/os-server-groups", 75),
        (BLUE, "/limits", 75),
        (BLUE, "/os-quota-sets/blue", 75),
        (ADMIN, "/os-services", 75),
        (ADMIN, "/os-simple-tenant-usage", 75),
        (ADMIN, "/os-hypervisors/detail", 53),
    ] {
        let path = format!("{path}?colour=red");
        cloud.get(token, &format!("2.{}", since - 1), &path).await.is(200);
        let refused = cloud.get(token, &format!("2.{since}"), &path).await.is(400);
        assert!(refused.to_string().contains("'colour' was unexpected"), "{path}: {refused}");
    }
}
