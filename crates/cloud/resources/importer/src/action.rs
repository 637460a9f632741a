//! The life cycle of an imported or restored resource.

use serde::{Deserialize, Serialize};

/// A transition of an item. Each is idempotent, and succeeds only when its effect is confirmed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Action {
    /// Stages the records: no guest runs, no disk is opened, and no address is live on a physical network.
    Create,
    /// Checks that nodes can reach a staged item's disks, and reserves its capacity.
    Verify,
    /// Acquires the disks, whose previous writer has stopped.
    Adopt,
    /// Makes the item live.
    Activate,
    /// Reverses `Activate`, with a clean shutdown. Records and copied disks remain, so it can be activated again.
    Deactivate,
    /// Reverses `Adopt`: the previous writer can open the disks again.
    ReturnDisks,
    /// Releases guest, disks and addresses, and removes the records, from any state before `Commit`. Adopted data remains.
    Withdraw,
    /// Turns the item into an ordinary resource, which cannot be withdrawn.
    Commit,
}

impl Action {
    /// Whether an item precedes those that it needs.
    pub const fn is_reverse(self) -> bool {
        matches!(self, Action::Deactivate | Action::ReturnDisks | Action::Withdraw)
    }

    /// The most items that perform it at once. Creations share the store's syncs, and must be few enough for conflicts to be
    /// cheap. The other actions wait for nodes.
    pub const fn concurrency(self) -> usize {
        if matches!(self, Action::Create) { 32 } else { 256 }
    }

    /// The action of its entries in the audit log.
    pub const fn audit_name(self) -> &'static str {
        match self {
            Action::Create => "import create",
            Action::Verify => "import verify",
            Action::Adopt => "import adopt",
            Action::Activate => "import activate",
            Action::Deactivate => "import deactivate",
            Action::ReturnDisks => "import return disks",
            Action::Withdraw => "import withdraw",
            Action::Commit => "import commit",
        }
    }
}

/// The state of an item in a cell.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Presence {
    /// It does not exist, and nothing is known to prevent its creation.
    Absent,
    /// It has been imported.
    Present,
    /// It has been imported, and differs from the item in these attributes.
    Changed(Vec<String>),
    /// It cannot be created. The text names the cause and the fix.
    Conflict(String),
}
