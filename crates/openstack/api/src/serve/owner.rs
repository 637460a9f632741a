//! The party that a connection and its requests are charged to.

use std::net::{IpAddr, Ipv6Addr};
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;

use auth::{Caller, ProjectId, UserId};
use throttle::Subject;
use tokio::sync::Semaphore;

/// The maximum number of one owner's requests in progress that have a large body.
const LARGE_BODIES_MAX: usize = 4;

/// A project, a user whose token has no project, or the address of an unauthenticated client.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum Owner {
    Address(IpAddr),
    Project(ProjectId),
    User(UserId),
}

impl Owner {
    /// An IPv6 host can use any address of its /64.
    pub(super) fn of_address(address: IpAddr) -> Owner {
        Owner::Address(match address.to_canonical() {
            IpAddr::V6(v6) if !v6.is_loopback() => Ipv6Addr::from_bits(v6.to_bits() & (u128::MAX << 64)).into(),
            address @ (IpAddr::V4(_) | IpAddr::V6(_)) => address,
        })
    }

    pub(super) fn of_caller(caller: &Caller) -> Owner {
        match &caller.project {
            Some(project) => Owner::Project(project.id.clone()),
            None => Owner::User(caller.user_id.clone()),
        }
    }

    /// Compares with [`Owner::of_caller`], without allocating.
    pub(super) fn is_caller(&self, caller: &Caller) -> bool {
        match self {
            Owner::Address(_) => false,
            Owner::Project(id) => caller.project.as_ref().is_some_and(|project| project.id == *id),
            Owner::User(id) => caller.project.is_none() && caller.user_id == *id,
        }
    }

    pub(super) fn subject(&self) -> Subject {
        match self {
            Owner::Address(address) => Subject::Address(address.to_string()),
            Owner::Project(id) => Subject::Project(id.to_string()),
            Owner::User(id) => Subject::User(id.to_string()),
        }
    }
}

/// The memory that all connections of one owner use.
pub(super) struct Account {
    pub(super) owner: Owner,
    /// The size of its large responses that are still being sent.
    pub(super) unsent_bytes: AtomicUsize,
    pub(super) large_bodies: Arc<Semaphore>,
}

impl Account {
    pub(super) fn new(owner: Owner) -> Arc<Account> {
        let large_bodies = Arc::new(Semaphore::new(LARGE_BODIES_MAX));
        Arc::new(Account { owner, unsent_bytes: AtomicUsize::new(0), large_bodies })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ipv6_clients_are_grouped_by_network() {
        let owner = |text: &str| Owner::of_address(text.parse().unwrap());
        assert_eq!(owner("2001:db8::1"), owner("2001:db8::ffff:2"));
        assert_ne!(owner("2001:db8::1"), owner("2001:db8:0:1::1"));
        assert_eq!(owner("::ffff:192.0.2.1"), owner("192.0.2.1"));
        assert_ne!(owner("::ffff:192.0.2.1"), owner("::ffff:192.0.2.2"));
    }
}
