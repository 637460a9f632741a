//! Ends the transfer of a guest's memory without harming its QEMU.
//!
//! Multifd does not survive the loss of a channel during the setup: the migration thread may wait for it forever. So the
//! setup is allowed to end, then QEMU cancels by itself, and connections are shut down only if that does not suffice.

use std::time::Duration;

use qemu::commands::{MigrateCancel, MigrationInfo, QueryMigrate, YankMigration, YankType};
use qemu::{CommandError, Running};

/// How long the connections may take, with several lost packets.
const SETUP_TIMEOUT: Duration = Duration::from_secs(10);
/// How long QEMU may take to end by itself, and after its connections were shut down.
const CANCEL_TIMEOUT: Duration = Duration::from_secs(3);
const YANK_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Asks QEMU to cancel its migration, if it has one. Returns whether that has ended.
pub(super) async fn request(running: &Running) -> Result<bool, CommandError> {
    await_status(running, SETUP_TIMEOUT, |info| info.status.as_deref() != Some("setup")).await?;
    running.execute(MigrateCancel).await?;
    await_status(running, CANCEL_TIMEOUT, |info| !info.is_in_progress()).await
}

/// The same, and also ends multifd channels that wait for the destination.
pub(super) async fn force(running: &Running) -> Result<bool, CommandError> {
    if request(running).await? {
        return Ok(true);
    }
    let _may_have_ended = running.execute(YankMigration { instances: [YankType { r#type: "migration" }] }).await;
    await_status(running, YANK_TIMEOUT, |info| !info.is_in_progress()).await
}

async fn await_status(
    running: &Running,
    timeout: Duration,
    is_reached: fn(&MigrationInfo) -> bool,
) -> Result<bool, CommandError> {
    let deadline = running.world.now() + timeout;
    while !is_reached(&running.execute(QueryMigrate).await?) {
        if running.world.now() >= deadline {
            return Ok(false);
        }
        running.world.sleep(POLL_INTERVAL).await;
    }
    Ok(true)
}
