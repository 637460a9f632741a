//! Guests that move: which node may run one, and what acts do about that.
//!
//! The description of a guest in the log says where it stands. Three records change that:
//!
//! | record | from | to |
//! | --- | --- | --- |
//! | the *end* of a send that is done | here | left |
//! | the *beginning* of a take | arriving | here |
//! | the *beginning* of a keep | left | here |
//!
//! So the right to run is given up after the guest was held, and taken before it runs. A take is refused only before it has begun, and then
//! for good: what was received is gone.

use std::sync::Arc;

use driver::{GuestId, GuestSpec, Move, Power, Run, Stand};

use crate::admit::Decision;
use crate::core::{Core, Effect, Op};
use crate::order::{Act, Epoch, Life, Order, Outcome, Reached, Step, WorkId};
use crate::volumes;

/// `step` has begun.
pub(crate) fn begun(spec: &mut Arc<GuestSpec>, step: &Move) {
    match step {
        Move::Take { .. } | Move::Keep { .. } => Arc::make_mut(spec).stand = Stand::Here,
        Move::Send(_) | Move::Clear { .. } | Move::Confirm => {}
    }
}

/// `act` is done.
pub(crate) fn done(spec: &mut Arc<GuestSpec>, act: &Act) {
    if let Act::Move(Move::Send(departure)) = act {
        Arc::make_mut(spec).stand = Stand::Left(departure.clone());
    }
}

/// What a guest is once a refit to `spec` has begun. Its seat stays, and so does a config drive: its disks keep their names.
pub(crate) fn refitted(had: &GuestSpec, spec: &Arc<GuestSpec>) -> Arc<GuestSpec> {
    let mut next = volumes::built(&had.volumes, spec);
    let changed = Arc::make_mut(&mut next);
    (changed.seat, changed.stand) = (had.seat, Stand::Here);
    changed.config_drive |= had.config_drive;
    next
}

impl Core {
    /// The order that the source of a move gives, if it knows the key of a guest that is arriving.
    pub fn order_to_take(&self, guest: GuestId, key: &str) -> Option<Order> {
        let spec = &self.state.guests.get(&guest)?.spec;
        let arrival = spec.arrival().filter(|arrival| arrival.power != Power::Off && arrival.key == key)?;
        // It belongs to no work of the cell: whether it counts follows from the guest alone.
        let work = WorkId::from_uuid(ids::uuid::Uuid::from_u128(guest.as_uuid().as_u128() ^ u128::from(spec.seat)));
        Some(Order {
            work,
            epoch: Epoch(self.state.generation.first()),
            step: Step(0),
            floor: self.state.floor,
            created: self.state.floor,
            guest,
            act: Act::Move(Move::Take { seat: spec.seat, power: arrival.power }),
            networks: Vec::new(),
            ports: Vec::new(),
        })
    }

    /// Whether `guest` has left for `seat`, and is still here.
    pub fn has_left(&self, guest: GuestId, seat: u64) -> bool {
        let stand = self.state.guests.get(&guest).map(|guest| &guest.spec.stand);
        matches!(stand, Some(Stand::Left(departure)) if departure.seat == seat)
    }

    /// Tells the destination of a guest that has left with its memory: it need not wait for a coordinator.
    pub(crate) fn hand_over(&self, guest: GuestId, out: &mut Vec<Effect>) {
        if let Some(Stand::Left(departure)) = self.state.guests.get(&guest).map(|guest| &guest.spec.stand)
            && departure.power != Power::Off
        {
            out.push(Effect::HandOver(guest, departure.clone()));
        }
    }

    /// An order to clear a copy is one to destroy it, if the guest is that copy.
    pub(crate) fn resolved(&self, order: Order) -> Order {
        let Act::Move(Move::Clear { below, only_arriving, networks, volumes }) = &order.act else { return order };
        let spec = self.state.guests.get(&order.guest).map(|guest| &guest.spec);
        if !spec.is_some_and(|spec| spec.seat < *below && (!only_arriving || spec.arrival().is_some())) {
            return order;
        }
        Order { act: Act::Destroy { networks: networks.clone(), volumes: volumes.clone() }, ..order }
    }

