//! Volumes: their attachments, and how actions change them.
//!
//! A volume is in a guest's logged specification from the start of the attach action until the end of the detach
//! action. In between, the guest may or may not write to it; another guest never may. A volume stays `fresh` until its
//! first action has succeeded: if that is undone, or yields to a removal, the data created for it is deleted.
//!
//! A volume in a pool can be taken from a guest while its node is unreachable. The log then wrongly lists it as
//! attached; the attachment epoch stored in the pool is authoritative. So such volumes are not refused here because of
//! another guest, and a later attachment replaces an earlier one. The same holds for a volume that another node
//! exports.

use std::collections::BTreeSet;
use std::sync::Arc;

use driver::{GuestId, GuestSpec, Run, Volume, VolumeId, VolumeLocation};

use crate::admit::Decision;
use crate::command::{Action, Command, GuestStatus, Outcome, PowerState};
use crate::core::{CallFor, Core, Effect, Op};
use crate::running::Stage;

/// A guest's specification once a build of `spec` has begun. It keeps its existing volumes unchanged: only a detach
/// removes them.
pub(crate) fn built(had: &[Volume], spec: &Arc<GuestSpec>) -> Arc<GuestSpec> {
    let had: Vec<&Volume> =
        had.iter().filter(|had| !spec.volumes.iter().any(|volume| volume.supersedes(had))).collect();
    let new = spec.volumes.iter().filter(|volume| had.iter().all(|had| had.id != volume.id));
    let volumes: Vec<Volume> = had.iter().copied().chain(new).cloned().collect();
    if volumes == spec.volumes { Arc::clone(spec) } else { Arc::new(GuestSpec { volumes, ..(**spec).clone() }) }
}

/// Adds `volume` to the guest's specification.
pub(crate) fn add(spec: &mut Arc<GuestSpec>, volume: &Volume) {
    match had(spec, volume.id) {
        Some(had) if !volume.supersedes(had) => {}
        Some(_) => change(spec, volume.id, |had| had.clone_from(volume)),
        None => Arc::make_mut(spec).volumes.push(volume.clone()),
    }
}

/// `action` has ended, and the guest still exists. `done`: it succeeded; otherwise it was undone.
pub(crate) fn settle(spec: &mut Arc<GuestSpec>, action: &Action, done: bool) {
    match action {
        // For an incoming guest, only the volumes whose data is transferred with it are created.
        Action::Build(built) if done && let Some(incoming) = built.incoming_migration() => {
            incoming.volumes.iter().for_each(|id| change(spec, *id, |volume| volume.fresh = false));
        }
        Action::Build(_) | Action::Start | Action::Reboot(_) | Action::Reconfigure(_) if done => {
            if spec.volumes.iter().any(|volume| volume.fresh) {
                Arc::make_mut(spec).volumes.iter_mut().for_each(|volume| volume.fresh = false);
            }
        }
        Action::Attach(new) if done => change(spec, new.id, |volume| volume.fresh = false),
        Action::Attach(new) => Arc::make_mut(spec).volumes.retain(|volume| volume.id != new.id),
        Action::Detach { volume: old, .. } if done => Arc::make_mut(spec).volumes.retain(|volume| volume.id != *old),
        Action::Grow { volume, gib } if done => change(spec, volume.volume, |volume| volume.gib = *gib),
        Action::Build(_)
        | Action::Start
        | Action::Reboot(_)
        | Action::Detach { .. }
        | Action::Grow { .. }
        | Action::Destroy { .. }
        | Action::Stop(_)
        | Action::Pause
        | Action::Unpause
        | Action::Snapshot(_)
        | Action::Plug(_)
        | Action::Unplug { .. }
        | Action::Copy { .. }
        | Action::Upload { .. }
        | Action::Export(_)
        | Action::Reconfigure(_)
        | Action::Suspend
        | Action::Migrate(_)
        | Action::Erase { .. } => {}
    }
}

fn change(spec: &mut Arc<GuestSpec>, id: VolumeId, change: impl Fn(&mut Volume)) {
    if had(spec, id).is_some() {
        Arc::make_mut(spec).volumes.iter_mut().filter(|volume| volume.id == id).for_each(change);
    }
}

fn had(spec: &GuestSpec, id: VolumeId) -> Option<&Volume> {
    spec.volumes.iter().find(|volume| volume.id == id)
}

/// The volume that an erase command targets.
fn named_by(target: GuestId) -> VolumeId {
    VolumeId::from_uuid(*target.as_uuid())
}

