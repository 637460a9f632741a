//! Suspend to disk, and resume.
//!
//! The complete file `memory` exists from before the guest's process ends until the next process has read it. It is
//! renamed to `memory.read` before the guest resumes, because its content is stale as soon as the guest writes to a
//! disk.

use std::fs::File;
use std::sync::Arc;
use std::time::Duration;

use driver::{FailureCode, GuestId, Power};
use qemu::commands::{
    Getfd, Migrate, MigrateCancel, MigrateIncoming, MigrationInfo, QueryMemorySizeSummary, QueryMigrate, RunState,
};
use qemu::files::{off_thread, remove_synced, rename_synced};
use qemu::{CommandError, Context, Result, Running, io_error, qmp_error, refused};

use crate::guest::guests::Guests;
use crate::layout::GuestDir;

/// QEMU's name for the descriptor of the saved memory.
const MEMORY: &str = "memory";
const READ: &str = "memory.read";
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Deletes the saved memory of a stopped guest; `including_unread`: even if it could still resume from it.
pub(crate) fn discard_memory(dir: &GuestDir, including_unread: bool) -> Result<()> {
    remove_synced(&dir.join(READ))?;
    if including_unread { remove_synced(&dir.saved_memory()) } else { Ok(()) }
}

impl Guests {
    pub(crate) async fn suspend(self: &Arc<Self>, guest: GuestId) -> Result<()> {
        let dir = self.layout.guest(guest);
        let Some(running) = self.find_running(guest).await? else {
            return if dir.is_suspended() { Ok(()) } else { Err(refused!(ServerNotRunning, "the guest does not run")) };
        };
        let _unquiesced = self.quiesces.exclude_thawed(guest, &running).await?;
        // No merge may change its block nodes while QEMU deactivates them.
        let _lock = running.plugging.lock().await;
        if !dir.is_suspended() {
            if running.has_hung_migration.load(std::sync::atomic::Ordering::Relaxed) {
                return Err(refused!(
                    ServerNeedsRestart,
                    "the guest's QEMU has not ended an earlier migration: hard-reboot the server"
                ));
            }
            let size = running.execute(QueryMemorySizeSummary).await.context("cannot suspend the guest")?;
            let _space = self.storage.reserve("the server's memory", size.base_memory)?;
            let written = self.write_memory(&dir, &running).await;
            if written.is_err() {
                remove_synced(&dir.saved_memory().with_extension("new"))?;
                let _checked_next = running.restore_power(Power::Running).await;
            }
            written?;
        }
        running.stop(None).await
    }

    async fn write_memory(&self, dir: &GuestDir, running: &Running) -> Result<()> {
        let cannot = |error| qmp_error("cannot suspend the guest", error);
        let unwritten = |error: std::io::Error| io_error("cannot write the guest's memory", &error);
        // An earlier agent may have started or even completed the transfer.
        running.execute(MigrateCancel).await.map_err(cannot)?;
        migrated(running).await.map_err(cannot)?;
        running.restore_power(Power::Paused).await.map_err(cannot)?;
        let fresh = dir.saved_memory().with_extension("new");
        let file = File::create(&fresh).map_err(unwritten)?;
        let uri = pass_memory(running, file.try_clone().map_err(unwritten)?).await.map_err(cannot)?;
        running.execute(Migrate { uri }).await.map_err(cannot)?;
        let info = migrated(running).await.map_err(cannot)?;
        if !info.is_completed() {
            let why = info.error_desc.as_deref().unwrap_or("QEMU reports no reason");
            return Err(driver::DriverError::Refused(qemu::tool_failure("cannot write the guest's memory", why)));
        }
        off_thread("sync a guest's memory", move || file.sync_all().context("cannot write the guest's memory")).await?;
        rename_synced(&fresh, &dir.saved_memory()).map_err(unwritten)
    }

    /// Resumes a guest from its saved memory, if its process was started for that.
    pub(crate) async fn resume_suspended(&self, guest: GuestId, running: &Running) -> Result<()> {
        let dir = self.layout.guest(guest);
        let cannot = |error| match error {
            CommandError::Gone => {
                refused!(SavedMemoryUnreadable, "QEMU cannot read the guest's memory: reboot the server")
            }
            CommandError::Refused(_) | CommandError::TimedOut | CommandError::BadReply(_) => {
                qmp_error("cannot resume the guest", error)
            }
        };
        let unread = |error: std::io::Error| {
            io_error("cannot read the guest's memory", &error).with_code(FailureCode::SavedMemoryUnreadable)
        };
        if dir.is_suspended() {
            if running.execute(QueryMigrate).await.map_err(cannot)?.status.is_none() {
                let uri =
                    pass_memory(running, File::open(dir.saved_memory()).map_err(unread)?).await.map_err(cannot)?;
                running.execute(MigrateIncoming { uri }).await.map_err(cannot)?;
            }
            while running.state().await.map_err(cannot)? == RunState::Inmigrate {
                self.world.sleep(POLL_INTERVAL).await;
            }
            self.confirm_all(guest, running).await?;
            rename_synced(&dir.saved_memory(), &dir.join(READ)).map_err(unread)?;
        }
        if dir.join(READ).exists() {
            running.restore_power(Power::Running).await.map_err(cannot)?;
            remove_synced(&dir.join(READ))?;
        }
        Ok(())
    }
}

/// Prepares a transfer of the guest's memory to or from `file`, and returns its URI.
async fn pass_memory(running: &Running, file: File) -> Result<String, CommandError> {
    running.set_for_migration(&[], "", None).await?;
    running.pass(Getfd { fdname: MEMORY }, file).await?;
    Ok(format!("fd:{MEMORY}"))
}

/// Waits for the last migration to end, and returns QEMU's report on it.
async fn migrated(running: &Running) -> Result<MigrationInfo, CommandError> {
    loop {
        let info = running.execute(QueryMigrate).await?;
        if !info.is_in_progress() {
            return Ok(info);
        }
        running.world.sleep(POLL_INTERVAL).await;
    }
}
