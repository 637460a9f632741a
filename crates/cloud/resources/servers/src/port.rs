//! The workflows on the NICs of existing servers. The subject of each is the NIC's port.
//!
//! - `port.attach`: the node hot-plugs the NIC, then the metadata of the server's other ports is updated.
//! - `port.detach`: the guest releases the NIC, then the port is freed, or deleted if it was created for the server or
//!   the request was to delete it.
//!
//! A server may be deleted meanwhile. Its node then reports that it has no such guest, and the deletion releases its
//! ports.

pub(crate) mod accept;
mod attach;
mod detach;

use coordinator::{StepCx, StepError, Workflow};
use networks::{Port, PortId};
use prost::Message;
use proto::compute::state::v1::PortOperation;
use store::{Reader, Record, Revision, Txn};
use world::Wall;

use crate::recycle::retention::Retention;
use crate::server::{Server, ServerId};
use crate::step::Context;
use store::fields::uuid;

pub(crate) fn workflows(context: &Context) -> [Workflow; 2] {
    [attach::workflow(context), detach::workflow(context)]
}

/// The port that the operation is about, and its server.
fn subject(cx: &StepCx) -> Result<(PortId, ServerId), StepError> {
    let port = cx.subject.parse().map_err(StepError::fatal)?;
    let input = PortOperation::decode(cx.input.clone()).map_err(StepError::fatal)?;
    Ok((port, ServerId::from_uuid(uuid(&input.server).map_err(StepError::fatal)?)))
}

/// The port and its server's node, while the port is still bound to that server.
async fn bound_port(cx: &StepCx) -> Result<Option<(Port, String)>, StepError> {
    let (port, server) = subject(cx)?;
    let found = cx.view.read(|reader| reader.get::<Port>(&port)).await??.map(|(port, _)| port);
    let found = found.filter(|port| port.server() == Some(server.guest()));
    Ok(found.and_then(|port| port.node().map(str::to_owned).map(|node| (port, node))))
}

/// Ends the attachment: frees the port, or deletes it into the recycle bin.
fn finish(cx: &StepCx, reader: &Reader<'_>, now: Wall) -> Result<Txn, StepError> {
    let (port, server) = subject(cx)?;
    let input = PortOperation::decode(cx.input.clone()).map_err(StepError::fatal)?;
    let end = if input.deletes_port { delete } else { release };
    let mut txn = end(reader, port, server, now)?;
    if let Some(retention) = Retention::new(cx, reader, server, input.retention_seconds) {
        retention.retain_ports(reader, &mut txn);
    }
    Ok(txn)
}

/// Releases the port from the server. If the server's record is gone, its deletion releases the port.
fn release(reader: &Reader<'_>, port: PortId, id: ServerId, now: Wall) -> Result<Txn, StepError> {
    let Some((server, revision)) = reader.get::<Server>(&id)? else { return Ok(Txn::new()) };
    let released = networks::release_port(reader, id.guest(), port).map_err(StepError::fatal)?;
    let Some(released) = released else { return Ok(Txn::new()) };
    let mut txn = released.txn;
    txn.merge(networks::return_ports(&server.project, released.removed));
    txn.merge(remove_nic(reader, server, revision, port, now)?);
    Ok(txn)
}

/// Deletes the port, and removes its NIC from the server if that still exists.
fn delete(reader: &Reader<'_>, port: PortId, id: ServerId, now: Wall) -> Result<Txn, StepError> {
    let mut txn = networks::delete_detached_port(reader, id.guest(), port).map_err(StepError::fatal)?;
    if let Some((server, revision)) = reader.get::<Server>(&id)?.filter(|(server, _)| server.ports.contains(&port)) {
        txn.merge(remove_nic(reader, server, revision, port, now)?);
    }
    Ok(txn)
}

/// Removes the port's NIC from the server's record, and from the metadata of its other ports.
fn remove_nic(
    reader: &Reader<'_>,
    mut server: Server,
    revision: Revision,
    port: PortId,
    now: Wall,
) -> Result<Txn, StepError> {
    let mut txn = networks::touch_other_ports(reader, server.id.guest(), port, now).map_err(StepError::fatal)?;
    if let Some(nic) = server.ports.iter().position(|had| *had == port) {
        server.ports.remove(nic);
        server.nics.remove(nic);
    }
    server.updated = now;
    txn.replace(server.key(), revision, server.encode());
    Ok(txn)
}