/// Volumes that `action` attaches, changes or deletes: no other guest may have them.
fn claimed(guest: GuestId, action: &Action) -> Vec<VolumeId> {
    match action {
        Action::Build(spec) => spec.volumes.iter().map(|volume| volume.id).collect(),
        Action::Destroy { volumes, .. } => volumes.clone(),
        Action::Attach(volume) => vec![volume.id],
        Action::Detach { volume, erase: true, .. } => vec![*volume],
        Action::Grow { volume, .. } | Action::Upload { volume, .. } => vec![volume.volume],
        Action::Erase { .. } => vec![named_by(guest)],
        Action::Copy { from, to } => vec![from.volume, to.id],
        Action::Export(export) => export.key.iter().map(|_| named_by(guest)).collect(),
        Action::Detach { erase: false, .. }
        | Action::Reconfigure(_)
        | Action::Suspend
        | Action::Migrate(_)
        | Action::Start
        | Action::Stop(_)
        | Action::Reboot(_)
        | Action::Pause
        | Action::Unpause
        | Action::Plug(_)
        | Action::Unplug { .. }
        | Action::Snapshot(_) => Vec::new(),
    }
}

impl Core {
    /// Decides a command based on volumes; `None`: they do not affect it.
    pub(crate) fn decide_volumes(&self, command: &Command) -> Option<Decision> {
        let known = self.state.guests.get(&command.guest);
        let (power_state, run) = known.map_or((PowerState::Absent, Run(0)), |guest| (guest.power_state, guest.run));
        let done = || {
            Decision::Now(Outcome::Done(GuestStatus {
                power_state,
                run: if power_state.is_up() { run } else { Run(0) },
            }))
        };
        let refused = |reason: String| Decision::Now(Outcome::Refused { reason, left: power_state });

        let claimed = claimed(command.guest, &command.action);
        if let Some(reason) = claimed.iter().find_map(|volume| self.in_use(*volume, command.guest)) {
            // An action that insists is not refused permanently: the other guest may release the volume. A read-only
            // action must be resent to the guest that has it.
            let waits =
                command.action.insists() || matches!(command.action, Action::Copy { .. } | Action::Upload { .. });
            return Some(if waits { Decision::Later(reason) } else { refused(reason) });
        }
        if let Some(volume) = claimed.iter().find(|volume| self.is_busy(**volume, command.guest)) {
            return Some(Decision::Later(format!("another action is in progress on the volume {volume}")));
        }
        let had = |volume| known.and_then(|guest| had(&guest.spec, volume));
        match &command.action {
            // A volume that is still fresh came with an action that yielded to a removal, and may not exist.
            Action::Attach(volume) => {
                had(volume.id).filter(|had| !had.fresh && !volume.supersedes(had)).map(|_| done())
            }
            Action::Detach { volume, attachment_epoch, .. }
                if *attachment_epoch > 0
                    && had(*volume).is_some_and(|had| had.attachment_epoch != *attachment_epoch) =>
            {
                Some(done())
            }
            Action::Detach { volume, erase: false, .. } => (!self.may_have(command.guest, *volume)).then(done),
            Action::Grow { volume, gib } => match had(volume.volume) {
                Some(volume) if volume.gib > *gib => {
                    Some(refused(format!("the volume has {} GiB, and cannot shrink", volume.gib)))
                }
                Some(volume) if volume.gib == *gib => Some(done()),
                Some(_) | None => None,
            },
            Action::Copy { from: VolumeLocation { volume, .. }, .. }
            | Action::Upload { volume: VolumeLocation { volume, .. }, .. } => {
                let is_here = named_by(command.guest) == *volume || had(*volume).is_some_and(|volume| !volume.fresh);
                // It is attached to another guest, or is about to be; a retry names the right one.
                (!is_here).then(|| Decision::Later(format!("the volume {volume} is not attached to the guest")))
            }
            Action::Erase { .. } => known.map(|_| refused("the command targets a volume but names a guest".into())),
            Action::Detach { erase: true, .. }
            | Action::Reconfigure(_)
            | Action::Suspend
            | Action::Migrate(_)
            | Action::Build(_)
            | Action::Destroy { .. }
            | Action::Start
            | Action::Stop(_)
            | Action::Reboot(_)
            | Action::Pause
            | Action::Unpause
            | Action::Plug(_)
            | Action::Unplug { .. }
            | Action::Export(_)
            | Action::Snapshot(_) => None,
        }
    }

    /// Why `guest` cannot have `volume`, if another guest of this node has it.
    fn in_use(&self, volume: VolumeId, guest: GuestId) -> Option<String> {
        let mut others = self.state.guests.iter().filter(|(id, _)| **id != guest);
        let (id, holder) = others.find(|(_, other)| had(&other.spec, volume).is_some_and(Volume::is_local))?;
        Some(format!("the volume {volume} is in use by the guest {id} ({}) of this node", holder.spec.name))
    }

    fn is_busy(&self, volume: VolumeId, guest: GuestId) -> bool {
        let mut others = self.actions.iter().filter(|(id, _)| **id != guest);
        others.any(|(id, running)| running.action().is_some_and(|action| claimed(*id, action).contains(&volume)))
    }

    /// Whether `guest` may have `volume` attached. A guest unknown to the log may have any volume.
    fn may_have(&self, guest: GuestId, volume: VolumeId) -> bool {
        let known = self.state.guests.get(&guest);
        known.map_or(self.unknown_guests.contains_key(&guest), |guest| had(&guest.spec, volume).is_some())
    }

