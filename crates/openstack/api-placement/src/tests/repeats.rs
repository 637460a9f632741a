//! `POST` requests retried with their idempotency key.

use api::conformance::{Case, Family, assert_idempotent, without_case};
use serde_json::{Value, json};

use super::cloud::{Cloud, id};

#[tokio::test]
async fn every_post_with_a_key_is_idempotent() {
    let cloud = Cloud::new().await;
    cloud.ok("POST /resource_providers", json!({ "name": "a", "uuid": id(1) })).await;
    let inventory = json!({ "resource_class": "VCPU", "total": 8 });
    cloud.ok(&format!("POST /resource_providers/{}/inventories", id(1)), inventory).await;
    let case = |path: &str, version: &str, body: Value, id: &'static str| Case {
        path: path.to_owned(),
        token: "admin:service".to_owned(),
        headers: vec![("openstack-api-version", format!("placement {version}"))],
        body,
        id,
    };
    let takes = super::allocation(&json!({ id(1): { "resources": { "VCPU": 1 } } }), &Value::Null);
    let inventories = json!({ "VCPU": { "total": 4 } });
    // The earlier cases increment the generation twice.
    let shapes = json!({ id(1): { "resource_provider_generation": 3, "inventories": inventories } });
    let cases = [
        case("/resource_providers", "1.39", json!({ "name": "b" }), "/uuid"),
        case("/resource_providers", "1.0", json!({ "name": "c" }), ""),
        case("/resource_providers", "1.39", json!({ "name": "a" }), ""),
        case("/resource_classes", "1.39", json!({ "name": "CUSTOM_GOLD" }), ""),
        case(
            &format!("/resource_providers/{}/inventories", id(1)),
            "1.39",
            json!({ "resource_class": "DISK_GB", "total": 8 }),
            "/resource_provider_generation",
        ),
        case("/allocations", "1.39", json!({ id(0xc1): takes }), ""),
        case("/reshaper", "1.30", json!({ "inventories": shapes, "allocations": {} }), ""),
    ];
    let family = Family { router: cloud.router.clone(), view: cloud.view.clone() };
    for case in &cases {
        assert_idempotent(&family, case).await;
    }
    let paths: Vec<String> = cases.iter().map(|case| case.path.clone()).collect();
    assert_eq!(without_case(&cloud.routes, &paths), Vec::<&str>::new());
}
