//! Servers return after a power loss and a shutdown, lost ones are repaired, and `status` and the webhook name them meanwhile.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpListener;
use std::sync::mpsc::{Receiver, channel};
use std::time::Duration;

use cell_tests::{Cell, Client, until};
use serde_json::{Value, json};

const WITHIN: Duration = Duration::from_secs(90);

/// Cuts the power of the whole cell, and boots it with a new boot id.
fn reboot(cell: &mut Cell, boot: &str) {
    cell.kill_all();
    let file = cell.dir().join("boot-id");
    std::fs::write(&file, boot).expect("the directory exists");
    cell.set_options(&["--boot-id-file", &file.display().to_string()]);
    cell.run();
    cell.all_nodes_up();
}

fn create(admin: &Client, name: &str, metadata: Value) -> String {
    let mut body = admin.server(name);
    body["server"]["metadata"] = metadata;
    let id = admin.post("/compute/v2.1/servers", &body).is(202).text("/server/id");
    admin.reaches(&id, "ACTIVE");
    id
}

/// Waits for exactly these kinds of problems, and returns the problems.
fn wait_for_problems(cell: &Cell, kinds: &[&str]) -> Vec<Value> {
    until(&format!("status reports {kinds:?}"), WITHIN, || {
        let problems = cell.try_operator(&["status"])?["problems"].as_array().cloned().unwrap_or_default();
        if problems.iter().map(|it| it["kind"].as_str().unwrap_or_default()).eq(kinds.iter().copied()) {
            Ok(problems)
        } else {
            Err(format!("{problems:?}"))
        }
    })
}

fn find_fix<'a>(problems: &'a Value, subject: &str) -> &'a str {
    let problem = problems.as_array().into_iter().flatten().find(|problem| problem["subject"] == subject);
    problem.and_then(|problem| problem["fix"].as_str()).unwrap_or_else(|| panic!("no fix for {subject} in {problems}"))
}

/// Runs the commands in the fix of a lost volume, as the `openstack` client would.
fn run_printed_volume_fix(admin: &Client, problems: &Value, volume: &str) {
    for command in find_fix(problems, volume).split('`').skip(1).step_by(2) {
        match command.split(' ').collect::<Vec<_>>()[..] {
            ["openstack", "volume", "create", "--backup", backup, "NAME"] => {
                let body = json!({ "volume": { "backup_id": backup } }).to_string();
                let headers = [("OpenStack-API-Version", "volume 3.47"), ("Content-Type", "application/json")];
                let copy =
                    admin.send("POST", "/volume/v3/volumes", &headers, Some(body.as_bytes())).expect("an answer");
                let path = format!("/volume/v3/volumes/{}", copy.is(202).text("/volume/id"));
                await_status(admin, &path, "/volume/status", "available");
            }
            ["openstack", "volume", "delete", id] if id == volume => {
                admin.delete(&format!("/volume/v3/volumes/{id}")).is(202);
            }
            _ => panic!("an unknown command: {command}"),
        }
    }
}

/// Runs the first command in the fix of the problem of `server`, as the `openstack` client would.
fn run_printed_fix(admin: &Client, problems: &Value, server: &str) {
    let fix = find_fix(problems, server);
    let mut command: Vec<&str> = fix.split('`').nth(1).unwrap_or_default().split(' ').collect();
    let mut version = "2.1";
    if let ["openstack", "--os-compute-api-version", asked, "server", "rebuild", "--reimage-boot-volume", ..] =
        command[..]
    {
        version = asked;
        command.splice(1..6, ["server", "rebuild"]);
    }
    let action = match command[..] {
        ["openstack", "server", "start", id] if id == server => json!({ "os-start": null }),
        ["openstack", "server", "rebuild", "--image", image, "--property", property, id] if id == server => {
            let (key, value) = property.split_once('=').expect("a property has a value");
            json!({ "rebuild": { "imageRef": image, "metadata": { key: value } } })
        }
        ["openstack", "server", "rebuild", "--image", "IMAGE", id] if id == server => {
            json!({ "rebuild": { "imageRef": admin.server("any")["server"]["imageRef"] } })
        }
        _ => panic!("no known command in: {fix}"),
    };
    let headers = [("OpenStack-API-Version", &*format!("compute {version}")), ("Content-Type", "application/json")];
    let path = format!("/compute/v2.1/servers/{server}/action");
    admin.send("POST", &path, &headers, Some(action.to_string().as_bytes())).expect("an answer").is(202);
}

fn create_from_volume(admin: &Client, name: &str) -> String {
    let mut body = admin.server(name);
    let image = std::mem::replace(&mut body["server"]["imageRef"], "".into());
    body["server"]["block_device_mapping_v2"] = json!([
        { "boot_index": 0, "uuid": image, "source_type": "image", "destination_type": "volume", "volume_size": 1 },
    ]);
    let id = admin.post("/compute/v2.1/servers", &body).is(202).text("/server/id");
    admin.reaches(&id, "ACTIVE");
    id
}

