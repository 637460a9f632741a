//! The API through its router. No coordinator runs, so changes stay pending.

mod lists;
mod objects;
mod tls;

use std::sync::Arc;

use api::Site;
use api::conformance::{Case, Family, assert_idempotent, without_case};
use axum::Router;
use axum::body::Body;
use balancer_workflows::Balancers;
use balancers::Balancer;
use dispatch::Owners;
use http::Request;
use http_body_util::BodyExt;
use key_manager::KeyManager;
use networks::{Networks, Subnet};
use secrets::Vault;
use serde_json::{Value, json};
use store::{Record, Txn, View};
use store_format::mark::Mark;
use telemetry::Ring;
use tower::ServiceExt;
use world::World;

use crate::{CertificateSource, LoadBalancing};

const ADMIN: &str = "admin:admin";
const BLUE: &str = "blue:member";
const READER: &str = "blue:reader";
const RED: &str = "red:member";
const API: &str = "/load-balancer/v2/lbaas";

struct Cloud {
    router: Router,
    table: Vec<api::Route>,
    view: Arc<View>,
    vault: Vault,
    keys: KeyManager,
    networks: Networks,
    /// An IPv4 subnet that all projects may use.
    subnet: String,
}

impl Cloud {
    async fn new() -> Cloud {
        let world: World = world::os::OsHost::world(tokio::runtime::Handle::current(), &std::env::temp_dir());
        let view = View::open(&world, Arc::new(store::memory::open(&world)), records::indexes()).await.unwrap();
        let mut txn = Txn::new();
        txn.create(Mark::KEY, Mark::of_new_cell(view.revision().generation(), world.wall()).encode());
        view.store().commit(txn).await.unwrap();
        let networks = Networks::new(&world, Arc::clone(&view));
        networks.bootstrap(&"admin".parse().unwrap(), &[]).await.unwrap();
        let subnets =
            view.read(|reader| reader.all::<Subnet>().map(|found| found.unwrap().0).collect::<Vec<_>>()).await;
        let subnet = subnets.unwrap().iter().find(|subnet| subnet.ip_version() == 4).unwrap().id.to_string();
        let platform = api::fixture::platform(&world, &view, Arc::new(api::fixture::RoleTokens));
        let owners = Owners::new(|| vec!["main".to_owned()]);
        let vault = Vault::in_memory(&world);
        let keys = KeyManager::new(&world, &view, vault.clone());
        let state = LoadBalancing {
            balancers: Balancers::new(&view, networks.picks(), &owners, vault.clone()),
            certificates: CertificateSource::new(&world, keys.clone()),
            ring: Ring::new(&world, "test"),
        };
        let (router, table) = crate::mount(Site::new(&platform), state).build();
        Cloud { router, table, view, vault, keys, networks, subnet }
    }

    /// Sends `METHOD PATH`, checks the status, and returns the body. A relative path is below [`API`].
    async fn check(&self, token: &str, line: &str, body: Value, status: u16) -> Value {
        let (method, path) = line.split_once(' ').unwrap();
        let path = if path.starts_with('/') { path.to_owned() } else { format!("{API}/{path}") };
        let request = Request::builder().method(method).uri(path).header("x-auth-token", token);
        let sent = if body.is_null() { String::new() } else { body.to_string() };
        let (head, received) =
            self.router.clone().oneshot(request.body(Body::from(sent)).unwrap()).await.unwrap().into_parts();
        let received: Value = serde_json::from_slice(&received.collect().await.unwrap().to_bytes()).unwrap_or_default();
        assert_eq!(head.status, status, "{line} {body}: {received}");
        received
    }

    async fn get(&self, token: &str, path: &str) -> Value {
        self.check(token, &format!("GET {path}"), Value::Null, 200).await
    }

    /// Sends a request that must fail, and returns its message.
    async fn refused(&self, token: &str, line: &str, body: Value, status: u16) -> String {
        let fault = self.check(token, line, body, status).await;
        let side = if status < 500 { "Client" } else { "Server" };
        assert_eq!(fault, json!({ "faultcode": side, "faultstring": fault["faultstring"], "debuginfo": null }));
        fault["faultstring"].as_str().unwrap().to_owned()
    }

