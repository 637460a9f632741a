//! Accepts the next step of an operator's move of a server's disks. [`servers::disk_changes::relocation`] has the rules.

use proto::release::Format;
use servers::disk_changes::relocation::{MoveState, ServerMove};
use servers::{AcceptError, Server, ServerId};
use store_format::mark::has_format;
use telemetry::Cx;

use crate::service::Migrations;

impl Migrations {
    /// Begins to move the next disk of a server to `pool`, unless one is moving, or has failed `since` that revision.
    pub async fn move_next_disk(
        &self,
        cx: &Cx,
        id: ServerId,
        pool: Option<&str>,
        since: u64,
    ) -> Result<(), AcceptError> {
        self.decide(cx, |reader, txn| {
            if !has_format(reader, Format::V5) {
                return Err(AcceptError::Conflict("disks can move after `mainstay upgrade finish`".to_owned()));
            }
            let Some((server, _)) = reader.get::<Server>(&id)? else { return Ok(()) };
            let planned = ServerMove { server: &server, pool, since };
            let disks = planned.plan(cx.world(), reader)?;
            if disks.iter().all(|disk| disk.state != MoveState::Moving)
                && let Some(next) = disks.iter().find(|disk| disk.state == MoveState::Planned)
            {
                planned.begin(cx, reader, &self.owners, next, txn)?;
            }
            Ok(())
        })
        .await
    }
}
