//! Methods, media types, microversions and their headers.

use serde_json::{Value, json};

use super::cloud::{Cloud, id};

#[tokio::test]
async fn methods_and_media_types_match_placement() {
    let cloud = Cloud::new().await;
    for (line, status, allow) in [
        ("DELETE /", 405, "GET"),
        ("HEAD /resource_providers", 405, "GET, POST"),
        ("OPTIONS /resource_providers", 405, "GET, POST"),
        ("PATCH /allocations/x", 405, "GET, PUT, DELETE"),
        ("GET /reshaper", 405, "POST"),
        ("GET /nowhere", 404, ""),
    ] {
        let answer = cloud.send("admin:admin", "1.39", line, None, &[]).await;
        let allowed = answer.headers.get("allow").map_or("", |value| value.to_str().unwrap());
        assert_eq!((answer.status, allowed), (status, allow), "{line}");
    }
    let provider = json!({ "name": "a", "uuid": id(1) }).to_string();
    for (line, body, headers, status) in [
        ("GET /resource_providers", None, ("accept", "text/plain"), 406),
        ("GET /resource_providers", None, ("accept", "text/html, */*;q=0.1"), 200),
        ("POST /resource_providers", Some(&provider), ("content-type", "text/plain"), 415),
        ("POST /resource_providers", Some(&provider), ("content-type", ""), 400),
        ("POST /resource_providers", None, ("accept", "*/*"), 415),
        ("POST /resource_providers", Some(&provider), ("content-type", "application/json; charset=utf-8"), 200),
        ("POST /resource_providers", Some(&"{".to_owned()), ("accept", "*/*"), 400),
    ] {
        let answer = cloud.send("admin:admin", "1.39", line, body.cloned(), &[headers]).await;
        assert_eq!(answer.status, status, "{line} {headers:?}: {answer:?}");
    }
    for (accept, kind, text) in [
        ("*/*", "application/json", "\"title\":\"Not Found\""),
        ("text/html", "text/html; charset=UTF-8", "<h1>404 Not Found</h1>"),
        ("image/png", "text/plain; charset=UTF-8", "404 Not Found"),
    ] {
        let answer = cloud.send("admin:admin", "", "GET /nowhere", None, &[("accept", accept)]).await;
        assert_eq!(answer.headers["content-type"], kind, "{accept}");
        assert!(answer.text.contains(text), "{accept}: {}", answer.text);
    }
}

#[tokio::test]
async fn responses_have_version_cache_and_location_headers() {
    let cloud = Cloud::new().await;
    let provider = json!({ "name": "a", "uuid": id(1) }).to_string();
    let created = cloud.send("admin:admin", "1.19", "POST /resource_providers", Some(provider), &[]).await;
    assert_eq!((created.status, created.text.as_str()), (201, ""));
    assert_eq!(created.headers["location"], format!("https://cloud/placement/resource_providers/{}", id(1)));
    assert!(!created.headers.contains_key("content-type"));
    let at = format!("GET /resource_providers/{}", id(1));
    for (minor, links, dated) in [(0, 3, false), (1, 4, false), (6, 5, false), (11, 6, false), (15, 6, true)] {
        let shown = cloud.send("admin:admin", &format!("1.{minor}"), &at, None, &[]).await;
        assert_eq!(shown.headers["openstack-api-version"], format!("placement 1.{minor}"));
        assert_eq!(shown.headers["vary"], "openstack-api-version");
        assert_eq!(shown.body["links"].as_array().map(Vec::len), Some(links), "1.{minor}");
        let headers = ["cache-control", "last-modified"].map(|name| shown.headers.contains_key(name));
        assert_eq!(headers, [dated; 2], "1.{minor}");
    }
    assert_eq!(
        cloud.admin(&at, Value::Null).await.body["links"][0]["href"],
        format!("/placement/resource_providers/{}", id(1))
    );
    let too_new = cloud.send("admin:admin", "1.40", &at, None, &[]).await;
    assert_eq!((too_new.status, &too_new.body["errors"][0]["max_version"]), (406, &json!("1.39")));
}

#[tokio::test]
async fn each_path_is_known_from_its_version_on() {
    let cloud = Cloud::new().await;
    cloud.ok("POST /resource_providers", json!({ "name": "a", "uuid": id(1) })).await;
    let at = format!("/resource_providers/{}", id(1));
    for (since, line, before) in [
        (1, format!("GET {at}/aggregates"), 404),
        (2, "GET /resource_classes".to_owned(), 404),
        (2, "GET /resource_classes/VCPU".to_owned(), 404),
        (5, format!("DELETE {at}/inventories"), 405),
        (6, "GET /traits".to_owned(), 404),
        (6, "PUT /traits/CUSTOM_A".to_owned(), 404),
        (6, format!("GET {at}/traits"), 404),
        (9, "GET /usages?project_id=p".to_owned(), 404),
    ] {
        for (minor, known) in [(since - 1, false), (since, true)] {
            let answer = cloud.send("admin:admin", &format!("1.{minor}"), &line, None, &[]).await;
            let expected = if known { answer.status < 300 } else { answer.status == before };
            assert!(expected, "1.{minor} {line}: {answer:?}");
        }
    }
    for (since, line) in [(13, "POST /allocations"), (30, "POST /reshaper")] {
        for (minor, status) in [(since - 1, 404), (since, 400)] {
            let answer = cloud.send("admin:service", &format!("1.{minor}"), line, Some("{}".into()), &[]).await;
            assert_eq!(answer.status, status, "1.{minor} {line}: {answer:?}");
        }
    }
}
