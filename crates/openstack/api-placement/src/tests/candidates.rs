//! Allocation candidates compared with OpenStack's own service, and deliberate differences.
//!
//! `candidates.json` holds random forests, random queries, and the responses of openstack-placement 16.0.0; `#` stands
//! for the leading zeros of ids. An inventory is total, reserved, min unit, max unit, step size, ratio and usage.

use placement::provider::used_key;
use placement::{Inventory, Provider, ProviderId, Ratio};
use serde_json::{Value, json};
use store::{Record, Txn};
use world::ids::uuid::Uuid;

use super::cloud::{Cloud, id};

const ANSWERS: &str = include_str!("candidates.json");
const ZEROS: &str = "00000000-0000-0000-0000-000000000";

/// Sorts all arrays recursively: they are sets here.
fn sorted(value: &Value) -> Value {
    match value {
        Value::Array(all) => {
            let mut all: Vec<Value> = all.iter().map(sorted).collect();
            all.sort_by_key(Value::to_string);
            Value::Array(all)
        }
        Value::Object(all) => Value::Object(all.iter().map(|(name, one)| (name.clone(), sorted(one))).collect()),
        other => other.clone(),
    }
}

/// A provider from `candidates.json`.
#[derive(Debug)]
struct RecordedProvider(Provider, Vec<(String, i64)>);

impl RecordedProvider {
    fn new(number: usize, recorded: &Value) -> RecordedProvider {
        let id = |number: u64| ProviderId::from_uuid(Uuid::from_u128(number.into()));
        let list = |name: &str| recorded[name].as_array().unwrap().iter();
        let mut used = Vec::new();
        let mut provider = Provider::new(id(number as u64 + 1), number.to_string());
        provider.parent = recorded["parent"].as_u64().map(id);
        provider.aggregates = list("aggregates").map(|id| Uuid::from_u128(id.as_u64().unwrap().into())).collect();
        provider.traits = list("traits").map(|name| name.as_str().unwrap().to_owned()).collect();
        for (class, fields) in recorded["inventories"].as_object().unwrap() {
            let [total, reserved, min_unit, max_unit, step_size] =
                [0, 1, 2, 3, 4].map(|at| fields[at].as_u64().unwrap());
            let ratio = Ratio::new(fields[5].as_f64().unwrap()).unwrap();
            let inventory = Inventory { total, reserved, min_unit, max_unit, step_size, ratio, lowered_from: 0 };
            provider.inventories.insert(class.clone(), inventory);
            used.push((class.clone(), fields[6].as_i64().unwrap()));
        }
        RecordedProvider(provider, used)
    }

    async fn put(&self, cloud: &Cloud) {
        let RecordedProvider(provider, used) = self;
        let mut txn = Txn::new();
        txn.create(provider.key(), provider.encode());
        for (class, used) in used {
            txn.add(used_key(provider.id, class), *used, None);
        }
        cloud.view.store().commit(txn).await.unwrap();
    }
}

async fn cloud() -> Cloud {
    let cloud = Cloud::new().await;
    for name in ["traits/CUSTOM_FAST", "traits/CUSTOM_NEAR", "resource_classes/CUSTOM_VF"] {
        cloud.ok(&format!("PUT /{name}"), Value::Null).await;
    }
    cloud
}

#[tokio::test]
async fn candidates_are_those_that_openstack_finds() {
    let forests: Vec<Value> = serde_json::from_str(&ANSWERS.replace('#', ZEROS)).unwrap();
    for forest in &forests {
        let cloud = cloud().await;
        for (number, recorded) in forest["providers"].as_array().unwrap().iter().enumerate() {
            RecordedProvider::new(number, recorded).put(&cloud).await;
        }
        for case in forest["asked"].as_array().unwrap() {
            let [version, query] = ["version", "query"].map(|name| case[name].as_str().unwrap());
            let line = format!("GET /allocation_candidates?{query}");
            let answer = cloud.send("admin:admin", version, &line, None, &[]).await;
            assert_eq!(json!(answer.status), case["status"], "{version} {query}: {answer:?}");
            match case["said"].as_str() {
                Some(message) => assert_eq!(answer.body["errors"][0]["detail"], message, "{version} {query}"),
                None => assert_eq!(sorted(&answer.body), sorted(&case["body"]), "{version} {query}"),
            }
        }
    }
}

