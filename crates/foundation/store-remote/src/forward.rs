//! [Forwarded transactions](store::forward) over gRPC.
//!
//! The sender's fence in etcd cancels a batch whose response was lost. It stays unchanged after a batch that was answered, so
//! duplicates are rejected here, by the client sessions of the store's service.

use std::sync::Arc;

use async_trait::async_trait;
use pki::Role;
use proto::store::v1 as wire;
use proto::store::v1::commit_response::Outcome;
use proto::store::v1::forward_service_client::ForwardServiceClient;
use proto::store::v1::forward_service_server::{ForwardService, ForwardServiceServer};
use rpc::{Peers, Target};
use store::CommitError;
use store::forward::{BatchResults, BatchWriter, ForwardedBatch, Forwarder, SenderFence};
use telemetry::{Cx, Ring};
use tonic::{Request, Response, Status};
use world::{Mono, World};

use crate::convert;
use crate::fence::{Gate, Queue};

/// The service for `writer`, whose user in etcd may write all keys.
pub fn service(world: &World, writer: Arc<dyn BatchWriter>) -> ForwardServiceServer<impl ForwardService + use<>> {
    ForwardServiceServer::new(ServedWriter { writer, gate: Gate::new(world) })
}

struct ServedWriter {
    writer: Arc<dyn BatchWriter>,
    gate: Gate,
}

#[async_trait]
impl ForwardService for ServedWriter {
    async fn commit_batch(
        &self,
        request: Request<wire::CommitBatchRequest>,
    ) -> Result<Response<wire::CommitBatchResponse>, Status> {
        let wire::CommitBatchRequest { transactions, position, fence, fence_number } = request.into_inner();
        let txns: Result<Vec<_>, _> = transactions.into_iter().map(convert::txn_from_wire).collect();
        let txns = txns.map_err(rpc::Error::no)?;
        let outcomes = match self.gate.admit(convert::sequence_from_wire(position.as_ref())) {
            Ok(()) => {
                let batch = ForwardedBatch { fence: SenderFence { name: fence, number: fence_number }, txns };
                self.writer.commit_batch(batch).await.into_iter().map(convert::outcome_to_wire).collect()
            }
            Err(rejection) => vec![convert::rejection_to_wire(rejection); txns.len()],
        };
        Ok(Response::new(wire::CommitBatchResponse { outcomes }))
    }
}

/// The client of the other control processes.
pub struct RemoteWriters {
    peers: Arc<dyn Peers>,
    ring: Arc<Ring>,
    queue: Queue,
}

impl RemoteWriters {
    /// Finds the processes through `peers`.
    pub fn new(peers: &Arc<dyn Peers>, ring: &Arc<Ring>) -> Arc<RemoteWriters> {
        Arc::new(RemoteWriters { peers: Arc::clone(peers), ring: Arc::clone(ring), queue: Queue::new(ring.world()) })
    }

    async fn send(
        &self,
        writer: &str,
        batch: &ForwardedBatch,
        deadline: Mono,
    ) -> Result<Vec<wire::CommitResponse>, CommitError> {
        let pending = self.queue.begin();
        let request = wire::CommitBatchRequest {
            transactions: batch.txns.iter().map(|txn| convert::txn_to_wire(txn.clone(), None)).collect(),
            position: Some(convert::sequence_to_wire(pending.sequence())),
            fence: batch.fence.name.clone(),
            fence_number: batch.fence.number,
        };
        let target = Target { name: writer.to_owned(), ..Target::any(Role::Control) };
        let channel = self.peers.channel(&target, &Cx::root(&self.ring, None, deadline));
        let response = ForwardServiceClient::new(channel).commit_batch(request).await;
        Ok(response.map_err(convert::outcome_from_status)?.into_inner().outcomes)
    }
}

#[async_trait]
impl Forwarder for RemoteWriters {
    async fn forward(&self, writer: &str, batch: ForwardedBatch, deadline: Mono) -> Result<BatchResults, CommitError> {
        let mut outcomes = self.send(writer, &batch, deadline).await?;
        // The first batch for this run of the writer: nothing was applied.
        if let Some(Outcome::OtherIncarnation(incarnation)) = outcomes.first().and_then(|it| it.outcome.as_ref()) {
            self.queue.set_incarnation(*incarnation);
            outcomes = self.send(writer, &batch, deadline).await?;
        }
        if outcomes.len() != batch.txns.len() {
            return Err(CommitError::Unknown { reason: format!("{writer} has not answered each transaction") });
        }
        Ok(outcomes.into_iter().map(convert::outcome_from_wire).collect())
    }
}
