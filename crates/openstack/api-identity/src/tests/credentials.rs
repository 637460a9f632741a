//! Stored user credentials, signed requests, and multi-factor logins.

use axum::body::Body;
use http::Request;
use ring::hmac;
use serde_json::{Value, json};

use super::{Cloud, TestResponse, cloud, id, login};

/// A key pair, and the version 2 signature of a request made with it.
const ACCESS: &str = "966afbde20b84200ae4e62e09acf46b2";
const SECRET: &str = "89cdf9e94e2643cab35b8b8ac5a51f83";
const SIGNATURE: &str = "odsGmT811GffUO0Eu13Pq+xTzKNIjJ6NhgZU74tYX/w=";

fn signed_request() -> Value {
    let params = json!({ "SignatureVersion": "2", "AWSAccessKeyId": ACCESS });
    json!({ "ec2Credentials": {
        "access": ACCESS, "signature": SIGNATURE, "host": "127.0.0.1", "verb": "GET", "path": "/v1/", "params": params,
    } })
}

impl Cloud {
    /// Creates the user anna with a role on the project blue, and returns both ids.
    pub(super) async fn anna(&self, admin: &str, role: &str) -> (String, String) {
        let user = json!({ "user": { "name": "anna", "password": "Secret-1" } });
        let user = id(&self.check(admin, "POST /users", user, 201).await, "user");
        let project = json!({ "project": { "name": "blue" } });
        let project = id(&self.check(admin, "POST /projects", project, 201).await, "project");
        self.assign(admin, &user, &project, role).await;
        (user, project)
    }

    pub(super) async fn assign(&self, admin: &str, user: &str, project: &str, role: &str) {
        let roles = self.check(admin, &format!("GET /roles?name={role}"), Value::Null, 200).await;
        let role = roles["roles"][0]["id"].as_str().unwrap();
        self.check(admin, &format!("PUT /projects/{project}/users/{user}/roles/{role}"), Value::Null, 204).await;
    }

    async fn log_in(&self, receipt: &str, identity: Value) -> TestResponse {
        let request = Request::builder().method("POST").uri("/identity/v3/auth/tokens");
        let request = match receipt {
            "" => request,
            receipt => request.header("openstack-auth-receipt", receipt),
        };
        let body = json!({ "auth": { "identity": identity } }).to_string();
        self.raw(request.header("content-type", "application/json").body(Body::from(body)).unwrap()).await
    }
}

#[tokio::test]
async fn owner_creates_shows_and_deletes_key_pairs() {
    let cloud = cloud().await;
    let admin = cloud.admin().await;
    let (user, project) = cloud.anna(&admin, "member").await;
    let anna = cloud.token("anna", "Secret-1", "blue").await;
    let path = format!("/users/{user}/credentials/OS-EC2");
    let created = cloud.check(&anna, &format!("POST {path}"), json!({ "tenant_id": project }), 201).await;
    let created = &created["credential"];
    assert_eq!(
        (&created["user_id"], &created["tenant_id"], &created["trust_id"]),
        (&json!(user), &json!(project), &Value::Null)
    );
    let one = format!("{path}/{}", created["access"].as_str().unwrap());
    assert_eq!(created["links"]["self"], format!("https://here:1/identity/v3{one}"));
    assert_eq!(cloud.check(&anna, &format!("GET {one}"), Value::Null, 200).await["credential"], *created);
    assert_eq!(cloud.check(&anna, &format!("GET {path}"), Value::Null, 200).await["credentials"], json!([created]));

    // It is one of the user's credentials, too.
    let all = cloud.check(&anna, "GET /credentials?type=ec2", Value::Null, 200).await;
    let blob: Value = serde_json::from_str(all["credentials"][0]["blob"].as_str().unwrap()).unwrap();
    assert_eq!((&blob["access"], &blob["secret"]), (&created["access"], &created["secret"]));
    assert_eq!(cloud.check(&anna, "GET /credentials?type=cert", Value::Null, 200).await["credentials"], json!([]));

    let others = cloud.check(&admin, "GET /users?name=admin", Value::Null, 200).await;
    let others = format!("/users/{}/credentials/OS-EC2", others["users"][0]["id"].as_str().unwrap());
    cloud.check(&anna, &format!("GET {others}"), Value::Null, 403).await;
    cloud.check(&admin, &format!("GET {others}/{}", created["access"].as_str().unwrap()), Value::Null, 404).await;
    cloud.check(&anna, &format!("DELETE {one}"), Value::Null, 204).await;
    cloud.check(&anna, &format!("GET {one}"), Value::Null, 404).await;
}