    /// Creates a balancer on the shared subnet, and returns it.
    async fn balancer(&self, token: &str, mut attributes: Value) -> Value {
        attributes["vip_subnet_id"] = self.subnet.as_str().into();
        self.check(token, "POST loadbalancers", json!({ "loadbalancer": attributes }), 201).await["loadbalancer"].take()
    }

    /// Creates a balancer of the project `blue` with one object of each kind. Returns their paths, its own first.
    async fn one_of_each(&self) -> [String; 7] {
        let pool = json!({
            "name": "web", "protocol": "HTTP", "lb_algorithm": "ROUND_ROBIN",
            "members": [{ "address": "192.0.2.1", "protocol_port": 8080 }],
            "healthmonitor": { "type": "HTTP", "delay": 5, "timeout": 3, "max_retries": 1 },
        });
        let rule = json!({ "type": "PATH", "compare_type": "STARTS_WITH", "value": "/web" });
        let policy = json!({ "action": "REDIRECT_TO_POOL", "redirect_pool": { "name": "web" }, "rules": [rule] });
        let listener = json!({ "protocol": "HTTP", "protocol_port": 80, "l7policies": [policy] });
        let full = self.balancer(BLUE, json!({ "listeners": [listener], "pools": [pool] })).await;
        let (pool, listener) = (&full["pools"][0], &full["listeners"][0]);
        let policy = &listener["l7policies"][0];
        [
            format!("loadbalancers/{}", id(&full)),
            format!("listeners/{}", id(listener)),
            format!("pools/{}", id(pool)),
            format!("pools/{}/members/{}", id(pool), id(&pool["members"][0])),
            format!("healthmonitors/{}", id(&pool["healthmonitor"])),
            format!("l7policies/{}", id(policy)),
            format!("l7policies/{}/rules/{}", id(policy), id(&policy["rules"][0])),
        ]
    }
}

fn id(object: &Value) -> &str {
    object["id"].as_str().unwrap()
}

/// The id at the end of a path.
fn id_in(path: &str) -> &str {
    path.rsplit('/').next().unwrap()
}

/// The names in a body of the objects of [`Cloud::one_of_each`].
const NAMES: [&str; 7] = ["loadbalancer", "listener", "pool", "member", "healthmonitor", "l7policy", "rule"];

#[tokio::test]
async fn versions_end_with_the_current_one() {
    let cloud = Cloud::new().await;
    let versions = cloud.get("", "/load-balancer/").await["versions"].take();
    let [first, .., last] = versions.as_array().unwrap().as_slice() else { panic!("{versions}") };
    assert_eq!((id(first), id(last)), ("v2.0", "v2.27"));
    assert_eq!((&first["status"], &last["status"]), (&json!("SUPPORTED"), &json!("CURRENT")));
    assert_eq!(last["links"], json!([{ "rel": "self", "href": "https://cloud/load-balancer/v2" }]));
    assert_eq!(cloud.get(READER, "/load-balancer/v2.0/lbaas/providers").await["providers"][0]["name"], "amphora");
    assert_eq!(cloud.get(READER, "flavors").await["flavors"], json!([]));
    assert_eq!(cloud.get(READER, "availabilityzones").await["availability_zones"], json!([]));
    cloud.check("", "GET loadbalancers", Value::Null, 401).await;
}

#[tokio::test]
async fn providers_and_empty_lists_need_octavias_roles() {
    let cloud = Cloud::new().await;
    assert_eq!(cloud.get(READER, "providers?fields=name").await["providers"][1], json!({ "name": "octavia" }));
    for path in ["providers", "flavors", "availabilityzones"] {
        cloud.refused("blue:other", &format!("GET {path}"), Value::Null, 403).await;
    }
    for (path, many) in [
        ("flavorprofiles", "flavorprofiles"),
        ("availabilityzoneprofiles", "availability_zone_profiles"),
        ("providers/ovn/flavor_capabilities", "flavor_capabilities"),
        ("/load-balancer/v2/octavia/amphorae", "amphorae"),
    ] {
        cloud.refused(BLUE, &format!("GET {path}"), Value::Null, 403).await;
        assert_eq!(cloud.get(ADMIN, path).await[many], json!([]));
    }
}

