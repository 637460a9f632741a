//! Servers that change and move, and what meets them on their way.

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

fn act(admin: &Client, server: &str, action: &Value) -> Answer {
    ask(admin, "POST", &format!("/servers/{server}/action"), action)
}

/// Its status and its host, once nothing is done to it.
fn rests(admin: &Client, server: &str) -> (String, String) {
    until("nothing is done to the server", SOON, || {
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
    let (_, host) = rests(admin, &server);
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
fn move_refuses_other_changes_and_ends_with_its_server() {
    let cell = Cell::start(2);
    let admin = cell.admin();
    let volume = Storage(admin.clone()).create(&json!({ "size": 1 }));
    let (it, _) = create(&admin, "it", &json!({}));
    let agent = cell.agent_pid().expect("it runs");
    signal(agent, Signal::STOP);
    act(&admin, &it, &live()).is(202);
    assert_eq!(admin.show(&it).text("/server/status"), "MIGRATING");
    let flavor = json!({ "resize": { "flavorRef": "2" } });
    for other in [live(), flavor, json!({ "os-stop": null }), json!({ "shelve": null }), json!({ "migrate": null })] {
        act(&admin, &it, &other).is(409);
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
fn resize_counts_the_larger_size_until_it_is_answered() {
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
    act(&admin, &it, &flavor("five", 5, json!({}))).is(403);
    act(&admin, &it, &flavor("odd", 2, json!({ "trait:HW_CPU_X86_AMD_SEV": "required" }))).is(202);
    assert_eq!((rests(&admin, &it), cores()), (("ACTIVE".to_owned(), host.clone()), json!(1)));
    assert_eq!(last_migration(&admin, &it)["status"], "error");

    let four = flavor("four", 4, json!({}));
    for (answer, status, then) in [("revertResize", 202, 1), ("confirmResize", 204, 4)] {
        act(&admin, &it, &four).is(202);
        assert_eq!((rests(&admin, &it), cores()), (("VERIFY_RESIZE".to_owned(), host.clone()), json!(4)));
        act(&admin, &it, &json!({ answer: null })).is(status);
        assert_eq!((rests(&admin, &it).0.as_str(), cores()), ("ACTIVE", json!(then)));
    }
    act(&admin, &it, &json!({ "resize": { "flavorRef": "1" } })).is(400);
    cell.audits_clean(SOON);
}

#[test]
fn drain_says_what_stays_and_why_and_can_be_taken_back() {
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
    rests(&admin, &free);
    act(&admin, &asleep, &json!({ "suspend": null })).is(202);
    assert_eq!(rests(&admin, &asleep).0, "SUSPENDED");

    let (_, said) = cell.said(&["node", "drain", &here, "--plan"]);
    assert!(
        said.contains("live-migration") && said.contains("it is suspended") && said.contains("nothing was changed"),
        "{said}"
    );
    let (is_empty, said) = cell.said(&["node", "drain", &here]);
    let stay = said.split_once("these have not moved").unwrap_or_else(|| panic!("{said}")).1;
    assert!(!is_empty && stay.contains(&bound) && stay.contains(&asleep) && !stay.contains(&free), "{said}");
    assert_eq!(rests(&admin, &free), ("ACTIVE".to_owned(), there.clone()));

    let (is_empty, said) = cell.said(&["node", "drain", &there]);
    assert!(!is_empty && rests(&admin, &free).1 == there, "its only target is drained: {said}");
    assert!(cell.said(&["node", "undrain", &there]).0 && cell.said(&["node", "undrain", &here, "--back"]).0);
    assert_eq!(rests(&admin, &free), ("ACTIVE".to_owned(), here.clone()));

    act(&admin, &free, &json!({ "evacuate": {} })).is(400);
    for words in [&["node", "fence", &here][..], &["node", "fence", &here, "--is-off"], &["node", "drain", "nowhere"]] {
        assert!(!cell.said(words).0, "{words:?}");
    }
    cell.audits_clean(SOON);
}

#[test]
fn backup_replaces_older_ones_of_its_type() {
    let cell = Cell::start(1);
    let admin = cell.admin();
    let (it, _) = create(&admin, "it", &json!({}));
    for (name, kind) in [("monday", "daily"), ("week", "weekly"), ("tuesday", "daily"), ("wednesday", "daily")] {
        act(&admin, &it, &json!({ "createBackup": { "name": name, "backup_type": kind, "rotation": 2 } })).is(202);
        rests(&admin, &it);
    }
    let images = admin.get("/image/v2/images?image_type=backup&sort=name:asc").is(200).body;
    let names: Vec<_> = images["images"].as_array().expect("a list").iter().map(|image| &image["name"]).collect();
    assert_eq!(names, ["tuesday", "wednesday", "week"]);
}
