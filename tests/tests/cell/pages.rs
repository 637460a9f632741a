//! The web console without a browser: authentication, the data that each user receives, and the end of a session.

mod history;
mod load;
mod named_operators;
mod operator_routes;
mod tenant_routes;

use std::io::{BufRead, BufReader, Write};
use std::time::Duration;

use cell_tests::{Answer, Cell, Client, until};
use serde_json::{Value, json};

/// A browser tab: sends requests with its session cookie.
struct Tab {
    client: Client,
    cookie: String,
}

impl Tab {
    fn logged_in(cell: &Cell, login: &Value) -> Result<Tab, u16> {
        let anonymous = Tab { client: cell.anonymous(), cookie: String::new() };
        anonymous.then(login)
    }

    fn then(&self, login: &Value) -> Result<Tab, u16> {
        let answer = self.send("POST", "/console/session", &[], login);
        let set = answer.headers.get("set-cookie").ok_or(answer.status)?;
        assert!(["Secure", "HttpOnly", "SameSite=Strict"].iter().all(|word| set.contains(word)), "{set}");
        Ok(Tab { client: self.client.clone(), cookie: set.split(';').next().unwrap_or_default().to_owned() })
    }

    fn send(&self, method: &str, path: &str, more: &[(&str, &str)], body: &Value) -> Answer {
        let headers = [&[("X-Mainstay-Console", "1"), ("Cookie", &self.cookie)], more].concat();
        let body = (!body.is_null()).then(|| body.to_string());
        self.client.send(method, path, &headers, body.as_deref().map(str::as_bytes)).expect("an answer")
    }

    fn get(&self, path: &str) -> Answer {
        self.send("GET", path, &[], &Value::Null)
    }

