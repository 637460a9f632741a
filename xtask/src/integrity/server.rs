//! A server with the checker of its guest, and the requests on it.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, ensure};
use serde_json::{Value, json};

use super::api::{Api, read_text, wait_for};
use super::block;
use super::checker::{Checker, GuestSession};
use super::disk::{Disk, Geometry};
use super::site::{FLAVOR, NODES};

const CLONE_WRITE_INTERVAL: Duration = Duration::from_millis(20);

/// A server in the compute API.
pub(super) struct Server<'a> {
    api: &'a Api,
    pub(super) id: String,
    pub(super) path: String,
}

impl<'a> Server<'a> {
    pub(super) fn create(api: &'a Api, node: &str, networks: Value) -> anyhow::Result<Server<'a>> {
        let image = wait_for("the image is active", || {
            read_text(&api.get("/image/v2/images?name=tiny&status=active")?, "/images/0/id")
        })?;
        // The checker must know of each restart, so the scenario starts a crashed guest itself.
        let fields = json!({
            "name": "writer", "imageRef": image, "flavorRef": FLAVOR, "networks": networks, "host": node,
            "metadata": { "mainstay:restart": "false" },
        });
        Server::create_with(api, fields)
    }

    fn create_with(api: &'a Api, fields: Value) -> anyhow::Result<Server<'a>> {
        let id = read_text(&api.post("/compute/v2.1/servers", json!({ "server": fields }))?, "/server/id")?;
        let server = Server { api, path: format!("/compute/v2.1/servers/{id}"), id };
        server.expect_status("ACTIVE")?;
        Ok(server)
    }

    /// Waits until it has no task, and returns it.
    pub(super) fn settle(&self) -> anyhow::Result<Value> {
        wait_for(&format!("the task of server {} ends", self.id), || {
            let server = self.api.get(&self.path)?["server"].take();
            let task = &server["OS-EXT-STS:task_state"];
            ensure!(task.is_null() && server["status"] != "BUILD", "{} {task}", server["status"]);
            Ok(server)
        })
    }

    pub(super) fn expect_status(&self, status: &str) -> anyhow::Result<()> {
        let found = &self.settle()?["status"];
        ensure!(found == status, "server {} is {found}, not {status}: {}", self.id, self.explain()?);
        Ok(())
    }

    /// Its latest action, with the reason of a failure.
    pub(super) fn explain(&self) -> anyhow::Result<Value> {
        let path = format!("{}/os-instance-actions", self.path);
        let request = read_text(&self.api.get(&path)?, "/instanceActions/0/request_id")?;
        self.api.get(&format!("{path}/{request}"))
    }

    pub(super) fn begin(&self, action: Value) -> anyhow::Result<Value> {
        self.api.post(&format!("{}/action", self.path), action)
    }

    /// Performs an action that must end in `status`.
    pub(super) fn perform(&self, action: Value, status: &str) -> anyhow::Result<()> {
        self.begin(action)?;
        self.expect_status(status)
    }

    pub(super) fn find_node(&self) -> anyhow::Result<String> {
        read_text(&self.settle()?, "/OS-EXT-SRV-ATTR:host")
    }

    pub(super) fn list_other_nodes(&self) -> anyhow::Result<Vec<&'static str>> {
        let own = self.find_node()?;
        Ok(NODES.into_iter().filter(|node| *node != own).collect())
    }

    pub(super) fn begin_live_migration(&self, node: &str) -> anyhow::Result<()> {
        self.begin(json!({ "os-migrateLive": { "host": node, "block_migration": "auto" } })).map(drop)
    }

    pub(super) fn migrate_live(&self, node: &str) -> anyhow::Result<()> {
        self.begin_live_migration(node)?;
        ensure!(self.find_node()? == node, "the live migration to {node} has failed: {}", self.explain()?);
        self.expect_status("ACTIVE")
    }

    pub(super) fn show_last_migration(&self) -> anyhow::Result<Value> {
        let path = format!("/compute/v2.1/os-migrations?instance_uuid={}&limit=1", self.id);
        Ok(self.api.get(&path)?["migrations"][0].clone())
    }

    pub(super) fn list_volumes(&self) -> anyhow::Result<Vec<String>> {
        let attached = self.settle()?["os-extended-volumes:volumes_attached"].take();
        attached.as_array().into_iter().flatten().map(|volume| read_text(volume, "/id")).collect()
    }

    pub(super) fn attach(&self, volume: &str) -> anyhow::Result<()> {
        let body = json!({ "volumeAttachment": { "volumeId": volume } });
        self.api.post(&format!("{}/os-volume_attachments", self.path), body)?;
        self.api.expect_status("volume", volume, "in-use").map(drop)
    }

    pub(super) fn detach(&self, volume: &str) -> anyhow::Result<()> {
        self.api.request("DELETE", &format!("{}/os-volume_attachments/{volume}", self.path), None)?;
        self.api.expect_status("volume", volume, "available").map(drop)
    }
}

/// A server that writes continuously to its root disk and its volumes.
pub(super) struct Guest<'a> {
    pub(super) server: Server<'a>,
    pub(super) root: Arc<Disk>,
    checker: Checker,
}

