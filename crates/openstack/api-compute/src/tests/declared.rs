//! Bodies and parameters follow their declarations, and the API description documents them.

use api::Support;
use api::schema::Schema;
use http::Method;
use serde_json::{Value, json};

use super::BLUE;
use super::cloud::Cloud;

#[tokio::test]
async fn body_fields_depend_on_microversion() {
    let cloud = Cloud::new().await;
    for (version, member, status) in [
        ("2.18", json!({ "description": "d" }), 400),
        ("2.19", json!({ "description": "d" }), 202),
        ("2.51", json!({ "tags": ["red"] }), 400),
        ("2.52", json!({ "tags": ["red"] }), 202),
        ("2.56", json!({ "personality": [] }), 202),
        ("2.57", json!({ "personality": [] }), 400),
        ("2.89", json!({ "hostname": "web" }), 400),
        ("2.90", json!({ "hostname": "web" }), 202),
    ] {
        let mut server = json!({ "name": "n", "flavorRef": "1", "imageRef": cloud.image, "networks": [] });
        server.as_object_mut().unwrap().extend(member.as_object().unwrap().clone());
        cloud.send(BLUE, version, "POST", "/servers", json!({ "server": server })).await.is(status);
    }
    let pair = json!({ "keypair": { "name": "k", "type": "ssh" } });
    cloud.send(BLUE, "2.1", "POST", "/os-keypairs", pair.clone()).await.is(400);
    cloud.send(BLUE, "2.2", "POST", "/os-keypairs", pair).await.is(201);
}

#[test]
fn every_body_that_is_read_is_declared() {
    let routes = crate::routes().described();
    let served = routes.iter().filter(|route| route.about.support != Support::Refused);
    let with_body = served.filter(|route| [Method::POST, Method::PUT].contains(&route.method));
    let undeclared = with_body.filter(|route| matches!(route.about.body, None | Some(Schema::Any)));
    let undeclared: Vec<&str> = undeclared.map(|route| route.path.as_str()).collect();
    // The tag is in the path.
    assert_eq!(undeclared, ["/servers/{id}/tags/{tag}"]);
}

#[tokio::test]
async fn description_marks_ignored_parameters() {
    let cloud = Cloud::new().await;
    let document = cloud.get("", "2.1", "/openapi.json").await.is(200);
    assert_eq!(document["info"]["title"], "Compute");
    let description = |path: &str, name: &str| {
        let all = document["paths"][path]["get"]["parameters"].as_array().unwrap();
        all.iter().find(|param| param["name"] == name).and_then(|param| param["description"].as_str()).unwrap()
    };
    for (path, name) in [("/limits", "reserved"), ("/os-migrations", "hidden")] {
        assert!(description(path, name).starts_with("Without effect: "), "{path} {name}");
    }
    assert_eq!(description("/servers/detail", "uuid"), "The id. For administrators.");
    let action = &document["paths"]["/servers/{id}/action"]["post"]["requestBody"]["content"]["application/json"];
    assert_ne!(action["schema"]["properties"]["reboot"]["properties"]["type"], Value::Null);
}
