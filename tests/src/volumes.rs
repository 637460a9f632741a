//! A tenant's requests on volumes.

use std::time::Duration;

use serde_json::{Value, json};

use crate::{Client, until};

/// Backups of emulated guests take several seconds on a busy machine.
const SETTLES_WITHIN: Duration = Duration::from_secs(120);
const VERSION: [(&str, &str); 1] = [("OpenStack-API-Version", "volume 3.60")];

/// A client of the block storage API. Paths are relative to its endpoint.
pub struct Storage(pub Client);

impl Storage {
    /// Posts a request that must return 202, and returns the body.
    pub fn post(&self, path: &str, body: &Value) -> Value {
        let (path, body) = (format!("/volume/v3/{path}"), body.to_string());
        self.0.send("POST", &path, &VERSION, Some(body.as_bytes())).expect("an answer").is(202).body
    }

    /// Creates a volume and returns its id.
    pub fn create(&self, body: &Value) -> String {
        text(&self.post("volumes", &json!({ "volume": body })), "/volume/id")
    }

    /// Extends a volume, attached or not.
    pub fn extend(&self, volume: &str, gib: u64) {
        self.post(&format!("volumes/{volume}/action"), &json!({ "os-extend": { "new_size": gib } }));
    }

    /// Takes a snapshot, even of an attached volume, waits until it is available, and returns its id.
    pub fn snapshot(&self, volume: &str) -> String {
        let created = self.post("snapshots", &json!({ "snapshot": { "volume_id": volume, "force": true } }));
        let id = text(&created, "/snapshot/id");
        self.becomes("snapshot", &id, "available");
        id
    }

    /// Takes a backup, even of an attached volume, waits until it is available, and returns its id.
    pub fn back_up(&self, volume: &str) -> String {
        self.back_up_as(volume, false)
    }

    /// The same, optionally incremental.
    pub fn back_up_as(&self, volume: &str, incremental: bool) -> String {
        let request = json!({ "volume_id": volume, "force": true, "incremental": incremental });
        let created = self.post("backups", &json!({ "backup": request }));
        let id = text(&created, "/backup/id");
        self.becomes("backup", &id, "available");
        id
    }

    /// Restores a backup to an existing or a new volume, and returns the volume's id.
    pub fn restore(&self, backup: &str, volume: Option<&str>) -> String {
        let created = self.post(&format!("backups/{backup}/restore"), &json!({ "restore": { "volume_id": volume } }));
        let id = text(&created, "/restore/volume_id");
        self.becomes("volume", &id, "available");
        id
    }

    /// Waits until a `volume` or a `backup` has `status`, and returns it.
    pub fn becomes(&self, kind: &str, id: &str, status: &str) -> Value {
        let path = format!("/volume/v3/{kind}s/{id}");
        until(&format!("the {kind} {id} is {status}"), SETTLES_WITHIN, || {
            let shown = self.0.send("GET", &path, &VERSION, None)?.body;
            if shown[kind]["status"] == status { Ok(shown[kind].clone()) } else { Err(shown.to_string()) }
        })
    }

    /// Deletes a `volume` or a `backup`, and waits until it is gone.
    pub fn delete(&self, kind: &str, id: &str) {
        let path = format!("/volume/v3/{kind}s/{id}");
        self.0.delete(&path).is(202);
        until(&format!("the {kind} {id} is gone"), SETTLES_WITHIN, || {
            let shown = self.0.send("GET", &path, &VERSION, None)?;
            if shown.status == 404 { Ok(()) } else { Err(shown.body.to_string()) }
        });
    }

    /// Attaches a volume and waits until it is in use.
    pub fn attach(&self, server: &str, volume: &str) {
        let body = json!({ "volumeAttachment": { "volumeId": volume } });
        self.0.post(&format!("/compute/v2.1/servers/{server}/os-volume_attachments"), &body).is(200);
        self.becomes("volume", volume, "in-use");
    }

    /// Detaches a volume and waits until it is available.
    pub fn detach(&self, server: &str, volume: &str) {
        self.0.delete(&format!("/compute/v2.1/servers/{server}/os-volume_attachments/{volume}")).is(202);
        self.becomes("volume", volume, "available");
    }
}

fn text(answer: &Value, pointer: &str) -> String {
    let found = answer.pointer(pointer).and_then(Value::as_str);
    found.unwrap_or_else(|| panic!("nothing at {pointer}: {answer}")).to_owned()
}