    /// The messages of its event stream after the first one.
    fn event_stream(&self, cell: &Cell) -> impl Iterator<Item = String> + use<> {
        let mut stream = cell.raw_endpoint().stream();
        let cookie = &self.cookie;
        let head = format!("Host: cell\r\nX-Mainstay-Console: 1\r\nCookie: {cookie}\r\nConnection: close");
        write!(stream, "GET /console/live HTTP/1.1\r\n{head}\r\n\r\n").expect("it is open");
        let mut lines = BufReader::new(stream).lines().map_while(Result::ok).filter(|line| line.starts_with('{'));
        assert_eq!(lines.next().as_deref(), Some(r#"{"changed":[],"events":[],"missed":0}"#));
        lines
    }
}

/// A new user with `role` in a new project: its client, its tab, and the path of that assignment.
fn tenant(cell: &Cell, name: &str, role: &str) -> (Client, Tab, String) {
    let admin = cell.admin();
    let project = admin.post("/identity/v3/projects", &json!({ "project": { "name": name } })).text("/project/id");
    let user = json!({ "name": name, "password": "Secret-1", "domain_id": "default" });
    let user = admin.post("/identity/v3/users", &json!({ "user": user })).text("/user/id");
    let role = admin.get(&format!("/identity/v3/roles?name={role}")).text("/roles/0/id");
    let grant = format!("/identity/v3/projects/{project}/users/{user}/roles/{role}");
    admin.ask("PUT", &grant, None).expect("an answer").is(204);
    let proof = json!({ "methods": ["password"], "password": { "user": { "id": user, "password": "Secret-1" } } });
    let unscoped = Tab::logged_in(cell, &json!({ "identity": proof })).expect("a cookie");
    let tab = unscoped.then(&json!({ "project": project })).expect("another one");
    unscoped.get("/console/session").is(401);
    (cell.anonymous().login(name, "Secret-1", name), tab, grant)
}

fn ticket(cell: &Cell) -> Value {
    let address = cell.operator(&["console", "login"]);
    json!({ "ticket": address["url"].as_str().and_then(|url| url.split_once("/#ticket=")).expect("an address").1 })
}

#[test]
fn operator_login_needs_a_single_use_ticket() {
    let mut cell = Cell::start(2);
    let (used, unused) = (ticket(&cell), ticket(&cell));
    let operator = Tab::logged_in(&cell, &used).expect("a cookie");
    cell.kill();
    cell.run();
    for wrong in [used, json!({ "ticket": "" }), json!({ "ticket": "99999999999-00" })] {
        assert_eq!(Tab::logged_in(&cell, &wrong).err(), Some(401), "{wrong}");
    }
    Tab::logged_in(&cell, &unused).expect("the ticket survived the restart");
    cell.nodes_up(2);
    operator.send("POST", "/console/cell/audit", &[], &Value::Null).is(200);
    assert_eq!(operator.get("/console/cell/status").is(200).body["last_audit"]["found"], 0);

    let (_, administrator, _) = tenant(&cell, "boss", "admin");
    for question in ["status", "nodes", "operations", "operation?id=x", "trace?subject=x", "why-not?server=x"] {
        administrator.get(&format!("/console/cell/{question}")).is(403);
    }
    for command in ["audit", "retry?id=x"] {
        administrator.send("POST", &format!("/console/cell/{command}"), &[], &Value::Null).is(403);
    }
    operator.send("DELETE", "/console/session", &[], &Value::Null).is(204);
    operator.get("/console/cell/status").is(401);
    operator.get("/console/api/compute/v2.1/servers").is(401);
}

#[test]
fn cookie_is_same_origin_and_tokens_do_not_leak() {
    let cell = Cell::start(1);
    let (client, tab, _) = tenant(&cell, "shop", "member");
    let servers = "/console/api/compute/v2.1/servers";
    tab.send("GET", servers, &[("Origin", &cell.url())], &Value::Null).is(200);
    for foreign in [("Origin", "https://127.0.0.1:1"), ("Origin", "null"), ("Sec-Fetch-Site", "same-site")] {
        tab.send("POST", servers, &[foreign], &client.server("forged")).is(403);
    }
    let bare =
        |path: &str, headers: &[(&str, &str)]| cell.anonymous().send("GET", path, headers, None).expect("an answer");
    bare(servers, &[("Cookie", &tab.cookie)]).is(403);
    bare("/compute/v2.1/servers", &[("Cookie", &tab.cookie)]).is(401);
    let checked = [("X-Subject-Token", client.token())];
    let checked = tab.send("GET", "/console/api/identity/v3/auth/tokens", &checked, &Value::Null).is(200);
    assert!(!checked.headers.contains_key("x-subject-token"));

    let page = bare("/servers/any", &[("Accept", "text/html")]).is(200);
    assert!(page.headers["content-security-policy"].starts_with("default-src 'none'; script-src 'self';"));
    assert_eq!(bare("/", &[]).is(404).body["error"]["code"], 404, "API clients still get a JSON error");
    let script = bare("/console/app.js", &[]).is(200);
    bare("/console/app.js", &[("If-None-Match", &script.headers["etag"])]).is(304);
}

#[test]
fn tenant_sees_own_resources_and_no_nodes() {
    let cell = Cell::start(2);
    let ((client, tab, grant), admin) = (tenant(&cell, "shop", "member"), cell.admin());
    let mut stream = tab.event_stream(&cell);
    let theirs = admin.create("detail.json");
    admin.reaches(&theirs, "ACTIVE");
    let own = client.create("own");
    let mut received = String::new();
    while !received.contains("compute.instance.create.end") {
        received += &stream.next().expect("the stream stays open");
    }
    for question in
        [format!("why?server={own}"), format!("reach?from={own}&to={own}"), "what-if?flavor=1&count=2".into()]
    {
        received += &tab.get(&format!("/console/cell/{question}")).is(200).body.to_string();
    }
    assert!(received.contains(&format!("server/{own}")) && received.contains(r#""fit":2"#), "{received}");
    assert!([&theirs, "detail.json", "node-"].iter().all(|secret| !received.contains(secret)), "{received}");
    for other in [&theirs, "detail.json", "detail", ""] {
        tab.get(&format!("/console/cell/why?server={other}")).is(404);
        tab.get(&format!("/console/cell/reach?from={own}&to={other}")).is(404);
    }
    tab.get("/console/cell/what-if?flavor=1&count=100000").is(400);

    admin.delete(&grant).is(204);
    assert!(stream.take(5).count() < 5, "the stream ends when the role is revoked");
    tab.get("/console/session").is(401);
}

#[test]
fn stream_omits_other_projects_changes() {
    let cell = Cell::start(1);
    let ((own, tab, own_grant), (other, _, other_grant)) = (tenant(&cell, "a", "member"), tenant(&cell, "b", "member"));
    let admin = cell.admin();
    let reader = admin.get("/identity/v3/roles?name=reader").text("/roles/0/id");
    let changes = |client: &Client, grant: &str| {
        let (assigned, _) = grant.rsplit_once('/').expect("a role at its end");
        let project = grant.split('/').nth(4).expect("a project");
        let key = json!({ "keypair": { "name": "key" } });
        assert!(client.post("/compute/v2.1/os-keypairs", &key).status < 300);
        let server = client.create("it");
        client.reaches(&server, "ACTIVE");
        let volume = client.post("/volume/v3/volumes", &json!({ "volume": { "size": 1 } })).is(202).text("/volume/id");
        until("the volume is attached", Duration::from_secs(30), || {
            let request = json!({ "volumeAttachment": { "volumeId": volume } });
            let answer = client.post(&format!("/compute/v2.1/servers/{server}/os-volume_attachments"), &request);
            if answer.status < 300 { Ok(()) } else { Err(answer.body.to_string()) }
        });
        for (path, body, status) in [
            (format!("/compute/v2.1/os-quota-sets/{project}"), Some(json!({ "quota_set": { "cores": 7 } })), 200),
            (format!("/network/v2.0/quotas/{project}"), Some(json!({ "quota": { "router": 7 } })), 200),
            (format!("{assigned}/{reader}"), None, 204),
        ] {
            admin.ask("PUT", &path, body.as_ref()).expect("an answer").is(status);
        }
    };
    let mut stream = tab.event_stream(&cell);
    let mut received_up_to = |flavor: &str| {
        let flavor = json!({ "flavor": { "name": flavor, "ram": 64, "vcpus": 1, "disk": 1 } });
        admin.post("/compute/v2.1/flavors", &flavor).is(200);
        let mut received = String::new();
        while !received.contains(r#""flavor""#) {
            received += &stream.next().expect("the stream stays open");
        }
        let tables = ["key pair", "volume", "attachment of a volume", "quota", "network quota", "role assignment"];
        tables.map(|table| received.contains(&format!("\"{table}\"")))
    };
    changes(&other, &other_grant);
    assert_eq!(received_up_to("first"), [false; 6]);
    changes(&own, &own_grant);
    assert_eq!(received_up_to("second"), [true; 6]);
}

#[test]
fn console_within_a_page_ends_with_its_login() {
    let cell = Cell::start(1);
    let (client, tab, _) = tenant(&cell, "shop", "member");
    let server = client.create("it");
    client.reaches(&server, "ACTIVE");
    let request = json!({ "remote_console": { "protocol": "serial", "type": "serial" } });
    let path = format!("/console/api/compute/v2.1/servers/{server}/remote-consoles");
    let url =
        tab.send("POST", &path, &[("OpenStack-API-Version", "compute 2.96")], &request).text("/remote_console/url");
    let url: tungstenite::http::Uri = format!("{url}&within=page").parse().expect("an address");
    let request = tungstenite::ClientRequestBuilder::new(url).with_header("Cookie", &tab.cookie);
    let foreign = request.clone().with_header("Origin", "https://127.0.0.1:1");
    assert!(tungstenite::client(foreign, cell.raw_endpoint().stream()).is_err());
    let (mut socket, _) = tungstenite::client(request, cell.raw_endpoint().stream()).expect("a console");
    tab.send("DELETE", "/console/session", &[], &Value::Null).is(204);
    let end = std::iter::repeat_with(|| socket.read()).take(10).find_map(Result::err);
    let is_silence = |error: &std::io::Error| error.kind() == std::io::ErrorKind::WouldBlock;
    assert!(end.is_some_and(|end| !matches!(&end, tungstenite::Error::Io(error) if is_silence(error))));
}

#[test]
fn stream_includes_projects_granted_by_group() {
    let cell = Cell::start(1);
    let ((own, tab, own_grant), (_, _, other_grant)) = (tenant(&cell, "a", "member"), tenant(&cell, "b", "member"));
    let part = |grant: &str, at: usize| grant.split('/').nth(at).expect("a part of the path").to_owned();
    let (user, role, other) = (part(&own_grant, 6), part(&own_grant, 8), part(&other_grant, 4));
    let admin = cell.admin();
    let group = admin.post("/identity/v3/groups", &json!({ "group": { "name": "team" } })).is(201).text("/group/id");
    let (mut stream, mut marks) = (tab.event_stream(&cell), 0);
    // A new key pair marks the end of the messages about one change.
    let mut received_after = |method: &str, path: &str, body: Option<Value>| {
        assert!(admin.ask(method, &format!("/identity/v3/{path}"), body.as_ref()).expect("an answer").status < 300);
        marks += 1;
        own.post("/compute/v2.1/os-keypairs", &json!({ "keypair": { "name": format!("key-{marks}") } }));
        let mut received = String::new();
        while !received.contains("key pair") {
            received += &stream.next().expect("the stream stays open");
        }
        ["project", "role assignment", "membership"].into_iter().filter(|it| received.contains(it)).collect::<Vec<_>>()
    };
    let (project, named) = (format!("projects/{other}"), |name: &str| Some(json!({ "project": { "name": name } })));
    let (grant, member) = (format!("{project}/groups/{group}/roles/{role}"), format!("groups/{group}/users/{user}"));
    assert_eq!(received_after("PATCH", &project, named("strange")), [""; 0]);
    assert_eq!(received_after("PUT", &format!("groups/{group}/users/{}", part(&other_grant, 6)), None), [""; 0]);
    assert_eq!(received_after("PUT", &member, None), ["membership"]);
    assert_eq!(received_after("PUT", &grant, None), ["role assignment"]);
    assert_eq!(received_after("PATCH", &project, named("known")), ["project"]);
    assert_eq!(received_after("DELETE", &member, None), ["membership"]);
    assert_eq!(received_after("DELETE", &grant, None), [""; 0]);
}

#[test]
fn tenant_reads_which_of_its_rules_stops_a_packet() {
    let cell = Cell::start(1);
    let (client, tab, _) = tenant(&cell, "shop", "member");
    client.post("/network/v2.0/security-groups", &json!({ "security_group": { "name": "closed" } })).is(201);
    let mut closed = client.server("closed");
    closed["server"]["security_groups"] = json!([{ "name": "closed" }]);
    let (from, to) = (client.create("open"), client.post("/compute/v2.1/servers", &closed).is(202).text("/server/id"));
    [&from, &to].into_iter().for_each(|server| drop(client.reaches(server, "ACTIVE")));
    let explanation = tab.get(&format!("/console/cell/reach?from={from}&to={to}")).is(200).body;
    let because = explanation["tries"][0]["because"].to_string();
    assert!(explanation["tries"][0]["reached"] == false && because.contains("no rule of the groups"), "{explanation}");
}
