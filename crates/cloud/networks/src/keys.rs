//! The keys that are not records, and the record indexes. With the `TABLE`s of the records, this is the whole schema.
//!
//! | key | holds | why |
//! |---|---|---|
//! | `addr/<subnet>/<ip>` | the port | an address is allocated once |
//! | `mac/<network>/<mac>` | the port | a MAC address is unique on a network |
//! | `net-use/<network>` | counter: ports | a network is deleted only without ports |
//! | `quota-use/<project>/<resource>` | counter | quota |
//! | `sg-default/<project>` | the group | a project has one default group |
//! | `pool-use/<pool>` | counter: subnets | no two subnets of a pool get the same range |
//! | `pool-default/<4 or 6>` | the pool | there is one default pool for each IP version |
//! | `scope-use/<scope>` | counter: subnet pools | no two pools of an address scope have the same addresses |
//! | `segment-number/<number>` | the network or router | a VNI has one owner |
//! | `net-shared/<name>` | the network | the cell's default network is created once |
//! | `physnet/<physical network>/<VLAN>` | the network | a provider segment has one network |
//! | `fip-use/<router>` | counter: floating IPs | a gateway stays while floating IPs use it |
//! | `net-default/external` | the network | there is one default external network |

use std::fmt::Display;
use std::net::IpAddr;

use bytes::Bytes;
use store::{Index, IndexJoin, Key, Record};

use crate::floating::{self, FloatingIp};
use crate::group::{Remote, SecurityGroup};
use crate::name::{AddressScopeId, GroupId, Mac, NetworkId, ProjectId, RouterId, RuleId, SubnetId, SubnetPoolId};
use crate::network::{Network, Provider};
use crate::policy::{Object, Policy, Target};
use crate::pool::SubnetPool;
use crate::port::{Holder, Port};
use crate::router::Router;
use crate::scope::AddressScope;
use crate::standard::Standard;
use crate::subnet::Subnet;

/// Prefix of all IP address claims.
pub const ADDRESSES: &str = "addr/";
/// Prefix of all MAC address claims.
pub const MACS: &str = "mac/";
/// Prefix of all per-network port counters.
pub const NETWORK_USES: &str = "net-use/";

/// The claim of an address.
pub fn address(subnet: SubnetId, address: IpAddr) -> Key {
    Key::from(format!("{}{address}", addresses_of(subnet)))
}

/// Prefix of a subnet's address claims.
pub fn addresses_of(subnet: SubnetId) -> String {
    format!("{ADDRESSES}{subnet}/")
}

/// The claim of a MAC address.
pub fn mac(network: NetworkId, mac: Mac) -> Key {
    Key::from(format!("{MACS}{network}/{mac}"))
}

/// The number of ports on a network. Its revision changes with every change of its ports' addresses.
pub fn network_use(network: NetworkId) -> Key {
    Key::from(format!("{NETWORK_USES}{network}"))
}

/// The number of subnets allocated from a pool. Its revision changes with every change of the pool's free space.
pub fn pool_use(pool: SubnetPoolId) -> Key {
    Key::from(format!("pool-use/{pool}"))
}

/// The default pool of an IP version.
pub fn default_pool(ipv6: bool) -> Key {
    Key::from(if ipv6 { "pool-default/6" } else { "pool-default/4" }.to_owned())
}

/// The number of pools in an address scope. Its revision changes with every change of their prefixes.
pub fn scope_use(scope: AddressScopeId) -> Key {
    Key::from(format!("scope-use/{scope}"))
}

/// A project's default group.
pub fn default_group(project: &ProjectId) -> Key {
    Key::from(format!("sg-default/{project}"))
}

/// The shared network that the cell created under this name.
pub fn shared_network(name: &str) -> Key {
    Key::from(format!("net-shared/{name}"))
}

/// The number of floating IPs associated through a router. Its revision changes with every change of their
/// associations.
pub fn floating_use(router: RouterId) -> Key {
    Key::from(format!("fip-use/{router}"))
}

