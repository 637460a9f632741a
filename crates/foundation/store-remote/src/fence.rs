//! Fences late commits: once a client has been answered, no request that it sent earlier and abandoned can be applied.
//!
//! A request can be in transit for a long time: in the buffers of a paused host, or as a network duplicate. A
//! transaction's preconditions alone do not stop it, because they may hold again: a server is created and deleted, and
//! a late duplicate of its creation finds all its keys absent. So every client numbers its commits, and sends with each
//! the oldest number that it still waits for; the store refuses older ones and duplicates. This holds for one
//! incarnation of the store, whose number a request carries too. (Client sessions, as in Ongaro's dissertation on Raft,
//! section 6.3, without the stored responses: here no client waits for the response to a duplicate.)

use std::collections::{BTreeMap, BTreeSet};

use parking_lot::Mutex;
use world::World;

/// The number of tracked clients; each incarnation of a process is one. The least recently seen is evicted first.
const CLIENTS_MAX: usize = 4096;

/// The position of a request in its client's session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RequestSequence {
    /// The incarnation of the store for which it is meant.
    pub(crate) incarnation: u64,
    /// The client.
    pub(crate) client: u64,
    /// The request's sequence number.
    pub(crate) number: u64,
    /// The oldest number that the client still waits for.
    pub(crate) waits_from: u64,
}

/// Why a request is rejected. It was not applied, and never will be.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Rejection {
    /// It is meant for another incarnation of the store; contains the number of this one.
    OtherIncarnation(u64),
    /// Its client no longer waits for it, or it is a duplicate.
    Stale,
}

#[derive(Default)]
struct Client {
    waits_from: u64,
    seen: BTreeSet<u64>,
    /// The request count when it was last seen.
    last_seen: u64,
}

#[derive(Default)]
struct Clients {
    known: BTreeMap<u64, Client>,
    requests: u64,
}

/// The store's side.
pub(crate) struct Gate {
    incarnation: u64,
    clients: Mutex<Clients>,
}

impl Gate {
    pub(crate) fn new(world: &World) -> Gate {
        // Never zero, which a client sends before it knows the incarnation.
        Gate { incarnation: u64::from_le_bytes(world.random()) | 1, clients: Mutex::default() }
    }

    pub(crate) fn admit(&self, sequence: RequestSequence) -> Result<(), Rejection> {
        if sequence.incarnation != self.incarnation {
            return Err(Rejection::OtherIncarnation(self.incarnation));
        }
        let clients = &mut *self.clients.lock();
        clients.requests += 1;
        let client = clients.known.entry(sequence.client).or_default();
        client.last_seen = clients.requests;
        if sequence.number < client.waits_from || !client.seen.insert(sequence.number) {
            return Err(Rejection::Stale);
        }
        client.waits_from = client.waits_from.max(sequence.waits_from);
        client.seen = client.seen.split_off(&client.waits_from);
        if clients.known.len() > CLIENTS_MAX {
            let silent = clients.known.iter().min_by_key(|(_, client)| client.last_seen).map(|(id, _)| *id);
            silent.and_then(|id| clients.known.remove(&id));
        }
        Ok(())
    }
}

#[derive(Default)]
struct Outstanding {
    next: u64,
    numbers: BTreeSet<u64>,
    incarnation: u64,
}

/// The client's side.
pub(crate) struct Queue {
    client: u64,
    waiting: Mutex<Outstanding>,
}

/// A commit that awaits its response; dropping it abandons the commit.
pub(crate) struct PendingCommit<'a> {
    queue: &'a Queue,
    number: u64,
}

impl Queue {
    pub(crate) fn new(world: &World) -> Queue {
        Queue { client: u64::from_le_bytes(world.random()), waiting: Mutex::default() }
    }

    pub(crate) fn begin(&self) -> PendingCommit<'_> {
        let waiting = &mut *self.waiting.lock();
        waiting.next += 1;
        waiting.numbers.insert(waiting.next);
        PendingCommit { queue: self, number: waiting.next }
    }

    /// Sets the incarnation that the store has reported.
    pub(crate) fn set_incarnation(&self, incarnation: u64) {
        self.waiting.lock().incarnation = incarnation;
    }
}

impl PendingCommit<'_> {
    pub(crate) fn sequence(&self) -> RequestSequence {
        let waiting = self.queue.waiting.lock();
        let waits_from = waiting.numbers.first().copied().unwrap_or(self.number);
        RequestSequence { incarnation: waiting.incarnation, client: self.queue.client, number: self.number, waits_from }
    }
}

impl Drop for PendingCommit<'_> {
    fn drop(&mut self) {
        self.queue.waiting.lock().numbers.remove(&self.number);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn abandoned_and_duplicate_requests_are_rejected() {
        let world = world::os::OsHost::world(tokio::runtime::Handle::current(), &std::env::temp_dir());
        let (gate, queue, other) = (Gate::new(&world), Queue::new(&world), Queue::new(&world));
        let initial = queue.begin().sequence();
        let Err(Rejection::OtherIncarnation(incarnation)) = gate.admit(initial) else {
            panic!("the client does not know the incarnation yet")
        };
        queue.set_incarnation(incarnation);
        other.set_incarnation(incarnation);

        // Two concurrent requests may arrive in any order, each once.
        let (one, two) = (queue.begin(), queue.begin());
        let (first, second) = (one.sequence(), two.sequence());
        assert_eq!(gate.admit(second), Ok(()));
        assert_eq!(gate.admit(second), Err(Rejection::Stale), "a duplicate");
        // The first is abandoned in transit; once a later one has arrived, it is too late.
        drop(one);
        drop(two);
        assert_eq!(gate.admit(queue.begin().sequence()), Ok(()));
        assert_eq!(gate.admit(first), Err(Rejection::Stale));
        assert_eq!(gate.admit(other.begin().sequence()), Ok(()), "clients are independent");
        // A store that was opened again knows no clients, and refuses requests for its earlier incarnation.
        let again = Gate::new(&world);
        assert!(
            matches!(again.admit(queue.begin().sequence()), Err(Rejection::OtherIncarnation(now)) if now != incarnation)
        );
    }
}
