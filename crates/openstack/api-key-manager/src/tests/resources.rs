//! Payloads, metadata, containers and lists.

use key_manager::PAYLOAD_BYTES_MAX;
use serde_json::{Value, json};
use store::KeyRange;

use super::{Cloud, OWNER};

const BINARY: &str = "application/octet-stream";

#[test]
fn payloads_return_in_the_accepted_type() {
    world_sim::run(async {
        let cloud = Cloud::start().await;
        let text = cloud
            .create("secret", json!({ "payload": " grüß\n", "payload_content_type": "Text/Plain; charset=UTF-8" }))
            .await;
        let encoded =
            json!({ "payload": "/w\r\nAK\n", "payload_content_type": BINARY, "payload_content_encoding": "base64" });
        let binary = cloud.create("secret", encoded).await;
        assert_eq!(cloud.get(&text).await["content_types"]["default"], "text/plain");
        for (url, accept, expected) in [
            (&text, "*/*", Some("grüß".as_bytes())),
            (&text, "text/plain;charset=utf-8", Some("grüß".as_bytes())),
            (&text, BINARY, Some("grüß".as_bytes())),
            (&text, "text/html", None),
            (&binary, "*/*", Some(&b"\xff\0\n"[..])),
            (&binary, "text/plain", None),
        ] {
            let response = cloud.send(OWNER, &format!("GET {url}/payload"), &[("accept", accept)], b"").await;
            assert_eq!((response.status() != 406).then_some(&response.body()[..]), expected, "{accept}");
        }
    });
}

#[test]
fn second_step_stores_the_exact_payload_once() {
    world_sim::run(async {
        let cloud = Cloud::start().await;
        let secret = cloud.create("secret", json!({})).await;
        cloud.check(OWNER, &format!("GET {secret}/payload"), Value::Null, 404).await;
        for (content_type, size, status) in [
            ("application/json", 1, 415),
            (BINARY, 0, 400),
            (BINARY, PAYLOAD_BYTES_MAX + 1, 413),
            ("text/plain", PAYLOAD_BYTES_MAX, 204),
            (BINARY, 1, 409),
        ] {
            let body = " ".repeat(size);
            let response =
                cloud.send(OWNER, &format!("PUT {secret}"), &[("content-type", content_type)], body.as_bytes()).await;
            assert_eq!(response.status(), status, "{response:?}");
        }
        assert_eq!(
            *cloud.send(OWNER, &format!("GET {secret}/payload"), &[], b"").await.body(),
            " ".repeat(PAYLOAD_BYTES_MAX)
        );
        let stored = cloud.view.read(|reader| {
            let values = reader.range(KeyRange::all()).filter_map(|(_, entry)| entry.record());
            values.map(|value| String::from_utf8_lossy(value).into_owned()).collect::<String>()
        });
        let stored = stored.await.unwrap();
        assert!(stored.len() > PAYLOAD_BYTES_MAX && !stored.contains("        ") && !stored.contains("ICAgICAg"));
    });
}

#[test]
fn errors_name_the_member_but_not_the_payload() {
    world_sim::run(async {
        let cloud = Cloud::start().await;
        for (body, property) in [
            (json!({ "payload": "hunter2" }), "payload_content_type"),
            (json!({ "payload": "hunter2", "payload_content_type": "image/png" }), "payload_content_type"),
            (json!({ "payload": "hunter2", "payload_content_type": BINARY }), "payload_content_encoding"),
            (
                json!({ "payload": "hunter2!", "payload_content_type": BINARY, "payload_content_encoding": "base64" }),
                "payload",
            ),
            (json!({ "payload": " ", "payload_content_type": "text/plain" }), "payload"),
            (json!({ "payload_content_type": "text/plain" }), "payload"),
            (json!({ "expiration": "2001-01-01" }), "expiration"),
            (json!({ "expiration": "tomorrow" }), "expiration"),
            (json!({ "bit_length": 0 }), "bit_length"),
        ] {
            let error = cloud.check(OWNER, "POST secrets", body, 400).await;
            let description = error["description"].as_str().unwrap();
            assert_eq!(error, json!({ "code": 400, "title": "Bad Request", "description": description }));
            assert!(
                description.ends_with(&format!("'{property}'")) && !description.contains("hunter2"),
                "{description}"
            );
        }
        assert_eq!(cloud.count_stored("km/").await, 0);
    });
}

