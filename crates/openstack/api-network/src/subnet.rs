//! Subnets.

use std::net::IpAddr;

use api::body::{Count, LenientBool, Nullable, OrEmpty, OrNull, Text, UnsupportedMember};
use api::{Fault, OneOrMany};
use ipnet::IpNet;
use networks::address::Pool;
use networks::plan::{Plan, Requester};
use networks::policy::ObjectKind;
use networks::pool::{AllocationRequest, PoolChoice, Size};
use networks::router::extend_gateways;
use networks::subnet::{self as decide, Change, Gateway, NewSubnet, Range};
use networks::{
    InputError, Ipv6Mode, NetError, Network, NetworkId, Networks, Subnet, SubnetId, SubnetPoolId, keys, sharing,
};
use serde_json::{Value, json};

use crate::edit::{Batch, Editable};
use crate::fault::fault;
use crate::kinds::{Id, Ip, Label, Net, Project, StrictCidr, is_ipv6, owner, refuse_choice};
use crate::list::{Query, Source};
use crate::resource::{ApiObject, Extension, Field, RenderContext, Resource, fields, standard};

impl ApiObject for Subnet {
    const ONE: &'static str = "subnet";
    const MANY: &'static str = "subnets";
    const PATH: &'static str = "subnets";
    const EXTENSIONS: &'static [Extension] = &[
        (
            "subnet-external-network",
            "Subnet belongs to an external network",
            "Subnets show whether their network is external",
        ),
        ("subnet-service-types", "Subnet service types", "Subnets may be restricted to certain device owners"),
        ("subnet_allocation", "Subnet Allocation", "Subnets get their ranges from subnet pools"),
    ];
    const FIELDS: &'static [&'static [Field<Subnet>]] = &[
        fields![
            "id" => |it| it.id.to_string(),
            "network_id" => |it| it.network.to_string(),
            "ip_version" => |it| it.ip_version(),
            "cidr" => |it| it.cidr.to_string(),
            "gateway_ip" => |it| it.gateway.map(|gateway| gateway.to_string()),
            "enable_dhcp" => |it| it.dhcp,
            "allocation_pools" => |it| {
                let pool = |pool: &Pool| json!({ "start": pool.first().to_string(), "end": pool.last().to_string() });
                it.pools.iter().map(pool).collect::<Vec<_>>()
            },
            "dns_nameservers" => |it| it.name_servers.iter().map(ToString::to_string).collect::<Vec<_>>(),
            "host_routes" => |it| shown_routes(&it.routes),
            "ipv6_ra_mode" => |it| it.ra_mode.map(mode_text),
            "ipv6_address_mode" => |it| it.address_mode.map(mode_text),
            "subnetpool_id" => |it| it.subnet_pool.map(|pool| pool.to_string()),
            "service_types" => |it| it.service_types,
        ],
        &[
            Field::hidden("shared", |it, context| {
                let network = context.reader.get::<Network>(&it.network)?;
                let project = &context.requester.project;
                Ok(json!(network.is_some_and(|(network, _)| sharing::is_network_shared(
                    context.reader,
                    &network,
                    project
                ))))
            }),
            Field::new("router:external", |it, context| {
                let network = context.reader.shared::<Network>(&it.network)?;
                Ok(json!(network.is_some_and(|(network, _)| network.external)))
            }),
            Field::hidden("segment_id", |_, _| Ok(Value::Null)),
            Field::hidden("dns_publish_fixed_ip", |_, _| Ok(json!(false))),
        ],
        &standard(),
    ];
}

impl Resource for Subnet {
    fn sources(context: &RenderContext<'_>, query: &Query) -> Result<Vec<Source>, NetError> {
        let term = |term: String| Source::Term(keys::SUBNETS, term);
        if let Some(networks) = query.ids::<NetworkId>("network_id").filter(|networks| networks.len() > 1) {
            return Ok(networks.into_iter().map(|network| term(keys::on(network))).collect());
        }
        let network = query.only("network_id").map(str::parse::<NetworkId>);
        let pool = query.only("subnetpool_id").and_then(|pool| pool.parse::<SubnetPoolId>().ok());
        Ok(match (Source::by_id(query), network, query.only("name")) {
            (Some(one), ..) => vec![one],
            (None, None, None) if pool.is_some() => pool.map(|pool| term(keys::from_pool(pool))).into_iter().collect(),
            (None, Some(Ok(network)), _) => vec![term(keys::on(network))],
            (None, _, Some(name)) if context.requester.admin => vec![term(keys::named(name))],
            (None, _, None) if context.requester.admin => {
                vec![query.project().map_or(Source::All, |it| term(it.to_string()))]
            }
            (None, _, name) => {
                let seen = [keys::SHARED, context.requester.project.as_str()];
                let seen = seen.map(|by| term(name.map_or_else(|| by.to_owned(), |name| keys::named_in(by, name))));
                let kinds = [ObjectKind::Network, ObjectKind::ExternalNetwork].into_iter();
                let shared = kinds.flat_map(|kind| sharing::list_ids(context.reader, kind, &context.requester.project));
                shared.map(|id| term(keys::on(NetworkId::from_uuid(id)))).chain(seen).collect()
            }
        })
    }
}

