//! A fixture cell with one resource of each type, owned by the administrator, and a raw client for its routes.

use std::collections::BTreeMap;
use std::time::Duration;

use cell_tests::{Cell, Client, RawConnection, RawEndpoint, RawResponse, Route, token_key};
use identity::SigningKey;
use identity::token::{self, Claims};
use serde_json::{Value, json};
use world::Wall;

/// Project-owned resources, whose existence must be hidden from other projects. Named by the path segment before their
/// id.
const PROJECT_OWNED: &[&str] = &[
    "servers",
    "images",
    "networks",
    "subnets",
    "ports",
    "security-groups",
    "security-group-rules",
    "address-groups",
    "trunks",
    "routers",
    "loadbalancers",
    "listeners",
    "pools",
    "healthmonitors",
    "l7policies",
    "os-server-groups",
    "secrets",
    "containers",
    "projects",
    "users",
];

pub(super) struct Fixture {
    pub(super) cell: Cell,
    pub(super) routes: Vec<Route>,
    admin: Client,
    /// An id of each resource type, keyed by the path segment before it.
    resources: BTreeMap<&'static str, String>,
}

impl Fixture {
    pub(super) fn open() -> Fixture {
        let cell = Cell::start(1);
        let admin = cell.admin();
        let routes = distinct_routes(&cell);
        assert!(routes.len() > 200, "the route table is too short: {}", routes.len());
        let resources = resources(&admin);
        Fixture { cell, routes, admin, resources }
    }

    /// The administrator's token as a header.
    pub(super) fn admin(&self) -> String {
        format!("x-auth-token: {}\r\n", self.admin.token())
    }

    /// The token header of a member of another project.
    pub(super) fn other_project_header(&self) -> String {
        let admin = &self.admin;
        let project = json!({ "project": { "name": "others" } });
        let project = admin.post("/identity/v3/projects", &project).is(201).text("/project/id");
        let user = json!({ "user": { "name": "outsider", "password": "s3cret-enough" } });
        let user = admin.post("/identity/v3/users", &user).is(201).text("/user/id");
        let role = admin.get("/identity/v3/roles?name=member").is(200).text("/roles/0/id");
        let grant = format!("/identity/v3/projects/{project}/users/{user}/roles/{role}");
        admin.ask("PUT", &grant, None).expect("an answer").is(204);
        let other_user = self.cell.anonymous().login("outsider", "s3cret-enough", "others");
        format!("x-auth-token: {}\r\n", other_user.token())
    }

    /// A route's path with the ids of existing resources, where their type is known.
    pub(super) fn fill(&self, path: &str) -> String {
        with_ids(path, |word, _| self.resources.get(word).cloned().unwrap_or_else(|| "unknown".to_owned()))
    }

    /// Invalid tokens, each with a description. Some are signed with the cell's own key, which is decrypted from its
    /// home.
    pub(super) fn bad_tokens(&self) -> Vec<(&'static str, Option<String>)> {
        let good = self.admin.token().to_owned();
        let key = &token_key(&self.cell.home(), "control/main");
        let find = |id: [u8; 4]| (id == key.id).then(|| key.public());
        let claims = token::verify(&good, Wall::from_micros(0), find).expect("a token that was just issued");
        let expired = Wall::from_micros(claims.issued.as_micros() + 1);
        let other_user = Claims { user: "nobody-at-all".parse().expect("an id"), ..claims.clone() };
        let forged = SigningKey { id: key.id, seed: [7; 32] };
        let unknown = SigningKey::new([7; 32]);
        let flipped = {
            let mut bytes = good.clone().into_bytes();
            let last = bytes.len() - 10;
            bytes[last] = if bytes[last] == b'A' { b'B' } else { b'A' };
            String::from_utf8(bytes).expect("tokens are ASCII")
        };
        let text = |text: &str| Some(text.to_owned());
        vec![
            ("no", None),
            ("an empty", text("")),
            ("a garbage", text("gAAAAABgarbage")),
            ("a very long", Some("y".repeat(30 << 10))),
            ("a non-ASCII", text("AQ\u{e9}\u{fc}")),
            ("a truncated", text(&good[..good.len() - 7])),
            ("a flipped", Some(flipped)),
            ("an expired", Some(token::sign(&Claims { expires: expired, ..claims.clone() }, key))),
            ("an unknown user's", Some(token::sign(&other_user, key))),
            ("a forged", Some(token::sign(&claims, &forged))),
            ("another cell's", Some(token::sign(&claims, &unknown))),
        ]
    }

