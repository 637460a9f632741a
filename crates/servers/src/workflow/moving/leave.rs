//! Whether a server may get another node now: that which it has is there to send it, or is fenced; and it runs nowhere unrecorded.

use coordinator::{StepCx, StepError};
use planted::Bug;

use super::Moving;
use crate::fence::Fence;
use crate::migration::{Migration, Way};
use crate::workflow::{Context, common};

/// Waits until the server may leave its node.
pub(super) async fn permit(context: &Context, cx: &StepCx, moving: &Moving) -> Result<(), StepError> {
    if let Some(node) = &moving.server.node {
        source(context, cx, moving.migration.way, node).await?;
    }
    if moving.migration.way.has_source() { Ok(()) } else { nowhere_else(context, cx, moving).await }
}

async fn source(context: &Context, cx: &StepCx, way: Way, node: &str) -> Result<(), StepError> {
    if way != Way::Evacuation {
        let agent = common::agent(context, cx, node).await;
        return agent.map(drop).ok_or_else(|| StepError::refused(format!("the node {node} is away")));
    }
    let later = |reason: String| Err(StepError::Retry { reason, unknown: false });
    let is_fenced = cx.view.read(|reader| Fence::of(reader, node)).await??.is_some();
    match (context.attendance.target(node), is_fenced) {
        (None, _) if planted::is(Bug::EvacuatesUnfenced) => Ok(()),
        (None, true) => Ok(()),
        // Its connection has not ended yet.
        (Some(_), true) => later(format!("{node} is fenced, and still seems to be there")),
        (Some(_), false) => Err(StepError::refused(format!("{node} is there: its servers can migrate"))),
        (None, false) => later(format!(
            "{node} is away and not fenced, so the server may still run there: `mainstay node fence {node}`"
        )),
    }
}

/// No source is asked for a server that is made anew. So nothing else would notice that it got another node after the backup from
/// which the cell was restored.
async fn nowhere_else(context: &Context, cx: &StepCx, moving: &Moving) -> Result<(), StepError> {
    let id = moving.server.id;
    let mut nodes = context.attendance.came_with(id.guest());
    if nodes.is_empty() {
        return Ok(());
    }
    let migrations = cx.view.read(|reader| Migration::of(reader, id)).await??;
    let left = migrations.iter().filter_map(|(it, _)| Some(&it.remains.as_ref()?.node));
    let on_record: Vec<&String> = left.chain(&moving.server.node).collect();
    nodes.retain(|node| !on_record.contains(&node));
    for node in nodes {
        if common::has_guest(context, cx, &node).await? {
            let reason = format!("{node} has the server, and the cell has no record of that: it would run twice");
            return Err(StepError::refused(reason));
        }
    }
    Ok(())
}