#[tokio::test]
async fn invalid_queries_get_specific_errors() {
    let cloud = cloud().await;
    for (version, query, code, text) in [
        ("1.9", "resources=VCPU:1", "404", ""),
        ("1.10", "", "400", "'resources' is a required property"),
        (
            "1.10",
            "resources=MCPU:1",
            "400",
            "Invalid resource class in resources parameter: No such resource class MCPU",
        ),
        ("1.15", "resources=VCPU:1&limit=5", "400", "('limit' was unexpected)"),
        ("1.16", "resources=VCPU:1&limit=0", "400", "Failed validating 'pattern'"),
        ("1.17", "resources=VCPU:1&required=NONE", "400", "No such trait(s): NONE"),
        ("1.24", "resources=VCPU:1&resources1=VCPU:1", "400", "('resources1' was unexpected)"),
        ("1.25", "resources01=VCPU:1", "400", "'resources01' does not match any of the regexes"),
        ("1.25", "resources1=VCPU:1&resources2=VCPU:1", "400", "The \"group_policy\" parameter is required"),
        ("1.25", "resources=VCPU:1&group_policy=any", "400", "'any' is not one of ['none', 'isolate']"),
        ("1.25", "resources=VCPU:1&required1=HW_NUMA_ROOT", "400", "orphaned traits keys: required1"),
        ("1.25", "limit=1", "400", "At least one request group"),
        ("1.30", "resources=VCPU:1&in_tree=x", "400", "'in_tree' does not match any of the regexes"),
        ("1.31", "resources=VCPU:1&in_tree=x", "400", "Expected 'in_tree' parameter to be a format of uuid"),
        ("1.33", "resources1@=VCPU:1", "400", "'^member_of([a-zA-Z0-9_-]{1,64})?$'"),
        ("1.35", "resources=VCPU:1&root_required=NONE", "400", "No such trait(s): NONE"),
        ("1.36", "resourcesA=VCPU:1&same_subtree=A,", "placement.query.bad_value", "Empty string (unsuffixed group)"),
        ("1.36", "resourcesA=VCPU:1&same_subtree=A,B", "placement.query.bad_value", "Real suffixes should be"),
        ("1.36", "limit=1", "placement.query.missing_value", "There must be at least one resources"),
    ] {
        let answer =
            cloud.send("admin:admin", version, &format!("GET /allocation_candidates?{query}"), None, &[]).await;
        let error = &answer.body["errors"][0];
        let is = |code: &str| answer.status.to_string() == code || error["code"] == code;
        assert!(is(code) && error["detail"].as_str().unwrap().contains(text), "{version} {query}: {answer:?}");
    }
    for (token, status) in [("blue:service", 200), ("blue:member", 403), (":admin", 403), ("", 401)] {
        let answer = cloud.send_as(token, "GET /allocation_candidates?resources=VCPU:1", Value::Null).await;
        assert_eq!(answer.status, status, "{token}");
    }
}

#[tokio::test]
async fn exponential_request_is_rejected_with_advice() {
    let cloud = cloud().await;
    let root = id(1);
    cloud.ok("POST /resource_providers", json!({ "name": "host", "uuid": root })).await;
    for number in 2..18 {
        let device = json!({ "name": number.to_string(), "uuid": id(number), "parent_provider_uuid": root });
        cloud.ok("POST /resource_providers", device).await;
        let fields = json!({ "resource_provider_generation": 0, "inventories": { "VGPU": { "total": 1 } } });
        cloud.ok(&format!("PUT /resource_providers/{}/inventories", id(number)), fields).await;
    }
    let groups: Vec<String> = (0..16).map(|group| format!("resources{group}=VGPU:1")).collect();
    let line = format!("GET /allocation_candidates?group_policy=none&{}", groups.join("&"));
    let answer = cloud.admin(&line, Value::Null).await;
    let error = &answer.body["errors"][0];
    assert_eq!((answer.status, &error["code"]), (400, &json!("placement.query.too_much")), "{answer:?}");
    assert!(error["detail"].as_str().unwrap().contains("'limit'"), "{error}");
    let answer = cloud.ok(&format!("{line}&limit=7"), Value::Null).await;
    assert_eq!(answer["allocation_requests"].as_array().unwrap().len(), 7);
}
