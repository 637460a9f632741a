//! Checks that each assigned QoS policy exists, and that each port forwarding targets an address of its port.

use networks::{FloatingIp, Port, QosPolicy, Router};
use store::{Reader, Record};

use crate::audit::account::{FindingKind, Ledger};
use crate::audit::snapshot::{RecordSnapshot, all};

pub(crate) fn check(reader: &Reader<'_>, snapshot: &RecordSnapshot, ledger: &mut Ledger) {
    let networks = snapshot.networks.values().filter_map(|it| it.qos_policy.map(|policy| (it.key(), policy)));
    let ports = snapshot.ports.iter().filter_map(|it| it.qos_policy.map(|policy| (it.key(), policy)));
    let floating_ips =
        all::<FloatingIp>(reader).into_iter().filter_map(|it| it.qos_policy.map(|policy| (it.key(), policy)));
    let gateways = all::<Router>(reader).into_iter().filter_map(|it| it.qos_policy().map(|policy| (it.key(), policy)));
    for (key, policy) in networks.chain(ports).chain(floating_ips).chain(gateways) {
        if reader.entry(&QosPolicy::key_of(&policy)).is_none() {
            let text = format!("its QoS policy {policy} does not exist");
            ledger.report(FindingKind::NoHolder, key, text, Vec::new());
        }
    }
    for ip in all::<FloatingIp>(reader) {
        for forwarding in &ip.forwardings {
            let (id, fixed) = (forwarding.target.port, forwarding.target.fixed);
            // An unreadable port is reported separately.
            let is_valid = reader.entry(&Port::key_of(&id)).is_some_and(|entry| {
                Port::decode_entry(entry)
                    .ok()
                    .is_none_or(|(port, _)| port.fixed_ips.iter().any(|it| it.address == fixed))
            });
            if !is_valid {
                let text = format!("it forwards to {fixed}, which the port {id} does not have");
                ledger.report(
                    FindingKind::NoHolder,
                    ip.key(),
                    text,
                    vec![format!("port forwarding {}", forwarding.id)],
                );
            }
        }
    }
}
