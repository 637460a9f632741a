//! Load balancers return after a cascade, and after a deletion piece by piece.

use std::time::Duration;

use cell_tests::{Cell, Client, until};
use serde_json::{Value, json};

use crate::tenant::routed_network;

const LBAAS: &str = "/load-balancer/v2.0/lbaas";
const NETWORK: &str = "/network/v2.0";
const WITHIN: Duration = Duration::from_secs(60);

/// The paths of a balancer's objects and their surroundings, in the order of their creation.
struct Stack<'c> {
    client: &'c Client,
    paths: Vec<String>,
}

impl Stack<'_> {
    fn create(&mut self, collection: &str, kind: &str, attributes: Value) -> String {
        let id = self.client.post(collection, &json!({ kind: attributes })).is(201).text(&format!("/{kind}/id"));
        self.paths.push(format!("{collection}/{id}"));
        id
    }

    /// Everything that the APIs show once it is active, except the stamps of changes and the node.
    fn show(&self) -> Vec<Value> {
        let show = |path: &String| {
            until(&format!("{path} is active"), WITHIN, || {
                let mut body = self.client.get(path).is(200).body;
                let fields = body.as_object_mut().and_then(|it| it.values_mut().next()?.as_object_mut()).expect("one");
                fields.retain(|name, _| !["updated_at", "revision_number", "binding:host_id"].contains(&name.as_str()));
                let status = fields.get("provisioning_status").or(fields.get("status"));
                if status.is_none_or(|status| status == "ACTIVE") { Ok(body) } else { Err(body.to_string()) }
            })
        };
        self.paths.iter().map(show).collect()
    }

    fn delete(&self, path: &str, query: &str) {
        self.client.delete(&format!("{path}{query}")).is(204);
        until(&format!("{path} is deleted"), WITHIN, || {
            let shown = self.client.get(path);
            if shown.status == 404 { Ok(()) } else { Err(shown.body.to_string()) }
        });
    }

    fn plan(&self, selection: &Value) -> Value {
        self.client.post("/recycle-bin/v1/plans", &json!({ "undo": selection })).is(200).body["plan"].clone()
    }

    fn undo(&self, selection: &Value) {
        let run = self.try_undo(selection);
        assert_eq!(run["undo"]["status"], "done", "{run}");
    }

    fn try_undo(&self, selection: &Value) -> Value {
        let id = self.client.post("/recycle-bin/v1/undos", &json!({ "undo": selection })).is(202).text("/undo/id");
        until("the undo has ended", WITHIN, || {
            let run = self.client.get(&format!("/recycle-bin/v1/undos/{id}")).is(200).body;
            if run["undo"]["status"] == "running" { Err(run.to_string()) } else { Ok(run) }
        })
    }
}

