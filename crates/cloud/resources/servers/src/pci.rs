//! A server's PCI devices: those that its flavor names by alias, and a virtual function for each direct port.

use std::collections::BTreeMap;
use std::sync::Arc;

use networks::{Network, Port, PortRequest, Provider};
use node_spec::hardware::Properties;
use node_spec::numa::{AFFINITY_CELLS, PCI_AFFINITY, format_cell_trait};
use node_spec::pci::{Alias, DEVICES_MAX, DirectNic, FUNCTION_CLASS_PREFIX, function_class, port_group};
use placement::RequestGroup;
use placement::catalog::CatalogKind;
use store::{DecodeError, Reader};

use crate::flavor::Flavor;
use crate::pci_alias::parse;
use crate::request_groups;
use crate::server::{Nic, Server};

pub use crate::pci_alias::ALIAS_KEY;

/// The aliases of a flavor that was validated when its server was accepted.
fn aliases(flavor: &Flavor) -> BTreeMap<Alias, usize> {
    flavor.extra_specs.get(ALIAS_KEY).and_then(|value| parse(value).ok()).unwrap_or_default()
}

/// A request group for each device of a flavor.
pub(crate) fn flavor_groups(flavor: &Flavor) -> Vec<RequestGroup> {
    let of = |(alias, count): (Alias, usize)| (0..count).map(move |index| unit(alias.group(index), alias.class()));
    aliases(flavor).into_iter().flat_map(of).collect()
}

/// Ties `devices` to the NUMA cells of their server, if its flavor or its image demands that.
pub(crate) fn add_affinity(flavor: &Flavor, image: &Properties, devices: &mut [RequestGroup]) {
    let policies = [flavor.extra_specs.get("hw:pci_numa_affinity_policy"), image.get(PCI_AFFINITY)];
    let is_strict = |policy: &String| matches!(&*policy.trim().to_ascii_lowercase(), "required" | "legacy" | "socket");
    if policies.into_iter().flatten().any(is_strict) {
        for device in devices {
            device.affinity = (0..AFFINITY_CELLS).map(format_cell_trait).collect();
        }
    }
}

fn unit(name: String, class: String) -> RequestGroup {
    RequestGroup { name, resources: BTreeMap::from([(class, 1)]), ..RequestGroup::default() }
}

/// The direct ports among `nics`. An unreadable port fails the step that binds it.
fn direct_ports(reader: &Reader<'_>, nics: &[Nic]) -> Vec<Arc<Port>> {
    let existing = nics.iter().filter_map(|nic| match nic.port {
        PortRequest::Port(id) => reader.shared::<Port>(&id).ok().flatten(),
        PortRequest::Network { .. } => None,
    });
    existing.map(|(port, _)| port).filter(|port| port.is_direct).collect()
}

fn provider(reader: &Reader<'_>, port: &Port) -> Result<Option<Provider>, DecodeError> {
    Ok(reader.shared::<Network>(&port.network)?.and_then(|(network, _)| network.provider.clone()))
}

/// A request group for each direct port among `nics`.
pub(crate) fn port_groups(reader: &Reader<'_>, nics: &[Nic]) -> Vec<RequestGroup> {
    let group = |port: &Arc<Port>| {
        // No node has functions on a network without a name.
        let physical = provider(reader, port).ok().flatten().map(|it| it.physical).unwrap_or_default();
        unit(port_group(port.id), function_class(&physical))
    };
    direct_ports(reader, nics).iter().map(group).collect()
}

/// The NICs of the direct ones among a server's ports.
pub(crate) fn direct_nics(reader: &Reader<'_>, ports: &[Port]) -> Result<Vec<DirectNic>, DecodeError> {
    let nic = |port: &Port| {
        let vlan = provider(reader, port)?.and_then(|provider| provider.vlan);
        Ok(DirectNic { port: port.id, mac: port.mac.to_string(), vlan, spoof_check: port.port_security })
    };
    ports.iter().filter(|port| port.is_direct).map(nic).collect()
}

