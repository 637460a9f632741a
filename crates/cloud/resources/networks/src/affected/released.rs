//! The addresses that have recently left security groups.
//!
//! The removal of a deleted port from its groups is batched, so a node may still admit its address as a member. That is
//! harmless until a port outside those groups has the address.

use std::collections::BTreeMap;
use std::net::IpAddr;

use super::tracked::TrackedPort;
use crate::name::{GroupId, NetworkId};

/// The revision at which an address left each group.
type Removals = BTreeMap<GroupId, u64>;

/// The removals that a node may lack. The key has the network, because projects use the same private addresses.
#[derive(Debug, Default)]
pub(super) struct ReleasedAddresses(BTreeMap<(NetworkId, IpAddr), Removals>);

impl ReleasedAddresses {
    /// Records that the addresses of `port` leave its groups at `revision`.
    pub(super) fn record(&mut self, port: &TrackedPort, revision: u64) {
        for address in port.unpack().0.iter() {
            let removals = self.0.entry((port.profile.network, address)).or_default();
            removals.extend(port.profile.groups.iter().map(|group| (*group, revision)));
        }
    }

    /// Removes the addresses of `port`, and returns the groups that they have left and that it is not in.
    pub(super) fn reuse(&mut self, port: &TrackedPort) -> Vec<GroupId> {
        let addresses = port.unpack().0;
        let released = addresses.iter().filter_map(|address| self.0.remove(&(port.profile.network, address)));
        released.flat_map(Removals::into_keys).filter(|group| !port.profile.groups.contains(group)).collect()
    }

    /// Drops the removals up to `revision`, which all nodes have.
    pub(super) fn forget(&mut self, revision: u64) {
        self.0.retain(|_, removals| {
            removals.retain(|_, removed| *removed > revision);
            !removals.is_empty()
        });
    }
}
