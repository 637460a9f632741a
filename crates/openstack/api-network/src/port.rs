//! Ports.

use std::collections::BTreeMap;
use std::iter::repeat;

use api::body::{
    Any, ByName, Count, IgnoredMembers, LenientBool, Nullable, OrEmpty, OrNull, Set, Text, UnsupportedMember,
};
use api::{Fault, OneOrMany};
use networks::domain::{self, Assignment};
use networks::keys::{self, PortTerm};
use networks::plan::Plan;
use networks::port::{self as decide, Change, DhcpChange, IpRequest, NewPort};
use networks::search::{port_addresses, ports_with_mac};
use networks::{
    AllowedPair, GroupId, Holder, NetError, Network, NetworkId, Networks, Port, PortId, ProjectId, QosPolicyId,
    Requester, SubnetId, trunk,
};
use serde_json::{Value, json};
use store::Reader;
use store::list_index::{FEW_RECORDS, id_in};

use crate::edit::Editable;
use crate::kinds::{AnyRange, Id, Ip, Label, MacAddress, Project, Range, is_ipv6, owner, refuse_choice};
use crate::list::scan::{CANDIDATES_MAX, by_ids, size};
use crate::list::{Query, Source};
use crate::resource::{ApiObject, Extension, Field, RenderContext, Resource, fields, standard, status_word};

/// The values of `binding:vnic_type` that only Neutron supports.
const OTHER_NIC_TYPES: [&str; 9] = [
    "macvtap",
    "baremetal",
    "direct-physical",
    "virtio-forwarder",
    "smart-nic",
    "vdpa",
    "accelerator-direct",
    "accelerator-direct-physical",
    "remote-managed",
];

impl ApiObject for Port {
    const ONE: &'static str = "port";
    const MANY: &'static str = "ports";
    const PATH: &'static str = "ports";
    const EXTENSIONS: &'static [Extension] = &[
        ("allowed-address-pairs", "Allowed Address Pairs", "Addresses that may pass a port in addition to its own"),
        ("binding", "Port Binding", "The hosts that ports are bound to"),
        ("dns-domain-ports", "dns_domain for ports", "Ports may have a different DNS domain than their network"),
        ("dns-integration", "DNS Integration", "Ports have DNS names that guests of their network can resolve"),
        ("extra_dhcp_opt", "Neutron Extra DHCP options", "Extra DHCP options for the guest of a port"),
        ("ip-substring-filtering", "IP address substring filtering", "Filters ports by a substring of an address"),
        ("tag-ports-during-bulk-creation", "Tag Ports During Bulk Creation", "Tags can be set when ports are created"),
        ("port-security", "Port Security", "Anti-spoofing may be switched off for a port"),
    ];
    const FIELDS: &'static [&'static [Field<Port>]] = &[
        fields![
            "id" => |it| it.id.to_string(),
            "network_id" => |it| it.network.to_string(),
            "admin_state_up" => |it| it.admin_state_up,
            "status" => |it, context| status(context, it)?,
            "mac_address" => |it| it.mac.to_string(),
            "fixed_ips" => |it| shown_ips(it),
            "device_id" => |it| it.device_id(),
            "device_owner" => |it| it.device_owner(),
            "security_groups" => |it| it.groups.iter().map(ToString::to_string).collect::<Vec<_>>(),
            "allowed_address_pairs" => |it| {
                let mac = |pair: &AllowedPair| pair.mac.unwrap_or(it.mac).to_string();
                let pair = |pair: &AllowedPair| json!({ "ip_address": as_given(pair), "mac_address": mac(pair) });
                it.allowed_pairs.iter().map(pair).collect::<Vec<_>>()
            },
            "port_security_enabled" => |it| it.port_security,
            "qos_policy_id" => |it| it.qos_policy.map(|id| id.to_string()),
            "qos_network_policy_id" => |it, context| {
                let network = context.reader.shared::<Network>(&it.network)?;
                network.and_then(|(network, _)| network.qos_policy).map(|id| id.to_string())
            },
            "extra_dhcp_opts" => |it| {
                let option = |((name, value), version)| json!({ "opt_name": name, "opt_value": value, "ip_version": version });
                let v6 = it.dhcp.options_v6.iter().zip(repeat(6));
                it.dhcp.options.iter().zip(repeat(4)).chain(v6).map(option).collect::<Vec<_>>()
            },
            "dns_name" => |it| it.dhcp.host_name,
            "dns_domain" => |it| it.dhcp.domain,
            "dns_assignment" => |it, context| assignments(it, context)?,
            "binding:vnic_type" => |it| if it.is_direct { "direct" } else { "normal" },
        ],
        &[
            Field::optional("trunk_details", crate::trunk::details),
            Field::for_admins("binding:host_id", |it, context| {
                Ok(json!(trunk::node_of(context.reader, it)?.unwrap_or_else(|| it.requested_node.clone())))
            }),
            Field::for_admins("binding:vif_type", |it, context| {
                let node = trunk::node_of(context.reader, it)?;
                Ok(json!(node.map_or("unbound", |_| if it.is_direct { "hw_veb" } else { "bridge" })))
            }),
            Field::for_admins("binding:vif_details", vif_details),
            Field::for_admins("binding:profile", |it, _| {
                Ok(serde_json::from_str(&it.binding_profile).unwrap_or_else(|_| json!({})))
            }),
        ],
        &standard(),
    ];
}

