//! Decides which of Neutron's resources are shared and which projects depend on each other, and makes each document
//! self-contained. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use networks::address::{self, Pool};
use serde_json::Value;

use crate::document::{Document, Inventory, ItemKind, Key};
use crate::json::{get_list, get_text};
use crate::neutron::{
    AGENT_PORTS, EXTERNAL_PORT, FORWARDINGS, INTERFACES, IS_NEEDED, IS_ON_OVERLAY, IS_VACATED, IS_VIP, LINKS, OCCUPIED,
    POLICIES, PortRole, SHARABLE, STAYS, describe_addresses, is_physical, parse_pools, stays,
};

/// The members that name another resource, in a body or in one of its parts.
const REFERENCES: [(&str, ItemKind); 10] = [
    ("network_id", ItemKind::Network),
    ("floating_network_id", ItemKind::Network),
    ("subnetpool_id", ItemKind::SubnetPool),
    ("address_scope_id", ItemKind::AddressScope),
    ("qos_policy_id", ItemKind::QosPolicy),
    ("remote_group_id", ItemKind::SecurityGroup),
    ("remote_address_group_id", ItemKind::AddressGroup),
    ("port_id", ItemKind::Port),
    ("internal_port_id", ItemKind::Port),
    ("router_id", ItemKind::Router),
];

/// The resources that `document` cannot exist without. A network and its subnets refer to each other.
fn list_references(document: &Document) -> Vec<Key> {
    let body = &document.body;
    let parts = ["security_group_rules", "sub_ports", FORWARDINGS].into_iter().flat_map(|name| get_list(body, name));
    let mut keys = Vec::new();
    for object in parts.chain([body, &body["external_gateway_info"]]) {
        keys.extend(REFERENCES.iter().filter_map(|(name, kind)| Some(Key::new(*kind, object[*name].as_str()?))));
    }
    for (name, kind) in [("security_groups", ItemKind::SecurityGroup), ("subnets", ItemKind::Subnet)] {
        // The group of a VIP is Octavia's own.
        let ids = get_list(body, name).iter().filter(|_| body[IS_VIP] != true);
        keys.extend(ids.filter_map(|id| Some(Key::new(kind, id.as_str()?))));
    }
    if PortRole::of(body) == PortRole::Interface {
        keys.push(Key::new(ItemKind::Router, get_text(body, "device_id")));
    }
    keys
}

/// The documents that `is_root` accepts, and all that they refer to, directly or not.
fn find_closure(all: &Inventory, is_root: impl Fn(&Document) -> bool) -> BTreeSet<Key> {
    let mut pending: Vec<Key> = all.iter().filter(|document| is_root(document)).map(Document::key).collect();
    let mut found = BTreeSet::new();
    while let Some(key) = pending.pop() {
        if let Some(document) = all.get(key.kind, &key.id)
            && found.insert(key)
        {
            pending.extend(list_references(document));
        }
    }
    found
}

fn append(body: Option<&mut Value>, name: &str, value: Value) {
    let Some(body) = body else { return };
    match body[name].as_array_mut() {
        Some(values) => values.push(value),
        None => body[name] = Value::Array(vec![value]),
    }
}

/// Adds the RBAC policies to their objects, and removes the project from the documents that `prepare` imports.
pub(crate) fn classify(documents: Vec<Document>, policies: &[Value], login_project: &str) -> Inventory {
    let mut all: Inventory = documents.into_iter().collect();
    for policy in policies {
        // The ids are random, so the object's type is not needed.
        for collection in SHARABLE {
            append(all.body_mut(collection.kind, get_text(policy, "object_id")), POLICIES, policy.clone());
        }
    }
    let shared = find_closure(&all, |document| is_shared(document, login_project));
    let assign = |document: &Document| {
        // A subnet is imported with its network, even if an administrator has added it.
        let parent = all.get(ItemKind::Network, get_text(&document.body, "network_id")).unwrap_or(document);
        let project = parent.project.clone().filter(|_| !shared.contains(&parent.key()));
        let mut assigned = Document { project, ..document.clone() };
        if parent.project.is_none() {
            assigned.body[STAYS] = "it has no project, like the VRRP network of highly available routers".into();
        }
        assigned
    };
    all.iter().map(assign).collect()
}

/// Whether both clouds need it. That must not depend on its present users, which change between the phases.
fn is_shared(document: &Document, login_project: &str) -> bool {
    let body = &document.body;
    let policies = get_list(body, POLICIES);
    // That project is never cut over, so no other may depend on it.
    let is_of_login = document.project.as_deref() == Some(login_project);
    // Before a type had RBAC policies, it had only this flag.
    let is_public =
        if policies.is_empty() { body["shared"] == true } else { policies.iter().any(|it| it["target_tenant"] == "*") };
    let is_offered = !policies.is_empty() && (is_of_login || is_physical(body));
    // An administrator can assign these to other projects without a policy.
    let is_assignable =
        is_of_login && matches!(document.kind, ItemKind::QosPolicy | ItemKind::SubnetPool | ItemKind::AddressScope);
    document.kind != ItemKind::Subnet && (is_public || is_offered || is_assignable || body["router:external"] == true)
}