/// The network that uses this provider segment.
pub fn physical(provider: &Provider) -> Key {
    let vlan = provider.vlan.map_or_else(|| "untagged".to_owned(), |vlan| vlan.to_string());
    Key::from(format!("physnet/{}/{vlan}", provider.physical))
}

/// The default external network.
pub fn default_external() -> Key {
    Key::from("net-default/external".to_owned())
}

/// The port index; see [`PortTerm`].
pub const PORTS: &str = "networks.port";
/// Networks by project and by name, shared ones under [`SHARED`], and external ones under [`EXTERNAL`].
pub const NETWORKS: &str = "networks.net";
/// The term of shared networks; no project has a space in its id.
pub const SHARED: &str = "all projects";
/// The term of external networks.
pub const EXTERNAL: &str = "external networks";
/// Subnets by network (see [`on`]), by pool (see [`from_pool`]), by name, and by each project that sees them: their own, that
/// of their network, and [`SHARED`]. Every project sees the subnets of external networks.
pub const SUBNETS: &str = "networks.subnet";
/// Security groups; see [`GroupTerm`].
pub const GROUPS: &str = "networks.sg";
/// Routers by project and by name.
pub const ROUTERS: &str = "networks.router";
/// Floating IPs; see [`FloatingTerm`](floating::FloatingTerm).
pub const FLOATING: &str = "networks.fip";
/// Policies; see [`PolicyTerm`].
pub const POLICIES: &str = "networks.rbac";
/// Subnet pools by project, by name, by address scope (see [`in_scope`]), and the shared ones under [`SHARED`].
pub const POOLS: &str = "networks.pool";
/// Address scopes by project, by name, and the shared ones under [`SHARED`].
pub const SCOPES: &str = "networks.scope";

/// The term for resources with this name, in every index here. No project id contains a colon.
pub fn named(name: &str) -> String {
    format!("name:{name}")
}

/// The term for a project's resources with this name, in every index here.
pub fn named_in(project: impl Display, name: &str) -> String {
    format!("name:{project}/{name}")
}

/// The term of the subnets of a network.
pub fn on(network: NetworkId) -> String {
    Network::key_of(&network).to_text().into_owned()
}

/// The term of the subnets allocated from a pool.
pub fn from_pool(pool: SubnetPoolId) -> String {
    format!("pool:{pool}")
}

/// The term of the pools in an address scope.
pub fn in_scope(scope: AddressScopeId) -> String {
    format!("scope:{scope}")
}

/// The terms of a resource that can be shared with all projects.
fn sharable(standard: &Standard, shared: bool) -> Vec<String> {
    let shared = shared.then(|| SHARED.to_owned());
    shared.into_iter().chain([standard.project.to_string()]).chain(names(standard)).collect()
}

fn names(standard: &Standard) -> [String; 2] {
    [named(&standard.name), named_in(&standard.project, &standard.name)]
}