    pub(crate) fn attach_op(&self, guest: GuestId) -> Option<Op> {
        let Some(Action::Attach(volume)) = self.actions.get(&guest)?.action() else { return None };
        Some(Op::Attach(self.spec(guest)?, Arc::clone(volume)))
    }

    pub(crate) fn grow_op(&self, guest: GuestId) -> Option<Op> {
        let Some(Action::Grow { volume, gib }) = self.actions.get(&guest)?.action() else { return None };
        Some(Op::Grow(self.may_have(guest, volume.volume).then_some(guest), volume.clone(), *gib))
    }

    pub(crate) fn copy_op(&self, guest: GuestId) -> Option<Op> {
        let action = self.actions.get(&guest)?.action()?;
        let holder = |volume| self.may_have(guest, volume).then_some(guest);
        if let Action::Copy { from, to } = action {
            return Some(Op::Copy(holder(from.volume), from.clone(), Arc::clone(to)));
        }
        let Action::Upload { volume, image, format, unallocated } = action else { return None };
        Some(match unallocated {
            Some(unallocated) => Op::UploadUnallocated(Arc::clone(unallocated), (*image, *format)),
            None => Op::Upload(holder(volume.volume), volume.clone(), (*image, *format)),
        })
    }

    pub(crate) fn export_op(&self, guest: GuestId) -> Option<Op> {
        let Some(Action::Export(export)) = self.actions.get(&guest)?.action() else { return None };
        Some(Op::Export(named_by(guest), export.clone()))
    }

    /// Detaches the action's volume from `guest`.
    pub(crate) fn detach_volume(&mut self, guest: GuestId, out: &mut Vec<Effect>) {
        let Some(running) = self.actions.get(&guest) else { return };
        let op = match running.action() {
            Some(Action::Attach(volume)) => Some(Op::Detach(guest, volume.id, None)),
            Some(Action::Detach { volume, .. }) if self.may_have(guest, *volume) => {
                Some(Op::Detach(guest, *volume, running.grace()))
            }
            Some(_) | None => None,
        };
        match op {
            Some(op) => self.call(CallFor::Action(guest), op, out),
            None => self.advance(guest, out),
        }
    }

    /// Deletes the next volume that the action on `guest` must delete.
    pub(crate) fn erase_next(&mut self, guest: GuestId, out: &mut Vec<Effect>) {
        let Some(running) = self.actions.get(&guest) else { return };
        let next =
            running.action().and_then(|action| self.volumes_to_erase(guest, action).into_iter().nth(running.erased));
        match next {
            Some(data) => self.call(CallFor::Action(guest), Op::Erase(guest, data), out),
            None => self.advance(guest, out),
        }
    }

    /// Whether the finished stage deleted a volume. There may be more to delete.
    pub(crate) fn has_erased(&mut self, guest: GuestId) -> bool {
        let Some(running) = self.actions.get_mut(&guest).filter(|running| running.stage == Stage::Erase) else {
            return false;
        };
        (running.erased, running.tries) = (running.erased + 1, 0);
        true
    }

    /// The volumes that `action` deletes: the same ones, in the same order, until it has ended.
    fn volumes_to_erase(&self, guest: GuestId, action: &Action) -> BTreeSet<VolumeLocation> {
        let had = self.state.guests.get(&guest).map(|guest| guest.spec.volumes.as_slice()).unwrap_or_default();
        let fresh = had.iter().filter(|volume| volume.fresh).map(Volume::location);
        let data = |id: &VolumeId| {
            let known = had.iter().find(|volume| volume.id == *id);
            known.map_or(VolumeLocation { volume: *id, pool: None }, Volume::location)
        };
        match action {
            // Fresh volumes are leftovers of an abandoned action, or of the build being undone.
            Action::Destroy { volumes, .. } => fresh.chain(volumes.iter().map(data)).collect(),
            Action::Build(_) => fresh.collect(),
            Action::Attach(volume) => volume.fresh.then(|| volume.location()).into_iter().collect(),
            Action::Detach { volume, erase, .. } => erase.then(|| data(volume)).into_iter().collect(),
            Action::Erase { pool } => BTreeSet::from([VolumeLocation { volume: named_by(guest), pool: pool.clone() }]),
            // Only when it is undone. Data that the copy was to replace is kept.
            Action::Copy { to, .. } => to.fresh.then(|| to.location()).into_iter().collect(),
            Action::Start
            | Action::Stop(_)
            | Action::Reboot(_)
            | Action::Pause
            | Action::Unpause
            | Action::Snapshot(_)
            | Action::Plug(_)
            | Action::Unplug { .. }
            | Action::Upload { .. }
            | Action::Export(_)
            | Action::Reconfigure(_)
            | Action::Suspend
            | Action::Migrate(_)
            | Action::Grow { .. } => BTreeSet::new(),
        }
    }
}
