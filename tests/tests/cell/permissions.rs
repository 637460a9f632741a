//! The permissions at the boundary between two roles. The suite `permissions` compares all of them with OpenStack's.

use cell_tests::{Answer, Cell, Client};
use serde_json::{Value, json};

const PASSWORD: &str = "Secret-1";

/// A new user with `role` in the project of that name.
fn create_caller(admin: &Client, role: &str, project: &str) -> Client {
    let name = format!("{role}-{project}");
    let user = admin.post("/identity/v3/users", &json!({ "user": { "name": name, "password": PASSWORD } }));
    let user = user.is(201).text("/user/id");
    let role = admin.get(&format!("/identity/v3/roles?name={role}")).text("/roles/0/id");
    let id = admin.get(&format!("/identity/v3/projects?name={project}")).text("/projects/0/id");
    put(admin, &format!("/identity/v3/projects/{id}/users/{user}/roles/{role}"), None).is(204);
    admin.login(&name, PASSWORD, project)
}

fn put(client: &Client, path: &str, body: Option<&Value>) -> Answer {
    client.ask("PUT", path, body).expect("an answer")
}

#[test]
fn roles_have_the_permissions_of_openstack() {
    let cell = Cell::start(2);
    let admin = cell.admin();
    admin.post("/identity/v3/projects", &json!({ "project": { "name": "blue" } })).is(201);
    let member = create_caller(&admin, "member", "blue");
    check_reader(&admin, &member);
    check_member(&admin, &member);
    check_manager(&admin, &member);
}

fn check_reader(admin: &Client, member: &Client) {
    admin.post("/identity/v3/roles", &json!({ "role": { "name": "unrelated" } })).is(201);
    let unrelated = create_caller(admin, "unrelated", "blue");
    let reader = create_caller(admin, "reader", "blue");
    let quotas = format!("/compute/v2.1/os-quota-sets/{}", member.project);
    for path in [
        quotas.as_str(),
        "/compute/v2.1/images",
        "/compute/v2.1/os-floating-ips",
        "/compute/v2.1/os-networks",
        "/compute/v2.1/os-security-groups",
        "/compute/v2.1/os-server-groups",
        "/compute/v2.1/os-volumes",
        "/image/v2/images",
        "/volume/v3/volumes",
    ] {
        assert_eq!([&unrelated, &reader].map(|it| it.get(path).status), [403, 200], "{path}");
    }
    let image = member.post("/image/v2/images", &json!({ "name": "empty" })).is(201).text("/id");
    assert_eq!([&reader, member].map(|it| it.get(&format!("/image/v2/images/{image}/file")).status), [403, 204]);
}

fn check_member(admin: &Client, member: &Client) {
    let specs = json!({ "multiattach": "<is> False", "volume_backend_name": "local" });
    admin.post("/volume/v3/types", &json!({ "volume_type": { "name": "gold", "extra_specs": specs } })).is(200);
    for (caller, visible) in [(member, json!({ "multiattach": "<is> False" })), (admin, specs)] {
        assert_eq!(caller.get("/volume/v3/types/gold").body["volume_type"]["extra_specs"], visible);
        assert_eq!(caller.get("/volume/v3/types/gold/extra_specs").body["extra_specs"], visible);
    }
    member.get("/volume/v3/types/gold/extra_specs/volume_backend_name").is(404);

    let network = member.get("/network/v2.0/networks").text("/networks/0/id");
    let agents = format!("/network/v2.0/networks/{network}/dhcp-agents");
    let defaults = format!("/volume/v3/os-quota-sets/{}/defaults", admin.project);
    for path in ["/volume/v3/clusters", "/volume/v3/default-types", &agents, &defaults] {
        assert_eq!([member, admin].map(|it| it.get(path).status), [403, 200], "{path}");
    }

    let policy = admin.post("/network/v2.0/qos/policies", &json!({ "policy": { "project_id": member.project } }));
    let tag = format!("/network/v2.0/qos/policies/{}/tags/slow", policy.is(201).text("/policy/id"));
    assert_eq!([member, admin].map(|it| put(it, &tag, None).status), [403, 201]);

    let foreign = admin.create("foreign");
    let attachment = format!("/compute/v2.1/servers/{foreign}/os-volume_attachments/{foreign}");
    put(member, &attachment, Some(&json!({ "volumeAttachment": { "volumeId": foreign } }))).is(404);
}

fn check_manager(admin: &Client, member: &Client) {
    let manager = create_caller(admin, "manager", "blue");
    let foreign = create_caller(admin, "manager", "admin");
    let server = member.create("web");
    member.reaches(&server, "ACTIVE");
    let to_host = json!({ "os-migrateLive": { "host": "node-1", "block_migration": true } });
    let action = format!("/compute/v2.1/servers/{server}/action");
    manager.post(&action, &to_host).is(403);
    let migrate = json!({ "migrate": null });
    assert_eq!([member, &foreign, &manager].map(|it| it.post(&action, &migrate).status), [403, 404, 202]);

    let all = "/compute/v2.1/os-migrations";
    let own = format!("{all}?project_id={}", member.project);
    assert!(admin.get(&own).body["migrations"][0]["source_compute"].is_string());
    let listed = manager.get(&own).is(200);
    assert_eq!(listed.text("/migrations/0/instance_uuid"), server);
    assert!(listed.body["migrations"][0]["source_compute"].is_null());
    assert_eq!(foreign.get(&format!("{all}?project_id={}", admin.project)).is(200).body["migrations"], json!([]));
    foreign.get(&own).is(403);
    manager.get(all).is(403);
    manager.get(&format!("{own}&host=node-1")).is(403);
}