/// A term of the index [`PORTS`].
#[derive(Clone, Copy, Debug)]
pub enum PortTerm<'a> {
    /// Its project.
    Project(&'a ProjectId),
    /// Its network.
    Network(NetworkId),
    /// A subnet that it has an address of.
    Subnet(SubnetId),
    /// A group that it is in.
    Group(GroupId),
    /// The server that it is attached to.
    Server(node_spec::GuestId),
    /// The router whose interface it is.
    Router(RouterId),
    /// The router whose gateway port it is.
    Gateway(RouterId),
    /// The router interfaces on a network.
    Interfaces(NetworkId),
    /// Network and node.
    At(NetworkId, &'a str),
    /// Its `device_id` in the API.
    Device(&'a str),
}

impl PortTerm<'_> {
    /// The term's text.
    pub fn text(&self) -> String {
        match self {
            PortTerm::Project(project) => format!("p:{project}"),
            PortTerm::Network(network) => format!("n:{network}"),
            PortTerm::Subnet(subnet) => format!("u:{subnet}"),
            PortTerm::Group(group) => format!("g:{group}"),
            PortTerm::Server(server) => format!("s:{server}"),
            PortTerm::Router(router) => format!("r:{router}"),
            PortTerm::Gateway(router) => format!("o:{router}"),
            PortTerm::Interfaces(network) => format!("l:{network}"),
            PortTerm::At(network, node) => format!("{LOCATIONS}{network}@{node}"),
            PortTerm::Device(device) => format!("d:{device}"),
        }
    }
}

/// A term of the index [`GROUPS`].
#[derive(Clone, Copy, Debug)]
pub enum GroupTerm<'a> {
    /// Its project.
    Project(&'a ProjectId),
    /// A rule of it.
    Rule(RuleId),
    /// A rule of it, among those of its project.
    RuleOf(&'a ProjectId, RuleId),
    /// A remote group that one of its rules references.
    Remote(GroupId),
}

impl GroupTerm<'_> {
    /// The term's text.
    pub fn text(&self) -> String {
        match self {
            GroupTerm::Project(project) => format!("p:{project}"),
            GroupTerm::Rule(rule) => format!("r:{rule}"),
            GroupTerm::RuleOf(project, rule) => format!("{}{rule}", rules_of(project)),
            GroupTerm::Remote(group) => format!("g:{group}"),
        }
    }
}

/// A term of the index [`POLICIES`].
#[derive(Clone, Copy, Debug)]
pub enum PolicyTerm<'a> {
    /// The project that it belongs to.
    Project(&'a ProjectId),
    /// The shared object.
    On(Object),
    /// The shared object and the target project.
    Share(Object, &'a Target),
}

impl PolicyTerm<'_> {
    /// The term's text.
    pub fn text(&self) -> String {
        match self {
            PolicyTerm::Project(project) => format!("p:{project}"),
            PolicyTerm::On(object) => format!("o:{object}"),
            PolicyTerm::Share(object @ Object::Network(_), target) => format!("{}{object}", networks_for(target)),
            PolicyTerm::Share(object @ Object::SecurityGroup(_), target) => format!("{}{object}", groups_for(target)),
        }
    }
}

/// Term prefix of all networks that policies share with `target`: see [`PolicyTerm::Share`].
pub fn networks_for(target: &Target) -> String {
    format!("n:{target}/")
}

/// The same for security groups.
pub fn groups_for(target: &Target) -> String {
    format!("g:{target}/")
}

/// Term prefix of all rules of a project: see [`GroupTerm::RuleOf`].
pub fn rules_of(project: &ProjectId) -> String {
    format!("pr:{project}/")
}

/// Term prefix of all networks on nodes: see [`PortTerm::At`].
pub const LOCATIONS: &str = "a:";

/// Term prefix of all rules: see [`GroupTerm::Rule`].
pub const RULES: &str = "r:";

/// The indexes that this crate reads. Pass them when opening a view.
pub fn indexes() -> Vec<Index> {
    vec![
        Index::new(PORTS, Port::TABLE, port_terms),
        Index::new(NETWORKS, Network::TABLE, |_, bytes| {
            let Ok(network) = Network::decode(bytes) else { return Vec::new() };
            let external = network.external.then(|| EXTERNAL.to_owned());
            sharable(&network.standard, network.shared).into_iter().chain(external).collect()
        }),
        Index::joined(
            SUBNETS,
            Subnet::TABLE,
            IndexJoin {
                table: Network::TABLE,
                key: |subnet| Some(Network::key_of(&Subnet::decode(subnet).ok()?.network)),
                terms: subnet_terms,
            },
        ),
        Index::new(GROUPS, SecurityGroup::TABLE, group_terms),
        Index::new(ROUTERS, Router::TABLE, |_, bytes| {
            let Ok(Router { standard, .. }) = Router::decode(bytes) else { return Vec::new() };
            [standard.project.to_string()].into_iter().chain(names(&standard)).collect()
        }),
        Index::new(FLOATING, FloatingIp::TABLE, floating::terms),
        Index::new(POLICIES, Policy::TABLE, |_, bytes| {
            let Ok(policy) = Policy::decode(bytes) else { return Vec::new() };
            let object = policy.object;
            let terms = [
                PolicyTerm::Project(&policy.project),
                PolicyTerm::On(object),
                PolicyTerm::Share(object, &policy.target),
            ];
            terms.iter().map(PolicyTerm::text).collect()
        }),
        Index::new(POOLS, SubnetPool::TABLE, |_, bytes| {
            let Ok(pool) = SubnetPool::decode(bytes) else { return Vec::new() };
            let mut terms = sharable(&pool.standard, pool.shared);
            terms.extend(pool.scope.map(in_scope));
            terms
        }),
        Index::new(SCOPES, AddressScope::TABLE, |_, bytes| {
            let Ok(scope) = AddressScope::decode(bytes) else { return Vec::new() };
            sharable(&scope.standard, scope.shared)
        }),
    ]
}

fn subnet_terms(subnet: &Bytes, network: Option<&Bytes>) -> Vec<String> {
    let Ok(Subnet { standard, subnet_pool, .. }) = Subnet::decode(subnet) else { return Vec::new() };
    let network = network.and_then(|network| Network::decode(network).ok());
    let shared = network.as_ref().is_some_and(|network| network.shared || network.external).then(|| SHARED.to_owned());
    // Administrators can create subnets on other projects' networks.
    let owners = [Some(standard.project.to_string()), network.map(|it| it.standard.project.to_string()), shared];
    let seen = owners.into_iter().flatten().flat_map(|owner| [named_in(&owner, &standard.name), owner]);
    seen.chain([named(&standard.name)]).chain(subnet_pool.map(from_pool)).collect()
}

fn port_terms(_key: &Key, bytes: &Bytes) -> Vec<String> {
    let Ok(port) = Port::decode(bytes) else { return Vec::new() };
    let mut terms = vec![PortTerm::Project(&port.standard.project).text(), PortTerm::Network(port.network).text()];
    // Most ports have no name, and are never looked up by the empty one.
    terms.extend(Some(names(&port.standard)).filter(|_| !port.standard.name.is_empty()).into_iter().flatten());
    terms.extend(port.fixed_ips.iter().map(|fixed| PortTerm::Subnet(fixed.subnet).text()));
    terms.extend(port.groups.iter().map(|group| PortTerm::Group(*group).text()));
    let device = port.device_id();
    if !device.is_empty() {
        terms.push(PortTerm::Device(&device).text());
    }
    match &port.holder {
        Holder::Free { .. } => {}
        Holder::Server { server, node, .. } => {
            terms.push(PortTerm::Server(*server).text());
            terms.extend(node.iter().map(|node| PortTerm::At(port.network, node).text()));
        }
        Holder::Router(router) => {
            terms.push(PortTerm::Router(*router).text());
            terms.push(PortTerm::Interfaces(port.network).text());
        }
        Holder::Gateway(router) => terms.push(PortTerm::Gateway(*router).text()),
        Holder::Floating(_) => {}
    }
    terms
}

fn group_terms(_key: &Key, bytes: &Bytes) -> Vec<String> {
    let Ok(group) = SecurityGroup::decode(bytes) else { return Vec::new() };
    let mut terms = vec![GroupTerm::Project(&group.standard.project).text()];
    terms.extend(names(&group.standard));
    for rule in &group.rules {
        terms.push(GroupTerm::RuleOf(&group.standard.project, rule.id).text());
        terms.push(GroupTerm::Rule(rule.id).text());
        match rule.remote {
            Remote::Group(remote) => terms.push(GroupTerm::Remote(remote).text()),
            Remote::Any | Remote::Prefix(_) => {}
        }
    }
    terms.sort();
    terms.dedup();
    terms
}
