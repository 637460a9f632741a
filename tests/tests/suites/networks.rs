//! Tenant networks across three hosts with external access, set up as a new user would, and their failure scenarios.
//!
//! Emulated guests take tens of seconds to boot, so there is one cell, and the scenarios run in sequence.

mod balancer;
mod failures;
mod groups;
mod https;
mod kubernetes;
mod migration;
mod provider;
mod qos;
mod traffic;

use std::path::Path;
use std::time::Duration;

use cell_tests::rig::external::{BRIDGE, ExternalNetwork};
use cell_tests::rig::tenant::Tenant;
use cell_tests::rig::{Daemon, Host, HostRole, Rig, Shape};
use cell_tests::until;

use balancer::Balancer;

#[test]
fn servers_on_three_hosts_stay_reachable() {
    let dir = tempfile::tempdir().expect("a directory");
    let (mut rig, outside) = build_cell(dir.path(), 3);
    let [control, n1, n2, n3] = &rig.hosts()[..] else { panic!("four hosts") };
    let nodes = [n1.clone(), n2.clone(), n3.clone()];
    let control = control.clone();

    let tenant = Tenant::start(&rig, &control, dir.path());
    let (network, subnet) = tenant.network("shop", "10.77.1.0/24");
    let (other, other_subnet) = tenant.network("stock", "10.77.2.0/24");
    let public = tenant.connect_external(&outside, &[&subnet, &other_subnet]);
    let servers = [("web-1", n1, &network), ("web-2", n2, &network), ("db-1", n3, &other)];
    let created = servers.map(|(name, host, network)| tenant.server(name, &host.name(), network, &public));
    println!("{created:?}");

    let [web_1, web_2, db_1] = &created;
    assert_eq!(tenant.ssh_output(web_1, "hostname"), "web-1");
    tenant.reaches(web_1, "web-2");
    tenant.reaches(web_2, "web-1");
    tenant.reaches(web_1, &db_1.address);
    println!("servers on three hosts are reached from outside, and reach each other");
    assert_eq!(node_problems(&rig, &control), Vec::<String>::new());
    let explained = rig.operator(&control, &["explain", "web-1", "web-2", "--port", "22"]).unwrap();
    assert_eq!((&explained["reached"], &explained["hosts"]), (&true.into(), &serde_json::json!([])), "{explained}");

    traffic::port_is_forwarded(&tenant, &public, db_1, "db-1");
    traffic::bandwidth_is_limited(&tenant, web_1, web_2);
    let meter = qos::Meter::start(&tenant, &outside, web_2, &public);
    meter.floating_ip_is_limited(&mut rig, &control, &nodes);
    meter.vip_is_limited(&other_subnet, &subnet);
    meter.gateway_is_limited([n3, n2]);
    meter.stop();
    migration::snat_connection_survives(&outside, &tenant, web_2, &[n1, n3, n2]);
    failures::agents_are_killed(&mut rig, &nodes, &tenant, &created);
    failures::control_is_down(&mut rig, &control, &tenant, &created);
    groups::reused_address_is_no_member(&mut rig, &control, &tenant, web_1, web_2);
    failures::floating_ip_is_reassociated(&tenant, &created);
    failures::overlay_port_is_blocked(&rig, &control, &nodes[1], &tenant, &created);
    failures::gateway_node_fails(&mut rig, &outside, &control, &nodes, &tenant, &created);

    let balancer = Balancer::create(&tenant, &created, [&subnet, &other_subnet], &public);
    balancer.agents_are_killed(&mut rig, &control, &nodes);
    balancer.member_is_killed();
    balancer.host_fails(&mut rig, &outside, &control, &nodes);
    balancer.delete();
}

/// A control host, and nodes for real guests with the external network `physnet1`.
fn build_cell(dir: &Path, nodes: u8) -> (Rig, ExternalNetwork) {
    let number = 2 + u8::try_from(std::process::id() % 250).expect("a small number");
    let shape = Shape { control: 1, nodes, real: true, small_disks: false };
    let mut rig = Rig::build(number, dir, shape, &mut |line| println!("{line}"));
    let outside = ExternalNetwork::create(&rig);
    let hosts = rig.hosts();
    let (control, nodes) = hosts.split_first().expect("a control host");
    for node in nodes {
        rig.kill(node, Daemon::Agent);
        rig.start_wireguard(node);
        rig.start(node, Daemon::Agent);
    }
    rig.all_nodes_up(control);
    rig.command(control, &["config", "set", "network.physnets", &format!("physnet1:{BRIDGE}")]).expect("it is valid");
    (rig, outside)
}

/// The problems in `status` that concern connectivity between nodes.
fn node_problems(rig: &Rig, control: &Host) -> Vec<String> {
    let status = rig.operator(control, &["status"]).expect("the control host answers");
    let all = status["troubles"].as_array().unwrap_or_else(|| panic!("{status}"));
    let all = all.iter().filter_map(|one| one.as_str()).map(str::to_owned);
    all.filter(|one| rig.hosts().iter().any(|host| host.kind == HostRole::Node && one.contains(&host.name()))).collect()
}

/// Waits until `status` reports a problem that contains `expected`, or none.
fn wait_for_problem(rig: &Rig, control: &Host, expected: Option<&str>) {
    until("status shows the expected problems", Duration::from_secs(120), || {
        let problems = node_problems(rig, control);
        let matches = match expected {
            Some(expected) => problems.iter().any(|one| one.contains(expected)),
            None => problems.is_empty(),
        };
        if matches { Ok(()) } else { Err(format!("{problems:?}")) }
    });
}
