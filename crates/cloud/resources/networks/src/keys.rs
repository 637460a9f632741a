//! The keys that are not records, and the index terms. With the `TABLE`s of the records, this is the whole schema.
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
//! | `net-default/qos/<project>` | the QoS policy | a project has one default QoS policy |
//! | `qos-use/<policy>` | counter: always 0 | a QoS policy is not deleted while it is being assigned |

use std::fmt::{Arguments, Display};
use std::io::Write;
use std::net::{IpAddr, Ipv4Addr};

use store::{Key, Record};

use crate::name::{
    AddressGroupId, AddressScopeId, GroupId, Mac, NetworkId, PortId, ProjectId, QosPolicyId, QosRuleId, RouterId,
    RuleId, SubnetId, SubnetPoolId,
};
use crate::record::network::{Network, Provider};
use crate::record::policy::{Object, ObjectKind, Target};

/// Prefix of all IP address claims.
pub const ADDRESSES: &str = "addr/";
/// Prefix of all MAC address claims.
pub const MACS: &str = "mac/";
/// Prefix of all per-network port counters.
pub const NETWORK_USES: &str = "net-use/";

/// A key in one allocation of its exact size, which a view retains.
fn key(text: Arguments<'_>) -> Key {
    const BYTES_MAX: usize = 96;
    let mut buffer = [0; BYTES_MAX];
    let mut rest = buffer.as_mut_slice();
    let length = rest.write_fmt(text).ok().map(|()| BYTES_MAX - rest.len());
    let written = length.and_then(|length| std::str::from_utf8(buffer.get(..length)?).ok());
    Key::from(written.map_or_else(|| text.to_string(), str::to_owned))
}

/// The claim of an address.
pub fn address(subnet: SubnetId, address: IpAddr) -> Key {
    key(format_args!("{ADDRESSES}{subnet}/{address}"))
}

/// Prefix of a subnet's address claims.
pub fn addresses_of(subnet: SubnetId) -> String {
    format!("{ADDRESSES}{subnet}/")
}

/// The claim of a MAC address.
pub fn mac(network: NetworkId, mac: Mac) -> Key {
    key(format_args!("{MACS}{network}/{mac}"))
}

/// The number of ports on a network. Its revision changes with every change of its ports' addresses.
pub fn network_use(network: NetworkId) -> Key {
    key(format_args!("{NETWORK_USES}{network}"))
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
    key(format_args!("sg-default/{project}"))
}

/// The shared network that the cell created under this name.
pub fn shared_network(name: &str) -> Key {
    Key::from(format!("net-shared/{name}"))
}

/// The prefix of the keys of [`floating_use`].
pub const FLOATING_USES: &str = "fip-use/";

/// The number of floating IPs associated through a router. Its revision changes with every change of their
/// associations.
pub fn floating_use(router: RouterId) -> Key {
    Key::from(format!("{FLOATING_USES}{router}"))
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

/// A project's default QoS policy.
pub fn default_qos_policy(project: &ProjectId) -> Key {
    key(format_args!("net-default/qos/{project}"))
}

/// A counter whose revision changes whenever the QoS policy is assigned.
pub fn qos_use(policy: QosPolicyId) -> Key {
    key(format_args!("qos-use/{policy}"))
}

/// The port index; see [`PortTerm`].
pub const PORTS: &str = "networks.port";
/// Networks by project and by name, shared ones under [`SHARED`], and external ones under [`EXTERNAL`] or
/// [`RESTRICTED_EXTERNAL`].
pub const NETWORKS: &str = "networks.net";
/// The term of shared networks; no project has a space in its id.
pub const SHARED: &str = "all projects";
/// The term of the networks that are external for every project.
pub const EXTERNAL: &str = "external networks";
/// The term of the other external networks. Any project can create them.
pub const RESTRICTED_EXTERNAL: &str = "restricted external networks";
/// Subnets by network (see [`on`]), by pool (see [`from_pool`]), by name, and by each project that sees them: their own, that
/// of their network, and [`SHARED`]. That includes the networks under [`EXTERNAL`].
pub const SUBNETS: &str = "networks.subnet";
/// Security groups; see [`GroupTerm`].
pub const GROUPS: &str = "networks.sg";
/// Address groups by project and by name.
pub const ADDRESS_GROUPS: &str = "networks.address_group";
/// Routers by project and by name.
pub const ROUTERS: &str = "networks.router";
/// Trunks by project and by name.
pub const TRUNKS: &str = "networks.trunk";
/// Floating IPs; see [`FloatingTerm`].
pub const FLOATING: &str = "networks.fip";
/// Policies; see [`PolicyTerm`].
pub const POLICIES: &str = "networks.rbac";
/// Subnet pools by project, by name, by address scope (see [`in_scope`]), and the shared ones under [`SHARED`].
pub const POOLS: &str = "networks.pool";
/// QoS policies by project, by name, by rule, and the shared ones under [`SHARED`].
pub const QOS_POLICIES: &str = "networks.qos";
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
    [Network::TABLE, network.as_uuid().hyphenated().encode_lower(&mut [0; 36])].concat()
}

