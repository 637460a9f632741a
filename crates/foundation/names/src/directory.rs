//! This process's view of the other processes, built from ordered updates.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};
use pki::Role;
use tokio::sync::Notify;
use world::Mono;

use crate::listing::{Listing, Status};

/// The version of a directory. Numbers are ordered only within one liveness instance.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Version {
    /// The random id that the instance chose at its start; 0: none yet.
    pub instance: u64,
    /// The number of its last change.
    pub number: u64,
}

/// One change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// The present listing of a process.
    Put(Arc<Listing>),
    /// A process is not listed any more.
    Forget(Role, String),
}

/// A change that does not continue the current version: the full state must be requested again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a change of instance {:x} after number {after} was applied to a directory at {have:?}", received.instance)]
pub struct OutOfOrder {
    /// The version of the change.
    pub received: Version,
    /// The number that it continues.
    pub after: u64,
    /// The present version.
    pub have: Version,
}

/// The listings that this process knows. Readers never wait.
#[derive(Default)]
pub struct Directory {
    inside: Mutex<Inside>,
    changed: Notify,
    control_changed: Notify,
}

/// The role and the name of a certificate.
type Key = (Role, String);

#[derive(Default)]
struct Inside {
    version: Version,
    listings: BTreeMap<Key, Arc<Listing>>,
    /// The same, indexed by role, so that a lookup need not scan ten thousand agents.
    by_role: BTreeMap<Role, BTreeMap<Key, Arc<Listing>>>,
    /// Those that are not alive.
    unavailable: BTreeMap<Key, Arc<Listing>>,
    /// The time from which on no process is missing from the listings.
    complete_from: Option<Mono>,
    /// The number of changes so far, for callers that wait.
    changes: u64,
    /// The number of those that concerned more than agents.
    control_changes: u64,
}

impl Inside {
    fn put(&mut self, listing: Arc<Listing>) {
        let key = (listing.identity.role, listing.identity.name.clone());
        self.forget(&key);
        for role in &listing.roles {
            self.by_role.entry(*role).or_default().insert(key.clone(), Arc::clone(&listing));
        }
        if listing.status != Status::Alive {
            self.unavailable.insert(key.clone(), Arc::clone(&listing));
        }
        self.listings.insert(key, listing);
    }

    fn forget(&mut self, key: &Key) {
        let Some(before) = self.listings.remove(key) else { return };
        self.unavailable.remove(key);
        for role in &before.roles {
            if let Some(by_role) = self.by_role.get_mut(role) {
                by_role.remove(key);
            }
        }
    }
}

impl Directory {
    /// Nothing is known yet.
    pub fn new() -> Arc<Directory> {
        Arc::new(Directory::default())
    }

    /// Its version.
    pub fn version(&self) -> Version {
        self.inside.lock().version
    }

    /// Replaces everything: with the state of a new instance, or after this directory was too far behind.
    pub fn replace(&self, version: Version, listings: impl IntoIterator<Item = Arc<Listing>>) {
        let mut inside = self.inside.lock();
        inside.version = version;
        inside.listings.clear();
        inside.by_role.clear();
        inside.unavailable.clear();
        listings.into_iter().for_each(|one| inside.put(one));
        self.announce(inside, true);
    }

    /// Applies changes that continue from number `after` of the instance that this directory is from.
    ///
    /// # Errors
    /// If this directory has another version. Nothing was applied.
    pub fn apply(
        &self,
        after: u64,
        version: Version,
        changes: impl IntoIterator<Item = Change>,
    ) -> Result<(), OutOfOrder> {
        let mut inside = self.inside.lock();
        let have = inside.version;
        if have.instance != version.instance || have.number != after || version.number < after {
            return Err(OutOfOrder { received: version, after, have });
        }
        let mut concerns_control = false;
        for change in changes {
            match change {
                Change::Put(listing) => {
                    concerns_control |= listing.identity.role != Role::Agent;
                    inside.put(listing);
                }
                Change::Forget(role, name) => {
                    concerns_control |= role != Role::Agent;
                    inside.forget(&(role, name));
                }
            }
        }
        inside.version = version;
        self.announce(inside, concerns_control);
        Ok(())
    }

    /// Sets the time from which on the instance that updates this directory knows all processes, because it has been running
    /// long enough. `None`: the directory is not being updated at present.
    pub fn vouch(&self, complete_from: Option<Mono>) {
        let mut inside = self.inside.lock();
        if inside.complete_from == complete_from {
            return;
        }
        inside.complete_from = complete_from;
        self.announce(inside, true);
    }

    fn announce(&self, mut inside: MutexGuard<'_, Inside>, concerns_control: bool) {
        inside.changes += 1;
        inside.control_changes += u64::from(concerns_control);
        drop(inside);
        self.changed.notify_waiters();
        if concerns_control {
            self.control_changed.notify_waiters();
        }
    }

    /// From this time on, a process that is not listed does not exist: all have had the time to find the instance that updates
    /// this directory. `None`: the directory is not being updated at present, and may be outdated.
    pub fn complete_from(&self) -> Option<Mono> {
        self.inside.lock().complete_from
    }

