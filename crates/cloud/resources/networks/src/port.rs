//! Creating, updating and deleting ports, and allocating their addresses.

mod addresses;
mod binding;
mod dhcp;
mod direct;

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use ipnet::IpNet;
use store::{Key, Record, Revision};

use crate::error::{GroupError, InputError, NetError, PortError, PortSecurityError, TrunkError};
use crate::floating;
use crate::group::SecurityGroup;
use crate::keys::{self, PortTerm};
use crate::kind::NetResourceKind;
use crate::name::{GroupId, Mac, NetworkId, PortId, ProjectId, QosPolicyId, SubnetId};
use crate::network::{Network, mtu};
use crate::plan::{self, Plan};
use crate::qos;
use crate::quota::{self, Resource};
use crate::reservation;
use crate::standard::{OwnedResource, Right, Standard};
use crate::subnet::Subnet;
use crate::trunk;
use addresses::{AddressAllocator, derived};

pub use crate::record::dhcp::Dhcp;
pub(crate) use crate::record::port::COMPUTE;
use crate::record::port::ROUTER_INTERFACE;
pub use crate::record::port::{AllowedPair, BalancerPortRole, FixedIp, Holder, Port};
pub use addresses::{FIXED_IPS_MAX, IpRequest};
pub use dhcp::DhcpChange;

/// Maximum security groups per port.
pub const GROUPS_MAX: usize = 16;
/// Maximum allowed address pairs per port, as in Neutron.
pub const PAIRS_MAX: usize = 10;
/// Maximum draws for a MAC address. With 16 million candidates, a second is hardly ever needed.
const MAC_DRAWS: usize = 16;

/// A port to create.
#[derive(Clone, Debug)]
pub struct NewPort {
    /// Its network.
    pub network: NetworkId,
    /// Name.
    pub name: String,
    /// Description.
    pub description: String,
    /// Its owner, if that is not the caller's project.
    pub project: Option<ProjectId>,
    /// Administrative state.
    pub admin_state_up: bool,
    /// Its MAC address. `None` picks a random one.
    pub mac: Option<Mac>,
    /// Its addresses; `None`: one of each IP version that the network has.
    pub fixed_ips: Option<Vec<IpRequest>>,
    /// Its groups; `None`: the default group.
    pub groups: Option<Vec<GroupId>>,
    /// Allowed address pairs.
    pub allowed_pairs: Vec<AllowedPair>,
    /// Port security. `None` uses the network's default.
    pub port_security: Option<bool>,
    /// DHCP and DNS settings.
    pub dhcp: DhcpChange,
    /// The device id, as set by its owner.
    pub device_id: String,
    /// The device owner.
    pub device_owner: String,
    /// The node set by an administrator (`binding:host_id`).
    pub requested_node: String,
    /// The binding profile set by an administrator: see [`Port::binding_profile`].
    pub binding_profile: String,
    /// See [`Port::is_direct`].
    pub is_direct: bool,
    /// Its own QoS policy.
    pub qos_policy: Option<QosPolicyId>,
    /// Tags.
    pub tags: BTreeSet<String>,
}

impl NewPort {
    /// An ordinary port of `network`.
    pub fn on(network: NetworkId) -> NewPort {
        NewPort {
            network,
            name: String::new(),
            description: String::new(),
            project: None,
            admin_state_up: true,
            mac: None,
            fixed_ips: None,
            groups: None,
            allowed_pairs: Vec::new(),
            port_security: None,
            dhcp: DhcpChange::default(),
            device_id: String::new(),
            device_owner: String::new(),
            requested_node: String::new(),
            binding_profile: String::new(),
            is_direct: false,
            qos_policy: None,
            tags: BTreeSet::new(),
        }
    }

