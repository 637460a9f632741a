//! The view of servers that the crate `volumes` needs.

use async_trait::async_trait;
use auth::Caller;
use coordinator::{Operation, Outcome, StepCx, StepError, StepTime};
use node_spec::{GuestId, Hardware};
use store::{DecodeError, Reader, Record, Txn};
use telemetry::Cx;
use volumes::{AttachedServer, FreezableGuest, ServerLookup};

use crate::action::{finish_action_on, requested_action};
use crate::operation::BOOT;
use crate::server::{Server, ServerId, Task, VmState};

/// Looks up servers for the crate `volumes`.
pub struct ServerRecords;

#[async_trait]
impl ServerLookup for ServerRecords {
    fn find(&self, reader: &Reader<'_>, id: GuestId) -> Result<Option<AttachedServer>, DecodeError> {
        Ok(reader.get::<Server>(&id.into())?.map(|(server, revision)| AttachedServer {
            key: server.key(),
            revision,
            encoded: server.encode(),
            has_node: server.node.is_some(),
            is_changing: server.is_changing(),
            is_resized: server.state.kind() == VmState::Resized,
            is_off: matches!(server.state.kind(), VmState::Stopped | VmState::Suspended),
            stays_stopped: server.state.kind() == VmState::Stopped && server.task.is_none() && server.outage.is_none(),
            is_idle: server.task.is_none()
                && matches!(
                    server.state.kind(),
                    VmState::Active | VmState::Paused | VmState::Suspended | VmState::Stopped
                ),
            is_deleting: server.task == Some(Task::Deleting),
        }))
    }

    fn freezable_guest(&self, reader: &Reader<'_>, id: GuestId) -> Result<Option<FreezableGuest>, DecodeError> {
        Ok(reader.get::<Server>(&id.into())?.and_then(|(server, _)| {
            let hardware = Hardware::from_properties(&server.content.hardware).ok()?;
            let node = server.node.filter(|_| hardware.agent || hardware.requires_quiesce)?;
            Some(FreezableGuest { node, requires_freeze: hardware.requires_quiesce })
        }))
    }

    fn is_boot(&self, operation: &Operation) -> bool {
        operation.kind == BOOT
    }

    fn begin_action(
        &self,
        reader: &Reader<'_>,
        cx: &Cx,
        caller: &Caller,
        server: GuestId,
        name: &str,
    ) -> Result<Txn, DecodeError> {
        let mut txn = Txn::new();
        if let Some((server, _)) = reader.get::<Server>(&server.into())? {
            let action = requested_action(cx, caller, &server, name);
            txn.put(action.key(), action.encode());
        }
        Ok(txn)
    }

    async fn finish_action(
        &self,
        cx: &StepCx,
        server: GuestId,
        outcome: &Outcome,
        times: &[StepTime],
    ) -> Result<Txn, StepError> {
        finish_action_on(cx, ServerId::from_uuid(*server.as_uuid()), outcome, times).await
    }
}
