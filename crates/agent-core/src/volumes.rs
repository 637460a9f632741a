//! Volumes: which guest has which, and what acts do about them.
//!
//! A guest has a volume, as its description in the log says, from the beginning of the act that brings it until the end of the one
//! that takes it away. In between the guest may write to it or not; another guest never may. A volume stays `fresh` until its first
//! act has succeeded: if that is undone, or gives way to a removal, the data that was made for it goes.
//!
//! A volume in a pool can be taken from a guest while its node is away. The log then says that the guest has it when it has not; what
//! counts is the number of the attachment, which the pool keeps. So such volumes are not refused here because of another guest, and a
//! later attachment takes the place of an earlier one. The same goes for a volume that another node lends.

use std::collections::BTreeSet;
use std::sync::Arc;

use driver::{Data, GuestId, GuestSpec, Run, Volume, VolumeId};

use crate::admit::Decision;
use crate::core::{CallFor, Core, Effect, Op};
use crate::doing::Stage;
use crate::order::{Act, Life, Order, Outcome, Reached};

/// What a guest is once a build of `spec` has begun. What it has already it keeps, as it is: only detaching takes it away.
pub(crate) fn built(had: &[Volume], spec: &Arc<GuestSpec>) -> Arc<GuestSpec> {
    let had: Vec<&Volume> = had.iter().filter(|had| !spec.volumes.iter().any(|volume| volume.follows(had))).collect();
    let new = spec.volumes.iter().filter(|volume| had.iter().all(|had| had.id != volume.id));
    let volumes: Vec<Volume> = had.iter().copied().chain(new).cloned().collect();
    if volumes == spec.volumes { Arc::clone(spec) } else { Arc::new(GuestSpec { volumes, ..(**spec).clone() }) }
}

/// The guest is being given `volume`.
pub(crate) fn comes(spec: &mut Arc<GuestSpec>, volume: &Volume) {
    match had(spec, volume.id) {
        Some(had) if !volume.follows(had) => {}
        Some(_) => change(spec, volume.id, |had| had.clone_from(volume)),
        None => Arc::make_mut(spec).volumes.push(volume.clone()),
    }
}