/// The term of the subnets allocated from a pool.
pub fn from_pool(pool: SubnetPoolId) -> String {
    format!("pool:{pool}")
}

/// The term of the QoS policy that has a rule.
pub fn with_qos_rule(rule: QosRuleId) -> String {
    format!("rule:{rule}")
}

/// The term of the ports, networks, floating IPs and routers that have a QoS policy.
pub fn with_qos_policy(policy: QosPolicyId) -> String {
    format!("qos:{policy}")
}

/// The term of the pools in an address scope.
pub fn in_scope(scope: AddressScopeId) -> String {
    format!("scope:{scope}")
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
    /// The parent port whose subport it is.
    Subports(PortId),
    /// The network and the parent port of a subport.
    Behind(NetworkId, PortId),
    /// Its `device_id` in the API.
    Device(&'a str),
    /// Its `device_owner` in the API.
    DeviceOwner(&'a str),
}

impl PortTerm<'_> {
    /// The term's text.
    pub fn text(&self) -> String {
        self.to_string()
    }
}

impl Display for PortTerm<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            PortTerm::Project(project) => write!(f, "p:{project}"),
            PortTerm::Network(network) => write!(f, "n:{network}"),
            PortTerm::Subnet(subnet) => write!(f, "u:{subnet}"),
            PortTerm::Group(group) => write!(f, "g:{group}"),
            PortTerm::Server(server) => write!(f, "s:{server}"),
            PortTerm::Router(router) => write!(f, "r:{router}"),
            PortTerm::Gateway(router) => write!(f, "o:{router}"),
            PortTerm::Interfaces(network) => write!(f, "l:{network}"),
            PortTerm::At(network, node) => write!(f, "{LOCATIONS}{network}@{node}"),
            PortTerm::Subports(parent) => write!(f, "t:{parent}"),
            PortTerm::Behind(network, parent) => write!(f, "{PARENTS}{network}@{parent}"),
            PortTerm::Device(device) => write!(f, "d:{device}"),
            PortTerm::DeviceOwner(owner) => write!(f, "w:{owner}"),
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
    /// An address group that one of its rules references.
    RemoteAddresses(AddressGroupId),
}

impl GroupTerm<'_> {
    /// The term's text.
    pub fn text(&self) -> String {
        match self {
            GroupTerm::Project(project) => format!("p:{project}"),
            GroupTerm::Rule(rule) => format!("r:{rule}"),
            GroupTerm::RuleOf(project, rule) => format!("{}{rule}", rules_of(project)),
            GroupTerm::Remote(group) => format!("g:{group}"),
            GroupTerm::RemoteAddresses(group) => format!("a:{group}"),
        }
    }
}

/// A term of the index [`FLOATING`].
#[derive(Clone, Copy, Debug)]
pub enum FloatingTerm<'a> {
    /// Its project.
    Project(&'a ProjectId),
    /// Its address.
    Address(Ipv4Addr),
    /// Its associated port, or one that it forwards to.
    Port(PortId),
    /// The project of its associated port.
    Served(&'a ProjectId),
    /// The router that translates it.
    Router(RouterId),
}

impl FloatingTerm<'_> {
    /// The term's text.
    pub fn text(&self) -> String {
        match self {
            FloatingTerm::Project(project) => format!("p:{project}"),
            FloatingTerm::Address(address) => format!("a:{address}"),
            FloatingTerm::Port(port) => format!("t:{port}"),
            FloatingTerm::Served(project) => format!("s:{project}"),
            FloatingTerm::Router(router) => format!("r:{router}"),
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
            PolicyTerm::Share(object, target) => format!("{}{object}", shared_with(object.kind(), target)),
        }
    }
}

/// Term prefix of all objects of a type that policies share with `target`: see [`PolicyTerm::Share`].
pub fn shared_with(kind: ObjectKind, target: &Target) -> String {
    let letter = match kind {
        ObjectKind::Network => 'n',
        ObjectKind::ExternalNetwork => 'e',
        ObjectKind::SecurityGroup => 'g',
        ObjectKind::AddressGroup => 'a',
        ObjectKind::QosPolicy => 'q',
        ObjectKind::SubnetPool => 'u',
        ObjectKind::AddressScope => 's',
    };
    format!("{letter}:{target}/")
}

/// Term prefix of all rules of a project: see [`GroupTerm::RuleOf`].
pub fn rules_of(project: &ProjectId) -> String {
    format!("pr:{project}/")
}

/// Term prefix of all networks on nodes: see [`PortTerm::At`].
pub const LOCATIONS: &str = "a:";

/// Term prefix of all networks with subports: see [`PortTerm::Behind`].
pub const PARENTS: &str = "b:";

/// Term prefix of all rules: see [`GroupTerm::Rule`].
pub const RULES: &str = "r:";
