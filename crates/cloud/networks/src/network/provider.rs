//! Provider networks: the physical segment of a network, and its uniqueness.

use config::keys::PHYSNETS;
use config::physnets;
use proto::network::state::v1 as pb;

use crate::error::NetError;
use crate::keys;
use crate::network::Network;
use crate::plan::Plan;
use crate::router::RoutingError;
use crate::standard::bits;

/// The highest VLAN id.
const VLAN_MAX: u16 = 4094;

/// A provider segment: a physical network outside the cell.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Provider {
    /// The name of the physical network.
    pub physical: String,
    /// The VLAN id. `None` for a flat (untagged) network.
    pub vlan: Option<u16>,
}

impl Provider {
    pub(super) fn to_stored(&self) -> pb::Provider {
        pb::Provider { physical: self.physical.clone(), vlan: u32::from(self.vlan.unwrap_or_default()) }
    }

    pub(super) fn from_stored(stored: pb::Provider) -> Result<Provider, String> {
        let vlan = u16::try_from(stored.vlan).map_err(|_| "its VLAN id is too large")?;
        Ok(Provider { physical: stored.physical, vlan: Some(vlan).filter(|vlan| *vlan > 0) })
    }
}

/// Claims the provider segment for a new network. The configuration is not locked: if nodes later lose the physical
/// network, the network simply has no nodes.
pub(super) fn claim(plan: &mut Plan<'_>, network: &Network, provider: &Provider) -> Result<(), NetError> {
    if provider.vlan.is_some_and(|vlan| !(1..=VLAN_MAX).contains(&vlan)) {
        let text = format!("Invalid input for provider:segmentation_id. Reason: a VLAN id must be in 1..={VLAN_MAX}.");
        return Err(NetError::Invalid(text));
    }
    if !physnets::known(plan.reader).contains(&provider.physical) {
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
