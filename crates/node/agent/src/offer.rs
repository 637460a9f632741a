//! A node's offer: the capacity and traits that its driver reports, with its operator's additions and exclusions, and
//! the node's health.
//!
//! Its number increases with each change, so that an older offer that arrives late is recognized as stale.

use std::collections::BTreeSet;

use driver::{Capacity, Part};
use node_spec::health::NodeHealth;
use parking_lot::Mutex;
use tokio::sync::Notify;

/// The operator's overrides of the driver's capacity.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OfferOverrides {
    /// Additional traits.
    pub adds: BTreeSet<String>,
    /// Traits to hide, for example so that guests can migrate between different hardware.
    pub withholds: BTreeSet<String>,
    /// Additional child resource providers.
    pub parts: Vec<Part>,
}

/// The overrides and the offer's number.
#[derive(Default)]
pub(crate) struct Offer {
    state: Mutex<State>,
    changed: Notify,
}

#[derive(Default)]
struct State {
    overrides: OfferOverrides,
    health: NodeHealth,
    number: u64,
    /// Whether an offer was ever composed. A change before that makes none stale.
    was_composed: bool,
    /// The highest number that a coordinator has acknowledged.
    acknowledged: u64,
    /// The disk capacity in the last offer.
    disk_gib: Option<u64>,
}

impl Offer {
    /// Replaces the operator's overrides.
    pub(crate) fn replace(&self, overrides: OfferOverrides) {
        let mut state = self.state.lock();
        if state.overrides == overrides {
            return;
        }
        state.overrides = overrides;
        drop(state);
        self.raise();
    }

    /// Replaces the node's health.
    pub(crate) fn set_health(&self, health: NodeHealth) {
        let mut state = self.state.lock();
        let is_stale = state.was_composed && state.health != health;
        state.health = health;
        drop(state);
        if is_stale {
            self.raise();
        }
    }

    /// Records that a coordinator has stored the offer with this number.
    pub(crate) fn acknowledge(&self, number: u64) {
        self.state.lock().acknowledged = number;
    }

    /// Whether the cell has the latest offer.
    pub(crate) fn is_acknowledged(&self) -> bool {
        let state = self.state.lock();
        state.acknowledged == state.number
    }

    /// Marks the offer as changed if the disk capacity has grown by more than a tenth, as it does when other files are
    /// deleted. Smaller changes are frequent, and each offer costs a commit.
    pub(crate) fn note_disk_capacity(&self, disk_gib: u64) {
        let offered = self.state.lock().disk_gib;
        if offered.is_some_and(|offered| disk_gib > offered.saturating_add(offered / 10)) {
            self.raise();
        }
    }

    /// Marks the offer as changed, such as after a change in the driver's capacity.
    pub(crate) fn raise(&self) {
        self.state.lock().number += 1;
        self.changed.notify_waiters();
    }

    /// The complete offer and its number, based on the driver's capacity `now`. The driver is queried after the number
    /// is read, so a change in between is already in this offer, and is sent again.
    pub(crate) fn current(&self, now: impl FnOnce() -> Capacity) -> (u64, Capacity) {
        let (overrides, health, number) = {
            let mut state = self.state.lock();
            state.was_composed = true;
            (state.overrides.clone(), state.health.to_facts(), state.number)
        };
        let mut capacity = now();
        self.state.lock().disk_gib = Some(capacity.disk_gib);
        capacity.facts.extend(health);
        capacity.traits.extend(overrides.adds);
        capacity.traits.retain(|name| !overrides.withholds.contains(name));
        capacity.parts.extend(overrides.parts);
        (number, capacity)
    }

    /// Waits until the number differs from `seen`.
    pub(crate) async fn changed(&self, seen: u64) {
        loop {
            let mut changed = std::pin::pin!(self.changed.notified());
            changed.as_mut().enable();
            if self.state.lock().number != seen {
                return;
            }
            changed.await;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[test]
    fn overrides_apply_and_each_change_is_numbered() {
        let names = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect::<BTreeSet<_>>();
        let driver = || Capacity {
            vcpus: 1,
            memory_mib: 1,
            disk_gib: 1,
            hypervisor: String::new(),
            hypervisor_version: 1,
            facts: BTreeMap::new(),
            traits: names(&["HW_CPU_X86_AVX", "HW_CPU_X86_AVX2"]),
            parts: Vec::new(),
        };
        let offer = Offer::default();
        assert_eq!(offer.current(driver), (0, driver()));
        let overrides = OfferOverrides {
            adds: names(&["CUSTOM_RACK_7"]),
            withholds: names(&["HW_CPU_X86_AVX2"]),
            parts: Vec::new(),
        };
        offer.replace(overrides.clone());
        let (number, capacity) = offer.current(driver);
        assert_eq!((number, capacity.traits), (1, names(&["CUSTOM_RACK_7", "HW_CPU_X86_AVX"])));
        offer.replace(overrides);
        assert_eq!(offer.current(driver).0, 1, "nothing has changed");
        offer.raise();
        assert_eq!(offer.current(driver).0, 2);

        let with_disk = |disk_gib| offer.current(|| Capacity { disk_gib, ..driver() }).0;
        for (offered, measured, is_raised) in [(100, 50, false), (100, 110, false), (100, 111, true), (0, 1, true)] {
            let before = with_disk(offered);
            offer.note_disk_capacity(measured);
            assert_eq!(with_disk(offered) > before, is_raised, "from {offered} to {measured} GiB");
        }
    }
}
