//! `mainstay backup setup` with a directory: what tenants can do with its backups, and what a recovery would return.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use cell_tests::{Cell, Storage, command};
use serde_json::{Value, json};

/// The servers in the plan; `None` if the command fails.
fn plan_recovery(destination: &str, key: &Path) -> Option<Vec<Value>> {
    let mut recover = command();
    recover.args(["recover", destination, "--plan", "--json", "--recovery-key"]).arg(key);
    let printed: Value = serde_json::from_slice(&recover.output().expect("it starts").stdout).ok()?;
    printed["plan"]["servers"].as_array().cloned()
}

fn list_chunks(destination: &str) -> BTreeSet<PathBuf> {
    let list = |dir: PathBuf| fs::read_dir(dir).expect("it is a directory").flatten().map(|entry| entry.path());
    list(Path::new(destination).join("data")).flat_map(list).collect()
}

#[test]
fn plan_offers_the_previous_backup_for_a_damaged_one() {
    let cell = Cell::start(1);
    let admin = cell.admin();
    for name in ["one", "other"] {
        admin.reaches(&admin.create(name), "ACTIVE");
    }
    let destination = cell.dir().join("destination").display().to_string();
    let key = cell.dir().join("key");
    let set_up = cell.operator(&["backup", "setup", &destination]);
    fs::write(&key, set_up["recovery_key"].as_str().expect("it is shown")).expect("it can be written");
    cell.operator(&["backup", "now"]);
    let earlier_chunks = list_chunks(&destination);
    cell.operator(&["backup", "now"]);
    let intact = plan_recovery(&destination, &key).expect("the records are intact");

    // The names of chunks reveal nothing, so each is removed in turn.
    let mut plans =
        list_chunks(&destination).into_iter().filter(|chunk| !earlier_chunks.contains(chunk)).filter_map(|chunk| {
            let hidden = cell.dir().join("hidden");
            fs::rename(&chunk, &hidden).expect("it can be moved");
            let plan = plan_recovery(&destination, &key);
            fs::rename(&hidden, &chunk).expect("it can be moved");
            plan
        });
    assert!(plans.any(|plan| {
        let backup = &plan[0]["backup"];
        backup["is_fallback"] == true && backup["id"] != intact[0]["backup"]["id"] && plan[1] == intact[1]
    }));
}

#[test]
fn automatic_backups_are_restorable_and_beyond_tenants() {
    let cell = Cell::start(1);
    let admin = cell.admin();
    let storage = Storage(admin.clone());
    let [server, excluded] = ["kept", "excluded"].map(|name| admin.create(name));
    admin.reaches(&server, "ACTIVE");
    admin.reaches(&excluded, "ACTIVE");
    let [attached, detached] = [(); 2].map(|()| storage.create(&json!({ "size": 1 })));
    storage.attach(&server, &attached);
    storage.attach(&server, &detached);
    storage.detach(&server, &detached);
    let quota = json!({ "quota_set": { "backups": 0 } });
    admin.ask("PUT", &format!("/volume/v3/os-quota-sets/{}", admin.project), Some(&quota)).expect("an answer").is(200);

    let destination = cell.dir().join("destination").display().to_string();
    let key = cell.dir().join("key");
    let set_up = cell.operator(&["backup", "setup", &destination, "--policy", "off"]);
    fs::write(&key, set_up["recovery_key"].as_str().expect("it is shown")).expect("it can be written");
    cell.operator(&["backup", "policy", &excluded.to_uppercase(), "Off"]);
    assert!(cell.try_operator(&["backup", "policy", &server, "sometimes"]).is_err());
    assert_eq!(
        cell.operator(&["backup", "setup", &destination, "--policy", "daily, keep 2"])["recovery_key"],
        Value::Null
    );
    assert_eq!(cell.operator(&["backup", "now"])["copied"], 2);

    let user = json!({ "user": { "name": "anna", "password": "Secret-1" } });
    let user = admin.post("/identity/v3/users", &user).is(201).text("/user/id");
    let role = admin.get("/identity/v3/roles?name=member").is(200).text("/roles/0/id");
    admin
        .ask("PUT", &format!("/identity/v3/projects/{}/users/{user}/roles/{role}", admin.project), None)
        .expect("an answer")
        .is(204);
    let member = cell.anonymous().login("anna", "Secret-1", "admin");
    let image = member.get("/image/v2/images?backup_type=automatic").is(200).text("/images/0/id");
    let backup = member.get(&format!("/volume/v3/backups?volume_id={detached}")).is(200).text("/backups/0/id");
    member.delete(&format!("/image/v2/images/{image}")).is(403);
    member.delete(&format!("/volume/v3/backups/{backup}")).is(403);
    let protection =
        member.get(&format!("/compute/v2.1/servers/{server}/mainstay-protection")).is(200).body["protection"].take();
    assert!(protection["survives_host"] == false && protection["offsite_backup_at"].is_string(), "{protection}");
    for source in [&backup, &image] {
        let request = json!({ "volumeAttachment": { "volumeId": source } });
        let path = format!("/compute/v2.1/servers/{excluded}/os-volume_attachments");
        let attach = || {
            let response =
                member.send("POST", &path, &[("idempotency-key", source)], Some(request.to_string().as_bytes()));
            response.expect("an answer").is(200).text("/volumeAttachment/volumeId")
        };
        let copy = attach();
        storage.becomes("volume", &copy, "in-use");
        assert_eq!(attach(), copy);
    }
    member
        .server_action(
            &server,
            &json!({ "rebuild": { "imageRef": image, "metadata": { "mainstay:restore": "all-disks" } } }),
        )
        .is(202);
    member.reaches(&server, "ACTIVE");

    let plan = plan_recovery(&destination, &key).expect("the records are intact");
    let backups: Vec<&Value> = plan.iter().map(|it| &it["backup"]["id"]).collect();
    assert_eq!(backups, [&Value::Null, &json!(image)]);
    let key = key.display().to_string();
    assert_eq!(cell.operator(&["backup", "verify", &destination, "--recovery-key", &key])["unlock_key_opens"], true);
}
