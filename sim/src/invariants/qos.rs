//! Each node has the current bandwidth limit of its ports, their floating IPs and their routers' gateways. External
//! networks pass their policy on only once the upgrade is finished.

use std::net::IpAddr;

use driver::Gateway;
use driver::qos::PortQos;
use networks::qos::QosAction;
use networks::{FloatingIp, Network, NetworkId, Port, QosPolicy, QosPolicyId, Router};

use super::balancing::stored;
use super::trunks;
use crate::cell::Cell;

/// The stored state, which the limits follow from.
struct Records {
    policies: Vec<QosPolicy>,
    networks: Vec<Network>,
    floating_ips: Vec<FloatingIp>,
}

impl Records {
    fn find_inherited(&self, network: NetworkId) -> Option<QosPolicyId> {
        self.networks.iter().find(|it| it.id == network)?.qos_policy
    }

    fn find_external(&self, own: Option<QosPolicyId>, network: NetworkId) -> Option<QosPolicyId> {
        own.or(self.find_inherited(network))
    }

    fn compare(&self, subject: &str, actual: Option<PortQos>, policy: Option<QosPolicyId>) -> Option<String> {
        let rule = self.policies.iter().find(|it| Some(it.id) == policy).and_then(|it| it.rules.first());
        let expected = rule.and_then(|rule| match rule.action {
            QosAction::BandwidthLimit { max_kbps, .. } => Some(max_kbps),
            QosAction::DscpMarking(_) | QosAction::MinimumBandwidth { .. } => None,
        });
        let actual = actual.and_then(|qos| qos.egress).map(|limit| limit.kbps.get());
        (actual != expected).then(|| format!("limits {subject} to {actual:?} instead of {expected:?}"))
    }

    fn check_floating_ip(&self, ip: &FloatingIp, actual: Option<PortQos>) -> Option<String> {
        self.compare(&ip.address.to_string(), actual, self.find_external(ip.qos_policy, ip.network))
    }

    /// No node has the external network, so a gateway lists all floating IPs of its router.
    fn check_gateway(&self, router: &Router, actual: &Gateway) -> Vec<String> {
        let policy = router.gateway.and_then(|it| self.find_external(it.qos_policy, it.network));
        let floating_ips = self.floating_ips.iter().filter(|ip| ip.router() == Some(router.id)).filter_map(|ip| {
            let associated = actual.floating.iter().find(|it| it.address == IpAddr::V4(ip.address));
            let forwarded = actual.forwardings.iter().find(|it| it.address == ip.address);
            self.check_floating_ip(ip, associated.and_then(|it| it.qos).or(forwarded.and_then(|it| it.qos)))
        });
        floating_ips.chain(self.compare("the gateway", actual.qos, policy)).collect()
    }
}

/// The limits that nodes have yet to apply.
pub(crate) fn pending(cell: &Cell) -> Vec<String> {
    let policies = stored::<QosPolicy>(cell);
    if policies.is_empty() {
        return Vec::new();
    }
    let records = Records { policies, networks: stored(cell), floating_ips: stored(cell) };
    let routers = stored::<Router>(cell);
    let ports = stored::<Port>(cell);
    let mut complaints = Vec::new();
    for (port, node) in trunks::located(&ports) {
        // A port without a device has no traffic.
        let Some(actual) = cell.machine.port(node, port.network, port.id) else { continue };
        let policy = port.qos_policy.or(records.find_inherited(port.network));
        let mut wrong = Vec::from_iter(records.compare("the port", actual.qos.as_deref().copied(), policy));
        for ip in records.floating_ips.iter().filter(|ip| ip.target.as_ref().is_some_and(|to| to.port == port.id)) {
            let described = actual.floating.iter().find(|it| it.address == IpAddr::V4(ip.address));
            wrong.extend(records.check_floating_ip(ip, described.and_then(|it| it.qos)));
        }
        for state in cell.machine.routers(node, port.network) {
            let router = routers.iter().find(|router| router.id.to_string() == state.id);
            if let Some((router, gateway)) = router.zip(state.gateway.as_ref()) {
                wrong.extend(records.check_gateway(router, gateway));
            }
        }
        complaints.extend(wrong.iter().map(|text| format!("{node}, with the port {}, {text}", port.id)));
    }
    complaints
}
