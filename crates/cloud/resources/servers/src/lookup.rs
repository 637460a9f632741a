//! The view of servers that the crate `volumes` needs.

use async_trait::async_trait;
use auth::Caller;
use coordinator::{Operation, Outcome, StepCx, StepError, StepTime};
use node_spec::{GuestId, Hardware};
use placement::provider::DISK_GB;
use placement::{ClaimError, Node};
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
    fn claim_root_disk(&self, reader: &Reader<'_>, id: GuestId, is_local: bool) -> Result<Txn, ClaimError> {
        let mut txn = Txn::new();
        let Some((mut server, _)) = reader.get::<Server>(&id.into())? else { return Ok(txn) };
        server.content.is_in_pool = !is_local;
        let gib = server.resources().get(DISK_GB).copied().unwrap_or_default();
        let provider = reader.get::<Node>(server.node.as_deref().unwrap_or_default())?.map(|(node, _)| node.provider);
        placement::claim::set_amount(reader, server.id.consumer(), provider, DISK_GB, gib, &mut txn)?;
        Ok(txn)
    }

    fn locate_root_disk(&self, reader: &Reader<'_>, id: GuestId, is_in_pool: bool) -> Result<Txn, DecodeError> {
        let mut txn = Txn::new();
        if let Some((mut server, revision)) = reader.get::<Server>(&id.into())? {
            server.content.is_in_pool = is_in_pool;
            txn.replace(server.key(), revision, server.encode());
        }
        Ok(txn)
    }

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
