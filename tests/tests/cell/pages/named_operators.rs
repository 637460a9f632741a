//! Users with the operator role: their rights at the gateway and in the console, and their names in the records.

use std::io::{BufRead, BufReader, Read, Write};
use std::path::Path;
use std::time::Duration;

use cell_tests::{Cell, Client, SplitCell, until};
use prost::Message;
use proto::maintenance::v1::DrainRequest;
use proto::operator::v1::{ConfigHistoryRequest, ExplainConfigRequest, GetConfigRequest, SetConfigRequest};
use serde_json::{Value, json};
use world::origin::OperatorAccess::{self, Full, ReadOnly};

use super::{Tab, tenant};

const WITHIN: Duration = Duration::from_secs(60);
const SERVICE: &str = "/mainstay.operator.v1.OperatorService";
/// The routes below `/console/cell` that also serve tenants.
const FOR_TENANTS: [&str; 10] = [
    "why",
    "what-if",
    "reach",
    "server-counts",
    "audit-log",
    "audit-log/export",
    "usage",
    "usage/export",
    "schedules",
    "load/server",
];
/// The `POST` routes there that change nothing.
const READING_POSTS: [&str; 3] = ["audit", "bundle", "sso/test"];

struct Person {
    client: Client,
    tab: Tab,
    access: Option<OperatorAccess>,
}

impl Person {
    fn create_tenant(cell: &Cell, role: &str) -> Person {
        let (client, tab, _) = tenant(cell, &format!("a-{role}"), role);
        Person { client, tab, access: None }
    }

    /// An operator without a project or any other role.
    fn create_operator(cell: &Cell, name: &str, access: OperatorAccess) -> Person {
        let user = json!({ "user": { "name": name, "password": "Secret-1" } });
        let id = cell.admin().post("/identity/v3/users", &user).text("/user/id");
        let mut command = vec!["operator", "add", name];
        command.extend((access == ReadOnly).then_some("--read-only"));
        assert_eq!(cell.operator(&command)["operator"]["id"], id);
        let proof = json!({ "methods": ["password"], "password": { "user": { "id": id, "password": "Secret-1" } } });
        let login = json!({ "identity": proof });
        let token = cell.anonymous().post("/identity/v3/auth/tokens", &json!({ "auth": login })).subject_token;
        let tab = Tab::logged_in(cell, &login).expect("a cookie");
        Person { client: cell.anonymous().with_token(&token), tab, access: Some(access) }
    }

    /// A request to the gateway. Without a message, no service acts on it.
    fn encode_call(&self, method: &str, message: Option<Vec<u8>>) -> Vec<u8> {
        let frame = |bytes: Vec<u8>| [&[0][..], &(bytes.len() as u32).to_be_bytes(), &bytes].concat();
        let body = message.map(frame).unwrap_or_default();
        let head = format!(
            "POST /operator/v1{method} HTTP/1.1\r\nHost: cell\r\nMainstay-Target: coordinator/\r\nX-Auth-Token: {}\r\n\
             Content-Length: {}\r\n\r\n",
            self.client.token(),
            body.len()
        );
        [head.into_bytes(), body].concat()
    }

    /// The whole response to a call that must succeed.
    fn call(&self, cell: &Cell, method: &str, message: &impl Message) -> String {
        self.try_call(cell, method, message).unwrap_or_else(|text| panic!("{method}: {text}"))
    }

    fn try_call(&self, cell: &Cell, method: &str, message: &impl Message) -> Result<String, String> {
        let mut connection = cell.raw_endpoint().connect_http();
        connection.send(&self.encode_call(method, Some(message.encode_to_vec()))).expect("it is open");
        let text = String::from_utf8_lossy(&connection.answer(false).expect("an answer").body).into_owned();
        if text.contains("grpc-status:0\n") { Ok(text) } else { Err(text) }
    }

    /// An endless stream whose call has reached the coordinator.
    fn open_stream(&self, cell: &Cell) -> impl BufRead + use<> {
        let method = "/mainstay.operator.v1.PlacementsService/WatchPlacements";
        let mut stream = cell.raw_endpoint().stream();
        stream.write_all(&self.encode_call(method, Some(Vec::new()))).expect("it is open");
        let mut stream = BufReader::new(stream);
        skip_to(&mut stream, "application/grpc");
        stream
    }
}

fn skip_to(stream: &mut impl BufRead, text: &str) {
    // Keepalives never let a read time out, but soon add up to this many lines.
    let mut lines = Read::by_ref(stream).split(b'\n').map_while(Result::ok).take(100);
    assert!(lines.any(|line| String::from_utf8_lossy(&line).contains(text)), "the stream has no {text}");
}

