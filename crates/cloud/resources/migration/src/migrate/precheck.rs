//! Checks that a server may get another node: its current node is connected and can send it, or is fenced; and it has
//! no unrecorded guest elsewhere.

use std::time::Duration;

use coordinator::{StepCx, StepError};
use node_spec::{Failure, failure};
use planted::Bug;
use servers::migration::{Migration, MigrationType};
use servers::step::{self, Context};

use super::MigrationRecords;
use crate::isolation;

/// How long an evacuation waits for the end of its source's connection.
const DISCONNECT_WAIT: Duration = Duration::from_secs(2);

/// Waits until the server may leave its node.
pub(super) async fn permit(context: &Context, cx: &StepCx, records: &MigrationRecords) -> Result<(), StepError> {
    if let Some(node) = &records.server.node {
        check_source(context, cx, records, node).await?;
    }
    if records.migration.migration_type.has_source() {
        Ok(())
    } else {
        check_no_unrecorded_guest(context, cx, records).await
    }
}

async fn check_source(context: &Context, cx: &StepCx, records: &MigrationRecords, node: &str) -> Result<(), StepError> {
    if records.migration.migration_type != MigrationType::Evacuation {
        let agent = dispatch::agent(&context.sessions, cx, node).await;
        let unreachable = || StepError::refused(failure!(HostUnreachable, "the node {node} is unreachable"));
        return agent.map(drop).ok_or_else(|| dispatch::retry_during_restart(cx, unreachable()));
    }
    let retry = |reason: Failure| Err(StepError::retry(reason));
    let is_fenced = cx.view.read(|reader| isolation::find_fence(reader, node, &records.server)).await??.is_some();
    match (context.sessions.target(node), is_fenced) {
        (None, _) if planted::is(Bug::EvacuatesUnfenced) => Ok(()),
        (None, true) => Ok(()),
        // Its connection has not ended yet.
        (Some(_), true) => retry(format!("{node} is fenced, but still seems to be connected").into()),
        // The node counts as down slightly before its connection to this coordinator ends.
        (Some(_), false) if cx.time_in_step() < DISCONNECT_WAIT => {
            retry(format!("{node} still seems to be connected").into())
        }
        (Some(_), false) => Err(StepError::refused(format!("{node} is connected: its servers can migrate"))),
        (None, false) => retry(failure!(
            HostUnreachable,
            "{node} is unreachable and not fenced, so the server may still run there: `mainstay node fence {node}`"
        )),
    }
}

/// An evacuation or unshelve contacts no source, so no other check would notice that the server migrated after the
/// backup from which the cell was restored.
async fn check_no_unrecorded_guest(
    context: &Context,
    cx: &StepCx,
    records: &MigrationRecords,
) -> Result<(), StepError> {
    let id = records.server.id;
    let mut nodes = context.sessions.nodes_reporting(id.guest());
    if nodes.is_empty() {
        return Ok(());
    }
    let migrations = cx.view.read(|reader| Migration::of(reader, id)).await??;
    let left = migrations.iter().filter_map(|(it, _)| Some(&it.stale_copy.as_ref()?.node));
    let on_record: Vec<&String> = left.chain(&records.server.node).collect();
    nodes.retain(|node| !on_record.contains(&node));
    for node in nodes {
        if step::has_guest(context, cx, &node).await? {
            let reason = format!("{node} has the server, and the cell has no record of that: it would run twice");
            return Err(StepError::refused(reason));
        }
    }
    Ok(())
}
