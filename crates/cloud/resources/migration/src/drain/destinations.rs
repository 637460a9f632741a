//! Executes the planner's result: the operation stores the destinations in its state, and passes each to its migration.
//!
//! Servers without a destination are tried last, through the scheduler. It waits for nodes that are only suspected, and
//! its refusal appears among the server's events.

use bytes::Bytes;
use coordinator::record::running;
use coordinator::{StepCx, StepError};
use prost::Message;
use proto::compute::state::v1::{MigrateOperation, NodeOperation, NodeOperationState, PlannedMigration};
use scheduler::HostRecords;
use servers::operation::MIGRATE;
use servers::step::Context;
use servers::{Migration, Server, ServerId};
use store::Reader;
use store::fields::{bytes, uuid};

use crate::node_plan::Reason;
use crate::planner::{PlannedServer, Planner};

/// Every journal entry contains the remaining destinations, so further ones are planned when these are used up.
const STORED_MAX: usize = 256;

/// Plans the servers that are still on the node.
///
/// Like a scheduler's response, only the result is recorded: the records of all hosts would exceed a recording.
pub(super) async fn plan(
    context: &Context,
    cx: &StepCx,
    input: &NodeOperation,
    reason: Reason,
) -> Result<Vec<PlannedMigration>, StepError> {
    let compute = async {
        // The operator's policy program chooses every host, so each migration asks the scheduler.
        let programs = cx.view.peek(|reader| config::source::values_anywhere(reader, &config::keys::POLICY_PROGRAM));
        if programs.iter().any(|address| !address.is_empty()) {
            return Vec::new();
        }
        let up = context.sessions.all().into_iter().collect();
        let mut planner = Planner::new(cx.view.peek(HostRecords::read), &up);
        // An unreadable record is reported by the step's next read, or by the migration.
        let mut servers =
            cx.view.peek(|reader| planner.describe(reader, &input.node, reason, input.since)).unwrap_or_default();
        planner.assign(&mut servers);
        // These are planned again once the others have claimed their destinations.
        servers.retain(|planned| !planned.is_deferred());
        let planned = servers.iter().filter_map(PlannedServer::to_stored).take(STORED_MAX);
        planned.map(|planned| hex::encode(planned.encode_to_vec())).collect::<Vec<String>>()
    };
    let decode = |text: String| PlannedMigration::decode(hex::decode(text).ok()?.as_slice()).ok();
    let recorded = world::inputs::wait("planned destinations", compute).await;
    let planned: Option<Vec<_>> = recorded.into_iter().map(decode).collect();
    planned.ok_or_else(|| StepError::refused("the recorded destinations are damaged"))
}

/// The position of `server` among the stored destinations.
pub(super) fn find(state: &NodeOperationState, server: ServerId) -> Option<usize> {
    state.planned.iter().position(|planned| planned.server[..] == server.as_uuid().as_bytes()[..])
}

/// Whether a server that the hint `same_host` of `server` names has yet to arrive.
pub(super) fn follows_another(state: &NodeOperationState, server: &Server) -> bool {
    let is_pending = |id: &ServerId| find(state, *id).is_some() || state.migrating.contains(&bytes(id.as_uuid()));
    server.hints.beside.iter().any(is_pending)
}

/// Whether the planned migration of `server` has not claimed its destination yet, so that another could take it.
pub(super) fn is_claiming(reader: &Reader<'_>, server: &Bytes) -> bool {
    let Ok(id) = uuid(server).map(ServerId::from_uuid) else { return false };
    let operation = running(reader, &id.to_string()).filter(|(operation, _)| operation.kind == MIGRATE);
    let input = operation.and_then(|(operation, _)| MigrateOperation::decode(operation.input).ok());
    input.is_some_and(|input| input.planned.is_some())
        && matches!(Migration::open(reader, id), Ok(Some((migration, _))) if migration.destination.is_none())
}
