//! A tenant's operations on its server, and the drain of its node.

use anyhow::{bail, ensure};
use serde_json::json;

use super::tenant::{Skip, Tenant};
use crate::integrity::api::{read_text, wait_for};
use crate::integrity::disk::Content;

impl Tenant<'_> {
    /// Chooses a node that exports no volume to the server, as a live migration requires.
    pub(super) fn choose_destination(&mut self) -> anyhow::Result<&'static str> {
        let mut nodes = self.guest.server.list_other_nodes()?;
        let first = self.rng.below(nodes.len());
        nodes.rotate_left(first);
        let find_exports = |node| self.find_volumes(|placement| placement.is_remote && placement.node == Some(node));
        for node in &nodes {
            if find_exports(*node)?.is_empty() {
                return Ok(node);
            }
        }
        for disk in find_exports(nodes[0])? {
            self.retype(&disk)?;
        }
        Ok(nodes[0])
    }

    pub(super) fn migrate_live(&mut self) -> anyhow::Result<()> {
        let node = self.choose_destination()?;
        self.guest.server.migrate_live(node)?;
        self.count_operation("live migration", node);
        Ok(())
    }

    pub(super) fn migrate_cold(&mut self) -> anyhow::Result<()> {
        let node = self.choose(&self.guest.server.list_other_nodes()?);
        self.guest.server.perform(json!({ "migrate": { "host": node } }), "VERIFY_RESIZE")?;
        self.guest.restart(json!({ "confirmResize": null }))?;
        self.count_operation("cold migration", node);
        Ok(())
    }

    pub(super) fn drain(&mut self) -> anyhow::Result<()> {
        self.choose_destination()?;
        let node = self.guest.server.find_node()?;
        // Another tenant's server may have no destination, so the exit status does not decide.
        let (_, report) = self.site.cell.operator_text(&["node", "drain", &node]);
        self.site.operate(&["node", "undrain", &node])?;
        if self.guest.server.find_node()? == node {
            bail!(Skip(report));
        }
        self.count_operation("drain", report.trim().lines().last().unwrap_or_default());
        Ok(())
    }

    pub(super) fn back_up_and_roll_back(&mut self) -> anyhow::Result<()> {
        let server = &self.guest.server;
        let disks = self.guest.lock().disks.clone();
        disks.iter().for_each(|disk| disk.begin_copy());
        let action = json!({ "createBackup": { "name": "all-disks", "backup_type": "daily", "rotation": 1 } });
        let image = read_text(&server.begin(action)?, "/image_id")?;
        let path = format!("/image/v2/images/{image}");
        wait_for("the server's backup is active", || {
            ensure!(self.api.get(&path)?["status"] == "active", "it is incomplete");
            Ok(())
        })?;
        server.expect_status("ACTIVE")?;
        let contents: Vec<Content> = disks.iter().map(|disk| disk.end_copy()).collect();

        // The writes pause, because one that overlaps the rollback may or may not survive it.
        let mut session = self.guest.lock();
        session.verify_all()?;
        for (disk, content) in disks.iter().zip(&contents) {
            // Otherwise a disk that is not rolled back could pass.
            session.mark(disk)?;
            disk.restore(content);
        }
        server.begin(json!({ "rebuild": { "imageRef": image, "metadata": { "mainstay:restore": "all-disks" } } }))?;
        // The server is shelved, without a task, between the stages of a rollback.
        wait_for("the server is rolled back", || server.expect_status("ACTIVE"))?;
        session.await_boot()?;
        session.verify_all()?;
        drop(session);
        self.count_operation("server backup", &image);
        self.count_operation("server rollback", &image);
        Ok(())
    }

    pub(super) fn suspend(&mut self) -> anyhow::Result<()> {
        self.guest.server.perform(json!({ "suspend": null }), "SUSPENDED")?;
        self.guest.server.perform(json!({ "resume": null }), "ACTIVE")?;
        self.count_operation("suspend and resume", "");
        Ok(())
    }

    pub(super) fn shelve(&mut self) -> anyhow::Result<()> {
        self.guest.server.perform(json!({ "shelve": null }), "SHELVED_OFFLOADED")?;
        self.guest.restart(json!({ "unshelve": null }))?;
        self.count_operation("shelve and unshelve", "");
        Ok(())
    }

    pub(super) fn reboot(&mut self) -> anyhow::Result<()> {
        self.guest.restart(json!({ "reboot": { "type": "HARD" } }))?;
        self.count_operation("hard reboot", "");
        Ok(())
    }
}
