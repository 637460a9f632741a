//! Converts the first releases' log descriptions of guests and networks to the current messages.
//!
//! Do not add to this module: those descriptions lack every later attribute, which reads as its default.

#![expect(clippy::needless_update, reason = "attributes added later must not require changes here")]

use node_spec::message::{Result, decode_error};
use proto::agent::state::v1 as first;
use proto::agent::v1 as message;

pub(crate) fn guest(spec: first::GuestSpec) -> message::GuestSpec {
    let format = match spec.image_format() {
        // The very first release supported two formats.
        first::ImageFormat::Unspecified if spec.image_qcow2 => message::ImageFormat::Qcow2,
        first::ImageFormat::Unspecified | first::ImageFormat::Raw => message::ImageFormat::Raw,
        first::ImageFormat::Qcow2 => message::ImageFormat::Qcow2,
        first::ImageFormat::Vmdk => message::ImageFormat::Vmdk,
        first::ImageFormat::Vhd => message::ImageFormat::Vhd,
        first::ImageFormat::Vhdx => message::ImageFormat::Vhdx,
        first::ImageFormat::Vdi => message::ImageFormat::Vdi,
        first::ImageFormat::Iso => message::ImageFormat::Iso,
    };
    let nic = |nic: first::Nic| message::Nic {
        port: nic.port,
        network: nic.network,
        mac: nic.mac,
        mtu: nic.mtu,
        ..message::Nic::default()
    };
    let image = message::ImageRef {
        sha256: spec.image_sha256,
        format: format.into(),
        size_bytes: spec.image_bytes,
        virtual_size_bytes: spec.image_virtual_bytes,
        packed: spec.image_packed,
        ..message::ImageRef::default()
    };
    message::GuestSpec {
        id: spec.id,
        name: spec.name,
        vcpus: spec.vcpus,
        memory_mib: spec.memory_mib,
        disk_gib: spec.disk_gib,
        image: Some(image),
        nics: spec.nics.into_iter().map(nic).collect(),
        meta_data: spec.meta_data,
        network_data: spec.network_data,
        user_data: spec.user_data,
        config_drive: spec.config_drive,
        hardware: spec.hardware,
        ..message::GuestSpec::default()
    }
}

pub(crate) fn network(network: first::Network) -> message::NetworkState {
    let interface = |interface: first::RouterInterface| message::RouterInterface {
        router: interface.router,
        address: interface.address,
        mac: interface.mac,
        ..message::RouterInterface::default()
    };
    message::NetworkState {
        id: network.id,
        revision: network.revision,
        name: network.name,
        mtu: network.mtu,
        subnets: network.subnets.into_iter().map(subnet).collect(),
        routers: network.routers.into_iter().map(interface).collect(),
        host_access: network.host_access,
        host_address: network.host_address,
        ..message::NetworkState::default()
    }
}

fn subnet(subnet: first::Subnet) -> message::SubnetState {
    let routes = subnet.route_destinations.into_iter().zip(subnet.route_next_hops);
    message::SubnetState {
        cidr: subnet.cidr,
        gateway: subnet.gateway,
        dhcp: subnet.dhcp,
        dhcpv6: subnet.dhcpv6,
        dns: subnet.dns,
        routes: routes.map(|(destination, next_hop)| message::Route { destination, next_hop }).collect(),
        ..message::SubnetState::default()
    }
}

pub(crate) fn port(port: first::Port) -> Result<message::PortState> {
    let document = |file: first::Document| message::MetadataFile { path: file.path, content: file.content };
    Ok(message::PortState {
        id: port.id,
        guest: port.guest,
        mac: port.mac,
        addresses: port.addresses,
        allowed_pairs: port.allowed_pairs,
        host_name: port.host_name,
        secured: port.secured,
        rules: port.rules.into_iter().map(rule).collect::<Result<_>>()?,
        metadata: port.metadata.into_iter().map(document).collect(),
        network: port.network,
        revision: port.revision,
        ..message::PortState::default()
    })
}

fn rule(rule: first::Rule) -> Result<message::Rule> {
    use first::RuleProtocol as From;
    use message::rule::Protocol as To;
    let ports = message::PortRange { from: rule.first, to: rule.second };
    // Type and code were written plus one; 0: any.
    let icmp = message::Icmp { r#type: rule.first.checked_sub(1), code: rule.second.checked_sub(1) };
    let protocol = match From::try_from(rule.protocol) {
        Ok(From::Any) => None,
        Ok(From::Tcp) => Some(To::Tcp(ports)),
        Ok(From::Udp) => Some(To::Udp(ports)),
        Ok(From::Icmp) => Some(To::Icmp(icmp)),
        Ok(From::Number) => Some(To::Number(rule.first)),
        Ok(From::Unspecified) | Err(_) => return Err(decode_error("a rule without a protocol")),
    };
    let remote = rule.remote.map(|remote| match remote {
        first::rule::Remote::Prefix(prefix) => message::rule::Remote::Prefix(prefix),
        first::rule::Remote::Group(group) => message::rule::Remote::Group(group),
    });
    Ok(message::Rule { egress: rule.egress, ipv6: rule.ipv6, protocol, remote, ..message::Rule::default() })
}

pub(crate) fn group(group: first::Group) -> message::GroupState {
    let first::Group { id, revision, hosts_v4, hosts_v6, ranges } = group;
    message::GroupState { id, revision, hosts_v4, hosts_v6, ranges, ..message::GroupState::default() }
}
