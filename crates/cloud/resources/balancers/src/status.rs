//! The `provisioning_status` and `operating_status` of each object, derived from generations and reported health.
//!
//! As in Octavia, failed members affect their pool and the balancer, but not listeners.

use std::collections::BTreeSet;

use store::{DecodeError, Reader};

use crate::choice::{OperatingStatus, ProvisioningStatus};
use crate::health;
use crate::id::MemberId;
use crate::model::{Common, L7Policy, L7Rule, Listener, Member, Monitor, Pool};
use crate::tree::BalancerTree;

/// The status of one object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Status {
    /// Whether the node has applied its last change.
    pub provisioning: ProvisioningStatus,
    /// Whether it serves traffic.
    pub operating: OperatingStatus,
}

/// The statuses of a balancer's objects.
#[derive(Debug)]
pub struct Statuses<'t> {
    tree: &'t BalancerTree,
    failed_members: BTreeSet<MemberId>,
    /// Whether it is on a reachable node that reports no problem.
    is_served: bool,
}

impl<'t> Statuses<'t> {
    /// Reads the stored health of `tree`. `is_reachable` is the liveness of its node.
    pub fn read(reader: &Reader<'_>, tree: &'t BalancerTree, is_reachable: bool) -> Result<Statuses<'t>, DecodeError> {
        let health = health::of(reader, &tree.balancer)?;
        let has_problem = health.as_ref().is_some_and(|health| health.problem.is_some());
        Ok(Statuses {
            tree,
            failed_members: health.map(|health| health.failed_members).unwrap_or_default(),
            is_served: is_reachable && tree.balancer.node.is_some() && !has_problem,
        })
    }

    /// The status of the balancer.
    pub fn balancer(&self) -> Status {
        let balancer = &self.tree.balancer;
        let has_pool = |status| balancer.pools.iter().any(|pool| self.pool(pool).operating == status);
        let operating = if !balancer.common.admin_state_up || balancer.applied_generation == 0 || balancer.deleting {
            OperatingStatus::Offline
        } else if !self.is_served || has_pool(OperatingStatus::Error) {
            OperatingStatus::Error
        } else if has_pool(OperatingStatus::Degraded) {
            OperatingStatus::Degraded
        } else {
            OperatingStatus::Online
        };
        Status { provisioning: balancer.provisioning_status(), operating }
    }

    /// The status of a listener.
    pub fn listener(&self, listener: &Listener) -> Status {
        self.status(&listener.common, OperatingStatus::Online)
    }

    /// The status of a pool. One that no listener uses is offline.
    pub fn pool(&self, pool: &Pool) -> Status {
        let (mut available, mut failed) = (false, false);
        for member in self.tree.members(pool.id) {
            match self.member(pool, member).operating {
                OperatingStatus::Error => failed = true,
                OperatingStatus::Offline => {}
                OperatingStatus::Online
                | OperatingStatus::Draining
                | OperatingStatus::Degraded
                | OperatingStatus::NoMonitor => available = true,
            }
        }
        let operating = match (self.tree.balancer.listeners_of(pool.id).next(), failed, available) {
            (None, _, _) => OperatingStatus::Offline,
            (Some(_), false, _) => OperatingStatus::Online,
            (Some(_), true, true) => OperatingStatus::Degraded,
            (Some(_), true, false) => OperatingStatus::Error,
        };
        self.status(&pool.common, operating)
    }

    /// The status of a member of `pool`.
    pub fn member(&self, pool: &Pool, member: &Member) -> Status {
        let Some(monitor) = pool.enabled_monitor() else {
            let operating =
                if member.common.admin_state_up { OperatingStatus::NoMonitor } else { OperatingStatus::Offline };
            return Status { provisioning: self.provisioning(&member.common), operating };
        };
        let operating = if !self.is_running(&pool.common) || !self.is_running(&monitor.common) {
            OperatingStatus::Offline
        } else if self.failed_members.contains(&member.id) {
            OperatingStatus::Error
        } else if member.weight == 0 {
            OperatingStatus::Draining
        } else {
            OperatingStatus::Online
        };
        self.status(&member.common, operating)
    }

    /// The status of a health monitor.
    pub fn monitor(&self, monitor: &Monitor) -> Status {
        self.status(&monitor.common, OperatingStatus::Online)
    }

    /// The status of an L7 policy.
    pub fn policy(&self, policy: &L7Policy) -> Status {
        self.status(&policy.common, OperatingStatus::Online)
    }

    /// The status of an L7 rule.
    pub fn rule(&self, rule: &L7Rule) -> Status {
        self.status(&rule.common, OperatingStatus::Online)
    }

    /// The status of an object that has `operating` while it runs.
    fn status(&self, object: &Common, operating: OperatingStatus) -> Status {
        let operating = if self.is_running(object) { operating } else { OperatingStatus::Offline };
        Status { provisioning: self.provisioning(object), operating }
    }

    fn is_running(&self, object: &Common) -> bool {
        let balancer = &self.tree.balancer;
        self.is_served
            && balancer.common.admin_state_up
            && object.admin_state_up
            && object.created_generation <= balancer.applied_generation
    }

    fn provisioning(&self, object: &Common) -> ProvisioningStatus {
        let balancer = &self.tree.balancer;
        if object.generation <= balancer.applied_generation {
            ProvisioningStatus::Active
        } else if balancer.failure.is_some() {
            ProvisioningStatus::Error
        } else if object.created_generation > balancer.applied_generation {
            ProvisioningStatus::PendingCreate
        } else {
            ProvisioningStatus::PendingUpdate
        }
    }
}
