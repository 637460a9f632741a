//! Host failures while guests exchange traffic.

use std::process::Command;
use std::time::Duration;

use cell_tests::rig::external::ExternalNetwork;
use cell_tests::rig::tenant::{Losses, Pings, Server, Tenant};
use cell_tests::rig::{Daemon, Host, Rig};
use cell_tests::{pause, until};

use super::wait_for_problem;

/// Tolerated losses: the last packet may be in flight when they are counted, and a busy machine may delay another.
const IN_FLIGHT: u32 = 2;
/// Allows for several emulated guests per CPU, and for address announcements that are seconds apart.
const FOLLOWS_WITHIN: Duration = Duration::from_secs(60);
const REASSOCIATIONS: usize = 10;

#[track_caller]
fn none_lost(label: &str, losses: &Losses) {
    println!("{label}: {losses:?}");
    assert!(losses.inside <= IN_FLIGHT && losses.from_outside <= IN_FLIGHT, "{label}: {losses:?}");
}

/// Kills and restarts the agents, one by one and then together. Guests must not lose packets.
pub(crate) fn agents_are_killed(rig: &mut Rig, nodes: &[Host], tenant: &Tenant, [web_1, web_2, _]: &[Server; 3]) {
    let ((), losses) = tenant.pings(web_1, web_2, || {
        for node in nodes {
            rig.kill(node, Daemon::Agent);
            rig.start(node, Daemon::Agent);
            pause(Duration::from_secs(3));
        }
        nodes.iter().for_each(|node| rig.kill(node, Daemon::Agent));
        pause(Duration::from_secs(3));
        nodes.iter().for_each(|node| rig.start(node, Daemon::Agent));
        pause(Duration::from_secs(10));
    });
    none_lost("agents were killed", &losses);
}

/// Powers off the control host. Guest traffic must continue.
pub(crate) fn control_is_down(rig: &mut Rig, control: &Host, tenant: &Tenant, [web_1, web_2, _]: &[Server; 3]) {
    let ((), losses) = tenant.pings(web_1, web_2, || {
        rig.power_off(control);
        pause(Duration::from_secs(15));
        rig.power_on(control);
        rig.all_nodes_up(control);
    });
    none_lost("the control host was down", &losses);
}

/// Reassociates a floating IP between two servers repeatedly.
pub(crate) fn floating_ip_is_reassociated(tenant: &Tenant, [web_1, web_2, _]: &[Server; 3]) {
    // A fixed IP can have only one floating IP at a time.
    tenant.set_floating_ip(web_2, false);
    for round in 0..REASSOCIATIONS {
        let (to, name) = if round % 2 == 0 { (web_2, "web-2") } else { (web_1, "web-1") };
        tenant.lead(web_1, to);
        until(&format!("the floating IP reaches {name}"), FOLLOWS_WITHIN, || {
            match tenant.ssh_output(web_1, "hostname") {
                hostname if hostname == name => Ok(()),
                hostname => Err(hostname),
            }
        });
    }
    tenant.set_floating_ip(web_2, true);
    println!("a floating IP was reassociated {REASSOCIATIONS} times between two hosts");
}

/// A host firewall drops overlay traffic: `status` must report it, and clear the report afterwards.
pub(crate) fn overlay_port_is_blocked(
    rig: &Rig,
    control: &Host,
    closed: &Host,
    tenant: &Tenant,
    servers: &[Server; 3],
) {
    tenant.start_ping(&servers[0], &servers[1]);
    let nft = |rules: &str| {
        let done = Command::new("ip").args(["netns", "exec", &rig.namespace(closed), "nft", rules]).status();
        assert!(done.expect("nft is installed").success(), "{rules}");
    };
    nft("table inet firewall { chain in { type filter hook input priority 0; udp dport 7401 drop; }; }");
    // The first node to notice reports it: the blocked host, which gets no replies, or a peer.
    wait_for_problem(rig, control, Some("nothing gets through"));
    nft("delete table inet firewall");
    wait_for_problem(rig, control, None);
    println!("status reported the blocked port, and its recovery");
}

/// The router's gateway node fails: traffic between the other hosts must continue, and another node must take over.
pub(crate) fn gateway_node_fails(
    rig: &mut Rig,
    outside: &ExternalNetwork,
    control: &Host,
    nodes: &[Host; 3],
    tenant: &Tenant,
    servers: &[Server; 3],
) {
    let shared = tenant.snat_address();
    let answers = |label: &str, address: &str| {
        until(label, FOLLOWS_WITHIN, || {
            let pings = Pings::to(address);
            pause(Duration::from_secs(2));
            if pings.end() <= IN_FLIGHT { Ok(()) } else { Err("packets are lost".to_owned()) }
        });
    };
    answers("the router's address responds", &shared);
    let name = outside.answering(&shared);
    let dies = nodes.iter().position(|node| node.name() == name).expect("it is one of the three");
    let (stays, further) = (&servers[(dies + 1) % 3], &servers[(dies + 2) % 3]);
    let (lost, losses) = tenant.pings(stays, further, || {
        let pings = Pings::to(&shared);
        outside.cable(&name, false);
        rig.power_off(&nodes[dies]);
        pause(Duration::from_secs(15));
        pings.end()
    });
    none_lost("another host died", &losses);
    println!("the router's address was unreachable for {:.1} s", f64::from(lost) * Pings::INTERVAL.as_secs_f64());
    answers("another host is the gateway node", &shared);
    outside.cable(&name, true);
    rig.power_on(&nodes[dies]);
    rig.all_nodes_up(control);
    answers("the host's server is reached again", &servers[dies].floating);
}
