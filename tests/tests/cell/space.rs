//! A full store, with the API, the coordinator and the store in separate processes.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use cell_tests::{Answer, Cell, Client, SplitCell, until};
use serde_json::{Value, json};

const WITHIN: Duration = Duration::from_secs(30);

/// Creates an image record of about 64 KB.
fn create_large(client: &Client) -> Answer {
    let mut image = json!({ "name": "large" });
    (0..8).for_each(|number| image[format!("property{number}")] = "x".repeat(8000).into());
    client.post("/image/v2/images", &image)
}

#[track_caller]
fn assert_full(answer: &Answer) {
    let is_refused = [403, 409, 413].contains(&answer.status) && answer.body.to_string().contains("store is full");
    assert!(is_refused, "{} {}", answer.status, answer.body);
}

fn api_metrics(status: &Value) -> String {
    let mut processes = status["processes"].as_array().into_iter().flatten();
    let api = processes.find(|process| process["roles"] == json!(["api"])).expect("an API process");
    let mut socket = TcpStream::connect(api["metrics"].as_str().expect("an address")).expect("it serves metrics");
    socket.write_all(b"GET /metrics HTTP/1.0\r\n\r\n").expect("it reads the request");
    let mut text = String::new();
    socket.read_to_string(&mut text).expect("it responds");
    text
}

#[test]
fn full_store_refuses_creates_until_deletes() {
    let mut cell = Cell::start(1);
    cell.stop();
    cell.wait_agents_exit();
    let _apart = SplitCell::start(&cell, 1);
    cell.all_nodes_up();
    let admin = cell.admin();
    let servers = ["one", "two"].map(|name| admin.create(name));
    servers.iter().for_each(|id| drop(admin.reaches(id, "ACTIVE")));
    let images: Vec<_> = (0..20).map(|_| create_large(&admin).is(201).text("/id")).collect();
    assert_eq!(cell.operator(&["status"])["store"]["low"], false);

    cell.operator(&["config", "set", "store.size_limit_mib", "1"]);
    let network = json!({ "network": { "name": "net" } });
    until("the limit applies", WITHIN, || match admin.post("/network/v2.0/networks", &network).status {
        201 => Err("a network was created".to_owned()),
        _ => Ok(()),
    });
    assert_full(&create_large(&admin));
    for (path, body) in [
        ("/network/v2.0/networks", network.clone()),
        ("/compute/v2.1/servers", admin.server("three")),
        ("/compute/v2.1/os-keypairs", json!({ "keypair": { "name": "key" } })),
        ("/volume/v3/volumes", json!({ "volume": { "size": 1 } })),
        ("/identity/v3/projects", json!({ "project": { "name": "new" } })),
    ] {
        assert_full(&admin.post(path, &body));
    }

    let status = cell.operator(&["status"]);
    assert_eq!((&status["store"]["full"], &status["store"]["largest"][0]["name"]), (&json!(true), &json!("admin")));
    let mut limited = status["limited"].as_array().into_iter().flatten();
    let limited = limited.find(|client| client["limit"] == "store-size").expect("the API process reports refusals");
    assert_eq!((&limited["name"], &limited["refused"]), (&json!("admin"), &json!(7)));
    let (_, text) = cell.operator_text(&["status"]);
    for words in ["trouble: the store is full", "LIMITED CLIENT", "LARGEST OWNER", "project admin (domain Default)"] {
        assert!(text.contains(words), "{words}: {text}");
    }
    let metrics = api_metrics(&status);
    for line in ["mainstay_limit_refused_total{limit=\"store-size\"} 7\n", "mainstay_store_full 1\n"] {
        assert!(metrics.contains(line), "{line}: {metrics}");
    }

    // A login, actions and deletes still work.
    let admin = cell.admin();
    admin.server_action(&servers[0], &json!({ "os-stop": null })).is(202);
    admin.reaches(&servers[0], "SHUTOFF");
    admin.delete(&format!("/compute/v2.1/servers/{}", servers[0])).is(204);
    admin.server_action(&servers[1], &json!({ "forceDelete": null })).is(202);
    servers.iter().for_each(|id| admin.vanishes(id));
    assert_full(&admin.post("/network/v2.0/networks", &network));

    images.iter().for_each(|id| drop(admin.delete(&format!("/image/v2/images/{id}")).is(204)));
    admin.reaches(&admin.create("three"), "ACTIVE");
    until("the recycle bin has released enough entries", WITHIN, || {
        let status = cell.try_operator(&["status"])?;
        if status["store"]["low"] == false { Ok(()) } else { Err(status["store"].to_string()) }
    });
}
