//! The responses that clients received, and so may rely on.

use std::collections::{BTreeMap, BTreeSet};

/// Whether a request took effect, as far as its client can know.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Acceptance {
    /// It was not sent, or was refused: it must have no effect.
    No,
    /// The connection broke, or the answer was "not now": the outcome is unknown.
    Maybe,
    /// It was accepted: it must take effect.
    Yes,
}

/// One server, identified by its unique name.
#[derive(Clone, Debug)]
pub struct TrackedServer {
    /// Its id, if its client received it.
    pub id: Option<String>,
    /// Whether its creation was accepted.
    pub create: Acceptance,
    /// Whether its deletion was accepted.
    pub delete: Acceptance,
}

/// The boundaries at which a sweep injects faults.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum FaultScope {
    /// Every boundary.
    #[default]
    All,
    /// Those at which a fault can delay a call or an action until a later part of the script.
    Delays,
    /// No boundary, because another case sweeps this part.
    None,
}

/// The known outcomes of all requests.
#[derive(Debug, Default)]
pub struct Oracle {
    /// Whether a host restarts its guests after a boot: those runs have numbers that no record knows.
    pub resumes: bool,
    /// Servers by name.
    pub servers: BTreeMap<String, TrackedServer>,
    /// The volumes that belong to another cloud at present.
    pub foreign_volumes: Vec<node_spec::VolumeId>,
    /// The scope of the current part of a takeover's script.
    pub fault_scope: FaultScope,
    /// Whether an undo was requested, so that deleted servers may exist again.
    pub has_undo: bool,
    /// The records that must exist once the recycle bin has no resource.
    pub restorable: Vec<store::Key>,
    /// The acknowledged writes to local disks.
    pub root_disks: BTreeMap<node_spec::GuestId, u64>,
    /// The node and the content of a local disk that a rebuild or an evacuation may have replaced.
    pub replaced_disk: Option<(String, u64)>,
    /// The ids of the replaced disks whose undo was requested. They return as further servers.
    pub copies: BTreeSet<String>,
    /// Violations that were detected during the run.
    pub complaints: Vec<String>,
}

impl Oracle {
    /// Records that a server's creation is requested.
    pub fn creating(&mut self, name: &str) {
        self.servers
            .insert(name.to_owned(), TrackedServer { id: None, create: Acceptance::Maybe, delete: Acceptance::No });
    }

    /// Records the outcome of its creation.
    pub fn created(&mut self, name: &str, create: Acceptance, id: Option<String>) {
        if let Some(known) = self.servers.get_mut(name) {
            (known.create, known.id) = (create, id);
        }
    }

    /// Records that its deletion is requested, or was accepted.
    pub fn deleting(&mut self, name: &str, asked: Acceptance) {
        if let Some(known) = self.servers.get_mut(name) {
            known.delete = known.delete.max(asked);
        }
    }

    /// Name and id of the servers whose id is known. `existing`: only those without an accepted deletion.
    pub fn known(&self, existing: bool) -> Vec<(String, String)> {
        let wanted = self.servers.iter().filter(|(_, known)| !existing || known.delete != Acceptance::Yes);
        wanted.filter_map(|(name, known)| Some((name.clone(), known.id.clone()?))).collect()
    }

    /// Whether this server's deletion may have been accepted.
    pub fn may_be_gone(&self, name: &str) -> bool {
        self.servers.get(name).is_none_or(|known| known.delete != Acceptance::No)
    }
}
