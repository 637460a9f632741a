//! SLAAC addresses of existing ports, when their subnet is created or deleted.
//!
//! A guest forms its address as soon as the subnet is advertised, and port security passes only the port's addresses.
//! So ports get the address in the transaction that creates the subnet, and lose it in the one that deletes it. A
//! transaction holds a few dozen ports; the rest of a large network follows in further ones. After a crash in between,
//! some ports lack the address until the subnet's next update.

use store::{Record, Revision};

use super::Subnet;
use crate::error::NetError;
use crate::keys::{self, PortTerm};
use crate::kind::NetResourceKind;
use crate::name::SubnetId;
use crate::plan::{self, Plan};
use crate::port::{self, Holder, Port};

/// Operations per port in a transaction: one precondition and one write.
const PORT_OPERATIONS: usize = 2;
/// Maximum ports updated in the transaction that deletes the subnet.
const REMOVALS_MAX: usize = 30;

/// Assigns SLAAC addresses of new `subnets` to as many ports as fit. Returns whether all are done.
pub(super) fn assign(plan: &mut Plan<'_>, subnets: &[Subnet]) -> Result<bool, NetError> {
    let mut networks: Vec<_> = subnets.iter().filter(|it| it.derives_addresses()).map(|it| it.network).collect();
    networks.sort();
    networks.dedup();
    for network in networks {
        for (mut port, revision) in plan::ports(plan.reader, PortTerm::Network(network))? {
            if !port::add_slaac_addresses(&mut port, subnets) {
                continue;
            }
            if !plan.has_capacity(PORT_OPERATIONS) {
                return Ok(false);
            }
            plan.save(&mut port, revision);
        }
    }
    Ok(true)
}

/// Assigns SLAAC addresses of an existing subnet to more ports. Returns true when all are done; call again until then.
pub fn assign_slaac_batch(plan: &mut Plan<'_>, id: SubnetId) -> Result<bool, NetError> {
    // If it was deleted, the deletion has handled its addresses.
    let Some((subnet, revision)) = plan.reader.get::<Subnet>(&id)? else { return Ok(true) };
    plan.txn.unchanged(subnet.key(), revision);
    let is_all = assign(plan, std::slice::from_ref(&subnet))?;
    if !plan.txn.ops.is_empty() {
        // A concurrent subnet deletion must notice that a port may have joined.
        plan.txn.add(keys::network_use(subnet.network), 0, None);
    }
    Ok(is_all)
}

/// Removes a subnet's SLAAC addresses from a batch of ports before its deletion. Returns true once the rest fit in the
/// deleting transaction; call again until then.
pub fn remove_slaac_batch(plan: &mut Plan<'_>, id: SubnetId) -> Result<bool, NetError> {
    let (subnet, _) = plan::owned::<Subnet>(plan.reader, plan.requester, &id)?;
    let users = users(plan, &subnet)?;
    let is_few = users.len() <= REMOVALS_MAX;
    if !is_few {
        remove_from(plan, &subnet, users.into_iter().take(REMOVALS_MAX));
    }
    Ok(is_few)
}

/// Removes a subnet's addresses from all its ports, in the transaction that deletes it.
pub(super) fn remove_all(plan: &mut Plan<'_>, subnet: &Subnet) -> Result<(), NetError> {
    let users = users(plan, subnet)?;
    if users.len() > REMOVALS_MAX {
        return Err(NetError::Busy(format!(
            "{} ports have addresses in the subnet {}; try again",
            users.len(),
            subnet.id
        )));
    }
    remove_from(plan, subnet, users);
    Ok(())
}

/// The ports with addresses in a subnet. Fails if one of them blocks its deletion.
fn users(plan: &Plan<'_>, subnet: &Subnet) -> Result<Vec<(Port, Revision)>, NetError> {
    let users = plan::ports(plan.reader, PortTerm::Subnet(subnet.id))?;
    let blocks =
        |port: &Port| !subnet.derives_addresses() || matches!(port.holder, Holder::Router(_) | Holder::Balancer { .. });
    if let Some((port, _)) = users.iter().find(|(port, _)| blocks(port)) {
        let by = format!("{} ports have addresses in it, including {}{}", users.len(), port.id, port.release_hint());
        return Err(NetError::in_use(NetResourceKind::Subnet, &subnet.id, by));
    }
    Ok(users)
}

fn remove_from(plan: &mut Plan<'_>, subnet: &Subnet, users: impl IntoIterator<Item = (Port, Revision)>) {
    for (mut port, revision) in users {
        port.fixed_ips.retain(|fixed| fixed.subnet != subnet.id);
        plan.save(&mut port, revision);
    }
}