#[test]
fn balancer_returns_whole_however_it_was_deleted() {
    let cell = Cell::start(2);
    let admin = cell.admin();
    let (network, external) = routed_network(&cell, &admin, &admin);
    let mut stack = Stack { client: &admin, paths: Vec::new() };
    let backend = stack.create(&format!("{NETWORK}/networks"), "network", json!({}));
    let subnet = json!({ "network_id": backend, "ip_version": 4, "cidr": "10.9.0.0/24" });
    let subnet = stack.create(&format!("{NETWORK}/subnets"), "subnet", subnet);
    let balancer = json!({ "name": "web", "vip_network_id": network });
    let balancer = stack.create(&format!("{LBAAS}/loadbalancers"), "loadbalancer", balancer);
    let balancer_path = format!("{LBAAS}/loadbalancers/{balancer}");
    let http = json!({ "loadbalancer_id": balancer, "protocol": "HTTP", "protocol_port": 80, "allowed_cidrs": ["192.0.2.0/24"] });
    let listener = stack.create(&format!("{LBAAS}/listeners"), "listener", http.clone());
    let pool = json!({ "listener_id": listener, "protocol": "HTTP", "lb_algorithm": "ROUND_ROBIN" });
    let pool = stack.create(&format!("{LBAAS}/pools"), "pool", pool);
    let monitor = json!({ "pool_id": pool, "type": "HTTP", "delay": 5, "timeout": 3, "max_retries": 1 });
    stack.create(&format!("{LBAAS}/healthmonitors"), "healthmonitor", monitor);
    // The policies are deleted neither in the order of their positions, nor in the reverse.
    for (port, position) in [(81, 1), (82, 1), (83, 2)] {
        let member = json!({ "address": "10.9.0.200", "protocol_port": port, "subnet_id": subnet });
        stack.create(&format!("{LBAAS}/pools/{pool}/members"), "member", member);
        let policy = json!({ "listener_id": listener, "action": "REDIRECT_TO_POOL", "redirect_pool_id": pool, "position": position });
        let policy = stack.create(&format!("{LBAAS}/l7policies"), "l7policy", policy);
        let rule = json!({ "type": "PATH", "compare_type": "STARTS_WITH", "value": format!("/{port}") });
        stack.create(&format!("{LBAAS}/l7policies/{policy}/rules"), "rule", rule);
    }
    let port = admin.get(&balancer_path).is(200).text("/loadbalancer/vip_port_id");
    let floating = json!({ "floating_network_id": external, "port_id": port });
    stack.create(&format!("{NETWORK}/floatingips"), "floatingip", floating);
    let deletable = stack.paths.clone();
    stack.paths.push(format!("{NETWORK}/ports/{port}"));
    let before = stack.show();

    let by_id = json!({ "resources": [balancer] });
    stack.delete(&balancer_path, "?cascade=true");
    let plan = stack.plan(&by_id);
    assert!(plan["firewall_rules"].to_string().contains("TCP port 80 from 192.0.2.0/24"), "{plan}");
    assert!(plan["public_addresses"].to_string().contains("203.0.113."), "{plan}");
    stack.undo(&by_id);
    assert_eq!(stack.show(), before);

    for selection in [json!({ "since": "1h" }), by_id] {
        deletable.iter().rev().for_each(|path| stack.delete(path, ""));
        stack.undo(&selection);
        assert_eq!(stack.show(), before, "{selection}");
    }
    assert_eq!(admin.get("/recycle-bin/v1/entries").is(200).body["entries"], json!([]));

    stack.delete(&format!("{LBAAS}/listeners/{listener}"), "");
    let successor = stack.create(&format!("{LBAAS}/listeners"), "listener", http);
    let plan = stack.plan(&json!({ "resources": [listener] }));
    assert_eq!(plan["items"][0]["status"], "conflict", "{plan}");
    assert!(plan["items"][0]["reason"].to_string().contains(&successor), "{plan}");
    cell.audits_clean(WITHIN);
}

#[test]
fn balancer_that_returns_in_error_is_reported() {
    let cell = Cell::start(1);
    let admin = cell.admin();
    let (network, _) = routed_network(&cell, &admin, &admin);
    let mut stack = Stack { client: &admin, paths: Vec::new() };
    let balancer =
        stack.create(&format!("{LBAAS}/loadbalancers"), "loadbalancer", json!({ "vip_network_id": network }));
    let http = json!({ "loadbalancer_id": balancer, "protocol": "HTTP", "protocol_port": 80 });
    stack.create(&format!("{LBAAS}/listeners"), "listener", http);
    let before = stack.show();
    stack.paths.iter().rev().for_each(|path| stack.delete(path, ""));

    cell.operator(&["node", "disable", "node-1", "--reason", "repair"]);
    let run = stack.try_undo(&json!({ "since": "1h" }));
    assert_eq!(run["undo"]["status"], "incomplete", "{run}");
    assert!(run["undo"]["problems"].to_string().contains(&format!("{balancer} is in ERROR")), "{run}");
    cell.operator(&["node", "enable", "node-1"]);
    assert_eq!(stack.show(), before);
}
