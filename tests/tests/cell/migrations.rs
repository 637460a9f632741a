//! Server migration and reconfiguration, and requests that conflict with them.

use std::time::Duration;

use cell_tests::{Answer, Cell, Client, Signal, Storage, signal, until};
use serde_json::{Value, json};

const SOON: Duration = Duration::from_secs(60);

fn ask(admin: &Client, method: &str, path: &str, body: &Value) -> Answer {
    let (path, body) = (format!("/compute/v2.1{path}"), (!body.is_null()).then(|| body.to_string()));
    let answer =
        admin.send(method, &path, &[("OpenStack-API-Version", "compute 2.91")], body.as_deref().map(str::as_bytes));
    answer.expect("an answer")
}

fn server_action(admin: &Client, server: &str, action: &Value) -> Answer {
    ask(admin, "POST", &format!("/servers/{server}/action"), action)
}

/// Waits until a server has no task state, and returns its status and host.
fn wait_idle(admin: &Client, server: &str) -> (String, String) {
    until("the server has no task state", SOON, || {
        let shown = &admin.show(server).is(200).body["server"];
        let text = |name: &str| shown[name].as_str().unwrap_or_default().to_owned();
        if shown["OS-EXT-STS:task_state"].is_null() {
            Ok((text("status"), text("OS-EXT-SRV-ATTR:host")))
        } else {
            Err(shown.to_string())
        }
    })
}

fn create(admin: &Client, name: &str, hints: &Value) -> (String, String) {
    let mut body = admin.server(name);
    body["os:scheduler_hints"] = hints.clone();
    let server = admin.post("/compute/v2.1/servers", &body).is(202).text("/server/id");
    let (_, host) = wait_idle(admin, &server);
    (server, host)
}

fn last_migration(admin: &Client, server: &str) -> Value {
    ask(admin, "GET", &format!("/os-migrations?instance_uuid={server}"), &Value::Null).is(200).body["migrations"][0]
        .clone()
}

fn live() -> Value {
    json!({ "os-migrateLive": { "host": null, "block_migration": "auto" } })
}

#[test]
fn migration_blocks_changes_and_ends_on_delete() {
    let cell = Cell::start(2);
    let admin = cell.admin();
    let volume = Storage(admin.clone()).create(&json!({ "size": 1 }));
    let (it, _) = create(&admin, "it", &json!({}));
    let agent = cell.agent_pid().expect("it runs");
    signal(agent, Signal::STOP);
    server_action(&admin, &it, &live()).is(202);
    assert_eq!(admin.show(&it).text("/server/status"), "MIGRATING");
    let flavor = json!({ "resize": { "flavorRef": "2" } });
    for other in [live(), flavor, json!({ "os-stop": null }), json!({ "shelve": null }), json!({ "migrate": null })] {
        server_action(&admin, &it, &other).is(409);
    }
    let attachment = json!({ "volumeAttachment": { "volumeId": volume } });
    ask(&admin, "POST", &format!("/servers/{it}/os-volume_attachments"), &attachment).is(409);
    let number = &last_migration(&admin, &it)["id"];
    let shown = ask(&admin, "GET", &format!("/servers/{it}/migrations/{number}"), &Value::Null).is(200);
    assert_eq!(shown.text("/migration/server_uuid"), it);
    ask(&admin, "DELETE", &format!("/servers/{it}/migrations/1"), &Value::Null).is(404);
    admin.delete(&format!("/compute/v2.1/servers/{it}")).is(204);
    signal(agent, Signal::CONT);
    admin.vanishes(&it);
    Storage(admin).delete("volume", &volume);
    cell.settles_empty(SOON);
}

#[test]
fn resize_counts_the_larger_size_until_confirmed() {
    let cell = Cell::start(1);
    let admin = cell.admin();
    let (it, host) = create(&admin, "it", &json!({}));
    let flavor = |id: &str, vcpus: u32, more: Value| {
        ask(
            &admin,
            "POST",
            "/flavors",
            &json!({ "flavor": { "id": id, "name": id, "vcpus": vcpus, "ram": 256, "disk": 9 } }),
        )
        .is(200);
        ask(&admin, "POST", &format!("/flavors/{id}/os-extra_specs"), &json!({ "extra_specs": more })).is(200);
        json!({ "resize": { "flavorRef": id } })
    };
    let cores = || admin.get("/compute/v2.1/limits").is(200).body["limits"]["absolute"]["totalCoresUsed"].clone();
    let quota = json!({ "quota_set": { "cores": 4 } });
    ask(&admin, "PUT", &format!("/os-quota-sets/{}", admin.project), &quota).is(200);
    server_action(&admin, &it, &flavor("five", 5, json!({}))).is(403);
    server_action(&admin, &it, &flavor("odd", 2, json!({ "trait:HW_CPU_X86_AMD_SEV": "required" }))).is(202);
    assert_eq!((wait_idle(&admin, &it), cores()), (("ACTIVE".to_owned(), host.clone()), json!(1)));
    assert_eq!(last_migration(&admin, &it)["status"], "error");

    let four = flavor("four", 4, json!({}));
    for (answer, status, then) in [("revertResize", 202, 1), ("confirmResize", 204, 4)] {
        server_action(&admin, &it, &four).is(202);
        assert_eq!((wait_idle(&admin, &it), cores()), (("VERIFY_RESIZE".to_owned(), host.clone()), json!(4)));
        server_action(&admin, &it, &json!({ answer: null })).is(status);
        assert_eq!((wait_idle(&admin, &it).0.as_str(), cores()), ("ACTIVE", json!(then)));
    }
    server_action(&admin, &it, &json!({ "resize": { "flavorRef": "1" } })).is(400);
    cell.audits_clean(SOON);
}

