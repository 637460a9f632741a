//! How outages begin and end in a server's record. Pure.
//!
//! Out of scope: restarts and reports, which are in `recovery`.

use node_spec::{Failure, FailureCode, failure};
use world::Wall;

use crate::server::outage::REASON_BYTES_MAX;
use crate::server::{DesiredPower, Fault, GuestPower, ImportStage, Loss, Outage, OutageStage, Server, State, VmState};

/// The index of all servers that are lost or have an outage, by node.
pub(crate) const BY_OUTAGE: &str = "server with outage by node";

/// The outage of a server whose guest has ended without a command. `None`: the guest or its watchdog has powered it off.
pub fn begin(before: &Server, cause: Failure, now: Wall) -> Option<Box<Outage>> {
    // The importer wants it to be off.
    if matches!(before.import, Some(ImportStage::Staged | ImportStage::Deactivating)) {
        return None;
    }
    let code = user_error::code_of(&cause);
    if matches!(code, FailureCode::GuestPoweredOff | FailureCode::WatchdogPoweredOff) {
        return None;
    }
    // The record may still say that it is off, if the run has ended before its start was recorded.
    let desired =
        if before.desired_power() == DesiredPower::Paused { DesiredPower::Paused } else { DesiredPower::Running };
    let earlier = before.outage.as_deref();
    let crashes = match code == FailureCode::HostRestarted {
        true => 0,
        false => earlier.map_or(0, |outage| outage.crashes).saturating_add(1),
    };
    let hold = earlier.and_then(|outage| outage.hold.clone());
    Some(Box::new(Outage { crashes, hold, ..Outage::new(OutageStage::Down, cause, desired, now) }))
}

/// Updates the outage after a node has confirmed the power state that the server now has.
pub(crate) fn settle(server: &mut Server) {
    // A stopped server has only waited for a host.
    server.outage.take_if(|it| it.stage == OutageStage::Down && it.desired == DesiredPower::Off && it.hold.is_none());
    let is_down = server.is_down();
    let Some(outage) = server.outage.as_deref_mut().filter(|_| !is_down) else { return };
    let is_automatic = outage.attempts > 0;
    let awaits_pause = outage.desired == DesiredPower::Paused && server.state.kind() == VmState::Active;
    if is_automatic && outage.stage == OutageStage::Down && awaits_pause {
        return;
    }
    if is_automatic && outage.crashes > 0 && !server.state.is_off() {
        outage.stage = OutageStage::Restarted;
    } else {
        server.outage = None;
    }
}

/// The outage of a server that has left its host for a repair or a rollback. It lasts until a host has built the guest.
pub(crate) fn await_host(server: &Server, desired: DesiredPower, now: Wall) -> Box<Outage> {
    let since = server.state.loss().map_or(now, |loss| loss.fault.at);
    let cause = "it has no host after its repair or rollback".into();
    Box::new(Outage::new(OutageStage::Down, cause, desired, since))
}

/// Puts a server into error because its host lacks its guest or its root disk.
pub(crate) fn mark_lost(server: &mut Server, mut cause: Failure, now: Wall) {
    cause.truncate(REASON_BYTES_MAX);
    let prior = match &server.state {
        State::Resized { .. } | State::Rescued { .. } => Some(server.state.with_power(GuestPower::Off)),
        State::Suspended => Some(State::Suspended),
        State::Lost(earlier) => earlier.prior.clone(),
        State::Building | State::Active(_) | State::Paused(_) | State::Stopped => None,
        State::Shelved | State::Restoring { .. } | State::Error(_) => None,
    };
    let loss = Loss { fault: Fault::internal(cause, now), desired: server.desired_power(), prior, is_reset: false };
    server.state = State::Lost(Box::new(loss));
    server.outage = None;
    server.updated = now;
}

/// Reverses [`mark_lost`] for a guest that is off, as after a late mount of the host's file system.
pub(crate) fn mark_found(server: &mut Server, now: Wall) {
    let desired = server.desired_power();
    server.state = server.state.loss().and_then(|loss| loss.prior.clone()).unwrap_or(State::Stopped);
    let cause = failure!(HostRestarted, "its disk was missing on its host, and has returned");
    server.outage =
        (desired != DesiredPower::Off).then(|| Box::new(Outage::new(OutageStage::Down, cause, desired, now)));
    server.updated = now;
}

/// Whether a server may be marked as lost now.
pub(crate) fn can_be_lost(server: &Server) -> bool {
    !server.is_lost() && server.task.is_none() && !matches!(server.state.kind(), VmState::Building | VmState::Shelved)
}

/// The cause for a server whose guest is missing. `event` names its host.
pub(crate) fn describe_loss(has_lost_root: bool, event: &str) -> Failure {
    match has_lost_root {
        true => failure!(RootDiskLost, "its root disk is lost: {event}"),
        false => failure!(GuestLost, "its guest is lost, and its root disk is intact: {event}"),
    }
}