    /// The request that creates `port` again, for an import or an undo. They set its id and its standard attributes.
    pub(crate) fn of(port: &Port) -> NewPort {
        // Without `..`, so that a new attribute cannot be forgotten. A trunk is created after its parent port.
        let Port {
            id: _,
            standard,
            network,
            admin_state_up,
            mac,
            fixed_ips: _,
            groups,
            allowed_pairs,
            port_security,
            dhcp,
            requested_node,
            binding_profile,
            is_direct,
            qos_policy,
            trunk: _,
            holder,
        } = port.clone();
        let is_attached_later = matches!(holder, Holder::Router(_) | Holder::Subport(_));
        NewPort {
            project: Some(standard.project),
            admin_state_up,
            mac: Some(mac),
            fixed_ips: Some(request_addresses(port)),
            groups: Some(groups),
            allowed_pairs,
            port_security: Some(port_security),
            dhcp: dhcp.into(),
            device_id: if is_attached_later { String::new() } else { port.device_id() },
            // The service types of its subnets may require it.
            device_owner: port.device_owner(),
            requested_node,
            binding_profile,
            is_direct,
            qos_policy,
            ..NewPort::on(network)
        }
    }
}

/// The request for the addresses that `port` has.
pub(crate) fn request_addresses(port: &Port) -> Vec<IpRequest> {
    port.fixed_ips.iter().map(|fixed| IpRequest { subnet: Some(fixed.subnet), address: Some(fixed.address) }).collect()
}

/// Changes to a port.
#[derive(Clone, Debug, Default)]
pub struct Change {
    /// Name.
    pub name: Option<String>,
    /// Description.
    pub description: Option<String>,
    /// Administrative state.
    pub admin_state_up: Option<bool>,
    /// MAC address.
    pub mac: Option<Mac>,
    /// The new fixed IPs, apart from SLAAC addresses.
    pub fixed_ips: Option<Vec<IpRequest>>,
    /// Groups.
    pub groups: Option<Vec<GroupId>>,
    /// Allowed address pairs.
    pub allowed_pairs: Option<Vec<AllowedPair>>,
    /// Port security.
    pub port_security: Option<bool>,
    /// DHCP and DNS settings.
    pub dhcp: DhcpChange,
    /// The device id, as set by its owner.
    pub device_id: Option<String>,
    /// The device owner.
    pub device_owner: Option<String>,
    /// The node set by an administrator (`binding:host_id`).
    pub requested_node: Option<String>,
    /// The binding profile set by an administrator.
    pub binding_profile: Option<String>,
    /// See [`Port::is_direct`].
    pub is_direct: Option<bool>,
    /// Its own QoS policy. `Some(None)` removes it.
    pub qos_policy: Option<Option<QosPolicyId>>,
}

/// Creates a port for an API request.
pub fn create(plan: &mut Plan<'_>, new: NewPort) -> Result<Port, NetError> {
    let network = plan.usable_network(new.network)?;
    let project = plan.requester.owner_of_new(new.project.clone())?;
    let wants_address = new.fixed_ips.iter().flatten().any(|wanted| wanted.address.is_some());
    let special = [
        (new.mac.is_some(), "mac_address"),
        (wants_address, "fixed_ips:ip_address"),
        (new.port_security.is_some(), "port_security_enabled"),
        (!new.allowed_pairs.is_empty(), "allowed_address_pairs"),
        (new.device_owner.starts_with("network:"), "device_owner"),
    ];
    permit(plan, &network, &special)?;
    let binds = [!new.requested_node.is_empty(), !new.binding_profile.is_empty()];
    binding::permit(plan, binds)?;
    let holder = Holder::Free { device_id: new.device_id.clone(), device_owner: new.device_owner.clone() };
    quota::claim(plan.reader, &mut plan.txn, &project, Resource::Port, 1)?;
    build(plan, &network, project, new, holder)
}