impl<'a> Guest<'a> {
    pub(super) fn boot(api: &'a Api, node: &str, seed: u64, write_interval: Duration) -> anyhow::Result<Guest<'a>> {
        let network = read_text(&api.get("/network/v2.0/networks?name=private")?, "/networks/0/id")?;
        let server = Server::create(api, node, json!([{ "uuid": network }]))?;
        let guest = Guest::connect(server, seed, write_interval)?;
        guest.lock().disks.push(Arc::clone(&guest.root));
        Ok(guest)
    }

    /// Boots a server from a server snapshot. It writes to no disk yet.
    pub(super) fn boot_clone(api: &'a Api, snapshot: &str, seed: u64) -> anyhow::Result<Guest<'a>> {
        let server = Server::create_with(api, json!({ "name": "clone", "imageRef": snapshot, "networks": "auto" }))?;
        Guest::connect(server, seed, CLONE_WRITE_INTERVAL)
    }

    fn connect(server: Server<'a>, seed: u64, write_interval: Duration) -> anyhow::Result<Guest<'a>> {
        let details = server.settle()?;
        let mut addresses = details["addresses"]["private"].as_array().into_iter().flatten();
        let address = addresses.find(|address| address["version"] == 4).context("the server has no IPv4 address")?;
        let checker = Checker::start(&read_text(address, "/addr")?, seed, write_interval)?;
        let root = Disk::empty(block::ROOT_DISK, Geometry::SMALL);
        checker.lock().await_boot()?;

        Ok(Guest { server, root, checker })
    }

    /// See [`Checker::lock`].
    pub(super) fn lock(&self) -> std::sync::MutexGuard<'_, GuestSession> {
        self.checker.lock()
    }

    /// Attaches a volume, verifies it, and starts to write to it.
    pub(super) fn attach(&self, disk: &Arc<Disk>) -> anyhow::Result<()> {
        self.server.attach(&disk.id)?;
        self.resume_writes(disk)
    }

    /// Verifies an attached volume, and starts to write to it.
    pub(super) fn resume_writes(&self, disk: &Arc<Disk>) -> anyhow::Result<()> {
        let mut session = self.lock();
        session.verify(disk)?;
        session.disks.push(Arc::clone(disk));
        Ok(())
    }

    pub(super) fn detach(&self, disk: &Disk) -> anyhow::Result<()> {
        self.lock().disks.retain(|other| other.id != disk.id);
        self.server.detach(&disk.id)
    }

    /// Performs an action that boots the guest.
    pub(super) fn restart(&self, action: Value) -> anyhow::Result<()> {
        self.server.perform(action, "ACTIVE")?;
        self.lock().await_boot()
    }
}
