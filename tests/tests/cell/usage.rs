//! Deleted resources leave a record: their usage, and a server's actions.

use cell_tests::{Cell, Client};
use serde_json::{Value, json};

/// The server's actions at a microversion: the status, and the body.
fn actions(client: &Client, path: &str, version: &str) -> (u16, Value) {
    let version = format!("compute {version}");
    let answer = client.send("GET", path, &[("OpenStack-API-Version", &version)], None).expect("an answer");
    (answer.status, answer.body)
}

#[test]
fn deleted_server_and_project_keep_usage_and_actions() {
    let mut cell = Cell::start(1);
    let admin = cell.admin();
    let create = |kind: &str, body: Value| {
        admin.post(&format!("/identity/v3/{kind}s"), &json!({ kind: body })).is(201).text(&format!("/{kind}/id"))
    };
    let member = admin.get("/identity/v3/roles?name=member").is(200).text("/roles/0/id");
    let user = create("user", json!({ "name": "anna", "password": "Secret-1" }));
    let [(project, anna), (_, other)] = ["=1+1, Inc", "other"].map(|name| {
        let project = create("project", json!({ "name": name }));
        let grant = format!("/identity/v3/projects/{project}/users/{user}/roles/{member}");
        admin.ask("PUT", &grant, None).expect("an answer").is(204);
        (project, cell.anonymous().login("anna", "Secret-1", name))
    });

    let servers = ["one", "two"].map(|name| anna.create(name));
    anna.post("/volume/v3/volumes", &json!({ "volume": { "size": 3 } })).is(202);
    for server in &servers {
        anna.reaches(server, "ACTIVE");
        admin.server_action(server, &json!({ "lock": null })).is(202);
        admin.server_action(server, &json!({ "unlock": null })).is(202);
        anna.delete(&format!("/compute/v2.1/servers/{server}")).is(204);
        anna.vanishes(server);
    }
    let path = format!("/compute/v2.1/servers/{}/os-instance-actions", servers[0]);
    let (status, listed) = actions(&anna, &path, "2.21");
    assert_eq!(status, 200, "{listed}");
    let listed = listed["instanceActions"].as_array().expect("a list");
    assert_eq!(listed.iter().map(|it| &it["action"]).collect::<Vec<_>>(), ["delete", "unlock", "lock", "create"]);
    let request = listed[0]["request_id"].as_str().expect("a request id");
    let deletion = actions(&anna, &format!("{path}/{request}"), "2.51").1["instanceAction"].take();
    assert_eq!((&deletion["user_id"], &deletion["events"][0]["result"]), (&json!(user), &json!("Success")));
    let statuses = [(&admin, "2.21"), (&anna, "2.20"), (&other, "2.21")];
    assert_eq!(statuses.map(|(client, version)| actions(client, &path, version).0), [200, 404, 404]);

    admin.delete(&format!("/identity/v3/projects/{project}")).is(204);
    let before = cell.operator(&["usage", "--project", "=1+1, inc"]);
    cell.kill();
    cell.run();
    let month = before["month"].as_str().expect("a month");
    let report = cell.operator(&["usage", "--month", month, "--project", &project]);
    let (before, used) = (&before["projects"][0], &report["projects"][0]);
    assert_eq!((&used["servers"], &used["volumes"], &used["project_deleted"]), (&json!(2), &json!(1), &json!(true)));
    let hours = |project: &Value, name: &str| project[name].as_f64().expect("a number");
    assert!(hours(used, "vcpu_hours") > 0.0 && used["vcpu_hours"] == before["vcpu_hours"], "{before} {used}");
    assert!(hours(used, "volume_gib_hours") > hours(before, "volume_gib_hours"), "the volume still exists");
    assert_eq!(report["complete"], false);

    let (_, csv) = cell.operator_text(&["usage", "--month", month, "--csv"]);
    assert!(
        csv.contains(&format!(",false,{project},\"'=1+1, Inc\",true,2,")) && csv.contains("log begins at"),
        "{csv}"
    );
    let (_, table) = cell.operator_text(&["usage", "--month", month]);
    assert!(table.contains("=1+1, Inc (deleted)") && table.contains("incomplete: "), "{table}");
    let (has_run, old) = cell.operator_text(&["usage", "--month", "Nov", "2001"]);
    assert!(has_run && old.contains("no usage") && old.contains("log begins at"), "{old}");
    assert!(cell.try_operator(&["usage", "--month", "2026-13"]).is_err_and(|error| error.contains("is not a month")));
}