/// Only the network's owner may set some attributes, since they would let a guest impersonate another.
fn permit(plan: &Plan<'_>, network: &Network, special: &[(bool, &str)]) -> Result<(), NetError> {
    if plan.requester.owns(&network.standard.project) {
        return Ok(());
    }
    match special.iter().find(|(requested, _)| *requested) {
        Some((_, name)) => {
            Err(NetError::Forbidden(format!("only the owner of the network {} may set {name}", network.id)))
        }
        None => Ok(()),
    }
}

fn is_for_router(device_owner: &str) -> bool {
    device_owner == ROUTER_INTERFACE
}

/// Creates a port. The caller claims its quota.
pub(crate) fn build(
    plan: &mut Plan<'_>,
    network: &Network,
    project: ProjectId,
    new: NewPort,
    holder: Holder,
) -> Result<Port, NetError> {
    mtu::check_version(network, 4)?;
    if !plan.is_takeover() {
        plan::refuse_staged(network)?;
    }
    // Neither gets SLAAC addresses.
    let router = matches!(holder, Holder::Router(_) | Holder::Floating(_));
    let port_security = new.port_security.unwrap_or(network.port_security && !router);
    // A port intended as a router interface may already take the gateway address.
    let router = router || is_for_router(&new.device_owner);
    let subnets = plan::cached_subnets(plan.reader, network.id)?;
    let id = PortId::from_uuid(plan.draw_id());
    let requested_mac = new.mac.or(plan.given.as_ref().and_then(|given| given.mac));
    let mac = pick_mac(plan, network.id, requested_mac)?;
    let device_owner = holder.device_owner();
    let mut wanted =
        AddressAllocator { network, subnets: &subnets, mac, router, device_owner: &device_owner, existing: &[] };
    let fixed_ips = match &new.fixed_ips {
        None if matches!(holder, Holder::Floating(_)) => wanted.by_default(plan, &[4])?,
        None => wanted.by_default(plan, &[4, 6])?,
        Some(list) if plan.is_import() || matches!(holder, Holder::Balancer { .. }) => wanted.only(plan, list)?,
        Some(list) => wanted.all(plan, list)?,
    };
    let groups = match new.groups {
        Some(groups) => check_groups(plan, &project, port_security, groups)?,
        None if port_security && !new.is_direct => vec![plan.default_group(&project)?],
        None => Vec::new(),
    };
    check_secured(port_security, &new.allowed_pairs)?;
    check_pairs(&new.allowed_pairs, mac)?;
    binding::check_profile(&new.binding_profile)?;
    let mut standard = Standard::new(new.name, new.description, project, plan.now());
    plan::change_tags(&mut standard.tags, |tags| *tags = new.tags)?;
    new.dhcp.check_empty_values()?;
    let dhcp = Dhcp::default().changed(new.dhcp, &fixed_ips)?;
    let mut port = Port {
        id,
        standard,
        network: network.id,
        admin_state_up: new.admin_state_up,
        mac,
        fixed_ips,
        groups,
        allowed_pairs: new.allowed_pairs,
        port_security,
        dhcp,
        requested_node: new.requested_node,
        binding_profile: new.binding_profile,
        is_direct: new.is_direct,
        qos_policy: None,
        trunk: None,
        holder,
    };
    qos::set_on_port(plan, &mut port, new.qos_policy)?;
    direct::check(&port, network)?;
    claim_addresses(plan, network, &port, &subnets, &port.fixed_ips)?;
    if port.fixed_ips.is_empty() {
        plan.txn.exists(network.key());
    }
    plan.txn.create(keys::mac(network.id, mac), owner_mark(id));
    plan.txn.create(Port::key_of(&id), port.encode());
    plan.txn.add(keys::network_use(network.id), 1, None);
    Ok(port)
}

/// The value of a claim: the owning port, as an aid when inspecting the store.
fn owner_mark(id: PortId) -> Bytes {
    Bytes::copy_from_slice(id.as_uuid().as_bytes())
}

