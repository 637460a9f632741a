//! A tenant's deletions and their undo.

use std::sync::Arc;

use super::tenant::Tenant;
use crate::integrity::disk::Disk;
use crate::run;

impl Tenant<'_> {
    /// Restores a resource with the connections that were removed after `since`. The tenants share one project.
    fn undo(&self, id: &str, since: &str) -> anyhow::Result<()> {
        self.site.operate(&["undo", "--resource", id, "--since", since, "--yes"]).map(drop)
    }

    /// Deletes the server while its guest writes.
    pub(super) fn undo_server(&mut self) -> anyhow::Result<()> {
        let server = &self.guest.server;
        let since = read_clock()?;
        self.api.delete_at(&server.path)?;
        self.undo(&server.id, &since)?;
        server.expect_status("ACTIVE")?;
        self.guest.lock().await_boot()?;
        self.count_operation("undo server", "");
        Ok(())
    }

    /// Detaches and deletes a volume. Its undo attaches it again.
    pub(super) fn undo_volume(&mut self, disk: &Arc<Disk>) -> anyhow::Result<()> {
        self.delete_snapshots_of(disk)?;
        let since = read_clock()?;
        self.delete_volume(disk)?;
        self.undo(&disk.id, &since)?;
        self.api.expect_status("volume", &disk.id, "in-use")?;
        self.guest.resume_writes(disk)?;
        self.volumes.push(Arc::clone(disk));
        self.count_on_volume("undo volume", disk)
    }

    /// Deletes a snapshot and a backup, and reads both after their undo.
    pub(super) fn undo_copies(&mut self, disk: &Disk) -> anyhow::Result<()> {
        let snapshot = self.choose_snapshot()?;
        let backup = self.back_up(disk, true)?;
        let since = read_clock()?;
        self.api.delete("snapshot", &snapshot.id)?;
        self.api.delete("backup", &backup.id)?;
        self.undo(&snapshot.id, &since)?;
        self.undo(&backup.id, &since)?;
        self.count_operation(&format!("undo snapshot: {}", snapshot.placement.describe()), &snapshot.id);
        self.count_operation("undo backup", &backup.id);
        self.clone_snapshot(&snapshot)?;
        self.restore(&backup)
    }
}

fn read_clock() -> anyhow::Result<String> {
    let now = run::output(run::command("date").args(["--utc", "+%FT%T.%6NZ"]))?;
    Ok(now.trim().to_owned())
}