#[tokio::test]
async fn readers_read_and_other_projects_see_nothing() {
    let cloud = Cloud::new().await;
    let paths = cloud.one_of_each().await;
    for (path, name) in paths.iter().zip(NAMES) {
        assert_eq!(cloud.get(READER, path).await[name]["project_id"], "blue");
        assert_eq!(id(&cloud.get(ADMIN, path).await[name]), id_in(path));
        for (method, body) in [("PUT", json!({ name: { "tags": ["a"] } })), ("DELETE", Value::Null)] {
            cloud.refused(READER, &format!("{method} {path}"), body.clone(), 403).await;
            cloud.refused(RED, &format!("{method} {path}"), body, 403).await;
        }
        assert!(cloud.refused(RED, &format!("GET {path}"), Value::Null, 403).await.contains("another project"));
        let (list, own) = path.rsplit_once('/').unwrap();
        for query in ["", "?project_id=blue", &format!("?id={own}")].into_iter().filter(|_| !list.contains('/')) {
            assert_eq!(cloud.get(RED, &format!("{list}{query}")).await[list], json!([]), "{query}");
            assert_eq!(id(&cloud.get(ADMIN, &format!("{list}{query}")).await[list][0]), own, "{query}");
        }
    }
    let [balancer, _, pool, ..] = &paths;
    for path in [format!("{balancer}/status"), format!("{balancer}/stats"), format!("{pool}/members")] {
        cloud.refused(RED, &format!("GET {path}"), Value::Null, 403).await;
    }
    let of_balancer = format!("pools?loadbalancer_id={}", id_in(balancer));
    assert_eq!(cloud.get(RED, &of_balancer).await["pools"], json!([]));
    cloud.refused(BLUE, &format!("PUT {balancer}/failover"), Value::Null, 403).await;
    cloud.check(ADMIN, &format!("PUT {balancer}/failover"), Value::Null, 202).await;
    let foreign = json!({ "loadbalancer": { "vip_subnet_id": cloud.subnet, "project_id": "blue" } });
    cloud.refused(RED, "POST loadbalancers", foreign, 403).await;
    let member = json!({ "member": { "address": "192.0.2.2", "protocol_port": 1, "project_id": "red" } });
    assert!(cloud.refused(ADMIN, &format!("POST {pool}/members"), member, 400).await.contains("project_id red"));
}

#[tokio::test]
async fn only_administrators_see_the_errors_of_hosts() {
    let cloud = Cloud::new().await;
    let created = cloud.balancer(BLUE, json!({})).await;
    let found = cloud.view.read(|reader| reader.get_by_text::<Balancer>(&id(&created))).await;
    let (balancer, revision) = found.unwrap().unwrap().unwrap();
    let mut txn = Txn::new();
    txn.replace(balancer.key(), revision, Balancer { failure: Some("node n7 refused it".into()), ..balancer }.encode());
    cloud.view.store().commit(txn).await.unwrap();
    for (token, is_shown) in [(ADMIN, true), (BLUE, false)] {
        let shown = cloud.get(token, &format!("loadbalancers/{}", id(&created))).await["loadbalancer"].take();
        assert_eq!(shown["provisioning_status"], "ERROR");
        assert_eq!(shown["fault"]["message"].as_str().unwrap().contains("n7"), is_shown, "{shown}");
    }
}