#[test]
fn volumes_attached_before_a_revert_return_with_the_server() {
    let cell = Cell::start(2);
    let (admin, storage) = (cell.admin(), Storage(cell.admin()));
    let (it, source) = create(&admin, "it", &json!({}));
    let [early, late] = [(); 2].map(|()| storage.create(&json!({ "size": 1 })));
    storage.attach(&it, &early);
    server_action(&admin, &it, &json!({ "migrate": null })).is(202);
    assert_eq!(wait_idle(&admin, &it).0, "VERIFY_RESIZE");
    storage.attach(&it, &late);
    storage.detach(&it, &early);
    storage.extend(&early, 2);
    storage.becomes("volume", &early, "available");
    let again = json!({ "volumeAttachment": { "volumeId": early } });
    ask(&admin, "POST", &format!("/servers/{it}/os-volume_attachments"), &again).is(409);

    server_action(&admin, &it, &json!({ "revertResize": null })).is(202);
    assert_eq!(wait_idle(&admin, &it), ("ACTIVE".to_owned(), source.clone()));
    let host = storage.becomes("volume", &late, "in-use")["os-vol-host-attr:host"].to_string();
    assert!(host.contains(&format!("{source}@")), "{host}");
    cell.audits_clean(SOON);
}

#[test]
fn drain_reports_leftovers_and_can_be_undone() {
    let cell = Cell::start(2);
    let admin = cell.admin();
    let group = json!({ "server_group": { "name": "apart", "policy": "anti-affinity" } });
    let apart = json!({ "group": ask(&admin, "POST", "/os-server-groups", &group).is(200).text("/server_group/id") });
    let ((bound, here), (_, there)) = (create(&admin, "bound", &apart), create(&admin, "other", &apart));
    let beside = json!({ "same_host": [bound] });
    let mut free = admin.server("free");
    free["server"]["availability_zone"] = json!(format!("nova:{here}"));
    let free = admin.post("/compute/v2.1/servers", &free).is(202).text("/server/id");
    let (asleep, _) = create(&admin, "asleep", &beside);
    wait_idle(&admin, &free);
    server_action(&admin, &asleep, &json!({ "suspend": null })).is(202);
    assert_eq!(wait_idle(&admin, &asleep).0, "SUSPENDED");

    let (_, output) = cell.operator_text(&["node", "drain", &here, "--plan"]);
    assert!(
        output.contains("live-migration")
            && output.contains("it is suspended")
            && output.contains("nothing was changed"),
        "{output}"
    );
    let (is_empty, output) = cell.operator_text(&["node", "drain", &here]);
    let stay = output.split_once("these were not migrated").unwrap_or_else(|| panic!("{output}")).1;
    assert!(!is_empty && stay.contains(&bound) && stay.contains(&asleep) && !stay.contains(&free), "{output}");
    assert_eq!(wait_idle(&admin, &free), ("ACTIVE".to_owned(), there.clone()));

    let (is_empty, output) = cell.operator_text(&["node", "drain", &there]);
    assert!(!is_empty && wait_idle(&admin, &free).1 == there, "its only target is drained: {output}");
    assert!(
        cell.operator_text(&["node", "undrain", &there]).0
            && cell.operator_text(&["node", "undrain", &here, "--back"]).0
    );
    assert_eq!(wait_idle(&admin, &free), ("ACTIVE".to_owned(), here.clone()));

    server_action(&admin, &free, &json!({ "evacuate": {} })).is(400);
    for args in [&["node", "fence", &here][..], &["node", "fence", &here, "--is-off"], &["node", "drain", "nowhere"]] {
        assert!(!cell.operator_text(args).0, "{args:?}");
    }
    cell.audits_clean(SOON);
}

#[test]
fn backup_replaces_older_ones_of_its_type() {
    let cell = Cell::start(1);
    let admin = cell.admin();
    let (it, _) = create(&admin, "it", &json!({}));
    for (name, kind) in [("monday", "daily"), ("week", "weekly"), ("tuesday", "daily"), ("wednesday", "daily")] {
        let request = json!({ "createBackup": { "name": name, "backup_type": kind, "rotation": 2 } });
        admin.await_image(&admin.begin_image(&it, &request)).expect("the backup is complete");
    }
    until("the oldest daily backup is deleted", SOON, || {
        let images = admin.get("/image/v2/images?image_type=backup&sort=name:asc").is(200).body;
        let names: Vec<_> = images["images"].as_array().expect("a list").iter().map(|image| &image["name"]).collect();
        if names == ["tuesday", "wednesday", "week"] { Ok(()) } else { Err(format!("{names:?}")) }
    });
}
