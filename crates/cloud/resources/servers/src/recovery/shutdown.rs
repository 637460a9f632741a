//! Stops all servers for planned power work, so that they return by themselves.
//!
//! Each gets an outage with a hold, which ends with the incarnation of its node's agent. There is no other state, so an
//! interrupted shutdown can be repeated or cancelled.

use std::collections::BTreeMap;

use node_spec::failure;
use placement::Node;
use store::{Reader, Record, Revision};
use telemetry::Cx;

use super::rules::{self, PowerRequest};
use crate::accept::Servers;
use crate::accept::error::AcceptError;
use crate::location::BY_NODE;
use crate::outage::BY_OUTAGE;
use crate::power::accept::ServerAction;
use crate::restart_policy::RestartPolicy;
use crate::server::{DesiredPower, Outage, OutageStage, Server, ServerId};

/// The most servers that one call changes.
const BATCH_MAX: usize = 200;

/// The servers that a shutdown has not stopped yet.
#[derive(Default)]
pub struct ShutdownPlan {
    pending: Vec<PendingServer>,
    /// The nodes whose servers cannot be stopped.
    pub unreachable_nodes: Vec<String>,
}

struct PendingServer {
    server: Server,
    revision: Revision,
    hold: String,
}

impl ShutdownPlan {
    /// Finds those servers.
    pub async fn read(servers: &Servers, is_connected: impl Fn(&str) -> bool) -> Result<ShutdownPlan, AcceptError> {
        let view = servers.view().complete_soon().await?;
        let nodes = view.read(|reader| reader.all::<Node>().collect::<Result<Vec<_>, _>>()).await??;
        let mut plan = ShutdownPlan::default();
        for (node, _) in nodes {
            let hold = rules::name_incarnation(&node);
            let pending: Vec<_> = view.peek(|reader| {
                reader
                    .by::<Server>(BY_NODE, &node.name)
                    .flatten()
                    .filter(|(server, _)| is_pending(server, &hold))
                    .collect()
            });
            if is_connected(&node.name) {
                plan.pending.extend(pending.into_iter().map(|(server, revision)| PendingServer {
                    server,
                    revision,
                    hold: hold.clone(),
                }));
            } else if !pending.is_empty() {
                plan.unreachable_nodes.push(node.name);
            }
        }
        Ok(plan)
    }

    /// The servers that run, or have an operation.
    pub fn remaining(&self) -> impl ExactSizeIterator<Item = ServerId> {
        self.pending.iter().map(|pending| pending.server.id)
    }

    /// Begins to stop the servers that are last in the start order of their projects.
    pub async fn stop_next(&self, cx: &Cx, servers: &Servers) -> Result<(), AcceptError> {
        let rank = |server: &Server| RestartPolicy::of(&server.metadata).rank();
        let mut last: BTreeMap<&str, u32> = BTreeMap::new();
        for PendingServer { server, .. } in &self.pending {
            let highest = last.entry(server.project.as_str()).or_default();
            *highest = rank(server).max(*highest);
        }
        let is_next = |server: &Server| {
            server.task.is_none() && (server.is_down() || last.get(server.project.as_str()) == Some(&rank(server)))
        };
        let batch: Vec<&PendingServer> =
            self.pending.iter().filter(|pending| is_next(&pending.server)).take(BATCH_MAX).collect();
        for PendingServer { server, revision, hold } in batch {
            let mut outage = match server.outage.as_deref().filter(|_| server.is_down()) {
                // Its cause decides whether it starts again.
                Some(outage) => outage.clone(),
                None => Outage::new(
                    OutageStage::Down,
                    failure!(CellShutdown, "the cell was shut down"),
                    server.desired_power(),
                    cx.world().wall(),
                ),
            };
            outage.hold = Some(hold.clone());
            let server = Server { outage: Some(Box::new(outage)), ..server.clone() };
            let request = PowerRequest { server, revision: *revision, action: ServerAction::Stop };
            let own = cx.new_trace(Some(format!("req-{}", world::ids::random_uuid(cx.world())).as_str().into()));
            servers.decide(cx, |reader, txn| request.begin(&own, servers, reader, txn)).await?;
        }
        Ok(())
    }
}

fn is_pending(server: &Server, hold: &str) -> bool {
    let is_stopped = server.is_down() && hold_of(server) == Some(hold);
    server.task.is_some() || !(is_stopped || server.is_lost() || server.desired_power() == DesiredPower::Off)
}

fn hold_of(server: &Server) -> Option<&str> {
    server.outage.as_deref()?.hold.as_deref()
}

/// Whether a shutdown has stopped servers of `node`, so that its loss of power is expected.
pub fn is_shut_down(reader: &Reader<'_>, node: &Node) -> bool {
    let hold = rules::name_incarnation(node);
    reader.by::<Server>(BY_OUTAGE, &node.name).flatten().any(|(server, _)| hold_of(&server) == Some(&hold))
}

/// Lets the next batch of stopped servers start again, and returns their number.
pub async fn release_next(cx: &Cx, servers: &Servers) -> Result<usize, AcceptError> {
    let held = servers.view().read(|reader| {
        let mut held: Vec<Server> =
            rules::read_outages(reader).map(|(server, _)| server).filter(|server| hold_of(server).is_some()).collect();
        held.sort_by_key(|server| RestartPolicy::of(&server.metadata).rank());
        held.iter().take(BATCH_MAX).map(|server| server.id).collect::<Vec<_>>()
    });
    let held = held.await?;
    for id in &held {
        let released = servers.decide(cx, |reader, txn| {
            if let Some((mut server, revision)) = reader.get::<Server>(id)?
                && server.outage.as_deref_mut().and_then(|outage| outage.hold.take()).is_some()
            {
                txn.replace(server.key(), revision, server.encode());
            }
            Ok(())
        });
        released.await?;
    }
    Ok(held.len())
}