fn claim_addresses(
    plan: &mut Plan<'_>,
    network: &Network,
    port: &Port,
    subnets: &[(Arc<Subnet>, Revision)],
    claimed: &[FixedIp],
) -> Result<(), NetError> {
    for fixed in claimed {
        let Some((subnet, revision)) = subnets.iter().find(|(subnet, _)| subnet.id == fixed.subnet) else { continue };
        plan.txn.unchanged(Subnet::key_of(&subnet.id), *revision);
        if !subnet.is_derived(port.mac, fixed.address) {
            plan.txn.create(keys::address(fixed.subnet, fixed.address), owner_mark(port.id));
        }
        if network.external {
            reservation::release(plan, fixed)?;
        }
    }
    Ok(())
}

/// The keys that a port claims while it exists: its MAC address and each allocated (not derived) IP address.
pub fn claimed_keys<'a>(port: &Port, subnet: impl Fn(SubnetId) -> Option<&'a Subnet>) -> Vec<Key> {
    let derived =
        |fixed: &FixedIp| subnet(fixed.subnet).is_some_and(|subnet| subnet.is_derived(port.mac, fixed.address));
    let chosen = port.fixed_ips.iter().filter(|fixed| !derived(fixed));
    let addresses = chosen.map(|fixed| keys::address(fixed.subnet, fixed.address));
    std::iter::once(keys::mac(port.network, port.mac)).chain(addresses).collect()
}

fn pick_mac(plan: &mut Plan<'_>, network: NetworkId, requested: Option<Mac>) -> Result<Mac, NetError> {
    let mut free = |mac: Mac| {
        let key = keys::mac(network, mac);
        plan.reader.entry(&key).is_none() && plan.picked.reserve(&key)
    };
    match requested {
        Some(mac) if free(mac) => Ok(mac),
        Some(mac) => Err(NetError::MacInUse(mac.to_string())),
        None => {
            let drawn = (0..MAC_DRAWS).map(|_| Mac::random(plan.world)).find(|mac| free(*mac));
            drawn.ok_or_else(|| NetError::Busy("no free MAC address was found; try again".into()))
        }
    }
}

fn check_groups(
    plan: &mut Plan<'_>,
    project: &ProjectId,
    port_security: bool,
    mut groups: Vec<GroupId>,
) -> Result<Vec<GroupId>, NetError> {
    let mut seen = BTreeSet::new();
    groups.retain(|group| seen.insert(*group));
    if !port_security && !groups.is_empty() {
        return Err(InputError::GroupsWithoutPortSecurity.into());
    }
    if groups.len() > GROUPS_MAX {
        return Err(NetError::Invalid(format!("A port has at most {GROUPS_MAX} security groups.")));
    }
    let mut existing = Vec::new();
    for id in &groups {
        let key = SecurityGroup::key_of(id);
        // The default group may be created by this same plan.
        if plan.txn.ops.iter().any(|op| *op.key() == key) {
            continue;
        }
        let usable = |group: &SecurityGroup| {
            let owner = &group.standard.project;
            owner == project || plan.requester.owns(owner) || group.is_shared_with(plan.reader, project)
        };
        let found = plan.reader.shared::<SecurityGroup>(id)?.filter(|(group, _)| usable(group));
        let (group, revision) = found.ok_or_else(|| NetError::missing(NetResourceKind::SecurityGroup, id))?;
        if group.standard.project == *project && groups.len() == 1 {
            plan.txn.exists(key);
        } else {
            // It must still be shared and as stateful as the others, and a concurrent change must notice the new port.
            plan.txn.unchanged(key, revision);
            plan.txn.add(Resource::Port.use_key(&group.standard.project), 0, None);
        }
        existing.push(group);
    }
    check_statefulness(&existing)?;
    Ok(groups)
}

