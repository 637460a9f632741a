//! Checks that RBAC policies agree with the records of their objects, and that only external networks have gateways and
//! floating IPs.

use std::collections::BTreeSet;

use networks::Policy;
use networks::policy::{self, Object};
use store::{Reader, Record};

use crate::audit::account::{FindingKind, Ledger};
use crate::audit::snapshot::{RecordSnapshot, all};

pub(crate) fn check(reader: &Reader<'_>, snapshot: &RecordSnapshot, ledger: &mut Ledger) {
    let mut offered = BTreeSet::new();
    for stored in all::<Policy>(reader) {
        // An unreadable object is reported separately.
        if policy::is_consistent(reader, &stored) == Ok(false) {
            let text = format!("its object {} does not exist, or is not shared with its target", stored.object);
            ledger.report(FindingKind::NoHolder, stored.key(), text, Vec::new());
        }
        if let Object::ExternalNetwork(id) = stored.object {
            offered.insert(id);
        }
    }
    let external_ports = snapshot.ports.iter().filter(|port| port.holder.is_external());
    let used: BTreeSet<_> = external_ports.map(|port| port.network).collect();
    for network in snapshot.networks.values() {
        let text = if !network.external && (offered.contains(&network.id) || used.contains(&network.id)) {
            "it is not external, but an RBAC policy, a gateway or a floating IP requires that"
        } else if network.is_restricted && !offered.contains(&network.id) {
            "it is external for single projects, but has no such RBAC policy"
        } else {
            continue;
        };
        ledger.report(FindingKind::NotHeld, network.key(), text.to_owned(), Vec::new());
    }
}
