//! Provider networks: the physical segment of a network, and its uniqueness.

use config::keys::PHYSNETS;
use config::source::values_anywhere;

use crate::error::{NetError, RoutingError};
use crate::keys;
use crate::network::{Network, Provider};
use crate::plan::Plan;
use crate::standard::bits;

/// The highest VLAN id.
const VLAN_MAX: u16 = 4094;

/// Claims the provider segment for a new network. The configuration is not locked: if nodes later lose the physical
/// network, the network simply has no nodes.
pub(super) fn claim(plan: &mut Plan<'_>, network: &Network, provider: &Provider) -> Result<(), NetError> {
    if provider.vlan.is_some_and(|vlan| !(1..=VLAN_MAX).contains(&vlan)) {
        let text = format!("Invalid input for provider:segmentation_id. Reason: a VLAN id must be in 1..={VLAN_MAX}.");
        return Err(NetError::Invalid(text));
    }
    if !values_anywhere(plan.reader, &PHYSNETS).iter().any(|physnets| physnets.bridge(&provider.physical).is_some()) {
        let (name, key) = (&provider.physical, PHYSNETS.spec().name);
        let text = format!(
            "The physical network '{name}' is unknown: add it to the configuration key {key}, as {name}:BRIDGE."
        );
        return Err(NetError::Invalid(text));
    }
    let key = keys::physical(provider);
    if plan.reader.entry(&key).is_some() || !plan.picked.reserve(&key) {
        return Err(RoutingError::SegmentInUse(provider.clone()).into());
    }
    plan.txn.create(key, bits(network.id.as_uuid()));
    Ok(())
}

/// Makes an external network the default. There is at most one.
pub(super) fn make_default(plan: &mut Plan<'_>, network: &Network) -> Result<(), NetError> {
    let key = keys::default_external();
    if plan.reader.entry(&key).is_some() || !plan.picked.reserve(&key) {
        return Err(RoutingError::DefaultExists.into());
    }
    plan.txn.create(key, bits(network.id.as_uuid()));
    Ok(())
}

/// Checks that the external attributes are consistent. An external network without a provider segment has no
/// connectivity, but is allowed because clients create such networks.
pub(super) fn check(network: &Network) -> Result<(), NetError> {
    if network.is_default && !network.external {
        return Err(NetError::Invalid("Only an external network can have is_default.".into()));
    }
    Ok(())
}
