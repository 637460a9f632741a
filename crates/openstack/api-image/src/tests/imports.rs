//! Imports and tasks, with a fake web client.

use std::time::Duration;

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use images::WebError;
use images::web::{Download, Web};

use super::*;

/// A fake web client with one URL that serves a disk and one that never finishes.
pub(super) struct FakeWeb;

const DISK: &str = "http://images.test/disk?signature=secret";
pub(super) const ENDLESS: &str = "http://images.test/endless";

#[async_trait]
impl Web for FakeWeb {
    fn check(&self, url: &str) -> Result<(), WebError> {
        let scheme = url.split(':').next().unwrap_or_default();
        if scheme == "http" { Ok(()) } else { Err(WebError::Scheme { scheme: scheme.to_owned() }) }
    }

    async fn open(&self, url: &str) -> Result<Download, WebError> {
        let data = stream::iter([Ok(Bytes::from_static(b"0123456789"))]);
        match url {
            DISK => Ok(Download { size_bytes: Some(10), body: data.boxed() }),
            ENDLESS => Ok(Download { size_bytes: None, body: data.chain(stream::pending()).boxed() }),
            _ => Err(WebError::Status { host: "images.test".into(), status: 404 }),
        }
    }
}

fn from_web(uri: &str) -> Value {
    json!({ "method": { "name": "web-download", "uri": uri } })
}

