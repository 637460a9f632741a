//! Limits on stored records, as a member and a domain's manager meet them in each API.

use cell_tests::{Answer, Cell, Client};
use serde_json::{Value, json};

const PASSWORD: &str = "Secret-1";
const TOKENS: &str = "/identity/v3/auth/tokens";

fn set(cell: &Cell, key: &str, value: u64) {
    cell.operator(&["config", "set", &format!("limits.{key}"), &value.to_string()]);
}

#[track_caller]
fn assert_limit(answer: Answer, status: u16, key: &str) {
    let text = answer.is(status).body.to_string();
    assert!(text.contains(&format!("`mainstay config set limits.{key} NUMBER`")), "{text}");
}

fn put(client: &Client, path: &str, body: Option<&Value>) -> Answer {
    client.ask("PUT", path, body).expect("an answer")
}

/// Creates the user `ann` with a role on `scope`, and returns her id.
fn create_user(admin: &Client, role: &str, scope: &str) -> String {
    let user = admin.post("/identity/v3/users", &json!({ "user": { "name": "ann", "password": PASSWORD } }));
    let user = user.is(201).text("/user/id");
    let role = admin.get(&format!("/identity/v3/roles?name={role}")).text("/roles/0/id");
    put(admin, &format!("/identity/v3/{scope}/users/{user}/roles/{role}"), None).is(204);
    user
}

/// A new token of the same user.
fn exchange(client: &Client, scope: &Value) -> String {
    let identity = json!({ "methods": ["token"], "token": { "id": client.token() } });
    client.post(TOKENS, &json!({ "auth": { "identity": identity, "scope": scope } })).is(201).subject_token
}

/// Creates a record of about 64 KB.
fn create_large_image(client: &Client) -> Answer {
    let mut image = json!({ "name": "large" });
    (0..8).for_each(|number| image[format!("property{number}")] = "x".repeat(8000).into());
    client.post("/image/v2/images", &image)
}

#[test]
fn member_and_manager_are_limited_in_every_api() {
    let cell = Cell::start(1);
    let admin = cell.admin();
    let project = admin.post("/identity/v3/projects", &json!({ "project": { "name": "blue" } })).text("/project/id");
    let user = create_user(&admin, "member", &format!("projects/{project}"));
    let member = admin.login("ann", PASSWORD, "blue");
    let server = member.create("web");
    member.reaches(&server, "ACTIVE");

    counts_are_limited(&cell, &admin, &member, &user);
    sizes_are_limited(&cell, &member, &server);
    ids_of_public_images_are_never_reused(&cell, &admin);
    histories_are_trimmed(&cell, &member, &server);
    refused_idempotency_keys_are_reported(&cell, &member);
    manager_is_limited(&cell, &admin, &member, &user);
    revocations_are_widened(&cell, &admin, &member, &user);
}

