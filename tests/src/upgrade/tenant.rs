//! One client of the workload. It creates a stack of resources, changes it, and deletes the stack before it.
//!
//! The first stack is created by the previous release and stays until the end. A backup is restored just before its stack is
//! deleted, so the release that reads it is often not the one that wrote it.

pub(super) mod states;
pub(super) mod undo;

use std::sync::atomic::Ordering;

use serde_json::{Value, json};

use super::inventory::{PREFIX, ResourceKind, matches};
use super::report::Problem;
use super::text;
use super::workload::{Stop, Workload};
use crate::{Answer, SeededRng};

const HOST: &str = "OS-EXT-SRV-ATTR:host";
const TASK: &str = "OS-EXT-STS:task_state";

/// Runs tenant `number` until the workload cleans up or stops.
pub(super) fn run(workload: &Workload, number: u64, seed: u64) {
    let mut tenant = Tenant { workload, number, names: 0, rng: SeededRng::new(seed.wrapping_add(number + 1)) };
    if tenant.cycle().is_ok() {
        workload.finished.fetch_add(1, Ordering::Relaxed);
    }
}

/// The ids of resources that are created and deleted together.
struct Stack {
    server: String,
    port: String,
    volume: String,
    /// A full backup, then incremental ones.
    backups: Vec<String>,
    floating_ip: String,
    project: String,
    user: String,
}

struct Tenant<'a> {
    workload: &'a Workload,
    number: u64,
    names: u64,
    rng: SeededRng,
}