/// Adds ports, trunks, routers and floating IPs to the classified documents. `left` has the ids of the resources that
/// the operator leaves behind.
pub(crate) fn add_exclusive(all: &mut Inventory, documents: Vec<Document>, left: &BTreeSet<String>) {
    let (ports, devices): (Vec<Document>, Vec<Document>) =
        documents.into_iter().partition(|it| it.kind == ItemKind::Port);
    all.extend(devices);
    for port in &ports {
        add_port(all, port.clone());
    }
    let floating_ips: Vec<Document> = all.of_kind(ItemKind::FloatingIp).cloned().collect();
    for mut ip in floating_ips {
        if let Some(router) = all.get(ItemKind::Router, get_text(&ip.body, "router_id")) {
            ip.body[INTERFACES] = router.body[INTERFACES].clone();
            all.insert(ip);
        }
    }
    mark_staying(all, &ports, left);
    mark_occupied(all, &ports);
    link_projects(all);
    let addresses = list_addresses(all);
    all.extend(addresses);
}

/// The network of a floating IP, or of a router's gateway.
fn get_external_network(device: &Value) -> &str {
    device["floating_network_id"].as_str().unwrap_or_else(|| get_text(&device["external_gateway_info"], "network_id"))
}

fn add_port(all: &mut Inventory, mut port: Document) {
    let device = get_text(&port.body, "device_id").to_owned();
    match PortRole::of(&port.body) {
        PortRole::Agent => {
            return append(
                all.body_mut(ItemKind::Network, get_text(&port.body, "network_id")),
                AGENT_PORTS,
                port.id.into(),
            );
        }
        PortRole::External => {
            for kind in [ItemKind::Router, ItemKind::FloatingIp] {
                // On its own network a tenant can give a port this owner, and any project's device.
                if let Some(body) = all.body_mut(kind, &device)
                    && get_external_network(body) == get_text(&port.body, "network_id")
                {
                    body[EXTERNAL_PORT] = port.body;
                    return;
                }
            }
            port.body[STAYS] = "no router or floating IP uses it".into();
        }
        PortRole::Interface => match all.get(ItemKind::Router, &device) {
            Some(router) => {
                // Its router decides when it is cut over, even if an administrator has added it.
                port.project.clone_from(&router.project);
                append(all.body_mut(ItemKind::Router, &device), INTERFACES, port.id.clone().into());
            }
            None => port.body[STAYS] = "its router no longer exists".into(),
        },
        PortRole::Tenant | PortRole::Subport | PortRole::OtherService => {}
    }
    let network = all.get(ItemKind::Network, get_text(&port.body, "network_id"));
    port.body[IS_ON_OVERLAY] = network.is_some_and(|network| !is_physical(&network.body)).into();
    all.insert(port);
}

/// Marks the documents that stay in the source, and those that they need there.
fn mark_staying(all: &mut Inventory, ports: &[Document], left: &BTreeSet<String>) {
    let vrrp_ports = ports.iter().filter(|port| port.body["device_owner"] == "network:router_ha_interface");
    let vrrp_networks: BTreeSet<&str> = vrrp_ports.map(|port| get_text(&port.body, "network_id")).collect();
    let explain = |document: &Document| {
        let network = document.body["network_id"].as_str().unwrap_or(&document.id);
        // Octavia's ports name their load balancer with a prefix.
        let device = get_text(&document.body, "device_id").trim_start_matches("lb-");
        if left.contains(&document.id) {
            Some("the operator leaves it behind")
        } else if !device.is_empty() && left.contains(device) {
            Some("the operator leaves its device behind")
        } else if document.kind == ItemKind::Subnet && left.contains(network) {
            Some("the operator leaves its network behind")
        } else if vrrp_networks.contains(network) {
            Some("it carries only the VRRP of highly available routers")
        } else if document.project.is_none() && SHARABLE.iter().all(|it| it.kind != document.kind) {
            Some("it has no project")
        } else {
            None
        }
    };
    let reasons: Vec<(Key, &str)> = all.iter().filter_map(|it| Some((it.key(), explain(it)?))).collect();
    for (key, reason) in reasons {
        if let Some(body) = all.body_mut(key.kind, &key.id) {
            body[STAYS] = reason.into();
        }
    }
    for key in find_closure(all, stays) {
        if let Some(body) = all.body_mut(key.kind, &key.id) {
            body[IS_NEEDED] = true.into();
        }
    }
}