/// Rejects a mix of stateful and stateless groups.
pub(crate) fn check_statefulness(groups: &[Arc<SecurityGroup>]) -> Result<(), NetError> {
    let first =
        |is_stateless: bool| groups.iter().find(|group| group.is_stateless == is_stateless).map(|group| group.id);
    match first(true).zip(first(false)) {
        Some((stateless, stateful)) => Err(GroupError::MixedStatefulness { stateless, stateful }.into()),
        None => Ok(()),
    }
}

fn check_secured(port_security: bool, pairs: &[AllowedPair]) -> Result<(), NetError> {
    if !port_security && !pairs.is_empty() {
        return Err(NetError::PortSecurity(PortSecurityError::AllowedPairs));
    }
    Ok(())
}

fn check_pairs(pairs: &[AllowedPair], own: Mac) -> Result<(), NetError> {
    if pairs.len() > PAIRS_MAX {
        return Err(InputError::TooManyPairs(PAIRS_MAX).into());
    }
    for (position, pair) in pairs.iter().enumerate() {
        if pairs.iter().take(position).any(|other| other.is_like(pair, own)) {
            return Err(InputError::DuplicatePair(pair.mac.unwrap_or(own), pair.address).into());
        }
    }
    Ok(())
}

/// Changes a port.
pub fn update(plan: &mut Plan<'_>, id: PortId, change: Change) -> Result<Port, NetError> {
    let (mut port, revision) = plan::owned::<Port>(plan.reader, plan.requester, &id)?;
    let network = plan.reader.get::<Network>(&port.network)?;
    let (network, _) = network.ok_or_else(|| NetError::missing(NetResourceKind::Network, &port.network))?;
    permit_change(plan, &network, &port, &change)?;
    if let Some(mac) = change.mac.filter(|mac| *mac != port.mac) {
        change_mac(plan, &mut port, mac)?;
    }
    if let Some(list) = &change.fixed_ips {
        change_addresses(plan, &network, &mut port, list)?;
    }
    let port_security = change.port_security.unwrap_or(port.port_security);
    let is_direct = change.is_direct.unwrap_or(port.is_direct);
    direct::check_change(&port, is_direct, port_security)?;
    port.is_direct = is_direct;
    if let Some(qos_policy) = change.qos_policy {
        qos::set_on_port(plan, &mut port, qos_policy)?;
    }
    if !port_security && change.groups.is_none() && !port.groups.is_empty() {
        return Err(NetError::PortSecurity(PortSecurityError::Groups));
    }
    let groups = change.groups.unwrap_or_else(|| port.groups.clone());
    let project = port.standard.project.clone();
    port.groups = check_groups(plan, &project, port_security, groups)?;
    // Earlier releases accepted pairs that are invalid here. They stay until the list changes.
    if let Some(pairs) = change.allowed_pairs.filter(|pairs| *pairs != port.allowed_pairs) {
        check_pairs(&pairs, port.mac)?;
        port.allowed_pairs = pairs;
    }
    port.port_security = port_security;
    check_secured(port_security, &port.allowed_pairs)?;
    port.standard.name = change.name.unwrap_or(port.standard.name);
    port.standard.description = change.description.unwrap_or(port.standard.description);
    port.admin_state_up = change.admin_state_up.unwrap_or(port.admin_state_up);
    change.dhcp.check_empty_values()?;
    port.dhcp = port.dhcp.changed(change.dhcp, &port.fixed_ips)?;
    port.requested_node = change.requested_node.unwrap_or(port.requested_node);
    port.binding_profile = change.binding_profile.unwrap_or(port.binding_profile);
    binding::check_profile(&port.binding_profile)?;
    direct::check(&port, &network)?;
    if port.is_direct && !floating::by_term(plan.reader, floating::FloatingTerm::Port(id))?.is_empty() {
        return Err(NetError::in_use(NetResourceKind::Port, &id, "a direct port cannot have its floating IP"));
    }
    port.holder = match port.holder {
        Holder::Free { device_id, device_owner } => Holder::Free {
            device_id: change.device_id.unwrap_or(device_id),
            device_owner: change.device_owner.unwrap_or(device_owner),
        },
        owner @ (Holder::Server { .. }
        | Holder::Router(_)
        | Holder::Gateway(_)
        | Holder::Floating(_)
        | Holder::Balancer { .. }
        | Holder::Subport(_)) => owner,
    };
    port.standard.touch(plan.now());
    // A concurrent group deletion must notice that a port may have joined.
    plan.txn.add(Resource::Port.use_key(&port.standard.project), 0, None);
    plan.txn.replace(port.key(), revision, port.encode());
    Ok(port)
}