fn await_status(admin: &Client, path: &str, pointer: &str, status: &str) {
    until(&format!("{path} is {status}"), WITHIN, || {
        let body = admin.get(path).body;
        if body.pointer(pointer).is_some_and(|found| found == status) { Ok(()) } else { Err(body.to_string()) }
    });
}

/// Returns the id of a new volume that has been attached to `server`, so that its data is on that one's host.
fn attach_new_volume(admin: &Client, server: &str) -> String {
    let volume = admin.post("/volume/v3/volumes", &json!({ "volume": { "size": 1 } })).is(202).text("/volume/id");
    let path = format!("/volume/v3/volumes/{volume}");
    await_status(admin, &path, "/volume/status", "available");
    let attachment = json!({ "volumeAttachment": { "volumeId": volume } });
    admin.post(&format!("/compute/v2.1/servers/{server}/os-volume_attachments"), &attachment).is(200);
    await_status(admin, &path, "/volume/status", "in-use");
    volume
}

/// Returns the id of a detached volume with a backup, on the host of `server`.
fn create_backed_up_volume(admin: &Client, server: &str) -> String {
    let volume = attach_new_volume(admin, server);
    let path = format!("/volume/v3/volumes/{volume}");
    until("the volume is detached", WITHIN, || {
        let answer = admin.delete(&format!("/compute/v2.1/servers/{server}/os-volume_attachments/{volume}"));
        if answer.status == 202 { Ok(()) } else { Err(answer.body.to_string()) }
    });
    await_status(admin, &path, "/volume/status", "available");
    let backup = admin.post("/volume/v3/backups", &json!({ "backup": { "volume_id": volume } }));
    let backup = format!("/volume/v3/backups/{}", backup.is(202).text("/backup/id"));
    await_status(admin, &backup, "/backup/status", "available");
    volume
}

/// Attaches a new volume to the server, backs both up, and returns the volume's id.
fn back_up_with_volume(admin: &Client, server: &str, name: &str) -> String {
    let volume = attach_new_volume(admin, server);
    let backup = json!({ "createBackup": { "name": name, "backup_type": "daily", "rotation": 1 } });
    until("the backup is accepted", WITHIN, || {
        let answer = admin.server_action(server, &backup);
        if answer.status == 202 { Ok(()) } else { Err(answer.body.to_string()) }
    });
    await_status(admin, &format!("/image/v2/images?name={name}"), "/images/0/status", "active");
    volume
}

/// When the server's latest action of this name began.
fn find_time(admin: &Client, server: &str, action: &str) -> String {
    let actions = admin.get(&format!("/compute/v2.1/servers/{server}/os-instance-actions")).is(200).body;
    let named = actions["instanceActions"].as_array().into_iter().flatten().filter(|it| it["action"] == action);
    named.map(|it| it["start_time"].to_string()).max().expect("it has such an action")
}

/// Makes a local listener the cell's webhook, and returns its posts.
fn receive_posts(cell: &Cell) -> std::io::Result<Receiver<Value>> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    cell.operator(&["config", "set", "status.webhook", &format!("http://{}/hook", listener.local_addr()?)]);
    let (sender, posts) = channel();
    std::thread::spawn(move || -> std::io::Result<()> {
        loop {
            let mut stream = BufReader::new(listener.accept()?.0);
            let head = stream.by_ref().lines().map_while(Result::ok).take_while(|line| !line.is_empty());
            let length = head.filter_map(|line| line.strip_prefix("content-length: ")?.parse::<u64>().ok()).sum();
            let post = serde_json::from_reader(stream.by_ref().take(length))?;
            stream.get_mut().write_all(b"HTTP/1.1 204 No Content\r\n\r\n")?;
            sender.send(post).map_err(std::io::Error::other)?;
        }
    });
    Ok(posts)
}

