//! Data that is only stored for clients: extra attributes, domain configuration and consumers.

use serde_json::{Value, json};

use super::cloud;

#[tokio::test]
async fn all_resources_store_extra_attributes() {
    let cloud = cloud().await;
    let admin = cloud.admin().await;
    let service = cloud.create(&admin, "/services", "service", json!({ "type": "x" })).await;
    for (kind, new) in [
        ("domain", json!({ "name": "d" })),
        ("project", json!({ "name": "p" })),
        ("user", json!({ "name": "u" })),
        ("group", json!({ "name": "g" })),
        ("role", json!({ "name": "r" })),
        ("region", json!({ "id": "two" })),
        ("service", json!({ "type": "y" })),
        ("endpoint", json!({ "service_id": service, "interface": "public", "url": "https://x" })),
    ] {
        let mut new = new;
        new["colour"] = json!("red");
        new["shape"] = json!({ "corners": 3 });
        let created = cloud.create(&admin, &format!("/{kind}s"), kind, new).await;
        let url = format!("/{kind}s/{created}");
        let changes = json!({ kind: { "colour": null, "size": 5, "links": "mine" } });
        cloud.check(&admin, &format!("PATCH {url}"), changes, 200).await;
        let shown = cloud.check(&admin, &format!("GET {url}"), Value::Null, 200).await[kind].clone();
        let attached = (shown.get("colour"), &shown["shape"], &shown["size"]);
        assert_eq!(attached, (None, &json!({ "corners": 3 }), &json!(5)), "{kind}");
        assert!(shown["links"].is_object(), "extra attributes must not shadow the server's: {shown}");
    }
}

/// Some clients send back the whole object with their changes.
#[tokio::test]
async fn full_object_update_works_and_ids_are_immutable() {
    let cloud = cloud().await;
    let admin = cloud.admin().await;
    let other = cloud.create(&admin, "/domains", "domain", json!({ "name": "other" })).await;
    for kind in ["domain", "project", "user", "group", "role", "region", "service"] {
        let new = if kind == "region" { json!({ "id": "two" }) } else { json!({ "name": "thing", "type": "x" }) };
        let url = format!("/{kind}s/{}", cloud.create(&admin, &format!("/{kind}s"), kind, new).await);
        let mut whole = cloud.check(&admin, &format!("GET {url}"), Value::Null, 200).await;
        whole[kind]["description"] = json!("new");
        let changed = cloud.check(&admin, &format!("PATCH {url}"), whole.clone(), 200).await;
        assert_eq!(changed[kind], whole[kind]);
        cloud.check(&admin, &format!("PATCH {url}"), json!({ kind: { "id": "5" } }), 400).await;
        if ["project", "user", "group", "role"].contains(&kind) {
            let moved = json!({ kind: { "domain_id": other } });
            cloud.check(&admin, &format!("PATCH {url}"), moved, 400).await;
        }
    }
}

#[tokio::test]
async fn names_have_255_characters_of_any_script() {
    let cloud = cloud().await;
    let admin = cloud.admin().await;
    let me = cloud.check(&admin, "GET /users?name=admin", Value::Null, 200).await["users"][0]["id"].clone();
    let credentials = format!("/users/{}/application_credentials", me.as_str().unwrap());
    for letter in ["é", "😀"] {
        let (name, longer) = (letter.repeat(255), letter.repeat(256));
        for (path, kind, key) in [
            ("/users", "user", "name"),
            ("/roles", "role", "name"),
            ("/regions", "region", "id"),
            (credentials.as_str(), "application_credential", "name"),
        ] {
            let new = |name: &str| json!({ kind: { key: name, "password": "Secret-1" } });
            let created = cloud.check(&admin, &format!("POST {path}"), new(&name), 201).await;
            assert_eq!(created[kind][key], name);
            cloud.check(&admin, &format!("POST {path}"), new(&name), 409).await;
            cloud.check(&admin, &format!("POST {path}"), new(&longer), 400).await;
        }
        let path: String = form_urlencoded::byte_serialize(name.as_bytes()).collect();
        cloud.check(&admin, &format!("GET /regions/{path}"), Value::Null, 200).await;
        let unscoped = json!({ "user": { "name": name, "domain": { "name": "Default" }, "password": "Secret-1" } });
        let login = json!({ "auth": { "identity": { "methods": ["password"], "password": unscoped } } });
        cloud.check("", "POST /auth/tokens", login, 201).await;
    }
}

