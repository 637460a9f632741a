//! A restarted coordinator sends an unchanged node little, and delivers the changes that were made without it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use networks::floating::{self, NewFloatingIp, TargetRequest};
use networks::port::{self, NewPort};
use networks::{Port, SecurityGroup, group};
use servers::Server;
use sim::cell::{Cell, Daemon, Shape, Size, member_of};
use world_sim::exec::Exec;

use super::tenants::{ask, cx, decide, external_network, routed_network, server};
use super::{LIMITS, WINDOW};

const PROJECT: &str = "own";
const COORDINATOR: Daemon = Daemon::Coordinator(0);
const SERVERS_PER_NODE: usize = 15;
/// Covers a restart, the sessions and the pushes.
const SETTLES_WITHIN: Duration = Duration::from_secs(60);

#[test]
fn restarted_coordinator_sends_only_what_nodes_lack() {
    let exec = Exec::new(1, false);
    let control = Shape::Apart { apis: 1, coordinators: 1, instances: 1 };
    let size = Size { control, agents: 3, nodes: 1, bucket: false, upgraded: true, large: true };
    let (cell, _exits) = Cell::new(&exec, size);
    exec.block_on(cell.outside_process, LIMITS, run(Arc::clone(&cell))).expect("the run ends");
    assert_eq!(cell.violations(), Vec::<String>::new());
    cell.end();
}

async fn run(cell: Arc<Cell>) {
    cell.net.set_lossless(true);
    cell.daemons().into_iter().for_each(|daemon| cell.start(daemon));
    while !cell.absent().is_empty() {
        cell.outside.sleep(WINDOW).await;
    }
    let nodes = cell.nodes();
    let external = external_network(&cell).await;
    let network = routed_network(&cell, PROJECT, external).await;
    for node in nodes.iter().cycle().take(nodes.len() * SERVERS_PER_NODE) {
        server(&cell, PROJECT, network, node).await;
    }
    cell.outside.sleep(SETTLES_WITHIN).await;
    let summarized = restart(&cell, COORDINATOR).await;
    let complete = restart(&cell, Daemon::Agent(0)).await;
    println!("bytes for an unchanged node: {summarized}; for a restarted agent: {complete}");
    assert!(summarized <= 2_000 && complete >= 10 * summarized);

    let id = cell.machine.networks(&nodes[0])[&network][0];
    let target = Some(TargetRequest { port: id, fixed: None });
    let new = NewFloatingIp { target, ..NewFloatingIp::of(external) };
    let read_port = || cell.machine.port(&nodes[0], network, id).expect("the port is applied");
    cell.kill(COORDINATOR);
    let floating_ip = decide(&cell, PROJECT, move |plan| floating::create(plan, new.clone())).await.id;
    let member: Port = decide(&cell, PROJECT, move |plan| port::create(plan, NewPort::on(network))).await;
    let group = member.groups[0];
    let count_members = || cell.machine.group(&nodes[0], network, group).expect("rules name it").members.count();
    let members = count_members();
    restart(&cell, COORDINATOR).await;
    assert_eq!((read_port().floating.len(), count_members()), (1, members + 1));

    // Neither deletion leaves a record.
    cell.kill(COORDINATOR);
    decide(&cell, PROJECT, move |plan| floating::delete(plan, floating_ip)).await;
    decide(&cell, PROJECT, move |plan| port::delete(plan, member.id)).await;
    restart(&cell, COORDINATOR).await;
    assert_eq!((read_port().floating.len(), count_members()), (0, members));

    let rules = read_port().rules.len();
    cell.kill(COORDINATOR);
    decide(&cell, PROJECT, move |plan| {
        let (group, _) = plan.reader().get::<SecurityGroup>(&group)?.expect("the group exists");
        group::delete_rule(plan, group.rules[0].id, None)
    })
    .await;
    restart(&cell, COORDINATOR).await;
    assert_eq!(read_port().rules.len(), rules - 1);

    // These are fields of the server, but nodes receive them with its ports.
    let serves = |text: &str| {
        let port = read_port();
        port.metadata.iter().any(|(_, content)| String::from_utf8_lossy(&content).contains(text))
    };
    let guest = *read_port().guest.as_uuid();
    cell.kill(COORDINATOR);
    ask(&cell, move |control| async move {
        let change = |items: &mut BTreeMap<String, String>| items.extend([("role".to_owned(), "standby".to_owned())]);
        control.servers.update_metadata(&cx(&control), &member_of(PROJECT), &guest.to_string(), change).await
    })
    .await;
    restart(&cell, COORDINATOR).await;
    assert!(serves("standby"));

    ask(&cell, move |control| async move {
        let change = |server: &mut Server| {
            server.name = "new name".to_owned();
            server.host_name = "new-host".to_owned();
            Ok(())
        };
        control.servers.update(&cx(&control), &member_of(PROJECT), &guest.to_string(), change).await
    })
    .await;
    cell.outside.sleep(SETTLES_WITHIN).await;
    assert!(serves("new name") && serves("new-host"));
}

/// Kills and starts `daemon`. Returns the bytes that the first node then receives.
async fn restart(cell: &Arc<Cell>, daemon: Daemon) -> u64 {
    let node = &cell.nodes()[0];
    let before = cell.net.request_bytes(node);
    cell.kill(daemon);
    cell.start(daemon);
    cell.outside.sleep(SETTLES_WITHIN).await;
    cell.net.request_bytes(node) - before
}
