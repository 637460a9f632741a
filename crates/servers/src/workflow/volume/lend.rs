//! A volume on the disk of one node for a server on another: its own node serves it there, to whoever knows the key of the attachment.
//!
//! To lend it anew ends what was lent before. So one server at most can write to it, whatever became of the node of the last.

use coordinator::{StepCx, StepError};
use node_spec::{Lender, Loan};
use proto::agent::v1::perform_request::Act;
use volumes::{Attachment, Volume};

use crate::workflow::Context;
use crate::workflow::common;

/// Where an agent answers that tells no address: all agents are in one process then.
const HERE: &str = "127.0.0.1";

/// The address of a node whose agent answers at `endpoint`.
pub(in crate::workflow) fn host_of(endpoint: &str) -> &str {
    endpoint.rsplit_once(':').map_or(HERE, |(host, _)| host.trim_matches(['[', ']']))
}

/// Has the node of `volume` lend it to that of the server, if that is another one.
pub(in crate::workflow) async fn lend(
    context: &Context,
    cx: &StepCx,
    (volume, attachment): (&Volume, &Attachment),
    turn: u64,
) -> Result<Option<Lender>, StepError> {
    let (Some(loan), Some(node)) = (&attachment.loan, volume.host()) else { return Ok(None) };
    let order = Act::Lend((&Loan { turn, key: Some(loan.key.clone()), node: loan.by.clone() }).into());
    let lent = common::order_about(context, cx, node, volume.id.as_uuid(), order).await?.tried(cx)?;
    let away = || StepError::Retry { reason: format!("the node {node} is away"), unknown: true };
    let endpoint = context.attendance.target(node).ok_or_else(away)?.endpoint;
    Ok(Some(Lender {
        node: node.to_owned(),
        host: host_of(&endpoint).to_owned(),
        port: u16::try_from(lent.port).map_err(StepError::fatal)?,
        key: loan.key.clone(),
    }))
}
