//! Attaching and detaching NICs. Each is an operation on its port. The port belongs to the server from the commit that
//! accepts the request, so no other server can get it or its addresses.

use auth::Caller;
use dispatch::{AssignedOperation, OperationRequest};
use networks::{Picks, Plan, Port, PortId, PortRequest, Requester, ServerNeeds};
use placement::Node;
use proto::compute::state::v1::PortOperation;
use store::{Reader, Record};
use telemetry::Cx;

use crate::accept::access::{changeable, project_of, require_allowed, require_committed};
use crate::accept::error::AcceptError;
use crate::accept::update::check_size;
use crate::accept::{Servers, note_action};
use crate::boot::nics::NICS_MAX;
use crate::operation::{PORT_ATTACH, PORT_DETACH};
use crate::recycle::saved::retain_nic;
use crate::server::{Nic, Server, Task, VmState};
use crate::transition::ActionKind;
use store::fields::bytes;

/// A request to attach a NIC to a server.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NewNic {
    /// The network or port; `None` selects the project's only network.
    pub port: Option<PortRequest>,
    /// The device tag by which the guest identifies the NIC.
    pub tag: Option<String>,
}

impl Servers {
    /// Accepts a request to attach a NIC to a server. Returns its port.
    pub async fn attach_port(
        &self,
        cx: &Cx,
        caller: &Caller,
        server: &str,
        new: &NewNic,
    ) -> Result<PortId, AcceptError> {
        self.decide(cx, |reader, txn| {
            let (mut server, revision) = changeable(reader, caller, server)?;
            require_allowed(&server, ActionKind::AttachInterface)?;
            let requester = Requester { project: server.project.clone(), admin: caller.is_admin() };
            let request = match new.port {
                Some(request) => request,
                None => {
                    let network = networks::default_network(reader, &requester)?;
                    let network = network.ok_or_else(|| AcceptError::Invalid("No network is available.".into()))?;
                    PortRequest::Network { network, fixed_ip: None }
                }
            };
            if let PortRequest::Port(port) = request {
                require_idle(reader, port)?;
            }
            networks::check_requests(reader, &requester, &[request], &[])?;
            backfill_ports(reader, &mut server)?;
            if server.nics.len() >= NICS_MAX {
                return Err(AcceptError::Invalid(format!("A server has at most {NICS_MAX} network interfaces.")));
            }
            let node = server.node.as_ref().map(|node| reader.get::<Node>(node)).transpose()?.flatten();
            let needs = ServerNeeds {
                security: &[],
                server: server.id.guest(),
                requests: &[],
                groups: &[],
                host_name: &server.host_name,
                node: server.node.as_deref(),
                zone: node.as_ref().map_or("", |(node, _)| &node.zone),
            };
            // The commit detects a concurrent request that chooses the same address.
            let picks = Picks::default();
            let mut plan = Plan::new(reader, cx.world(), &picks, &requester);
            let port = networks::additional_port(&mut plan, &needs, &request)?;
            crate::pci::refuse_hotplug(&port).map_err(AcceptError::Invalid)?;
            crate::trunks::require_attachable(reader, &port)?;
            crate::uplinks::require_on_hosts(reader, &port, &crate::location::nodes_of(reader, &server))?;
            let port = port.id;
            txn.merge(plan.finish().0);
            if matches!(request, PortRequest::Network { .. }) {
                txn.merge(networks::claim_ports(reader, &server.project, 1)?);
            }
            let before = server.encode().len();
            server.nics.push(Nic { port: request, tag: new.tag.clone() });
            server.ports.push(port);
            server.updated = cx.world().wall();
            check_size(&server, before)?;
            txn.replace(server.key(), revision, server.encode());
            self.on_port(cx, reader, &server, port, PORT_ATTACH, false)?.begin(cx, txn);
            note_action(cx, caller, &server, "attach_interface", txn);
            Ok(port)
        })
        .await
    }

    /// Accepts a request to detach a port's NIC from a server.
    pub async fn detach_port(&self, cx: &Cx, caller: &Caller, server: &str, port: &str) -> Result<(), AcceptError> {
        self.decide(cx, |reader, txn| {
            let (mut server, revision) = changeable(reader, caller, server)?;
            let missing = || AcceptError::NotFound { kind: "Port", id: port.to_owned() };
            let id: PortId = port.parse().map_err(|_| missing())?;
            let found = reader.get::<Port>(&id)?;
            let (found, _) = found.filter(|(port, _)| port.server() == Some(server.id.guest())).ok_or_else(missing)?;
            crate::pci::refuse_hotplug(&found).map_err(AcceptError::Invalid)?;
            if is_detaching(reader, id) {
                return Ok(());
            }
            require_idle(reader, id)?;
            require_allowed(&server, ActionKind::DetachInterface)?;
            backfill_ports(reader, &mut server)?;
            txn.replace(server.key(), revision, server.encode());
            self.on_port(cx, reader, &server, id, PORT_DETACH, false)?.begin(cx, txn);
            note_action(cx, caller, &server, "detach_interface", txn);
            retain_nic(cx.world(), reader, &server, &found, txn);
            Ok(())
        })
        .await
    }

