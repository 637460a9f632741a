//! Exact schema validation messages: clients and OpenStack's own tests match on them.

use serde_json::{Value, json};

use super::cloud::{Cloud, id};

#[tokio::test]
async fn members_are_refused_or_required_by_version() {
    let cloud = Cloud::new().await;
    let (take, many) = (format!("PUT /allocations/{}", id(1)), "POST /allocations");
    let of = |more: Value| {
        let mut body = json!({ "allocations": {}, "project_id": "p", "user_id": "u" });
        body.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
        body
    };
    let with_generation = |more: Value| {
        let mut body = of(more);
        body["consumer_generation"] = Value::Null;
        body
    };
    let provider = |parent: Value| json!({ "name": "a", "parent_provider_uuid": parent });
    let consumer = format!("['patternProperties']['^[0-9a-fA-F-]{{36}}$'] (at '{}')", id(1));
    for (version, line, body, complaint, keyword, schema_path) in [
        (
            "1.13",
            "POST /resource_providers",
            provider(json!(null)),
            "'parent_provider_uuid'",
            "additionalProperties",
            "",
        ),
        (
            "1.14",
            "POST /resource_providers",
            provider(json!("x")),
            "'x' is not a 'uuid'",
            "format",
            "['properties']['parent_provider_uuid']",
        ),
        ("1.0", &take, json!({}), "'allocations' is a required property", "required", ""),
        ("1.7", &take, json!({ "allocations": [], "project_id": "p" }), "'project_id'", "additionalProperties", ""),
        ("1.8", &take, json!({ "allocations": [] }), "'project_id' is a required property", "required", ""),
        ("1.12", &take, of(json!({})), "{} should be non-empty", "minProperties", "['properties']['allocations']"),
        ("1.28", &take, of(json!({})), "'consumer_generation' is a required property", "required", ""),
        (
            "1.37",
            &take,
            with_generation(json!({ "consumer_type": "A" })),
            "'consumer_type'",
            "additionalProperties",
            "",
        ),
        ("1.38", &take, with_generation(json!({})), "'consumer_type' is a required property", "required", ""),
        (
            "1.33",
            many,
            json!({ id(1): with_generation(json!({ "mappings": {} })) }),
            "'mappings'",
            "additionalProperties",
            consumer.as_str(),
        ),
    ] {
        let complaint = match keyword {
            "additionalProperties" => format!("Additional properties are not allowed ({complaint} was unexpected)"),
            _ => complaint.to_owned(),
        };
        let expected =
            format!("JSON does not validate: {complaint}\n\nFailed validating '{keyword}' in schema{schema_path}");
        let answer = cloud.send("admin:admin", version, line, Some(body.to_string()), &[]).await;
        assert_eq!(answer.body["errors"][0]["detail"], expected, "{version} {line} {body}");
    }
}

#[tokio::test]
async fn parameters_are_refused_before_their_version() {
    let cloud = Cloud::new().await;
    let named = |name: &str| format!("'^{name}([a-zA-Z0-9_-]{{1,64}})?$'");
    let of_groups = ["in_tree", "member_of", "required", "resources"].map(named).join(", ");
    for (version, line, complaint) in [
        (
            "1.37",
            "GET /usages?project_id=p&consumer_type=all",
            "Additional properties are not allowed ('consumer_type' was unexpected)".to_owned(),
        ),
        (
            "1.34",
            "GET /allocation_candidates?resources=VCPU:1&root_required=HW_NUMA_ROOT",
            format!("'root_required' does not match any of the regexes: {of_groups}"),
        ),
    ] {
        let expected = format!(
            "Invalid query string parameters: {complaint}\n\nFailed validating 'additionalProperties' in schema"
        );
        let answer = cloud.send("admin:admin", version, line, None, &[]).await;
        assert_eq!(answer.body["errors"][0]["detail"], expected, "{version} {line}");
    }
}
