//! Locks, stops, restores and deletes servers in Nova. Each action reads the state first, so it can be repeated.

use std::collections::BTreeSet;
use std::time::Duration;

use serde_json::{Value, json};
use servers::import::RootDisk;

use super::HandoverError;
use crate::copy::Disk;
use crate::document::{Document, Inventory, ItemKind};
use crate::source::{Call, Source};
use crate::translate::compute::locate_root;

const LOCK_REASON: &str = "Imported into Mainstay. Do not start or delete it: use mainstay import openstack";
/// An image can extend Nova's 60 s for a shutdown, and the servers of a host wait for each other.
const TRANSITION_TIMEOUT: Duration = Duration::from_secs(900);
/// A failed action leaves the state as it was, so further requests would be sent until the timeout.
const REQUESTS_MAX: u32 = 3;
/// The actions that neither run a guest nor change its disks.
const PASSIVE_ACTIONS: [&str; 6] = ["lock", "unlock", "stop", "createImage", "createBackup", "resetState"];

/// The root disks that are not adopted.
pub fn disks_to_copy(inventory: &Inventory) -> Vec<Disk> {
    let servers = inventory.of_kind(ItemKind::Server).filter(|server| locate_root(server) == RootDisk::Copy);
    servers.map(|server| Disk::Root { server: server.id.clone() }).collect()
}

/// Locks a server. An existing lock stays, because a rollback could not return it to the server's owner.
pub fn lock(source: &Source, original: &Document) -> Result<(), HandoverError> {
    let Some(server) = SourceServer::of(source, original) else { return Ok(()) };
    server.converge("be locked", |state| {
        let is_unlocked = state.is_some_and(|state| !state.is_locked());
        Ok(if is_unlocked {
            NextStep::Request(json!({ "lock": { "locked_reason": LOCK_REASON } }))
        } else {
            NextStep::Done
        })
    })
}

/// Shuts a server down.
pub fn stop(source: &Source, original: &Document) -> Result<(), HandoverError> {
    let Some(server) = SourceServer::of(source, original) else { return Ok(()) };
    server.converge("stop", |state| {
        let Some(state) = state.filter(|state| !state.is_off()) else { return Ok(NextStep::Done) };
        match state.vm_state() {
            _ if state.task().is_some() => Ok(NextStep::Wait),
            "active" | "error" => Ok(NextStep::Request(json!({ "os-stop": null }))),
            // Its guest was started outside Nova, whose periodic task stops it.
            "stopped" => Ok(NextStep::Wait),
            other => Err(server.fail(format!("it is {other}, and cannot be stopped. Make it active"))),
        }
    })
}

/// Checks that a server is still off, and has the disks that were read.
pub fn verify(source: &Source, original: &Document) -> Result<(), HandoverError> {
    let Some(server) = SourceServer::of(source, original) else { return Ok(()) };
    let Some(state) = server.read()? else { return Ok(()) };
    if !state.is_off() {
        return Err(
            server.report_breach(format!("it is not stopped, but {}", state.task().unwrap_or(state.vm_state())))
        );
    }
    server.compare(&state)
}

/// Checks that a rollback can restore a server.
pub fn check(source: &Source, original: &Document) -> Result<(), HandoverError> {
    let Some(server) = SourceServer::of(source, original) else { return Ok(()) };
    server.require(server.read()?.as_ref()).map(drop)
}

/// A value that changes whenever the guest may have run. `None`: the server was deleted.
pub fn read_power_mark(source: &Source, original: &Document) -> Result<Option<String>, HandoverError> {
    let Some(server) = SourceServer::of(source, original) else { return Ok(None) };
    // The newest action is first. Nova lists those of a deleted server too.
    let response = source.find(server.call().segment("os-instance-actions"))?.unwrap_or_default();
    let mut actions = response["instanceActions"].as_array().into_iter().flatten();
    let newest = actions.find(|action| PASSIVE_ACTIONS.iter().all(|passive| action["action"] != *passive));
    let mark = newest.and_then(|action| action["request_id"].as_str()).unwrap_or_default();
    Ok(server.read()?.filter(|state| !state.is_deleting()).map(|_| mark.to_owned()))
}

/// Starts a server that was active, and removes the lock of the cutover.
pub fn restore(source: &Source, original: &Document) -> Result<(), HandoverError> {
    let Some(server) = SourceServer::of(source, original) else { return Ok(()) };
    let was_active = original.body["status"] == "ACTIVE";
    server.converge("return to its state before the cutover", |state| {
        let state = server.require(state)?;
        Ok(match state.vm_state() {
            _ if state.task().is_some() => NextStep::Wait,
            "stopped" if was_active => NextStep::Request(json!({ "os-start": null })),
            "shelved" | "shelved_offloaded" if was_active => NextStep::Request(json!({ "unshelve": null })),
            // A start while its disks were renamed has failed.
            "error" if was_active => NextStep::Request(json!({ "reboot": { "type": "HARD" } })),
            "error" => NextStep::Request(json!({ "os-stop": null })),
            _ => NextStep::Done,
        })
    })?;
    server.converge("be unlocked", |state| {
        let has_own_lock = server.require(state)?.is_locked() && original.body["locked"] != true;
        Ok(if has_own_lock { NextStep::Request(json!({ "unlock": null })) } else { NextStep::Done })
    })
}

