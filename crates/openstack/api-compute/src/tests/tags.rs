//! Tags of servers.

use http::header::LOCATION;
use serde_json::{Value, json};

use super::BLUE;
use super::cloud::Cloud;

#[tokio::test]
async fn location_of_a_new_tag_names_that_tag() {
    let cloud = Cloud::new().await;
    let id = cloud.server(BLUE, "web", json!({})).await;
    cloud.build(&id).await;
    for segment in ["why%3F", "%231", "100%25", "%2520", "a%20b", "gr%C3%B6%C3%9Fe", "env:prod"] {
        let path = format!("/servers/{id}/tags/{segment}");
        let added = cloud.send(BLUE, "2.26", "PUT", &path, Value::Null).await;
        let location = added.headers[LOCATION].to_str().unwrap();
        assert!(location.ends_with(&path), "{location}");
    }
    let listed = cloud.get(BLUE, "2.26", &format!("/servers/{id}/tags")).await.is(200);
    let mut tags: Vec<String> = serde_json::from_value(listed["tags"].clone()).unwrap();
    tags.sort();
    assert_eq!(tags, ["#1", "%20", "100%", "a b", "env:prod", "größe", "why?"]);
}
