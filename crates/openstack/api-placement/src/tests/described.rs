//! Checks the API description against the inputs that handlers read.

use serde_json::json;

use super::cloud::{Cloud, id};

#[tokio::test]
async fn routes_describe_the_bodies_and_queries_they_read() {
    let cloud = Cloud::new().await;
    for (number, route) in (1..).zip(crate::routes().described()) {
        // Each route has a provider of its own, since one of them removes it.
        cloud.ok("POST /resource_providers", json!({ "name": id(number), "uuid": id(number) })).await;
        let path = route.path.replace("{id}", &id(number)).replace("{consumer}", &id(number));
        let path = path.replace("{class}", "VCPU").replace("{name}", "CUSTOM_A");
        let line = format!("{} {path}?colour=red", route.method);
        let answer = cloud.send("admin:service", "latest", &line, Some("{".to_owned()), &[]).await;
        let detail = answer.body["errors"][0]["detail"].as_str().unwrap_or_default();
        let read = ["Malformed JSON", "Invalid query string"].map(|complaint| detail.starts_with(complaint));
        assert_eq!([route.about.body.is_some(), route.about.query.is_some()], read, "{line}: {answer:?}");
    }
}