fn counts_are_limited(cell: &Cell, admin: &Client, member: &Client, user: &str) {
    let project = &member.project;
    let pool = json!({ "subnetpool": { "name": "pool", "prefixes": ["10.0.0.0/8"] } });
    let scope = json!({ "address_scope": { "name": "scope", "ip_version": 4 } });
    let credential = json!({ "credential": { "user_id": user, "type": "cert", "blob": "text" } });
    let trust = json!({ "trust": {
        "trustor_user_id": user, "trustee_user_id": user, "project_id": project, "impersonation": false,
        "roles": [{ "name": "member" }],
    }});
    for (key, path, body, status) in [
        ("images", "/image/v2/images", &json!({}), 413),
        ("subnet_pools", "/network/v2.0/subnetpools", &pool, 409),
        ("address_groups", "/network/v2.0/address-groups", &json!({ "address_group": {} }), 409),
        ("address_scopes", "/network/v2.0/address-scopes", &scope, 409),
        ("credentials", "/identity/v3/credentials", &credential, 403),
        ("trusts", "/identity/v3/OS-TRUST/trusts", &trust, 403),
    ] {
        set(cell, key, 1);
        member.post(path, body).is(201);
        assert_limit(member.post(path, body), status, key);
    }
    set(cell, "trunks", 0);
    let parent = member.get("/network/v2.0/ports").is(200).text("/ports/0/id");
    assert_limit(member.post("/network/v2.0/trunks", &json!({ "trunk": { "port_id": parent } })), 409, "trunks");
    set(cell, "application_credentials", 1);
    let create = |name: &str| {
        let body = json!({ "application_credential": { "name": name } });
        member.post(&format!("/identity/v3/users/{user}/application_credentials"), &body)
    };
    create("one").is(201);
    assert_limit(create("two"), 403, "application_credentials");

    // OpenStack's quotas replace the defaults.
    let quotas = format!("/network/v2.0/quotas/{project}");
    put(admin, &quotas, Some(&json!({ "quota": { "subnetpool": -1, "address_scope": 2 } }))).is(200);
    member.post("/network/v2.0/subnetpools", &pool).is(201);
    member.post("/network/v2.0/address-scopes", &scope).is(201);
    let refused = member.post("/network/v2.0/address-scopes", &scope).is(409);
    assert_eq!(refused.text("/NeutronError/type"), "OverQuota");
    assert_eq!(member.get(&format!("{quotas}/details")).body["quota"]["address_scope"]["used"], 2);
    let service = admin.get("/identity/v3/services?type=image").text("/services/0/id");
    let limit = json!({
        "service_id": service, "project_id": project, "resource_name": "image_count_total", "resource_limit": 100,
    });
    admin.post("/identity/v3/limits", &json!({ "limits": [limit] })).is(201);
    member.post("/image/v2/images", &json!({})).is(201);
}

fn sizes_are_limited(cell: &Cell, member: &Client, server: &str) {
    let images: Vec<_> = (0..17).map(|_| create_large_image(member).is(201).text("/id")).collect();
    set(cell, "project_mib", 1);
    assert_limit(create_large_image(member), 413, "project_mib");
    let metadata: Value = (0..30).map(|number| (format!("key{number}"), "x".repeat(255))).collect();
    let large_server = json!({ "metadata": metadata });
    assert_limit(member.post(&format!("/compute/v2.1/servers/{server}/metadata"), &large_server), 403, "project_mib");
    let large_volume = json!({ "volume": { "size": 1, "metadata": metadata } });
    assert_limit(member.post("/volume/v3/volumes", &large_volume), 413, "project_mib");
    let status = cell.operator(&["status"]);
    let mut limited = status["limited"].as_array().into_iter().flatten();
    assert!(limited.any(|it| it["limit"] == "limits.project_mib" && it["refused"] == 3), "{status}");

    // Existing records stay readable, and resources of ordinary size need only their quota.
    member.get(&format!("/image/v2/images/{}", images[16])).is(200);
    member.create("ordinary");
    set(cell, "deleted_images", 1);
    images[..2].iter().for_each(|id| drop(member.delete(&format!("/image/v2/images/{id}")).is(204)));
    create_large_image(member).is(201);
    let reuse = |id: &String| member.post("/image/v2/images", &json!({ "id": id })).status;
    assert_eq!(reuse(&images[0]), 409, "the recycle bin reserves its id");
    cell.purge_bin();
    assert_eq!([reuse(&images[0]), reuse(&images[1])], [201, 409]);
}

fn ids_of_public_images_are_never_reused(cell: &Cell, admin: &Client) {
    set(cell, "images", 100);
    let ids = ["public", "private", "private"].map(|visibility| {
        let id =
            admin.post("/image/v2/images", &json!({ "name": "old", "visibility": visibility })).is(201).text("/id");
        admin.delete(&format!("/image/v2/images/{id}")).is(204);
        id
    });
    cell.purge_bin();
    assert_eq!(ids.map(|id| admin.post("/image/v2/images", &json!({ "id": id })).status), [409, 201, 409]);
}

