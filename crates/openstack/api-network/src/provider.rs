//! The `provider:*` attributes: a network's physical segment.

use api::Fault;
use api::body::{Count, OrNull, Text};
use networks::{Network, Provider, Requester, segment};
use serde_json::json;

use crate::resource::Field;

const FLAT: &str = "flat";
const VLAN: &str = "vlan";
/// The type of overlay networks. Clients cannot choose their VNI.
const VXLAN: &str = "vxlan";

pub(crate) const FIELDS: [Field<Network>; 3] = [
    Field::for_admins("provider:network_type", |it, _| Ok(json!(it.segment_type()))),
    Field::for_admins("provider:physical_network", |it, _| {
        Ok(json!(it.provider.as_ref().map(|provider| &provider.physical)))
    }),
    Field::for_admins("provider:segmentation_id", |it, context| {
        Ok(match &it.provider {
            Some(provider) => json!(provider.vlan),
            None => json!(segment::of(context.reader, it.id.as_uuid())?),
        })
    }),
];

api::body! {
    /// A provider segment.
    pub(crate) struct Segment {
        /// `flat` or `vlan`.
        "provider:network_type" => network_type: OrNull<Text<0, 32>>,
        "provider:physical_network" => physical_network: OrNull<Text<0, 64>>,
        /// The VLAN id.
        "provider:segmentation_id" => segmentation_id: OrNull<Count<0, 16_777_215>>,
    }
}

/// The requested provider segment, from the network's attributes or the single entry of `segments`.
pub(crate) fn requested(
    named: Segment,
    mut segments: Vec<Segment>,
    requester: &Requester,
) -> Result<Option<Provider>, Fault> {
    let invalid =
        |text: String| Err(Fault::bad_request(format!("Invalid input for operation: {text}.")).kind("InvalidInput"));
    // Clients express "unset" in several ways.
    let empty = |segment: &Segment| {
        let text = |text: &Option<String>| text.as_ref().is_none_or(String::is_empty);
        text(&segment.network_type)
            && text(&segment.physical_network)
            && segment.segmentation_id.is_none_or(|id| id == 0)
    };
    segments.retain(|segment| !empty(segment));
    let chosen = match (empty(&named), segments.pop()) {
        (true, None) => return Ok(None),
        (false, None) => named,
        (true, Some(only)) if segments.is_empty() => only,
        (true | false, Some(_)) => {
            return Err(Fault::not_implemented("A network of this cloud can have one segment only."));
        }
    };
    if !requester.admin {
        return Err(Fault::forbidden("Only an administrator may set provider attributes of networks."));
    }
    let kind = chosen.network_type.unwrap_or_default();
    let physical = chosen.physical_network.filter(|name| !name.is_empty());
    // Values above `u16` saturate, and are rejected with the other invalid VLAN ids.
    let number = chosen.segmentation_id.filter(|id| *id > 0).map(|id| u16::try_from(id).unwrap_or(u16::MAX));
    match (kind.as_str(), physical, number) {
        (FLAT, Some(physical), None) => Ok(Some(Provider { physical, vlan: None })),
        (FLAT, Some(_), Some(_)) => invalid("a flat network has no provider:segmentation_id".into()),
        (VLAN, Some(physical), Some(vlan)) => Ok(Some(Provider { physical, vlan: Some(vlan) })),
        (VLAN, Some(_), None) => invalid("provider:segmentation_id is needed: the VLAN id".into()),
        (FLAT | VLAN, None, _) => invalid("provider:physical_network is needed".into()),
        (VXLAN, None, None) => Ok(None),
        (VXLAN, ..) => invalid("a vxlan network takes neither a physical network nor a segmentation id".into()),
        ("", ..) => invalid("provider:network_type is needed: flat or vlan".into()),
        (other, ..) => invalid(format!("networks of type '{other}' are not supported: use flat, vlan or vxlan")),
    }
}
