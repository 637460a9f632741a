//! The console's routes for operators. Each role is a process of its own, so the calls need the rights of the role `api`.

use std::time::Duration;

use bundle::{Bundle, Outcome};
use cell_tests::{Answer, Cell, SplitCell, until};
use serde_json::{Value, json};

use super::{Tab, ticket};

const WITHIN: Duration = Duration::from_secs(60);

fn post(tab: &Tab, route: &str) -> Answer {
    tab.send("POST", &format!("/console/cell/{route}"), &[], &Value::Null)
}

fn get(tab: &Tab, route: &str) -> Value {
    tab.get(&format!("/console/cell/{route}")).is(200).body
}

/// The first response of `route` that meets `condition`.
fn awaited(tab: &Tab, route: &str, condition: impl Fn(&Value) -> bool) -> Value {
    until(route, WITHIN, || {
        let answer = tab.get(&format!("/console/cell/{route}"));
        if answer.status == 200 && condition(&answer.body) { Ok(answer.body) } else { Err(answer.body.to_string()) }
    })
}

/// Asserts that the audit log names the operator for `action` on `resource`.
fn assert_audited(tab: &Tab, action: &str, resource: &str) {
    let route = format!("audit-log?resource={resource}");
    let is_action = |entry: &&Value| entry["action"] == format!("POST /console/cell/{action}");
    let find = |page: &Value| page["entries"].as_array().and_then(|all| all.iter().find(is_action)).cloned();
    let entry = find(&awaited(tab, &route, |page| find(page).is_some())).expect("it was found");
    assert_eq!((&entry["actor"]["type"], &entry["actor"]["id"]), (&json!("operator"), &json!("operator/admin")));
    assert_eq!(entry["client"], "127.0.0.1");
}

fn manages_projects_through_the_apis(tab: &Tab) {
    let send = |method: &str, path: &str, body: Value| {
        let answer = tab.send(method, &format!("/console/api/{path}"), &[], &body);
        assert!(answer.status < 300, "{method} {path}: {}", answer.body);
        answer
    };
    let [project, user, role] = ["project", "user", "role"].map(|kind| {
        send("POST", &format!("identity/v3/{kind}s"), json!({ kind: { "name": "new" } })).text(&format!("/{kind}/id"))
    });
    send("PATCH", &format!("identity/v3/users/{user}"), json!({ "user": { "enabled": false } }));
    send("PUT", &format!("identity/v3/projects/{project}/users/{user}/roles/{role}"), Value::Null);
    send("PUT", &format!("compute/v2.1/os-quota-sets/{project}"), json!({ "quota_set": { "cores": 3 } }));
    send("PUT", &format!("volume/v3/os-quota-sets/{project}"), json!({ "quota_set": { "volumes": 3 } }));
    send("PUT", &format!("network/v2.0/quotas/{project}"), json!({ "quota": { "router": 3 } }));
    send("PUT", &format!("load-balancer/v2/lbaas/quotas/{project}"), json!({ "quota": { "listener": 3 } }));
    send("POST", "compute/v2.1/flavors", json!({ "flavor": { "name": "new", "ram": 64, "vcpus": 1, "disk": 1 } }));
}

/// Returns the ids of a server and its volume, and the name of their node.
fn shows_a_node_and_its_storage(cell: &Cell, tab: &Tab) -> (String, String, String) {
    let admin = cell.admin();
    let server = admin.create("web");
    let node = admin.reaches(&server, "ACTIVE")["OS-EXT-SRV-ATTR:host"].as_str().expect("a host").to_owned();
    let volume = admin.post("/volume/v3/volumes", &json!({ "volume": { "size": 3 } })).is(202).text("/volume/id");
    let request = json!({ "volumeAttachment": { "volumeId": volume } });
    until("the volume is attached", WITHIN, || {
        let answer = admin.post(&format!("/compute/v2.1/servers/{server}/os-volume_attachments"), &request);
        if answer.status < 300 { Ok(()) } else { Err(answer.body.to_string()) }
    });
    let stored = awaited(tab, "volumes?pool=local", |page| page["volumes"][0]["status"] == "in-use");
    admin.reaches(&server, "ACTIVE");
    assert_eq!((&stored["volumes"][0]["id"], &stored["volumes"][0]["server_name"]), (&json!(volume), &json!("web")));
    let holder = stored["volumes"][0]["node"].as_str().expect("a node");
    assert_eq!(get(tab, &format!("volumes?node={holder}"))["volumes"], stored["volumes"]);
    assert_eq!(get(tab, &format!("volumes?node={holder}&marker={volume}"))["volumes"], json!([]));
    let local = get(tab, "pools")["pools"][0].take();
    assert_eq!([&local["id"], &local["volumes"], &local["volume_gib"]], [&json!("local"), &json!(1), &json!(3)]);

    assert_eq!(get(tab, &format!("node?node={node}"))["node"]["servers"], 1);
    let shown = awaited(tab, "node?node=node-2", |shown| shown["devices"][0].is_object());
    assert_eq!(shown["devices"][0]["class"], "CUSTOM_PCI_GPU");
    tab.get("/console/cell/node?node=nowhere").is(404);
    (server, volume, node)
}

