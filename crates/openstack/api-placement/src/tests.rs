//! Tests of the router as clients see it, over the memory store. Only the core paths of Placement's own test suite are
//! repeated here.

mod candidates;
mod cloud;
mod described;
mod filters;
mod forms;
mod headers;
mod repeats;

use cloud::{Cloud, id};
use serde_json::{Value, json};

/// An allocation body for microversion 1.38.
fn allocation(takes: &Value, generation: &Value) -> Value {
    json!({
        "allocations": takes, "consumer_generation": generation, "consumer_type": "VOLUME", "project_id": "blue", "user_id": "ann",
    })
}

#[tokio::test]
async fn provider_lifecycle_from_create_to_delete() {
    let cloud = Cloud::new().await;
    let (disks, consumer) = (id(1), id(0xc1));
    let created = cloud.ok("POST /resource_providers", json!({ "name": "disks", "uuid": disks })).await;
    assert_eq!((&created["generation"], &created["root_provider_uuid"]), (&json!(0), &json!(disks)));
    let inventory = json!({ "resource_provider_generation": 0, "inventories": { "DISK_GB": { "total": 10, "allocation_ratio": 1.5 } } });
    let updated = cloud.ok(&format!("PUT /resource_providers/{disks}/inventories"), inventory).await;
    assert_eq!(updated["inventories"]["DISK_GB"]["max_unit"], json!(2_147_483_647));
    assert_eq!(updated["resource_provider_generation"], json!(1));

    let takes = json!({ &disks: { "resources": { "DISK_GB": 15 } } });
    let line = format!("PUT /allocations/{consumer}");
    cloud.ok(&line, allocation(&takes, &Value::Null)).await;
    assert_eq!(cloud.code(&line, allocation(&takes, &Value::Null)).await, "409 placement.concurrent_update");
    let over = json!({ &disks: { "resources": { "DISK_GB": 16 } } });
    assert_eq!(cloud.code(&line, allocation(&over, &json!(1))).await, "409 placement.undefined_code");
    let shown = cloud.ok(&format!("GET /allocations/{consumer}"), Value::Null).await;
    let expected = json!({
        "allocations": { &disks: { "resources": { "DISK_GB": 15 }, "generation": 2 } },
        "project_id": "blue", "user_id": "ann", "consumer_generation": 1, "consumer_type": "VOLUME",
    });
    assert_eq!(shown, expected);
    let used = cloud.ok("GET /usages?project_id=blue", Value::Null).await;
    assert_eq!(used["usages"], json!({ "VOLUME": { "DISK_GB": 15, "consumer_count": 1 } }));

    let provider = format!("DELETE /resource_providers/{disks}");
    assert_eq!(cloud.code(&provider, Value::Null).await, "409 placement.resource_provider.inuse");
    let less = json!({ "resource_provider_generation": 2, "inventories": {} });
    let inventories = format!("PUT /resource_providers/{disks}/inventories");
    assert_eq!(cloud.code(&inventories, less).await, "409 placement.inventory.inuse");
    cloud.ok(&format!("DELETE /allocations/{consumer}"), Value::Null).await;
    cloud.ok(&provider, Value::Null).await;
    assert_eq!(cloud.code(&provider, Value::Null).await, "404 placement.undefined_code");
}

#[tokio::test]
async fn access_follows_the_default_policy() {
    let cloud = Cloud::new().await;
    let reshape = json!({
        "inventories": { id(1): { "resource_provider_generation": 0, "inventories": {} } }, "allocations": {},
    });
    cloud.ok("POST /resource_providers", json!({ "name": "disks", "uuid": id(1) })).await;
    for (token, list, usages, reshapes) in [
        ("red:admin", 200, 200, 403),
        ("red:service", 200, 200, 204),
        ("blue:reader", 403, 200, 403),
        ("red:reader", 403, 403, 403),
        (":admin", 403, 403, 403),
        (":service", 403, 403, 403),
        ("", 401, 401, 401),
    ] {
        let all = [
            cloud.send_as(token, "GET /resource_providers", Value::Null).await,
            cloud.send_as(token, "GET /usages?project_id=blue", Value::Null).await,
            cloud.send_as(token, "POST /reshaper", reshape.clone()).await,
        ];
        assert_eq!(all.map(|answer| answer.status), [list, usages, reshapes], "{token:?}");
    }
    // An unauthorized caller gets 403 before any query validation.
    assert_eq!(cloud.send_as("red:reader", "GET /usages?colour=red", Value::Null).await.status, 403);
}