    /// All listings, by role and name.
    pub fn all(&self) -> Vec<Arc<Listing>> {
        self.inside.lock().listings.values().cloned().collect()
    }

    /// The listing of the process with this certificate.
    pub fn get(&self, role: Role, name: &str) -> Option<Arc<Listing>> {
        self.inside.lock().listings.get(&(role, name.to_owned())).cloned()
    }

    /// Every process with `role`, regardless of its status.
    pub fn of(&self, role: Role) -> Vec<Arc<Listing>> {
        self.inside.lock().by_role.get(&role).map(|by_role| by_role.values().cloned().collect()).unwrap_or_default()
    }

    /// The processes with `role` that are not alive. The cost does not depend on the number of live ones.
    pub fn unavailable(&self, role: Role) -> Vec<Arc<Listing>> {
        self.inside.lock().unavailable.values().filter(|listing| listing.roles.contains(&role)).cloned().collect()
    }

    /// As [`Directory::changes`], without those that concerned only agents.
    pub fn control_changes(&self) -> u64 {
        self.inside.lock().control_changes
    }

    /// How many changes there have been.
    pub fn changes(&self) -> u64 {
        self.inside.lock().changes
    }

    /// The names of the processes of `role` that may become owners of new things: those that accept calls, or all
    /// listed ones if none does.
    pub fn owners(&self, role: Role) -> Vec<String> {
        let inside = self.inside.lock();
        let Some(listed) = inside.by_role.get(&role) else { return Vec::new() };
        let names = |which: &dyn Fn(&Listing) -> bool| -> Vec<String> {
            listed.values().filter(|listing| which(listing)).map(|listing| listing.identity.name.clone()).collect()
        };
        let serving = names(&Listing::takes_calls);
        if serving.is_empty() { names(&|_| true) } else { serving }
    }

    /// Waits until there have been more than `seen` changes, and returns how many there were.
    pub async fn changed(&self, seen: u64) -> u64 {
        wait_for_more(&self.changed, seen, || self.changes()).await
    }

    /// As [`Directory::changed`], for [`Directory::control_changes`].
    pub async fn control_changed(&self, seen: u64) -> u64 {
        wait_for_more(&self.control_changed, seen, || self.control_changes()).await
    }
}

async fn wait_for_more(notify: &Notify, seen: u64, count: impl Fn() -> u64) -> u64 {
    loop {
        let mut changed = std::pin::pin!(notify.notified());
        changed.as_mut().enable();
        let changes = count();
        if changes > seen {
            return changes;
        }
        changed.await;
    }
}

#[cfg(test)]
mod tests {

    use pki::Identity;

    use super::*;

    fn listing(role: Role, name: &str, roles: &[Role]) -> Arc<Listing> {
        Arc::new(Listing {
            session: 1,
            machine: "m".into(),
            release: "1".into(),
            ..Listing::new(Identity { cell: "c".into(), role, name: name.into() }, roles.iter().copied(), "127.0.0.1:1")
        })
    }

    #[test]
    fn agents_are_no_control_change() {
        let directory = Directory::new();
        let at = |number| Version { instance: 7, number };
        let agent =
            |name: &str, status| Arc::new(Listing { status, ..(*listing(Role::Agent, name, &[Role::Agent])).clone() });
        let left = || Status::Left { since: world::Wall::from_micros(1) };
        directory.replace(at(1), [agent("n1", left()), agent("n2", Status::Alive)]);
        assert_eq!(directory.unavailable(Role::Agent), [agent("n1", left())]);
        directory.apply(1, at(2), [agent("n1", Status::Alive), agent("n2", left())].map(Change::Put)).unwrap();
        assert_eq!(directory.unavailable(Role::Agent), [agent("n2", left())]);
        assert_eq!((directory.changes(), directory.control_changes()), (2, 1));
        let control = Change::Put(listing(Role::Control, "main", &[Role::Api]));
        directory.apply(2, at(3), [control, Change::Forget(Role::Agent, "n2".into())]).unwrap();
        assert_eq!((directory.control_changes(), directory.unavailable(Role::Agent).len()), (2, 0));
    }

    #[test]
    fn out_of_order_change_is_not_applied() {
        let directory = Directory::new();
        let at = |instance, number| Version { instance, number };
        directory.replace(at(7, 10), [listing(Role::Control, "main", &[Role::Api, Role::Scheduler])]);
        let agent = || Change::Put(listing(Role::Agent, "n1", &[Role::Agent]));
        for (after, received) in [(10, at(8, 11)), (9, at(7, 11)), (11, at(7, 12))] {
            assert!(directory.apply(after, received, [agent()]).is_err());
        }
        assert_eq!((directory.version(), directory.all().len()), (at(7, 10), 1));
        directory.apply(10, at(7, 14), [agent()]).unwrap();
        assert_eq!((directory.version(), directory.all().len()), (at(7, 14), 2));
        directory.apply(14, at(7, 15), [Change::Forget(Role::Agent, "n1".into())]).unwrap();
        assert_eq!(directory.of(Role::Scheduler), vec![listing(Role::Control, "main", &[Role::Api, Role::Scheduler])]);
        assert_eq!(directory.of(Role::Agent), Vec::new());
    }
}
