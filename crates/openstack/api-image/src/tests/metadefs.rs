//! Metadata definitions, as dashboards use them.

use super::*;

const NAMESPACES: &str = "/v2/metadefs/namespaces";

async fn all_named(cloud: &Cloud, token: &str, query: &str) -> Vec<String> {
    let found = cloud.get(token, &format!("{NAMESPACES}?{query}")).await.is(200).json();
    found["namespaces"].as_array().unwrap().iter().map(|it| it["namespace"].as_str().unwrap().to_owned()).collect()
}

/// Omits the built-in namespaces.
async fn named(cloud: &Cloud, token: &str, query: &str) -> Vec<String> {
    let mut named = all_named(cloud, token, query).await;
    named.retain(|name| !name.starts_with("Mainstay::"));
    named
}

#[tokio::test]
async fn built_in_namespaces_are_listed_and_immutable() {
    let cloud = Cloud::new().await;
    // Horizon's queries; Horizon fails on an empty result.
    for (query, name) in [
        ("resource_types=OS::Glance::Image", "Mainstay::Images"),
        ("resource_types=OS::Nova::Flavor&properties_target=", "Mainstay::Flavors"),
        ("resource_types=OS::Nova::Aggregate", "Mainstay::Aggregates"),
        ("resource_types=OS::Nova::Server&properties_target=metadata", "Mainstay::Servers"),
        ("resource_types=OS::Nova::Server&properties_target=scheduler_hints", "Mainstay::SchedulerHints"),
    ] {
        assert_eq!(all_named(&cloud, "p1:reader", query).await, [name]);
    }
    let path = format!("{NAMESPACES}/Mainstay::Images");
    let shown = cloud.get("p1:reader", &path).await.is(200).json();
    assert_eq!((&shown["visibility"], &shown["protected"]), (&json!("public"), &json!(true)));
    assert_eq!(shown["properties"]["hw_firmware_type"]["enum"], json!(["bios", "uefi"]));

    let same = json!({ "namespace": "Mainstay::Images" });
    cloud.json("p1:admin", "POST", NAMESPACES, same.clone()).await.is(409);
    cloud.json("p1:admin", "PUT", &path, same.clone()).await.is(403).assert_contains("cannot be changed");
    cloud.json("p1:member", "PUT", &path, same.clone()).await.is(403).assert_contains("only administrators");
    cloud.json("p1:admin", "POST", &format!("{path}/objects"), json!({ "name": "a" })).await.is(403);
    cloud.send("p1:admin", "DELETE", &path, &[], vec![]).await.is(403);
    cloud.json("p1:admin", "POST", NAMESPACES, json!({ "namespace": "own" })).await.is(201);
    cloud.json("p1:admin", "PUT", &format!("{NAMESPACES}/own"), same).await.is(409);
    assert_eq!(all_named(&cloud, "p1:admin", "limit=2").await, ["own", "Mainstay::Servers"]);
}

#[tokio::test]
async fn namespace_lifecycle() {
    let cloud = Cloud::new().await;
    let (name, path) = ("OS::Compute::Example", format!("{NAMESPACES}/OS::Compute::Example"));
    let property = json!({ "title": "Boot Menu", "type": "string", "enum": ["true", "false"] });
    let body = json!({
        "namespace": name,
        "display_name": "Example",
        "visibility": "private",
        "protected": true,
        "properties": { "boot_menu": property },
        "objects": [{ "name": "CPU Limits", "properties": { "shares": property }, "required": ["shares"] }],
        "tags": [{ "name": "t" }],
        "resource_type_associations": [{ "name": "OS::Glance::Image", "prefix": "hw_" }],
    });
    cloud.json("p1:member", "POST", NAMESPACES, body.clone()).await.is(403);
    let created = cloud.json("p1:admin", "POST", NAMESPACES, body.clone()).await.is(201);
    assert_eq!(created.headers["location"], format!("https://cloud:8774/image{path}"));
    cloud.json("p1:admin", "POST", NAMESPACES, body).await.is(409);
    let shown = cloud.get("p1:reader", &path).await.is(200).json();
    assert_eq!(shown["properties"], json!({ "boot_menu": property }));
    assert_eq!((&shown["tags"][0]["name"], &shown["description"]), (&json!("t"), &Value::Null));
    let prefixed = cloud.get("p1:reader", &format!("{path}?resource_type=OS::Glance::Image")).await.is(200).json();
    assert_eq!(prefixed["properties"], json!({ "hw_boot_menu": property }));
    assert_eq!(prefixed["objects"][0]["required"], json!(["hw_shares"]));

    cloud.get("p2:member", &path).await.is(404);
    assert!(named(&cloud, "p2:member", "").await.is_empty());
    cloud.send("p1:member", "DELETE", &path, &[], vec![]).await.is(403);
    cloud.send("p1:admin", "DELETE", &path, &[], vec![]).await.is(403).assert_contains("protected");
    cloud.send("p1:admin", "DELETE", &format!("{path}/tags/t"), &[], vec![]).await.is(403);
    let changed = json!({ "namespace": "Renamed", "visibility": "public", "self": path });
    let changed = cloud.json("p1:admin", "PUT", &path, changed).await.is(200).json();
    assert_eq!((&changed["protected"], &changed["display_name"]), (&json!(false), &Value::Null));
    cloud.get("p1:admin", &path).await.is(404);
    let path = format!("{NAMESPACES}/Renamed");
    assert_eq!(cloud.get("p2:member", &path).await.is(200).json()["properties"], shown["properties"]);
    cloud.send("p1:admin", "DELETE", &path, &[], vec![]).await.is(204);
    cloud.get("p1:admin", &path).await.is(404);
}