impl Tenant<'_> {
    fn cycle(&mut self) -> Result<(), Stop> {
        let permanent = self.create_stack()?;
        self.workload.populated.fetch_add(1, Ordering::Relaxed);
        let mut previous = None;
        while !self.workload.load.is_finishing() {
            let mut stack = self.create_stack()?;
            self.change_stack(&mut stack)?;
            if let Some(previous) = previous.replace(stack) {
                self.delete_stack(previous)?;
            }
        }
        previous.into_iter().chain([permanent]).try_for_each(|stack| self.delete_stack(stack))
    }

    fn create_stack(&mut self) -> Result<Stack, Stop> {
        let workload = self.workload;
        let server = workload.step("boot", || {
            let server = self.create(ResourceKind::Server, workload.server.clone(), idle("ACTIVE"))?;
            workload.expect_guest(&server);
            Ok(server)
        })?;
        let available = json!({ "status": "available" });
        let volume =
            workload.step("create volume", || self.create(ResourceKind::Volume, json!({ "size": 1 }), available))?;
        self.attach(&server, &volume)?;
        let backups = vec![self.back_up(&volume, false)?, self.back_up(&volume, true)?];
        let (port, floating_ip) = workload.step("floating IP", || {
            let ports = workload.request("GET", &format!("/network/v2.0/ports?device_id={server}"), &Value::Null)?;
            let port = text(&ports["ports"][0]["id"]);
            let body = json!({ "floating_network_id": workload.external_network, "port_id": port });
            let floating_ip = self.create(ResourceKind::FloatingIp, body, json!({ "port_id": port }))?;
            Ok((port, floating_ip))
        })?;
        let enabled = json!({ "enabled": true });
        let project = workload.step("identity", || self.create(ResourceKind::Project, json!({}), enabled.clone()))?;
        let body = json!({ "default_project_id": project });
        let user = workload.step("identity", || self.create(ResourceKind::User, body, enabled))?;
        Ok(Stack { server, port, volume, backups, floating_ip, project, user })
    }

    /// Applies each change once, in random order.
    fn change_stack(&mut self, stack: &mut Stack) -> Result<(), Stop> {
        type Change = fn(&mut Tenant<'_>, &mut Stack) -> Result<(), Stop>;
        let mut changes: Vec<Change> = vec![
            |tenant, stack| tenant.migrate_live(&stack.server),
            |tenant, stack| tenant.migrate_cold(&stack.server),
            |tenant, stack| tenant.back_up(&stack.volume, true).map(|backup| stack.backups.push(backup)),
            |tenant, stack| tenant.reassociate(stack),
            |tenant, stack| tenant.change_identity(stack),
        ];
        while !changes.is_empty() {
            changes.swap_remove(self.rng.below(changes.len()))(self, stack)?;
        }
        Ok(())
    }

    fn delete_stack(&mut self, stack: Stack) -> Result<(), Stop> {
        let workload = self.workload;
        self.detach(&stack.server, &stack.volume)?;
        let restored = self.restore(stack.backups.last().expect("a stack has backups"))?;
        // The data of a restored volume is read from the backup when the volume is first attached.
        self.attach(&stack.server, &restored)?;
        workload.step("floating IP", || self.delete(ResourceKind::FloatingIp, &stack.floating_ip))?;
        workload.step("delete server", || {
            workload.release_guest(&stack.server);
            self.delete(ResourceKind::Server, &stack.server)?;
            self.expect(ResourceKind::Volume, &restored, json!({ "status": "available" }))
        })?;
        for backup in stack.backups.iter().rev() {
            workload.step("delete backup", || self.delete(ResourceKind::Backup, backup))?;
        }
        for volume in [&restored, &stack.volume] {
            workload.step("delete volume", || self.delete(ResourceKind::Volume, volume))?;
        }
        workload.step("identity", || self.delete(ResourceKind::User, &stack.user))?;
        workload.step("identity", || self.delete(ResourceKind::Project, &stack.project))
    }

    fn attach(&self, server: &str, volume: &str) -> Result<(), Stop> {
        self.workload.step("attach", || {
            let path = format!("{}/{server}/os-volume_attachments", ResourceKind::Server.path());
            self.workload.request("POST", &path, &json!({ "volumeAttachment": { "volumeId": volume } }))?;
            self.expect(ResourceKind::Volume, volume, json!({ "status": "in-use" }))
        })
    }

    fn detach(&self, server: &str, volume: &str) -> Result<(), Stop> {
        self.workload.step("detach", || {
            let path = format!("{}/{server}/os-volume_attachments/{volume}", ResourceKind::Server.path());
            self.workload.request("DELETE", &path, &Value::Null)?;
            self.expect(ResourceKind::Volume, volume, json!({ "status": "available" }))
        })
    }

    fn back_up(&mut self, volume: &str, incremental: bool) -> Result<String, Stop> {
        let workload = self.workload;
        workload.step(if incremental { "incremental backup" } else { "full backup" }, || {
            let body = json!({ "volume_id": volume, "force": true, "incremental": incremental });
            let expected = json!({ "status": "available", "is_incremental": incremental });
            let backup = self.create(ResourceKind::Backup, body, expected)?;
            self.expect(ResourceKind::Volume, volume, json!({ "status": "in-use" }))?;
            Ok(backup)
        })
    }

    /// Restores a backup to a new volume, and returns the volume.
    fn restore(&mut self, backup: &str) -> Result<String, Stop> {
        let (name, path) = (self.name(), format!("{}/{backup}/restore", ResourceKind::Backup.path()));
        self.workload.step("restore", || {
            let answer = self.workload.request("POST", &path, &json!({ "restore": { "name": name } }))?;
            let volume = text(&answer["restore"]["volume_id"]);
            self.expect(ResourceKind::Volume, &volume, json!({ "name": name, "status": "available" }))?;
            Ok(volume)
        })
    }

    fn migrate_live(&self, server: &str) -> Result<(), Stop> {
        let action = json!({ "os-migrateLive": { "host": null, "block_migration": "auto" } });
        self.workload.step("live migration", || self.migrate(server, &action, "ACTIVE"))
    }

    fn migrate_cold(&self, server: &str) -> Result<(), Stop> {
        self.workload.step("cold migration", || self.migrate(server, &json!({ "migrate": null }), "VERIFY_RESIZE"))?;
        self.workload.step("confirm migration", || {
            self.action(server, &json!({ "confirmResize": null }))?;
            self.expect(ResourceKind::Server, server, idle("ACTIVE"))
        })
    }

    /// A migration that is rolled back counts as lost.
    fn migrate(&self, server: &str, action: &Value, status: &str) -> Result<(), Stop> {
        let path = format!("{}/{server}", ResourceKind::Server.path());
        let source = self.workload.request("GET", &path, &Value::Null)?["server"][HOST].take();
        self.workload.release_guest(server);
        self.action(server, action)?;
        let is_idle = |answer: &Answer| answer.status == 200 && answer.body["server"][TASK].is_null();
        let host = self.workload.poll(&path, "the end of its migration", is_idle)?["server"][HOST].take();
        if host == source {
            let events = self.workload.request("GET", &format!("{path}/os-instance-actions"), &Value::Null)?;
            let detail = format!("server {server} stayed on {source} after {action}: {}", events["instanceActions"][0]);
            self.workload.record(Problem::LostOrStuck, detail);
            return Err(Stop);
        }
        self.expect(ResourceKind::Server, server, json!({ "status": status, HOST: host }))?;
        self.workload.expect_guest(server);
        Ok(())
    }

    fn action(&self, server: &str, action: &Value) -> Result<(), Stop> {
        self.workload.request("POST", &format!("{}/{server}/action", ResourceKind::Server.path()), action).map(drop)
    }

    fn reassociate(&self, stack: &Stack) -> Result<(), Stop> {
        [json!({ "port_id": null }), json!({ "port_id": stack.port })].into_iter().try_for_each(|change| {
            self.workload
                .step("floating IP", || self.update("PUT", ResourceKind::FloatingIp, &stack.floating_ip, change))
        })
    }

    fn change_identity(&self, stack: &Stack) -> Result<(), Stop> {
        let workload = self.workload;
        workload.step("identity", || {
            let roles = workload.request("GET", "/identity/v3/roles?name=member", &Value::Null)?;
            let role = text(&roles["roles"][0]["id"]);
            let assignments = format!("{}/{}/users/{}/roles", ResourceKind::Project.path(), stack.project, stack.user);
            workload.request("PUT", &format!("{assignments}/{role}"), &Value::Null)?;
            workload.poll(&assignments, "its role", |answer| answer.body["roles"][0]["id"] == role).map(drop)
        })?;
        workload.step("identity", || self.update("PATCH", ResourceKind::User, &stack.user, json!({ "enabled": false })))
    }

    fn name(&mut self) -> String {
        self.names += 1;
        format!("{PREFIX}{}-{}", self.number, self.names)
    }

    /// Creates a resource with a unique name, waits until it has the `expected` attributes, and returns its id.
    fn create(&mut self, kind: ResourceKind, mut body: Value, mut expected: Value) -> Result<String, Stop> {
        let name = json!(self.name());
        (body[kind.name_attribute()], expected[kind.name_attribute()]) = (name.clone(), name);
        let answer = self.workload.request("POST", &kind.path(), &json!({ kind.key(): body }))?;
        let id = text(&answer[kind.key()]["id"]);
        self.expect(kind, &id, expected)?;
        Ok(id)
    }

    fn update(&self, method: &str, kind: ResourceKind, id: &str, change: Value) -> Result<(), Stop> {
        self.workload.request(method, &format!("{}/{id}", kind.path()), &json!({ kind.key(): change }))?;
        self.expect(kind, id, change)
    }

    /// Waits until a resource has these attributes, and adds them to the inventory.
    fn expect(&self, kind: ResourceKind, id: &str, attributes: Value) -> Result<(), Stop> {
        let reached = |answer: &Answer| answer.status == 200 && matches(&answer.body[kind.key()], &attributes);
        self.workload.poll(&format!("{}/{id}", kind.path()), &attributes.to_string(), reached)?;
        let mut inventory = self.workload.inventory();
        let expected = inventory.resources.entry((kind, id.to_owned())).or_default();
        attributes.as_object().into_iter().flatten().for_each(|(name, value)| expected[name] = value.clone());
        Ok(())
    }

    fn delete(&self, kind: ResourceKind, id: &str) -> Result<(), Stop> {
        let path = format!("{}/{id}", kind.path());
        self.workload.request("DELETE", &path, &Value::Null)?;
        self.workload.poll(&path, "its deletion", |answer| answer.status == 404)?;
        self.workload.inventory().resources.remove(&(kind, id.to_owned()));
        Ok(())
    }
}

/// The attributes of a server that has `status` and no operation in progress.
fn idle(status: &str) -> Value {
    json!({ "status": status, TASK: null })
}
