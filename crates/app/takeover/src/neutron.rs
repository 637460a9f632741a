//! Neutron's collections and device owners, and the members that the reader adds to its documents.

use networks::address::Pool;
use serde_json::Value;

use crate::document::{Document, ItemKind};
use crate::json::{get_list, get_text};
use crate::source::Call;

/// The RBAC policies that share the resource.
pub(crate) const POLICIES: &str = "mainstay:policies";
/// The port of a router's gateway, or of a floating IP.
pub(crate) const EXTERNAL_PORT: &str = "mainstay:external_port";
/// The port ids of a router's interfaces. A floating IP has those of its router.
pub(crate) const INTERFACES: &str = "mainstay:interfaces";
/// A floating IP's port forwardings, with all their members.
pub(crate) const FORWARDINGS: &str = "mainstay:port_forwardings";
/// The ids of a network's ports that belong to Neutron's agents.
pub(crate) const AGENT_PORTS: &str = "mainstay:agent_ports";
/// The projects that must be cut over with the resource, each with the reason.
pub(crate) const LINKS: &str = "mainstay:links";
/// The reason why the resource is neither imported nor changed.
pub(crate) const STAYS: &str = "mainstay:stays";
/// Whether a resource that stays in the source refers to it.
pub(crate) const IS_NEEDED: &str = "mainstay:is_needed";
/// Whether a port is on an overlay network.
pub(crate) const IS_ON_OVERLAY: &str = "mainstay:is_on_overlay";
/// The addresses of a physical subnet whose ports stay in the source.
pub(crate) const OCCUPIED: &str = "mainstay:occupied";
/// Whether the fence also takes a port's MAC and IP addresses.
pub(crate) const IS_VACATED: &str = "mainstay:is_vacated";
/// Whether a port has the VIP of an imported load balancer.
pub(crate) const IS_VIP: &str = "mainstay:is_vip";
/// Whether a port connects the amphora of an imported load balancer. It is fenced and deleted, but not imported.
pub(crate) const IS_OF_AMPHORA: &str = "mainstay:is_of_amphora";

/// The names of a type of resource in Neutron's API.
pub(crate) struct Collection {
    pub(crate) kind: ItemKind,
    pub(crate) path: &'static str,
    /// The member of a response that has one resource.
    pub(crate) singular: &'static str,
    pub(crate) plural: &'static str,
    /// The extension that provides it; empty for the core API.
    pub(crate) extension: &'static str,
}

macro_rules! collections {
    ($($kind:ident: $path:literal, $singular:literal, $plural:literal, $extension:literal;)*) => {
        &[$(Collection { kind: ItemKind::$kind, path: $path, singular: $singular, plural: $plural, extension: $extension }),*]
    };
}

/// The resources that both clouds can have at once.
pub(crate) const SHARABLE: &[Collection] = collections! {
    Network: "networks", "network", "networks", "";
    Subnet: "subnets", "subnet", "subnets", "";
    SubnetPool: "subnetpools", "subnetpool", "subnetpools", "subnet_allocation";
    AddressScope: "address-scopes", "address_scope", "address_scopes", "address-scope";
    QosPolicy: "qos/policies", "policy", "policies", "qos";
    SecurityGroup: "security-groups", "security_group", "security_groups", "security-group";
    AddressGroup: "address-groups", "address_group", "address_groups", "address-group";
};

/// The resources that have addresses, and so are in one cloud at a time.
pub(crate) const EXCLUSIVE: &[Collection] = collections! {
    Port: "ports", "port", "ports", "";
    Trunk: "trunks", "trunk", "trunks", "trunk";
    Router: "routers", "router", "routers", "router";
    FloatingIp: "floatingips", "floatingip", "floatingips", "router";
};

