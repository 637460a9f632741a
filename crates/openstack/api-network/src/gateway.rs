//! The attribute `external_gateway_info` of routers.

use api::Fault;
use api::body::{LenientBool, Nullable, OrEmpty, OrNull};
use networks::router::{GatewayRequest, gateway_port};
use networks::{NetError, NetworkId, QosPolicyId, Router, qos};
use serde_json::{Value, json};
use store::Reader;

use crate::kinds::Id;
use crate::port::{FixedIp, fixed_ips, shown_ips};

api::body! {
    /// The router's external network. An empty object removes the gateway.
    pub(crate) struct Gateway {
        "network_id" => network: OrNull<Id<NetworkId>>,
        /// Whether SNAT is enabled for servers without a floating IP. Administrators only.
        "enable_snat" => snat: OrNull<LenientBool>,
        /// The router's external addresses. Administrators only.
        "external_fixed_ips" => addresses: OrEmpty<FixedIp>,
        /// Its own QoS policy; null removes it.
        "qos_policy_id" => qos_policy: Nullable<Id<QosPolicyId>>,
    }
}

/// The requested gateway, if any.
pub(crate) fn requested(body: Option<Gateway>) -> Result<Option<GatewayRequest>, Fault> {
    match body {
        Some(Gateway { network: Some(network), snat, addresses, qos_policy }) => {
            // An empty list requires no administrator rights.
            let addresses = fixed_ips(addresses).filter(|addresses| !addresses.is_empty());
            Ok(Some(GatewayRequest { network, snat, addresses, qos_policy }))
        }
        Some(Gateway { network: None, snat: None, addresses: None, qos_policy: None }) | None => Ok(None),
        Some(Gateway { network: None, .. }) => {
            let text = "Invalid input for external_gateway_info. Reason: network_id is missing.";
            Err(Fault::bad_request(text))
        }
    }
}

/// The gateway of a router, with its addresses.
pub(crate) fn shown(reader: &Reader<'_>, router: &Router) -> Result<Value, NetError> {
    let Some(gateway) = &router.gateway else { return Ok(Value::Null) };
    let port = gateway_port(reader, router.id)?;
    let mut shown = json!({
        "network_id": gateway.network.to_string(),
        "enable_snat": gateway.snat,
        "external_fixed_ips": port.as_ref().map(shown_ips).unwrap_or_default(),
    });
    // As in Neutron, the member is absent unless a policy applies.
    if gateway.qos_policy.is_some() || qos::find_inherited(reader, gateway.network)?.is_some() {
        shown["qos_policy_id"] = json!(gateway.qos_policy.map(|id| id.to_string()));
    }
    Ok(shown)
}
