//! Items that restore entries of the recycle bin: the interface between the domains and the crate `undo`.
//!
//! Unlike an import, a restore obeys quotas, has only the rights of its requester, and has no stage that awaits a commit.
//! An undo calls `create` on all of its items, and then `activate` on those that were created. After a crash it derives
//! the items again from the entries that remain, so an entry must outlast the last action that has an effect.

use std::collections::BTreeSet;
use std::fmt::Debug;

use async_trait::async_trait;
use auth::{Caller, ProjectId, UserId};
use servers::restore::HostDemand;
use store::Reader;
use telemetry::Cx;
use world::Wall;

use crate::action::Presence;
use crate::error::ImportError;
use crate::key::Key;
use crate::services::Services;

/// The rights with which an undo runs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Authority {
    /// The project whose entries are restored.
    pub project: ProjectId,
    /// The requester. A restored resource names its original creator instead.
    pub user: UserId,
    /// Whether the requester is an operator or an administrator.
    pub is_admin: bool,
    /// The time to which the undo returns, if the requester has named one. A plan takes it from its selection.
    pub since: Option<Wall>,
    /// Whether the requester accepts that items with conflicts return in another form, such as with a new address.
    pub adapts: bool,
}

impl Authority {
    /// A caller in the project with these rights.
    pub fn to_caller(&self) -> Caller {
        let roles: &[&str] =
            if self.is_admin { &["admin", "manager", "member", "reader"] } else { &["member", "reader"] };
        Caller::without_token(self.user.clone(), self.project.clone(), roles)
    }
}

/// The position of an item among the others.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Relations {
    /// It cannot exist without these. An undo adds them from the bin, and skips the item if one of them fails.
    pub needs: Vec<Key>,
    /// These precede it if the undo has them, whether or not they succeed.
    pub follows: Vec<Key>,
    /// The resources that it connects or is a part of. Restoring one of them by id includes the item, if both were
    /// removed at about the same time.
    pub part_of: Vec<Key>,
    /// Restoring the item includes these, but it can exist without them. They have no order unless `follows` has them.
    pub includes: Vec<Key>,
    /// Further keys by which other items refer to it.
    pub aliases: Vec<Key>,
    /// The values that only one item can have, as phrases: "address 10.0.0.5 of subnet ID". Of the items that share a
    /// key or a claim, an undo restores one.
    pub claims: Vec<String>,
    /// Whether its removal was probably a part of setting something up, as with the default rules of a new security
    /// group. It is restored only by its own id, or if it existed at the time to which the undo returns.
    pub is_transient: bool,
}

/// An amount of quota that a restore uses.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Demand {
    /// The quota's name in its API, such as `cores`. The demands for one name are summed.
    pub quota: String,
    /// The amount.
    pub amount: u64,
    /// The project's present usage.
    pub used: u64,
    /// The project's limit, if it has one.
    pub limit: Option<u64>,
}

/// Access that a restore opens again, described in one line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Exposure {
    /// A security group rule, a port's membership in a group, or a listener.
    FirewallRule(String),
    /// A floating IP, a port forwarding, or another address on an external network.
    PublicAddress(String),
    /// Access for other projects.
    Sharing(String),
}

/// The effects of a restore, for its plan.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Effects {
    /// The quota that it has yet to claim.
    pub demands: Vec<Demand>,
    /// The capacity that it has yet to claim on the host with its disks.
    pub host_demands: Vec<HostDemand>,
    /// The access that returns.
    pub exposures: Vec<Exposure>,
    /// Differences from the original, such as "its server group no longer exists".
    pub notes: Vec<String>,
}

/// A deleted resource or a removed connection. It is built from an entry and an [`Authority`].
#[async_trait]
pub trait Restorable: Debug + Send + Sync {
    /// Its name in a manifest.
    fn key(&self) -> Key;

    /// Its position among the other items.
    fn relations(&self) -> Relations;

    /// Compares it with the cell's records. `planned` has the keys and aliases of the undo's items: a need that neither
    /// exists nor is planned is a conflict. `Present` means that nothing is left to do, so a restore that has begun is
    /// still `Absent`.
    fn check(&self, services: &Services, reader: &Reader<'_>, planned: &BTreeSet<Key>)
    -> Result<Presence, ImportError>;

    /// Describes the effects of restoring it.
    fn describe(&self, services: &Services, reader: &Reader<'_>) -> Result<Effects, ImportError>;

    /// Restores its records, and verifies rights, quota and the entry's state in that commit. It may be cancelled,
    /// repeated and run twice at once. `Unavailable` is retried; after any other error the entry is retained again.
    async fn create(&self, services: &Services, cx: &Cx) -> Result<(), ImportError>;

    /// Makes it live, after all items have been created. The rules of `create` apply.
    async fn activate(&self, _services: &Services, _cx: &Cx) -> Result<(), ImportError> {
        Ok(())
    }
}
