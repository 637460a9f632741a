//! Verifies that a migrated server still has its data, before its source erases the previous copy.
//!
//! A source that was unreachable at the switch can return days later, and the destination may have failed meanwhile.

use coordinator::{StepCx, StepError};
use dispatch::is_member;
use servers::fence::Fence;
use servers::local_disks::has_local_data;
use servers::migration::{Migration, MigrationStage, MigrationType, StaleCopy};
use servers::recycle::replaced::has_disks;
use servers::server::Server;
use servers::step::Context;
use store::{DecodeError, Reader};
use volumes::VolumeRecord;

/// Whether `copy` had the server's data before `migration`. The other stale copies never ran, or a revert has discarded them.
pub(super) fn is_original(migration: &Migration, copy: &StaleCopy) -> bool {
    migration.source.as_ref() == Some(&copy.node) && migration.stage != MigrationStage::Reverting
}

/// Describes the local disks of the original `copy`, if the server lacks their data. Retries while that is unknown.
pub(super) async fn find_unreplaced_disks(
    context: &Context,
    cx: &StepCx,
    migration: &Migration,
    copy: &StaleCopy,
) -> Result<Option<Server>, StepError> {
    let Some((server, _)) = cx.view.read(|reader| reader.get::<Server>(&migration.server)).await?? else {
        return Ok(None);
    };
    let flavor = migration.old_flavor.clone();
    let disks = Server { node: Some(copy.node.clone()), flavor, outage: None, ..server.clone() };
    if !has_local_data(&disks) {
        return Ok(None);
    }
    if server.is_lost() || cx.view.read(|reader| was_evacuated(reader, migration)).await?? {
        return Ok(Some(disks));
    }
    // Only its tenant's request takes a server off its host.
    let Some(host) = &server.node else { return Ok(None) };
    if !is_member(cx, host).await? || cx.view.read(|reader| Fence::of(reader, host)).await??.is_some() {
        return Ok(Some(disks));
    }
    require_connected(context, cx, host).await?;
    if server.has_local_root() && !has_disks(context, cx, host, server.id).await? {
        // Either an operation is moving it, or the reconciler is about to mark it as lost.
        return Err(StepError::retry(format!("the node {host} lacks the migrated root disk")));
    }
    Ok(None)
}

/// Retries while a migrated volume is lost or unreachable.
pub(super) async fn require_volumes(context: &Context, cx: &StepCx, copy: &StaleCopy) -> Result<(), StepError> {
    for id in &copy.volumes {
        let host = cx.view.read(|reader| {
            let Some((volume, _)) = reader.get::<VolumeRecord>(id)? else { return Ok(None) };
            if volumes::content::loss(reader, &volume).is_some() {
                return Err(StepError::retry(format!(
                    "the volume {id} is lost, and {} has its last copy: save that, then delete or restore the volume",
                    copy.node
                )));
            }
            Ok(volume.host().map(str::to_owned))
        });
        if let Some(host) = host.await?? {
            require_connected(context, cx, &host).await?;
        }
    }
    Ok(())
}

/// Retries while `node` is unreachable.
pub(super) async fn require_connected(context: &Context, cx: &StepCx, node: &str) -> Result<(), StepError> {
    let agent = dispatch::agent(&context.sessions, cx, node).await;
    agent.map(drop).ok_or_else(|| StepError::retry(format!("the node {node} is unreachable")))
}

/// Whether `migration` or a later one has given the server empty disks.
fn was_evacuated(reader: &Reader<'_>, migration: &Migration) -> Result<bool, DecodeError> {
    let history = Migration::of(reader, migration.server)?;
    let mut since = history.iter().map(|(it, _)| it).skip_while(|it| it.id != migration.id);
    Ok(since.any(|it| it.migration_type == MigrationType::Evacuation && it.stage != MigrationStage::Failed))
}
