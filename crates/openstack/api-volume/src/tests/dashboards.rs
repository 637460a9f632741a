//! Tests the requests that dashboards send for every page.

use super::*;

#[tokio::test]
async fn limits_of_another_project_are_for_administrators() {
    let cloud = Cloud::new().await;
    cloud.volume(BLUE, "one", json!({})).await;
    for name in ["project_id", "tenant_id"] {
        for (token, used) in [(ADMIN, 1), (BLUE, 1), (RED, 0)] {
            let limits = cloud.get(token, &format!("limits?{name}=blue&unknown=1")).await.is(200);
            assert_eq!(limits["limits"]["absolute"]["totalVolumesUsed"], used, "{token}, {name}");
        }
    }
}

#[tokio::test]
async fn unsupported_resources_have_empty_lists() {
    let cloud = Cloud::new().await;
    for (path, _) in crate::unsupported::UNSUPPORTED {
        let name = path.trim_start_matches('/');
        assert_eq!(cloud.get(ADMIN, name).await.is(200)[name], json!([]), "{name}");
    }
    cloud.get(ADMIN, "clusters/none").await.is(404);
}

#[tokio::test]
async fn extension_is_shown_by_alias() {
    let cloud = Cloud::new().await;
    assert_eq!(cloud.get(ADMIN, "extensions/backups").await.is(200)["extension"]["name"], "Backups");
    cloud.get(ADMIN, "extensions/none").await.is(404);
}
