//! A bounded list of migrations that empty the spare nodes, and then even out the others.
//!
//! The operation has one step, which starts the listed migrations a few at a time. It skips a server that has changed
//! since the plan, and never substitutes a destination. An abort undoes nothing: running migrations complete.

mod proposal;

use async_trait::async_trait;
use coordinator::record::running;
use coordinator::{Advance, Effect, NoConclusion, Step, StepCx, StepError, Workflow};
use dispatch::{OperationRequest, VERSION};
use prost::Message;
use proto::compute::state::v1::{PlannedMigration, RebalanceOperation, RebalanceOperationState};
use servers::{AcceptError, Hints, Server, ServerId};
use store::fields::uuid;
use store::{Reader, Record, Txn};
use telemetry::Cx;

use crate::drain::accept::required;
use crate::launch::{is_busy, launch};
use crate::migrate::accept::NewMigration;
use crate::node_plan::{Reason, ServerPlan, server_plan};
use crate::planner::PlannedServer;
use crate::service::Migrations;

pub use proposal::{Proposal, propose};

/// The kind of the operation, and its subject: one runs at a time.
const REBALANCE: &str = "cell.rebalance";

pub(crate) fn workflow() -> Workflow {
    Workflow::builder(REBALANCE, VERSION).step(MigrateListed).build(NoConclusion)
}

/// Whether a rebalance is in progress.
pub fn is_running(reader: &Reader<'_>) -> bool {
    running(reader, REBALANCE).is_some()
}

impl Migrations {
    /// Accepts a request to execute `proposal`, with `concurrency` migrations at a time.
    pub async fn rebalance(&self, cx: &Cx, proposal: &Proposal, concurrency: u32) -> Result<(), AcceptError> {
        let migrations =
            proposal.from_spares.iter().chain(&proposal.from_full_nodes).filter_map(PlannedServer::to_stored);
        let input = RebalanceOperation { migrations: migrations.collect(), concurrency };
        self.decide(cx, |reader, txn| {
            if is_running(reader) {
                let text = "a rebalance is in progress: wait until `mainstay operation list` no longer shows it";
                return Err(AcceptError::Conflict(text.to_owned()));
            }
            let Some(first) = input.migrations.first() else { return Ok(()) };
            // Rewritten, so that a retry after a lost response fails even if the operation has finished by then.
            let (node, revision) = required(reader, &first.source)?;
            txn.replace(node.key(), revision, node.encode());
            OperationRequest::new(REBALANCE, REBALANCE, &input).assign(cx, reader, &self.owners)?.begin(cx, txn);
            Ok(())
        })
        .await
    }
}

struct MigrateListed;

#[async_trait]
impl Step<RebalanceOperationState> for MigrateListed {
    const NAME: &'static str = "migrate servers";
    const EFFECT: Effect = Effect::Store;

    async fn run(&self, cx: &StepCx, state: &mut RebalanceOperationState) -> Result<Advance, StepError> {
        let input = RebalanceOperation::decode(cx.input.clone()).map_err(StepError::refused)?;
        let handled = state.handled as usize;
        loop {
            let (seen, next) = cx.view.read(|reader| (reader.revision(), advance(cx, reader, &input, handled))).await?;
            if let Some(advance) = next? {
                state.handled += u32::from(matches!(advance, Advance::Again(_)));
                return Ok(advance);
            }
            cx.end_turn();
            cx.view.advanced(seen).await;
        }
    }
}

/// The next transition; `None` means waiting for the store to change.
fn advance(
    cx: &StepCx,
    reader: &Reader<'_>,
    input: &RebalanceOperation,
    handled: usize,
) -> Result<Option<Advance>, StepError> {
    let migrating: Vec<_> = input.migrations.iter().take(handled).filter(|it| is_busy(reader, &it.server)).collect();
    let Some(next) = input.migrations.get(handled) else { return Ok(migrating.is_empty().then(Advance::nothing)) };
    // Hints depend on where other servers are at that moment, so a server with hints migrates alone.
    let is_serial = has_hints(reader, next) || migrating.iter().any(|it| has_hints(reader, it));
    let concurrency = if is_serial { 1 } else { input.concurrency.max(1) as usize };
    if migrating.len() >= concurrency {
        return Ok(None);
    }
    Ok(Some(Advance::Again(start(cx, reader, next)?)))
}

fn has_hints(reader: &Reader<'_>, planned: &PlannedMigration) -> bool {
    let Ok(id) = uuid(&planned.server).map(ServerId::from_uuid) else { return false };
    matches!(reader.get::<Server>(&id), Ok(Some((server, _))) if server.hints != Hints::default())
}

/// The transaction that starts `planned`; an empty one if its server has left the source, or cannot migrate now.
fn start(cx: &StepCx, reader: &Reader<'_>, planned: &PlannedMigration) -> Result<Txn, StepError> {
    let id = ServerId::from_uuid(uuid(&planned.server).map_err(StepError::refused)?);
    let found = reader.get::<Server>(&id)?.filter(|(server, _)| server.node.as_ref() == Some(&planned.source));
    let Some((server, revision)) = found else { return Ok(Txn::new()) };
    let ServerPlan::Migrates(migration_type) = server_plan(reader, &server, Reason::Drain, reader.revision().as_u64())?
    else {
        return Ok(Txn::new());
    };
    let new = NewMigration {
        host: Some(planned.destination.clone()),
        planned: Some(planned.clone()),
        ..NewMigration::of_type(migration_type)
    };
    launch(cx, reader, server, revision, &new)
}