/// Why an extra spec is invalid, if it requests devices by their resource class.
pub(crate) fn class_error(key: &str, value: &str) -> Option<String> {
    let class = crate::resource_specs::parse_class(key).filter(|_| value.parse::<u64>() != Ok(0))?;
    let fix = match class.strip_prefix(Alias::CLASS_PREFIX) {
        Some(alias) => format!("use {ALIAS_KEY}={}:{value}", alias.to_ascii_lowercase()),
        None if class.starts_with(FUNCTION_CLASS_PREFIX) => "use a port of binding:vnic_type 'direct'".to_owned(),
        None => return None,
    };
    Some(format!("The extra spec {key} would claim a PCI device without attaching it: {fix} instead."))
}

/// Rejects a flavor that requests devices by their resource class. Release 0.1.0 may have stored one.
pub(crate) fn check_classes(flavor: &Flavor) -> Result<(), String> {
    flavor.extra_specs.iter().find_map(|(key, value)| class_error(key, value)).map_or(Ok(()), Err)
}

/// Rejects a direct port of a server that uses a reservation.
pub(crate) fn refuse_reservation(reader: &Reader<'_>, nics: &[Nic]) -> Result<(), String> {
    direct_ports(reader, nics).first().map_or(Ok(()), |port| {
        Err(format!(
            "The port {} is of binding:vnic_type 'direct', and a reservation holds no virtual functions. Create the \
             server without the hint 'reservation'.",
            port.id
        ))
    })
}

/// Rejects an alias that no node has ever offered, a request by resource class, and too many devices.
pub fn check(reader: &Reader<'_>, flavor: &Flavor, nics: &[Nic]) -> Result<(), String> {
    check_classes(flavor)?;
    let groups = [flavor_groups(flavor), port_groups(reader, nics)].concat();
    request_groups::check(&groups)?;
    if groups.len() > DEVICES_MAX {
        return Err(format!("A server has at most {DEVICES_MAX} PCI devices and direct ports."));
    }
    match aliases(flavor).into_keys().find(|alias| !CatalogKind::Class.is_known(reader, &alias.class())) {
        Some(alias) => Err(format!(
            "PCI alias {alias} is not defined: no node offers a device with it. Correct {ALIAS_KEY} of the flavor, or \
             name the device in a node's offers file; `mainstay status` shows named devices that are not offered."
        )),
        None => Ok(()),
    }
}

/// Whether a server has a device, whose state can be neither migrated nor saved.
pub fn has_devices(reader: &Reader<'_>, server: &Server) -> bool {
    !aliases(&server.flavor).is_empty() || !direct_ports(reader, &server.nics).is_empty()
}

/// Rejects attaching or detaching a direct port.
pub(crate) fn refuse_hotplug(port: &Port) -> Result<(), String> {
    if !port.is_direct {
        return Ok(());
    }
    Err(format!(
        "The port {} is of binding:vnic_type 'direct', and cannot be attached to or detached from an existing server. \
         Create the server with it.",
        port.id
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn device_is_not_requested_by_its_resource_class() {
        let check = |key: &str, value: &str| {
            let extra_specs = BTreeMap::from([(key.to_owned(), value.to_owned())]);
            let result = check_classes(&Flavor { extra_specs, ..Flavor::plain("1", "one", 1, 512, 1) });
            assert_eq!(result.clone().err(), crate::needs::validation_error(key, value));
            result
        };
        assert!(check("resources:CUSTOM_PCI_GPU", "2").unwrap_err().contains("use pci_passthrough:alias=gpu:2"));
        assert!(check("resources:CUSTOM_VF_WIRE", "1").unwrap_err().contains("'direct'"));
        assert!(check("resources:CUSTOM_PCI_GPU", "0").is_ok() && check("resources:CUSTOM_CARD", "1").is_ok());
    }

    #[test]
    fn each_device_of_a_flavor_is_a_request_group() {
        let extra_specs = BTreeMap::from([(ALIAS_KEY.to_owned(), " GPU : 1, nic:1,gpu:1, none:0,".to_owned())]);
        let groups = flavor_groups(&Flavor { extra_specs, ..Flavor::plain("1", "one", 1, 512, 1) });
        assert_eq!(
            groups.iter().map(|group| &*group.name).collect::<Vec<_>>(),
            ["pci:gpu:0", "pci:gpu:1", "pci:nic:0"]
        );
        assert_eq!(groups[0].resources["CUSTOM_PCI_GPU"], 1);
        assert!(["gpu", "gpu:-1", "gpu:many", "a b:1", "gpu:9,nic:8"].iter().all(|value| parse(value).is_err()));
    }
}