#[tokio::test]
async fn invalid_requests_are_rejected() {
    let cloud = Cloud::new().await;
    let (one, consumer) = (id(1), id(0xc1));
    cloud.ok("POST /resource_providers", json!({ "name": "one", "uuid": one })).await;
    let inventory = json!({ "resource_class": "VCPU", "total": 8, "min_unit": 2, "step_size": 2, "max_unit": 6 });
    cloud.ok(&format!("POST /resource_providers/{one}/inventories"), inventory).await;
    let takes = |amount: Value| allocation(&json!({ &one: { "resources": { "VCPU": amount } } }), &Value::Null);
    let line = format!("PUT /allocations/{consumer}");
    for (amount, status) in [
        (json!(0), 400),
        (json!(-2), 400),
        (json!(2.5), 400),
        (json!("2"), 400),
        (json!(true), 400),
        (json!(null), 400),
        (json!(1), 409),
        (json!(3), 409),
        (json!(8), 409),
        (json!(u64::MAX), 409),
        (json!(1e300), 409),
        (json!(2.0), 204),
    ] {
        assert_eq!(cloud.admin(&line, takes(amount.clone())).await.status, status, "{amount}");
    }
    for (line, body, expected_error) in [
        ("POST /resource_providers", json!({ "name": "" }), "400 a name is required"),
        ("POST /resource_providers", json!({ "name": "x", "parent_provider_uuid": id(9) }), "400 does not exist"),
        ("POST /resource_providers", json!({ "name": "x".repeat(201) }), "400 is too long"),
        ("POST /allocations", json!({ "-".repeat(36): takes(json!(2)) }), "400 Malformed consumer_uuid"),
        ("POST /allocations", json!({}), "400 should be non-empty"),
        (
            &line,
            allocation(&json!({ "-".repeat(36): { "resources": { "VCPU": 2 } } }), &json!(1)),
            "400 does not exist",
        ),
        (&line, allocation(&json!({ &one: { "resources": { "HOUSE": 2 } } }), &json!(1)), "400 No such resource class"),
        (
            &line,
            allocation(&json!({ &one: { "resources": { "DISK_GB": 2 } } }), &json!(1)),
            "409 Inventory for 'DISK_GB'",
        ),
        ("DELETE /traits/HW_CPU_X86_AVX2", Value::Null, "400 Cannot delete standard trait"),
        ("DELETE /resource_classes/VCPU", Value::Null, "400 Cannot delete standard resource class"),
        ("DELETE /traits/CUSTOM_NONE", Value::Null, "404 No such trait"),
        ("GET /resource_classes/CUSTOM_NONE", Value::Null, "404 No such resource class"),
        ("PUT /traits/custom_small", Value::Null, "400 The trait is invalid"),
    ] {
        let answer = cloud.admin(line, body).await;
        let (status, text) = expected_error.split_once(' ').unwrap();
        let detail = answer.body["errors"][0]["detail"].as_str().unwrap_or_default();
        assert!(answer.status.to_string() == status && detail.contains(text), "{line}: {expected_error}: {answer:?}");
    }
    let inventory = |total: i64, reserved: i64, ratio: f64| json!({ "resource_class": "FPGA", "total": total, "reserved": reserved, "allocation_ratio": ratio });
    for (version, body, status) in [
        ("1.25", inventory(2, 2, 1.0), 400),
        ("1.25", inventory(1, 0, 0.5), 400),
        ("1.26", inventory(2, 3, 1.0), 400),
        ("1.26", inventory(2, 0, -1.0), 400),
        ("1.26", inventory(2, 2, 1.0), 201),
    ] {
        let line = format!("POST /resource_providers/{one}/inventories");
        let answer = cloud.send("admin:admin", version, &line, Some(body.to_string()), &[]).await;
        assert_eq!(answer.status, status, "{version} {body}: {answer:?}");
    }
}

#[tokio::test]
async fn large_requests_succeed_or_give_advice() {
    let cloud = Cloud::new().await;
    let one = id(1);
    cloud.ok("POST /resource_providers", json!({ "name": "one", "uuid": one })).await;
    let named = |length: usize| (0..10_000).map(|number| format!("CUSTOM_{number:0length$}")).collect::<Vec<_>>();
    let names = named(5);
    for name in &names {
        cloud.create_trait(name).await;
    }
    let line = format!("PUT /resource_providers/{one}/traits");
    let all = cloud.ok(&line, json!({ "traits": names, "resource_provider_generation": 0 })).await;
    assert_eq!(all["traits"].as_array().map(Vec::len), Some(10_000));
    assert_eq!(cloud.code("DELETE /traits/CUSTOM_00007", Value::Null).await, "409 placement.undefined_code");
    let found = cloud.ok("GET /resource_providers?required=CUSTOM_00007,!CUSTOM_00008", Value::Null).await;
    assert_eq!(found["resource_providers"], json!([]));
    cloud.ok(&line, json!({ "traits": [], "resource_provider_generation": 1 })).await;
    cloud.ok("DELETE /traits/CUSTOM_00007", Value::Null).await;
    // More than a record can hold.
    let long: Vec<String> = (0..2000).map(|number| format!("CUSTOM_{number:0200}")).collect();
    for name in &long {
        cloud.create_trait(name).await;
    }
    let refused = cloud.admin(&line, json!({ "traits": long, "resource_provider_generation": 2 })).await;
    assert_eq!(refused.status, 413, "{refused:?}");

    let inventory = json!({ "resource_class": "VCPU", "total": 10_000 });
    cloud.ok(&format!("POST /resource_providers/{one}/inventories"), inventory).await;
    let many = |count: u128| {
        let of =
            |number| (id(0xc000 + number), allocation(&json!({ &one: { "resources": { "VCPU": 1 } } }), &Value::Null));
        (0..count).map(of).collect::<serde_json::Map<_, _>>()
    };
    let refused = cloud.admin("POST /allocations", Value::Object(many(200))).await;
    let detail = refused.body["errors"][0]["detail"].as_str().unwrap_or_default();
    assert!(refused.status == 413 && detail.contains("fewer consumers"), "{refused:?}");
    cloud.ok("POST /allocations", Value::Object(many(40))).await;
}