#[tokio::test]
async fn namespaces_are_filtered_by_resource_type() {
    let cloud = Cloud::new().await;
    for (name, kind, visibility) in
        [("a", "OS::Nova::Flavor", "public"), ("b", "My::Type", "private"), ("c", "My::Type", "public")]
    {
        let types = json!([{ "name": kind }]);
        let body = json!({ "namespace": name, "visibility": visibility, "resource_type_associations": types });
        cloud.json("p1:admin", "POST", NAMESPACES, body).await.is(201);
    }
    assert_eq!(named(&cloud, "p1:reader", "").await, ["c", "b", "a"]);
    assert_eq!(named(&cloud, "p1:reader", "sort_key=namespace&sort_dir=desc&limit=2").await, ["c", "b"]);
    assert_eq!(named(&cloud, "p1:reader", "marker=b").await, ["a"]);
    assert_eq!(named(&cloud, "p1:reader", "visibility=private").await, ["b"]);
    assert_eq!(named(&cloud, "p2:reader", "resource_types=My::Type,OS::Nova::Server").await, ["c"]);
    let types = cloud.get("p2:reader", "/v2/metadefs/resource_types").await.is(200).json();
    let types: Vec<_> = types["resource_types"].as_array().unwrap().iter().map(|it| it["name"].clone()).collect();
    assert!(types.contains(&json!("OS::Glance::Image")) && types.contains(&json!("My::Type")), "{types:?}");
    for bad in ["limit=x", "marker=x", "sort_key=x", "sort_dir=x", "visibility=shared", "colour=blue"] {
        cloud.get("p1:reader", &format!("{NAMESPACES}?{bad}")).await.is(400);
    }
}

#[tokio::test]
async fn namespace_parts_are_managed_individually() {
    let cloud = Cloud::new().await;
    let nameless = json!({ "namespace": "n", "display_name": "", "visibility": "public" });
    cloud.json("p1:admin", "POST", NAMESPACES, nameless).await.is(201);
    assert_eq!(cloud.get("p2:reader", &format!("{NAMESPACES}/n")).await.is(200).json()["display_name"], "");
    let property = json!({ "name": "a", "title": "A", "type": "integer", "minimum": 0 });
    for (kind, list, body, renamed) in [
        ("properties", "properties", property, json!({ "name": "b c", "title": "B", "type": "string" })),
        ("objects", "objects", json!({ "name": "a", "description": "A" }), json!({ "name": "b c" })),
    ] {
        let all = format!("{NAMESPACES}/n/{kind}");
        cloud.json("p2:member", "POST", &all, body.clone()).await.is(403);
        cloud.json("p1:admin", "POST", &all, json!({ "name": 7 })).await.is(400);
        let mut twice = body.clone();
        twice["required"] = json!(["a", "a"]);
        cloud.json("p1:admin", "POST", &all, twice).await.is(400).assert_contains("unique");
        assert_eq!(cloud.json("p1:admin", "POST", &all, body.clone()).await.is(201).json()["name"], "a");
        cloud.json("p1:admin", "POST", &all, body).await.is(409);
        cloud.json("p1:admin", "PUT", &format!("{all}/a"), renamed).await.is(200);
        cloud.get("p2:reader", &format!("{all}/a")).await.is(404);
        assert_eq!(cloud.get("p2:reader", &format!("{all}/b%20c")).await.is(200).json()["name"], "b c");
        cloud.send("p1:admin", "DELETE", &format!("{all}/b%20c"), &[], vec![]).await.is(204);
        let left = cloud.get("p2:reader", &all).await.is(200).json()[list].clone();
        assert!(left == json!([]) || left == json!({}), "{left}");
    }
    let tags = format!("{NAMESPACES}/n/tags");
    let count = async || cloud.get("p2:reader", &tags).await.is(200).json()["tags"].as_array().unwrap().len();
    cloud.json("p1:admin", "POST", &tags, json!({ "tags": [{ "name": "a" }, { "name": "b" }] })).await.is(201);
    cloud.send("p1:admin", "POST", &format!("{tags}/c"), &[], vec![]).await.is(201);
    assert_eq!(count().await, 3);
    let more = json!({ "tags": [{ "name": "d" }] });
    let headers = [("content-type", "application/json"), ("x-openstack-append", "True")];
    cloud.send("p1:admin", "POST", &tags, &headers, more.to_string().into_bytes()).await.is(201);
    assert_eq!(count().await, 4);
    cloud.json("p1:admin", "POST", &tags, more).await.is(201);
    assert_eq!(count().await, 1);
    cloud.json("p1:admin", "PUT", &format!("{tags}/d"), json!({ "name": "e" })).await.is(200);
    cloud.send("p1:admin", "DELETE", &tags, &[], vec![]).await.is(204);
    assert_eq!(count().await, 0);

    let types = format!("{NAMESPACES}/n/resource_types");
    cloud.json("p1:admin", "POST", &types, json!({ "name": "OS::Nova::Server" })).await.is(201);
    let found = cloud.get("p2:reader", &types).await.is(200).json();
    assert_eq!(found["resource_type_associations"][0]["name"], "OS::Nova::Server");
    cloud.send("p1:admin", "DELETE", &format!("{types}/OS::Nova::Server"), &[], vec![]).await.is(204);
    for name in ["namespace", "namespaces", "object", "objects", "property", "properties", "tag", "tags"] {
        let schema = cloud.get("p2:reader", &format!("/v2/schemas/metadefs/{name}")).await.is(200).json();
        assert_eq!(schema["name"], name);
    }
}