#[tokio::test]
async fn quotas_are_set_enforced_and_reset() {
    let cloud = Cloud::new().await;
    let limits = json!({ "quota": { "loadbalancer": 1, "health_monitor": 4, "member": -1 } });
    cloud.refused(BLUE, "PUT quotas/blue", limits.clone(), 403).await;
    cloud.refused(RED, "GET quotas/blue", Value::Null, 403).await;
    let set = cloud.check(ADMIN, "PUT /load-balancer/v2.0/quotas/blue", limits, 202).await;
    let expected = json!({
        "project_id": "blue", "loadbalancer": 1, "load_balancer": 1, "healthmonitor": 4, "health_monitor": 4,
        "listener": -1, "pool": -1, "member": -1, "l7policy": -1, "l7rule": -1,
    });
    assert_eq!((&set["quota"], &cloud.get(READER, "quotas/blue").await["quota"]), (&expected, &expected));
    assert_eq!(cloud.get(ADMIN, "quotas").await["quotas"], json!([expected]));
    assert_eq!(cloud.get(RED, "quotas?project_id=blue").await["quotas"], json!([]));

    cloud.balancer(BLUE, json!({})).await;
    let second = json!({ "loadbalancer": { "vip_subnet_id": cloud.subnet } });
    assert!(cloud.refused(BLUE, "POST loadbalancers", second, 403).await.contains("Quota has been met"));
    let default = cloud.get(BLUE, "quotas/defaults").await["quota"]["loadbalancer"].take();
    let cleared = cloud.check(ADMIN, "PUT quotas/blue", json!({ "quota": { "loadbalancer": null } }), 202).await;
    assert_eq!((&cleared["quota"]["loadbalancer"], &cleared["quota"]["healthmonitor"]), (&default, &json!(4)));
    cloud.check(ADMIN, "DELETE quotas/blue", Value::Null, 202).await;
    assert_eq!(cloud.get(ADMIN, "quotas").await["quotas"], json!([]));
}

#[tokio::test]
async fn every_post_is_idempotent() {
    let cloud = Cloud::new().await;
    let [balancer, listener, pool, _, monitor, policy, _] = cloud.one_of_each().await;
    cloud.check(BLUE, &format!("DELETE {monitor}"), Value::Null, 204).await;
    let (balancer, listener) = (id_in(&balancer), id_in(&listener));
    let case = |path: &str, id: &'static str, attributes: Value| Case {
        path: format!("{API}/{path}"),
        token: BLUE.to_owned(),
        headers: Vec::new(),
        body: json!({ id.split('/').nth(1).unwrap_or("other"): attributes }),
        id,
    };
    let check = json!({ "pool_id": id_in(&pool), "type": "TCP", "delay": 5, "timeout": 3, "max_retries": 1 });
    let mut cases = vec![
        case("loadbalancers", "/loadbalancer/id", json!({ "vip_subnet_id": cloud.subnet })),
        case(
            "listeners",
            "/listener/id",
            json!({ "loadbalancer_id": balancer, "protocol": "TCP", "protocol_port": 22 }),
        ),
        case("pools", "/pool/id", json!({ "listener_id": listener, "protocol": "HTTP", "lb_algorithm": "SOURCE_IP" })),
        case(&format!("{pool}/members"), "/member/id", json!({ "address": "192.0.2.2", "protocol_port": 1 })),
        case("healthmonitors", "/healthmonitor/id", check),
        case("l7policies", "/l7policy/id", json!({ "listener_id": listener, "action": "REJECT" })),
        case(&format!("{policy}/rules"), "/rule/id", json!({ "type": "PATH", "compare_type": "REGEX", "value": "a" })),
    ];
    let family = Family { router: cloud.router.clone(), view: Arc::clone(&cloud.view) };
    for case in &cases {
        assert_idempotent(&family, case).await;
        assert_eq!(family.repeat(case).await, (201, true), "{}", case.path);
    }
    for refused in ["flavors", "flavorprofiles", "availabilityzones", "availabilityzoneprofiles"] {
        let case = case(refused, "", json!({}));
        assert_eq!(family.repeat(&case).await, (501, false));
        cases.push(case);
    }
    let paths: Vec<String> = cases.iter().map(|case| case.path.clone()).collect();
    let own: Vec<_> = cloud.table.iter().filter(|route| route.path.starts_with(API)).cloned().collect();
    assert_eq!(without_case(&own, &paths), Vec::<&str>::new());
}
