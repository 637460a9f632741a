//! The view of servers that the crate `volumes` needs.

use coordinator::Operation;
use node_spec::GuestId;
use store::{DecodeError, Reader, Record};
use volumes::{AttachedServer, ServerLookup};

use crate::operation::BOOT;
use crate::server::{Server, Task};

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
            is_deleting: server.task == Some(Task::Deleting),
        }))
    }

    fn is_boot(&self, operation: &Operation) -> bool {
        operation.kind == BOOT
    }
}
