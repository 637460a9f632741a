//! Provider lists with every query filter.

use serde_json::{Value, json};

use super::cloud::{Cloud, id};

/// Three trees: `a` (1) with `b` (2) under it, which has `c` (3); `d` (4); `e` (5).
async fn forest() -> Cloud {
    let cloud = Cloud::new().await;
    cloud.create_trait("CUSTOM_FAST").await;
    for (number, name, parent, aggregates, traits, vcpus) in [
        (1, "a", None, vec![0xa1, 0xa2], vec!["HW_CPU_X86_AVX2"], 0),
        (2, "b", Some(1), vec![0xa1], vec!["CUSTOM_FAST", "HW_CPU_X86_AVX2"], 4),
        (3, "c", Some(2), vec![], vec!["CUSTOM_FAST"], 8),
        (4, "d", None, vec![0xa2], vec!["STORAGE_DISK_SSD"], 8),
        (5, "e", None, vec![], vec![], 0),
    ] {
        let provider = json!({ "name": name, "uuid": id(number), "parent_provider_uuid": parent.map(id) });
        cloud.ok("POST /resource_providers", provider).await;
        let at = format!("/resource_providers/{}", id(number));
        let aggregates: Vec<String> = aggregates.into_iter().map(id).collect();
        let seen = |generation: u64| json!(generation);
        let body = json!({ "aggregates": aggregates, "resource_provider_generation": seen(0) });
        cloud.ok(&format!("PUT {at}/aggregates"), body).await;
        cloud
            .ok(&format!("PUT {at}/traits"), json!({ "traits": traits, "resource_provider_generation": seen(1) }))
            .await;
        if vcpus > 0 {
            cloud.ok(&format!("POST {at}/inventories"), json!({ "resource_class": "VCPU", "total": vcpus })).await;
        }
    }
    cloud
}

#[tokio::test]
async fn all_query_filters_must_match() {
    let cloud = forest().await;
    let (one, two) = (id(0xa1), id(0xa2));
    for (query, names) in [
        (String::new(), "abcde"),
        ("name=b".into(), "b"),
        ("name=B".into(), ""),
        (format!("uuid={}", id(3)), "c"),
        (format!("uuid={}&name=a", id(3)), ""),
        (format!("in_tree={}", id(3)), "abc"),
        (format!("in_tree={}&name=d", id(3)), ""),
        (format!("in_tree={}", id(99)), ""),
        (format!("member_of={one}"), "ab"),
        (format!("member_of=in:{one},{two}"), "abd"),
        (format!("member_of={one}&member_of={two}"), "a"),
        (format!("member_of=!{one}"), "cde"),
        (format!("member_of=!in:{one},{two}"), "ce"),
        (format!("member_of={two}&member_of=!{one}"), "d"),
        ("required=HW_CPU_X86_AVX2".into(), "ab"),
        ("required=CUSTOM_FAST".into(), "bc"),
        ("required=CUSTOM_FAST,!HW_CPU_X86_AVX2".into(), "c"),
        ("required=!!CUSTOM_FAST".into(), "ade"),
        ("required=in:STORAGE_DISK_SSD,CUSTOM_FAST".into(), "bcd"),
        ("required=in:STORAGE_DISK_SSD,CUSTOM_FAST&required=HW_CPU_X86_AVX2".into(), "b"),
        ("resources=VCPU:1".into(), "bcd"),
        ("resources=VCPU:8".into(), "cd"),
        ("resources=VCPU:9".into(), ""),
        (format!("resources=VCPU:5&in_tree={}&required=CUSTOM_FAST", id(1)), "c"),
    ] {
        let found = cloud.ok(&format!("GET /resource_providers?{query}"), Value::Null).await;
        let found = found["resource_providers"].as_array().unwrap().iter().map(|one| one["name"].as_str().unwrap());
        assert_eq!(found.collect::<String>(), names, "{query}");
    }
    // Usage is taken into account, and parent and root are shown.
    let takes = json!({ id(3): { "resources": { "VCPU": 6 } } });
    cloud.ok(&format!("PUT /allocations/{}", id(0xc1)), super::allocation(&takes, &Value::Null)).await;
    let found = cloud.ok("GET /resource_providers?resources=VCPU:3&required=CUSTOM_FAST", Value::Null).await;
    let found = &found["resource_providers"];
    assert_eq!((found.as_array().map(Vec::len), &found[0]["name"]), (Some(1), &json!("b")));
    assert_eq!((&found[0]["parent_provider_uuid"], &found[0]["root_provider_uuid"]), (&json!(id(1)), &json!(id(1))));
}

#[tokio::test]
async fn each_filter_is_known_from_its_version_on() {
    let cloud = Cloud::new().await;
    let some = id(1);
    for (since, query) in [
        (3, format!("member_of={some}")),
        (4, "resources=VCPU:1".to_owned()),
        (14, format!("in_tree={some}")),
        (18, "required=HW_CPU_X86_AVX2".to_owned()),
        (22, "required=!HW_CPU_X86_AVX2".to_owned()),
        (24, format!("member_of={some}&member_of={some}")),
        (32, format!("member_of=!{some}")),
        (39, "required=in:HW_CPU_X86_AVX2,HW_CPU_X86_AVX".to_owned()),
    ] {
        for (minor, status) in [(since - 1, 400), (since, 200)] {
            let line = format!("GET /resource_providers?{query}");
            let answer = cloud.send("admin:admin", &format!("1.{minor}"), &line, None, &[]).await;
            assert_eq!(answer.status, status, "1.{minor} {query}: {answer:?}");
        }
    }
    for query in [
        "colour=red",
        "uuid=nonsense",
        "uuid=00000000000000000000000000000001",
        "in_tree=",
        "member_of=",
        "member_of=in:",
        "required=",
        "required=in:",
        "required=in:!HW_CPU_X86_AVX2",
        "required=NO_SUCH_TRAIT",
        "resources=",
        "resources=VCPU",
        "resources=VCPU:1:2",
        "resources=VCPU:0",
        "resources=VCPU:1.5",
        "resources=HOUSE:1",
    ] {
        let answer = cloud.admin(&format!("GET /resource_providers?{query}"), Value::Null).await;
        assert_eq!(answer.status, 400, "{query}: {answer:?}");
    }
}

#[tokio::test]
async fn traits_are_filtered_by_name_and_association() {
    let cloud = forest().await;
    cloud.create_trait("CUSTOM_IDLE").await;
    let list = async |query: &str| cloud.ok(&format!("GET /traits?{query}"), Value::Null).await["traits"].clone();
    assert_eq!(list("name=startswith:CUSTOM_").await, json!(["CUSTOM_FAST", "CUSTOM_IDLE"]));
    assert_eq!(list("associated=true").await, json!(["HW_CPU_X86_AVX2", "STORAGE_DISK_SSD", "CUSTOM_FAST"]));
    assert_eq!(list("name=in:CUSTOM_IDLE,CUSTOM_FAST,NONE&associated=false").await, json!(["CUSTOM_IDLE"]));
    assert!(list("").await.as_array().is_some_and(|all| all.len() > 370));
}
