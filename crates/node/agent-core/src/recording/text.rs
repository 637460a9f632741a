//! Events as lines of text.
//!
//! A replay compares decisions by their lines, so a changed wording makes earlier recordings diverge. A line contains no
//! field that is redacted.

use std::time::Duration;

use driver::{DriverError, GuestSpec, MigrationStep, ObservedState, Op, StopCause};

use super::capture::{Decision, Event};
use crate::action::{Action, BackupAction, BalancerAction, GuestAction, PortAction, VolumeAction};
use crate::decide::{Conflicts, VolumeConflict};
use crate::entry::Entry;
use crate::status::{Answer, GuestStatus, Outcome, PowerState, Refusal};

pub(super) fn event(event: &Event) -> String {
    match event {
        Event::Command(command, _) => {
            let (operation, step, epoch) = (command.operation, command.step.0, command.epoch.0);
            format!("command: {} (step {step} of operation {operation}, epoch {epoch})", command.action.name())
        }
        Event::Recovery { observed: found, has_booted, .. } => {
            let after = if *has_booted { " after a host boot" } else { "" };
            format!("agent: started{after}; the guest is {}", observed(*found))
        }
        Event::Restoration => "agent: restores the load balancer".to_owned(),
        Event::Logged(true) => "log: durable".to_owned(),
        Event::Logged(false) => "log: the disk is full".to_owned(),
        Event::Called(Ok(())) => "driver: done".to_owned(),
        Event::Observed(Ok(found)) => format!("driver: the guest is {}", observed(*found)),
        Event::Called(Err(error)) | Event::Observed(Err(error)) => format!("driver: {}", driver_error(error)),
        Event::NetworkCalled(Ok(())) => "network: done".to_owned(),
        Event::NetworkCalled(Err(error)) => format!("network: {}", driver_error(error)),
        Event::RunEnded(_, run, StopCause::PoweredOff) => format!("guest: run {} powered itself off", run.0),
        Event::RunEnded(_, run, StopCause::Died(how)) => format!("guest: run {} ended: {how}", run.0),
        Event::PlacedElsewhere(true) => "cell: the guest was placed on another node".to_owned(),
        Event::PlacedElsewhere(false) => "cell: the guest still belongs to this node".to_owned(),
        Event::BackoffElapsed => "timer: the backoff has elapsed".to_owned(),
        Event::Conflicts(Conflicts { volume, address }) => {
            let volume = volume.iter().map(|(VolumeConflict::Attached(it) | VolumeConflict::Busy(it))| it);
            format!("conflicts: {}", list(volume.chain(address)))
        }
        Event::PendingNetworks(networks) => format!("pending networks: {}", list(networks)),
        Event::Decision(made) => decision(made),
    }
}

pub(super) fn decision(decision: &Decision) -> String {
    match decision {
        Decision::Log(entries) => format!("log {}", list(entries.iter().filter_map(entry))),
        Decision::Call(op) => format!("call {} ({})", op.name(), arguments(op)),
        Decision::Observe => "query the guest's state".to_owned(),
        Decision::Reply(operation, step, reply) => {
            format!("reply to step {} of operation {operation}: {}", step.0, answer(reply))
        }
    }
}

/// `text` with its control characters escaped.
pub(super) fn printable(text: &str) -> String {
    let mut line = String::with_capacity(text.len());
    for character in text.chars() {
        if character.is_control() {
            line.extend(character.escape_default());
        } else {
            line.push(character);
        }
    }
    line
}

fn list<T: ToString>(items: impl IntoIterator<Item = T>) -> String {
    let items: Vec<String> = items.into_iter().map(|item| item.to_string()).collect();
    if items.is_empty() { "none".to_owned() } else { items.join(", ") }
}

