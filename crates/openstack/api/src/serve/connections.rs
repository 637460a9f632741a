//! Connection tracking, and eviction at the connection limit.
//!
//! At the limit, a new connection takes the slot of another at once. The [`Owner`] with the most connections loses the
//! one that is least [useful](Usefulness). An evicted connection that is serving a request may finish it outside the
//! limit; the number of those is bounded too.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::time::Duration;

use api_admission::RetryState;
use parking_lot::Mutex;
use throttle::Report;
use tokio::sync::Notify;
use world::permits::{Permit, Permits};
use world::{Mono, World};

use super::owner::{Account, Owner};
use super::pace::{Pace, STALL};

/// A connection is not evicted for another of the same address before this age. Otherwise clients that reconnect could
/// keep each other from ever completing a handshake.
const AGE_MIN: Duration = Duration::from_millis(100);
/// The interval between eviction attempts.
const EVICTION_INTERVAL: Duration = Duration::from_millis(5);
/// Evicted connections that finish their requests may exceed the limit by one in this many.
const DRAINING_SHARE: usize = 4;

/// All connections.
pub(super) struct Connections {
    world: World,
    slots: Permits,
    report: Report,
    registry: Mutex<Registry>,
    closed: Notify,
}

#[derive(Default)]
struct Registry {
    /// The connections that have a slot.
    groups: BTreeMap<Owner, Group>,
    /// Evicted connections that finish their requests, oldest first.
    draining: VecDeque<Arc<Connection>>,
}

/// The connections of one owner, by number.
struct Group {
    account: Arc<Account>,
    members: BTreeMap<u64, (Arc<Connection>, Permit)>,
}

/// The state of one connection.
pub(super) struct Connection {
    number: u64,
    since: Mono,
    /// The account of its latest request. It changes only under the registry's lock.
    account: Mutex<Arc<Account>>,
    /// The number of requests in progress, until their responses are sent.
    pub(super) busy: AtomicU32,
    pub(super) retry: RetryState,
    /// Its bodies in transit that have had to wait for the client.
    pub(super) transfers: Mutex<Vec<Arc<Transfer>>>,
    /// When something was last sent, in microseconds after `since`.
    sent: AtomicU64,
    /// Notified when it has lost its slot.
    pub(super) evicted: Notify,
    /// Notified when it must close, even in mid-request.
    pub(super) aborted: Notify,
}

/// A body in transit.
pub(super) struct Transfer {
    pub(super) is_response: bool,
    pub(super) pace: Mutex<Pace>,
}

/// The order of eviction among one owner's connections.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Usefulness {
    /// Idle, or waiting for a client that has stalled.
    Unused,
    /// Serving a request, which it can finish. The response then tells the client that the connection closes.
    Drainable,
    /// Between two requests. The client may be sending the next one, which would fail.
    Recent,
    /// Serving a request, while no more connections can drain.
    Busy,
    /// Before its first response: it may belong to another owner.
    New,
}

/// A registered connection, removed on drop.
pub(super) struct ConnectionGuard {
    pub(super) connection: Arc<Connection>,
    all: Arc<Connections>,
}

impl Connections {
    pub(super) fn new(world: &World, slots: &Permits, report: &Report) -> Arc<Connections> {
        let (world, slots, report) = (world.clone(), slots.clone(), report.clone());
        Arc::new(Connections { world, slots, report, registry: Mutex::default(), closed: Notify::new() })
    }

    /// Acquires a slot, evicting other connections if necessary.
    pub(super) async fn admit(self: &Arc<Self>, number: u64, owner: Owner) -> ConnectionGuard {
        let slot = loop {
            if let Some(slot) = self.slots.try_acquire() {
                break slot;
            }
            if !self.evict_for(&owner) {
                self.world.sleep(EVICTION_INTERVAL).await;
            }
        };
        let mut registry = self.registry.lock();
        let group = registry.group(owner);
        let connection = Arc::new(Connection {
            number,
            since: self.world.now(),
            account: Mutex::new(Arc::clone(&group.account)),
            busy: AtomicU32::new(0),
            retry: RetryState::default(),
            transfers: Mutex::default(),
            sent: AtomicU64::new(0),
            evicted: Notify::new(),
            aborted: Notify::new(),
        });
        group.members.insert(number, (Arc::clone(&connection), slot));
        ConnectionGuard { connection, all: Arc::clone(self) }
    }

