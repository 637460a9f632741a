//! Checks that trunks and their ports refer to each other, and that no VLAN id is used twice in a trunk.

use std::collections::{BTreeMap, BTreeSet};

use networks::{Port, PortId, Trunk, TrunkId};
use store::{Reader, Record};

use crate::audit::account::{FindingKind, Ledger};
use crate::audit::snapshot::{RecordSnapshot, all};

pub(crate) fn check(reader: &Reader<'_>, snapshot: &RecordSnapshot, ledger: &mut Ledger) {
    let mut parents: BTreeMap<TrunkId, PortId> = BTreeMap::new();
    for trunk in all::<Trunk>(reader) {
        parents.insert(trunk.id, trunk.parent);
        // An unreadable record is reported separately.
        let is_valid = reader
            .entry(&Port::key_of(&trunk.parent))
            .is_some_and(|entry| Port::decode_entry(entry).ok().is_none_or(|(port, _)| port.trunk == Some(trunk.id)));
        if !is_valid {
            let text = format!("its parent port {} does not exist, or is not marked as its parent", trunk.parent);
            ledger.report(FindingKind::NotHeld, trunk.key(), text, Vec::new());
        }
    }
    let has_parent = |trunk: TrunkId, parent: PortId| match parents.get(&trunk) {
        Some(stored) => *stored == parent,
        None => reader.entry(&Trunk::key_of(&trunk)).is_some(),
    };
    let mut vlans = BTreeSet::new();
    for port in &snapshot.ports {
        let mut report = |text: String| ledger.report(FindingKind::NoHolder, port.key(), text, Vec::new());
        if let Some(trunk) = port.trunk.filter(|trunk| !has_parent(*trunk, port.id)) {
            report(format!("it is the parent of the trunk {trunk}, which does not exist or has another parent"));
        }
        let Some(subport) = port.subport() else { continue };
        let (trunk, vlan) = (subport.trunk, subport.vlan);
        if !has_parent(trunk, subport.parent) {
            report(format!("it is a subport of the trunk {trunk}, which does not exist or has another parent"));
        }
        if !vlans.insert((trunk, vlan)) {
            report(format!("another subport of the trunk {trunk} has its VLAN id {vlan}"));
        }
    }
}