#[test]
fn servers_return_in_order_and_are_reported() {
    let mut cell = Cell::start(2);
    let admin = cell.admin();
    let app = create(&admin, "app", json!({ "mainstay:start-order": "2" }));
    let db = create(&admin, "db", json!({ "mainstay:start-order": "1", "mainstay:start-delay": "1s" }));
    let batch = create(&admin, "batch", json!({ "mainstay:restart": "False" }));

    reboot(&mut cell, "second");
    let admin = cell.admin();
    let posts = receive_posts(&cell).unwrap();
    admin.reaches(&batch, "SHUTOFF");
    let down = wait_for_problems(&cell, &["server-down"]).remove(0);
    assert_eq!(json!([down["name"], down["project"]]), json!(["batch", "admin"]));
    assert!(find_time(&admin, &db, "start") < find_time(&admin, &app, "start"));
    let (is_healthy, text) = cell.operator_text(&["status", "--check"]);
    assert!(!is_healthy && text.starts_with("TENANTS ARE AFFECTED: 1 of 3"), "{text}");
    while !posts.recv_timeout(WITHIN).unwrap()["new"].to_string().contains(&batch) {}
    run_printed_fix(&admin, &json!([down]), &batch);
    wait_for_problems(&cell, &[]);
    admin.reaches(&batch, "ACTIVE");
    reboot(&mut cell, "second again");
    let admin = cell.admin();
    admin.reaches(&batch, "SHUTOFF");
    wait_for_problems(&cell, &["server-down"]);
    admin.server_action(&batch, &json!({ "os-stop": null })).is(202);
    wait_for_problems(&cell, &[]);

    cell.operator(&["config", "set", "server.auto_restart", "off"]);
    assert_eq!(cell.operator(&["shutdown", "--yes"])["servers"], 2);
    assert!(cell.guests().values().all(|state| state.starts_with("stopped")));
    assert!(find_time(&admin, &app, "stop") < find_time(&admin, &db, "stop"));
    reboot(&mut cell, "third");
    let admin = cell.admin();
    wait_for_problems(&cell, &["auto-restart-off"]);
    admin.reaches(&app, "ACTIVE");
    admin.reaches(&batch, "SHUTOFF");

    cell.operator(&["config", "set", "volume.pool", "volums"]);
    wait_for_problems(&cell, &["setting-invalid", "auto-restart-off"]);
}

#[test]
fn servers_of_a_removed_host_are_rebuilt_or_deleted() {
    let mut hosts = cell_tests::Hosts::init();
    hosts.join("n1", &hosts.token("first", "agent"), "n1");
    hosts.agent("n1", "n1");
    let wait_until_healthy = |hosts: &cell_tests::Hosts| {
        until("the cell is healthy", WITHIN, || hosts.try_operator("first", &["status", "--check"]))
    };
    wait_until_healthy(&hosts);
    let admin = hosts.admin("first");
    let rebuilt = create(&admin, "rebuilt", json!({}));
    let deleted = create(&admin, "deleted", json!({}));
    let restored = create(&admin, "restored", json!({}));
    let volume = back_up_with_volume(&admin, &restored, "nightly");
    let from_volume = [create_from_volume(&admin, "with backup"), create_from_volume(&admin, "without backup")];
    back_up_with_volume(&admin, &from_volume[0], "weekly");
    let without_backup = attach_new_volume(&admin, &deleted);
    let detached = create_backed_up_volume(&admin, &deleted);
    let flavor = json!({ "flavor": { "name": "larger", "vcpus": 2, "ram": 2048, "disk": 20 } });
    let flavor = admin.post("/compute/v2.1/flavors", &flavor).is(200).text("/flavor/id");
    admin.server_action(&rebuilt, &json!({ "resize": { "flavorRef": flavor } })).is(202);
    admin.reaches(&rebuilt, "VERIFY_RESIZE");
    hosts.kill("n1");
    hosts.operator("first", &["node", "remove", "n1", "--force"]);
    let lost = admin.reaches(&rebuilt, "ERROR");
    assert!(lost["fault"]["message"].to_string().contains("root disk was lost"), "{lost}");
    let problems = hosts.operator("first", &["status"])["problems"].take();
    assert_eq!(problems[0]["kind"], "server-lost");
    assert!(find_fix(&problems, &volume).starts_with(&format!("First repair its server {restored}")));
    let (_, audit) = hosts.run_on("first", &["audit", "--json"]);
    assert!(audit.contains(find_fix(&problems, &detached)), "{audit}");
    admin.post(&format!("/compute/v2.1/servers/{rebuilt}/action"), &json!({ "os-stop": null })).is(409);
    run_printed_fix(&admin, &problems, &rebuilt);
    admin.delete(&format!("/compute/v2.1/servers/{deleted}")).is(204);
    until("status lists the server without a host", WITHIN, || {
        let problems = hosts.try_operator("first", &["status"])?["problems"].to_string();
        if problems.contains(&format!("event list {rebuilt}")) { Ok(()) } else { Err(problems) }
    });
    hosts.join("n2", &hosts.token("first", "agent"), "n2");
    hosts.agent("n2", "n2");
    let repaired = admin.reaches(&rebuilt, "ACTIVE");
    assert_eq!(repaired["OS-EXT-SRV-ATTR:host"], "n2");
    assert_eq!(repaired["addresses"], lost["addresses"]);
    run_printed_fix(&admin, &hosts.operator("first", &["status"])["problems"], &restored);
    let server = admin.reaches(&restored, "ACTIVE");
    assert_eq!(server["os-extended-volumes:volumes_attached"][0]["id"], volume, "{server}");
    for server in &from_volume {
        run_printed_fix(&admin, &problems, server);
        admin.reaches(server, "ACTIVE");
    }
    run_printed_volume_fix(&admin, &problems, &detached);
    run_printed_volume_fix(&admin, &hosts.operator("first", &["status"])["problems"], &without_backup);

    wait_until_healthy(&hosts);
    until("the audit is clean", WITHIN, || hosts.try_operator("first", &["audit"]));
}
