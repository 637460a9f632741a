//! A tenant's part of the console: its project's audit log, usage, schedules and changes, and no operator's route.

use std::time::Duration;

use cell_tests::{Cell, Client, until};
use serde_json::{Value, json};

use super::{Tab, tenant, ticket};

const TOPICS: [&str; 4] = ["port", "router", "security group", "application credential"];

fn operator_routes_are_refused(tab: &Tab) {
    for route in [
        "node?node=node-1",
        "plan?node=node-1&action=drain",
        "volumes?pool=local",
        "pools",
        "upgrade",
        "forecasts",
        "history",
        "loss?lose=node-1",
    ] {
        tab.get(&format!("/console/cell/{route}")).is(403);
    }
    for route in ["drain?node=node-1", "undrain?node=node-1", "fence?node=node-1", "bundle"] {
        tab.send("POST", &format!("/console/cell/{route}"), &[], &Value::Null).is(403);
    }
    for route in ["audit-log", "audit-log/export", "usage", "usage/export"] {
        tab.get(&format!("/console/cell/{route}?project=admin")).is(403);
    }
    tab.get("/console/cell/schedules?kind=server&project=admin").is(403);
}

/// Creates one resource for each of [`TOPICS`] through the console, and returns their paths.
fn create_resources(client: &Client, tab: &Tab, name: &str) -> [String; 4] {
    let user = tab.get("/console/session").is(200).text("/user/id");
    let network = client.get("/network/v2.0/networks?name=private").is(200).text("/networks/0/id");
    let collections = [
        ("network/v2.0/ports".to_owned(), "port", json!({ "name": name, "network_id": network })),
        ("network/v2.0/routers".to_owned(), "router", json!({ "name": name })),
        ("network/v2.0/security-groups".to_owned(), "security_group", json!({ "name": name })),
        (
            format!("identity/v3/users/{user}/application_credentials"),
            "application_credential",
            json!({ "name": name }),
        ),
    ];
    collections.map(|(collection, kind, body)| {
        let path = format!("/console/api/{collection}");
        let id = tab.send("POST", &path, &[], &json!({ kind: body })).is(201).text(&format!("/{kind}/id"));
        format!("{path}/{id}")
    })
}

fn stream_has_only_own_changes(cell: &Cell, (own, tab): (&Client, &Tab), (other, other_tab): (&Client, &Tab)) {
    let (admin, mut stream, mut marks) = (cell.admin(), tab.event_stream(cell), 0);
    // A new flavor marks the end of the messages about earlier changes.
    let mut received_topics = || {
        marks += 1;
        let flavor = json!({ "flavor": { "name": format!("mark-{marks}"), "ram": 64, "vcpus": 1, "disk": 1 } });
        admin.post("/compute/v2.1/flavors", &flavor).is(200);
        let mut received = String::new();
        while !received.contains(r#""flavor""#) {
            received += &stream.next().expect("the stream stays open");
        }
        TOPICS.map(|topic| received.contains(&format!("\"{topic}\"")))
    };
    for (client, writer, name, is_own) in [(other, other_tab, "their-secret", false), (own, tab, "mine", true)] {
        let paths = create_resources(client, writer, name);
        assert_eq!(received_topics(), [is_own; 4], "{name} was created");
        for path in paths {
            writer.send("DELETE", &path, &[], &Value::Null).is(204);
        }
        assert_eq!(received_topics(), [is_own; 4], "{name} was deleted");
    }
}

fn audit_log_has_only_own_entries(tab: &Tab, other_project: &str) {
    let entries = |query: &str| tab.get(&format!("/console/cell/audit-log?{query}")).is(200).body;
    let export = tab.get("/console/cell/audit-log/export").is(200).body.to_string();
    for log in [entries("limit=1000").to_string(), export] {
        assert!(log.contains("mine") && log.contains("POST /network/v2.0/routers"), "{log}");
        for secret in ["their-secret", other_project, "boss", "node-1", "operator/admin", "control/"] {
            assert!(!log.contains(secret), "{secret}: {log}");
        }
    }
    let newest = entries("resource=web&limit=1");
    let (lock, marker) = (&newest["entries"][0], newest["next_marker"].as_str().expect("a marker"));
    assert_eq!(lock["action"], "POST /compute/v2.1/servers/{id}/action lock");
    assert_eq!([&lock["actor"]["type"], &lock["actor"]["name"]], [&json!("operator"), &json!("")]);
    let older = entries(&format!("resource=web&marker={marker}"));
    let older = older["entries"].as_array().expect("a list");
    assert!(older.iter().all(|entry| entry["id"] != lock["id"]));
    assert!(older.iter().any(|entry| entry["actor"]["name"] == "shop" && entry["client"] == "127.0.0.1"));
    assert_eq!(entries("user=admin")["entries"], json!([]), "a hidden name matches no filter");
    tab.get("/console/cell/audit-log?since=soon").is(400);
}

