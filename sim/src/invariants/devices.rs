//! No guest was ever assigned the PCI device of another, and a device's holder exists and has a claim on it.
//!
//! A node refuses a held device, so a violation would fail a start or leave the device unusable for ever.

use driver::pci::PciAddress;
use placement::Provider;

use super::{Scene, all};

pub(super) fn check(scene: &Scene<'_>) -> Vec<String> {
    let mut complaints = scene.machine.device_conflicts();
    let claims = all::<placement::Claim>(scene.reader).unwrap_or_default();
    let providers = all::<Provider>(scene.reader).unwrap_or_default();
    let is_claimed = |node: &str, address: PciAddress| {
        let provider = providers.iter().find(|provider| provider.name == format!("{node}_{}", address.part()));
        provider.is_some_and(|it| claims.iter().flat_map(|claim| &claim.groups).any(|group| group.provider == it.id))
    };
    for ((node, address), guest) in scene.machine.device_holders() {
        if !scene.servers.contains_key(&guest) || !is_claimed(&node, address) {
            complaints.push(format!("{guest} holds the PCI device {address} on {node} without a claim"));
        }
    }
    complaints
}