impl Resource for Port {
    fn sources(context: &RenderContext<'_>, query: &Query) -> Result<Vec<Source>, NetError> {
        if let Some(one) = Source::by_id(query) {
            return Ok(vec![one]);
        }
        let reader = context.reader;
        let project = if context.requester.admin { query.project() } else { Some(context.requester.project.clone()) };
        let mut best = vec![project.as_ref().map_or(Source::All, |project| term(PortTerm::Project(project)))];
        // A network's owner also sees the ports of other projects on it.
        if let Some(owner) = context.requester.scope().filter(|_| query.project() != project) {
            let networks = reader.keys_by(keys::NETWORKS, owner.as_str()).filter_map(|key| id_in(key).parse().ok());
            best.extend(networks.map(|network| term(PortTerm::Network(network))));
        }
        let only_project = project.as_ref().filter(|_| best.len() == 1);
        for sources in indexed_filters(query, only_project) {
            if size(reader, &sources) < size(reader, &best) {
                best = sources;
            }
        }
        let max = size(reader, &best).min(CANDIDATES_MAX);
        let by_address = if max > FEW_RECORDS { with_address(reader, query, max + 1) } else { None };
        Ok(by_address.filter(|sources| sources.len() <= max).unwrap_or(best))
    }
}

fn term(term: PortTerm<'_>) -> Source {
    Source::Term(keys::PORTS, term.text())
}

/// For each filter that has an index, the sources of its matches.
fn indexed_filters(query: &Query, project: Option<&ProjectId>) -> impl Iterator<Item = Vec<Source>> {
    let name = query.only("name").map(|name| project.map_or_else(|| keys::named(name), |it| keys::named_in(it, name)));
    let subnet = query.only("fixed_ips").and_then(|it| it.strip_prefix("subnet_id=")?.parse::<SubnetId>().ok());
    let all: [Option<Vec<Source>>; 6] = [
        query.values("device_id").map(|ids| ids.iter().map(|id| term(PortTerm::Device(id))).collect()),
        query.values("device_owner").map(|all| all.iter().map(|owner| term(PortTerm::DeviceOwner(owner))).collect()),
        query.ids::<NetworkId>("network_id").map(|ids| ids.into_iter().map(PortTerm::Network).map(term).collect()),
        query.ids::<GroupId>("security_groups").map(|ids| ids.into_iter().map(PortTerm::Group).map(term).collect()),
        subnet.map(|subnet| vec![term(PortTerm::Subnet(subnet))]),
        name.map(|name| vec![Source::Term(keys::PORTS, name)]),
    ];
    all.into_iter().flatten()
}

/// Up to `max` ports of any project, if the query filters by one IP or MAC address.
fn with_address(reader: &Reader<'_>, query: &Query, max: usize) -> Option<Vec<Source>> {
    match query.only("fixed_ips").and_then(|it| it.strip_prefix("ip_address=")) {
        Some(address) => Some(by_ids(port_addresses(reader, address, true).take(max).map(|it| id_in(it.port)))),
        None => Some(by_ids(ports_with_mac(reader, query.only("mac_address")?).into_iter().take(max))),
    }
}

