//! Audits security groups: the address groups of their rules exist, and no port has stateful and stateless ones.

use std::collections::BTreeMap;

use networks::{AddressGroup, Remote, SecurityGroup};
use store::{Reader, Record};

use crate::audit::account::{FindingKind, Ledger};
use crate::audit::snapshot::{RecordSnapshot, all};

pub(crate) fn check(reader: &Reader<'_>, snapshot: &RecordSnapshot, ledger: &mut Ledger) {
    let mut is_stateless = BTreeMap::new();
    for group in all::<SecurityGroup>(reader) {
        is_stateless.insert(group.id, group.is_stateless);
        for rule in &group.rules {
            if let Remote::AddressGroup(id) = rule.remote
                && reader.entry(&AddressGroup::key_of(&id)).is_none()
            {
                let text = format!("its rule {} refers to the address group {id}, which does not exist", rule.id);
                ledger.report(FindingKind::NoHolder, group.key(), text, Vec::new());
            }
        }
    }
    for port in &snapshot.ports {
        let has = |kind: bool| port.groups.iter().any(|group| is_stateless.get(group) == Some(&kind));
        if has(true) && has(false) {
            let text = "it has stateful and stateless security groups, so its node treats all as stateless".to_owned();
            ledger.report(
                FindingKind::NoHolder,
                port.key(),
                text,
                port.groups.iter().map(ToString::to_string).collect(),
            );
        }
    }
}
