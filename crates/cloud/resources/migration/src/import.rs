//! The first placement of an imported server: an unshelve that leaves it off.

use proto::compute::state::v1::PlannedMigration;
use servers::action::note_own_action;
use servers::migration::MigrationType;
use servers::server::ImportStage;
use servers::{AcceptError, Server, ServerId};
use store::fields::bytes;
use store::{DecodeError, Reader, Txn};
use telemetry::Cx;

use crate::migrate::accept::{MigrationRequest, NewMigration, begin};
use crate::service::Migrations;

/// Begins the unshelve of a server that is being activated, unless it has a node or a task.
pub async fn place(migrations: &Migrations, cx: &Cx, id: ServerId) -> Result<(), AcceptError> {
    let is_due = |server: &Server| {
        server.import == Some(ImportStage::Activating) && server.node.is_none() && server.task.is_none()
    };
    let begun = migrations.decide(cx, |reader, txn| {
        let Some((server, revision)) = reader.get::<Server>(&id)?.filter(|(server, _)| is_due(server)) else {
            return Ok(());
        };
        let planned = release_reservation(reader, id, txn)?;
        let new = NewMigration { planned, stays_off: true, ..NewMigration::of_type(MigrationType::Unshelve) };
        let own = note_own_action(cx, &server, new.migration_type.action(), txn);
        let request = MigrationRequest { new: &new, flavor: None, user: String::new() };
        begin(&own, reader, txn, (server, revision), request)?
            .assign(&own, reader, &migrations.owners)?
            .begin(&own, txn);
        Ok(())
    });
    begun.await
}

/// Returns the reserved destination, unless its node was disabled since.
fn release_reservation(
    reader: &Reader<'_>,
    id: ServerId,
    txn: &mut Txn,
) -> Result<Option<PlannedMigration>, DecodeError> {
    let Some(claim) = placement::claim::release(reader, id.consumer(), txn)? else { return Ok(None) };
    Ok(claim.node(reader)?.filter(|node| node.exclusion().is_none()).map(|node| PlannedMigration {
        server: bytes(id.as_uuid()),
        source: String::new(),
        destination: node.name,
        providers: claim.groups.iter().map(|group| bytes(group.provider.as_uuid())).collect(),
    }))
}
