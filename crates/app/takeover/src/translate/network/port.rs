//! Ports and trunks.

use networks::import::Blueprint;
use networks::port::Dhcp;
use networks::trunk::NewSubport;
use networks::{AllowedPair, FixedIp, Holder, Mac, Port, Trunk};

use super::attributes::{AddressRange, Translation, is_up, parse_each, read_number};
use crate::members::{Members, Refusal};
use crate::neutron::{IS_VIP, PortRole};

/// The members that follow from others, or that describe the source's hosts.
const DERIVED: [&str; 9] = [
    "binding:vif_type",
    "binding:vif_details",
    "dns_assignment",
    "qos_network_policy_id",
    "resource_request",
    "trunk_details",
    "ip_allocation",
    "data_plane_status",
    "propagate_uplink_status",
];

/// The id and the addresses of a port, which is all that a gateway's port has.
pub(super) fn read_addresses(members: &Members<'_>, translation: &mut Translation<'_>) -> Result<Port, Refusal> {
    let standard = translation.read_standard(members)?;
    let fixed_ips = translation.read_each(members.list("fixed_ips")?, |fixed| {
        Ok(FixedIp { subnet: fixed.parse("subnet_id")?, address: fixed.parse("ip_address")? })
    })?;
    Ok(Port {
        fixed_ips,
        ..Port::minimal(members.parse("id")?, standard, members.parse("network_id")?, members.parse("mac_address")?)
    })
}

pub(super) fn read_port(members: &Members<'_>, translation: &mut Translation<'_>) -> Result<Port, Refusal> {
    members.ignore(&DERIVED);
    let mut port = read_addresses(members, translation)?;
    port.holder = read_holder(members, PortRole::of(&translation.document.body))?;
    port.admin_state_up = is_up(members)?;
    port.groups = parse_each(members, "security_groups")?;
    port.allowed_pairs =
        translation.read_each(members.list("allowed_address_pairs")?, |pair| read_pair(pair, port.mac))?;
    port.port_security = members.flag("port_security_enabled")?.unwrap_or(true);
    port.dhcp = read_dhcp(members, translation)?;
    port.qos_policy = members.parse_optional("qos_policy_id")?;
    let host = members.text("binding:host_id")?;
    // The host of any other port is where the source has placed its device.
    if port.device_id().is_empty() && members.text("device_owner")? != "trunk:subport" {
        port.requested_node = host.to_owned();
    }
    let profile = members.get("binding:profile");
    if profile.as_object().is_some_and(|profile| !profile.is_empty()) {
        port.binding_profile = profile.to_string();
    }
    port.is_direct = match members.text("binding:vnic_type")? {
        "" | "normal" => false,
        "direct" => true,
        other => {
            return Err(Refusal::new(format_args!(
                "Mainstay does not support the binding:vnic_type {other}. Use normal or direct"
            )));
        }
    };
    if members.flag(IS_VIP)? == Some(true) {
        // Octavia's port only reserves the address. Here it carries the traffic, which the listeners filter.
        let holder = Holder::Free { device_id: String::new(), device_owner: String::new() };
        return Ok(Port { holder, admin_state_up: true, groups: Vec::new(), requested_node: String::new(), ..port });
    }
    // With hardware offload, Open vSwitch does enforce them. They then stay, and the cell refuses the port.
    if port.is_direct && !port.groups.is_empty() && members.text("binding:vif_type")? != "ovs" {
        port.groups.clear();
        translation.translate("it loses its security groups, which no cloud enforces on an SR-IOV port");
    }
    if port.port_security && !port.is_direct && members.get("security_groups").is_null() {
        return Err(Refusal::new(
            "the source has no security groups, and here it would pass no traffic. Disable its port security",
        ));
    }
    Ok(port)
}

fn read_holder(members: &Members<'_>, role: PortRole) -> Result<Holder, Refusal> {
    let device_id = members.text("device_id")?.to_owned();
    let device_owner = members.text("device_owner")?.to_owned();
    match role {
        PortRole::Tenant => Ok(Holder::Free { device_id, device_owner }),
        // Its trunk attaches it.
        PortRole::Subport => Ok(Holder::Free { device_id: String::new(), device_owner }),
        PortRole::Interface => Ok(Holder::Router(members.parse("device_id")?)),
        PortRole::External | PortRole::Agent | PortRole::OtherService => Err(Refusal::new(format_args!(
            "its device {device_id} belongs to {device_owner}, which is not imported. Delete the device, or leave it behind"
        ))),
    }
}

fn read_pair(members: &Members<'_>, own: Mac) -> Result<AllowedPair, Refusal> {
    let AddressRange(address) = members.parse("ip_address")?;
    Ok(AllowedPair {
        address,
        // Neutron shows the port's own address where none was given.
        mac: members.parse_optional::<Mac>("mac_address")?.filter(|mac| *mac != own),
        with_length: members.text("ip_address")?.contains('/'),
    })
}

fn read_dhcp(members: &Members<'_>, translation: &mut Translation<'_>) -> Result<Dhcp, Refusal> {
    let mut host_name = members.text("dns_name")?;
    if host_name.ends_with('.') {
        host_name = host_name.split('.').next().unwrap_or_default();
        translation.translate(format_args!("its dns_name becomes {host_name}, without the domain"));
    }
    let mut dhcp =
        Dhcp { host_name: host_name.to_owned(), domain: members.text("dns_domain")?.to_owned(), ..Dhcp::default() };
    for option in members.list("extra_dhcp_opts")?.iter().map(Members::new) {
        let options =
            if option.number::<u8>("ip_version")? == Some(6) { &mut dhcp.options_v6 } else { &mut dhcp.options };
        options.insert(option.parse("opt_name")?, option.text("opt_value")?.to_owned());
        translation.leave_unread(&option);
    }
    Ok(dhcp)
}

pub(super) fn read_trunk(members: &Members<'_>, translation: &mut Translation<'_>) -> Result<Blueprint, Refusal> {
    let subports =
        translation.read_each(members.list("sub_ports")?, |subport| match subport.text("segmentation_type")? {
            "vlan" => {
                Ok(NewSubport { port: subport.parse("port_id")?, vlan: read_number(subport, "segmentation_id")? })
            }
            other => Err(Refusal::new(format_args!("a subport has the segmentation_type {other}. Use vlan"))),
        })?;
    let trunk = Trunk {
        id: members.parse("id")?,
        standard: translation.read_standard(members)?,
        parent: members.parse("port_id")?,
        admin_state_up: is_up(members)?,
    };
    Ok(Blueprint::Trunk { trunk, subports })
}
