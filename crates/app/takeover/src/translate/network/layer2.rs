//! Networks, and their subnets with pools and scopes.

use std::net::IpAddr;

use networks::address::{self, Pool};
use networks::network::{MTU_DEFAULT, MTU_MAX};
use networks::{AddressScope, FINISHED_TAG, Ipv6Mode, Network, Provider, Subnet, SubnetPool};

use super::attributes::{Translation, is_open, is_shared, is_up, parse_each, read_number, read_pools};
use crate::members::{Members, Refusal};
use crate::neutron::{AGENT_PORTS, OCCUPIED};
use crate::options::Options;

pub(super) fn read_network(
    members: &Members<'_>,
    options: &Options,
    translation: &mut Translation<'_>,
) -> Result<Network, Refusal> {
    members.ignore(&[
        "subnets",
        "availability_zones",
        "ipv4_address_scope",
        "ipv6_address_scope",
        "l2_adjacency",
        "ha",
    ]);
    for feature in ["vlan_transparent", "qinq", "pvlan"] {
        if members.flag(feature)? == Some(true) {
            return Err(Refusal::new(format_args!("Mainstay does not support {feature}. Use an ordinary network")));
        }
    }
    let mtu = members.number::<u16>("mtu")?.filter(|mtu| *mtu > 0).unwrap_or(MTU_DEFAULT);
    if mtu > MTU_MAX {
        translation.translate(format_args!("its MTU becomes {MTU_MAX}, the largest that nodes support"));
    }
    if !members.list(AGENT_PORTS)?.is_empty() {
        translation.translate(
            "the ports of Neutron's agents are not imported: nodes serve DHCP, DNS, metadata and routing without ports",
        );
    }
    let external = members.flag("router:external")?.unwrap_or(false);
    Ok(Network {
        id: members.parse("id")?,
        standard: translation.read_standard(members)?,
        admin_state_up: is_up(members)?,
        shared: is_shared(members)?,
        mtu: mtu.min(MTU_MAX),
        port_security: members.flag("port_security_enabled")?.unwrap_or(true),
        host_address: None,
        zone_hints: members.decode("availability_zone_hints")?,
        dns_domain: members.text("dns_domain")?.to_owned(),
        external,
        is_restricted: external && !is_open(members, "router:external", "access_as_external")?,
        is_default: members.flag("is_default")? == Some(true) && external,
        provider: read_segment(members, options, translation)?,
        qos_policy: members.parse_optional("qos_policy_id")?,
    })
}

fn read_segment(
    network: &Members<'_>,
    options: &Options,
    translation: &mut Translation<'_>,
) -> Result<Option<Provider>, Refusal> {
    let listed = match network.list("segments")? {
        [] => None,
        [only] => Some(Members::new(only)),
        [..] => {
            return Err(Refusal::new(
                "it has several segments, and Mainstay's networks have one. Use a network for each",
            ));
        }
    };
    let segment = listed.as_ref().unwrap_or(network);
    segment.ignore(&["provider:segmentation_id"]);
    let vlan = match segment.text("provider:network_type")? {
        "flat" => None,
        "vlan" => Some(read_number(segment, "provider:segmentation_id")?),
        overlay @ ("vxlan" | "geneve" | "gre" | "local") => {
            translation
                .translate(format_args!("its {overlay} segment becomes a VXLAN segment of the cell, with a new VNI"));
            return Ok(None);
        }
        // Taking a physical network for an overlay would disconnect its guests.
        "" => {
            return Err(Refusal::new(
                "Neutron does not show its provider:network_type. Check the policy for the login",
            ));
        }
        other => return Err(Refusal::new(format_args!("Mainstay does not support networks of the type {other}"))),
    };
    if translation.document.project.is_some() {
        translation.leave("a commit leaves the empty network in the source, which would otherwise give its segment to another project");
    }
    let name: String = segment.parse("provider:physical_network")?;
    let physical = options.physnets.get(&name).unwrap_or(&name).clone();
    if physical != name {
        translation.translate(format_args!("its physical network {name} becomes {physical}"));
    }
    Ok(Some(Provider { physical, vlan }))
}

pub(super) fn read_subnet(members: &Members<'_>, translation: &mut Translation<'_>) -> Result<Subnet, Refusal> {
    members.ignore(&["ip_version", "router:external", "shared"]);
    if members.text("subnetpool_id")? == "prefix_delegation" {
        return Err(Refusal::new("Mainstay does not support prefix delegation. Use a subnet with a fixed prefix"));
    }
    let mut pools = read_pools(members, "allocation_pools")?;
    let occupied: Vec<Pool> = parse_each::<IpAddr>(members, OCCUPIED)?.into_iter().map(Pool::from).collect();
    if translation.document.project.is_none() {
        pools.clear();
        translation.translate("its allocation pools start empty. `prepare --addresses` hands a range over to the cell");
    } else if !occupied.is_empty() {
        pools = address::subtract(&pools, &occupied);
        translation.translate("its allocation pools lose the addresses of the ports that stay in the source");
    }
    Ok(Subnet {
        id: members.parse("id")?,
        standard: translation.read_standard(members)?,
        network: members.parse("network_id")?,
        cidr: members.parse("cidr")?,
        gateway: members.parse_optional("gateway_ip")?,
        dhcp: members.flag("enable_dhcp")?.unwrap_or(true),
        pools,
        name_servers: parse_each(members, "dns_nameservers")?,
        routes: translation.read_routes(members.list("host_routes")?)?,
        ra_mode: read_mode(members, "ipv6_ra_mode")?,
        address_mode: read_mode(members, "ipv6_address_mode")?,
        subnet_pool: members.parse_optional("subnetpool_id")?,
        service_types: members.decode("service_types")?,
    })
}

fn read_mode(members: &Members<'_>, name: &str) -> Result<Option<Ipv6Mode>, Refusal> {
    match members.text(name)? {
        "" => Ok(None),
        "slaac" => Ok(Some(Ipv6Mode::Slaac)),
        "dhcpv6-stateless" => Ok(Some(Ipv6Mode::DhcpStateless)),
        "dhcpv6-stateful" => Ok(Some(Ipv6Mode::DhcpStateful)),
        other => Err(Refusal::new(format_args!("Mainstay does not support the {name} {other}"))),
    }
}

pub(super) fn read_pool(members: &Members<'_>, translation: &mut Translation<'_>) -> Result<SubnetPool, Refusal> {
    if translation.document.project.is_none() {
        translation
            .translate(format_args!("the cell allocates no new subnets from it, until it has the tag {FINISHED_TAG}"));
    }
    Ok(SubnetPool {
        id: members.parse("id")?,
        standard: translation.read_standard(members)?,
        ipv6: read_number::<u8>(members, "ip_version")? == 6,
        prefixes: parse_each(members, "prefixes")?,
        min_length: read_number(members, "min_prefixlen")?,
        default_length: read_number(members, "default_prefixlen")?,
        max_length: read_number(members, "max_prefixlen")?,
        quota: members.number("default_quota")?,
        shared: is_shared(members)?,
        is_default: members.flag("is_default")?.unwrap_or(false),
        scope: members.parse_optional("address_scope_id")?,
    })
}

pub(super) fn read_scope(members: &Members<'_>, translation: &mut Translation<'_>) -> Result<AddressScope, Refusal> {
    translation
        .translate("it only prevents overlapping pools: routers neither separate scopes nor omit SNAT within one");
    Ok(AddressScope {
        id: members.parse("id")?,
        standard: translation.read_standard(members)?,
        ipv6: read_number::<u8>(members, "ip_version")? == 6,
        shared: is_shared(members)?,
    })
}
