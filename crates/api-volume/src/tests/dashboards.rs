//! What dashboards ask on their way to every page.

use super::*;

#[tokio::test]
async fn limits_of_another_project_are_for_administrators() {
    let cloud = Cloud::new().await;
    cloud.volume(BLUE, "one", json!({})).await;
    for name in ["project_id", "tenant_id"] {
        for (who, used) in [(ADMIN, 1), (BLUE, 1), (RED, 0)] {
            let limits = cloud.get(who, &format!("limits?{name}=blue&unknown=1")).await.is(200);
            assert_eq!(limits["limits"]["absolute"]["totalVolumesUsed"], used, "{who}, {name}");
        }
    }
}

#[tokio::test]
async fn what_cannot_be_made_is_listed_as_none() {
    let cloud = Cloud::new().await;
    for (path, _) in crate::absent::REFUSED {
        let name = path.trim_start_matches('/');
        assert_eq!(cloud.get(ADMIN, name).await.is(200)[name], json!([]), "{name}");
    }
}
