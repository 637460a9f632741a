//! Pretended moves. Nothing is sent, but a machine knows what has arrived, and notes who runs a guest that must not.
//!
//! Of nodes on other machines it knows nothing, and believes that all is well.

use std::collections::{BTreeMap, BTreeSet};

use driver::{Departure, DriverError, GuestId, GuestSpec, Observed, Power, Wish};

use crate::machine::{FakeMachine, run_of};

#[derive(Default)]
pub(crate) struct Moves {
    /// Guests that are being received, by node: the key, and whether all has come.
    arriving: BTreeMap<(String, GuestId), (String, bool)>,
    /// The node to which each has sent its memory.
    sent: BTreeMap<(String, GuestId), String>,
    /// Guests whose memory is out of date: they have gone on elsewhere.
    outdated: BTreeSet<(String, GuestId)>,
    /// The seats of moves that are to be given up.
    pub(crate) aborted: BTreeMap<GuestId, u64>,
    wrongs: Vec<String>,
}

impl FakeMachine {
    /// Guests that ran on two nodes at once, without what they had, or from memory that was out of date: none, or moves are wrong.
    pub fn wrong_copies(&self) -> Vec<String> {
        self.moves.lock().wrongs.clone()
    }

    /// `guest` has begun to run on `node`.
    pub(crate) fn note_copies(&self, node: &str, guest: GuestId) {
        let others = self.nodes_of(guest).into_iter();
        for (other, _) in others.filter(|(other, seen)| other != node && matches!(seen, Observed::Running(_))) {
            self.moves.lock().wrongs.push(format!("{guest} ran on {node} and on {other} at once"));
        }
    }

    pub(crate) fn receive(&self, node: &str, guest: GuestId, key: &str) {
        self.moves.lock().arriving.insert((node.to_owned(), guest), (key.to_owned(), key.is_empty()));
    }

    pub(crate) fn steer(&self, guest: GuestId, seat: u64, wish: Wish) {
        if wish.abort {
            self.moves.lock().aborted.insert(guest, seat);
        }
    }

    pub(crate) fn send(&self, node: &str, guest: GuestId, to: &Departure) -> Result<(), DriverError> {
        let run = self.seen(node, guest).and_then(run_of);
        if to.power != Power::Off && run.is_none() {
            return Err(DriverError::Refused("the guest does not run any more".into()));
        }
        let (is_known, listens) = (self.has_node(&to.node), self.seen(&to.node, guest).and_then(run_of).is_some());
        let mut moves = self.moves.lock();
        if moves.aborted.remove(&guest) == Some(to.seat) {
            return Err(DriverError::Refused("the move was aborted".into()));
        }
        if is_known && !listens {
            return Err(DriverError::Refused(format!("{} does not receive the guest", to.node)));
        }
        if let Some((key, has_come)) = moves.arriving.get_mut(&(to.node.clone(), guest)) {
            if *key != to.key {
                return Err(DriverError::Refused(format!("{} knows another key", to.node)));
            }
            *has_come = true;
        }
        moves.sent.insert((node.to_owned(), guest), to.node.clone());
        drop(moves);
        self.send_volumes((node, &to.node), &to.volumes)?;
        run.map_or(Ok(()), |run| self.set(node, guest, Some(Observed::Paused(run))))
    }

    pub(crate) fn stay(&self, node: &str, guest: GuestId, power: Power) -> Result<(), DriverError> {
        let key = (node.to_owned(), guest);
        let goes_on = power != Power::Off && self.seen(node, guest).and_then(run_of).is_some();
        let mut moves = self.moves.lock();
        moves.sent.remove(&key);
        if moves.outdated.remove(&key) && goes_on {
            moves.wrongs.push(format!("{guest} went on at {node} after it had run elsewhere"));
        }
        drop(moves);
        self.stand(node, guest, power)
    }

    pub(crate) fn take(&self, node: &str, guest: &GuestSpec, power: Power) -> Result<(), DriverError> {
        let id = guest.id;
        let has_source = self.nodes_of(id).iter().any(|(other, _)| other != node);
        let mut moves = self.moves.lock();
        if moves.arriving.remove(&(node.to_owned(), id)).is_some_and(|(_, has_come)| !has_come && has_source) {
            moves.wrongs.push(format!("{node} took {id}, which had not arrived"));
        }
        let sources = moves.sent.iter().filter(|((_, guest), to)| *guest == id && *to == node);
        let sources: Vec<_> = sources.map(|(source, _)| source.clone()).collect();
        moves.outdated.extend(sources);
        drop(moves);
        self.stand(node, id, power)
    }

    /// Nothing of a move is left of `guest` on `node`.
    pub(crate) fn forget_move(&self, node: &str, guest: GuestId) {
        let (mut moves, key) = (self.moves.lock(), (node.to_owned(), guest));
        moves.arriving.remove(&key);
        moves.sent.remove(&key);
        moves.outdated.remove(&key);
    }

    fn stand(&self, node: &str, guest: GuestId, power: Power) -> Result<(), DriverError> {
        let Some(run) = self.seen(node, guest).and_then(run_of) else { return Ok(()) };
        let observed = match power {
            Power::Off => Observed::Stopped,
            Power::Running => Observed::Running(run),
            Power::Paused => Observed::Paused(run),
        };
        self.set(node, guest, Some(observed))
    }
}
