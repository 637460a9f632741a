//! Audits the accounts at every durable commit: they must balance at all times, not only at the end.
//!
//! An imbalance at one revision may be gone at the next, and a crash exposes it only once in a thousand runs. The first
//! revision that does not balance is recorded, and fails the run. So does a reservation that was usable before it had all its
//! slots, or becomes usable again after its release has begun.

use records::audit::{self, Finding};
use recycle_bin::{BinEntry, EntryState};
use servers::{Reservation, ReservationState, Server};
use store::{Batch, Reader, Record, State};
use volumes::VolumeRecord;

use crate::exec::Exec;

/// The durable state as an auditor reads it.
pub struct Ledger {
    exec: Exec,
    state: State,
    first: Option<String>,
    /// Only revisions that are multiples of this are audited.
    stride: u64,
}

impl Ledger {
    /// The ledger of an empty store.
    pub fn new(exec: &Exec) -> Ledger {
        Ledger { exec: exec.clone(), state: State::new(Vec::new()), first: None, stride: 1 }
    }

    /// Audits only one in `stride` commits from now on: an audit reads the whole cell.
    pub fn sample(&mut self, stride: u64) {
        self.stride = stride;
    }

    /// Processes one durable commit.
    pub fn follow(&mut self, batch: &Batch) {
        if self.first.is_none() {
            self.first = self
                .state
                .read(|reader| wrong_transition(reader, batch).or_else(|| find_wrong_bin_change(reader, batch)));
        }
        self.state.apply(batch);
        if self.first.is_some() {
            return;
        }
        if let Some(found) = self.audit(batch) {
            let text = format!("at revision {} the accounts do not balance: {found}", batch.revision);
            self.exec.note("ledger", "WRONG", &text);
            self.first = Some(text);
        }
    }

    /// The first finding in the state after `batch`.
    fn audit(&self, batch: &Batch) -> Option<Finding> {
        if self.stride > 1 {
            let is_sampled = batch.revision.as_u64().is_multiple_of(self.stride);
            return is_sampled.then(|| self.state.read(audit::balance))?.into_iter().next();
        }
        // All other records were readable when they were written.
        let damage = batch.events.iter().find_map(|event| audit::check_entry(&event.key, event.entry.as_ref()?));
        damage.or_else(|| self.state.read(audit::check_accounts).into_iter().next())
    }

    /// The first revision that did not balance, and why.
    pub fn first(&self) -> Option<&str> {
        self.first.as_deref()
    }
}

/// A change of a reservation in `batch` that its state in `reader` does not allow.
fn wrong_transition(reader: &Reader<'_>, batch: &Batch) -> Option<String> {
    let mut events = batch.events.iter().filter(|it| it.key.as_bytes().starts_with(Reservation::TABLE.as_bytes()));
    events.find_map(|event| {
        let (now, _) = Reservation::decode_entry(event.entry.as_ref()?).ok()?;
        let (before, _) = reader.get::<Reservation>(&now.id).ok()??;
        let (had, has) = (before.slots.len(), now.slots.len());
        let is_allowed = match (before.state, now.state) {
            (_, ReservationState::Releasing) => has < had,
            (ReservationState::Claiming, ReservationState::Claiming | ReservationState::Complete) => has > had,
            (ReservationState::Complete, ReservationState::Complete) => has <= had,
            (ReservationState::Complete, ReservationState::Claiming)
            | (ReservationState::Releasing, ReservationState::Claiming | ReservationState::Complete) => false,
        };
        let (id, was, is) = (now.id, before.state.name(), now.state.name());
        let text = format!("the reservation {id} was {was} with {had} slots, and is {is} with {has}");
        (!is_allowed).then(|| format!("at revision {} {text}", batch.revision))
    })
}

/// A change in `batch` that revives a released bin entry, or that drops one whose disks are neither erased nor in use.
fn find_wrong_bin_change(reader: &Reader<'_>, batch: &Batch) -> Option<String> {
    let mut events = batch.events.iter().filter(|event| event.key.as_bytes().starts_with(BinEntry::TABLE.as_bytes()));
    events.find_map(|event| {
        let (before, _) = BinEntry::decode_entry(reader.entry(&event.key)?).ok()?;
        let after =
            event.entry.as_ref().and_then(|entry| BinEntry::decode_entry(entry).ok()).map(|(entry, _)| entry.state);
        let keys = [Server::key_of_text(&before.id.resource), VolumeRecord::key_of_text(&before.id.resource)];
        let is_written = batch.events.iter().any(|other| keys.contains(&other.key) && other.entry.is_some());
        let mut written = batch.events.iter().filter(|other| other.entry.is_some()).map(|other| other.key.to_text());
        let is_replaced = written.any(|key| key.starts_with(BinEntry::TABLE) && key.contains(&before.id.resource));
        let is_allowed = match (before.state, after) {
            (EntryState::Releasing(_), Some(state)) => matches!(state, EntryState::Releasing(_)),
            (EntryState::Releasing(_), None) => !is_written,
            (EntryState::Retained | EntryState::Restoring, None) => !before.needs_erase() || is_written || is_replaced,
            (EntryState::Retained | EntryState::Restoring, Some(_)) => true,
        };
        (!is_allowed)
            .then(|| format!("at revision {} {} was {:?}, and is {after:?}", batch.revision, before.id, before.state))
    })
}

#[cfg(test)]
mod tests {
    use store::{Entry, Event, Key, Revision, Value};

    use super::*;

    #[test]
    fn the_first_commit_that_does_not_balance_is_remembered() {
        let exec = Exec::new(1, false);
        let mut ledger = Ledger::new(&exec);
        let mut revision = Revision::ZERO;
        // One instance is counted although none exists; later the counter balances again.
        for number in [0, 1, 0] {
            revision = revision.next();
            let entry = Entry { value: Value::Counter(number), created: revision, modified: revision };
            let key = Key::from("quota/used/tenant/instances".to_owned());
            ledger.follow(&Batch { revision, events: vec![Event { key, entry: Some(entry) }] });
        }
        let first = ledger.first().expect("the second did not balance");
        assert!(first.starts_with("at revision 2 ") && first.contains("quota/used/tenant/instances"), "{first}");
        assert!(exec.lines().iter().any(|line| line.contains(first)), "it appears in the event log");
    }

    #[test]
    fn unreadable_record_is_found_at_its_commit() {
        let mut ledger = Ledger::new(&Exec::new(1, false));
        let revision = Revision::ZERO.next();
        let entry = Entry { value: Value::Record(vec![0xff].into()), created: revision, modified: revision };
        let key = Server::key_of_text("damaged");
        ledger.follow(&Batch { revision, events: vec![Event { key: key.clone(), entry: Some(entry) }] });
        let first = ledger.first().expect("the record is unreadable");
        assert!(first.contains(&key.to_string()), "{first}");
    }
}
