//! The addresses of entries in the recycle bin. They never make an allocation fail.
//!
//! The address of a floating IP or a gateway is reserved: it is allocated only by name or when no other is free, and that
//! commit releases its entry. Other addresses are merely avoided while the subnet has plenty, and their reuse is a
//! conflict for an undo.

use recycle_bin::{Account, BinEntry, Holding, Ledger, Location, ReleaseReason};
use store::{Reader, Record, Revision};

use crate::error::NetError;
use crate::name::NetworkId;
use crate::plan::Plan;
use crate::record::port::{FixedIp, Port};

/// The addresses that an entry needs for its restore.
#[derive(Default)]
pub(crate) struct Reservation {
    addresses: Vec<FixedIp>,
    /// Their network, if they are reserved.
    external_network: Option<NetworkId>,
}

impl Reservation {
    pub(crate) fn of(port: &Port) -> Reservation {
        let is_reserved = port.holder.is_external() && !port.fixed_ips.is_empty();
        Reservation { addresses: port.fixed_ips.clone(), external_network: is_reserved.then_some(port.network) }
    }

    pub(crate) fn add_to(&self, entry: &mut BinEntry) {
        entry.references.extend(self.addresses.iter().map(to_reference));
        entry.holdings.extend(self.external_network.map(|id| Holding { location: to_location(id), amount: 1 }));
    }
}

fn to_reference(fixed: &FixedIp) -> String {
    format!("address/{}/{}", fixed.subnet, fixed.address)
}

fn to_location(network: NetworkId) -> Location {
    Location::Network(network.to_string())
}

/// Whether the bin can be read. An unreadable entry would fail the whole request.
fn is_readable(reader: &Reader<'_>) -> bool {
    !reader.unreadable().any(|(key, _)| key.as_bytes().starts_with(BinEntry::TABLE.as_bytes()))
}

/// Whether any entry has had the address.
pub(crate) fn is_in_bin(reader: &Reader<'_>, fixed: &FixedIp) -> bool {
    is_readable(reader) && recycle_bin::is_referenced(reader, &to_reference(fixed))
}

/// The entry that reserves the address.
pub(crate) fn find_holder(reader: &Reader<'_>, fixed: &FixedIp) -> Option<(BinEntry, Revision)> {
    if !is_readable(reader) {
        return None;
    }
    let referrers = recycle_bin::list_referrers(reader, &to_reference(fixed)).ok()?;
    referrers.into_iter().rfind(|(entry, _)| entry.is_retained() && !entry.holdings.is_empty())
}

/// The first reserved address of the network that `accepts` takes, in the order in which the bin releases entries.
pub(crate) fn choose_victim(
    reader: &Reader<'_>,
    network: NetworkId,
    mut accepts: impl FnMut(&FixedIp) -> bool,
) -> Option<FixedIp> {
    if !is_readable(reader) {
        return None;
    }
    let account = Account::Location(to_location(network));
    Ledger::of(reader).victims(&account).find_map(|key| {
        let (entry, _) = BinEntry::decode_entry(reader.entry(key)?).ok()?;
        entry.saved::<Port>().ok()?.fixed_ips.into_iter().find(&mut accepts)
    })
}

/// Releases the entry that reserves an address which `plan` allocates.
pub(crate) fn release(plan: &mut Plan<'_>, fixed: &FixedIp) -> Result<(), NetError> {
    let Some((entry, revision)) = find_holder(plan.reader, fixed) else { return Ok(()) };
    let key = entry.key();
    // The plan restores this entry, or has released it for its other address.
    if plan.txn.ops.iter().any(|op| *op.key() == key) {
        return Ok(());
    }
    // The entry is the address's later owner, which an undo must not displace.
    if plan.is_restore() {
        return Err(NetError::AddressInUse(fixed.address));
    }
    recycle_bin::begin_release(&mut plan.txn, &entry, revision, ReleaseReason::AddressNeeded)
        .map_err(|_| NetError::AddressInUse(fixed.address))
}
