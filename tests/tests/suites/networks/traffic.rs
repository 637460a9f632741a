//! Port forwarding and bandwidth limits on the taps of real guests. Each scenario restores the state that it found.

use std::time::Duration;

use cell_tests::rig::tenant::{Server, Tenant};
use cell_tests::until;
use serde_json::{Value, json};

const WITHIN: Duration = Duration::from_secs(120);

/// A server without a floating IP accepts SSH on a forwarded port.
pub(crate) fn port_is_forwarded(tenant: &Tenant, public: &str, server: &Server, name: &str) {
    tenant.set_floating_ip(server, false);
    let new = json!({ "floatingip": { "floating_network_id": public } });
    let ip = tenant.admin.post("/network/v2.0/floatingips", &new).is(201);
    let address = ip.text("/floatingip/floating_ip_address");
    let path = format!("/network/v2.0/floatingips/{}", ip.text("/floatingip/id"));
    let new = json!({ "port_forwarding": {
        "protocol": "tcp", "external_port": 22, "internal_port": 22, "internal_port_id": server.port,
    } });
    let id = tenant.admin.post(&format!("{path}/port_forwardings"), &new).is(201).text("/port_forwarding/id");
    assert_eq!(until("the forwarded port answers", WITHIN, || tenant.login.run(&address, "hostname")), name);
    until("the floating IP is ACTIVE", WITHIN, || {
        let status = tenant.admin.get(&path).is(200).text("/floatingip/status");
        if status == "ACTIVE" { Ok(()) } else { Err(status) }
    });
    tenant.admin.delete(&format!("{path}/port_forwardings/{id}")).is(204);
    tenant.admin.delete(&path).is(204);
    tenant.set_floating_ip(server, true);
    assert_eq!(tenant.ssh_output(server, "hostname"), name);
}

/// A limit of one kilobit per second stops large pings once its bucket is empty, in either direction.
pub(crate) fn bandwidth_is_limited(tenant: &Tenant, peer: &Server, server: &Server) {
    let put = |path: &str, body: Value| tenant.admin.ask("PUT", path, Some(&body)).expect("an answer").is(200);
    let pings = format!(
        "i=0; while [ $i -lt 20 ] && ping -c 1 -W 4 -s 1200 {} > /dev/null; do i=$((i + 1)); done; echo $i",
        server.address
    );
    let await_limit = |is_limited: bool| {
        until(&format!("pings are limited: {is_limited}"), WITHIN, || {
            let answered = tenant.ssh_once(peer, &pings)?;
            if (answered != "20") == is_limited { Ok(()) } else { Err(answered) }
        });
    };
    let id = tenant.admin.post("/network/v2.0/qos/policies", &json!({ "policy": {} })).is(201).text("/policy/id");
    let (policy, port) = (format!("/network/v2.0/qos/policies/{id}"), format!("/network/v2.0/ports/{}", server.port));
    put(&port, json!({ "port": { "qos_policy_id": id } }));
    for direction in ["egress", "ingress"] {
        let new = json!({ "bandwidth_limit_rule": { "max_kbps": 1, "direction": direction } });
        let rules = format!("{policy}/bandwidth_limit_rules");
        let rule = tenant.admin.post(&rules, &new).is(201).text("/bandwidth_limit_rule/id");
        await_limit(true);
        put(&format!("{rules}/{rule}"), json!({ "bandwidth_limit_rule": { "max_kbps": 100_000 } }));
        await_limit(false);
    }
    put(&port, json!({ "port": { "qos_policy_id": null } }));
    tenant.admin.delete(&policy).is(204);
}