#[tokio::test]
async fn owner_updates_but_cannot_transfer_credentials() {
    let cloud = cloud().await;
    let admin = cloud.admin().await;
    let (user, project) = cloud.anna(&admin, "member").await;
    let anna = cloud.token("anna", "Secret-1", "blue").await;
    let new =
        |user: &Value| json!({ "credential": { "type": "cert", "blob": "one", "user_id": user, "place": "desk" } });
    let created = cloud.check(&anna, "POST /credentials", new(&json!(user)), 201).await["credential"].clone();
    assert_eq!(
        (&created["blob"], &created["place"], &created["project_id"]),
        (&json!("one"), &json!("desk"), &Value::Null)
    );
    let path = format!("/credentials/{}", created["id"].as_str().unwrap());
    let change = |change: Value| json!({ "credential": change });
    let changed = change(json!({ "blob": "two", "project_id": project }));
    let changed = cloud.check(&anna, &format!("PATCH {path}"), changed, 200).await["credential"].clone();
    assert_eq!((&changed["blob"], &changed["project_id"]), (&json!("two"), &json!(project)));

    let boss = cloud.check(&admin, "GET /users?name=admin", Value::Null, 200).await["users"][0]["id"].clone();
    cloud.check(&anna, "POST /credentials", new(&boss), 403).await;
    cloud.check(&anna, &format!("PATCH {path}"), change(json!({ "user_id": boss })), 403).await;
    cloud.check(&admin, "POST /credentials", new(&boss), 201).await;
    let listed = async |token: &str, query: &str| {
        let all = cloud.check(token, &format!("GET /credentials{query}"), Value::Null, 200).await;
        all["credentials"].as_array().unwrap().len()
    };
    assert_eq!((listed(&admin, "").await, listed(&anna, "").await), (2, 1));
    let of_boss = format!("?user_id={}", boss.as_str().unwrap());
    assert_eq!(
        (listed(&admin, &of_boss).await, listed(&anna, &of_boss).await, listed(&admin, "?limit=1").await),
        (1, 0, 1)
    );
    cloud.check(&anna, "GET /credentials/nothing", Value::Null, 403).await;
    cloud.check(&admin, "GET /credentials/nothing", Value::Null, 404).await;
    cloud.check(&anna, &format!("DELETE {path}"), Value::Null, 204).await;
}

#[tokio::test]
async fn only_services_get_tokens_for_signed_requests() {
    let cloud = cloud().await;
    let admin = cloud.admin().await;
    let (user, project) = cloud.anna(&admin, "member").await;
    let blob = json!({ "access": ACCESS, "secret": SECRET }).to_string();
    let new = json!({ "credential": { "type": "ec2", "blob": blob, "user_id": user, "project_id": project } });
    cloud.check(&admin, "POST /credentials", new, 201).await;

    cloud.check("", "POST /ec2tokens", signed_request(), 401).await;
    let anna = cloud.token("anna", "Secret-1", "blue").await;
    cloud.check(&anna, "POST /ec2tokens", signed_request(), 403).await;
    cloud.check(&anna, "POST /s3tokens", json!({ "credentials": { "access": ACCESS, "token": "eA==" } }), 403).await;
    let swift =
        cloud.check(&admin, "POST /users", json!({ "user": { "name": "swift", "password": "Secret-1" } }), 201).await;
    cloud.assign(&admin, &id(&swift, "user"), &project, "service").await;
    let swift = cloud.token("swift", "Secret-1", "blue").await;

    let answer = cloud.call(&swift, "POST", "/ec2tokens", signed_request()).await;
    assert_eq!((answer.status.as_u16(), &answer.body["token"]["user"]["name"]), (200, &json!("anna")));
    assert_eq!(answer.body["token"]["project"]["id"], project.as_str());
    let token = answer.headers["x-subject-token"].to_str().unwrap();
    // The token is valid for other services, but not for reading secrets.
    cloud.check(token, "GET /auth/catalog", Value::Null, 200).await;
    cloud.check(token, "GET /credentials", Value::Null, 403).await;
    cloud.check(token, &format!("GET /users/{user}/credentials/OS-EC2"), Value::Null, 403).await;

    let mut forged = signed_request();
    forged["ec2Credentials"]["path"] = json!("/v2/");
    cloud.check(&swift, "POST /ec2tokens", forged, 401).await;
    let mut unknown = signed_request();
    unknown["ec2Credentials"]["access"] = json!("unknown");
    cloud.check(&swift, "POST /ec2tokens", unknown, 404).await;
    let mut old = signed_request();
    old["ec2Credentials"]["params"]["Timestamp"] = json!("soon");
    cloud.check(&swift, "POST /ec2tokens", old, 401).await;

    // "GET /photo", as S3's first version signs it.
    let key = hmac::Key::new(hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY, SECRET.as_bytes());
    let signature = base64(hmac::sign(&key, b"GET /photo").as_ref());
    let body = json!({ "credentials": { "access": ACCESS, "token": base64(b"GET /photo"), "signature": signature } });
    let answer = cloud.call(&swift, "POST", "/s3tokens", body).await;
    assert_eq!((answer.status.as_u16(), &answer.body["token"]["user"]["name"]), (200, &json!("anna")));
    assert!(!answer.headers.contains_key("x-subject-token"));
}

