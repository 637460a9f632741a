//! Records the stops and suspensions whose responses were lost.
//!
//! An operation fails when its node is fenced, although the node may have stopped the guest already. That node has nothing
//! to report when it returns: it reports only the ends that no command has caused.

use proto::agent::v1::{GuestReport, GuestState, ListGuestsRequest};
use world::ids::uuid::Uuid;

use super::placed::PlacedServer;
use super::{DeferReason, Inventory, Reconciler};
use crate::server::{Server, State};
use crate::step;

impl Reconciler {
    /// The disks of a stopped server may be reverted or detached, and its start would resume memory that predates that.
    /// `placed` was read before `inventory`.
    pub(super) async fn record_suspensions(
        &self,
        placed: &[PlacedServer],
        inventory: &Inventory,
    ) -> Result<(), DeferReason> {
        let mut result = Ok(());
        for found in placed {
            let server = &found.server;
            let Some(guest) = inventory.guests.get(server.id.as_uuid()) else { continue };
            // A guest that is still up has yet to end, or is resuming.
            if !guest.is_suspended || guest.state() != GuestState::Stopped {
                continue;
            }
            if let Some(state) = server.state.with_missed(State::Suspended) {
                let updated = self.ring.world().wall();
                let next = Server { state, outage: None, updated, ..server.clone() };
                result = result.and(self.commit(|reader, txn| found.replace(reader, &next, txn)).await);
            } else if matches!(server.state, State::Resized { .. }) {
                // A resize holds claims until its confirmation, after which the comparison succeeds.
                result = Err(DeferReason(format!("server {} has saved memory, and a pending resize", server.id)));
            }
        }
        result
    }

    /// `placed` was read before `inventory`.
    pub(super) async fn record_stops(
        &self,
        node: &str,
        placed: &[PlacedServer],
        inventory: &Inventory,
    ) -> Result<(), DeferReason> {
        let is_stopped = |id: &Uuid| {
            inventory.guests.get(id).is_some_and(|it| it.state() == GuestState::Stopped && !it.is_suspended)
        };
        let differs = |found: &&PlacedServer| is_shown_as_up(&found.server) && is_stopped(found.server.id.as_uuid());
        let differing: Vec<&PlacedServer> = placed.iter().filter(differs).collect();
        if differing.is_empty() {
            return Ok(());
        }
        // Only the node's log says why a guest is off.
        let listed = self.open_client(node)?.list_guests(ListGuestsRequest {}).await;
        let reports = listed.map_err(rpc::Error::from)?.into_inner().guests;
        let mut result = Ok(());
        for found in differing {
            if !reports.iter().any(|report| is_commanded_stop(&found.server, report)) {
                continue;
            }
            let mut next = Server { updated: self.ring.world().wall(), ..found.server.clone() };
            step::apply_guest_state(&mut next, GuestState::Stopped.into(), found.server.run);
            result = result.and(self.commit(|reader, txn| found.replace(reader, &next, txn)).await);
        }
        result
    }
}

fn is_shown_as_up(server: &Server) -> bool {
    match server.state {
        State::Active(_) | State::Paused(_) => true,
        State::Resized { is_off } | State::Rescued { is_off, .. } => !is_off,
        State::Building | State::Stopped | State::Suspended | State::Shelved => false,
        State::Restoring { .. } | State::Error(_) | State::Lost(_) => false,
    }
}

/// Whether a command has ended the run on record. Any other end has a cause, and its report must begin an outage. A guest
/// that is about to start has the number of its next run.
fn is_commanded_stop(server: &Server, report: &GuestReport) -> bool {
    report.guest == server.id.as_uuid().as_bytes().as_slice()
        && report.known
        && report.state() == GuestState::Stopped
        && report.run == server.run
        && report.cause.is_empty()
}