fn entry(entry: &Entry) -> Option<String> {
    Some(match entry {
        Entry::Begun(begun) => format!("the start of {} (run {})", begun.action.name(), begun.run.0),
        Entry::Undoing { reason, .. } => format!("the undo: {reason}"),
        Entry::Ended { step, outcome: ended, .. } => format!("the end of step {}: {}", step.0, outcome(ended)),
        Entry::Operation { ended, .. } => {
            list(ended.iter().map(|(step, ended)| format!("the end of step {}: {}", step.0, outcome(ended))))
        }
        Entry::Seen { epoch, .. } => format!("epoch {}", epoch.0),
        Entry::RunRaised { run, .. } => format!("run {}", run.0),
        Entry::RunEnded { run, cause, .. } => format!("the end of run {}: {cause}", run.0),
        // No action writes these.
        Entry::Boot(_)
        | Entry::Format(_)
        | Entry::SignedCommand(_)
        | Entry::SigningKey(_)
        | Entry::Counters { .. }
        | Entry::Network(_)
        | Entry::Port(_)
        | Entry::Group(_)
        | Entry::GroupChange(_)
        | Entry::Router(_)
        | Entry::GroupGone(_)
        | Entry::Reported { .. }
        | Entry::Balancer(_)
        | Entry::BalancerConfirmed { .. }
        | Entry::BalancerRemoved(..)
        | Entry::Guest { .. } => return None,
    })
}

fn arguments(op: &Op) -> String {
    match op {
        Op::Network(network) => format!("network {}", network.spec.id),
        Op::NoNetwork(network) => format!("network {network}"),
        Op::Balancer(instance) => {
            let (id, epoch, ports) = (instance.id(), instance.placement.epoch, instance.nics.len());
            format!("load balancer {id}, placement epoch {epoch}, generation {}, ports {ports}", instance.generation)
        }
        Op::NoBalancer(balancer) => format!("load balancer {balancer}"),
        Op::Prepare(spec, _) | Op::Reconfigure(spec, ..) | Op::EjectImage(spec) | Op::Reuse(spec) => guest(spec),
        Op::Run(spec, run) => format!("guest {}, run {}", spec.id, run.0),
        Op::Stop(guest, timeout) => format!("guest {guest}, {}", grace(*timeout)),
        Op::Pause(guest, paused) => format!("guest {guest}, {}", if *paused { "pause" } else { "resume" }),
        Op::Suspend(guest) | Op::Confirm(guest) | Op::Absent(guest) | Op::Retain(guest, _) | Op::Purge(guest) => {
            format!("guest {guest}")
        }
        Op::Send(spec, outgoing) => format!("guest {}, to {}", spec.id, outgoing.node),
        Op::RollBack(guest, power) => format!("guest {guest}, {power:?}"),
        Op::Activate(spec, power) => format!("guest {}, {power:?}", spec.id),
        Op::Snapshot(guest, image) => format!("guest {guest}, image {image}"),
        Op::Attach(spec, volume) => format!("guest {}, volume {}", spec.id, volume.id),
        Op::Detach(guest, volume, timeout) => format!("guest {guest}, volume {volume}, {}", grace(*timeout)),
        Op::Grow(_, volume, gib) => format!("volume {}, {gib} GiB", volume.volume),
        Op::Copy(_, from, to) => format!("volume {}, to {}", from.volume, to.id),
        Op::Upload(_, volume, (image, _)) => format!("volume {}, image {image}", volume.volume),
        Op::UploadUnallocated(volume, (image, _)) => format!("unallocated volume {}, image {image}", volume.id),
        Op::Export(volume, export) => format!("volume {volume}, attachment epoch {}", export.attachment_epoch),
        Op::Capture(_, volume, capture) => format!("volume {}, capture {capture}", volume.volume),
        Op::Relocate(guest, volume, _) | Op::EraseCopy(guest, volume, _) => {
            format!("guest {guest}, volume {}", volume.id)
        }
        Op::BackUp(job) => format!("volume {}, backup {}", job.volume.volume, job.image),
        Op::Adopt(adoption) => format!("volume {}, step {:?}", adoption.volume, adoption.step),
        Op::Erase(volume) | Op::RetainCapture(volume, _) => format!("volume {}", volume.volume),
        Op::Plug(spec, nic) => format!("guest {}, port {}", spec.id, nic.port),
        Op::Unplug(guest, nic, timeout) => format!("guest {guest}, port {}, {}", nic.port, grace(*timeout)),
    }
}

fn guest(spec: &GuestSpec) -> String {
    let GuestSpec { id, vcpus, memory_mib, disk_gib, .. } = spec;
    let (nics, volumes) = (spec.nics.len(), spec.volumes.len());
    format!("guest {id}, vCPUs {vcpus}, memory {memory_mib} MiB, disk {disk_gib} GiB, NICs {nics}, volumes {volumes}")
}

