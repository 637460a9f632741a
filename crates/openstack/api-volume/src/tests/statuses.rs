//! Tests the statuses that an administrator sets.

use serde_json::json;

use super::{ADMIN, BLUE, Cloud};

#[tokio::test]
async fn status_is_reset_between_available_and_error_only() {
    let cloud = Cloud::new().await;
    let id = cloud.volume(BLUE, "data", json!({})).await["id"].as_str().unwrap().to_owned();
    let snapshot = cloud.call(BLUE, "POST snapshots", json!({ "snapshot": { "volume_id": id } })).await.is(202);
    let reset = async |path: &str, status: &str| {
        cloud.call(ADMIN, &format!("POST {path}/action"), json!({ "os-reset_status": { "status": status } })).await
    };
    for (kind, id) in [("volume", id.as_str()), ("snapshot", snapshot["snapshot"]["id"].as_str().unwrap())] {
        let path = format!("{kind}s/{id}");
        for (wanted, code, shown) in [
            ("creating", 409, "available"),
            ("Error", 202, "error"),
            ("error", 202, "error"),
            ("in-use", 409, "error"),
            ("available", 202, "available"),
        ] {
            reset(&path, wanted).await.is(code);
            assert_eq!(cloud.get(BLUE, &path).await.is(200)[kind]["status"], shown, "{kind} set to {wanted}");
        }
    }
    cloud.attach(&id).await;
    reset(&format!("volumes/{id}"), "error").await.is(409);
}
