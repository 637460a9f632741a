//! The file that lists a guest's recent quiesces, and the releases that are outstanding.

use std::path::Path;

use driver::QuiesceId;
use serde::{Deserialize, Serialize};

const FILE: &str = "quiesce.json";
/// The number of ids that are remembered. A request is resent only until its operation continues.
const IDS_MAX: usize = 32;

/// A quiesce's id, as it is stored.
pub(super) type StoredId = [u8; 16];

pub(super) fn stored(id: QuiesceId) -> StoredId {
    *id.as_uuid().as_bytes()
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Record {
    /// The quiesces that have begun, newest first.
    ids: Vec<StoredId>,
    /// The run of the guest that the next fields refer to.
    pub(super) run: u64,
    /// Its process.
    pub(super) pid: u32,
    /// The quiesce that may have paused the guest.
    pub(super) paused_by: Option<StoredId>,
    /// The quiesce that may have frozen its file systems.
    pub(super) frozen_by: Option<StoredId>,
}

impl Record {
    /// The record in a guest's directory; empty if there is none.
    pub(super) fn read(dir: &Path) -> Record {
        let read = qemu::files::read(&dir.join(FILE));
        read.inspect_err(|error| tracing::warn!(%error, "a guest's quiesces are unknown"))
            .ok()
            .flatten()
            .unwrap_or_default()
    }

    pub(super) fn write(&self, dir: &Path) -> std::io::Result<()> {
        qemu::files::write(&dir.join(FILE), self)
    }

    /// Writes a record that ends a release. On a full disk the file is removed instead: an outdated one would resume a
    /// guest that its owner pauses later.
    pub(super) fn write_or_remove(&self, dir: &Path) {
        if let Err(error) = self.write(dir).or_else(|_| qemu::files::remove_if_exists(&dir.join(FILE))) {
            tracing::warn!(%error, "cannot record the end of a quiesce");
        }
    }

    /// Adds a quiesce. Returns whether it is new.
    pub(super) fn admit(&mut self, id: QuiesceId) -> bool {
        if self.ids.contains(&stored(id)) {
            return false;
        }
        self.ids.insert(0, stored(id));
        self.ids.truncate(IDS_MAX);
        true
    }

    /// The record for this run of the guest: the releases of other runs are obsolete.
    pub(super) fn for_run(self, run: u64, pid: u32) -> Record {
        if (self.run, self.pid) == (run, pid) {
            return self;
        }
        Record { run, pid, paused_by: None, frozen_by: None, ..self }
    }
}
