//! Tests volume transfers between projects.

use serde_json::{Value, json};

use super::{ADMIN, BLUE, Cloud, RED};

#[tokio::test]
async fn transfer_is_accepted_with_its_auth_key() {
    let cloud = Cloud::new().await;
    let id = cloud.volume(BLUE, "data", json!({ "size": 2 })).await["id"].as_str().unwrap().to_owned();
    let create = json!({ "transfer": { "volume_id": id, "name": "for red" } });
    cloud.call(RED, "POST os-volume-transfer", create.clone()).await.is(404);
    let created = cloud.call(BLUE, "POST os-volume-transfer", create.clone()).await.is(202)["transfer"].clone();
    let (transfer, key) = (created["id"].as_str().unwrap(), created["auth_key"].as_str().unwrap());
    assert_eq!(cloud.get(BLUE, &format!("volumes/{id}")).await.is(200)["volume"]["status"], "awaiting-transfer");

    // The transfer blocks other operations, and is invisible to other projects.
    cloud.call(BLUE, "POST os-volume-transfer", create.clone()).await.is(409);
    cloud.call(BLUE, &format!("DELETE volumes/{id}"), Value::Null).await.is(409);
    cloud.get(RED, &format!("os-volume-transfer/{transfer}")).await.is(404);
    assert_eq!(cloud.get(RED, "os-volume-transfer").await.is(200)["transfers"], json!([]));
    let listed = cloud.get(BLUE, "os-volume-transfer/detail").await.is(200)["transfers"].clone();
    assert_eq!((&listed[0]["name"], &listed[0]["auth_key"]), (&json!("for red"), &Value::Null));

    let accept = format!("POST os-volume-transfer/{transfer}/accept");
    let guessed = cloud.call(RED, &accept, json!({ "accept": { "auth_key": "a guess" } })).await.is(404);
    let small = json!({ "quota_set": { "gigabytes": 1 } });
    cloud.call(ADMIN, "PUT os-quota-sets/red", small).await.is(200);
    cloud.call(RED, &accept, json!({ "accept": { "auth_key": key } })).await.is(413);
    cloud.call(ADMIN, "DELETE os-quota-sets/red", Value::Null).await.is(200);
    cloud.call(RED, &accept, json!({ "accept": { "auth_key": key } })).await.is(202);
    let missing = cloud.call(RED, &accept, json!({ "accept": { "auth_key": key } })).await.is(404);
    assert_eq!(guessed, missing, "a wrong key does not reveal the transfer");
    cloud.get(BLUE, &format!("volumes/{id}")).await.is(404);
    let taken = cloud.get(RED, &format!("volumes/{id}")).await.is(200)["volume"].clone();
    assert_eq!((&taken["status"], &taken["os-vol-tenant-attr:tenant_id"]), (&json!("available"), &json!("red")));
    let used = async |token, project: &str| {
        let path = format!("os-quota-sets/{project}?usage=true");
        cloud.get(token, &path).await.is(200)["quota_set"]["gigabytes"]["in_use"].clone()
    };
    assert_eq!((used(BLUE, "blue").await, used(RED, "red").await), (json!(0), json!(2)));

    // Cancelling a transfer leaves the volume unchanged.
    let created = cloud.call(RED, "POST os-volume-transfer", create).await.is(202)["transfer"].clone();
    cloud.call(BLUE, &format!("DELETE os-volume-transfer/{id}"), Value::Null).await.is(404);
    cloud.call(RED, &format!("DELETE os-volume-transfer/{id}"), Value::Null).await.is(202);
    cloud.call(BLUE, &accept, json!({ "accept": { "auth_key": created["auth_key"] } })).await.is(404);
    cloud.call(RED, &format!("DELETE volumes/{id}"), Value::Null).await.is(202);
}
