//! The TPM state and UEFI variables of fake guests. They are in memory, so a new process restores the stored copy.

use std::collections::BTreeMap;

use driver::{FirmwareState, GuestId, GuestSpec, Security};
use parking_lot::Mutex;

/// The states by guest and node.
#[derive(Default)]
pub(crate) struct FirmwareStates(Mutex<BTreeMap<GuestId, BTreeMap<String, FirmwareState>>>);

impl FirmwareStates {
    pub(crate) fn get(&self, node: &str, guest: GuestId) -> FirmwareState {
        self.0.lock().get(&guest).and_then(|copies| copies.get(node)).cloned().unwrap_or_default()
    }

    pub(crate) fn set(&self, node: &str, guest: GuestId, state: FirmwareState) {
        self.0.lock().entry(guest).or_default().insert(node.to_owned(), state);
    }

    /// A guest without stored state gets parts that are unique to its node, as a new TPM has unique seeds.
    pub(crate) fn ensure(&self, node: &str, guest: &GuestSpec, stored: &FirmwareState) {
        let mut state = stored.clone();
        if state.tpm.is_empty() && Security::of(&guest.hardware).tpm.is_some() {
            state.tpm = format!("seed of {node}").into_bytes();
        }
        if state.variables.is_empty() {
            state.variables = b"initial variables".to_vec();
        }
        self.0.lock().entry(guest.id).or_default().entry(node.to_owned()).or_insert(state);
    }

    /// The state of a running guest migrates with its memory.
    pub(crate) fn send(&self, guest: GuestId, from: &str, to: &str) {
        let mut all = self.0.lock();
        let Some(copies) = all.get_mut(&guest) else { return };
        if let (Some(state), Some(copy)) = (copies.get(from).cloned(), copies.get_mut(to)) {
            *copy = state;
        }
    }

    pub(crate) fn remove(&self, node: &str, guest: GuestId) {
        self.0.lock().entry(guest).and_modify(|copies| drop(copies.remove(node)));
    }
}