/// The actor of the first entry in the audit log that meets the filter `query`, and whose action ends with `action`.
fn find_actor(reader: &Person, query: &str, action: &str) -> Value {
    until(query, WITHIN, || {
        let page = reader.tab.get(&format!("/console/cell/audit-log?{query}")).body;
        let mut entries = page["entries"].as_array().into_iter().flatten();
        let found = entries.find(|entry| entry["action"].as_str().is_some_and(|it| it.ends_with(action)));
        found.map(|entry| entry["actor"].clone()).ok_or_else(|| page.to_string())
    })
}

/// The routes below `/console/cell`. A router cannot list them, so they are read from its source.
fn list_console_routes() -> Vec<String> {
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("../crates/openstack/api-console/src");
    let modules = std::fs::read_dir(source.join("cell")).expect("a directory").flatten().map(|entry| entry.path());
    let files = modules.chain([source.join("cell.rs"), source.join("load.rs")]);
    let text: String = files.map(|file| std::fs::read_to_string(file).expect("a file")).collect();
    let paths = text.split(".route(").skip(1).filter_map(|rest| rest.split('"').nth(1));
    paths.map(|path| path.trim_start_matches("/console/cell")[1..].to_owned()).collect()
}

fn walk_methods(cell: &Cell, person: &Person) {
    let mut connection = cell.raw_endpoint().connect_http();
    for rule in rpc::authz::TABLE {
        connection.send(&person.encode_call(rule.method, None)).expect("it is open");
        let is_allowed = rule.remote.is_some() && person.access >= rule.remote;
        let status = connection.answer(false).expect("an answer").status;
        assert_eq!(status, if is_allowed { 200 } else { 403 }, "{:?} {}", person.access, rule.method);
    }
}

fn walk_console_routes(person: &Person) {
    let mut walked = 0;
    for route in list_console_routes() {
        for method in ["GET", "POST", "PUT"] {
            // No route that takes parameters acts on these.
            let status = person.tab.send(method, &format!("/console/cell/{route}?since=x"), &[], &Value::Null).status;
            let required = match method {
                _ if status == 405 => continue,
                "GET" if FOR_TENANTS.contains(&route.as_str()) => None,
                "GET" if route == "host-tasks" => Some(Full),
                "POST" | "PUT" if !READING_POSTS.contains(&route.as_str()) => Some(Full),
                _ => Some(ReadOnly),
            };
            assert_eq!([401, 403].contains(&status), person.access < required, "{:?} {method} {route}", person.access);
            walked += 1;
        }
    }
    assert!(walked >= 45, "{walked}");
}

#[test]
fn every_method_and_route_needs_its_operator_role() {
    let cell = Cell::start(1);
    let viewer = Person::create_operator(&cell, "viewer", ReadOnly);
    let full = Person::create_operator(&cell, "olga", Full);
    let admin = Person::create_tenant(&cell, "admin");
    for person in [&admin, &Person::create_tenant(&cell, "member"), &viewer, &full] {
        walk_methods(&cell, person);
        walk_console_routes(person);
        let session = person.tab.get("/console/session").is(200).body;
        assert_eq!(session["operator_role"].as_str(), person.access.map(OperatorAccess::as_str));
    }
    cell.anonymous().get("/operator/v1/session").is(401);
    full.tab.get("/operator/v1/session").is(401);
    assert_eq!(find_actor(&viewer, "user=a-admin&outcome=denied", "AgentService/Perform")["type"], "user");

    let mut request = admin.client.server("web");
    request["server"]["user_data"] = json!("c2VjcmV0");
    let server = admin.client.post("/compute/v2.1/servers", &request).text("/server/id");
    admin.client.reaches(&server, "ACTIVE");
    let shown = viewer.tab.get(&format!("/console/api/compute/v2.1/servers/{server}")).is(200);
    assert_eq!(shown.text("/server/mainstay:console/refusals/start"), "The server is active, and must be stopped.");
    assert_eq!(shown.text("/server/mainstay:console/protection/improvement"), "schedule-backups");
    let image = admin.client.post("/image/v2/images", &json!({ "visibility": "private" })).text("/id");
    let api = |person: &Person, method: &str, path: &str| {
        person.tab.send(
            method,
            &format!("/console/api/{path}"),
            &[("OpenStack-API-Version", "compute 2.60")],
            &Value::Null,
        )
    };
    let path = format!("compute/v2.1/servers/{server}");
    for read in [path.as_str(), "compute/v2.1/servers/detail?all_tenants=1"] {
        let shown = api(&viewer, "GET", read).is(200).body.to_string();
        assert!(shown.contains("node-1") && !shown.contains("c2VjcmV0"), "{shown}");
    }
    assert!(api(&full, "GET", &path).body.to_string().contains("c2VjcmV0"));
    for secret in [format!("{path}/os-server-password"), format!("image/v2/images/{image}/file")] {
        assert!(api(&full, "GET", &secret).status < 300, "{secret}");
        assert!(api(&viewer, "GET", &secret).status >= 400, "{secret}");
    }
    viewer.tab.get(&format!("/console/cell/why?server={server}")).is(200);
    assert!(api(&viewer, "DELETE", &path).status >= 400);
    assert!(full.client.delete(&format!("/{path}")).status >= 400, "the token itself is no administrator's");
    api(&full, "DELETE", &path).is(204);
    assert_eq!(
        find_actor(&viewer, &format!("user=olga&resource={server}&outcome=success"), "}")["id"],
        "operator/olga@Default"
    );
}