fn base64(bytes: &[u8]) -> String {
    const LETTERS: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";
    let group = |bytes: &[u8]| {
        let word = (0..3).fold(0, |word, at| word << 8 | usize::from(bytes.get(at).copied().unwrap_or(0)));
        let letter = |at: usize| if at > bytes.len() { '=' } else { char::from(LETTERS[word >> (18 - 6 * at) & 63]) };
        (0..4).map(letter).collect::<String>()
    };
    bytes.chunks(3).map(group).collect()
}

#[tokio::test]
async fn application_credential_cannot_read_wider_secrets() {
    let cloud = cloud().await;
    let admin = cloud.admin().await;
    let (user, project) = cloud.anna(&admin, "member").await;
    let anna = cloud.token("anna", "Secret-1", "blue").await;
    let path = format!("/users/{user}/credentials/OS-EC2");
    let own = cloud.check(&anna, &format!("POST {path}"), json!({ "tenant_id": project }), 201).await;
    let own = format!("{path}/{}", own["credential"]["access"].as_str().unwrap());
    let robot = async |name: &str, mut new: Value| {
        (new["name"], new["secret"]) = (json!(name), json!("Secret-2"));
        let new = json!({ "application_credential": new });
        let created = cloud.check(&anna, &format!("POST /users/{user}/application_credentials"), new, 201).await;
        let method = json!({ "id": created["application_credential"]["id"], "secret": "Secret-2" });
        let method = json!({ "methods": ["application_credential"], "application_credential": method });
        cloud.log_in("", method).await.headers["x-subject-token"].to_str().unwrap().to_owned()
    };
    let narrow = robot("narrow", json!({})).await;
    cloud.check(&narrow, &format!("GET {own}"), Value::Null, 403).await;
    assert_eq!(cloud.check(&narrow, "GET /credentials", Value::Null, 200).await["credentials"], json!([]));
    cloud.check(&narrow, &format!("POST {path}"), json!({ "tenant_id": project }), 403).await;
    cloud.check(&narrow, &format!("DELETE {own}"), Value::Null, 403).await;

    let wide = robot("wide", json!({ "unrestricted": true })).await;
    cloud.check(&wide, &format!("GET {own}"), Value::Null, 200).await;
    cloud.check(&wide, &format!("POST {path}"), json!({ "tenant_id": project }), 201).await;

    // An unrestricted credential can still have fewer rights than its user.
    let reads = json!([{ "service": "identity", "method": "GET", "path": "/v3/users/**" }]);
    for (name, less) in
        [("reader", json!({ "roles": [{ "name": "reader" }] })), ("ruled", json!({ "access_rules": reads }))]
    {
        let mut new = less;
        new["unrestricted"] = json!(true);
        let less = robot(name, new).await;
        cloud.check(&less, &format!("GET {own}"), Value::Null, 403).await;
        assert_eq!(cloud.check(&less, &format!("GET {path}"), Value::Null, 200).await["credentials"], json!([]));
    }
}

#[tokio::test]
async fn credential_cannot_replay_its_users_response() {
    let cloud = cloud().await;
    let admin = cloud.admin().await;
    let (user, project) = cloud.anna(&admin, "member").await;
    let anna = cloud.token("anna", "Secret-1", "blue").await;
    let new = json!({ "application_credential": { "name": "robot", "secret": "Secret-2" } });
    let created = cloud.check(&anna, &format!("POST /users/{user}/application_credentials"), new, 201).await;
    let method = json!({ "id": created["application_credential"]["id"], "secret": "Secret-2" });
    let method = json!({ "methods": ["application_credential"], "application_credential": method });
    let robot = cloud.log_in("", method).await.headers["x-subject-token"].to_str().unwrap().to_owned();
    let ask = async |token: &str| {
        let request =
            Request::post(format!("/identity/v3/users/{user}/credentials/OS-EC2")).header("x-auth-token", token);
        let request = request.header("idempotency-key", "key").header("content-type", "application/json");
        cloud.raw(request.body(Body::from(json!({ "tenant_id": project }).to_string())).unwrap()).await
    };
    let first = ask(&anna).await;
    assert_eq!(first.status, 201);
    assert_eq!(ask(&robot).await.status, 403);
    let again = ask(&cloud.token("anna", "Secret-1", "blue").await).await;
    assert_eq!((again.status, again.body), (first.status, first.body), "another token of the user gets it");
}