fn histories_are_trimmed(cell: &Cell, member: &Client, server: &str) {
    set(cell, "server_actions", 16);
    for (action, status) in [("pause", "PAUSED"), ("unpause", "ACTIVE")].into_iter().cycle().take(18) {
        member.server_action(server, &json!({ action: null }));
        member.reaches(server, status);
    }
    let listed = member.get(&format!("/compute/v2.1/servers/{server}/os-instance-actions")).is(200).body;
    let actions: Vec<_> = listed["instanceActions"].as_array().into_iter().flatten().map(|it| &it["action"]).collect();
    assert_eq!((actions.len(), actions[0], actions[15]), (16, &json!("unpause"), &json!("pause")));

    set(cell, "console_tickets", 1);
    let console = || {
        member.post(
            &format!("/compute/v2.1/servers/{server}/action"),
            &json!({ "os-getVNCConsole": { "type": "novnc" } }),
        )
    };
    console().is(200);
    assert_limit(console(), 403, "console_tickets");
}

fn refused_idempotency_keys_are_reported(cell: &Cell, member: &Client) {
    set(cell, "idempotency_kib", 1);
    let create = |key: &str| {
        let body = json!({ "network": { "name": key } }).to_string();
        member.send("POST", "/network/v2.0/networks", &[("idempotency-key", key)], Some(body.as_bytes()))
    };
    create("one").expect("an answer").is(201);
    assert_limit(create("two").expect("an answer"), 429, "idempotency_kib");
    let status = cell.operator(&["status"]);
    let mut limited = status["limited"].as_array().into_iter().flatten();
    assert!(limited.any(|it| it["limit"] == "limits.idempotency_kib" && it["name"] == "blue"), "{status}");
}

fn manager_is_limited(cell: &Cell, admin: &Client, member: &Client, user: &str) {
    let role = admin.get("/identity/v3/roles?name=manager").text("/roles/0/id");
    put(admin, &format!("/identity/v3/domains/default/users/{user}/roles/{role}"), None).is(204);
    let manager = member.with_token(&exchange(member, &json!({ "domain": { "id": "default" } })));
    let create = |client: &Client, kind: &str, name: &str| {
        client.post(&format!("/identity/v3/{kind}s"), &json!({ kind: { "name": name, "domain_id": "default" } }))
    };
    for kind in ["project", "user", "group"] {
        create(&manager, kind, "first").is(201);
        set(cell, &format!("{kind}s"), 1);
        assert_limit(create(&manager, kind, "second"), 403, &format!("{kind}s"));
        create(admin, kind, "second").is(201);
    }
    set(cell, "project_mib", 64);
    set(cell, "domain_mib", 1);
    assert_limit(create_large_image(member), 413, "domain_mib");
}

fn revocations_are_widened(cell: &Cell, admin: &Client, member: &Client, user: &str) {
    set(cell, "revoked_tokens", 1);
    set(cell, "domain_mib", 64);
    set(cell, "application_credentials", 2);
    let tokens = [(); 4].map(|()| exchange(member, &json!({ "project": { "id": member.project } })));
    let send = |method, token: &String| {
        admin.send(method, TOKENS, &[("x-subject-token", token.as_str())], None).expect("an answer")
    };
    let statuses = || tokens.each_ref().map(|token| send("GET", token).status);
    send("DELETE", &tokens[1]).is(204);
    assert_eq!(statuses(), [200, 404, 200, 200]);

    let body = json!({ "application_credential": { "name": "delegated", "secret": PASSWORD } });
    let created = member.post(&format!("/identity/v3/users/{user}/application_credentials"), &body).is(201);
    let credential = json!({ "id": created.text("/application_credential/id"), "secret": PASSWORD });
    let identity = json!({ "methods": ["application_credential"], "application_credential": credential });
    let delegated = member.post(TOKENS, &json!({ "auth": { "identity": identity } })).is(201).subject_token;
    assert_limit(send("DELETE", &delegated), 403, "revoked_tokens");
    assert_eq!(statuses(), [200, 404, 200, 200]);

    send("DELETE", &tokens[2]).is(204);
    assert_eq!(statuses(), [404, 404, 404, 200]);
}
