//! Simulated quiesces, and guests that write at every opportunity unless they are quiesced.
//!
//! The power state does not show a quiesce. Fake guests have a guest agent whenever they have its channel.

use driver::{DriverError, GuestId, Quiesce, QuiesceId, VolumeId};

use crate::machine::FakeMachine;
use crate::quiesce_table::Hold;

impl FakeMachine {
    pub(crate) fn quiesce(&self, node: &str, guest: GuestId, request: Quiesce) -> Result<(), DriverError> {
        let missing = || DriverError::Refused("this node has no such guest".into());
        let (observed, now) = (self.observed(node, guest).ok_or_else(missing)?, self.world.now());
        let mut quiesces = self.quiesces.lock();
        if quiesces.begun.contains(&request.id) {
            return Ok(());
        }
        if quiesces.latest.get(&guest).is_some_and(|hold| hold.has_held.is_none() && now < hold.deadline) {
            return Err(DriverError::Failed("the guest is quiesced for another operation".into()));
        }
        quiesces.begun.insert(request.id);
        let (node, deadline) = (node.to_owned(), now + Quiesce::DURATION_MAX);
        quiesces.latest.insert(guest, Hold { request, node, observed, deadline, has_held: None, copies: 0 });
        Ok(())
    }

    pub(crate) fn unquiesce(&self, node: &str, guest: GuestId, id: QuiesceId) -> bool {
        let (observed, now) = (self.observed(node, guest), self.world.now());
        let mut quiesces = self.quiesces.lock();
        let Some(hold) = quiesces.latest.get_mut(&guest).filter(|hold| hold.request.id == id) else { return false };
        let has_held = hold.is_active(now) && observed == Some(hold.observed);
        *hold.has_held.get_or_insert(has_held) && hold.copies <= 1
    }

    /// Called when a point-in-time copy of a disk of `guest` starts.
    pub(crate) fn note_copy_started(&self, guest: GuestId) {
        let now = self.world.now();
        if let Some(hold) = self.quiesces.lock().latest.get_mut(&guest).filter(|hold| hold.request.ends_with_copy) {
            hold.copies += 1;
            hold.has_held = hold.has_held.or(Some(hold.is_active(now)));
        }
    }

    /// Whether `guest` cannot write because of a quiesce.
    pub fn is_quiesced(&self, guest: GuestId) -> bool {
        let now = self.world.now();
        self.quiesces.lock().latest.get(&guest).is_some_and(|hold| hold.has_held.is_none() && now < hold.deadline)
    }

    /// Makes guests write to these volumes, in this order, before each driver call.
    pub fn set_busy_volumes(&self, volumes: Vec<(GuestId, VolumeId)>) {
        self.quiesces.lock().busy = volumes;
    }

    /// Those volumes.
    pub fn busy_volumes(&self) -> Vec<(GuestId, VolumeId)> {
        self.quiesces.lock().busy.clone()
    }

    pub(crate) fn write_busy_volumes(&self) {
        for (guest, volume) in self.busy_volumes() {
            self.write_volume(guest, volume);
        }
    }
}