#[tokio::test]
async fn application_credential_has_no_totp_access() {
    let cloud = cloud().await;
    let admin = cloud.admin().await;
    let (user, project) = cloud.anna(&admin, "member").await;
    let anna = cloud.token("anna", "Secret-1", "blue").await;
    let new = json!({ "application_credential": { "name": "robot", "secret": "Secret-2", "unrestricted": true } });
    let created = cloud.check(&anna, &format!("POST /users/{user}/application_credentials"), new, 201).await;
    let method = json!({ "id": created["application_credential"]["id"], "secret": "Secret-2" });
    let method = json!({ "methods": ["application_credential"], "application_credential": method });
    let robot = cloud.log_in("", method).await.headers["x-subject-token"].to_str().unwrap().to_owned();

    let secret = |kind: &str| {
        let secret = json!({ "type": kind, "blob": "GEZDGNBVGY3TQOJQ", "user_id": user, "project_id": project });
        json!({ "credential": secret })
    };
    cloud.check(&robot, "POST /credentials", secret("totp"), 403).await;
    let to_device = json!({ "credential": { "type": "TOTP" } });
    for owner in [&robot, &anna] {
        let other = id(&cloud.check(owner, "POST /credentials", secret("cert"), 201).await, "credential");
        cloud.check(&robot, &format!("PATCH /credentials/{other}"), to_device.clone(), 403).await;
    }
    let device = id(&cloud.check(&anna, "POST /credentials", secret("totp"), 201).await, "credential");
    cloud.check(&robot, &format!("GET /credentials/{device}"), Value::Null, 403).await;
    let shown = cloud.check(&robot, "GET /credentials?type=totp", Value::Null, 200).await;
    assert_eq!(shown["credentials"], json!([]));
}

#[tokio::test]
async fn incomplete_login_gets_a_receipt() {
    let cloud = cloud().await;
    let admin = cloud.admin().await;
    let (user, _) = cloud.anna(&admin, "member").await;
    let secret = json!({ "type": "totp", "blob": "GEZDGNBVGY3TQOJQ", "user_id": user });
    cloud.check(&admin, "POST /credentials", json!({ "credential": secret }), 201).await;
    let options = json!({ "multi_factor_auth_enabled": true, "multi_factor_auth_rules": [["password", "totp"]] });
    let changed =
        cloud.check(&admin, &format!("PATCH /users/{user}"), json!({ "user": { "options": options } }), 200).await;
    assert_eq!(changed["user"]["options"], options);

    let password = login("anna", "Secret-1", "blue")["auth"]["identity"].clone();
    let half = cloud.log_in("", password.clone()).await;
    assert_eq!((half.status.as_u16(), &half.body["required_auth_methods"]), (401, &json!([["password", "totp"]])));
    assert_eq!(
        (&half.body["receipt"]["methods"], &half.body["receipt"]["user"]["id"]),
        (&json!(["password"]), &json!(user))
    );
    let receipt = half.headers["openstack-auth-receipt"].to_str().unwrap();

    let world = world::os::OsHost::world(tokio::runtime::Handle::current(), &std::env::temp_dir());
    let now = world.wall().as_secs();
    let key = hmac::Key::new(hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY, b"1234567890");
    let tag = hmac::sign(&key, &(now / 30).to_be_bytes());
    let at = usize::from(tag.as_ref()[19] & 0xf);
    let word = u32::from_be_bytes(tag.as_ref()[at..at + 4].try_into().unwrap()) & 0x7fff_ffff;
    let passcode = format!("{:06}", word % 1_000_000);
    let passcode = json!({ "methods": ["totp"], "totp": { "user": { "id": user, "passcode": passcode } } });
    assert_eq!(cloud.log_in("nonsense", password).await.status, 401);
    let whole = cloud.log_in(receipt, passcode).await;
    assert_eq!((whole.status.as_u16(), &whole.body["token"]["methods"]), (201, &json!(["password", "totp"])));

    let off = json!({ "user": { "options": { "multi_factor_auth_enabled": false } } });
    let changed = cloud.check(&admin, &format!("PATCH /users/{user}"), off, 200).await;
    assert_eq!(changed["user"]["options"]["multi_factor_auth_rules"], json!([["password", "totp"]]));
    cloud.token("anna", "Secret-1", "blue").await;
    let unknown = json!({ "user": { "options": { "colour": "red" } } });
    cloud.check(&admin, &format!("PATCH /users/{user}"), unknown, 400).await;
}