fn assert_unix_user_is_recorded(cell: &Cell, viewer: &Person) {
    let output = cell.command(&["console", "login"]).env("SUDO_USER", "ada").output().expect("it runs");
    let url = String::from_utf8(output.stdout).expect("text");
    let ticket = url.trim().split_once("#ticket=").expect("a URL").1;
    let tab = Tab::logged_in(cell, &json!({ "ticket": ticket })).expect("a cookie");
    tab.send("POST", "/console/cell/operators", &[], &json!({ "holder": { "name": "admin" } })).is(200);
    for action in ["ConsoleService/CreateLogin", "console session web", "/console/cell/operators"] {
        let actor = find_actor(viewer, "user=operator/admin", action);
        assert!(actor["unix_user"].as_str().is_some_and(|user| user.contains("ada as ")), "{action}: {actor}");
    }
    let token = tab.cookie.split_once('=').expect("a value").1;
    cell.anonymous().with_token(token).get("/operator/v1/session").is(403);
}

#[test]
fn gateway_names_the_person_and_ends_with_the_role() {
    let mut cell = Cell::start(1);
    cell.stop();
    cell.wait_agents_exit();
    let mut processes = SplitCell::start(&cell, 1);
    cell.nodes_up(1);
    let viewer = Person::create_operator(&cell, "viewer", ReadOnly);
    let full = Person::create_operator(&cell, "Zoë; O", Full);
    let author = "operator/Zoë; O@Default";
    assert_eq!(find_actor(&viewer, "resource=read-only+for+user+viewer", "AddOperator")["id"], "operator/admin");

    let key = "status.webhook".to_owned();
    let set =
        SetConfigRequest { key: key.clone(), value: format!("{}/hook-secret", cell.url()), scope: "cell".to_owned() };
    full.call(&cell, &format!("{SERVICE}/SetConfig"), &set);
    assert_eq!(find_actor(&viewer, "resource=status.webhook", "OperatorService/SetConfig")["id"], author);
    for person in [&viewer, &full] {
        let history = person.call(&cell, &format!("{SERVICE}/ConfigHistory"), &ConfigHistoryRequest::default());
        assert!(history.contains(author), "{history}");
        let values = person.call(&cell, &format!("{SERVICE}/GetConfig"), &GetConfigRequest::default());
        let explain = ExplainConfigRequest { key: key.clone(), ..<_>::default() };
        for shown in [history, values, person.call(&cell, &format!("{SERVICE}/ExplainConfig"), &explain)] {
            assert_eq!(shown.contains("hook-secret"), person.access == Some(Full), "{shown}");
        }
    }
    let drain = DrainRequest { node: "node-1".to_owned(), at_once: 1 };
    full.call(&cell, "/mainstay.maintenance.v1.MaintenanceService/Drain", &drain);
    assert_eq!(find_actor(&viewer, "resource=node-1", "MaintenanceService/Drain")["id"], author);
    // The history takes its actor from the operation's signature.
    until("the drain's history", WITHIN, || {
        let history = viewer.tab.get("/console/cell/history").body.to_string();
        if history.contains(author) { Ok(()) } else { Err(history) }
    });
    assert_unix_user_is_recorded(&cell, &viewer);

    let mut stream = full.open_stream(&cell);
    cell.operator(&["operator", "remove", "Zoë; O@default"]);
    skip_to(&mut stream, "grpc-status:16");
    full.tab.get("/console/cell/status").is(403);
    cell.operator(&["operator", "add", "Zoë; O"]);
    let mut stream = full.open_stream(&cell);
    let own_token = [("X-Subject-Token", full.client.token())];
    full.client.send("DELETE", "/identity/v3/auth/tokens", &own_token, None).expect("an answer").is(204);
    skip_to(&mut stream, "grpc-status:16");

    let admin = cell.admin();
    // If the store's last commit has reached only the coordinator, the API must refuse: it could be a revocation.
    let nodes = until("a call without the store", WITHIN, || {
        // After a restart of the store, the API may reconnect later than the coordinator. This read waits for its view.
        let flavors = admin.ask("GET", "/compute/v2.1/flavors", None)?;
        if flavors.status != 200 {
            return Err(flavors.body.to_string());
        }
        processes.kill("store");
        viewer.try_call(&cell, &format!("{SERVICE}/ListNodes"), &()).inspect_err(|_| {
            processes.run("store");
            cell.nodes_up(1);
        })
    });
    assert!(nodes.contains("node-1"));
}
