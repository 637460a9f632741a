//! Tests that a node learns at once of the access that has ended while it had no session.

use networks::floating::forwarding::{self, NewForwarding, PortMapping, PortRange, Transport};
use networks::floating::{self, FloatingIp, NewFloatingIp, TargetRequest};
use networks::network::{self, Network};
use networks::router::{self, Router};
use networks::subnet::{self, NewSubnet, Range};
use networks::{Holder, NetError, Plan, Subnet};
use store::Record;

use super::dedicated_gateways::{report_bridges, start_cell};
use super::differences::Cell;
use super::members::{LAST_NODE, NODES, PROMPTLY, find_resynced};
use super::*;

type Change = fn(&mut Plan<'_>) -> Result<(), NetError>;

fn find<R: Record>(plan: &Plan<'_>, is_wanted: impl Fn(&R) -> bool) -> R {
    plan.reader().all::<R>().map(|found| found.unwrap().0).find(is_wanted).unwrap()
}

fn find_router(plan: &Plan<'_>) -> Router {
    find(plan, |_| true)
}

fn find_target(plan: &Plan<'_>) -> TargetRequest {
    TargetRequest { port: find(plan, |port: &Port| port.tap_node() == Some("n0")).id, fixed: None }
}

fn find_floating_ip(plan: &Plan<'_>) -> FloatingIp {
    find(plan, |_| true)
}

fn create_external_subnet(plan: &mut Plan<'_>) -> Result<(), NetError> {
    let external = find(plan, |network: &Network| network.external).id;
    subnet::create(plan, NewSubnet::minimal(external, Range::Own("203.0.113.0/24".parse().unwrap()))).map(drop)
}

fn create_floating_ip(plan: &mut Plan<'_>) -> Result<(), NetError> {
    floating::create(plan, NewFloatingIp::of(find(plan, |network: &Network| network.external).id)).map(drop)
}

fn associate(plan: &mut Plan<'_>) -> Result<(), NetError> {
    let change = floating::Change { target: Some(Some(find_target(plan))), ..floating::Change::default() };
    floating::update(plan, find_floating_ip(plan).id, change).map(drop)
}

fn delete_floating_ip(plan: &mut Plan<'_>) -> Result<(), NetError> {
    floating::delete(plan, find_floating_ip(plan).id)
}

fn add_forwarding(plan: &mut Plan<'_>) -> Result<(), NetError> {
    let ip = find_floating_ip(plan);
    let number = 8000 + u32::try_from(ip.forwardings.len()).unwrap();
    let range = PortRange::new(number, number).unwrap();
    let ports = PortMapping { protocol: Transport::Tcp, external: range, internal: range };
    let new = NewForwarding { target: find_target(plan), ports, description: String::new() };
    forwarding::create(plan, ip.id, new).map(drop)
}

fn delete_forwarding(plan: &mut Plan<'_>) -> Result<(), NetError> {
    let ip = find_floating_ip(plan);
    forwarding::delete(plan, ip.id, ip.forwardings[0].id)
}

fn clear_gateway(plan: &mut Plan<'_>) -> Result<(), NetError> {
    let change = router::Change { gateway: Some(None), ..router::Change::default() };
    router::update(plan, find_router(plan).id, change).map(drop)
}

fn find_routed_subnet(plan: &Plan<'_>) -> Subnet {
    let interface = find(plan, |port: &Port| matches!(port.holder, Holder::Router(_)));
    find(plan, |subnet: &Subnet| subnet.id == interface.fixed_ips[0].subnet)
}

fn remove_interface(plan: &mut Plan<'_>) -> Result<(), NetError> {
    router::remove_interface(plan, find_router(plan).id, None, Some(find_routed_subnet(plan).id)).map(drop)
}

fn disable_interface(plan: &mut Plan<'_>) -> Result<(), NetError> {
    let interface = find(plan, |port: &Port| matches!(port.holder, Holder::Router(_)));
    let change = networks::port::Change { admin_state_up: Some(false), ..networks::port::Change::default() };
    networks::port::update(plan, interface.id, change).map(drop)
}

fn disable_router(plan: &mut Plan<'_>) -> Result<(), NetError> {
    let change = router::Change { admin_state_up: Some(false), ..router::Change::default() };
    router::update(plan, find_router(plan).id, change).map(drop)
}

fn disassociate(plan: &mut Plan<'_>) -> Result<(), NetError> {
    let change = floating::Change { target: Some(None), ..floating::Change::default() };
    floating::update(plan, find_floating_ip(plan).id, change).map(drop)
}

/// Releases the ports of the server on n0, which is the target of floating IPs and port forwardings.
fn delete_target(plan: &mut Plan<'_>) -> Result<(), NetError> {
    let server = find(plan, |port: &Port| port.tap_node() == Some("n0")).server().unwrap();
    plan.merge(networks::release_ports(plan.reader(), server, usize::MAX)?.txn);
    Ok(())
}

fn delete_router(plan: &mut Plan<'_>) -> Result<(), NetError> {
    router::delete(plan, find_router(plan).id)
}

fn disable_network(plan: &mut Plan<'_>) -> Result<(), NetError> {
    let change = network::Change { admin_state_up: Some(false), ..network::Change::default() };
    network::update(plan, find_routed_subnet(plan).network, change).map(drop)
}

async fn apply(cell: &Cell, changes: &[Change]) {
    for change in changes {
        cell.cloud.decide(&cell.me, change).await.unwrap();
    }
}

/// A cell with a server on n0, and on the last node, which alone has an uplink.
async fn start_routed_cell(preparation: &[Change]) -> Cell {
    let cell = start_cell(NODES, Format::CURRENT).await;
    report_bridges(&cell, LAST_NODE, "br-ex").await;
    apply(&cell, &[create_external_subnet]).await;
    apply(&cell, preparation).await;
    cell
}

/// Whether the last node is resynchronized at once after it has missed `changes`, by a coordinator that has started
/// since and by one that has seen them.
fn check_resync(preparation: &'static [Change], changes: &'static [Change], is_prompt: bool) {
    for has_restarted in [true, false] {
        world_sim::run(async move {
            let mut cell = start_routed_cell(preparation).await;
            cell.create(99..100).await;
            cell.requests().await;

            cell.disconnect_all();
            apply(&cell, changes).await;
            if has_restarted {
                cell.stop_coordinator();
                cell.start_coordinator().await;
            } else {
                cell.world.sleep(PROMPTLY).await;
                cell.reconnect_all();
            }
            cell.world.sleep(PROMPTLY).await;
            assert_eq!(find_resynced(&cell).contains(&LAST_NODE), is_prompt, "restarted: {has_restarted}");
        });
    }
}

#[test]
fn unrelated_change_leaves_the_resync_delayed() {
    check_resync(&[], &[create_floating_ip], false);
}

#[test]
fn cleared_gateway_ends_the_resync_delay() {
    check_resync(&[], &[clear_gateway], true);
}

#[test]
fn removed_or_disabled_interface_ends_the_resync_delay() {
    check_resync(&[], &[disable_interface], true);
    check_resync(&[], &[remove_interface, delete_router], true);
}

#[test]
fn disabled_network_or_router_ends_the_resync_delay() {
    check_resync(&[], &[disable_router], true);
    check_resync(&[], &[disable_network], true);
}

#[test]
fn removed_association_ends_the_gateway_nodes_delay() {
    check_resync(&[create_floating_ip, associate], &[disassociate], true);
    check_resync(&[create_floating_ip, associate], &[delete_target], true);
    check_resync(&[create_floating_ip, associate], &[delete_floating_ip], true);
}

#[test]
fn deleted_port_forwarding_ends_the_resync_delay() {
    check_resync(&[create_floating_ip, add_forwarding], &[delete_target], true);
    check_resync(&[create_floating_ip, add_forwarding, add_forwarding], &[delete_forwarding], true);
    check_resync(&[create_floating_ip, add_forwarding], &[delete_forwarding, delete_floating_ip], true);
}

#[test]
fn dedicated_gateway_drops_a_deleted_router_at_once() {
    world_sim::run(async {
        let mut cell = start_routed_cell(&[]).await;
        cell.requests().await;
        assert_eq!(cell.list_dedicated_gateways(), [LAST_NODE]);

        cell.stop_coordinator();
        apply(&cell, &[remove_interface, delete_router]).await;
        cell.start_coordinator().await;
        cell.world.sleep(PROMPTLY).await;
        assert!(cell.list_dedicated_gateways().is_empty());
    });
}
