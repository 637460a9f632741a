//! The workflows. The subject of each is the load balancer.
//!
//! - `balancer.apply` and `balancer.failover`: `ChooseNode`, `Apply`, `RemoveStale`, `ReleasePorts`. If a node fails, the
//!   first step is undone and chooses another. If none is left, the load balancer is in error.
//! - `balancer.delete`: `Unplace`, `RemoveStale`, `ReleasePorts`, `DeleteRecords`. It does not wait for unreachable nodes.
//! - `balancer.cleanup`: `RemoveStale`, `ReleasePorts`.

mod apply;
mod place;
mod ports;
mod remove;

use async_trait::async_trait;
use balancers::{Balancer, BalancerId};
use coordinator::workflow::refusal_fault;
use coordinator::{Conclusion, NoConclusion, StepCx, StepError, Workflow};
use dispatch::VERSION;
use node_spec::Failure;
use proto::balancer::state::v1::BalancerOperationState as State;
use store::{DecodeError, Reader, Record, Txn};
use world::Wall;

use self::apply::Apply;
use self::place::ChooseNode;
use self::remove::{DeleteRecords, ReleasePorts, RemoveStale, Unplace};
use crate::choice::Context;
use crate::operation::{self, APPLY, CLEANUP, DELETE, FAILOVER};

/// The workflows on load balancers.
pub fn workflows(context: &Context) -> Vec<Workflow> {
    let remove_stale = || RemoveStale(context.clone());
    let apply = |kind| {
        let applied = Workflow::builder::<State>(kind, VERSION)
            .undoable(ChooseNode(context.clone()))
            .step(Apply(context.clone()));
        applied.step(remove_stale()).step(ReleasePorts).build(RecordFailure).with_refusal_handler(record_refusal)
    };
    let delete = Workflow::builder::<State>(DELETE, VERSION).no_return().step(Unplace).step(remove_stale());
    let delete = delete.step(ReleasePorts).step(DeleteRecords).build(NoConclusion).with_refusal_handler(record_refusal);
    let cleanup =
        Workflow::builder::<State>(CLEANUP, VERSION).step(remove_stale()).step(ReleasePorts).build(NoConclusion);
    vec![apply(APPLY), apply(FAILOVER), delete, cleanup]
}

/// Puts the load balancer into error, unless a waiting operation will try again.
fn record_failure(reader: &Reader<'_>, id: BalancerId, reason: &str) -> Result<Txn, DecodeError> {
    let mut txn = Txn::new();
    if let Some((mut balancer, revision)) = reader.get::<Balancer>(&id)?
        && operation::waiting(reader, id).is_none()
    {
        balancer.failure = Some(operation::shortened(reason));
        txn.replace(balancer.key(), revision, balancer.encode());
    }
    Ok(txn)
}

fn record_refusal(reader: &Reader<'_>, subject: &str, _now: Wall, txn: &mut Txn) {
    if let Ok(id) = subject.parse() {
        txn.merge(record_failure(reader, id, &refusal_fault()).unwrap_or_default());
    }
}

struct RecordFailure;

#[async_trait]
impl Conclusion<State> for RecordFailure {
    async fn failing(&self, cx: &StepCx, _state: &mut State, reason: &Failure) -> Result<Txn, StepError> {
        let id = operation::subject(cx)?;
        Ok(cx.view.read(|reader| record_failure(reader, id, reason)).await??)
    }
}
