//! The conditions of an automatic start, and the commit that begins the cell's own power actions.

use node_spec::FailureCode;
use node_spec::pool::{PoolReport, display_name};
use placement::Node;
use proto::compute::state::v1::ServerOperation;
use store::{Reader, Record, Revision, Txn};
use telemetry::Cx;
use volumes::{VolumeId, VolumeRecord};

use crate::accept::Servers;
use crate::accept::error::AcceptError;
use crate::action::Action;
use crate::fence::Fence;
use crate::operation::POWER;
use crate::outage::BY_OUTAGE;
use crate::power::accept::ServerAction;
use crate::restart_policy::RestartPolicy;
use crate::server::{OutageStage, Server};
use crate::step;

/// Why a server that is down cannot start now.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Blocker {
    #[error("Automatic restart is off")]
    Disabled,
    #[error("It starts when the agent of its host has restarted, or after `mainstay shutdown --cancel`")]
    Shutdown,
    #[error("It waits for its host {0}")]
    Host(String),
    #[error("It waits for {host}, which has its volume {volume}")]
    VolumeHost { volume: VolumeId, host: String },
    #[error("It waits for the pool {pool}: {fault}")]
    Pool { pool: String, fault: String },
    #[error("Its volume {0} is lost: detach it, or restore the server from a backup")]
    VolumeLost(VolumeId),
}

/// The servers with an outage.
pub(super) fn read_outages(reader: &Reader<'_>) -> impl Iterator<Item = (Server, Revision)> {
    let entries = reader.terms_under(BY_OUTAGE, "", (None, None)).filter_map(|(_, key)| reader.entry(key));
    entries.filter_map(|entry| Server::decode_entry(entry).ok())
}

/// Names the current incarnation of a node's agent.
pub(super) fn name_incarnation(node: &Node) -> String {
    format!("{}/{}", node.name, node.incarnation)
}

/// Whether the cell starts `server` after an outage.
pub(super) fn restarts(reader: &Reader<'_>, server: &Server) -> bool {
    if server.is_in_handover() {
        return false;
    }
    server.outage_in(OutageStage::Down).is_some_and(|outage| outage.is_caused_by(FailureCode::CellShutdown))
        || RestartPolicy::of(&server.metadata).restarts.unwrap_or_else(|| config::source::restarts_servers(reader))
}

/// Why `node` cannot use `pool`, by its last report.
fn find_pool_fault(reader: &Reader<'_>, node: &Node, pool: &str) -> Option<String> {
    volumes::pool::fault(PoolReport::of(&node.facts, pool)?, volumes::pool::marker(reader, pool).as_deref())
}

/// The first reason for which a start would fail, or is not wanted.
pub(super) fn find_blocker(
    reader: &Reader<'_>,
    server: &Server,
    is_connected: &dyn Fn(&str) -> bool,
) -> Option<Blocker> {
    if !restarts(reader, server) {
        return Some(Blocker::Disabled);
    }
    let name = server.node.as_deref().unwrap_or_default();
    let is_up = is_connected(name) && matches!(Fence::or_isolation_of(reader, name), Ok(None));
    let Some((node, _)) = reader.get::<Node>(name).ok().flatten().filter(|_| is_up) else {
        return Some(Blocker::Host(name.to_owned()));
    };
    if server.outage.as_deref().is_some_and(|outage| outage.hold == Some(name_incarnation(&node))) {
        return Some(Blocker::Shutdown);
    }
    step::attached(reader, server.id).unwrap_or_default().into_iter().find_map(|(attachment, _)| {
        let volume = reader.get::<VolumeRecord>(&attachment.volume).ok()??.0;
        if let Some(pool) = &volume.pool {
            return Some(Blocker::Pool {
                pool: display_name(pool).to_owned(),
                fault: find_pool_fault(reader, &node, pool)?,
            });
        }
        let host = volume.host()?;
        if volumes::content::loss(reader, &volume).is_some() {
            return Some(Blocker::VolumeLost(volume.id));
        }
        (!is_connected(host)).then(|| Blocker::VolumeHost { volume: volume.id, host: host.to_owned() })
    })
}

/// A power action that the cell itself requests.
pub(super) struct PowerRequest {
    /// The record, with its updated outage.
    pub(super) server: Server,
    /// The revision that it was derived from.
    pub(super) revision: Revision,
    pub(super) action: ServerAction,
}

impl PowerRequest {
    /// Adds it to `txn`. Adds nothing if the server has changed, or has an operation.
    pub(super) fn begin(
        &self,
        cx: &Cx,
        servers: &Servers,
        reader: &Reader<'_>,
        txn: &mut Txn,
    ) -> Result<(), AcceptError> {
        let is_unchanged = reader.entry(&self.server.key()).is_some_and(|entry| entry.modified == self.revision);
        if !is_unchanged || is_busy(reader, &self.server) {
            return Ok(());
        }
        let server = Server { task: Some(self.action.task()), updated: cx.world().wall(), ..self.server.clone() };
        txn.replace(server.key(), self.revision, server.encode());
        let input = ServerOperation { action: self.action.name().to_owned(), ..ServerOperation::default() };
        servers.new_operation(cx, reader, &server, POWER, &input)?.begin(cx, txn);
        let action = Action::begun(cx, &server, self.action.name());
        txn.put(action.key(), action.encode());
        Ok(())
    }
}

/// Whether the server has a task or an operation.
pub(crate) fn is_busy(reader: &Reader<'_>, server: &Server) -> bool {
    server.task.is_some() || reader.entry(&coordinator::record::busy_key(&server.id.to_string())).is_some()
}