fn grace(timeout: Option<Duration>) -> String {
    timeout.map_or_else(|| "forced".to_owned(), |timeout| format!("grace {} ms", timeout.as_millis()))
}

fn driver_error(error: &DriverError) -> String {
    match error {
        DriverError::Refused(reason) => format!("refused: {reason}"),
        DriverError::Failed(reason) => format!("failed: {reason}"),
    }
}

fn answer(answer: &Answer) -> String {
    match answer {
        Ok(reached) => format!("done, {}", status(*reached)),
        Err(Refusal::No(reason)) => format!("refused: {reason}"),
        Err(Refusal::NotNow(reason)) => format!("not now: {reason}"),
        Err(Refusal::Unknown(reason)) => format!("unknown outcome: {reason}"),
    }
}

fn outcome(outcome: &Outcome) -> String {
    match outcome {
        Outcome::Done(reached) => format!("done, {}", status(*reached)),
        Outcome::Refused { reason, left } => format!("refused, {}: {reason}", power_state(*left)),
        Outcome::Abandoned { reason } => format!("abandoned: {reason}"),
    }
}

fn status(GuestStatus { power_state: state, run }: GuestStatus) -> String {
    if state.is_up() { format!("{} (run {})", power_state(state), run.0) } else { power_state(state).to_owned() }
}

fn observed(observed: Option<ObservedState>) -> String {
    let (power_state, run) = observed.map_or((PowerState::Absent, driver::Run(0)), crate::status::state_and_run);
    status(GuestStatus { power_state, run })
}

fn power_state(state: PowerState) -> &'static str {
    match state {
        PowerState::Absent => "absent",
        PowerState::Stopped => "stopped",
        PowerState::Running => "running",
        PowerState::Paused => "paused",
    }
}

impl Action {
    /// Its name in recordings and logs.
    pub fn name(&self) -> &'static str {
        match self {
            Action::Guest(GuestAction::Build(_)) => "build",
            Action::Guest(GuestAction::Restore(..)) => "restore",
            Action::Guest(GuestAction::Destroy { .. }) => "destroy",
            Action::Guest(GuestAction::Start) => "start",
            Action::Guest(GuestAction::Stop(_)) => "stop",
            Action::Guest(GuestAction::Reboot(_)) => "reboot",
            Action::Guest(GuestAction::Pause) => "pause",
            Action::Guest(GuestAction::Unpause) => "unpause",
            Action::Guest(GuestAction::Suspend) => "suspend",
            Action::Guest(GuestAction::EjectImage) => "eject image",
            Action::Guest(GuestAction::Snapshot(_)) => "snapshot",
            Action::Guest(GuestAction::Reconfigure(_)) => "reconfigure",
            Action::Volume(VolumeAction::Attach(_)) => "attach volume",
            Action::Volume(VolumeAction::Detach { .. }) => "detach volume",
            Action::Volume(VolumeAction::Grow { .. }) => "extend volume",
            Action::Volume(VolumeAction::Erase(_)) => "delete volume",
            Action::Volume(VolumeAction::Copy { .. }) => "copy volume",
            Action::Volume(VolumeAction::Upload { .. }) => "upload volume",
            Action::Volume(VolumeAction::Export(..)) => "export volume",
            Action::Volume(VolumeAction::Adopt(_)) => "adopt volume",
            Action::Backup(BackupAction::Capture(..)) => "capture volume",
            Action::Backup(BackupAction::Stream(_)) => "back up volume",
            Action::Backup(BackupAction::Retain(..)) => "delete captures",
            Action::Relocation(crate::RelocationAction::Relocate(..)) => "migrate volume",
            Action::Relocation(crate::RelocationAction::EraseCopy(_)) => "delete copy of volume",
            Action::Port(PortAction::Plug(_)) => "attach NIC",
            Action::Port(PortAction::Unplug { .. }) => "detach NIC",
            Action::Migration(MigrationStep::Send(_)) => "send guest",
            Action::Migration(MigrationStep::Activate { .. }) => "activate guest",
            Action::Migration(MigrationStep::RollBack { .. }) => "roll back migration",
            Action::Migration(MigrationStep::Clear { .. }) => "remove stale copy",
            Action::Migration(MigrationStep::Confirm) => "confirm resize",
            Action::Balancer(BalancerAction::Apply(_)) => "apply load balancer",
            Action::Balancer(BalancerAction::Remove(_)) => "remove load balancer",
        }
    }
}
