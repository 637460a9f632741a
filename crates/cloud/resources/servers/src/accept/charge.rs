//! A server's quota usage: charged in the commit that accepts it, and refunded when it is deleted.

use placement::quota::{self, EffectiveLimits};
use store::{Reader, Txn};

use super::error::AcceptError;
use crate::server::Server;

/// The quota on the number of members of each server group.
pub const GROUP_MEMBERS: &str = "server_group_members";

/// Charges the quota of `server` and its ports in `txn`.
pub(crate) fn charge(
    reader: &Reader<'_>,
    quota: &EffectiveLimits,
    server: &Server,
    txn: &mut Txn,
) -> Result<(), AcceptError> {
    for (resource, amount) in server.charges() {
        quota.charge(resource, amount, txn);
    }
    if let Some(group) = server.counting_group() {
        quota.charge_to(group, GROUP_MEMBERS, 1, txn);
    }
    let new_ports = server.created_ports();
    if new_ports > 0 {
        txn.merge(networks::claim_ports(reader, &server.project, new_ports)?);
    }
    Ok(())
}

/// Refunds the quota of `server` in `txn`.
pub(crate) fn refund(server: &Server, txn: &mut Txn) {
    for (resource, amount) in server.charges() {
        quota::refund(server.project.as_str(), resource, amount, txn);
    }
    if let Some(group) = server.counting_group() {
        quota::refund(group, GROUP_MEMBERS, 1, txn);
    }
}

/// Refunds in `txn` the quota of ports that were to be created for `server` but never were.
pub(crate) fn refund_ports(server: &Server, txn: &mut Txn) {
    let new_ports = server.created_ports();
    if new_ports > 0 {
        txn.merge(networks::return_ports(&server.project, new_ports));
    }
}