/// Deletes a server, or a server group whose servers are deleted.
pub fn delete(source: &Source, original: &Document) -> Result<(), HandoverError> {
    if original.kind == ItemKind::ServerGroup {
        let call = Call::compute("os-server-groups").segment(&original.id);
        // A server that was left behind retains its group.
        if source.find(call.clone())?.is_some_and(|group| group["server_group"]["members"][0].is_null()) {
            source.delete(call)?;
        }
    }
    let Some(server) = SourceServer::of(source, original) else { return Ok(()) };
    let imported = ServerState(original.body.clone());
    server.converge("be deleted", |state| match state {
        None => Ok(NextStep::Done),
        // It would retain its ports and volumes, and could be restored.
        Some(state) if state.is_soft_deleted() && state.task().is_none() => {
            Ok(NextStep::Request(json!({ "forceDelete": null })))
        }
        Some(state) if state.is_deleting() => Ok(NextStep::Wait),
        Some(state) if state.list_volumes().is_subset(&imported.list_volumes()) => Ok(NextStep::Delete),
        Some(_) => Err(server.report_breach("it has a volume that was not imported. Detach that volume".to_owned())),
    })
}

enum NextStep {
    Done,
    Wait,
    /// The body of a server action.
    Request(Value),
    Delete,
}

/// A server as Nova shows it.
struct ServerState(Value);

impl ServerState {
    fn vm_state(&self) -> &str {
        self.0["OS-EXT-STS:vm_state"].as_str().unwrap_or("in an unknown state")
    }

    fn task(&self) -> Option<&str> {
        self.0["OS-EXT-STS:task_state"].as_str()
    }

    fn is_locked(&self) -> bool {
        self.0["locked"] == true
    }

    fn is_off(&self) -> bool {
        const RUNNING: u64 = 1;
        const PAUSED: u64 = 3;
        let is_off = match self.vm_state() {
            "stopped" | "shelved" => !matches!(self.0["OS-EXT-STS:power_state"].as_u64(), Some(RUNNING | PAUSED)),
            "shelved_offloaded" => true,
            _ => self.is_soft_deleted(),
        };
        is_off && self.task().is_none()
    }

    fn is_soft_deleted(&self) -> bool {
        self.vm_state() == "soft-delete"
    }

    fn is_deleting(&self) -> bool {
        self.is_soft_deleted() || matches!(self.task(), Some("deleting" | "soft-deleting"))
    }

    fn list_volumes(&self) -> BTreeSet<&str> {
        let volumes = self.0["os-extended-volumes:volumes_attached"].as_array().into_iter().flatten();
        volumes.filter_map(|volume| volume["id"].as_str()).collect()
    }
}

struct SourceServer<'a> {
    source: &'a Source,
    original: &'a Document,
}

impl<'a> SourceServer<'a> {
    fn of(source: &'a Source, original: &'a Document) -> Option<SourceServer<'a>> {
        (original.kind == ItemKind::Server).then_some(SourceServer { source, original })
    }

    fn call(&self) -> Call {
        Call::compute("servers").segment(&self.original.id)
    }

    fn read(&self) -> Result<Option<ServerState>, HandoverError> {
        let state = self.source.find(self.call())?.map(|response| ServerState(response["server"].clone()));
        Ok(state.filter(|state| state.vm_state() != "deleted"))
    }

    fn require<'s>(&self, state: Option<&'s ServerState>) -> Result<&'s ServerState, HandoverError> {
        let missing = || HandoverError::Missing { resource: self.original.key().to_string() };
        state.filter(|state| !state.is_deleting()).ok_or_else(missing)
    }

    fn compare(&self, state: &ServerState) -> Result<(), HandoverError> {
        let original = ServerState(self.original.body.clone());
        let changes = [
            ("volumes", state.list_volumes() != original.list_volumes()),
            ("image", state.0["image"]["id"] != original.0["image"]["id"]),
            ("flavor", state.0["flavor"]["original_name"] != original.0["flavor"]["original_name"]),
        ];
        match changes.into_iter().find(|(_, has_changed)| *has_changed) {
            Some((part, _)) => Err(self.report_breach(format!("its {part} changed after it was read"))),
            None => Ok(()),
        }
    }

    /// Reads the server and takes the step that `decide` chooses, until that is [`NextStep::Done`].
    fn converge(
        &self,
        goal: &str,
        decide: impl Fn(Option<&ServerState>) -> Result<NextStep, HandoverError>,
    ) -> Result<(), HandoverError> {
        let mut requests = 0;
        let mut fix = format!("See `openstack server event list {}` in the source", self.original.id);
        self.source.wait_until(&format!("{} to {goal}", self.original.key()), TRANSITION_TIMEOUT, || {
            let sent = match decide(self.read()?.as_ref())? {
                NextStep::Done => return Ok(Some(())),
                NextStep::Wait => return Ok(None),
                NextStep::Request(_) | NextStep::Delete if requests == REQUESTS_MAX => {
                    return Err(self.fail(format!("it failed to {goal}. {fix}")));
                }
                NextStep::Request(body) => {
                    self.source.post(self.call().segment("action").repeatable(), &body).map(drop)
                }
                NextStep::Delete => self.source.delete(self.call()).map(drop),
            };
            requests += 1;
            match sent {
                // The state has changed since it was read, possibly through a first copy of this request.
                Err(error) if matches!(error.status(), Some(404 | 409)) => fix = error.to_string(),
                sent => sent?,
            }
            Ok(None)
        })
    }

    fn fail(&self, cause: String) -> HandoverError {
        HandoverError::Failed { resource: self.original.key().to_string(), cause }
    }

    fn report_breach(&self, cause: String) -> HandoverError {
        HandoverError::Breached { resource: self.original.key().to_string(), cause }
    }
}