/// The addresses of a port.
pub(crate) fn shown_ips(port: &Port) -> Vec<Value> {
    let fixed =
        |it: &networks::FixedIp| json!({ "subnet_id": it.subnet.to_string(), "ip_address": it.address.to_string() });
    port.shown_ips().iter().map(fixed).collect()
}

/// The details of a bound direct port, as Neutron's SR-IOV driver shows them.
fn vif_details(port: &Port, context: &RenderContext<'_>) -> Result<Value, NetError> {
    if !port.is_direct || port.node().is_none() {
        return Ok(json!({}));
    }
    let vlan = context.reader.get::<Network>(&port.network)?.and_then(|(network, _)| network.provider?.vlan);
    Ok(json!({ "port_filter": false, "connectivity": "l2", "vlan": vlan.unwrap_or(0).to_string() }))
}

/// The DNS name of each address.
fn assignments(port: &Port, context: &RenderContext<'_>) -> Result<Vec<Value>, NetError> {
    let network = context.reader.get::<Network>(&port.network)?;
    let all = network.map(|(network, _)| domain::assignments(port, &network)).unwrap_or_default();
    let shown = |it: &Assignment| json!({ "ip_address": it.address.to_string(), "hostname": it.host_name, "fqdn": it.full_name });
    Ok(all.iter().map(shown).collect())
}