#[test]
fn metadata_has_lower_case_keys_and_a_size_limit() {
    world_sim::run(async {
        let cloud = Cloud::start().await;
        let url = cloud.store_text("a").await + "/metadata";
        let huge: Value = (0..300).map(|number| (format!("key{number}"), "x".repeat(255))).collect();
        for (line, body, status) in [
            ("PUT URL", json!({ "metadata": { "Stage": "test", "old": "" } }), 201),
            ("PUT URL", json!({ "metadata": huge }), 413),
            ("POST URL", json!({ "key": "STAGE", "value": "a" }), 409),
            ("POST URL", json!({ "key": "a b", "value": "a" }), 400),
            ("PUT URL/other", json!({ "key": "other", "value": "a" }), 404),
            ("PUT URL/Stage", json!({ "key": "Stage", "value": "live" }), 200),
            ("DELETE URL/old", Value::Null, 204),
        ] {
            cloud.check(OWNER, &line.replace("URL", &url), body, status).await;
        }
        assert_eq!(cloud.get(&url).await["metadata"], json!({ "stage": "live" }));
    });
}

#[test]
fn containers_check_names_and_omit_deleted_secrets() {
    world_sim::run(async {
        let cloud = Cloud::start().await;
        let first = cloud.store_text("a").await;
        let key = cloud.store_text("b").await;
        let describe = |container_type: &str, name: &str| {
            let entries = json!([{ "name": name, "secret_ref": first }, { "name": "private_key", "secret_ref": key }]);
            json!({ "type": container_type, "secret_refs": entries })
        };
        for (container_type, name) in
            [("rsa", "certificate"), ("certificate", "intermediates"), ("generic", "private_key")]
        {
            cloud.check(OWNER, "POST containers", describe(container_type, name), 400).await;
        }
        let container = cloud.create("container", describe("certificate", "certificate")).await;
        cloud.check(OWNER, &format!("POST {container}/secrets"), json!({ "secret_ref": key }), 400).await;
        cloud.check(OWNER, &format!("DELETE {key}"), Value::Null, 204).await;
        let shown = cloud.get(&container).await;
        assert_eq!(shown["secret_refs"], json!([{ "name": "certificate", "secret_ref": first }]));
        assert_eq!(cloud.get("containers?type=certificate").await["containers"], json!([shown]));
    });
}

#[test]
fn lists_filter_sort_and_link_their_pages() {
    world_sim::run(async {
        let cloud = Cloud::start().await;
        for (name, bits, year) in [("web-b", 128, 2101), ("db", 256, 2102), ("web-a", 256, 2103)] {
            let expiration = format!("{year}-01-01T01:00:00.5+01:00");
            let body =
                json!({ "name": name, "bit_length": bits, "algorithm": "AES", "mode": name, "expiration": expiration });
            cloud.create("secret", body).await;
            world_sim::world().sleep(std::time::Duration::from_secs(1)).await;
        }
        for (query, expected) in [
            ("alg=aes&limit=x&offset=-1&secret_type=opaque", "web-b db web-a"),
            ("name=web", ""),
            ("name=%25", "web-b db web-a"),
            ("name=W%25-%25&limit=1", "web-b web-a"),
            ("bits=256&mode=db", "db"),
            ("sort=bit_length:desc,name:desc&limit=2", "web-a db web-b"),
            ("expiration=gt:2101-01-01T00:00:00,lte:2102-01-01T00:00:00", "db"),
            ("expiration=2103-01-01T00:00:00", "web-a"),
        ] {
            let mut names = Vec::new();
            let mut next = Some(format!("secrets?{query}"));
            while let Some(url) = next {
                let page = cloud.get(&url).await;
                assert_eq!(page["total"], expected.split_whitespace().count(), "{url}");
                assert_eq!(page["previous"].is_string(), !names.is_empty(), "{url}");
                names.extend(
                    page["secrets"].as_array().unwrap().iter().map(|it| it["name"].as_str().unwrap().to_owned()),
                );
                next = page["next"].as_str().map(str::to_owned);
            }
            assert_eq!(names.join(" "), expected, "{query}");
        }
        for query in ["sort=name,name", "sort=name:up", "sort=payload", "created=gt:soon"] {
            cloud.check(OWNER, &format!("GET secrets?{query}"), Value::Null, 400).await;
        }
        let last = cloud.get("secrets").await["secrets"][2]["secret_ref"].as_str().unwrap().to_owned();
        assert_eq!(cloud.get(&format!("secrets?offset=2&marker={last}")).await["secrets"], json!([]));
    });
}
