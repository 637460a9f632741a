//! Types whose volumes are encrypted.

use serde_json::{Value, json};

use super::{ADMIN, BLUE, Cloud, RED};

#[tokio::test]
async fn type_sets_the_encryption_of_its_volumes() {
    let cloud = Cloud::new().await;
    cloud.call(ADMIN, "POST types", json!({ "volume_type": { "name": "secret" } })).await.is(200);
    let create = async |token, body: Value| {
        cloud.call(token, "POST types/secret/encryption", json!({ "encryption": body })).await
    };
    create(BLUE, json!({ "provider": "luks" })).await.is(403);
    for wrong in [
        json!({}),
        json!({ "provider": "rot13" }),
        json!({ "provider": "luks", "cipher": "des" }),
        json!({ "provider": "luks", "key_size": 128 }),
        json!({ "provider": "luks", "control_location": "back-end" }),
    ] {
        create(ADMIN, wrong).await.is(400);
    }
    cloud.get(BLUE, "types/secret/encryption").await.is(403);
    assert_eq!(cloud.get(ADMIN, "types/secret/encryption").await.is(200), json!({}));
    let plain = cloud.volume(BLUE, "plain", json!({})).await;
    let created = create(ADMIN, json!({ "provider": "LUKS", "key_size": 512 })).await.is(200)["encryption"].clone();
    assert_eq!((&created["cipher"], &created["key_size"]), (&json!("aes-xts-plain64"), &json!(512)));
    create(ADMIN, json!({ "provider": "luks" })).await.is(400);
    cloud.get(BLUE, "types/secret/encryption/provider").await.is(403);
    assert_eq!(cloud.get(ADMIN, "types/secret/encryption/provider").await.is(200), json!({ "provider": "LUKS" }));

    let volume = cloud.volume(BLUE, "letters", json!({ "volume_type": "secret" })).await;
    assert_eq!((&volume["encrypted"], &plain["encrypted"]), (&json!(true), &json!(false)));
    let id = volume["id"].as_str().unwrap();
    cloud.get(RED, &format!("volumes/{id}/encryption")).await.is(404);
    assert_eq!(cloud.get(BLUE, &format!("volumes/{id}/encryption")).await.is(200)["key_size"], 512);
    assert_eq!(cloud.get(BLUE, &format!("volumes/{id}/encryption/key_size")).await.is(200), 512);
    cloud.get(RED, &format!("volumes/{id}/encryption/key_size")).await.is(404);
    cloud.get(BLUE, &format!("volumes/{id}/encryption/key")).await.is(404);

    // A volume with data cannot be retyped to an encrypted type.
    let plain = plain["id"].as_str().unwrap();
    cloud.change(plain, |volume| volume.node = Some("node-1".into())).await;
    let retype = json!({ "os-retype": { "new_type": "secret", "migration_policy": "on-demand" } });
    cloud.call(BLUE, &format!("POST volumes/{plain}/action"), retype).await.is(400);
    let change = json!({ "encryption": { "key_size": 256 } });
    let changed = cloud.call(ADMIN, "PUT types/secret/encryption/any", change).await.is(200);
    let settings =
        json!({ "provider": "LUKS", "cipher": "aes-xts-plain64", "key_size": 256, "control_location": "front-end" });
    assert_eq!(changed["encryption"], settings);
    cloud.call(ADMIN, "DELETE types/secret/encryption/any", Value::Null).await.is(202);
    cloud.call(ADMIN, "DELETE types/secret/encryption/any", Value::Null).await.is(404);
}