fn permit_change(plan: &Plan<'_>, network: &Network, port: &Port, change: &Change) -> Result<(), NetError> {
    let wants_address = change.fixed_ips.iter().flatten().any(|wanted| {
        wanted.address.is_some_and(|address| !port.fixed_ips.iter().any(|fixed| fixed.address == address))
    });
    let owner = change.device_owner.as_ref();
    let special = [
        (change.mac.is_some_and(|mac| mac != port.mac), "mac_address"),
        (wants_address, "fixed_ips:ip_address"),
        (change.port_security.is_some_and(|secured| secured != port.port_security), "port_security_enabled"),
        (change.allowed_pairs.as_ref().is_some_and(|pairs| *pairs != port.allowed_pairs), "allowed_address_pairs"),
        (owner.is_some_and(|owner| owner.starts_with("network:") && *owner != port.device_owner()), "device_owner"),
    ];
    permit(plan, network, &special)?;
    let node = change.requested_node.as_ref().is_some_and(|node| *node != port.requested_node);
    let profile = change.binding_profile.as_ref().is_some_and(|profile| *profile != port.binding_profile);
    binding::permit(plan, [node, profile])?;
    let other_device = change.device_id.as_ref().is_some_and(|device| *device != port.device_id())
        || owner.is_some_and(|owner| *owner != port.device_owner());
    match &port.holder {
        Holder::Free { .. } => Ok(()),
        Holder::Server { server, .. } if change.mac.is_some_and(|mac| mac != port.mac) => {
            Err(PortError::Bound(port.id, *server).into())
        }
        Holder::Server { server, .. } if other_device => {
            Err(NetError::in_use(NetResourceKind::Port, &port.id, format!("it is attached to the server {server}")))
        }
        Holder::Router(router) if other_device || change.mac.is_some_and(|mac| mac != port.mac) => {
            Err(NetError::in_use(NetResourceKind::Port, &port.id, format!("it is an interface of the router {router}")))
        }
        Holder::Gateway(router) if other_device || change.mac.is_some() || change.fixed_ips.is_some() => {
            let by = format!("it is the gateway of the router {router}; change external_gateway_info there");
            Err(NetError::in_use(NetResourceKind::Port, &port.id, by))
        }
        Holder::Floating(ip) if other_device || change.mac.is_some() || change.fixed_ips.is_some() => Err(
            NetError::in_use(NetResourceKind::Port, &port.id, format!("it holds the address of the floating IP {ip}")),
        ),
        Holder::Balancer { balancer, .. } if other_device || changes_interface(port, change) => {
            let by = format!("it belongs to the load balancer {balancer}, so its addresses and its device are fixed");
            Err(NetError::in_use(NetResourceKind::Port, &port.id, by))
        }
        Holder::Subport(subport) => {
            let is_attached = trunk::parent_of(plan.reader, port)?.is_some_and(|parent| parent.server().is_some());
            let fixed = match (other_device, change.mac.is_some_and(|mac| mac != port.mac) && is_attached) {
                (true, _) => "its device is fixed",
                (false, true) => "its MAC address is fixed while a server has the parent port",
                (false, false) => return Ok(()),
            };
            let by = format!("it is a subport of the trunk {}, so {fixed}", subport.trunk);
            Err(NetError::in_use(NetResourceKind::Port, &port.id, by))
        }
        Holder::Server { .. }
        | Holder::Router(_)
        | Holder::Gateway(_)
        | Holder::Floating(_)
        | Holder::Balancer { .. } => Ok(()),
    }
}