    /// What an order comes to on account of moves; `None`: they decide nothing.
    pub(crate) fn decide_moves(&self, order: &Order) -> Option<Decision> {
        let known = self.state.guests.get(&order.guest);
        let (life, run) = known.map_or((Life::Absent, Run(0)), |guest| (guest.life, guest.run));
        let done = || Decision::Now(Outcome::Done(Reached { life, run: if life.is_up() { run } else { Run(0) } }));
        let refused = |reason: &str| Decision::Now(Outcome::Refused { reason: reason.to_owned(), left: life });
        let Some(spec) = known.map(|guest| &guest.spec) else {
            let Act::Move(step) = &order.act else { return None };
            return Some(match step {
                Move::Send(_) | Move::Take { .. } => refused("this node has no such guest"),
                Move::Keep { .. } | Move::Clear { .. } | Move::Confirm => done(),
            });
        };
        Some(match (&order.act, &spec.stand) {
            (Act::Build(new), _) if new.seat != spec.seat => refused("another copy of the guest is on this node"),
            (Act::Build(new), Stand::Here | Stand::Left(_)) if new.arrival().is_some() => done(),
            (Act::Build(new), Stand::Arriving(_)) if new.arrival().is_some() => return None,

            (Act::Move(Move::Send(to)), Stand::Left(left)) if left.seat == to.seat => done(),
            (Act::Move(Move::Send(to)), Stand::Here) if spec.seat >= to.seat => refused("the guest has moved since"),
            (Act::Move(Move::Send(to)), Stand::Here) => match (to.power, life.is_up()) {
                (Power::Off, true) => refused("the guest runs"),
                (Power::Running | Power::Paused, false) => refused("the guest does not run any more"),
                (Power::Off, false) | (Power::Running | Power::Paused, true) => Decision::Act(run),
            },

            (Act::Move(Move::Take { seat, .. }), _) if *seat != spec.seat => refused("it is another copy of the guest"),
            (Act::Move(Move::Take { .. }), Stand::Arriving(_)) if !life.is_up() => {
                refused("what had arrived of the guest was lost before it could run")
            }
            (Act::Move(Move::Take { .. }), Stand::Arriving(_) | Stand::Here) => Decision::Act(run),

            (Act::Move(Move::Keep { seat, .. }), Stand::Left(left)) if left.seat == *seat => Decision::Act(run),
            (Act::Move(Move::Confirm), Stand::Here) => Decision::Act(run),
            (Act::Move(Move::Take { .. } | Move::Keep { .. } | Move::Clear { .. } | Move::Confirm), _) => done(),

            (_, Stand::Here) => return None,
            (act, Stand::Arriving(_) | Stand::Left(_)) if act.insists() => return None,
            (_, Stand::Arriving(_) | Stand::Left(_)) => refused("the guest is moving between this node and another"),
        })
    }

    /// The call of the driver for the step of a move that is under way.
    pub(crate) fn moving(&self, guest: GuestId) -> Option<Op> {
        let doing = self.doing.get(&guest)?;
        let Some(Act::Move(step)) = doing.act() else { return None };
        Some(match step {
            Move::Send(departure) if doing.undoing.is_some() => Op::Stay(guest, departure.power),
            Move::Send(departure) => Op::Send(self.spec(guest)?, departure.clone()),
            Move::Take { power, .. } => Op::Take(self.spec(guest)?, *power),
            Move::Keep { power, .. } => Op::Stay(guest, *power),
            Move::Confirm => Op::Confirm(guest),
            Move::Clear { .. } => return None,
        })
    }

    pub(crate) fn remaking(&self, guest: GuestId) -> Option<Op> {
        let Some(Act::Refit(refit)) = self.doing.get(&guest)?.act() else { return None };
        Some(Op::Remake(self.spec(guest)?, refit.disk.clone()))
    }
}