impl Cloud {
    /// Polls `GET path` until the resource is no longer in progress.
    async fn settled(&self, path: &str) -> Value {
        for _ in 0..2000 {
            let found = self.get("p1:member", path).await.is(200).json();
            if found["status"] != "importing" && found["status"] != "processing" {
                return found;
            }
            #[expect(clippy::disallowed_methods, reason = "the test waits for real disk I/O")]
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        panic!("{path} did not finish");
    }
}

#[tokio::test]
async fn staged_data_is_imported_by_its_owner() {
    let cloud = Cloud::new().await;
    let methods = cloud.get("p1:reader", "/v2/info/import").await.is(200).json();
    assert_eq!(methods["import-methods"]["value"], json!(["glance-direct", "web-download"]));
    let stores = cloud.get("p1:reader", "/v2/info/stores").await.is(200).json();
    assert_eq!((&stores["stores"][0]["id"], &stores["stores"][0]["default"]), (&json!("default"), &json!("true")));
    let body = json!({ "disk_format": "raw", "container_format": "bare" });
    let created = cloud.json("p1:member", "POST", "/v2/images", body).await.is(201);
    assert_eq!(created.headers["openstack-image-import-methods"], "glance-direct,web-download");
    assert_eq!(created.headers["openstack-image-store-ids"], "default");
    let path = format!("/v2/images/{}", created.json()["id"].as_str().unwrap());
    let (stage, import) = (format!("{path}/stage"), format!("{path}/import"));
    let direct = json!({ "method": { "name": "glance-direct" }, "all_stores": true });

    cloud.json("p1:member", "POST", &import, direct.clone()).await.is(409).assert_contains("staged");
    let put = async |token: &str, size: &str| {
        let headers = [("content-type", "application/octet-stream"), ("x-openstack-image-size", size)];
        cloud.send(token, "PUT", &stage, &headers, b"0123456789".to_vec()).await
    };
    put("p2:member", "10").await.is(404);
    put("p1:reader", "10").await.is(403);
    put("p1:member", "11").await.is(400).assert_contains("11 bytes were announced");
    put("p1:member", "ten").await.is(400);
    put("p1:member", "10").await.is(204);
    put("p1:member", "10").await.is(409);
    assert_eq!(cloud.get("p1:member", &path).await.json()["status"], "uploading");
    cloud.get("p1:member", &format!("{path}/file")).await.is(204);

    for (token, body, status) in [
        ("p2:member", direct.clone(), 404),
        ("p1:reader", direct.clone(), 403),
        ("p1:member", from_web(DISK), 409),
        ("p1:member", json!({ "method": { "name": "glance-direct" }, "stores": ["fast"] }), 409),
        ("p1:member", json!({ "method": { "name": "glance-direct" }, "stores": ["default"], "all_stores": true }), 400),
        ("p1:member", json!({ "method": { "name": "copy-image" } }), 400),
        ("p1:member", json!({ "method": "glance-direct" }), 400),
        ("p1:member", json!({}), 400),
    ] {
        cloud.json(token, "POST", &import, body).await.is(status);
    }
    let accepted = cloud.json("p1:member", "POST", &import, direct).await.is(202);
    let active = cloud.get("p1:member", &path).await.json();
    assert_eq!((&active["status"], &active["size"]), (&json!("active"), &json!(10)));
    assert_eq!(active["stores"], "default");
    let tasks = cloud.get("p1:member", &format!("{path}/tasks")).await.is(200).json();
    let task = &tasks["tasks"][0];
    assert_eq!((&task["status"], &task["type"]), (&json!("success"), &json!("api_image_import")));
    assert_eq!(task["request_id"], accepted.headers["x-openstack-request-id"].to_str().unwrap());
    assert_eq!(task["input"]["import_req"]["method"]["name"], "glance-direct");
}

#[tokio::test]
async fn web_imports_are_listed_as_tasks() {
    let cloud = Cloud::new().await;
    let id = cloud.image("p1:member", "i", json!({ "visibility": "private" })).await;
    let (path, import) = (format!("/v2/images/{id}"), format!("/v2/images/{id}/import"));
    cloud
        .json("p1:member", "POST", &import, json!({ "method": { "name": "web-download" } }))
        .await
        .is(400)
        .assert_contains("uri");
    cloud
        .json("p1:member", "POST", &import, from_web("ftp://images.test/"))
        .await
        .is(400)
        .assert_contains("http and https only");

    cloud.json("p1:member", "POST", &import, from_web("http://images.test/missing")).await.is(202);
    let failed = cloud.settled(&path).await;
    assert_eq!((&failed["status"], &failed["os_glance_failed_import"]), (&json!("queued"), &json!("default")));
    cloud.json("p1:member", "POST", &import, from_web(DISK)).await.is(202);
    let active = cloud.settled(&path).await;
    assert_eq!((&active["status"], &active["os_glance_failed_import"]), (&json!("active"), &Value::Null));

    let listed = async |token: &str, query: &str| {
        let found = cloud.get(token, &format!("/v2/tasks?{query}")).await.is(200).json();
        let statuses =
            found["tasks"].as_array().unwrap().iter().map(|task| task["status"].as_str().unwrap().to_owned());
        (statuses.collect::<Vec<_>>(), found["next"].as_str().map(str::to_owned))
    };
    assert_eq!(listed("p1:reader", "").await.0, ["success", "failure"]);
    assert_eq!(listed("p9:admin", "sort_dir=asc").await.0, ["failure", "success"]);
    assert_eq!(listed("p1:reader", "status=failure&type=api_image_import").await.0, ["failure"]);
    assert!(listed("p1:reader", "type=import").await.0.is_empty() && listed("p2:admin", "limit=0").await.0.is_empty());
    let (first, next) = listed("p1:reader", "limit=1").await;
    let second = cloud.get("p1:reader", &next.unwrap()).await.is(200).json();
    assert_eq!((first, &second["tasks"][0]["status"]), (vec!["success".to_owned()], &json!("failure")));
    for bad in ["status=x", "type=x", "limit=x", "marker=x", "sort_dir=up", "colour=blue"] {
        cloud.get("p1:reader", &format!("/v2/tasks?{bad}")).await.is(400);
    }
    let task = second["tasks"][0]["self"].as_str().unwrap().to_owned();
    let shown = cloud.get("p1:reader", &task).await.is(200).json();
    assert_eq!(shown["message"], "images.test answered with status 404 instead of the image");
    cloud.get("p2:member", &task).await.is(404);
    cloud.get("p1:member", "/v2/tasks/x").await.is(404);

    let tasks = cloud.get("p1:member", &format!("{path}/tasks")).await.json();
    let address = &tasks["tasks"][1]["input"]["import_req"]["method"]["uri"];
    assert_eq!(address, "http://images.test/disk", "the query string may be secret and is not shown");
}

#[tokio::test]
async fn import_task_creates_its_image() {
    let cloud = Cloud::new().await;
    let task_body = |from: &str, format: &str, image: Value| {
        let input = json!({ "import_from": from, "import_from_format": format, "image_properties": image });
        json!({ "type": "import", "input": input })
    };
    let image = json!({ "name": "n", "disk_format": "raw", "container_format": "bare", "colour": "blue" });
    for (token, body, status) in [
        ("p1:reader", task_body(DISK, "raw", image.clone()), 403),
        ("p1:member", task_body(DISK, "qcow2", image.clone()), 400),
        ("p1:member", task_body("file:///etc/hostname", "raw", image.clone()), 400),
        ("p1:member", task_body(DISK, "raw", json!({ "name": "n" })), 400),
        ("p1:member", task_body(DISK, "raw", json!({ "visibility": "public" })), 403),
        ("p1:member", json!({ "type": "export", "input": { "import_from": DISK, "image_properties": {} } }), 400),
        ("p1:member", json!({ "type": "import" }), 400),
    ] {
        cloud.json(token, "POST", "/v2/tasks", body).await.is(status);
    }
    assert_eq!(
        cloud.get("p1:member", "/v2/images").await.names(),
        Vec::<String>::new(),
        "a rejected task leaves no image"
    );
    let created = cloud.json("p1:member", "POST", "/v2/tasks", task_body(DISK, "raw", image)).await.is(201).json();
    assert_eq!((&created["type"], &created["status"]), (&json!("import"), &json!("processing")));
    let done = cloud.settled(created["self"].as_str().unwrap()).await;
    assert_eq!((&done["status"], &done["input"]["image_properties"]["name"]), (&json!("success"), &json!("n")));
    let image = cloud.get("p1:member", &format!("/v2/images/{}", done["result"]["image_id"].as_str().unwrap())).await;
    let image = image.is(200).json();
    assert_eq!((&image["status"], &image["colour"]), (&json!("active"), &json!("blue")));
}
