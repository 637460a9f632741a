//! How outages begin and end in a server's record. Pure.
//!
//! Out of scope: restarts and reports, which are in `recovery`.

use node_spec::{Failure, FailureCode, failure};
use world::Wall;

use crate::server::{DesiredPower, Fault, ImportStage, Outage, OutageStage, Server, VmState};

/// The index of all servers with an outage, by node.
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
    if let Some(state @ (VmState::Resized | VmState::Rescued)) = prior_state(server) {
        server.is_off = server.state == VmState::Stopped;
        server.state = state;
    }
    // A stopped server has only waited for a host.
    server.outage.take_if(|it| it.stage == OutageStage::Down && it.desired == DesiredPower::Off && it.hold.is_none());
    let is_down = server.is_down();
    let Some(outage) = server.outage.as_deref_mut().filter(|_| !is_down) else { return };
    let is_automatic = outage.stage != OutageStage::Lost && outage.attempts > 0;
    let awaits_pause = outage.desired == DesiredPower::Paused && server.state == VmState::Active;
    if is_automatic && outage.stage == OutageStage::Down && awaits_pause {
        return;
    }
    if is_automatic && outage.crashes > 0 && server.state != VmState::Stopped {
        outage.stage = OutageStage::Restarted;
    } else {
        server.outage = None;
    }
}

fn prior_state(server: &Server) -> Option<VmState> {
    server.outage.as_deref()?.prior_state
}

/// The outage of a server that has left its host for a repair or a rollback. It lasts until a host has built the guest.
pub(crate) fn await_host(server: &Server, desired: DesiredPower, now: Wall) -> Box<Outage> {
    let since = server.outage_in(OutageStage::Lost).map_or(now, |outage| outage.since);
    let cause = "it has no host after its repair or rollback".into();
    Box::new(Outage::new(OutageStage::Down, cause, desired, since))
}

/// Puts a server into error because its host lacks its guest or its root disk.
pub(crate) fn mark_lost(server: &mut Server, cause: Failure, now: Wall) {
    let outage = Outage {
        prior_state: Some(server.state),
        ..Outage::new(OutageStage::Lost, cause, server.desired_power(), now)
    };
    server.fault = Some(Fault { code: 500, message: outage.cause.clone(), at: now });
    server.outage = Some(Box::new(outage));
    server.state = VmState::Error;
    server.is_off = false;
    server.updated = now;
}

/// Reverses [`mark_lost`] for a guest that is off, as after a late mount of the host's file system.
pub(crate) fn mark_found(server: &mut Server, now: Wall) {
    let desired = server.desired_power();
    let prior = prior_state(server).filter(|it| matches!(it, VmState::Resized | VmState::Rescued | VmState::Suspended));
    server.state = prior.unwrap_or(VmState::Stopped);
    server.is_off = matches!(server.state, VmState::Resized | VmState::Rescued);
    let cause = failure!(HostRestarted, "its disk was missing on its host, and has returned");
    server.outage =
        (desired != DesiredPower::Off).then(|| Box::new(Outage::new(OutageStage::Down, cause, desired, now)));
    server.fault = None;
    server.updated = now;
}

/// Whether a server may be marked as lost now.
pub(crate) fn can_be_lost(server: &Server) -> bool {
    !server.is_lost() && server.task.is_none() && VmState::ON_A_HOST.contains(&server.state)
}

/// The cause for a server whose guest is missing. `event` names its host.
pub(crate) fn describe_loss(has_lost_root: bool, event: &str) -> Failure {
    match has_lost_root {
        true => failure!(RootDiskLost, "its root disk is lost: {event}"),
        false => failure!(GuestLost, "its guest is lost, and its root disk is intact: {event}"),
    }
}