fn downloads_a_bundle(cell: &Cell, tab: &Tab) {
    post(tab, "bundle?since=soon").is(400);
    let mut connection = cell.raw_endpoint().connect_http();
    let head = format!("Host: cell\r\nX-Mainstay-Console: 1\r\nCookie: {}\r\nContent-Length: 0", tab.cookie);
    let request = format!("POST /console/cell/bundle?since=30m&timeout=30 HTTP/1.1\r\n{head}\r\n\r\n");
    connection.send(request.as_bytes()).expect("it is open");
    let response = connection.answer(false).expect("an answer");
    assert_eq!(response.status, 200, "{response:?}");
    let downloaded = Bundle::read(&response.body[..]).expect("an intact bundle");
    let manifest = downloaded.manifest();
    for process in ["api/one", "coordinator/one", "agent/node-1"] {
        let entry = manifest.processes.iter().find(|entry| entry.process == process);
        assert_eq!(entry.map(|entry| entry.outcome), Some(Outcome::Answered), "{process}: {manifest:?}");
    }
    for file in ["cell/status.json", "cell/records.jsonl", "host/home.json"] {
        assert!(manifest.files.contains_key(file), "{file}: {manifest:?}");
    }
    assert_audited(tab, "bundle", "support+bundle");
}

#[test]
fn operator_inspects_drains_and_fences_in_its_own_name() {
    let mut cell = Cell::start(2);
    cell.stop();
    cell.wait_agents_exit();
    let (offers, devices) = (cell.home().join("offers"), json!([{ "alias": "gpu", "address": "01:00.0" }]));
    std::fs::create_dir_all(&offers).expect("a directory");
    std::fs::write(offers.join("node-2.json"), json!({ "devices": devices }).to_string()).expect("a file");
    let mut processes = SplitCell::start(&cell, 2);
    cell.nodes_up(2);
    let tab = Tab::logged_in(&cell, &ticket(&cell)).expect("a cookie");

    manages_projects_through_the_apis(&tab);
    let (server, volume, node) = shows_a_node_and_its_storage(&cell, &tab);
    let upgrade = get(&tab, "upgrade");
    assert!(upgrade["format"] == upgrade["newest_format"] && upgrade["processes"][0]["identity"].is_string());
    let usage = awaited(&tab, "usage?project=ADM&sort_key=vcpu_hours", |page| page["totals"]["volumes"] == 1.0);
    assert_eq!((&usage["projects"][0]["project_name"], &usage["projects"][0]["servers"]), (&json!("admin"), &json!(1)));
    downloads_a_bundle(&cell, &tab);

    let plan = get(&tab, &format!("plan?node={node}&action=drain"));
    let rows = plan["rows"].as_array().expect("a list");
    assert!(rows.iter().any(|row| row["id"] == server && row["plan"] == "live-migration"), "{plan}");
    post(&tab, &format!("drain?node={node}&concurrency=0")).is(422);
    post(&tab, &format!("drain?node={node}")).is(200);
    let progress = format!("plan?node={node}&action=drain&since={}", plan["revision"]);
    let ended = awaited(&tab, &progress, |plan| plan["under_way"] == false);
    assert_eq!(ended["count"], 0, "neither {server} nor {volume} stays: {ended}");
    let shown = format!("node?node={node}");
    assert_eq!(get(&tab, &shown)["is_drained"], true);
    post(&tab, &format!("undrain?node={node}")).is(200);
    assert_eq!(get(&tab, &shown)["is_drained"], false);

    let fence = format!("fence?node={node}&powered_off=true");
    assert!(post(&tab, &fence).is(422).text("/error/message").contains("its agent answers"));
    assert!(post(&tab, &format!("fence?node={node}")).is(422).text("/error/message").contains("no fence program"));
    processes.kill("agents");
    awaited(&tab, &shown, |shown| shown["node"]["up"] == false);
    post(&tab, &fence).is(200);
    awaited(&tab, &shown, |shown| shown["fence"]["by"] == "the operator admin");
    for action in ["drain", "undrain", "fence"] {
        assert_audited(&tab, action, &node);
    }

    cell.operator(&["config", "set", "volume.pools", "fast"]);
    let pools = get(&tab, "pools");
    assert_eq!([&pools["pools"][1]["id"], &pools["settings"][0]["value"]], [&json!("fast"); 2]);
}