fn mode_text(mode: Ipv6Mode) -> &'static str {
    match mode {
        Ipv6Mode::Slaac => "slaac",
        Ipv6Mode::DhcpStateless => "dhcpv6-stateless",
        Ipv6Mode::DhcpStateful => "dhcpv6-stateful",
    }
}

fn mode(requested: Option<&str>, name: &str) -> Result<Option<Ipv6Mode>, Fault> {
    match requested {
        None => Ok(None),
        Some("slaac") => Ok(Some(Ipv6Mode::Slaac)),
        Some("dhcpv6-stateless") => Ok(Some(Ipv6Mode::DhcpStateless)),
        Some("dhcpv6-stateful") => Ok(Some(Ipv6Mode::DhcpStateful)),
        Some(other) => Err(refuse_choice(name, other, "slaac, dhcpv6-stateless or dhcpv6-stateful")),
    }
}

api::body! {
    /// An allocation pool.
    pub(crate) struct Addresses {
        "start" => start: Ip,
        "end" => end: Ip,
    }
}

api::body! {
    /// A route: destination and next hop.
    pub(crate) struct HostRoute {
        "destination" => destination: Net,
        "nexthop" => nexthop: Ip,
    }
}

fn pools(requested: Option<Vec<Addresses>>) -> Result<Option<Vec<Pool>>, Fault> {
    let pool = |Addresses { start, end }: Addresses| {
        Pool::new(start, end).ok_or_else(|| fault(InputError::Pool(start, end).into()))
    };
    requested.map(|pools| pools.into_iter().map(pool).collect()).transpose()
}

/// Routes as clients see them.
pub(crate) fn shown_routes(routes: &[(IpNet, IpAddr)]) -> Vec<Value> {
    routes.iter().map(|(to, by)| json!({ "destination": to.to_string(), "nexthop": by.to_string() })).collect()
}

/// The requested routes.
pub(crate) fn routes(requested: Option<Vec<HostRoute>>) -> Option<Vec<(IpNet, IpAddr)>> {
    let route = |HostRoute { destination: StrictCidr(destination), nexthop }: HostRoute| (destination, nexthop);
    requested.map(|routes| routes.into_iter().map(route).collect())
}

api::body! {
    /// A subnet to create.
    pub(crate) struct SubnetCreate in "subnet" / "subnets" up to 500 {
        "network_id" => network: Id<NetworkId>,
        /// Required without a subnet pool. With one, it must be free in the pool.
        "cidr" => cidr: OrNull<Net>,
        "ip_version" => ip_version: OrNull<Count<4, 6>>,
        "name" => name: Option<Label>,
        "description" => description: Option<Label>,
        "project_id" => project: Option<Project>,
        /// The old name of `project_id`.
        "tenant_id" => tenant: Option<Project>,
        /// Default: the first address. null: no gateway.
        "gateway_ip" => gateway: Nullable<Ip>,
        "enable_dhcp" => dhcp: Option<LenientBool>,
        "allocation_pools" => pools: OrEmpty<Addresses>,
        "dns_nameservers" => name_servers: OrEmpty<Ip>,
        "host_routes" => routes: OrEmpty<HostRoute>,
        /// `slaac`, `dhcpv6-stateless` or `dhcpv6-stateful`.
        "ipv6_ra_mode" => ra_mode: OrNull<Text<0, 64>>,
        /// `slaac`, `dhcpv6-stateless` or `dhcpv6-stateful`.
        "ipv6_address_mode" => address_mode: OrNull<Text<0, 64>>,
        /// The prefix length to allocate from a subnet pool. Default: the pool's default.
        "prefixlen" => prefix_length: OrNull<Count<0, 128>>,
        /// The subnet pool to allocate from.
        "subnetpool_id" => subnet_pool: OrNull<Id<SubnetPoolId>>,
        /// Allocates from the default subnet pool of the IP version.
        "use_default_subnetpool" => default_pool: OrNull<LenientBool>,
        "segment_id" => _segment: UnsupportedMember,
        /// The `device_owner` values whose ports get its addresses, such as `compute:nova`. Default: all.
        "service_types" => service_types: OrEmpty<Text<1, 255>>,
        "dns_publish_fixed_ip" => _publish: UnsupportedMember,
        "router:external" => _external: UnsupportedMember,
    }
}

