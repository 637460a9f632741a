//! The progress of a node's running drain or fence, derived from the store. So any client can follow one that another began.

use std::collections::BTreeMap;

use coordinator::OperationId;
use coordinator::record::{journal, running};
use prost::Message;
use proto::compute::state::v1::{NodeOperation, NodeOperationState};
use servers::location::BY_NODE;
use servers::migration::{BY_SOURCE, Migration, MigrationStage};
use servers::server::{Server, ServerId};
use store::fields::uuid;
use store::{DecodeError, Reader};
use world::Wall;

use crate::drain::accept::{NODE_DRAIN, NODE_FENCE, on_node};
use crate::node_plan::Reason;

/// A running drain or fence.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeProgress {
    /// Why its servers migrate.
    pub reason: Reason,
    /// Its operation.
    pub operation: OperationId,
    /// When it was accepted.
    pub accepted: Wall,
    /// The revision at which it was accepted.
    pub since: u64,
    /// The number of concurrent migrations.
    pub concurrency: u32,
    /// The number of servers that have migrated since then.
    pub migrated: usize,
}

/// The running fence and drain of `node`, in that order.
pub fn of(reader: &Reader<'_>, node: &str) -> Result<Vec<NodeProgress>, DecodeError> {
    let mut all = Vec::new();
    for kind in [NODE_FENCE, NODE_DRAIN] {
        let Some((operation, _)) = running(reader, &on_node(kind, node)) else { continue };
        let Ok(input) = NodeOperation::decode(operation.input.clone()) else { continue };
        let reason = match (kind == NODE_FENCE, input.migrate_back) {
            (true, _) if input.isolate => Reason::Isolation,
            (true, _) => Reason::Fence { rebuild: input.rebuild },
            (false, false) => Reason::Drain,
            (false, true) => Reason::Return,
        };
        all.push(NodeProgress {
            reason,
            operation: operation.id,
            accepted: operation.accepted,
            since: input.since,
            concurrency: input.concurrency,
            migrated: migrated(reader, node, reason, input.since)?,
        });
    }
    Ok(all)
}

/// The destinations that a running drain or fence has planned for the migrations that it has not started yet.
pub fn destinations(reader: &Reader<'_>, operation: OperationId) -> Result<BTreeMap<ServerId, String>, DecodeError> {
    let state = journal(reader, operation)?.pop().and_then(|entry| NodeOperationState::decode(entry.state).ok());
    let planned = state.unwrap_or_default().planned.into_iter();
    Ok(planned.filter_map(|it| Some((ServerId::from_uuid(uuid(&it.server).ok()?), it.destination))).collect())
}

fn migrated(reader: &Reader<'_>, node: &str, reason: Reason, since: u64) -> Result<usize, DecodeError> {
    let is_done = |migration: &Migration| migration.number >= since && migration.stage == MigrationStage::Completed;
    let mut count = 0;
    if reason == Reason::Return {
        for server in reader.by::<Server>(BY_NODE, node) {
            count += usize::from(Migration::of(reader, server?.0.id)?.iter().any(|(it, _)| is_done(it)));
        }
    } else {
        for migration in reader.by::<Migration>(BY_SOURCE, node) {
            count += usize::from(is_done(&migration?.0));
        }
    }
    Ok(count)
}
