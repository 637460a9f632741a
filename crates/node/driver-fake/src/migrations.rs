//! Simulated migrations. No data is sent, but a machine tracks completed transfers and records any node that runs a
//! guest when it must not.
//!
//! Nodes on other machines are unknown to it, and are assumed to behave correctly.

use std::collections::{BTreeMap, BTreeSet};

use driver::{DriverError, GuestId, GuestSpec, MigrationControl, ObservedState, OutgoingMigration, Power, failure};

use crate::machine::{FakeMachine, run_of};

#[derive(Default)]
pub(crate) struct Migrations {
    /// Incoming guests, by node: the key, and whether the transfer is complete.
    incoming: BTreeMap<(String, GuestId), (String, bool)>,
    /// The node to which each guest's memory was sent.
    sent: BTreeMap<(String, GuestId), String>,
    /// Guests whose memory is stale, because they resumed on another node.
    outdated: BTreeSet<(String, GuestId)>,
    /// The placement epochs of migrations to abort.
    pub(crate) aborted: BTreeMap<GuestId, u64>,
    violations: Vec<String>,
}

impl FakeMachine {
    /// Guests that ran on two nodes at once, before their transfer completed, or from stale memory. Any entry indicates
    /// a migration bug.
    pub fn wrong_copies(&self) -> Vec<String> {
        self.migrations.lock().violations.clone()
    }

    /// Called when `guest` starts to run on `node`.
    pub(crate) fn check_single_copy(&self, node: &str, guest: GuestId) {
        if self.is_cut_off(node, guest) {
            return;
        }
        let others = self.nodes_of(guest).into_iter().filter(|(other, _)| !self.is_cut_off(other, guest));
        for (other, _) in others.filter(|(other, seen)| other != node && matches!(seen, ObservedState::Running(_))) {
            self.migrations.lock().violations.push(format!("{guest} ran on {node} and on {other} at once"));
        }
    }

    pub(crate) fn receive(&self, node: &str, guest: GuestId, key: &str) {
        self.migrations.lock().incoming.insert((node.to_owned(), guest), (key.to_owned(), key.is_empty()));
    }

    pub(crate) fn control_migration(&self, guest: GuestId, placement_epoch: u64, control: MigrationControl) {
        if control.abort {
            self.migrations.lock().aborted.insert(guest, placement_epoch);
        }
    }

    pub(crate) fn send(&self, node: &str, guest: GuestId, to: &OutgoingMigration) -> Result<(), DriverError> {
        let run = self.observed(node, guest).and_then(run_of);
        if to.power != Power::Off && run.is_none() {
            return Err(DriverError::Refused(failure!(ServerNotRunning, "the guest is no longer running")));
        }
        let (is_known, listens) = (self.has_node(&to.node), self.observed(&to.node, guest).and_then(run_of).is_some());
        let mut migrations = self.migrations.lock();
        if migrations.aborted.remove(&guest) == Some(to.placement_epoch) {
            return Err(DriverError::Refused(failure!(MigrationAborted, "the migration was aborted")));
        }
        if is_known && !listens {
            return Err(DriverError::refused(format!("{} is not receiving the guest", to.node)));
        }
        if let Some((key, is_received)) = migrations.incoming.get_mut(&(to.node.clone(), guest)) {
            if *key != to.key {
                return Err(DriverError::refused(format!("{} expects a different key", to.node)));
            }
            *is_received = true;
        }
        migrations.sent.insert((node.to_owned(), guest), to.node.clone());
        drop(migrations);
        self.disks.lock().send(guest, node, &to.node);
        self.send_volumes((node, &to.node), &to.volumes)?;
        run.map_or(Ok(()), |run| self.set(node, guest, Some(ObservedState::Paused(run))))
    }

    pub(crate) fn roll_back(&self, node: &str, guest: GuestId, power: Power) -> Result<(), DriverError> {
        let key = (node.to_owned(), guest);
        let resumes = power != Power::Off && self.observed(node, guest).and_then(run_of).is_some();
        let mut migrations = self.migrations.lock();
        migrations.sent.remove(&key);
        if migrations.outdated.remove(&key) && resumes {
            migrations.violations.push(format!("{guest} resumed on {node} after it had run elsewhere"));
        }
        drop(migrations);
        self.set_power(node, guest, power)
    }

    pub(crate) fn activate(&self, node: &str, guest: &GuestSpec, power: Power) -> Result<(), DriverError> {
        let id = guest.id;
        let has_source = self.nodes_of(id).iter().any(|(other, _)| other != node);
        let mut migrations = self.migrations.lock();
        if migrations.incoming.remove(&(node.to_owned(), id)).is_some_and(|(_, is_received)| !is_received && has_source)
        {
            migrations.violations.push(format!("{node} activated {id} before its transfer completed"));
        }
        let sources = migrations.sent.iter().filter(|((_, guest), to)| *guest == id && *to == node);
        let sources: Vec<_> = sources.map(|(source, _)| source.clone()).collect();
        migrations.outdated.extend(sources);
        drop(migrations);
        self.set_power(node, id, power)
    }

    /// Removes all migration state of `guest` on `node`.
    pub(crate) fn forget_migration(&self, node: &str, guest: GuestId) {
        let (mut migrations, key) = (self.migrations.lock(), (node.to_owned(), guest));
        migrations.incoming.remove(&key);
        migrations.sent.remove(&key);
        migrations.outdated.remove(&key);
    }

    fn set_power(&self, node: &str, guest: GuestId, power: Power) -> Result<(), DriverError> {
        let Some(run) = self.observed(node, guest).and_then(run_of) else { return Ok(()) };
        let observed = match power {
            Power::Off => ObservedState::Stopped,
            Power::Running => ObservedState::Running(run),
            Power::Paused => ObservedState::Paused(run),
        };
        self.set(node, guest, Some(observed))
    }
}