#[tokio::test]
async fn domain_config_is_stored_without_secrets() {
    let cloud = cloud().await;
    let admin = cloud.admin().await;
    let domain = cloud.create(&admin, "/domains", "domain", json!({ "name": "d" })).await;
    let url = format!("/domains/{domain}/config");
    cloud.check(&admin, &format!("GET {url}"), Value::Null, 404).await;
    let config = json!({ "identity": { "driver": "ldap" }, "ldap": { "url": "ldap://x", "user_tree_dn": "ou=U" } });
    let mut secret = config.clone();
    secret["ldap"]["password"] = json!("hush");
    // The password would cross the network in the clear.
    cloud.check(&admin, &format!("PUT {url}"), json!({ "config": secret }), 403).await;
    secret["ldap"]["use_tls"] = json!(true);
    let created = cloud.check(&admin, &format!("PUT {url}"), json!({ "config": secret }), 201).await;
    secret["ldap"].as_object_mut().unwrap().remove("password");
    assert_eq!(created["config"], secret);
    cloud.check(&admin, &format!("PUT {url}"), json!({ "config": config }), 200).await;
    let part = cloud.check(&admin, &format!("GET {url}/ldap"), Value::Null, 200).await;
    assert_eq!(part["config"], json!({ "ldap": config["ldap"] }));
    let part = cloud.check(&admin, &format!("GET {url}/ldap/url"), Value::Null, 200).await;
    assert_eq!(part["config"], json!({ "url": "ldap://x" }));
    let change = json!({ "config": { "url": "ldap://y" } });
    let changed = cloud.check(&admin, &format!("PATCH {url}/ldap/url"), change, 200).await;
    assert_eq!(changed["config"]["ldap"]["url"], "ldap://y");
    for (call, body, status) in [
        (format!("PATCH {url}/identity"), json!({ "config": { "ldap": { "url": "z" } } }), 403),
        (format!("PATCH {url}"), json!({ "config": { "ldap": { "colour": "red" } } }), 403),
        (format!("PATCH {url}"), json!({ "config": { "ldap": "x" } }), 400),
        (format!("DELETE {url}/ldap/url"), Value::Null, 204),
        (format!("GET {url}/ldap/url"), Value::Null, 404),
        (format!("DELETE {url}"), Value::Null, 204),
        (format!("GET {url}"), Value::Null, 404),
        ("GET /domains/config/identity/driver/default".to_owned(), Value::Null, 200),
    ] {
        cloud.check(&admin, &call, body, status).await;
    }
    let defaults = cloud.check(&admin, "GET /domains/config/default", Value::Null, 200).await;
    assert!(defaults["config"]["ldap"].as_object().unwrap().contains_key("url"));
}

#[tokio::test]
async fn consumer_lifecycle() {
    let cloud = cloud().await;
    let admin = cloud.admin().await;
    let new = json!({ "consumer": { "description": "c" } });
    let created = cloud.check(&admin, "POST /OS-OAUTH1/consumers", new, 201).await["consumer"].clone();
    assert!(created["secret"].as_str().unwrap().len() > 30);
    let url = format!("/OS-OAUTH1/consumers/{}", created["id"].as_str().unwrap());
    let shown = cloud.check(&admin, &format!("GET {url}"), Value::Null, 200).await["consumer"].clone();
    assert_eq!((shown.get("secret"), &shown["links"]), (None, &created["links"]), "the secret is shown once");
    let own = json!({ "consumer": { "secret": "mine" } });
    cloud.check(&admin, &format!("PATCH {url}"), own, 400).await;
    let changed = json!({ "consumer": { "description": "new" } });
    let changed = cloud.check(&admin, &format!("PATCH {url}"), changed, 200).await;
    assert_eq!(changed["consumer"]["description"], "new");
    assert_eq!(
        cloud.check(&admin, "GET /OS-OAUTH1/consumers", Value::Null, 200).await["consumers"][0]["id"],
        created["id"]
    );
    cloud.check(&admin, &format!("DELETE {url}"), Value::Null, 204).await;
    cloud.check(&admin, &format!("GET {url}"), Value::Null, 404).await;
}

#[tokio::test]
async fn federation_and_expiry_filters_match_no_user() {
    let cloud = cloud().await;
    let admin = cloud.admin().await;
    for (query, expected) in [
        ("", 1),
        ("idp_id=x", 0),
        ("protocol_id=x", 0),
        ("unique_id=x", 0),
        ("password_expires_at=lt:2016-12-08T22:02:00Z", 0),
    ] {
        let found = cloud.check(&admin, &format!("GET /users?{query}"), Value::Null, 200).await;
        assert_eq!(found["users"].as_array().unwrap().len(), expected, "{query}");
    }
    let group = cloud.check(&admin, "POST /groups", json!({ "group": { "name": "all" } }), 201).await;
    let members = format!("/groups/{}/users", group["group"]["id"].as_str().unwrap());
    let user = cloud.check(&admin, "GET /users", Value::Null, 200).await["users"][0]["id"].clone();
    cloud.check(&admin, &format!("PUT {members}/{}", user.as_str().unwrap()), Value::Null, 204).await;
    for (query, expected) in [("", 1), ("?password_expires_at=lt:2016-12-08T22:02:00Z", 0)] {
        let found = cloud.check(&admin, &format!("GET {members}{query}"), Value::Null, 200).await;
        assert_eq!(found["users"].as_array().unwrap().len(), expected, "{query}");
    }
    cloud.check(&admin, &format!("GET {members}?password_expires_at=zz"), Value::Null, 400).await;
}
