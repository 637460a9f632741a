//! Requests that attach and detach the NICs of an existing server.

use networks::{Port, PortId};
use parking_lot::Mutex;
use servers::NewNic;
use store::{KeyRange, Record};

use super::{cx, id_of, outcome_of};
use crate::cell::{Cell, caller};
use crate::churn::Oracle;

/// The ports of the server `it`, in NIC order.
fn ports(cell: &Cell, oracle: &Mutex<Oracle>) -> Vec<PortId> {
    let Some(server) = id_of(oracle, "it") else { return Vec::new() };
    let page = cell.store.durable().range(&KeyRange::prefix(Port::TABLE.as_bytes()), usize::MAX);
    let ports = page.entries.iter().filter_map(|(_, entry)| Some(Port::decode_entry(entry).ok()?.0));
    let mut ports: Vec<Port> = ports.filter(|port| port.device_id() == server).collect();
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

/// Number of NICs of the server `it`.
pub(super) fn count(cell: &Cell) -> usize {
    super::servers(cell).iter().filter(|server| server.name == "it").map(|server| server.ports.len()).sum()
}