    /// Checks that existing resources are intact and that no rejected request created anything.
    pub(super) fn assert_intact(&self) {
        let server = self.admin.reaches(&self.resources["servers"], "ACTIVE");
        assert_eq!(server["name"], "victim");
        assert_eq!(self.admin.servers().len(), 1);
        self.cell.audits_clean(Duration::from_secs(60));
    }
}

/// The cell's routes, without the second mount of the load balancer API.
pub(super) fn distinct_routes(cell: &Cell) -> Vec<Route> {
    cell.routes().into_iter().filter(|route| !route.path.starts_with("/load-balancer/v2.0/")).collect()
}

/// Creates a load balancer with one object of each type.
fn balancer(admin: &Client, subnet: &str) -> [(&'static str, String); 7] {
    let policy =
        json!({ "action": "REJECT", "rules": [{ "type": "PATH", "compare_type": "EQUAL_TO", "value": "/a" }] });
    // The member is the gateway, because any other address of the subnet may become the VIP.
    let pool = json!({
        "protocol": "HTTP", "lb_algorithm": "ROUND_ROBIN", "members": [{ "address": "10.9.0.1", "protocol_port": 80 }],
        "healthmonitor": { "type": "TCP", "delay": 5, "timeout": 3, "max_retries": 1 },
    });
    let listener = json!({ "protocol": "HTTP", "protocol_port": 80, "default_pool": pool, "l7policies": [policy] });
    let body = json!({ "loadbalancer": { "vip_subnet_id": subnet, "listeners": [listener] } });
    let created = admin.post("/load-balancer/v2/lbaas/loadbalancers", &body).is(201);
    let pointers = [
        ("loadbalancers", ""),
        ("listeners", "/listeners/0"),
        ("l7policies", "/listeners/0/l7policies/0"),
        ("rules", "/listeners/0/l7policies/0/rules/0"),
        ("pools", "/pools/0"),
        ("members", "/pools/0/members/0"),
        ("healthmonitors", "/pools/0/healthmonitor"),
    ];
    pointers.map(|(collection, pointer)| (collection, created.text(&format!("/loadbalancer{pointer}/id"))))
}

/// Creates one resource of each type.
fn resources(admin: &Client) -> BTreeMap<&'static str, String> {
    let create = |path: &str, kind: &str, body: Value| {
        admin.post(path, &json!({ kind: body })).is_created().text(&format!("/{kind}/id"))
    };
    let network = create("/network/v2.0/networks", "network", json!({ "name": "own" }));
    let subnet = json!({ "network_id": network, "cidr": "10.9.0.0/24", "ip_version": 4 });
    let subnet = create("/network/v2.0/subnets", "subnet", subnet);
    let port = create("/network/v2.0/ports", "port", json!({ "network_id": network }));
    let parent = create("/network/v2.0/ports", "port", json!({ "network_id": network }));
    let group = create("/network/v2.0/security-groups", "security_group", json!({ "name": "own" }));
    let rule = json!({ "security_group_id": group, "direction": "ingress", "protocol": "icmp" });
    let rule = create("/network/v2.0/security-group-rules", "security_group_rule", rule);
    let router = create("/network/v2.0/routers", "router", json!({ "name": "own" }));
    let image = json!({ "name": "own", "disk_format": "raw", "container_format": "bare", "visibility": "private" });
    let image = admin.post("/image/v2/images", &image).is(201).text("/id");
    let policy = json!({ "name": "own", "policies": ["affinity"] });
    let server_group = create("/compute/v2.1/os-server-groups", "server_group", policy);
    create_keypair(admin);
    let server = admin.create("victim");
    admin.reaches(&server, "ACTIVE");
    let user = admin.get("/identity/v3/users?name=admin").is(200).text("/users/0/id");
    let role = admin.get("/identity/v3/roles?name=reader").is(200).text("/roles/0/id");
    let provider = admin.get("/placement/resource_providers").is(200).text("/resource_providers/0/uuid");
    let objects = balancer(admin, &subnet);
    let mut ids = BTreeMap::from([
        ("servers", server),
        ("images", image),
        ("networks", network),
        ("subnets", subnet),
        ("ports", port),
        ("security-groups", group),
        ("security-group-rules", rule),
        ("address-groups", create("/network/v2.0/address-groups", "address_group", json!({ "name": "own" }))),
        ("trunks", create("/network/v2.0/trunks", "trunk", json!({ "port_id": parent }))),
        ("routers", router),
        ("os-server-groups", server_group),
        ("os-keypairs", "own".to_owned()),
        ("flavors", "1".to_owned()),
        ("projects", admin.project.clone()),
        // Paths of block storage may begin with the project.
        ("v3", admin.project.clone()),
        ("quotas", admin.project.clone()),
        ("os-quota-sets", admin.project.clone()),
        ("os-simple-tenant-usage", admin.project.clone()),
        ("users", user),
        ("roles", role),
        ("domains", "default".to_owned()),
        ("resource_providers", provider),
    ]);
    let body = json!({ "type": "generic", "payload": "own", "payload_content_type": "text/plain" });
    for (collection, pointer) in [("secrets", "/secret_ref"), ("containers", "/container_ref")] {
        let url = admin.post(&format!("/key-manager/v1/{collection}"), &body).is(201).text(pointer);
        ids.insert(collection, url.rsplit('/').next().unwrap_or_default().to_owned());
    }
    ids.extend(objects);
    ids
}

