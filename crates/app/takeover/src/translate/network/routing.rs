//! Routers, floating IPs and port forwardings.

use networks::floating::Target;
use networks::floating::forwarding::{PortForwarding, PortMapping, PortRange, Transport};
use networks::import::Blueprint;
use networks::router::Gateway;
use networks::{FloatingIp, Port, Router};

use super::attributes::{Translation, is_up};
use super::port::read_addresses;
use crate::members::{Members, Refusal};
use crate::neutron::{EXTERNAL_PORT, FORWARDINGS};

fn read_external_port(members: &Members<'_>, translation: &mut Translation<'_>) -> Result<Port, Refusal> {
    let port = members.get(EXTERNAL_PORT);
    if port.is_null() {
        return Err(Refusal::new(
            "Neutron does not list its port on the external network. If it is new, repeat the command",
        ));
    }
    if port["qos_policy_id"].is_string() {
        translation.leave("the QoS policy of its port on the external network is not imported");
    }
    read_addresses(&Members::new(port), translation)
}

pub(super) fn read_router(members: &Members<'_>, translation: &mut Translation<'_>) -> Result<Blueprint, Refusal> {
    // The gateway repeats the QoS policy.
    members.ignore(&["availability_zones", "gw_port_id", "ha_vr_id", "qos_policy_id"]);
    if members.list("external_gateways")?.len() > 1 {
        return Err(Refusal::new("it has several gateways, and Mainstay's routers have one. Remove the others"));
    }
    for mode in ["distributed", "ha"] {
        if members.flag(mode)? == Some(true) {
            translation.translate(format_args!(
                "the API no longer shows its attribute {mode}: every router is distributed and fails over"
            ));
        }
    }
    let info = Members::new(members.get("external_gateway_info"));
    // The port has the addresses.
    info.ignore(&["external_fixed_ips"]);
    let snat = info.flag("enable_snat")?.unwrap_or(true);
    let qos_policy = info.parse_optional("qos_policy_id")?;
    let gateway = info.parse_optional("network_id")?.map(|network| Gateway { network, snat, qos_policy });
    translation.leave_unread(&info);
    let router = Router {
        id: members.parse("id")?,
        standard: translation.read_standard(members)?,
        admin_state_up: is_up(members)?,
        zone_hints: members.decode("availability_zone_hints")?,
        gateway,
        routes: translation.read_routes(members.list("routes")?)?,
    };
    let gateway_port = gateway.map(|_| read_external_port(members, translation)).transpose()?.map(Box::new);
    Ok(Blueprint::Router { router, gateway_port })
}

pub(super) fn read_floating_ip(
    members: &Members<'_>,
    translation: &mut Translation<'_>,
) -> Result<FloatingIp, Refusal> {
    members.ignore(&["port_details", "qos_network_policy_id", "router_id", "distributed"]);
    if members.list("port_forwardings")?.len() > members.list(FORWARDINGS)?.len() {
        return Err(Refusal::new(
            "Neutron does not list all of its port forwardings. If they have just changed, repeat the command",
        ));
    }
    let standard = translation.read_standard(members)?;
    let read_target = |object: &Members<'_>, port: &str, address: &str| {
        // The cell looks up the port's own project.
        let project = standard.project.clone();
        Ok::<_, Refusal>(Target {
            port: object.parse(port)?,
            project,
            fixed: object.parse(address)?,
            router: members.parse("router_id")?,
        })
    };
    let is_associated = !members.text("port_id")?.is_empty();
    let target = is_associated.then(|| read_target(members, "port_id", "fixed_ip_address")).transpose()?;
    let forwardings = translation.read_each(members.list(FORWARDINGS)?, |forwarding| {
        forwarding.ignore(&["project_id", "tenant_id", "floatingip_id", "revision_number", "created_at", "updated_at"]);
        Ok(PortForwarding {
            id: forwarding.parse("id")?,
            target: read_target(forwarding, "internal_port_id", "internal_ip_address")?,
            ports: read_mapping(forwarding)?,
            description: forwarding.text("description")?.to_owned(),
        })
    })?;
    Ok(FloatingIp {
        id: members.parse("id")?,
        standard,
        network: members.parse("floating_network_id")?,
        port: read_external_port(members, translation)?.id,
        address: members.parse("floating_ip_address")?,
        target,
        forwardings,
        dns_name: members.text("dns_name")?.to_owned(),
        dns_domain: members.text("dns_domain")?.to_owned(),
        qos_policy: members.parse_optional("qos_policy_id")?,
    })
}

fn read_mapping(members: &Members<'_>) -> Result<PortMapping, Refusal> {
    let protocol = match members.text("protocol")? {
        "tcp" | "6" => Transport::Tcp,
        "udp" | "17" => Transport::Udp,
        other => {
            return Err(Refusal::new(format_args!(
                "it forwards {other}, and Mainstay only TCP and UDP. Delete that forwarding"
            )));
        }
    };
    Ok(PortMapping {
        protocol,
        external: read_ports(members, "external_port")?,
        internal: read_ports(members, "internal_port")?,
    })
}

fn read_ports(members: &Members<'_>, name: &str) -> Result<PortRange, Refusal> {
    let single = members.number::<u32>(name)?;
    let range = members.text(&format!("{name}_range"))?;
    let (first, last) = range.split_once(':').unwrap_or((range, range));
    let ends = first.parse().ok().or(single).zip(last.parse().ok().or(single));
    let ports = ends.and_then(|(first, last)| PortRange::new(first, last));
    ports.ok_or_else(|| Refusal::new(format_args!("a port forwarding has no valid {name}. Delete it")))
}
