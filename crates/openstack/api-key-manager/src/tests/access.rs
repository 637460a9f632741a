//! Roles, ACLs and access rules.

use key_manager::Secret;
use serde_json::{Value, json};
use store::{Record, Txn};

use super::{ADMIN, Cloud, OWNER, describe_consumer};

const COLLEAGUE: &str = "ben:blue:member";
const PROJECT_ADMIN: &str = "cleo:blue:admin";
const READER: &str = "dora:blue:reader";
const GUEST: &str = "emil:red:member";

/// The first letters of the users whose request is not forbidden. Each gets a new secret and container with this ACL.
async fn list_permitted(cloud: &Cloud, acl: &Value, line: &str, body: &Value) -> String {
    let mut permitted = String::new();
    for token in [OWNER, COLLEAGUE, PROJECT_ADMIN, READER, GUEST, ADMIN] {
        let secret = cloud.store_text("a").await;
        let container = cloud.create("container", json!({ "type": "generic" })).await;
        for url in [&secret, &container] {
            cloud.check(OWNER, &format!("PUT {url}/acl"), acl.clone(), 200).await;
        }
        let line = line.replace("SECRET", &secret).replace("CONTAINER", &container);
        let status =
            cloud.send(token, &line, &[], body.to_string().replace("SECRET", &secret).as_bytes()).await.status();
        assert!(status.is_success() || status == 403, "{line}: {status}");
        permitted.extend(status.is_success().then_some(&token[..1]));
    }
    permitted
}

#[test]
fn rights_follow_the_default_policy_and_the_acl() {
    world_sim::run(async {
        let cloud = Cloud::start().await;
        let private = json!({ "read": { "users": ["emil"], "project-access": false } });
        for (line, body, by_default, if_private) in [
            ("GET SECRET", json!({}), "abcr", "acer"),
            ("GET SECRET/payload", json!({}), "abc", "ace"),
            ("GET SECRET/metadata", json!({}), "abc", "ace"),
            ("POST SECRET/consumers", describe_consumer("1"), "abc", "ace"),
            ("PUT SECRET/metadata", json!({ "metadata": {} }), "abc", "ac"),
            ("GET SECRET/acl", json!({}), "abc", "ac"),
            ("PATCH SECRET/acl", json!({}), "abc", "ac"),
            ("DELETE SECRET/acl", json!({}), "abc", "ac"),
            ("DELETE SECRET", json!({}), "abcr", "acr"),
            ("GET CONTAINER", json!({}), "abc", "ace"),
            ("GET CONTAINER/consumers", json!({}), "abc", "ace"),
            ("POST CONTAINER/secrets", json!({ "secret_ref": "SECRET" }), "abc", "ac"),
            ("DELETE CONTAINER", json!({}), "abc", "ac"),
            ("GET secrets", json!({}), "abcer", "abcer"),
            ("POST secrets", json!({}), "abcer", "abcer"),
            ("GET project-quotas", json!({}), "cr", "cr"),
        ] {
            assert_eq!(list_permitted(&cloud, &json!({}), line, &body).await, by_default, "{line}");
            assert_eq!(list_permitted(&cloud, &private, line, &body).await, if_private, "{line}");
        }
    });
}

#[test]
fn list_of_shared_secrets_is_refused_above_its_limit() {
    world_sim::run(async {
        let cloud = Cloud::start().await;
        let url = cloud.store_text("a").await;
        cloud.check(OWNER, &format!("PUT {url}/acl"), json!({ "read": { "users": ["emil"] } }), 200).await;
        let (original, _) = cloud.view.read(|reader| reader.all::<Secret>().next()).await.unwrap().unwrap().unwrap();
        for batch in 0..400 {
            let mut txn = Txn::new();
            for number in 0..25 {
                let id = format!("{batch:08}-0000-4000-8000-{number:012}").parse().unwrap();
                let copy = Secret { id, ..original.clone() };
                txn.create(copy.key(), copy.encode());
            }
            cloud.view.store().commit(txn).await.unwrap();
        }
        let refusal = cloud.check(GUEST, "GET secrets?acl_only=true", Value::Null, 400).await;
        assert!(refusal.to_string().contains("too many ACLs"), "{refusal}");
        cloud.check(GUEST, &format!("GET {url}"), Value::Null, 200).await;
        assert_eq!(cloud.check(GUEST, "GET containers?acl_only=true", Value::Null, 200).await["total"], 0);
        assert_eq!(cloud.get("secrets").await["total"], 10_001);

        cloud.check(OWNER, &format!("DELETE {url}/acl"), Value::Null, 200).await;
        assert_eq!(cloud.check(GUEST, "GET secrets?acl_only=true", Value::Null, 200).await["total"], 10_000);
    });
}

#[test]
fn acl_applies_to_lists_and_ends_with_its_removal() {
    world_sim::run(async {
        let cloud = Cloud::start().await;
        let secret = cloud.store_text("a").await;
        cloud.check(OWNER, &format!("PUT {secret}/acl"), json!({ "read": { "project-access": false } }), 200).await;
        cloud.check(OWNER, &format!("PATCH {secret}/acl"), json!({ "read": { "users": ["emil"] } }), 200).await;
        for (token, query, total) in [(OWNER, "", 1), (COLLEAGUE, "", 0), (GUEST, "", 0), (GUEST, "acl_only=True", 1)] {
            assert_eq!(cloud.check(token, &format!("GET secrets?{query}"), Value::Null, 200).await["total"], total);
        }
        cloud
            .check(
                GUEST,
                "POST containers",
                json!({ "type": "generic", "secret_refs": [{ "secret_ref": secret }] }),
                404,
            )
            .await;
        cloud.check(OWNER, &format!("POST {secret}/consumers"), describe_consumer("own"), 200).await;
        cloud.check(GUEST, &format!("DELETE {secret}/consumers"), describe_consumer("own"), 403).await;

        cloud.check(OWNER, &format!("DELETE {secret}/acl"), Value::Null, 200).await;
        cloud.check(GUEST, &format!("GET {secret}/payload"), Value::Null, 403).await;
        // The refusal precedes the error about the invalid body.
        for line in ["POST containers", "PUT URL", "PUT URL/acl", "POST URL/metadata", "DELETE URL/consumers"] {
            cloud.check(READER, &line.replace("URL", &secret), Value::Null, 403).await;
        }
        assert_eq!(cloud.get(&format!("{secret}/acl")).await, json!({ "read": { "project-access": true } }));
    });
}

#[test]
fn right_to_the_attributes_does_not_disclose_the_payload() {
    world_sim::run(async {
        let cloud = Cloud::start().await;
        let line = format!("GET {}", cloud.store_text("a").await);
        for (token, status) in
            [("anna:blue:member:/v1/secrets/*", 401), ("anna:blue:member:/v1/secrets/**", 200), (ADMIN, 403)]
        {
            cloud.check(token, &line, Value::Null, 200).await;
            let response = cloud.send(token, &line, &[("accept", "text/plain")], b"").await;
            assert_eq!(response.status(), status, "{token}");
            assert_eq!(response.body() == "a", status == 200);
        }
    });
}
