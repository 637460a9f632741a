//! Checks and deletes Cinder's volumes and snapshots.
//!
//! They need no fence in Cinder. An adopted image has another name, and a copied volume shares no data with its copy.

use std::time::Duration;

use serde_json::Value;

use super::HandoverError;
use crate::copy::Disk;
use crate::document::{Document, Inventory, ItemKind};
use crate::source::{Call, Source};
use crate::translate::volume::is_adopted;

/// Some backends overwrite a volume's data before they delete it.
const DELETE_TIMEOUT: Duration = Duration::from_secs(3600);
/// Nova detaches the volumes of a deleted server in the background.
const DETACH_TIMEOUT: Duration = Duration::from_secs(120);
/// A change of one of these members means that the imported record or data is outdated.
const STABLE_MEMBERS: [&str; 4] =
    ["size", "os-vol-host-attr:host", "os-vol-mig-status-attr:name_id", "os-vol-tenant-attr:tenant_id"];

/// The volumes and snapshots that are not adopted.
pub fn disks_to_copy(inventory: &Inventory) -> Vec<Disk> {
    let copied = |kind| inventory.of_kind(kind).filter(|document| !is_adopted(document)).map(|it| it.id.clone());
    let volumes = copied(ItemKind::Volume).map(|id| Disk::Volume { id });
    volumes.chain(copied(ItemKind::Snapshot).map(|id| Disk::Snapshot { id })).collect()
}

/// Confirms that a volume has the same data and no new writer.
pub fn verify(source: &Source, original: &Document) -> Result<(), HandoverError> {
    let Some(resource) = Resource::of(source, original).filter(|_| original.kind == ItemKind::Volume) else {
        return Ok(());
    };
    let Some(current) = resource.find()? else { return Ok(()) };
    let known = list_servers(&original.body);
    let cause = if let Some(server) = list_servers(&current).into_iter().find(|server| !known.contains(server)) {
        format!("it is attached to {server}. Detach it there")
    } else if let Some(name) = STABLE_MEMBERS.into_iter().find(|name| current[name] != original.body[name]) {
        format!("its attribute {name} differs. Roll back, and repeat the cutover")
    } else {
        return Ok(());
    };
    Err(HandoverError::Breached { resource: original.key().to_string(), cause })
}

/// Confirms that the source still has a volume or snapshot, before a rollback.
pub fn check(source: &Source, original: &Document) -> Result<(), HandoverError> {
    let Some(resource) = Resource::of(source, original) else { return Ok(()) };
    match resource.find()? {
        Some(current) if current["status"] != "deleting" => Ok(()),
        Some(_) | None => Err(HandoverError::Missing { resource: original.key().to_string() }),
    }
}

/// Deletes a volume or snapshot. A volume with a snapshot that was not imported remains.
pub fn delete(source: &Source, original: &Document) -> Result<(), HandoverError> {
    let Some(resource) = Resource::of(source, original) else { return Ok(()) };
    let key = original.key();
    let detached = source.wait_until(&format!("{key} to be detached"), DETACH_TIMEOUT, || {
        let current = resource.find()?.unwrap_or_default();
        let is_attached = ["in-use", "detaching", "reserved"].iter().any(|status| current["status"] == *status);
        Ok::<_, HandoverError>((!is_attached).then_some(current))
    })?;
    if detached.is_null() || resource.has_snapshots()? {
        return Ok(());
    }
    resource.request_deletion(&detached)?;
    source.wait_until(&format!("{key} to be deleted"), DELETE_TIMEOUT, || match resource.find()? {
        None => Ok(Some(())),
        Some(current) if current["status"] == "deleting" => Ok(None),
        Some(current) => Err(HandoverError::Failed {
            resource: key.to_string(),
            cause: format!(
                "Cinder could not delete it, and its status is {}. The log of cinder-volume has the cause",
                current["status"]
            ),
        }),
    })
}

fn list_servers(volume: &Value) -> Vec<&Value> {
    volume["attachments"].as_array().into_iter().flatten().map(|attachment| &attachment["server_id"]).collect()
}

/// A volume or snapshot in the source.
struct Resource<'a> {
    source: &'a Source,
    original: &'a Document,
    /// Its name in Cinder's bodies.
    noun: &'static str,
}

impl<'a> Resource<'a> {
    /// `None` for the kinds that stay in the source.
    fn of(source: &'a Source, original: &'a Document) -> Option<Resource<'a>> {
        let nouns = [(ItemKind::Volume, "volume"), (ItemKind::Snapshot, "snapshot")];
        nouns.into_iter().find(|(kind, _)| *kind == original.kind).map(|(_, noun)| Resource { source, original, noun })
    }

    fn call(&self) -> Call {
        Call::volume(format!("{}s", self.noun)).segment(&self.original.id)
    }

    fn find(&self) -> Result<Option<Value>, HandoverError> {
        Ok(self.source.find(self.call())?.map(|body| body[self.noun].clone()))
    }

    fn has_snapshots(&self) -> Result<bool, HandoverError> {
        let id = &self.original.id;
        let call = Call::volume("snapshots/detail").query("all_tenants", 1).query("volume_id", id);
        Ok(self.original.kind == ItemKind::Volume
            && self.source.list(call, "snapshots")?.iter().any(|snapshot| snapshot["volume_id"] == *id))
    }

    fn request_deletion(&self, current: &Value) -> Result<(), HandoverError> {
        let sent = match current["status"].as_str() {
            Some("deleting") => return Ok(()),
            // Cinder refuses an ordinary deletion after one has failed.
            Some("error_deleting") => {
                let call = self.call().segment("action").repeatable();
                self.source.post(call, &serde_json::json!({ "os-force_delete": {} })).map(drop)
            }
            Some(_) | None => self.source.delete(self.call()).map(drop),
        };
        // Nova, or an attempt whose response was lost, may have begun the deletion.
        if sent.is_err() && self.find()?.is_none_or(|current| current["status"] == "deleting") {
            return Ok(());
        }
        Ok(sent?)
    }
}