    /// Accepts a request to delete a server's port, which first detaches its NIC. `expected` is the revision number that
    /// the port must have. Starts nothing if the port has no server, or [`is_releasing`] already.
    pub async fn delete_port(
        &self,
        cx: &Cx,
        caller: &Caller,
        id: PortId,
        expected: Option<u64>,
    ) -> Result<(), AcceptError> {
        let requester = Requester { project: project_of(caller)?, admin: caller.is_admin() };
        self.decide(cx, |reader, txn| {
            let (port, port_revision) = networks::plan::owned::<Port>(reader, &requester, &id)?;
            let current = port.standard.revision;
            if let Some(expected) = expected.filter(|expected| *expected != current) {
                return Err(networks::NetError::Changed { expected, current }.into());
            }
            networks::trunk::refuse_parent(&port)?;
            let Some(server) = port.server().filter(|_| !is_releasing(reader, id)) else { return Ok(()) };
            let (mut server, revision) = changeable(reader, caller, &server.to_string())?;
            require_committed(&server, ActionKind::DetachInterface)?;
            crate::pci::refuse_hotplug(&port).map_err(AcceptError::Invalid)?;
            require_idle(reader, id)?;
            // No node has the NICs of a shelved server.
            if server.state.kind() != VmState::Shelved || server.task.is_some() || port.node().is_some() {
                require_allowed(&server, ActionKind::DetachInterface)?;
            }
            backfill_ports(reader, &mut server)?;
            txn.unchanged(port.key(), port_revision);
            txn.replace(server.key(), revision, server.encode());
            self.on_port(cx, reader, &server, id, PORT_DETACH, true)?.begin(cx, txn);
            note_action(cx, caller, &server, "detach_interface", txn);
            retain_nic(cx.world(), reader, &server, &port, txn);
            Ok(())
        })
        .await
    }

    fn on_port(
        &self,
        cx: &Cx,
        reader: &Reader<'_>,
        server: &Server,
        port: PortId,
        kind: &'static str,
        deletes_port: bool,
    ) -> Result<AssignedOperation, AcceptError> {
        let retention = recycle_bin::retention(reader, &server.project).filter(|_| kind == PORT_DETACH);
        let retention_seconds = retention.unwrap_or_default().as_secs();
        let input = PortOperation { server: bytes(server.id.as_uuid()), deletes_port, retention_seconds };
        Ok(OperationRequest::new(kind, port, &input).covering(&input.server).assign(cx, reader, &self.owners)?)
    }
}

/// Whether `port` is being attached to its server.
pub fn is_attaching(reader: &Reader<'_>, port: PortId) -> bool {
    coordinator::record::running(reader, &port.to_string()).is_some_and(|(operation, _)| operation.kind == PORT_ATTACH)
}

/// Whether an operation is about to release `port` from its server: a detach, or the server's deletion.
pub fn is_releasing(reader: &Reader<'_>, port: PortId) -> bool {
    let server = || {
        let server = reader.get::<Port>(&port).ok()??.0.server()?;
        Some(reader.get::<Server>(&server.into()).ok()??.0)
    };
    is_detaching(reader, port) || server().is_some_and(|server| server.task == Some(Task::Deleting))
}

fn is_detaching(reader: &Reader<'_>, port: PortId) -> bool {
    coordinator::record::running(reader, &port.to_string()).is_some_and(|(operation, _)| operation.kind == PORT_DETACH)
}

/// Rejects a port that is attaching or detaching.
fn require_idle(reader: &Reader<'_>, port: PortId) -> Result<(), AcceptError> {
    match coordinator::record::running(reader, &port.to_string()) {
        Some(_) => Err(AcceptError::Conflict(format!(
            "Another operation is in progress on the port {port}; try again when it has finished"
        ))),
        None => Ok(()),
    }
}

/// Earlier releases did not record a server's ports, which identify its NICs on attach and detach.
pub(crate) fn backfill_ports(reader: &Reader<'_>, server: &mut Server) -> Result<(), AcceptError> {
    if server.ports.is_empty() {
        server.ports = networks::ports_of(reader, server.id.guest())?.into_iter().map(|(port, _)| port.id).collect();
    }
    Ok(())
}
