//! Every request that changes something has one audit log entry, and no entry contains a secret.
//!
//! One resource of each type is created. Then each `PUT`, `PATCH` and `DELETE` of the route table is tried on them with a few
//! generic bodies, so that new routes are covered automatically.

use std::collections::BTreeMap;
use std::time::Duration;

use cell_tests::{Answer, Cell, Client, Route, until};
use serde_json::{Value, json};

use super::fixture::{distinct_routes, with_ids};

const SECRET: &str = "Pl4nted-s3cret";
const WITHIN: Duration = Duration::from_secs(60);

/// The collection, the body and the pointer to the id of each resource. `$NAME` is the id of the one in that collection.
const CREATES: &[(&str, &str, &str)] = &[
    ("/identity/v3/domains", r#"{"domain":{"name":"own","enabled":false}}"#, "/domain/id"),
    ("/identity/v3/projects", r#"{"project":{"name":"own"}}"#, "/project/id"),
    ("/identity/v3/users", r#"{"user":{"name":"own","password":"$secret"}}"#, "/user/id"),
    ("/identity/v3/groups", r#"{"group":{"name":"own"}}"#, "/group/id"),
    ("/identity/v3/roles", r#"{"role":{"name":"own"}}"#, "/role/id"),
    ("/identity/v3/regions", r#"{"region":{}}"#, "/region/id"),
    ("/identity/v3/services", r#"{"service":{"name":"own","type":"own"}}"#, "/service/id"),
    (
        "/identity/v3/endpoints",
        r#"{"endpoint":{"service_id":"$services","interface":"public","url":"https://own.test/"}}"#,
        "/endpoint/id",
    ),
    (
        "/identity/v3/credentials",
        r#"{"credential":{"user_id":"$users","type":"cert","blob":"$secret"}}"#,
        "/credential/id",
    ),
    // The load balancer has its own subnet, since its port would block the deletion of the next one.
    ("/network/v2.0/networks", r#"{"network":{"name":"balanced"}}"#, "/network/id"),
    (
        "/network/v2.0/subnets",
        r#"{"subnet":{"network_id":"$networks","cidr":"10.7.0.0/24","ip_version":4}}"#,
        "/subnet/id",
    ),
    ("/load-balancer/v2/lbaas/loadbalancers", r#"{"loadbalancer":{"vip_subnet_id":"$subnets"}}"#, "/loadbalancer/id"),
    (
        "/load-balancer/v2/lbaas/listeners",
        r#"{"listener":{"loadbalancer_id":"$loadbalancers","protocol":"HTTP","protocol_port":80}}"#,
        "/listener/id",
    ),
    (
        "/load-balancer/v2/lbaas/pools",
        r#"{"pool":{"listener_id":"$listeners","protocol":"HTTP","lb_algorithm":"SOURCE_IP"}}"#,
        "/pool/id",
    ),
    (
        "/load-balancer/v2/lbaas/healthmonitors",
        r#"{"healthmonitor":{"pool_id":"$pools","type":"TCP","delay":5,"timeout":3,"max_retries":1}}"#,
        "/healthmonitor/id",
    ),
    (
        "/load-balancer/v2/lbaas/l7policies",
        r#"{"l7policy":{"listener_id":"$listeners","action":"REJECT"}}"#,
        "/l7policy/id",
    ),
    // The trunk's parent is on that network too, since it cannot be deleted before the trunk.
    ("/network/v2.0/ports", r#"{"port":{"network_id":"$networks"}}"#, "/port/id"),
    ("/network/v2.0/trunks", r#"{"trunk":{"port_id":"$ports"}}"#, "/trunk/id"),
    ("/network/v2.0/networks", r#"{"network":{"name":"own"}}"#, "/network/id"),
    (
        "/network/v2.0/subnets",
        r#"{"subnet":{"network_id":"$networks","cidr":"10.9.0.0/24","ip_version":4}}"#,
        "/subnet/id",
    ),
    ("/network/v2.0/ports", r#"{"port":{"network_id":"$networks"}}"#, "/port/id"),
    ("/network/v2.0/routers", r#"{"router":{"name":"own"}}"#, "/router/id"),
    ("/network/v2.0/security-groups", r#"{"security_group":{"name":"own"}}"#, "/security_group/id"),
    (
        "/network/v2.0/security-group-rules",
        r#"{"security_group_rule":{"security_group_id":"$security-groups","direction":"ingress"}}"#,
        "/security_group_rule/id",
    ),
    ("/network/v2.0/address-groups", r#"{"address_group":{"name":"own"}}"#, "/address_group/id"),
    ("/network/v2.0/qos/policies", r#"{"policy":{"name":"own"}}"#, "/policy/id"),
    ("/network/v2.0/address-scopes", r#"{"address_scope":{"name":"own","ip_version":4}}"#, "/address_scope/id"),
    ("/network/v2.0/subnetpools", r#"{"subnetpool":{"name":"own","prefixes":["10.8.0.0/16"]}}"#, "/subnetpool/id"),
    ("/image/v2/images", r#"{"name":"own","disk_format":"raw","container_format":"bare"}"#, "/id"),
    ("/image/v2/metadefs/namespaces", r#"{"namespace":"own"}"#, "/namespace"),
    ("/compute/v2.1/flavors", r#"{"flavor":{"name":"own","ram":64,"vcpus":1,"disk":1}}"#, "/flavor/id"),
    ("/compute/v2.1/os-keypairs", r#"{"keypair":{"name":"own"}}"#, "/keypair/name"),
    ("/compute/v2.1/os-aggregates", r#"{"aggregate":{"name":"own"}}"#, "/aggregate/id"),
    (
        "/compute/v2.1/os-server-groups",
        r#"{"server_group":{"name":"own","policies":["affinity"]}}"#,
        "/server_group/id",
    ),
    ("/key-manager/v1/secrets", r#"{"payload":"$secret","payload_content_type":"text/plain"}"#, "/secret_ref"),
    ("/key-manager/v1/containers", r#"{"type":"generic"}"#, "/container_ref"),
    ("/placement/resource_providers", r#"{"name":"own"}"#, "/uuid"),
    ("/volume/v3/types", r#"{"volume_type":{"name":"own"}}"#, "/volume_type/id"),
    ("/volume/v3/qos-specs", r#"{"qos_specs":{"name":"own"}}"#, "/qos_specs/id"),
    ("/volume/v3/volumes", r#"{"volume":{"name":"own","size":1}}"#, "/volume/id"),
];

/// Requests that succeed here without changing anything, because there is nothing to delete.
const UNCHANGING: &[&str] = &[
    "DELETE /compute/v2.1/os-quota-sets/{project}",
    "DELETE /compute/v2.1/servers/{id}/os-server-password",
    "DELETE /identity/v3/domains/{domain_id}/config",
    "DELETE /key-manager/v1/secrets/{id}/metadata/{key}",
    "DELETE /load-balancer/v2/lbaas/quotas/{project}",
    "DELETE /load-balancer/v2/quotas/{project}",
    "DELETE /network/v2.0/quotas/{project}",
    "DELETE /placement/resource_providers/{id}/traits",
];
/// The request that also deletes another resource, the user's credential, in a second commit.
const TWO_CHANGES: &str = "DELETE /identity/v3/users/{user_id}";

/// A client that remembers its successful requests.
struct Tour {
    admin: Client,
    /// The id of a resource, by the path segment before it.
    ids: BTreeMap<String, String>,
    /// The method and route of each request, by its id.
    succeeded: BTreeMap<String, String>,
}

impl Tour {
    fn send(&mut self, method: &str, (route, path): (&str, &str), body: Option<&Value>) -> Answer {
        let version = [("OpenStack-API-Version", "compute 2.55, volume 3.60, placement 1.39")];
        let body = body.map(Value::to_string);
        let answer = self.admin.send(method, path, &version, body.as_deref().map(str::as_bytes)).expect("an answer");
        if answer.status < 300 {
            self.succeeded.insert(answer.request_id.clone(), format!("{method} {route}"));
        }
        answer
    }

    fn create_all(&mut self) {
        for (path, body, pointer) in CREATES {
            let with_secret = body.replace("$secret", SECRET);
            let body = self.ids.iter().fold(with_secret, |body, (name, id)| body.replace(&format!("${name}"), id));
            let answer =
                self.send("POST", (path, path), Some(&serde_json::from_str(&body).expect("JSON"))).is_created();
            let id = answer.body.pointer(pointer).expect("the id").to_string();
            // The key manager returns a URL.
            let id = id.rsplit('/').next().unwrap_or_default();
            self.ids.insert(path.rsplit('/').next().unwrap_or_default().to_owned(), id.trim_matches('"').to_owned());
        }
    }

    /// Tries bodies until one succeeds.
    fn try_route(&mut self, route: &Route) {
        let path = with_ids(&route.path, |word, _| self.ids.get(word).map_or("own", String::as_str).to_owned());
        let text = format!("text-{}", self.succeeded.len());
        let mut bodies = vec![None];
        if route.method != "DELETE" {
            let word = route.path.rsplit('/').find(|word| !word.starts_with('{')).unwrap_or_default().replace('-', "_");
            let one = word.trim_start_matches("os_").trim_end_matches('s');
            let generic = [
                json!({ one: { "description": text } }),
                json!({ one: { "name": text } }),
                json!({ "volume_type": { "description": text } }),
                json!({ "metadata": { "own": text } }),
                json!({ "meta": { "own": text } }),
                json!({ "tags": [text] }),
                json!({ "read": { "users": [text] } }),
                json!({ "name": text }),
            ];
            bodies.splice(0..0, generic.map(Some));
        }
        bodies.iter().any(|body| self.send(&route.method, (&route.path, &path), body.as_ref()).status < 300);
    }
}

/// The whole log, once it has an entry for which `is_last` holds.
fn entries(cell: &Cell, is_last: impl Fn(&Value) -> bool) -> Vec<Value> {
    until("the audit log has the entry", WITHIN, || {
        let (_, text) = cell.operator_text(&["audit", "log", "--json", "--limit", "10000"]);
        let all: Vec<Value> = text.lines().filter_map(|line| serde_json::from_str(line).ok()).collect();
        if all.iter().any(&is_last) { Ok(all) } else { Err(text) }
    })
}

/// A resource that is stored in its parent's record is the main resource of its own requests, and of no others.
fn assert_children_are_named(all: &[Value]) {
    for (collection, expected) in [
        ("listeners", "listener HTTP 80"),
        ("pools", "pool HTTP SOURCE_IP"),
        ("healthmonitors", "health monitor TCP check of pool HTTP SOURCE_IP"),
        ("l7policies", "L7 policy REJECT"),
        ("security-group-rules", "security group rule ingress IPv4 any protocol from anywhere"),
        ("loadbalancers", "load balancer "),
    ] {
        let is_request = |entry: &&Value| {
            let mut segments = entry["action"].as_str().unwrap_or_default().rsplit('/');
            segments.find(|segment| !segment.starts_with('{')) == Some(collection)
        };
        let main: Vec<&Value> = all.iter().filter(is_request).map(|entry| &entry["resources"][0]).collect();
        assert_eq!(["type", "name"].map(|field| main[0][field].as_str().unwrap_or_default()).join(" "), expected);
        assert!(main.len() > 1 && main.iter().all(|resource| resource["id"] == main[0]["id"]), "{main:?}");
    }
    let deleted = all.iter().map(|entry| &entry["resources"][0]).filter(|main| main["detail"] == "deleted");
    assert_eq!(deleted.filter(|main| main["type"] == "health monitor").count(), 1);
}

#[test]
fn each_successful_change_is_audited_once() {
    let cell = Cell::start(1);
    let admin = cell.admin();
    let ids = BTreeMap::from([("v3".to_owned(), admin.project.clone())]);
    let mut tour = Tour { admin: admin.clone(), ids, succeeded: BTreeMap::new() };
    tour.create_all();
    let mut server = admin.server("own");
    server["server"]["adminPass"] = SECRET.into();
    let servers = "/compute/v2.1/servers";
    let server = tour.send("POST", (servers, servers), Some(&server)).is(202).text("/server/id");
    admin.reaches(&server, "ACTIVE");
    cell_tests::Storage(admin.clone()).becomes("volume", &tour.ids["volumes"], "available");
    tour.ids.insert("servers".to_owned(), server);

    let mut routes = distinct_routes(&cell);
    routes.retain(|route| ["PUT", "PATCH", "DELETE"].contains(&route.method.as_str()));
    // The parts of a resource are deleted before it.
    routes.sort_by_key(|route| {
        // These are parts too, although their paths are not nested.
        let is_part =
            ["/healthmonitors/", "/l7policies/", "/security-group-rules/"].iter().any(|part| route.path.contains(part));
        (route.method == "DELETE", !is_part, std::cmp::Reverse(route.path.split('/').count()))
    });
    routes.iter().for_each(|route| tour.try_route(route));
    assert!(tour.succeeded.len() > 100, "only {} requests have succeeded", tour.succeeded.len());

    let last = admin.post("/identity/v3/regions", &json!({ "region": {} })).is(201).request_id;
    let all = entries(&cell, |entry| entry["request_id"] == last);
    let wrong = tour.succeeded.iter().filter_map(|(id, request)| {
        let own: Vec<_> = all.iter().filter(|entry| entry["request_id"] == *id).collect();
        let expected = usize::from(!UNCHANGING.contains(&request.as_str())) + usize::from(request == TWO_CHANGES);
        let is_complete = |entry: &&Value| {
            let has_resource = entry["resources"][0]["id"].as_str().is_some_and(|id| !id.is_empty());
            has_resource && entry["action"] == *request && entry["actor"]["name"] == "admin"
        };
        (own.len() != expected || !own.iter().all(is_complete)).then(|| format!("{request}: {}", json!(own)))
    });
    assert_eq!(wrong.collect::<Vec<_>>().join("\n"), "");
    assert_children_are_named(&all);
    let text = json!(all).to_string();
    assert!([SECRET, admin.token(), "PRIVATE KEY"].iter().all(|secret| !text.contains(secret)), "{text}");
}

#[test]
fn audited_logins_refusals_and_sessions_name_actors() {
    let cell = Cell::start(1);
    let admin = cell.admin();
    let user = json!({ "user": { "name": "anna", "password": SECRET } });
    let user = admin.post("/identity/v3/users", &user).is(201).text("/user/id");
    let role = admin.get("/identity/v3/roles?name=member").is(200).text("/roles/0/id");
    let grant = format!("/identity/v3/projects/{}/users/{user}/roles/{role}", admin.project);
    admin.ask("PUT", &grant, None).expect("an answer").is(204);
    let wrong = json!({ "name": "mallory", "password": SECRET, "domain": { "id": "default" } });
    let wrong = json!({ "auth": { "identity": { "methods": ["password"], "password": { "user": wrong } } } });
    cell.anonymous().post("/identity/v3/auth/tokens", &wrong).is(401);
    cell.anonymous().with_token(SECRET).get(&format!("/compute/v2.1/servers/{SECRET}?token={SECRET}")).is(401);
    let anna = cell.anonymous().login("anna", SECRET, "admin");
    anna.delete("/compute/v2.1/flavors/1").is(403);

    let body = anna.server("web").to_string();
    let create = || anna.send("POST", "/compute/v2.1/servers", &[("Idempotency-Key", SECRET)], Some(body.as_bytes()));
    let server = create().expect("an answer").is(202).text("/server/id");
    assert!(create().expect("an answer").replayed);
    anna.reaches(&server, "ACTIVE");
    let console = json!({ "os-getSerialConsole": { "type": "serial" } });
    let url = anna.post(&format!("/compute/v2.1/servers/{server}/action"), &console).is(200).text("/console/url");
    drop(tungstenite::client(&url, cell.raw_endpoint().stream()).expect("the URL is valid"));
    anna.server_action(&server, &json!({ "changePassword": { "adminPass": SECRET } }));
    anna.server_action(&server, &json!({ "os-stop": null }));
    anna.reaches(&server, "SHUTOFF");

    let login = cell.operator(&["console", "login"]);
    let ticket = login["url"].as_str().and_then(|url| url.split_once("#ticket=")).expect("a URL").1;
    let (page, ticket_body) = (("X-Mainstay-Console", "1"), json!({ "ticket": ticket }).to_string());
    let session = cell.anonymous().send("POST", "/console/session", &[page], Some(ticket_body.as_bytes()));
    let session = session.expect("an answer").is(200);
    let cookie = ("Cookie", session.headers["set-cookie"].split(';').next().unwrap());
    let path = format!("/console/api/compute/v2.1/servers/{server}");
    cell.anonymous().send("DELETE", &path, &[page, cookie], None).expect("an answer").is(204);
    cell.operator(&["config", "set", "api.connections_max", "999"]);

    let summary = |entry: &Value| {
        let fields = ["/actor/type", "/actor/name", "/action", "/resources/0/name", "/outcome", "/client"];
        let texts = fields.iter().filter_map(|field| entry.pointer(field)?.as_str()).filter(|text| !text.is_empty());
        texts.collect::<Vec<_>>().join(" | ")
    };
    // The session's entry is written in the background, so it may follow the command's.
    entries(&cell, |entry| entry["action"] == "console session web");
    let all = entries(&cell, |entry| entry["action"] == "OperatorService/SetConfig");
    let operator = all.iter().find(|entry| entry["action"] == "ConsoleService/CreateLogin").expect("its entry");
    let operator = format!("operator | {}", operator["actor"]["name"].as_str().expect("a name"));
    let action = "user | anna | POST /compute/v2.1/servers/{id}/action";
    let expected = [
        "user | admin | PUT /identity/v3/projects/{project_id}/users/{user_id}/roles/{role_id} | role member for user anna \
         on project admin | success"
            .to_owned(),
        "anonymous | mallory | login | denied".to_owned(),
        "anonymous | GET /compute/v2.1/servers/{id} | denied".to_owned(),
        "user | anna | login | success".to_owned(),
        "user | anna | DELETE /compute/v2.1/flavors/{id} | denied".to_owned(),
        "user | anna | POST /compute/v2.1/servers | web | success".to_owned(),
        format!("{action} os-getSerialConsole | serial | success"),
        "user | anna | console session serial | web | success".to_owned(),
        format!("{action} changePassword | web | success"),
        format!("{action} os-stop | web | success"),
        format!("{operator} | console session web | success"),
        format!("{operator} | DELETE /compute/v2.1/servers/{{id}} | web | success"),
        format!("{operator} | OperatorService/SetConfig | api.connections_max | success"),
    ];
    let summaries: Vec<String> = all.iter().map(summary).collect();
    let count = |line: &str| summaries.iter().filter(|summary| **summary == format!("{line} | 127.0.0.1")).count();
    let wrong: Vec<_> = expected.iter().filter(|line| count(line) != 1).collect();
    assert!(wrong.is_empty(), "not logged once: {wrong:#?}\nin {summaries:#?}");
    let text = json!(all).to_string();
    let secrets = [SECRET, anna.token(), ticket, cookie.1.split_once('=').unwrap().1, url.rsplit('=').next().unwrap()];
    assert!(secrets.iter().all(|secret| !text.contains(secret)), "{text}");
}