    /// Releases one slot. Returns false if `newcomer` has to wait.
    fn evict_for(&self, newcomer: &Owner) -> bool {
        let now = self.world.now();
        let mut registry = self.registry.lock();
        let can_drain = registry.draining.len() < self.draining_max();
        let most = registry.groups.values().map(|group| group.members.len()).max();
        let largest = registry.groups.values().filter(|group| Some(group.members.len()) == most);
        let candidates = largest.flat_map(|group| group.members.values()).map(|(connection, _)| connection);
        let victim = candidates.min_by_key(|connection| (connection.usefulness(now, can_drain), connection.last_use()));
        let Some(victim) = victim.cloned() else { return false };
        let account = victim.account();
        if account.owner == *newcomer && now.since(victim.since) < AGE_MIN {
            return false;
        }
        registry.remove(&victim);
        drop(registry);
        victim.evicted.notify_one();
        self.report.refused(now, "connections", account.owner.subject());
        true
    }

    fn draining_max(&self) -> usize {
        self.slots.most().div_ceil(DRAINING_SHARE)
    }

    /// Charges `connection` to `owner` from now on.
    pub(super) fn assign(&self, connection: &Connection, owner: Owner) -> Arc<Account> {
        let mut registry = self.registry.lock();
        let Some(member) = registry.remove(connection) else {
            // It has been evicted.
            return registry.groups.get(&owner).map_or_else(|| Account::new(owner), |group| Arc::clone(&group.account));
        };
        let group = registry.group(owner);
        group.members.insert(connection.number, member);
        *connection.account.lock() = Arc::clone(&group.account);
        Arc::clone(&group.account)
    }

    /// Returns when no connection is left.
    pub(super) async fn empty(&self) {
        loop {
            let mut closed = std::pin::pin!(self.closed.notified());
            closed.as_mut().enable();
            if self.registry.lock().is_empty() {
                return;
            }
            closed.await;
        }
    }
}

impl Registry {
    fn is_empty(&self) -> bool {
        self.groups.is_empty() && self.draining.is_empty()
    }

    fn group(&mut self, owner: Owner) -> &mut Group {
        let new = |owner: &Owner| Group { account: Account::new(owner.clone()), members: BTreeMap::new() };
        self.groups.entry(owner).or_insert_with_key(new)
    }

    fn remove(&mut self, connection: &Connection) -> Option<(Arc<Connection>, Permit)> {
        let account = connection.account();
        let group = self.groups.get_mut(&account.owner)?;
        let member = group.members.remove(&connection.number);
        if group.members.is_empty() {
            self.groups.remove(&account.owner);
        }
        member
    }
}

impl Connection {
    pub(super) fn account(&self) -> Arc<Account> {
        Arc::clone(&self.account.lock())
    }

    /// Notes that something was sent.
    pub(super) fn sent(&self, now: Mono) {
        let micros = u64::try_from(now.since(self.since).as_micros()).unwrap_or(u64::MAX);
        self.sent.store(micros, Ordering::Relaxed);
    }

    fn last_use(&self) -> Mono {
        self.since + Duration::from_micros(self.sent.load(Ordering::Relaxed))
    }

    /// Whether it has a request that neither waits for a stalled client, nor is held for ignoring `Retry-After`.
    fn is_working(&self, now: Mono) -> bool {
        let active = self.busy.load(Ordering::Relaxed).saturating_sub(self.retry.held()) as usize;
        active > 0 && self.transfers.lock().iter().filter(|it| it.pace.lock().has_stalled(now)).count() < active
    }

    fn usefulness(&self, now: Mono, can_drain: bool) -> Usefulness {
        if self.is_working(now) {
            if can_drain { Usefulness::Drainable } else { Usefulness::Busy }
        } else if self.busy.load(Ordering::Relaxed) > 0 || now.since(self.last_use()) > STALL {
            Usefulness::Unused
        } else if self.last_use() == self.since {
            Usefulness::New
        } else {
            Usefulness::Recent
        }
    }

    /// Whether the client reads a response below the minimum rate.
    pub(super) fn has_slow_reader(&self, now: Mono) -> bool {
        self.transfers.lock().iter().any(|transfer| transfer.is_response && transfer.pace.lock().has_expired(now))
    }
}

