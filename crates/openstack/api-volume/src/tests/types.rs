//! Tests volume types, QoS specs and quotas.

use serde_json::{Value, json};

use super::{ADMIN, BLUE, Cloud, RED};

#[tokio::test]
async fn types_enforce_access_quotas_and_qos() {
    let cloud = Cloud::new().await;
    let volume_type = async |body: Value| cloud.call(ADMIN, "POST types", json!({ "volume_type": body })).await;
    cloud.call(BLUE, "POST types", json!({ "volume_type": { "name": "x" } })).await.is(403);
    volume_type(json!({ "name": "" })).await.is(400);
    let gold = volume_type(json!({ "name": "gold", "extra_specs": { "volume_backend_name": "local" } })).await.is(200);
    let gold = gold["volume_type"]["id"].as_str().unwrap().to_owned();
    volume_type(json!({ "name": "gold" })).await.is(409);
    volume_type(json!({ "name": "far", "extra_specs": { "volume_backend_name": "ceph" } })).await.is(200);
    volume_type(json!({ "name": "own", "os-volume-type-access:is_public": false })).await.is(200);
    let names = async |token: &str, query: &str| {
        let found = cloud.get(token, &format!("types{query}")).await.is(200);
        let names = found["volume_types"]
            .as_array()
            .unwrap()
            .iter()
            .map(|volume_type| volume_type["name"].as_str().unwrap().to_owned());
        names.collect::<Vec<_>>().join(" ")
    };
    assert_eq!(names(BLUE, "").await, "__DEFAULT__ far gold");
    assert_eq!(names(ADMIN, "?is_public=None&sort=name:desc").await, "own gold far __DEFAULT__");
    cloud.call(ADMIN, "POST types/own/action", json!({ "addProjectAccess": { "project": "blue" } })).await.is(202);
    assert_eq!(names(BLUE, "?limit=2&offset=2").await, "gold own");
    cloud.call(ADMIN, "PUT types/__DEFAULT__", json!({ "volume_type": { "name": "x" } })).await.is(400);

    let refused =
        cloud.call(BLUE, "POST volumes", json!({ "volume": { "size": 1, "volume_type": "far" } })).await.is(400);
    assert!(refused["badRequest"]["message"].as_str().unwrap().contains("volume_backend_name=ceph"), "{refused}");
    cloud.call(RED, "POST volumes", json!({ "volume": { "size": 1, "volume_type": "own" } })).await.is(404);
    let limits = json!({ "quota_set": { "volumes_gold": 1, "gigabytes_gold": "2" } });
    cloud.call(ADMIN, "PUT os-quota-sets/blue", limits).await.is(200);
    cloud.call(ADMIN, "PUT os-quota-sets/blue", json!({ "quota_set": { "volumes_lead": 1 } })).await.is(400);
    let volume = cloud.volume(BLUE, "a", json!({ "volume_type": "gold", "size": 2 })).await;
    assert_eq!(volume["volume_type"], "gold");
    let plain = cloud.volume(BLUE, "b", json!({})).await;
    let act = async |volume: &Value, body: Value| {
        cloud.call(BLUE, &format!("POST volumes/{}/action", volume["id"].as_str().unwrap()), body).await
    };
    act(&plain, json!({ "os-retype": { "new_type": "gold", "migration_policy": "never" } })).await.is(413);
    act(&volume, json!({ "os-extend": { "new_size": 3 } })).await.is(413);
    let usage = cloud.get(BLUE, "os-quota-sets/blue?usage=true").await.is(200)["quota_set"].clone();
    assert_eq!(usage["gigabytes_gold"], json!({ "limit": 2, "in_use": 2, "reserved": 0 }));
    assert_eq!(usage["gigabytes___DEFAULT__"], json!({ "limit": -1, "in_use": 1, "reserved": 0 }));
    cloud.call(ADMIN, &format!("DELETE types/{gold}"), Value::Null).await.is(400);
    act(&volume, json!({ "os-retype": { "new_type": "own", "migration_policy": "on-demand" } })).await.is(202);
    act(&plain, json!({ "os-retype": { "new_type": "gold", "migration_policy": "never" } })).await.is(202);

    let qos = |body: Value| cloud.call(ADMIN, "POST qos-specs", json!({ "qos_specs": body }));
    qos(json!({ "name": "q", "consumer": "nobody" })).await.is(400);
    let slow = qos(json!({ "name": "q", "consumer": "front-end", "read_iops_sec": "200" })).await.is(200);
    assert_eq!(slow["qos_specs"]["specs"], json!({ "read_iops_sec": "200" }));
    let slow = slow["qos_specs"]["id"].as_str().unwrap().to_owned();
    cloud.get(ADMIN, &format!("qos-specs/{slow}/associate?vol_type_id={gold}")).await.is(202);
    let wrong = json!({ "qos_specs": { "total_iop_sec": "5" } });
    cloud.call(ADMIN, &format!("PUT qos-specs/{slow}"), wrong).await.is(400);
    let found = cloud.get(ADMIN, &format!("qos-specs/{slow}/associations")).await.is(200);
    assert_eq!(found["qos_associations"][0]["name"], "gold");
    cloud.call(ADMIN, &format!("DELETE qos-specs/{slow}"), Value::Null).await.is(400);
    cloud.call(ADMIN, &format!("DELETE qos-specs/{slow}?force=true"), Value::Null).await.is(202);
    assert_eq!(cloud.get(ADMIN, &format!("types/{gold}")).await.is(200)["volume_type"]["qos_specs_id"], Value::Null);
}