/// Whether `change` gives the port another MAC address, other IP addresses or another NIC type.
fn changes_interface(port: &Port, change: &Change) -> bool {
    let is_listed = |list: &[IpRequest], fixed: &FixedIp| list.iter().any(|it| it.address == Some(fixed.address));
    let is_same = |list: &[IpRequest]| {
        list.len() == port.fixed_ips.len() && port.fixed_ips.iter().all(|fixed| is_listed(list, fixed))
    };
    change.mac.is_some_and(|mac| mac != port.mac)
        || change.is_direct == Some(true)
        || change.fixed_ips.as_deref().is_some_and(|list| !is_same(list))
}

fn change_mac(plan: &mut Plan<'_>, port: &mut Port, mac: Mac) -> Result<(), NetError> {
    let subnets = plan::cached_subnets(plan.reader, port.network)?;
    // SLAAC addresses follow the MAC address, and have no claims of their own.
    for fixed in &mut port.fixed_ips {
        if let Some((subnet, _)) = subnets.iter().find(|(subnet, _)| subnet.id == fixed.subnet)
            && subnet.is_derived(port.mac, fixed.address)
            && let Some(address) = crate::address::derived(&subnet.cidr, mac)
        {
            // A router's port may have chosen any address.
            if plan.reader.entry(&keys::address(subnet.id, address)).is_some() {
                return Err(NetError::AddressInUse(address));
            }
            fixed.address = address;
        }
    }
    pick_mac(plan, port.network, Some(mac))?;
    plan.txn.delete(keys::mac(port.network, port.mac));
    plan.txn.create(keys::mac(port.network, mac), owner_mark(port.id));
    port.mac = mac;
    Ok(())
}

/// Sets a port's addresses to those in `list`, plus its SLAAC addresses. The caller writes the port's record.
pub(crate) fn change_addresses(
    plan: &mut Plan<'_>,
    network: &Network,
    port: &mut Port,
    list: &[IpRequest],
) -> Result<(), NetError> {
    let subnets = plan::cached_subnets(plan.reader, port.network)?;
    let device_owner = port.device_owner();
    let router = is_for_router(&device_owner);
    let before = std::mem::take(&mut port.fixed_ips);
    let (mac, device_owner) = (port.mac, device_owner.as_str());
    let mut wanted = AddressAllocator { network, subnets: &subnets, mac, router, device_owner, existing: &before };
    let after = wanted.all(plan, list)?;
    let fresh: Vec<FixedIp> = after.iter().filter(|fixed| !before.contains(fixed)).copied().collect();
    claim_addresses(plan, network, port, &subnets, &fresh)?;
    for gone in before.iter().filter(|fixed| !after.contains(fixed)) {
        plan.txn.delete(keys::address(gone.subnet, gone.address));
    }
    floating::disassociate(plan.reader, &mut plan.txn, port.id, |gone| {
        !after.iter().any(|fixed| fixed.address == gone)
    })?;
    // A concurrent subnet deletion must notice that a port may have joined.
    plan.txn.add(keys::network_use(port.network), 0, None);
    port.fixed_ips = after;
    Ok(())
}