fn schedules_are_only_own((own, tab): (&Client, &Tab), other: &Client, operator: &Tab) {
    let create = |client: &Client, name: &str, policy: &str| {
        let volume = json!({ "volume": { "size": 1, "name": name, "metadata": { "mainstay:backup": policy } } });
        client.post("/volume/v3/volumes", &volume).is(202).text("/volume/id")
    };
    let [_, first, _, unscheduled] =
        [("b", "daily"), ("a", "weekly"), ("c", "daily"), ("d", "off")].map(|(name, policy)| create(own, name, policy));
    let foreign = create(other, "ab", "daily");
    let get = |tab: &Tab, query: &str| tab.get(&format!("/console/cell/schedules?kind=volume&{query}"));
    let names = |tab: &Tab, query: &str| {
        let body = get(tab, query).is(200).body;
        let names = body["schedules"].as_array().expect("a list").iter().filter_map(|it| it["name"].as_str());
        names.collect::<Vec<&str>>().join(" ")
    };
    for (query, expected) in [
        (String::new(), "a b c"),
        ("sort=-name&limit=2".to_owned(), "c b"),
        (format!("marker={first}"), "b c"),
        ("search=B".to_owned(), "b"),
        (format!("id={first}"), "a"),
        (format!("id={unscheduled}"), ""),
        (format!("id={foreign}"), ""),
    ] {
        assert_eq!(names(tab, &query), expected, "{query}");
    }
    get(tab, &format!("marker={foreign}")).is(400);
    assert_eq!([names(operator, ""), names(operator, &format!("project={}", other.project))], ["a ab b c", "ab"]);
    until("the schedule has a due time", Duration::from_secs(60), || {
        let body = get(tab, &format!("id={first}")).body;
        body["schedules"][0]["due_us"].as_u64().ok_or_else(|| body.to_string())
    });
}

#[test]
fn tenant_reads_only_its_own_log_usage_and_changes() {
    let cell = Cell::start(1);
    let ((own, tab, _), (other, other_tab, _)) = (tenant(&cell, "shop", "member"), tenant(&cell, "boss", "admin"));
    operator_routes_are_refused(&tab);
    operator_routes_are_refused(&other_tab);
    stream_has_only_own_changes(&cell, (&own, &tab), (&other, &other_tab));

    other.post("/volume/v3/volumes", &json!({ "volume": { "size": 1 } })).is(202);
    let server = own.create("web");
    own.reaches(&server, "ACTIVE");
    assert_eq!(tab.get("/console/cell/server-counts").is(200).body, json!({ "ACTIVE": 1 }));
    assert_eq!(other_tab.get("/console/cell/server-counts").is(200).body, json!({}));
    let operator = Tab::logged_in(&cell, &ticket(&cell)).expect("a cookie");
    let action = format!("/console/api/compute/v2.1/servers/{server}/action");
    operator.send("POST", &action, &[], &json!({ "lock": null })).is(202);
    audit_log_has_only_own_entries(&tab, &other.project);

    let usage = until("the usage includes the server", Duration::from_secs(60), || {
        let usage = tab.get("/console/cell/usage").body;
        if usage["projects"][0]["servers"] == 1 { Ok(usage) } else { Err(usage.to_string()) }
    });
    assert_eq!((&usage["count"], &usage["projects"][0]["project_id"]), (&json!(1), &json!(own.project)));
    assert_eq!(usage["totals"]["volumes"], 0.0);
    let csv = tab.get("/console/cell/usage/export").is(200).body.to_string();
    assert!(csv.contains(&own.project) && !csv.contains(&other.project), "{csv}");
    schedules_are_only_own((&own, &tab), &other, &operator);
}