/// `act` has ended, and the guest is still there. `done`: it has succeeded, else it was undone.
pub(crate) fn settle(spec: &mut Arc<GuestSpec>, act: &Act, done: bool) {
    match act {
        // Of a guest that is arriving only those are made whose data comes with it.
        Act::Build(built) if done && let Some(arrival) = built.arrival() => {
            arrival.volumes.iter().for_each(|id| change(spec, *id, |volume| volume.fresh = false));
        }
        Act::Build(_) | Act::Start | Act::Reboot(_) | Act::Refit(_) if done => {
            if spec.volumes.iter().any(|volume| volume.fresh) {
                Arc::make_mut(spec).volumes.iter_mut().for_each(|volume| volume.fresh = false);
            }
        }
        Act::Attach(new) if done => change(spec, new.id, |volume| volume.fresh = false),
        Act::Attach(new) => Arc::make_mut(spec).volumes.retain(|volume| volume.id != new.id),
        Act::Detach { volume: old, .. } if done => Arc::make_mut(spec).volumes.retain(|volume| volume.id != *old),
        Act::Grow { volume, gib } if done => change(spec, volume.volume, |volume| volume.gib = *gib),
        Act::Build(_)
        | Act::Start
        | Act::Reboot(_)
        | Act::Detach { .. }
        | Act::Grow { .. }
        | Act::Destroy { .. }
        | Act::Stop(_)
        | Act::Pause
        | Act::Unpause
        | Act::Snapshot(_)
        | Act::Plug(_)
        | Act::Unplug { .. }
        | Act::Copy { .. }
        | Act::Upload { .. }
        | Act::Lend(_)
        | Act::Refit(_)
        | Act::Suspend
        | Act::Move(_)
        | Act::Erase { .. } => {}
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

/// The volume that an order to erase is about.
fn named_by(order_is_about: GuestId) -> VolumeId {
    VolumeId::from_uuid(*order_is_about.as_uuid())
}

/// Volumes that `act` brings, changes or removes: no other guest may have them.
fn claimed(guest: GuestId, act: &Act) -> Vec<VolumeId> {
    match act {
        Act::Build(spec) => spec.volumes.iter().map(|volume| volume.id).collect(),
        Act::Destroy { volumes, .. } => volumes.clone(),
        Act::Attach(volume) => vec![volume.id],
        Act::Detach { volume, erase: true, .. } => vec![*volume],
        Act::Grow { volume, .. } | Act::Upload { volume, .. } => vec![volume.volume],
        Act::Erase { .. } => vec![named_by(guest)],
        Act::Copy { from, to } => vec![from.volume, to.id],
        Act::Lend(loan) => loan.key.iter().map(|_| named_by(guest)).collect(),
        Act::Detach { erase: false, .. }
        | Act::Refit(_)
        | Act::Suspend
        | Act::Move(_)
        | Act::Start
        | Act::Stop(_)
        | Act::Reboot(_)
        | Act::Pause
        | Act::Unpause
        | Act::Plug(_)
        | Act::Unplug { .. }
        | Act::Snapshot(_) => Vec::new(),
    }
}

impl Core {
    /// What an order comes to on account of volumes; `None`: they decide nothing.
    pub(crate) fn decide_volumes(&self, order: &Order) -> Option<Decision> {
        let known = self.state.guests.get(&order.guest);
        let (life, run) = known.map_or((Life::Absent, Run(0)), |guest| (guest.life, guest.run));
        let done = || Decision::Now(Outcome::Done(Reached { life, run: if life.is_up() { run } else { Run(0) } }));
        let refused = |reason: String| Decision::Now(Outcome::Refused { reason, left: life });

        let claimed = claimed(order.guest, &order.act);
        if let Some(reason) = claimed.iter().find_map(|volume| self.in_use(*volume, order.guest)) {
            // What insists is not refused for good: the other guest may let go. What only reads is meant for whoever has it.
            let waits = order.act.insists() || matches!(order.act, Act::Copy { .. } | Act::Upload { .. });
            return Some(if waits { Decision::Later(reason) } else { refused(reason) });
        }
        if let Some(volume) = claimed.iter().find(|volume| self.is_acted_on(**volume, order.guest)) {
            return Some(Decision::Later(format!("something else is being done to the volume {volume}")));
        }
        let had = |volume| known.and_then(|guest| had(&guest.spec, volume));
        match &order.act {
            // One that is still fresh came with an act that gave way to a removal: it may not be there.
            Act::Attach(volume) => had(volume.id).filter(|had| !had.fresh && !volume.follows(had)).map(|_| done()),
            Act::Detach { volume, turn, .. } if *turn > 0 && had(*volume).is_some_and(|had| had.turn != *turn) => {
                Some(done())
            }
            Act::Detach { volume, erase: false, .. } => (!self.may_have(order.guest, *volume)).then(done),
            Act::Grow { volume, gib } => match had(volume.volume) {
                Some(volume) if volume.gib > *gib => {
                    Some(refused(format!("the volume has {} GiB, and is not made smaller", volume.gib)))
                }
                Some(volume) if volume.gib == *gib => Some(done()),
                Some(_) | None => None,
            },
            Act::Copy { from: Data { volume, .. }, .. } | Act::Upload { volume: Data { volume, .. }, .. } => {
                let is_here = named_by(order.guest) == *volume || had(*volume).is_some_and(|volume| !volume.fresh);
                // It has changed hands, or is about to: who asks again names the right one.
                (!is_here).then(|| Decision::Later(format!("the guest does not have the volume {volume} now")))
            }
            Act::Erase { .. } => known.map(|_| refused("the order is about a volume and names a guest".into())),
            Act::Detach { erase: true, .. }
            | Act::Refit(_)
            | Act::Suspend
            | Act::Move(_)
            | Act::Build(_)
            | Act::Destroy { .. }
            | Act::Start
            | Act::Stop(_)
            | Act::Reboot(_)
            | Act::Pause
            | Act::Unpause
            | Act::Plug(_)
            | Act::Unplug { .. }
            | Act::Lend(_)
            | Act::Snapshot(_) => None,
        }
    }

    /// Why `guest` cannot have `volume`, if another guest of this node has it.
    fn in_use(&self, volume: VolumeId, guest: GuestId) -> Option<String> {
        let mut others = self.state.guests.iter().filter(|(id, _)| **id != guest);
        let (id, holder) = others.find(|(_, other)| had(&other.spec, volume).is_some_and(Volume::is_here))?;
        Some(format!("the volume {volume} is in use by the guest {id} ({}) of this node", holder.spec.name))
    }

    fn is_acted_on(&self, volume: VolumeId, guest: GuestId) -> bool {
        let mut others = self.doing.iter().filter(|(id, _)| **id != guest);
        others.any(|(id, doing)| doing.act().is_some_and(|act| claimed(*id, act).contains(&volume)))
    }

    /// Whether `guest` has `volume`, as far as is known: of a guest that the log does not know, nothing is.
    fn may_have(&self, guest: GuestId, volume: VolumeId) -> bool {
        let known = self.state.guests.get(&guest);
        known.map_or(self.strangers.contains_key(&guest), |guest| had(&guest.spec, volume).is_some())
    }

    pub(crate) fn attaching(&self, guest: GuestId) -> Option<Op> {
        let Some(Act::Attach(volume)) = self.doing.get(&guest)?.act() else { return None };
        Some(Op::Attach(self.spec(guest)?, Arc::clone(volume)))
    }

    pub(crate) fn growing(&self, guest: GuestId) -> Option<Op> {
        let Some(Act::Grow { volume, gib }) = self.doing.get(&guest)?.act() else { return None };
        Some(Op::Grow(self.may_have(guest, volume.volume).then_some(guest), volume.clone(), *gib))
    }

    pub(crate) fn copying(&self, guest: GuestId) -> Option<Op> {
        let act = self.doing.get(&guest)?.act()?;
        let holder = |volume| self.may_have(guest, volume).then_some(guest);
        if let Act::Copy { from, to } = act {
            return Some(Op::Copy(holder(from.volume), from.clone(), Arc::clone(to)));
        }
        let Act::Upload { volume, image, format, unmade } = act else { return None };
        Some(match unmade {
            Some(unmade) => Op::UploadUnmade(Arc::clone(unmade), (*image, *format)),
            None => Op::Upload(holder(volume.volume), volume.clone(), (*image, *format)),
        })
    }

    pub(crate) fn lending(&self, guest: GuestId) -> Option<Op> {
        let Some(Act::Lend(loan)) = self.doing.get(&guest)?.act() else { return None };
        Some(Op::Lend(named_by(guest), loan.clone()))
    }

    /// Takes the volume that the act is about away from `guest`.
    pub(crate) fn take_away(&mut self, guest: GuestId, out: &mut Vec<Effect>) {
        let Some(doing) = self.doing.get(&guest) else { return };
        let op = match doing.act() {
            Some(Act::Attach(volume)) => Some(Op::Detach(guest, volume.id, None)),
            Some(Act::Detach { volume, .. }) if self.may_have(guest, *volume) => {
                Some(Op::Detach(guest, *volume, doing.grace()))
            }
            Some(_) | None => None,
        };
        match op {
            Some(op) => self.call(CallFor::Act(guest), op, out),
            None => self.advance(guest, out),
        }
    }

    /// Removes the next volume whose data goes with the act on `guest`.
    pub(crate) fn erase_next(&mut self, guest: GuestId, out: &mut Vec<Effect>) {
        let Some(doing) = self.doing.get(&guest) else { return };
        let next = doing.act().and_then(|act| self.going(guest, act).into_iter().nth(doing.erased));
        match next {
            Some(data) => self.call(CallFor::Act(guest), Op::Erase(guest, data), out),
            None => self.advance(guest, out),
        }
    }

    /// Whether the stage that has come to its end removed a volume. There may be more to remove.
    pub(crate) fn has_erased(&mut self, guest: GuestId) -> bool {
        let Some(doing) = self.doing.get_mut(&guest).filter(|doing| doing.stage == Stage::Erase) else { return false };
        (doing.erased, doing.tries) = (doing.erased + 1, 0);
        true
    }

    /// The volumes whose data goes with `act`: the same ones, in the same order, until it has ended.
    fn going(&self, guest: GuestId, act: &Act) -> BTreeSet<Data> {
        let had = self.state.guests.get(&guest).map(|guest| guest.spec.volumes.as_slice()).unwrap_or_default();
        let fresh = had.iter().filter(|volume| volume.fresh).map(Volume::data);
        let data = |id: &VolumeId| {
            let known = had.iter().find(|volume| volume.id == *id);
            known.map_or(Data { volume: *id, pool: None }, Volume::data)
        };
        match act {
            // Fresh ones are what is left of an act that gave way, or of the build that is undone.
            Act::Destroy { volumes, .. } => fresh.chain(volumes.iter().map(data)).collect(),
            Act::Build(_) => fresh.collect(),
            Act::Attach(volume) => volume.fresh.then(|| volume.data()).into_iter().collect(),
            Act::Detach { volume, erase, .. } => erase.then(|| data(volume)).into_iter().collect(),
            Act::Erase { pool } => BTreeSet::from([Data { volume: named_by(guest), pool: pool.clone() }]),
            // Only where it is undone. What a copy was to replace stays.
            Act::Copy { to, .. } => to.fresh.then(|| to.data()).into_iter().collect(),
            Act::Start
            | Act::Stop(_)
            | Act::Reboot(_)
            | Act::Pause
            | Act::Unpause
            | Act::Snapshot(_)
            | Act::Plug(_)
            | Act::Unplug { .. }
            | Act::Upload { .. }
            | Act::Lend(_)
            | Act::Refit(_)
            | Act::Suspend
            | Act::Move(_)
            | Act::Grow { .. } => BTreeSet::new(),
        }
    }
}
