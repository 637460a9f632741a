//! The operations on a load balancer, and how a new one joins those in progress. Pure.
//!
//! An operation that waits has read nothing yet, so it applies all changes that are accepted before it begins. A failover
//! and a deletion abort the running operation, which may be waiting for a dead node.

use balancers::{Balancer, BalancerError, BalancerId};
use coordinator::record::{id_in, next_key, running};
use coordinator::{Operation, StepCx, StepError};
use dispatch::{OperationRequest, Owners};
use networks::NetError;
use prost::Message;
use proto::balancer::state::v1::BalancerOperation;
use store::{Reader, Record, Revision, Txn};
use telemetry::Cx;

use crate::stale::StaleInstance;

/// Places a load balancer if it has no node, and sends it to its node.
pub const APPLY: &str = "balancer.apply";
/// The same on another node.
pub const FAILOVER: &str = "balancer.failover";
/// Deletes a load balancer.
pub const DELETE: &str = "balancer.delete";
/// Removes stale instances from nodes that have returned, and releases the ports that waited for that.
pub const CLEANUP: &str = "balancer.cleanup";

/// The failure of a load balancer that was never placed. It ends when a node is available.
pub const NO_NODE: &str = "no enabled, connected node can run load balancers";
/// The failure of a load balancer that cannot fail over. It ends when its node or another is available.
pub const NODE_UNREACHABLE: &str = "its node is unreachable, and no other enabled node can run load balancers";

/// Either failure, of a load balancer that needs physical networks.
pub const NO_UPLINK: &str = "no enabled, connected node can run it on its provider networks";
/// The longest stored reason.
const REASON_BYTES_MAX: usize = 512;

/// Whether a load balancer is in error only for lack of a node.
pub(crate) fn waits_for_node(balancer: &Balancer) -> bool {
    balancer.failure.as_deref().is_some_and(|failure| [NO_NODE, NO_UPLINK, NODE_UNREACHABLE].contains(&failure))
}

/// The purpose of a new operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Intent {
    Apply,
    Failover {
        /// The placement that is to end.
        epoch: u64,
        /// Whether the same node will do if there is no other.
        recreates: bool,
    },
    Delete,
    Cleanup,
}

impl Intent {
    fn request(self, id: BalancerId) -> OperationRequest {
        let plain = BalancerOperation::default();
        match self {
            Intent::Apply => OperationRequest::new(APPLY, id, &plain),
            Intent::Failover { epoch, recreates } => {
                OperationRequest::new(FAILOVER, id, &BalancerOperation { ending_epoch: Some(epoch), recreates })
            }
            Intent::Delete => OperationRequest::new(DELETE, id, &plain),
            Intent::Cleanup => OperationRequest::new(CLEANUP, id, &plain),
        }
    }
}

/// The operation that waits for a load balancer, and the revision of its place in the queue.
pub(crate) fn waiting(reader: &Reader<'_>, id: BalancerId) -> Option<(Operation, Revision)> {
    let entry = reader.entry(&next_key(&id.to_string()))?;
    let (operation, _) = reader.get::<Operation>(&id_in(entry)?).ok()??;
    Some((operation, entry.modified))
}

/// Whether an operation in progress makes a further one with this intent unnecessary for now.
pub(crate) fn is_in_progress(reader: &Reader<'_>, id: BalancerId, intent: Intent) -> bool {
    let mut operations = running(reader, &id.to_string()).into_iter().chain(waiting(reader, id));
    operations.any(|(operation, _)| match intent {
        Intent::Apply | Intent::Cleanup => true,
        Intent::Delete => operation.kind == DELETE,
        Intent::Failover { epoch, .. } => {
            BalancerOperation::decode(operation.input).is_ok_and(|input| input.ending_epoch == Some(epoch))
        }
    })
}

/// Makes sure that an operation with this intent follows `txn`.
pub(crate) fn begin(
    cx: &Cx,
    reader: &Reader<'_>,
    txn: &mut Txn,
    owners: &Owners,
    (id, intent): (BalancerId, Intent),
) -> Result<(), BalancerError> {
    let subject = id.to_string();
    if intent == Intent::Delete && is_in_progress(reader, id, intent) {
        return Ok(());
    }
    if let (Intent::Apply, Some((_, revision))) = (intent, waiting(reader, id)) {
        txn.unchanged(next_key(&subject), revision);
        return Ok(());
    }
    let is_urgent = matches!(intent, Intent::Failover { .. } | Intent::Delete);
    let must_abort = |operation: &Operation| operation.abort.is_none() && (is_urgent || operation.kind == CLEANUP);
    if let Some((operation, revision)) = running(reader, &subject).filter(|(operation, _)| must_abort(operation)) {
        let aborted = Operation { abort: Some("superseded by another operation".into()), ..operation };
        txn.replace(aborted.key(), revision, aborted.encode());
    }
    let assigned = intent.request(id).assign(cx, reader, owners);
    assigned.map_err(|error| NetError::Busy(error.to_string()))?.enqueue(cx, reader, txn);
    Ok(())
}

/// [`begin`] without a user's request. The load balancer is pending until its node confirms the new generation.
pub(crate) fn begin_repair(
    cx: &Cx,
    reader: &Reader<'_>,
    txn: &mut Txn,
    owners: &Owners,
    (id, intent): (BalancerId, Intent),
) -> Result<(), BalancerError> {
    if intent == Intent::Cleanup {
        let Some((stale, revision)) = StaleInstance::of(reader, id)?.pop() else { return Ok(()) };
        // Rewritten, so that a retry after a lost response fails even if the operation has finished by then.
        txn.replace(stale.key(), revision, stale.encode());
    } else {
        let Some((mut balancer, revision)) = reader.get::<Balancer>(&id)?.filter(|(it, _)| !it.deleting) else {
            return Ok(());
        };
        balancer.generation += 1;
        balancer.failure = None;
        txn.replace(balancer.key(), revision, balancer.encode());
    }
    begin(cx, reader, txn, owners, (id, intent))
}

/// The load balancer that a step is about.
pub(crate) fn subject(cx: &StepCx) -> Result<BalancerId, StepError> {
    cx.subject.parse().map_err(StepError::fatal)
}

/// The part of a reason that is stored.
pub(crate) fn shortened(reason: &str) -> String {
    reason[..reason.floor_char_boundary(REASON_BYTES_MAX)].to_owned()
}
