//! Changes that exceed one transaction: reservations with many slots, and nodes with many devices. No server is built, so
//! these cases are short.

use std::time::Duration;

use servers::bounds::Bounds;
use servers::{NewReservation, Reservation, ReservationState};

use super::{cx, outcome_of};
use crate::cell::{Answer, Cell, FLAVOR, PROJECT};
use crate::content::records;

/// Three batches to claim, and two to release.
const SLOTS: u32 = 190;
/// More devices than one batch creates or deletes.
const DEVICES: usize = 36;
/// The note in the event log about an acknowledged reservation.
const RESERVED: &str = "all slots are reserved";

/// A case with several batches.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Wide {
    /// A reservation is claimed and released.
    Reserve,
    /// A reservation is claimed, and expires.
    Expire,
    /// A node reports many devices in place of as many others.
    Enrol,
}

impl Wide {
    pub(crate) const ALL: [Wide; 3] = [Wide::Reserve, Wide::Expire, Wide::Enrol];

    pub(super) const fn name(self) -> &'static str {
        match self {
            Wide::Reserve => "reserve-wide",
            Wide::Expire => "expire-wide",
            Wide::Enrol => "enrol-wide",
        }
    }

    pub(super) fn prepare(self, cell: &Cell) {
        match self {
            Wide::Reserve | Wide::Expire => {}
            Wide::Enrol => cell.declare_devices(&cell.nodes()[0], "old", DEVICES),
        }
    }

    pub(super) async fn execute(self, cell: &Cell) {
        match self {
            Wide::Reserve => {
                let Some(id) = reserve(cell, Duration::from_secs(30)).await else { return };
                let answer = cell.ask(|control| {
                    Box::pin(
                        async move { control.servers.release_reservation(&cx(&control, "req-release"), &id).await },
                    )
                });
                cell.exec.note("operator", "release", &format!("{:?}", outcome_of(&answer.await)));
            }
            Wide::Expire => drop(reserve(cell, Duration::from_secs(1)).await),
            Wide::Enrol => cell.declare_devices(&cell.nodes()[0], "new", DEVICES),
        }
    }

    /// The devices are checked after every run, and the end of reservations is awaited.
    pub(super) fn missed(self, cell: &Cell) -> Option<String> {
        let is_missed = self != Wide::Enrol && !cell.exec.lines().iter().any(|line| line.contains(RESERVED));
        is_missed.then(|| "the reservation was refused".to_owned())
    }
}

/// Returns the id of the reservation, if it was acknowledged.
async fn reserve(cell: &Cell, duration: Duration) -> Option<String> {
    let new = NewReservation {
        has_local_root: None,
        project: PROJECT.parse().expect("the tenant's project"),
        name: String::new(),
        flavor: FLAVOR.to_owned(),
        count: SLOTS,
        traits: Vec::new(),
        hardware: std::collections::BTreeMap::new(),
        zone: None,
        host: None,
        group: None,
        bounds: Bounds::default(),
        duration,
    };
    let answer = cell
        .ask(|control| Box::pin(async move { control.servers.reserve(&cx(&control, "req-reserve"), &new).await }))
        .await;
    let Answer::Received(Ok(reservation)) = &answer else {
        cell.exec.note("operator", "reserve", &format!("{:?}", outcome_of(&answer)));
        return None;
    };
    // It may have expired during a pause.
    for stored in records::<Reservation>(cell).iter().filter(|stored| stored.state != ReservationState::Releasing) {
        assert!(
            stored == reservation && stored.slots.len() == SLOTS as usize,
            "an acknowledged reservation is incomplete"
        );
    }
    cell.exec.note("operator", "reserve", RESERVED);
    Some(reservation.id.to_string())
}
