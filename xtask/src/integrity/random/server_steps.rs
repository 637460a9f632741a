//! A tenant's operations on its server, and the drain of its node.

use std::sync::Arc;

use anyhow::{Context, bail, ensure};
use harness::ceph;
use serde_json::{Value, json};

use super::tenant::{Skip, Tenant};
use crate::integrity::api::{read_text, wait_for};
use crate::integrity::block;
use crate::integrity::disk::{Content, Disk};
use crate::integrity::server::Guest;
use crate::integrity::site::Backend;

/// A backup or a snapshot of a whole server.
struct ServerCopy {
    image: String,
    disks: Vec<Arc<Disk>>,
    contents: Vec<Content>,
}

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

    /// Sends an action that copies all disks into an image, while the guest writes.
    fn copy_server(&self, action: Value) -> anyhow::Result<ServerCopy> {
        let server = &self.guest.server;
        let disks = self.guest.lock().disks.clone();
        disks.iter().for_each(|disk| disk.begin_copy());
        let image = read_text(&server.begin(action)?, "/image_id")?;
        let path = format!("/image/v2/images/{image}");
        wait_for("the server's image is active", || {
            ensure!(self.api.get(&path)?["status"] == "active", "it is incomplete");
            Ok(())
        })?;
        server.expect_status("ACTIVE")?;
        let contents = disks.iter().map(|disk| disk.end_copy()).collect();
        Ok(ServerCopy { image, disks, contents })
    }

    fn roll_back(&self, copy: &ServerCopy) -> anyhow::Result<()> {
        let server = &self.guest.server;
        let ServerCopy { image, disks, contents } = copy;
        // The writes pause, because one that overlaps the rollback may or may not survive it.
        let mut session = self.guest.lock();
        session.verify_all()?;
        for (disk, content) in disks.iter().zip(contents) {
            // Otherwise a disk that is not rolled back could pass.
            session.mark(disk)?;
            disk.restore(content);
        }
        server.begin(json!({ "rebuild": { "imageRef": image, "metadata": { "mainstay:restore": "all-disks" } } }))?;
        // The server is shelved, without a task, between the stages of a rollback.
        wait_for("the server is rolled back", || server.expect_status("ACTIVE"))?;
        session.await_boot()?;
        session.verify_all()
    }

    pub(super) fn back_up_and_roll_back(&mut self) -> anyhow::Result<()> {
        let action = json!({ "createBackup": { "name": "all-disks", "backup_type": "daily", "rotation": 1 } });
        let backup = self.copy_server(action)?;
        self.roll_back(&backup)?;
        self.count_operation("server backup", &backup.image);
        self.count_operation("server rollback", &backup.image);
        Ok(())
    }

    fn take_server_snapshot(&mut self) -> anyhow::Result<ServerCopy> {
        let snapshot = self.copy_server(json!({ "createSnapshot": { "name": "all-disks" } }))?;
        self.count_operation("server snapshot", &snapshot.image);
        Ok(snapshot)
    }

    /// Other steps revert and delete volumes, which a snapshot prevents.
    fn delete_server_snapshot(&self, snapshot: &ServerCopy) -> anyhow::Result<()> {
        self.api.request("DELETE", &format!("/image/v2/images/{}", snapshot.image), None).map(drop)
    }

    /// Reverts to the earlier of two snapshots, and then to the later one.
    pub(super) fn snapshot_and_revert(&mut self) -> anyhow::Result<()> {
        let snapshots = [self.take_server_snapshot()?, self.take_server_snapshot()?];
        for snapshot in &snapshots {
            self.roll_back(snapshot)?;
            self.count_operation("server revert", &snapshot.image);
        }
        snapshots.iter().try_for_each(|snapshot| self.delete_server_snapshot(snapshot))
    }

    /// The clone verifies all its disks, and writes to them while the original does.
    pub(super) fn clone_server(&mut self) -> anyhow::Result<()> {
        // Its local volumes would have to start on several hosts.
        for disk in self.find_volumes(|placement| placement.is_remote)? {
            self.retype(&disk)?;
        }
        let snapshot = self.take_server_snapshot()?;
        let seed = self.rng.below(usize::MAX) as u64;
        let clone = Guest::boot_clone(self.api, &snapshot.image, seed)?;
        let volumes = clone.server.list_volumes()?;
        let mut copies = Vec::new();
        for id in &volumes {
            let snapshot = read_text(&self.api.settle("volume", id)?, "/snapshot_id")?;
            copies.push((read_text(&self.api.settle("snapshot", &snapshot)?, "/volume_id")?, id));
        }
        for (disk, content) in snapshot.disks.iter().zip(&snapshot.contents) {
            if disk.id == block::ROOT_DISK {
                clone.root.restore(content);
                clone.resume_writes(&clone.root)?;
                continue;
            }
            let (_, id) = copies.iter().find(|(source, _)| *source == disk.id).context("the clone lacks a volume")?;
            let copy = Disk::empty(id, disk.geometry);
            copy.restore(content);
            clone.resume_writes(&copy)?;
        }
        self.delete_server_snapshot(&snapshot)?;
        clone.lock().verify_all()?;
        let path = clone.server.path.clone();
        drop(clone);
        self.api.delete_at(&path)?;
        volumes.iter().try_for_each(|id| self.api.delete("volume", id))?;
        self.count_operation("server clone", &snapshot.image);
        Ok(())
    }

    /// Moves the root disk into a pool, and back to where the other steps expect it. The types of the volumes forbid their move.
    pub(super) fn move_disks(&mut self) -> anyhow::Result<()> {
        for destination in [self.choose(&[ceph::POOL, Backend::Nfs.name()]), Backend::Local.name()] {
            let request = ["storage", "move", "--to", destination, "--server", &self.guest.server.id, "--yes"];
            let (_, report) = self.site.cell.operator_text(&request);
            ensure!(
                report.contains("/dev/vda (1 GiB): moved"),
                "the root disk has not moved to {destination}: {report}"
            );
            self.guest.lock().verify_all()?;
            self.count_operation(&format!("move disks: {destination}"), "");
        }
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
