//! Tests the backup API.

use serde_json::{Value, json};

use super::{ADMIN, BLUE, Cloud, RED};

#[tokio::test]
async fn backups_outlive_their_volumes_and_are_restored() {
    let cloud = Cloud::new().await;
    let volume =
        cloud.volume(BLUE, "data", json!({ "size": 2, "imageRef": cloud.image, "metadata": { "of": "it" } })).await;
    let id = volume["id"].as_str().unwrap().to_owned();
    let new = json!({ "backup": { "volume_id": id, "name": "monday", "incremental": true, "metadata": { "a": "b" } } });
    let created = cloud.call(BLUE, "POST backups", new).await.is(202)["backup"].clone();
    assert_eq!(created.as_object().unwrap().keys().collect::<Vec<_>>(), ["id", "links", "name"]);
    let backup = format!("backups/{}", created["id"].as_str().unwrap());
    cloud.call(BLUE, &format!("DELETE volumes/{id}"), Value::Null).await.is(202);
    let shown = cloud.get(BLUE, &backup).await.is(200)["backup"].clone();
    assert_eq!((&shown["status"], &shown["size"], &shown["volume_id"]), (&json!("available"), &json!(2), &json!(id)));
    // The volume had no data, so the backup cannot be incremental.
    assert_eq!((&shown["is_incremental"], &shown["metadata"]), (&json!(false), &json!({ "a": "b" })));
    cloud.get(RED, &backup).await.is(404);
    cloud.get(BLUE, &format!("volumes/{}", created["id"].as_str().unwrap())).await.is(404);
    assert_eq!(cloud.get(BLUE, "backups/detail?name=monday").await.is(200)["backups"].as_array().unwrap().len(), 1);
    assert_eq!(cloud.get(BLUE, "volumes").await.is(200)["volumes"], json!([]));
    let limits = cloud.get(BLUE, "limits").await.is(200)["limits"]["absolute"].clone();
    assert_eq!((&limits["totalBackupsUsed"], &limits["totalBackupGigabytesUsed"]), (&json!(1), &json!(2)));
    cloud.call(BLUE, &format!("DELETE /image/v2/images/{}", cloud.image), Value::Null).await;

    // The restored volume has the same source as the original.
    let restored = cloud.call(BLUE, &format!("POST {backup}/restore"), json!({ "restore": {} })).await.is(202);
    let restored = format!("volumes/{}", restored["restore"]["volume_id"].as_str().unwrap());
    let found = cloud.get(BLUE, &restored).await.is(200)["volume"].clone();
    assert_eq!((&found["size"], &found["bootable"]), (&json!(2), &json!("true")));
    assert_eq!(found["volume_image_metadata"]["image_id"], json!(cloud.image));
    assert_eq!(found["metadata"], json!({ "of": "it" }));
    let of_backup = json!({ "backup_id": created["id"], "size": 3 });
    assert_eq!(cloud.volume(BLUE, "larger", of_backup).await["bootable"], "true");

    // An existing volume can be the target if it is large enough and detached.
    let target = |volume: &Value| json!({ "restore": { "volume_id": volume["id"] } });
    let (small, large) =
        (cloud.volume(BLUE, "small", json!({})).await, cloud.volume(BLUE, "large", json!({ "size": 5 })).await);
    cloud.call(BLUE, &format!("POST {backup}/restore"), target(&small)).await.is(400);
    cloud.call(BLUE, &format!("POST {backup}/restore"), target(&large)).await.is(202);
    let large = large["id"].as_str().unwrap();
    assert_eq!(cloud.get(BLUE, &format!("volumes/{large}")).await.is(200)["volume"]["bootable"], "true");
    cloud.attach(large).await;
    cloud.call(BLUE, &format!("POST {backup}/restore"), target(&json!({ "id": large }))).await.is(400);
    cloud.call(BLUE, "POST backups", json!({ "backup": { "volume_id": large } })).await.is(400);
    let forced = json!({ "backup": { "volume_id": large, "force": true, "incremental": true } });
    let forced = cloud.call(BLUE, "POST backups", forced).await.is(202)["backup"]["id"].clone();
    let forced = format!("backups/{}", forced.as_str().unwrap());
    let shown = cloud.get(BLUE, &forced).await.is(200)["backup"].clone();
    assert_eq!((&shown["status"], &shown["is_incremental"]), (&json!("creating"), &json!(true)));
    assert_eq!(shown["has_dependent_backups"], false);
    cloud.call(BLUE, &format!("POST {forced}/restore"), json!({ "restore": {} })).await.is(409);
    let renamed = json!({ "backup": { "name": "tuesday" } });
    assert_eq!(cloud.call(BLUE, &format!("PUT {backup}"), renamed).await.is(200)["backup"]["name"], "tuesday");
    cloud.call(BLUE, &format!("DELETE {backup}"), Value::Null).await.is(202);
    cloud.get(BLUE, &backup).await.is(404);
}

#[tokio::test]
async fn force_delete_cancels_a_running_backup() {
    let cloud = Cloud::new().await;
    let now = cloud.world.wall();
    let raised =
        cloud.view.decide(|reader, txn| store_format::mark::raise(reader, txn, now).map_err(|it| it.to_string()));
    raised.await.unwrap();
    let volume = cloud.volume(BLUE, "data", json!({})).await["id"].as_str().unwrap().to_owned();
    cloud.attach(&volume).await;
    let new = json!({ "backup": { "volume_id": volume, "force": true } });
    let id = cloud.call(BLUE, "POST backups", new).await.is(202)["backup"]["id"].as_str().unwrap().to_owned();
    cloud.call(BLUE, &format!("DELETE backups/{id}"), Value::Null).await.is(409);
    for (token, status) in [(BLUE, 403), (ADMIN, 202), (ADMIN, 202)] {
        cloud.call(token, &format!("POST backups/{id}/action"), json!({ "os-force_delete": {} })).await.is(status);
    }
    let (image, _) =
        cloud.view.read(|reader| reader.get_by_text::<images::Image>(&id)).await.unwrap().unwrap().unwrap();
    assert_eq!(image.layout.packs.unwrap().writer, "", "the node is fenced");
}