impl ConnectionGuard {
    /// Lets an evicted connection finish its requests. Returns false if it has none worth finishing.
    pub(super) fn begin_draining(&self) -> bool {
        if !self.connection.is_working(self.all.world.now()) {
            return false;
        }
        let mut registry = self.all.registry.lock();
        registry.draining.push_back(Arc::clone(&self.connection));
        let excess = registry.draining.len().saturating_sub(self.all.draining_max());
        registry.draining.drain(..excess).for_each(|oldest| oldest.aborted.notify_one());
        true
    }
}

impl Drop for ConnectionGuard {
    fn drop(&mut self) {
        let mut registry = self.all.registry.lock();
        if registry.remove(&self.connection).is_none() {
            registry.draining.retain(|other| other.number != self.connection.number);
        }
        drop(registry);
        self.all.closed.notify_waiters();
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    fn address(host: u8) -> Owner {
        Owner::Address([192, 0, 2, host].into())
    }

    fn evicted(guards: &[ConnectionGuard]) -> Vec<u64> {
        let is_evicted = |guard: &&ConnectionGuard| guard.connection.evicted.notified().now_or_never().is_some();
        guards.iter().filter(is_evicted).map(|guard| guard.connection.number).collect()
    }

    /// Eight connections from one address, at the limit. All but the first are serving a request of one project.
    async fn flooded(world: &World, report: &Report) -> (Arc<Connections>, Vec<ConnectionGuard>) {
        let (all, mut guards) = (Connections::new(world, &Permits::new(8), report), Vec::new());
        for number in 0..8 {
            guards.push(all.admit(number, address(1)).await);
        }
        for guard in &guards[1..] {
            all.assign(&guard.connection, Owner::Project("busy".parse().unwrap()));
            guard.connection.busy.store(1, Ordering::Relaxed);
        }
        (all, guards)
    }

    #[test]
    fn largest_owner_loses_a_busy_connection_at_once() {
        world_sim::run(async {
            let (world, report) = (world_sim::world(), Report::default());
            let (all, guards) = flooded(&world, &report).await;
            world.sleep(Duration::from_secs(5)).await;
            let admitted: Vec<_> =
                (8..11).map(|number| all.admit(number, address(1)).now_or_never().unwrap()).collect();
            assert_eq!(evicted(&guards), [1, 2, 3], "the other owner's idle connection stays");
            assert!(evicted(&admitted).is_empty());
            let limited = report.recent(world.now(), 8);
            assert_eq!((limited.len(), limited[0].who.name(), limited[0].refused), (1, "busy", 3));
            // Two may finish their requests.
            assert!(guards[1..4].iter().all(ConnectionGuard::begin_draining));
            let is_aborted = |number: usize| guards[number].connection.aborted.notified().now_or_never().is_some();
            assert_eq!([1, 2, 3].map(is_aborted), [true, false, false]);
            drop((guards, admitted));
            assert!(all.empty().now_or_never().is_some());
            assert_eq!(all.slots.held(), 0);
        });
    }

    #[test]
    fn stalled_body_is_evicted_before_a_busy_one() {
        world_sim::run(async {
            let world = world_sim::world();
            let (all, guards) = flooded(&world, &Report::default()).await;
            let transfer = Arc::new(Transfer { is_response: false, pace: Mutex::default() });
            transfer.pace.lock().wait(world.now());
            guards[5].connection.transfers.lock().push(transfer);
            world.sleep(Duration::from_secs(2)).await;
            let _admitted = all.admit(8, address(2)).await;
            assert_eq!(evicted(&guards), [5]);
            assert!(!guards[5].begin_draining());
        });
    }

    #[test]
    fn connection_storm_delays_only_its_own_address() {
        world_sim::run(async {
            let world = world_sim::world();
            let (all, mut guards) = (Connections::new(&world, &Permits::new(4), &Report::default()), Vec::new());
            for number in 0..4 {
                guards.push(all.admit(number, address(1)).await);
            }
            assert!(all.admit(4, address(1)).now_or_never().is_none());
            guards.push(all.admit(5, address(2)).now_or_never().unwrap());
            guards.push(all.admit(6, address(1)).await);
            assert_eq!(evicted(&guards), [0, 1]);
        });
    }
}