impl Collection {
    pub(crate) fn find(kind: ItemKind) -> Option<&'static Collection> {
        SHARABLE.iter().chain(EXCLUSIVE).find(|collection| collection.kind == kind)
    }

    pub(crate) fn to_call(&self, id: &str) -> Call {
        Call::network(self.path).segment(id)
    }
}

/// The purpose of a port, by its `device_owner`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PortRole {
    /// A server's NIC, or a port that a user manages.
    Tenant,
    /// A subport of a trunk.
    Subport,
    /// An interface of a legacy, distributed or highly available router.
    Interface,
    /// It has the address of a gateway or a floating IP.
    External,
    /// It implements DHCP, metadata, DVR, VRRP or health checks. Nodes need no ports for those.
    Agent,
    /// It belongs to a service that is not imported.
    OtherService,
}

impl PortRole {
    pub(crate) fn of(port: &Value) -> PortRole {
        const SERVICES: [&str; 6] = ["network:", "neutron:", "Octavia", "ovn-lb-hm:", "manila:", "baremetal:"];
        match get_text(port, "device_owner") {
            _ if port[IS_VIP] == true => PortRole::Tenant,
            "trunk:subport" => PortRole::Subport,
            // A user may prepare a port for a router.
            "network:router_interface" if get_text(port, "device_id").is_empty() => PortRole::Tenant,
            "network:router_interface"
            | "network:router_interface_distributed"
            | "network:ha_router_replicated_interface" => PortRole::Interface,
            "network:router_gateway" | "network:floatingip" => PortRole::External,
            "network:dhcp"
            | "network:distributed"
            | "ovn-lb-hm:distributed"
            | "network:router_ha_interface"
            | "network:router_centralized_snat"
            | "network:floatingip_agent_gateway" => PortRole::Agent,
            owner if SERVICES.iter().any(|prefix| owner.starts_with(prefix)) => PortRole::OtherService,
            _ => PortRole::Tenant,
        }
    }
}

/// The owner. Neutron's own resources have none.
pub(crate) fn find_project(object: &Value) -> Option<&str> {
    [get_text(object, "project_id"), get_text(object, "tenant_id")].into_iter().find(|id| !id.is_empty())
}

/// Whether a network has a segment that both clouds can reach.
pub(crate) fn is_physical(network: &Value) -> bool {
    let mut segments = get_list(network, "segments").iter().chain([network]);
    segments.any(|segment| matches!(get_text(segment, "provider:network_type"), "flat" | "vlan"))
}

/// Whether the resource is neither imported nor changed.
pub(crate) fn stays(document: &Document) -> bool {
    document.body[STAYS].is_string()
}

/// A list of allocation pools. `None` if it is malformed.
pub(crate) fn parse_pools(pools: &Value) -> Option<Vec<Pool>> {
    let parse = |pool: &Value| Pool::new(get_text(pool, "start").parse().ok()?, get_text(pool, "end").parse().ok()?);
    pools.as_array()?.iter().map(parse).collect()
}

/// The reverse of [`parse_pools`].
pub(crate) fn format_pools(pools: &[Pool]) -> Value {
    pools.iter().map(|pool| serde_json::json!({ "start": pool.first(), "end": pool.last() })).collect()
}

/// The document of addresses that leave the allocation pools of a shared subnet: with `project`, or else for good.
pub(crate) fn describe_addresses(subnet: &Document, project: Option<&str>, ranges: &[Pool]) -> Document {
    let suffix = project.map(str::to_owned).or_else(|| ranges.first().map(Pool::to_string)).unwrap_or_default();
    let body = serde_json::json!({
        "name": subnet.name(),
        "subnet_id": subnet.id,
        "network_id": subnet.body["network_id"],
        "project_id": find_project(&subnet.body),
        "allocation_pools": subnet.body["allocation_pools"],
        "ranges": format_pools(ranges),
    });
    Document {
        kind: ItemKind::AddressRange,
        id: format!("{}/{suffix}", subnet.id),
        project: project.map(str::to_owned),
        body,
    }
}
