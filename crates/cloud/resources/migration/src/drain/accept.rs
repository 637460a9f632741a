//! Operator requests for whole nodes: drain and fence.

use coordinator::Operation;
use coordinator::record::running;
use dispatch::OperationRequest;
use placement::Node;
use prost::Message;
use proto::compute::state::v1::NodeOperation;
use servers::AcceptError;
use store::{Reader, Record, Revision, Txn};
use telemetry::Cx;

use crate::service::Migrations;

/// Migrates the servers of a node to other nodes, or back.
pub const NODE_DRAIN: &str = "node.drain";
/// Ensures that a node is off, and evacuates its servers.
pub const NODE_FENCE: &str = "node.fence";

/// The subject of an operation of this kind on a node: one of each kind can run at a time.
pub fn on_node(kind: &str, node: &str) -> String {
    format!("{kind}:{node}")
}

/// The disabled reason of a drained node.
pub const DRAINED: &str = "drained";

impl Migrations {
    /// Accepts a request to disable a node and migrate its servers to other nodes, `concurrency` at a time. Does
    /// nothing if that drain is already running.
    pub async fn drain(&self, cx: &Cx, node: &str, concurrency: u32) -> Result<(), AcceptError> {
        self.decide(cx, |reader, txn| {
            let (mut found, revision) = required(reader, node)?;
            let input = NodeOperation { node: node.to_owned(), concurrency, ..<_>::default() };
            self.on_node(cx, reader, txn, NODE_DRAIN, input)?;
            // Also rewritten if it is disabled already, so that a retry after a lost response cannot start a second drain.
            if found.disabled.is_none() || !txn.ops.is_empty() {
                found.disabled.get_or_insert_with(|| DRAINED.to_owned());
                txn.replace(found.key(), revision, found.encode());
            }
            Ok(())
        })
        .await
    }

    /// Ends a drain: no more servers are migrated off, and the node is enabled again. With `migrate_back`, the drained
    /// servers return, that many at a time.
    pub async fn undrain(&self, cx: &Cx, node: &str, migrate_back: Option<u32>) -> Result<(), AcceptError> {
        self.decide(cx, |reader, txn| {
            let (mut found, revision) = required(reader, node)?;
            // Also rewritten if it is enabled already, so that a retry after a lost response cannot start a second return.
            if found.disabled.take_if(|why| why == DRAINED).is_some() || migrate_back.is_some() {
                txn.replace(found.key(), revision, found.encode());
            }
            if let Some(concurrency) = migrate_back {
                let input = NodeOperation { node: node.to_owned(), concurrency, migrate_back: true, ..<_>::default() };
                return self.on_node(cx, reader, txn, NODE_DRAIN, input);
            }
            if let Some((operation, revision)) = running(reader, &on_node(NODE_DRAIN, node)) {
                let ended = Operation { abort: Some("the drain was ended".into()), ..operation };
                txn.replace(ended.key(), revision, ended.encode());
            }
            Ok(())
        })
        .await
    }

    /// Accepts a request to fence a node and evacuate its servers. `by` names the operator asserting that the node is
    /// off; with `None`, its fence program powers it off. `rebuild` includes servers that lose their disk with the
    /// node.
    pub async fn fence(
        &self,
        cx: &Cx,
        node: &str,
        by: Option<&str>,
        (rebuild, concurrency): (bool, u32),
    ) -> Result<(), AcceptError> {
        let by = by.unwrap_or_default().to_owned();
        self.begin_fence(cx, NodeOperation { node: node.to_owned(), by, rebuild, concurrency, ..<_>::default() }).await
    }

    /// Accepts a request to [isolate](crate::isolation) a node, and to evacuate its servers in Ceph.
    pub async fn isolate(&self, cx: &Cx, node: &str, concurrency: u32) -> Result<(), AcceptError> {
        self.begin_fence(cx, NodeOperation { node: node.to_owned(), isolate: true, concurrency, ..<_>::default() })
            .await
    }

    async fn begin_fence(&self, cx: &Cx, input: NodeOperation) -> Result<(), AcceptError> {
        self.decide(cx, |reader, txn| {
            let (found, revision) = required(reader, &input.node)?;
            if input.isolate && !crate::isolation::is_possible(reader, &found) {
                return Err(AcceptError::Conflict(format!("{} has no lease in Ceph", found.name)));
            }
            // Rewritten, so that a retry after a lost response fails even if the operation has finished by then.
            txn.replace(found.key(), revision, found.encode());
            let input = NodeOperation { incarnation: found.incarnation, ..input.clone() };
            self.on_node(cx, reader, txn, NODE_FENCE, input)
        })
        .await
    }

    /// Begins an operation on a node, superseding one of the same kind with other parameters.
    fn on_node(
        &self,
        cx: &Cx,
        reader: &Reader<'_>,
        txn: &mut Txn,
        kind: &'static str,
        input: NodeOperation,
    ) -> Result<(), AcceptError> {
        let subject = on_node(kind, &input.node);
        let in_progress = running(reader, &subject);
        let is_same = |operation: &Operation| {
            operation.abort.is_none()
                && NodeOperation::decode(operation.input.clone())
                    .is_ok_and(|it| NodeOperation { since: 0, ..it } == input)
        };
        if in_progress.as_ref().is_some_and(|(operation, _)| is_same(operation)) {
            return Ok(());
        }
        let input = NodeOperation { since: reader.revision().as_u64(), ..input };
        let accept = OperationRequest::new(kind, subject, &input).assign(cx, reader, &self.owners)?;
        match in_progress {
            Some(running) => accept.supersede(cx, &running, "superseded by another request", txn),
            None => accept.begin(cx, txn),
        }
        Ok(())
    }
}

pub(crate) fn required(reader: &Reader<'_>, node: &str) -> Result<(Node, Revision), AcceptError> {
    reader.get::<Node>(node)?.ok_or_else(|| AcceptError::NotFound { kind: "Node", id: node.to_owned() })
}
