//! Reservations: each slot has a claim, also between two batches, and no server uses an incomplete reservation.

use servers::{Reservation, ReservationState};
use store::{Reader, Record};

use crate::audit::account::{FindingKind, Ledger};
use crate::audit::snapshot::{self, RecordSnapshot};

pub(crate) fn check(snapshot: &RecordSnapshot, ledger: &mut Ledger) {
    for reservation in &snapshot.reservations {
        let missing = reservation.slots.iter().filter(|slot| !snapshot.claims.contains_key(slot.as_uuid())).count();
        if missing > 0 {
            let text = format!("no claim exists for {missing} of its {} slots", reservation.slots.len());
            ledger.report(FindingKind::NotHeld, reservation.key(), text, Vec::new());
        }
        if reservation.state != ReservationState::Claiming {
            continue;
        }
        let id = Some(reservation.id.to_string());
        let users = snapshot.servers.values().filter(|server| server.capacity_reservation == id);
        let users: Vec<String> = users.map(|server| format!("the server {}", server.id)).collect();
        if !users.is_empty() {
            let text = "servers have used it before it is complete".to_owned();
            ledger.report(FindingKind::NotHeld, reservation.key(), text, users);
        }
    }
}

/// Describes each reservation that is between two batches. These are not findings: coordinators release one that stops.
pub fn incomplete_reservations(reader: &Reader<'_>) -> Vec<String> {
    let incomplete =
        snapshot::all::<Reservation>(reader).into_iter().filter(|it| it.state != ReservationState::Complete);
    let describe = |it: Reservation| {
        format!("the reservation {} is {} its capacity, and holds {} slots", it.id, it.state.name(), it.slots.len())
    };
    incomplete.map(describe).collect()
}
