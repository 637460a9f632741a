//! The view of servers that the crate `volumes` needs.

use coordinator::Operation;
use node_spec::{GuestId, Hardware};
use store::{DecodeError, Reader, Record};
use volumes::{AttachedServer, FreezableGuest, ServerLookup};

use crate::operation::BOOT;
use crate::server::{Server, Task, VmState};

/// Looks up servers for the crate `volumes`.
pub struct ServerRecords;

impl ServerLookup for ServerRecords {
    fn find(&self, reader: &Reader<'_>, id: GuestId) -> Result<Option<AttachedServer>, DecodeError> {
        Ok(reader.get::<Server>(&id)?.map(|(server, revision)| AttachedServer {
            key: server.key(),
            revision,
            encoded: server.encode(),
            has_node: server.node.is_some(),
            is_changing: server.is_changing(),
            is_idle: server.task.is_none()
                && matches!(server.state, VmState::Active | VmState::Paused | VmState::Suspended | VmState::Stopped),
            is_deleting: server.task == Some(Task::Deleting),
        }))
    }

    fn freezable_guest(&self, reader: &Reader<'_>, id: GuestId) -> Result<Option<FreezableGuest>, DecodeError> {
        Ok(reader.get::<Server>(&id)?.and_then(|(server, _)| {
            let hardware = Hardware::from_properties(&server.content.hardware).ok()?;
            let node = server.node.filter(|_| hardware.agent || hardware.requires_quiesce)?;
            Some(FreezableGuest { node, requires_freeze: hardware.requires_quiesce })
        }))
    }

    fn is_boot(&self, operation: &Operation) -> bool {
        operation.kind == BOOT
    }
}
