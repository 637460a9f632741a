//! Rules that name a security group, between real guests. The scenario restores the state that it found.

use cell_tests::rig::tenant::{Server, Tenant};
use cell_tests::rig::{Host, Rig};
use serde_json::{Value, json};

const NETWORK_API: &str = "/network/v2.0";
/// The gateway in the subnet of both servers.
const GATEWAY: &str = "10.77.1.1";

fn create(tenant: &Tenant, kind: &str, body: &Value) -> String {
    let path = format!("{NETWORK_API}/{}s", kind.replace('_', "-"));
    tenant.admin.post(&path, &json!({ kind: body })).is(201).text(&format!("/{kind}/id"))
}

fn update_port(tenant: &Tenant, server: &Server, change: &Value) {
    let path = format!("{NETWORK_API}/ports/{}", server.port);
    tenant.admin.ask("PUT", &path, Some(&json!({ "port": change }))).expect("an answer").is(200);
}

/// A command that succeeds if `target` answers pings from the additional address `source`.
fn build_ping(source: &str, target: &str) -> String {
    format!("sudo ip addr add {source}/32 dev eth0 2> /dev/null; ping -c 3 -W 2 -I {source} {target} > /dev/null")
}

/// A member is deleted just before the control host fails. `outsider` then gets its address, and `target` refuses it.
pub(crate) fn reused_address_is_no_member(
    rig: &mut Rig,
    control: &Host,
    tenant: &Tenant,
    outsider: &Server,
    target: &Server,
) {
    let original = tenant.admin.get(&format!("{NETWORK_API}/ports/{}", outsider.port)).is(200).body["port"].clone();
    let trusted = create(tenant, "security_group", &json!({ "name": "trusted" }));
    let guarded = create(tenant, "security_group", &json!({ "name": "guarded" }));
    let rule = json!({ "security_group_id": guarded, "direction": "ingress", "remote_group_id": trusted });
    create(tenant, "security_group_rule", &rule);
    let member = create(tenant, "port", &json!({ "network_id": original["network_id"], "security_groups": [trusted] }));
    let member_path = format!("{NETWORK_API}/ports/{member}");
    let reused = tenant.admin.get(&member_path).is(200).text("/port/fixed_ips/0/ip_address");
    update_port(tenant, target, &json!({ "security_groups": [guarded] }));
    let refuses_outsider = format!("! ping -c 1 -W 2 {} > /dev/null", target.address);
    tenant.ssh_output(outsider, &refuses_outsider);

    tenant.admin.delete(&member_path).is(204);
    rig.power_off(control);
    rig.power_on(control);
    rig.all_nodes_up(control);
    update_port(tenant, outsider, &json!({ "fixed_ips": [original["fixed_ips"][0], { "ip_address": reused }] }));
    tenant.ssh_output(outsider, &build_ping(&reused, GATEWAY));
    let attempt = format!("if {}; then echo admitted; else echo refused; fi", build_ping(&reused, &target.address));
    assert_eq!(tenant.ssh_output(outsider, &attempt), "refused");

    // Only the membership was missing.
    update_port(tenant, outsider, &json!({ "security_groups": [original["security_groups"][0], trusted] }));
    tenant.ssh_output(outsider, &build_ping(&reused, &target.address));
    println!("a deleted member's address was refused until its new port joined the group");

    tenant.ssh_output(outsider, &format!("sudo ip addr del {reused}/32 dev eth0; true"));
    let groups = &original["security_groups"];
    update_port(tenant, outsider, &json!({ "fixed_ips": original["fixed_ips"], "security_groups": groups }));
    update_port(tenant, target, &json!({ "security_groups": groups }));
    for group in [guarded, trusted] {
        tenant.admin.delete(&format!("{NETWORK_API}/security-groups/{group}")).is(204);
    }
    tenant.reaches(outsider, &target.address);
}