fn create_keypair(admin: &Client) {
    admin.post("/compute/v2.1/os-keypairs", &json!({ "keypair": { "name": "own" } })).is_created();
}

/// Substitutes each parameter of a path with `id_of(previous segment, parameter name)`.
pub(super) fn with_ids(path: &str, id_of: impl Fn(&str, &str) -> String) -> String {
    let mut words: Vec<String> = Vec::new();
    for word in path.split('/') {
        let name = word.strip_prefix('{').and_then(|name| name.strip_suffix('}'));
        words.push(match name {
            Some(name) => id_of(path_word(path, words.len()), name),
            None => word.to_owned(),
        });
    }
    words.join("/")
}

fn path_word(path: &str, at: usize) -> &str {
    path.split('/').nth(at.wrapping_sub(1)).unwrap_or_default()
}

/// Whether the first parameter of a path is the id of a project-owned resource.
pub(super) fn names_project_resource(path: &str) -> bool {
    let Some(at) = path.split('/').position(|word| word.starts_with('{')) else { return false };
    PROJECT_OWNED.contains(&path_word(path, at))
}

/// Whether two routes match a common path.
pub(super) fn overlap(one: &str, other: &str) -> bool {
    let (one, other): (Vec<&str>, Vec<&str>) = (one.split('/').collect(), other.split('/').collect());
    one.len() == other.len()
        && one.iter().zip(&other).all(|(one, other)| one == other || one.starts_with('{') || other.starts_with('{'))
}

/// A raw client that reconnects whenever the server closes the connection.
pub(super) struct RawClient {
    endpoint: RawEndpoint,
    open: Option<RawConnection>,
}

impl RawClient {
    pub(super) fn new(fixture: &Fixture) -> RawClient {
        RawClient { endpoint: fixture.cell.raw_endpoint(), open: None }
    }

    /// One request, which must be answered.
    #[track_caller]
    pub(super) fn ask(&mut self, method: &str, path: &str, headers: &str, body: &[u8]) -> RawResponse {
        let head = format!("{method} {path} HTTP/1.1\r\nhost: cell\r\n{headers}content-length: {}\r\n\r\n", body.len());
        let request = [head.as_bytes(), body].concat();
        let mut raw = self.open.take().unwrap_or_else(|| self.endpoint.connect_http());
        let sent = raw.send(&request);
        let answer = raw.answer(method == "HEAD");
        let answer = answer.unwrap_or_else(|error| panic!("{method} {path:.200}: {error} (sending: {sent:?})"));
        sent.unwrap_or_else(|error| panic!("{method} {path:.200}: the connection closed while sending: {error}"));
        if !answer.closes() {
            self.open = Some(raw);
        }
        answer
    }
}
