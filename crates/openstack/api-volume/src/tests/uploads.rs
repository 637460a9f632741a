//! Tests the upload of a volume as an image.

use serde_json::{Value, json};

use super::{BLUE, Cloud, TestResponse};

async fn upload(cloud: &Cloud, volume: &Value, request: Value) -> TestResponse {
    let line = format!("POST volumes/{}/action", volume["id"].as_str().unwrap());
    cloud.call(BLUE, &line, json!({ "os-volume_upload_image": request })).await
}

#[tokio::test]
async fn upload_shows_visibility_and_protection_of_its_image() {
    let cloud = Cloud::new().await;
    for (request, visibility, is_protected) in [
        (json!({ "image_name": "default" }), "shared", false),
        (json!({ "image_name": "chosen", "visibility": "private", "protected": true }), "private", true),
    ] {
        let volume = cloud.volume(BLUE, "data", json!({})).await;
        let response = upload(&cloud, &volume, request).await.is(202);
        let shown = &response["os-volume_upload_image"];
        let path = format!("/image/v2/images/{}", shown["image_id"].as_str().unwrap());
        let image = cloud.get(BLUE, &path).await.is(200);
        for body in [shown, &image] {
            assert_eq!(body["visibility"], visibility);
            assert_eq!(body["protected"], is_protected);
        }
    }
}

#[tokio::test]
async fn rejected_upload_leaves_no_protected_image() {
    let cloud = Cloud::new().await;
    let volume = cloud.volume(BLUE, "data", json!({})).await;
    cloud.attach(volume["id"].as_str().unwrap()).await;
    upload(&cloud, &volume, json!({ "image_name": "copy", "protected": true })).await.is(400);
    assert_eq!(cloud.get(BLUE, "/image/v2/images?name=copy").await.is(200)["images"], json!([]));
}
