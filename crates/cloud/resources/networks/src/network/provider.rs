//! Provider networks: the physical segment of a network, and its uniqueness.

use config::keys::PHYSNETS;
use config::source::values_anywhere;

use crate::error::{NetError, RoutingError};
use crate::keys;
use crate::network::{Network, Provider};
use crate::plan::Plan;
use crate::segment;
use crate::standard::bits;

/// The highest VLAN id.
const VLAN_MAX: u16 = 4094;

/// Claims the provider segment for a new network. The configuration is not locked: if nodes later lose the physical
/// network, the network simply has no nodes.
pub(super) fn claim(plan: &mut Plan<'_>, network: &Network, provider: &Provider) -> Result<(), NetError> {
    if provider.vlan.is_some_and(|vlan| !(1..=VLAN_MAX).contains(&vlan)) {
        let text = format!("segmentation_id out of range (1 through {VLAN_MAX}).");
        return Err(NetError::Invalid(text));
    }
    let is_known = plan.given.as_ref().is_some_and(|given| given.assumes_physnets)
        || values_anywhere(plan.reader, &PHYSNETS).iter().any(|physnets| physnets.bridge(&provider.physical).is_some());
    if !is_known {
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

/// The provider attributes in an update. Only the VLAN id may differ from the network's.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SegmentChange {
    /// See [`Network::segment_type`].
    pub network_type: Option<String>,
    /// The physical network.
    pub physical: Option<String>,
    /// The VLAN id or the VNI.
    pub number: Option<i64>,
}

/// Moves a network without ports to another VLAN. The caller writes its record.
pub(super) fn change(plan: &mut Plan<'_>, network: &mut Network, change: &SegmentChange) -> Result<(), NetError> {
    if *change == SegmentChange::default() {
        return Ok(());
    }
    if !plan.requester.admin {
        return Err(NetError::Forbidden("only an administrator may set provider attributes of networks".into()));
    }
    let refuse = |name: &str| {
        Err(NetError::Invalid(format!(
            "Plugin does not support updating the following provider network attributes: {name}. Create another network."
        )))
    };
    if change.network_type.as_ref().is_some_and(|name| name != network.segment_type()) {
        return refuse("provider:network_type");
    }
    if change.physical.is_some() && change.physical.as_ref() != network.provider.as_ref().map(|it| &it.physical) {
        return refuse("provider:physical_network");
    }
    let current = match &network.provider {
        Some(provider) => provider.vlan.map(i64::from),
        None => segment::of(plan.reader, network.id.as_uuid())?.map(i64::from),
    };
    let Some(number) = change.number.filter(|number| Some(*number) != current) else { return Ok(()) };
    let Some(old) = network.provider.clone().filter(|it| it.vlan.is_some()) else {
        return refuse("provider:segmentation_id");
    };
    // An unreachable node would keep its guests in the old VLAN, which another network may then claim.
    let ports = keys::network_use(network.id);
    if plan.reader.counter(&ports) > 0 {
        let text = "Provider network attribute provider:segmentation_id cannot be updated while the network has ports.";
        return Err(NetError::Invalid(format!("{text} Delete them first.")));
    }
    plan.txn.counter_is(ports, 0);
    plan.txn.delete(keys::physical(&old));
    // Larger values saturate, and are rejected with the other invalid VLAN ids.
    let new = Provider { vlan: Some(u16::try_from(number).unwrap_or(u16::MAX)), ..old };
    claim(plan, network, &new)?;
    network.provider = Some(new);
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