/// Deletes a port that no server, router, floating IP, load balancer or trunk uses.
pub fn delete(plan: &mut Plan<'_>, id: PortId) -> Result<(), NetError> {
    let (port, revision) = plan::permitted::<Port>(plan.reader, plan.requester, &id, Right::Delete)?;
    // The network's owner must not unplug another project's server.
    if !plan.requester.owns(port.owner()) && port.device_owner().starts_with(COMPUTE) {
        return Err(NetError::Forbidden(format!("the port {id} belongs to a server of another project")));
    }
    trunk::refuse_parent(&port)?;
    let refuse = |fix: String| Err(PortError::OfService { port: id, device_owner: port.device_owner(), fix }.into());
    match &port.holder {
        Holder::Free { .. } => {}
        Holder::Subport(subport) => return Err(TrunkError::IsSubport(id, subport.trunk).into()),
        Holder::Server { server, .. } => {
            return Err(NetError::in_use(
                NetResourceKind::Port,
                &id,
                format!("it is attached to the server {server}; detach it first"),
            ));
        }
        Holder::Router(router) => return refuse(format!("Remove the interface from the router {router} instead")),
        Holder::Gateway(router) => {
            return refuse(format!("Clear external_gateway_info of the router {router} instead"));
        }
        Holder::Floating(ip) => return refuse(format!("Delete the floating IP {ip} instead")),
        Holder::Balancer { .. } => {
            let by = format!("its device is a load balancer{}", port.release_hint());
            return Err(NetError::in_use(NetResourceKind::Port, &id, by));
        }
    }
    floating::disassociate(plan.reader, &mut plan.txn, id, |_| true)?;
    quota::release(&mut plan.txn, &port.standard.project, Resource::Port, 1);
    remove(&mut plan.txn, &port, revision);
    Ok(())
}

/// Adds the port's SLAAC addresses for new `subnets`, and returns whether there are any. A port without addresses stays
/// without.
pub(crate) fn add_slaac_addresses(port: &mut Port, subnets: &[Subnet]) -> bool {
    let device_owner = port.device_owner();
    let is_static = matches!(port.holder, Holder::Floating(_) | Holder::Balancer { .. });
    if port.fixed_ips.is_empty() || is_for_router(&device_owner) || is_static {
        return false;
    }
    let eligible = subnets.iter().filter(|subnet| subnet.network == port.network && subnet.is_for(&device_owner));
    let mut slaac = derived(eligible, port.mac, &port.fixed_ips);
    slaac.truncate(FIXED_IPS_MAX.saturating_sub(port.fixed_ips.len()));
    let has_more = !slaac.is_empty();
    port.fixed_ips.extend(slaac);
    has_more
}

/// Removes a port's addresses in one subnet.
pub(crate) fn leave_subnet(plan: &mut Plan<'_>, mut port: Port, revision: Revision, subnet: SubnetId) {
    for gone in port.fixed_ips.extract_if(.., |fixed| fixed.subnet == subnet) {
        // A derived address has no claim; deleting a missing key is a no-op.
        plan.txn.delete(keys::address(gone.subnet, gone.address));
    }
    plan.save(&mut port, revision);
}

/// Removes a port and its claims. The caller releases its quota.
pub(crate) fn remove(txn: &mut store::Txn, port: &Port, revision: Revision) {
    txn.remove(port.key(), revision);
    txn.delete(keys::mac(port.network, port.mac));
    for fixed in &port.fixed_ips {
        // A derived address has no claim; deleting a missing key is a no-op.
        txn.delete(keys::address(fixed.subnet, fixed.address));
    }
    txn.add(keys::network_use(port.network), -1, None);
}

/// A port's address with its subnet's prefix length, as nodes expect it.
pub(crate) fn with_prefix(subnets: &[(Arc<Subnet>, Revision)], fixed: &FixedIp) -> Option<IpNet> {
    let (subnet, _) = subnets.iter().find(|(subnet, _)| subnet.id == fixed.subnet)?;
    IpNet::new(fixed.address, subnet.cidr.prefix_len()).ok()
}

/// Whether any port is in the group.
pub(crate) fn any_in_group(plan: &Plan<'_>, group: GroupId) -> Option<PortId> {
    let term = PortTerm::Group(group).text();
    let key = plan.reader.keys_by(keys::PORTS, &term).next()?;
    key.to_text().strip_prefix(Port::TABLE).and_then(|id| id.parse().ok())
}