/// The port's status. It does not apply to a floating IP's port.
pub(crate) fn status(context: &RenderContext<'_>, port: &Port) -> Result<&'static str, NetError> {
    if matches!(port.holder, Holder::Floating(_)) {
        return Ok("N/A");
    }
    context.statuses.is_port_active(context.reader, port).map(status_word)
}

/// A single address without its length, unless it was given with it.
fn as_given(AllowedPair { address, with_length, .. }: &AllowedPair) -> String {
    let is_single = address.prefix_len() == address.max_prefix_len();
    if is_single && !with_length { address.addr().to_string() } else { address.to_string() }
}

api::body! {
    /// A requested address of a port: by subnet, by address, or both.
    pub(crate) struct FixedIp {
        "subnet_id" => subnet: OrNull<Id<SubnetId>>,
        "ip_address" => address: OrNull<Ip>,
        "*" => _others: IgnoredMembers,
    }
}

api::body! {
    /// An additional address or range that may pass a port.
    pub(crate) struct AddressPair {
        "ip_address" => address: Range,
        /// Default: the port's own.
        "mac_address" => mac: OrNull<MacAddress>,
    }
}

api::body! {
    /// A DHCP option.
    pub(crate) struct ExtraDhcpOption {
        /// Its dnsmasq name, or its number.
        "opt_name" => name: Text<1, 64>,
        /// Empty for `router` or `classless-static-route`: the guest does not get that option.
        "opt_value" => value: OrNull<Text<0, 255>>,
        /// 4 or 6. Default: 4.
        "ip_version" => ip_version: OrNull<Count<4, 6>>,
    }
}

api::body! {
    /// A port to create.
    pub(crate) struct PortCreate in "port" / "ports" up to 500 {
        "network_id" => network: Id<NetworkId>,
        "name" => name: Option<Label>,
        "description" => description: Option<Label>,
        "project_id" => project: Option<Project>,
        /// The old name of `project_id`.
        "tenant_id" => tenant: Option<Project>,
        "admin_state_up" => admin_state_up: Option<LenientBool>,
        "mac_address" => mac: OrNull<MacAddress>,
        /// Default: one address of each IP version that the network has.
        "fixed_ips" => fixed_ips: OrEmpty<FixedIp>,
        /// Default: the project's default group.
        "security_groups" => groups: Nullable<Set<Id<GroupId>>>,
        "allowed_address_pairs" => allowed_pairs: OrEmpty<AddressPair>,
        "port_security_enabled" => port_security: Option<LenientBool>,
        /// The host name sent by DHCP and resolvable by guests of its network.
        "dns_name" => dns_name: Option<Label>,
        "device_id" => device_id: Option<Label>,
        "device_owner" => device_owner: Option<Label>,
        /// Administrators only.
        "binding:host_id" => node: Nullable<Label>,
        /// `normal`, or `direct` for an SR-IOV virtual function.
        "binding:vnic_type" => vnic_type: Option<Text<0, 255>>,
        "tags" => tags: OrEmpty<Label>,
        /// Stored unchanged; has no effect. Administrators only.
        "binding:profile" => profile: OrNull<ByName<Any, 255>>,
        /// Extra DHCP options for the guest.
        "extra_dhcp_opts" => dhcp_options: OrEmpty<ExtraDhcpOption>,
        /// Its own QoS policy, which replaces its network's.
        "qos_policy_id" => qos_policy: OrNull<Id<QosPolicyId>>,
        "propagate_uplink_status" => _uplink_status: UnsupportedMember,
        "numa_affinity_policy" => _numa: UnsupportedMember,
        "device_profile" => _device_profile: UnsupportedMember,
        /// The domain of that name. Default: its network's.
        "dns_domain" => dns_domain: Option<Label>,
        "hints" => _hints: UnsupportedMember,
        "mac_learning_enabled" => _mac_learning: UnsupportedMember,
        "port_trusted_vif" => _trusted: UnsupportedMember,
        "pvlan_type" => _pvlan_type: UnsupportedMember,
        "pvlan_community" => _pvlan_community: UnsupportedMember,
    }
}

api::body! {
    /// Changes to a port.
    pub(crate) struct PortUpdate in "port" {
        "name" => name: Option<Label>,
        "description" => description: Option<Label>,
        "admin_state_up" => admin_state_up: Option<LenientBool>,
        "mac_address" => mac: OrNull<MacAddress>,
        /// Replaces all its addresses.
        "fixed_ips" => fixed_ips: OrEmpty<FixedIp>,
        "security_groups" => groups: Nullable<Set<Id<GroupId>>>,
        "allowed_address_pairs" => allowed_pairs: OrEmpty<AddressPair>,
        "port_security_enabled" => port_security: Option<LenientBool>,
        /// The host name sent by DHCP and resolvable by guests of its network.
        "dns_name" => dns_name: Option<Label>,
        "device_id" => device_id: Option<Label>,
        "device_owner" => device_owner: Option<Label>,
        /// Administrators only.
        "binding:host_id" => node: Nullable<Label>,
        /// `normal` or `direct`. It can change only while no server has the port.
        "binding:vnic_type" => vnic_type: Option<Text<0, 255>>,
        /// Stored unchanged; has no effect. Administrators only.
        "binding:profile" => profile: Nullable<ByName<Any, 255>>,
        /// Extra DHCP options to set, or to remove with null. Others are unchanged.
        "extra_dhcp_opts" => dhcp_options: OrEmpty<ExtraDhcpOption>,
        /// Its own QoS policy; null removes it.
        "qos_policy_id" => qos_policy: Nullable<Id<QosPolicyId>>,
        "propagate_uplink_status" => _uplink_status: UnsupportedMember,
        "numa_affinity_policy" => _numa: UnsupportedMember,
        "device_profile" => _device_profile: UnsupportedMember,
        /// The domain of that name. Empty: its network's.
        "dns_domain" => dns_domain: Option<Label>,
        "data_plane_status" => _data_plane: UnsupportedMember,
        "hints" => _hints: UnsupportedMember,
        "mac_learning_enabled" => _mac_learning: UnsupportedMember,
        "port_trusted_vif" => _trusted: UnsupportedMember,
        "pvlan_type" => _pvlan_type: UnsupportedMember,
        "pvlan_community" => _pvlan_community: UnsupportedMember,
    }
}

/// The requested addresses.
pub(crate) fn fixed_ips(requested: Option<Vec<FixedIp>>) -> Option<Vec<IpRequest>> {
    let wanted = |fixed: FixedIp| IpRequest { subnet: fixed.subnet, address: fixed.address };
    requested.map(|fixed| fixed.into_iter().map(wanted).collect())
}

fn pairs(requested: Option<Vec<AddressPair>>) -> Option<Vec<AllowedPair>> {
    let pair = |AddressPair { address: AnyRange { range, with_length }, mac }: AddressPair| AllowedPair {
        address: range,
        mac,
        with_length,
    };
    requested.map(|pairs| pairs.into_iter().map(pair).collect())
}

fn dhcp(
    host_name: Option<String>,
    domain: Option<String>,
    options: Option<Vec<ExtraDhcpOption>>,
) -> Result<DhcpChange, Fault> {
    let mut change = DhcpChange { host_name, domain, ..DhcpChange::default() };
    for option in options.unwrap_or_default() {
        let of_version =
            if is_ipv6(option.ip_version.unwrap_or(4))? { &mut change.options_v6 } else { &mut change.options };
        of_version.insert(option.name, option.value);
    }
    Ok(change)
}

/// A profile in its stored form. An empty profile is stored as an empty string.
fn profile(requested: Option<BTreeMap<String, Value>>) -> String {
    requested.filter(|profile| !profile.is_empty()).map(|profile| json!(profile).to_string()).unwrap_or_default()
}

fn is_direct(requested: Option<&str>) -> Result<Option<bool>, Fault> {
    match requested {
        None => Ok(None),
        Some("normal") => Ok(Some(false)),
        Some("direct") => Ok(Some(true)),
        Some(other) if !OTHER_NIC_TYPES.contains(&other) => {
            Err(refuse_choice("binding:vnic_type", other, "normal or direct"))
        }
        Some(_) => {
            Err(Fault::not_implemented("This cloud supports ports of binding:vnic_type 'normal' and 'direct' only."))
        }
    }
}

impl Editable for Port {
    type CreateBody = OneOrMany<PortCreate>;
    type New = NewPort;
    type UpdateBody = PortUpdate;
    type Change = Change;

    fn parse_new(new: PortCreate, _: &Requester, _: &Networks) -> Result<NewPort, Fault> {
        let defaults = NewPort::on(new.network);
        Ok(NewPort {
            network: new.network,
            name: new.name.unwrap_or_default(),
            description: new.description.unwrap_or_default(),
            project: owner(new.project, new.tenant)?,
            admin_state_up: new.admin_state_up.unwrap_or(defaults.admin_state_up),
            mac: new.mac,
            fixed_ips: fixed_ips(new.fixed_ips),
            groups: new.groups.map(Option::unwrap_or_default),
            allowed_pairs: pairs(new.allowed_pairs).unwrap_or_default(),
            port_security: new.port_security,
            dhcp: dhcp(new.dns_name, new.dns_domain, new.dhcp_options)?,
            device_id: new.device_id.unwrap_or_default(),
            device_owner: new.device_owner.unwrap_or_default(),
            requested_node: new.node.flatten().unwrap_or_default(),
            binding_profile: profile(new.profile),
            is_direct: is_direct(new.vnic_type.as_deref())?.unwrap_or(false),
            qos_policy: new.qos_policy,
            tags: new.tags.unwrap_or_default().into_iter().collect(),
        })
    }

    fn parse_change(changed: PortUpdate) -> Result<Change, Fault> {
        Ok(Change {
            name: changed.name,
            description: changed.description,
            admin_state_up: changed.admin_state_up,
            mac: changed.mac,
            fixed_ips: fixed_ips(changed.fixed_ips),
            groups: changed.groups.map(Option::unwrap_or_default),
            allowed_pairs: pairs(changed.allowed_pairs),
            port_security: changed.port_security,
            dhcp: dhcp(changed.dns_name, changed.dns_domain, changed.dhcp_options)?,
            device_id: changed.device_id,
            device_owner: changed.device_owner,
            requested_node: changed.node.map(Option::unwrap_or_default),
            binding_profile: changed.profile.map(profile),
            is_direct: is_direct(changed.vnic_type.as_deref())?,
            qos_policy: changed.qos_policy,
        })
    }

    fn create(plan: &mut Plan<'_>, all: &[NewPort]) -> Result<Vec<Port>, NetError> {
        plan.each(all, |plan, new| decide::create(plan, new.clone()))
    }

    fn update(plan: &mut Plan<'_>, id: PortId, change: Change) -> Result<Port, NetError> {
        decide::update(plan, id, change)
    }

    fn delete(plan: &mut Plan<'_>, id: PortId) -> Result<(), NetError> {
        decide::delete(plan, id)
    }
}
