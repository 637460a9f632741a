//! Requests that attach and detach the NICs of an existing server.

use std::sync::Arc;

use networks::port::NewPort;
use networks::{Holder, Networks, Port, PortId, PortRequest, Requester};
use parking_lot::Mutex;
use servers::NewNic;
use store::{KeyRange, Record};

use super::{cx, id_of, outcome_of};
use crate::cell::{Cell, caller};
use crate::churn::Oracle;

fn all_ports(cell: &Cell) -> Vec<Port> {
    let page = cell.store.durable().range(&KeyRange::prefix(Port::TABLE.as_bytes()), usize::MAX);
    page.entries.iter().filter_map(|(_, entry)| Some(Port::decode_entry(entry).ok()?.0)).collect()
}

/// The ports of the server `it`, in NIC order.
fn ports(cell: &Cell, oracle: &Mutex<Oracle>) -> Vec<PortId> {
    let Some(server) = id_of(oracle, "it") else { return Vec::new() };
    let mut ports: Vec<Port> = all_ports(cell).into_iter().filter(|port| port.device_id() == server).collect();
    ports.sort_by_key(Port::nic);
    ports.into_iter().map(|port| port.id).collect()
}

/// Attaches one more NIC.
pub(super) async fn plug(cell: &Cell, oracle: &Mutex<Oracle>) {
    let Some(server) = id_of(oracle, "it") else { return };
    let answer = cell.ask(move |control| {
        Box::pin(async move {
            let cx = cx(&control, "req-plug");
            control.servers.attach_port(&cx, &caller(), &server, &NewNic::default()).await
        })
    });
    cell.exec.note("client", "plug", &format!("{:?}", outcome_of(&answer.await)));
}

/// Detaches the server's last NIC.
pub(super) async fn unplug(cell: &Cell, oracle: &Mutex<Oracle>) {
    let (Some(server), Some(port)) = (id_of(oracle, "it"), ports(cell, oracle).pop()) else { return };
    let answer = cell.ask(move |control| {
        Box::pin(async move {
            let cx = cx(&control, "req-unplug");
            control.servers.detach_port(&cx, &caller(), &server, &port.to_string()).await
        })
    });
    cell.exec.note("client", "unplug", &format!("{:?}", outcome_of(&answer.await)));
}

/// Creates a port that a detach would not delete, and attaches it.
pub(super) async fn plug_own_port(cell: &Cell, oracle: &Mutex<Oracle>) {
    let (Some(server), Some(first)) = (id_of(oracle, "it"), all_ports(cell).pop()) else { return };
    let answer = cell.ask(move |control| {
        Box::pin(async move {
            let networks = Networks::new(control.ring.world(), Arc::clone(control.servers.view()));
            let requester = Requester { project: first.standard.project.clone(), admin: false };
            let port =
                networks.decide(&requester, |plan| networks::port::create(plan, NewPort::on(first.network))).await?;
            let nic = NewNic { port: Some(PortRequest::Port(port.id)), tag: None };
            control.servers.attach_port(&cx(&control, "req-plug"), &caller(), &server, &nic).await
        })
    });
    cell.exec.note("client", "plug", &format!("{:?}", outcome_of(&answer.await)));
}

/// Deletes the port of the server's last NIC.
pub(super) async fn delete_port(cell: &Cell, oracle: &Mutex<Oracle>) {
    let Some(port) = ports(cell, oracle).pop() else { return };
    let answer = cell.ask(move |control| {
        Box::pin(async move {
            let cx = cx(&control, "req-delete-port");
            control.servers.delete_port(&cx, &caller(), port, None).await
        })
    });
    cell.exec.note("client", "delete port", &format!("{:?}", outcome_of(&answer.await)));
}

/// Whether the port of [`plug_own_port`] exists.
pub(super) fn has_own_port(cell: &Cell) -> bool {
    let is_own =
        |port: &Port| matches!(port.holder, Holder::Free { .. } | Holder::Server { created_for_server: false, .. });
    all_ports(cell).iter().any(is_own)
}

/// Number of NICs of the server `it`.
pub(super) fn count(cell: &Cell) -> usize {
    super::servers(cell).iter().filter(|server| server.name == "it").map(|server| server.ports.len()).sum()
}