#[tokio::test]
async fn allocations_have_the_shape_of_each_version() {
    let cloud = Cloud::new().await;
    let one = id(1);
    cloud.ok("POST /resource_providers", json!({ "name": "one", "uuid": one })).await;
    let inventory = json!({ "resource_class": "VCPU", "total": 8 });
    cloud.ok(&format!("POST /resource_providers/{one}/inventories"), inventory).await;
    let resources = json!({ "VCPU": 1 });
    let list = json!([{ "resource_provider": { "uuid": one }, "resources": resources }]);
    let named = json!({ &one: { "resources": resources } });
    let body = |allocations: &Value, more: Value| {
        let mut body = json!({ "allocations": allocations });
        let fields = more.as_object().unwrap().clone();
        body.as_object_mut().unwrap().extend(fields);
        body
    };
    let owned = json!({ "project_id": "blue", "user_id": "ann" });
    let guarded =
        |generation: Value| json!({ "project_id": "blue", "user_id": "ann", "consumer_generation": generation });
    for (minor, status, body) in [
        (0, 204, body(&list, json!({}))),
        (0, 400, body(&named, json!({}))),
        (8, 400, body(&list, json!({}))),
        (8, 204, body(&list, owned.clone())),
        (12, 400, body(&list, owned.clone())),
        (12, 204, body(&named, owned.clone())),
        (28, 400, body(&named, owned.clone())),
        (28, 409, body(&named, guarded(json!(1)))),
        (28, 204, body(&named, guarded(json!(3)))),
        (38, 400, body(&named, guarded(json!(4)))),
    ] {
        let line = format!("PUT /allocations/{}", id(0xc1));
        let answer = cloud.send("admin:admin", &format!("1.{minor}"), &line, Some(body.to_string()), &[]).await;
        assert_eq!(answer.status, status, "1.{minor} {body}: {answer:?}");
    }
    for (minor, fields) in [
        (0, &["allocations"][..]),
        (12, &["allocations", "project_id", "user_id"]),
        (28, &["allocations", "consumer_generation", "project_id", "user_id"]),
        (38, &["allocations", "consumer_generation", "consumer_type", "project_id", "user_id"]),
    ] {
        let line = format!("GET /allocations/{}", id(0xc1));
        let shown = cloud.send("admin:admin", &format!("1.{minor}"), &line, None, &[]).await;
        let mut keys: Vec<&String> = shown.body.as_object().unwrap().keys().collect();
        keys.sort();
        assert_eq!(keys, fields, "1.{minor}");
    }
}

#[tokio::test]
async fn reshape_moves_allocations_with_inventory() {
    let cloud = Cloud::new().await;
    let (root, part, consumer) = (id(1), id(2), id(0xc1));
    cloud.ok("POST /resource_providers", json!({ "name": "root", "uuid": root })).await;
    cloud.ok("POST /resource_providers", json!({ "name": "part", "uuid": part, "parent_provider_uuid": root })).await;
    let inventory = json!({ "resource_class": "VGPU", "total": 2 });
    cloud.ok(&format!("POST /resource_providers/{root}/inventories"), inventory).await;
    let takes = |of: &str| json!({ of: { "resources": { "VGPU": 2 } } });
    cloud.ok(&format!("PUT /allocations/{consumer}"), allocation(&takes(&root), &Value::Null)).await;
    let reshape_body = |generation: i64, to: &str| {
        json!({
            "inventories": {
                &root: { "resource_provider_generation": generation, "inventories": {} },
                &part: { "resource_provider_generation": 0, "inventories": { "VGPU": { "total": 2 } } },
            },
            "allocations": { &consumer: allocation(&takes(to), &json!(1)) },
        })
    };
    let shapes = async |body: Value| cloud.send_as("admin:service", "POST /reshaper", body).await.status;
    assert_eq!(shapes(reshape_body(1, &part)).await, 409, "the generation is stale");
    assert_eq!(shapes(reshape_body(2, &root)).await, 409, "the root would have no inventory left");
    assert_eq!(shapes(reshape_body(2, &part)).await, 204);
    let usages =
        async |of: &str| cloud.ok(&format!("GET /resource_providers/{of}/usages"), Value::Null).await["usages"].clone();
    assert_eq!((usages(&root).await, usages(&part).await), (json!({}), json!({ "VGPU": 2 })));
}
