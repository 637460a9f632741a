//! The rights and the effects of the items that restore entries of the recycle bin.
//!
//! Unlike an import, a restore obeys quotas, has only the rights of its requester, and has no stage that awaits a commit.
//! An undo calls `create` on all of its items, and then `activate` on those that were created. After a crash it derives
//! the items again from the entries that remain, so an entry must outlast the last action that has an effect.

use auth::{Caller, ProjectId, UserId};
use servers::restore::HostDemand;
use world::Wall;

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
