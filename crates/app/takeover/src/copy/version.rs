//! The version of a disk in the source: a text that changes whenever a guest or an operator may have written to it.

use ring::digest::{SHA256, digest};
use serde_json::{Value, json};

use super::disk::{CopyError, Disk};
use crate::document::{Document, ItemKind};
use crate::handover::compute::read_power_mark;
use crate::source::Source;

/// The statuses of a server without a running guest. A start fails if another of its disks is adopted.
const OFF_STATUSES: [&str; 4] = ["SHUTOFF", "SHELVED", "SHELVED_OFFLOADED", "ERROR"];
/// Nova's power state of a running guest.
const RUNNING: u64 = 1;

/// A disk to which no guest writes.
pub(super) struct DiskState {
    pub(super) version: String,
    /// The size of a volume or a snapshot.
    pub(super) gib: Option<u64>,
}

/// The start of all versions in one cutover.
pub(super) fn derive_prefix(attempt: &str) -> String {
    abbreviate(attempt)
}

/// The state of `disk`, unless it was deleted. Fails if one of its servers runs.
pub(super) fn read(source: &Source, disk: &Disk, attempt: &str) -> Result<Option<DiskState>, CopyError> {
    let Some(body) = disk.read(source)? else { return Ok(None) };
    let mut marks = Vec::new();
    let mut servers: Vec<&str> = match disk {
        Disk::Root { server } => vec![server.as_str()],
        Disk::Volume { .. } => {
            // It changes with each attachment, reversion and extension. It is compared, and never read as a time.
            marks.push(body["updated_at"].clone());
            body["attachments"].as_array().into_iter().flatten().filter_map(|it| it["server_id"].as_str()).collect()
        }
        Disk::Snapshot { .. } => Vec::new(),
    };
    servers.sort_unstable();
    for id in servers {
        let root = Disk::Root { server: id.to_owned() };
        let server = Document { kind: ItemKind::Server, id: id.to_owned(), project: None, body: Value::Null };
        // Read before the status, so that a start between the two changes the next version.
        marks.push(read_power_mark(source, &server)?.into());
        let is_off = |server: &Value| {
            OFF_STATUSES.iter().any(|it| server["status"] == *it) && server["OS-EXT-STS:power_state"] != RUNNING
        };
        if root.read(source)?.is_some_and(|server| !is_off(&server)) {
            return Err(CopyError::failed(
                disk,
                format!("server {id} runs in the source. Repeat the cutover, which stops it"),
            ));
        }
    }
    let version = derive_prefix(attempt) + &abbreviate(&json!(marks).to_string());
    Ok(Some(DiskState { version, gib: body["size"].as_u64() }))
}

fn abbreviate(text: &str) -> String {
    hex::encode(&digest(&SHA256, text.as_bytes()).as_ref()[..8])
}