api::body! {
    /// Changes to a subnet.
    pub(crate) struct SubnetUpdate in "subnet" {
        "name" => name: Option<Label>,
        "description" => description: Option<Label>,
        /// null: none.
        "gateway_ip" => gateway: Nullable<Ip>,
        "enable_dhcp" => dhcp: Option<LenientBool>,
        "allocation_pools" => pools: OrEmpty<Addresses>,
        "dns_nameservers" => name_servers: OrEmpty<Ip>,
        "host_routes" => routes: OrEmpty<HostRoute>,
        "subnetpool_id" => _pool: UnsupportedMember,
        "use_default_subnetpool" => _default_pool: UnsupportedMember,
        "segment_id" => _segment: UnsupportedMember,
        /// The device owners whose ports get its addresses. Ports keep their existing addresses.
        "service_types" => service_types: OrEmpty<Text<1, 255>>,
        "dns_publish_fixed_ip" => _publish: UnsupportedMember,
        "router:external" => _external: UnsupportedMember,
    }
}

/// The source of the subnet's CIDR.
fn range(new: &SubnetCreate) -> Result<Range, Fault> {
    let cidr = new.cidr.map(|StrictCidr(cidr)| cidr);
    let ipv6 = new.ip_version.map(is_ipv6).transpose()?;
    let refuse = |reason: &str| fault(InputError::of_subnet(reason));
    if let Some(cidr) = cidr
        && ipv6.is_some_and(|ipv6| ipv6 != cidr.addr().is_ipv6())
    {
        return Err(fault(NetError::Invalid(format!("cidr '{cidr}' does not match the ip_version."))));
    }
    let size = match (cidr, new.prefix_length.and_then(|length| u8::try_from(length).ok())) {
        (Some(_), Some(_)) => return Err(refuse("cidr and prefixlen must not be supplied together.")),
        (Some(cidr), None) => Size::Exactly(cidr),
        (None, Some(length)) => Size::Length(length),
        (None, None) => Size::Default,
    };
    let pool = match (new.subnet_pool, new.default_pool.unwrap_or(false)) {
        (Some(_), true) => {
            return Err(refuse("subnetpool_id and use_default_subnetpool cannot both be specified."));
        }
        (Some(pool), false) => PoolChoice::This(pool),
        (None, true) => {
            let ipv6 = cidr.map(|cidr| cidr.addr().is_ipv6()).or(ipv6);
            let ipv6 =
                ipv6.ok_or_else(|| Fault::bad_request("ip_version is required to select the default subnet pool."))?;
            PoolChoice::Default { ipv6 }
        }
        (None, false) => {
            let missing = || refuse("a subnetpool must be specified in the absence of a cidr.");
            return cidr.map(Range::Own).ok_or_else(missing);
        }
    };
    Ok(Range::Pool(AllocationRequest { pool, size, ipv6 }))
}

impl Editable for Subnet {
    type CreateBody = OneOrMany<SubnetCreate>;
    type New = NewSubnet;
    type UpdateBody = SubnetUpdate;
    type Change = Change;

    const AFTER_CREATE: &'static [Batch<SubnetId>] = &[decide::assign_slaac_batch, extend_gateways];
    const AFTER_UPDATE: &'static [Batch<SubnetId>] = &[decide::assign_slaac_batch];
    const BEFORE_DELETE: &'static [Batch<SubnetId>] = &[decide::remove_slaac_batch];

    fn parse_new(new: SubnetCreate, _: &Requester, _: &Networks) -> Result<NewSubnet, Fault> {
        Ok(NewSubnet {
            network: new.network,
            range: range(&new)?,
            name: new.name.unwrap_or_default(),
            description: new.description.unwrap_or_default(),
            project: owner(new.project, new.tenant)?,
            gateway: match new.gateway {
                None => Gateway::First,
                Some(None) => Gateway::None,
                Some(Some(address)) => Gateway::At(address),
            },
            dhcp: new.dhcp.unwrap_or(true),
            // As in Neutron, only an update can leave a subnet without pools.
            pools: pools(new.pools)?.filter(|pools| !pools.is_empty()),
            name_servers: new.name_servers.unwrap_or_default(),
            routes: routes(new.routes).unwrap_or_default(),
            ra_mode: mode(new.ra_mode.as_deref(), "ipv6_ra_mode")?,
            address_mode: mode(new.address_mode.as_deref(), "ipv6_address_mode")?,
            service_types: new.service_types.unwrap_or_default(),
        })
    }

    fn parse_change(changed: SubnetUpdate) -> Result<Change, Fault> {
        Ok(Change {
            name: changed.name,
            description: changed.description,
            gateway: changed.gateway,
            dhcp: changed.dhcp,
            pools: pools(changed.pools)?,
            name_servers: changed.name_servers,
            routes: routes(changed.routes),
            service_types: changed.service_types,
        })
    }

    fn create(plan: &mut Plan<'_>, all: &[NewSubnet]) -> Result<Vec<Subnet>, NetError> {
        decide::create_many(plan, all)
    }

    fn update(plan: &mut Plan<'_>, id: SubnetId, change: Change) -> Result<Subnet, NetError> {
        decide::update(plan, id, change)
    }

    fn delete(plan: &mut Plan<'_>, id: SubnetId) -> Result<(), NetError> {
        decide::delete(plan, id)
    }
}
