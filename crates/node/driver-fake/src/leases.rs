//! Simulated leases. A revoked one lasts for its whole duration, as if it had been renewed just before.

use std::collections::BTreeMap;
use std::sync::Arc;

use async_trait::async_trait;
use driver::{DriverError, GuestId, GuestSpec, Lease, ObservedState, lease};
use world::Mono;

use crate::lease_table::NodeLease;
use crate::machine::FakeMachine;

struct FakeLease {
    machine: Arc<FakeMachine>,
    node: String,
}

impl FakeMachine {
    /// Gives a lease to each agent that starts from now on.
    pub fn enable_leases(&self) {
        *self.leases.by_node.lock() = Some(BTreeMap::new());
    }

    /// The lease of `node`, if they are enabled.
    pub fn lease(self: &Arc<Self>, node: &str) -> Option<Arc<dyn Lease>> {
        let lease = FakeLease { machine: Arc::clone(self), node: node.to_owned() };
        self.leases.by_node.lock().is_some().then(|| Arc::new(lease) as _)
    }

    /// Whether the lease that `node` renews is revoked.
    pub fn is_lease_revoked(&self, node: &str) -> bool {
        self.find_revocation(node).is_some()
    }

    fn find_revocation(&self, node: &str) -> Option<Mono> {
        let leases = self.leases.by_node.lock();
        let lease = leases.as_ref()?.get(node)?;
        lease.revoked.range(lease.active..).map(|(_, at)| *at).min()
    }

    /// Whether an expired lease stops the traffic of `guest` on `node`.
    pub(crate) fn is_cut_off(&self, node: &str, guest: GuestId) -> bool {
        let has_expired = self.find_revocation(node).is_some_and(|at| self.world.now().since(at) >= lease::DURATION);
        let leases = self.leases.by_node.lock();
        has_expired && leases.as_ref().and_then(|all| all.get(node)).is_some_and(|lease| lease.guarded.contains(&guest))
    }

    fn change_lease(&self, node: &str, change: impl FnOnce(&mut NodeLease)) {
        change(self.leases.by_node.lock().get_or_insert_default().entry(node.to_owned()).or_default());
        self.leases.changed.notify_waiters();
    }
}

#[async_trait]
impl Lease for FakeLease {
    fn cluster(&self) -> String {
        "simulated".to_owned()
    }

    async fn guard(&self, guest: &GuestSpec) -> Result<(), DriverError> {
        self.machine.change_lease(&self.node, |lease| {
            lease.guarded.remove(&guest.id);
            lease.guarded.extend(guest.needs_lease().then_some(guest.id));
        });
        Ok(())
    }

    fn activate(&self, incarnation: u64) -> Result<(), DriverError> {
        self.machine.change_lease(&self.node, |lease| lease.active = incarnation);
        for (guest, observed) in self.machine.guests(&self.node) {
            if matches!(observed, ObservedState::Running(_)) {
                self.machine.check_single_copy(&self.node, guest);
            }
        }
        Ok(())
    }

    async fn wait_for_revocation(&self, incarnation: u64) -> u64 {
        let leases = &self.machine.leases;
        loop {
            let changed = leases.changed.notified();
            let find_highest = |all: &BTreeMap<String, NodeLease>| all.get(&self.node)?.revoked.keys().max().copied();
            let highest = leases.by_node.lock().as_ref().and_then(find_highest);
            if let Some(highest) = highest.filter(|highest| *highest >= incarnation) {
                return highest;
            }
            changed.await;
        }
    }

    async fn revoke(&self, node: &str, incarnation: u64) -> Result<(), DriverError> {
        let now = self.machine.world.now();
        self.machine.change_lease(node, |lease| {
            lease.revoked.entry(incarnation).or_insert(now);
        });
        Ok(())
    }
}