#[tokio::test]
async fn quotas_apply_immediately() {
    let cloud = Cloud::new().await;
    let set = json!({ "quota_set": { "volumes": 1, "snapshots": 7 } });
    cloud.call(BLUE, "PUT os-quota-sets/blue", set.clone()).await.is(403);
    cloud.call(ADMIN, "PUT os-quota-sets/nobody", set.clone()).await.is(400);
    let shown = cloud.call(ADMIN, "PUT os-quota-sets/blue", set).await.is(200)["quota_set"].clone();
    assert_eq!((&shown["volumes"], &shown["snapshots"], &shown["gigabytes"]), (&json!(1), &json!(7), &json!(1000)));
    cloud.volume(BLUE, "one", json!({})).await;
    let refused = cloud.call(BLUE, "POST volumes", json!({ "volume": { "size": 1 } })).await.is(413);
    assert!(refused["overLimit"]["message"].is_string(), "{refused}");
    cloud.get(BLUE, "os-quota-sets/red").await.is(403);
    let single = json!({ "quota_set": { "volumes": 5, "per_volume_gigabytes": 2 } });
    cloud.call(ADMIN, "PUT os-quota-sets/blue", single).await.is(200);
    let small = cloud.volume(BLUE, "small", json!({ "size": 2 })).await;
    cloud.call(BLUE, "POST volumes", json!({ "volume": { "size": 3 } })).await.is(413);
    let larger = json!({ "os-extend": { "new_size": 3 } });
    cloud.call(BLUE, &format!("POST volumes/{}/action", small["id"].as_str().unwrap()), larger).await.is(413);
    cloud.call(ADMIN, "DELETE os-quota-sets/blue", Value::Null).await.is(200);
    cloud.volume(BLUE, "two", json!({})).await;
    let class = json!({ "quota_class_set": { "gigabytes": 2 } });
    cloud.call(ADMIN, "PUT os-quota-class-sets/default", class).await.is(200);
    cloud.call(BLUE, "POST volumes", json!({ "volume": { "size": 1 } })).await.is(413);
    assert_eq!(cloud.get(RED, "os-quota-sets/red/defaults").await.is(200)["quota_set"]["gigabytes"], 2);
}

#[tokio::test]
async fn quotas_do_not_name_other_projects_private_types() {
    let cloud = Cloud::new().await;
    let private = json!({ "volume_type": { "name": "secret", "os-volume-type-access:is_public": false } });
    cloud.call(ADMIN, "POST types", private).await.is(200);
    cloud.call(ADMIN, "POST types/secret/action", json!({ "addProjectAccess": { "project": "blue" } })).await.is(202);
    for (token, project, is_named) in [(RED, "red", false), (BLUE, "blue", true), (ADMIN, "red", true)] {
        for rest in ["", "?usage=true", "/defaults"] {
            let shown = cloud.get(token, &format!("os-quota-sets/{project}{rest}")).await.is(200);
            assert_eq!(shown.to_string().contains("_secret"), is_named, "{token} {rest}");
        }
    }
}