/// Notes the addresses that the source retains on a project's own physical network, so that the cell avoids them.
fn mark_occupied(all: &mut Inventory, ports: &[Document]) {
    for port in ports {
        let network = all.get(ItemKind::Network, get_text(&port.body, "network_id"));
        let is_in_both =
            network.is_some_and(|it| it.project.is_some() && it.body[IS_NEEDED] == true && is_physical(&it.body));
        if is_in_both && all.get(ItemKind::Port, &port.id).is_none_or(stays) {
            for fixed in get_list(&port.body, "fixed_ips") {
                append(
                    all.body_mut(ItemKind::Subnet, get_text(fixed, "subnet_id")),
                    OCCUPIED,
                    fixed["ip_address"].clone(),
                );
            }
        }
    }
}

/// Marks the ports that servers of both clouds can reach directly. OVN answers ARP for a disabled port, and drops the frames to
/// its MAC address. Behind a router all ports move together, and floating IPs would prevent a change of their addresses.
pub(crate) fn mark_vacated(all: &mut Inventory) {
    let interfaces = all.of_kind(ItemKind::Port).filter(|port| PortRole::of(&port.body) == PortRole::Interface);
    let routed: BTreeSet<&str> = interfaces.map(|port| get_text(&port.body, "network_id")).collect();
    let is_in_both = |network: &Document| {
        is_physical(&network.body)
            && (network.project.is_none() || network.body[IS_NEEDED] == true)
            && !routed.contains(&*network.id)
    };
    let is_vacated =
        |port: &&Document| all.get(ItemKind::Network, get_text(&port.body, "network_id")).is_some_and(is_in_both);
    let ids: Vec<String> = all.of_kind(ItemKind::Port).filter(is_vacated).map(|port| port.id.clone()).collect();
    for id in ids {
        if let Some(body) = all.body_mut(ItemKind::Port, &id) {
            body[IS_VACATED] = true.into();
        }
    }
}

/// The port that has the document's addresses. For other kinds it is null.
fn find_port(document: &Document) -> &Value {
    if document.kind == ItemKind::Port { &document.body } else { &document.body[EXTERNAL_PORT] }
}

/// The documents that cutovers import.
fn list_migrating(all: &Inventory) -> impl Iterator<Item = &Document> {
    all.iter().filter(|document| document.project.is_some() && !stays(document))
}

/// Notes each link on a document of both projects, since a cutover sees only its own.
fn link_projects(all: &mut Inventory) {
    let mut links: BTreeMap<[String; 2], (Key, String)> = BTreeMap::new();
    let mut link = |one: &Document, other: &Document, reason: String| {
        for [from, to] in [[one, other], [other, one]] {
            if let Some(projects) = from.project.clone().zip(to.project.clone()).filter(|(from, to)| from != to) {
                links.entry(projects.into()).or_insert_with(|| (from.key(), reason.clone()));
            }
        }
    };
    let mut users: BTreeMap<&str, Vec<&Document>> = BTreeMap::new();
    for document in list_migrating(all) {
        for key in list_references(document) {
            if let Some(other) = all.get(key.kind, &key.id).filter(|other| !stays(other)) {
                link(document, other, format!("{} needs {key}", document.key()));
            }
        }
        users.entry(get_text(find_port(document), "network_id")).or_default().push(document);
    }
    for network in all.of_kind(ItemKind::Network).filter(|network| network.project.is_none()) {
        let users = users.remove(network.id.as_str()).unwrap_or_default();
        let has_router = users.iter().any(|user| PortRole::of(&user.body) == PortRole::Interface);
        let reason = match is_physical(&network.body) {
            false => "an overlay, which cannot span both clouds",
            true if has_router => "behind a router, which serves only its own cloud",
            true => continue,
        };
        for user in &users {
            link(user, users[0], format!("both use {}: it is {reason}", network.key()));
        }
    }
    for ([_, other], (key, reason)) in links {
        if let Some(body) = all.body_mut(key.kind, &key.id) {
            body[LINKS][other] = reason.into();
        }
    }
}

/// For each project and shared subnet, the project's addresses that the source would allocate again after a deletion.
fn list_addresses(all: &Inventory) -> Vec<Document> {
    let mut used: BTreeMap<[&str; 2], Vec<Pool>> = BTreeMap::new();
    for document in list_migrating(all) {
        for fixed in get_list(find_port(document), "fixed_ips") {
            let address = get_text(fixed, "ip_address").parse::<IpAddr>().map(Pool::from);
            used.entry([get_text(fixed, "subnet_id"), document.project.as_deref().unwrap_or_default()])
                .or_default()
                .extend(address);
        }
    }
    let describe = |([subnet, project], addresses): ([&str; 2], Vec<Pool>)| {
        let subnet = all.get(ItemKind::Subnet, subnet).filter(|subnet| subnet.project.is_none())?;
        // These addresses follow from MAC addresses, and not from the pools.
        let is_derived = matches!(get_text(&subnet.body, "ipv6_address_mode"), "slaac" | "dhcpv6-stateless");
        let ranges = address::intersect(&parse_pools(&subnet.body["allocation_pools"])?, &addresses);
        (!is_derived && !ranges.is_empty()).then(|| describe_addresses(subnet, Some(project), &ranges))
    };
    used.into_iter().filter_map(describe).collect()
}
