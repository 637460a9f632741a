//! Adds a removed connection again. It only ever adds: a connection that has replaced it is a conflict.

use store::{Reader, Record};

use super::forecast;
use super::resource::{restore_standard, write};
use crate::deleted::{Link, Mapping};
use crate::error::NetError;
use crate::floating::forwarding::{self, NewForwarding};
use crate::floating::{self, FloatingIp, Target};
use crate::group::{self, RULES_MAX, SecurityGroup, SecurityRule};
use crate::import::{self, give_id, request_rule, request_target};
use crate::keys::PortTerm;
use crate::kind::{NetResourceKind, Resource};
use crate::name::{GroupId, PortId, RouterId};
use crate::plan::{self, Plan};
use crate::port::{self, FixedIp, Holder, Port};
use crate::qos::{self, QosPolicy};
use crate::router::{self, Gateway, GatewayRequest, Router};
use crate::standard::OwnedResource;
use crate::subnet::{self, Subnet};
use crate::trunk::{self, NewSubport};
use crate::{policy, quota};

fn test<R: Record>(reader: &Reader<'_>, id: &R::Id, passes: impl FnOnce(R) -> bool) -> Result<bool, NetError> {
    Ok(reader.get::<R>(id)?.is_some_and(|(record, _)| passes(record)))
}

fn has_target(mapping: &Mapping, target: &Target) -> bool {
    request_target(&mapping.target) == request_target(target)
}

pub(super) fn exists(reader: &Reader<'_>, link: &Link) -> Result<bool, NetError> {
    match link {
        Link::Rule(id, rule) => test(reader, id, |stored: SecurityGroup| {
            let wanted = request_rule(*id, rule);
            stored.rules.iter().any(|other| group::same(other, &wanted))
        }),
        Link::QosRule(id, rule) => test(reader, id, |stored: QosPolicy| {
            stored.rules.iter().any(|other| other.id == rule.id || other.action == rule.action)
        }),
        Link::Policy(saved) => policy::is_restored(reader, saved),
        Link::HostRoute(id, route) => test(reader, id, |stored: Subnet| stored.routes.contains(route)),
        Link::PortGroup(id, group) => test(reader, id, |stored: Port| stored.groups.contains(group)),
        Link::PortAddress(id, fixed) => test(reader, id, |stored: Port| stored.fixed_ips.contains(fixed)),
        Link::Subport(id, subport) => test(reader, id, |stored: Port| stored.subport() == Some(*subport)),
        Link::Interface(id, saved) => {
            let interfaces = plan::ports(reader, PortTerm::Router(*id))?;
            Ok(saved.fixed_ips.iter().all(|fixed| interfaces.iter().any(|(port, _)| port.fixed_ips.contains(fixed))))
        }
        Link::Gateway(_, _, saved) => Ok(reader.entry_of::<Port>(&saved.id).is_some()),
        Link::Route(id, route, _) => test(reader, id, |stored: Router| stored.routes.contains(route)),
        Link::Association(mapping) => test(reader, &mapping.floating_ip, |stored: FloatingIp| {
            stored.target.is_some_and(|target| has_target(mapping, &target))
        }),
        Link::Forwarding(mapping, saved) => test(reader, &mapping.floating_ip, |stored: FloatingIp| {
            let mut all = stored.forwardings.iter();
            all.any(|other| other.id == saved.id || (other.ports == saved.ports && has_target(mapping, &other.target)))
        }),
    }
}

fn read<R: OwnedResource>(plan: &Plan<'_>, id: &R::Id) -> Result<R, NetError> {
    Ok(plan::owned::<R>(plan.reader, plan.requester, id)?.0)
}

pub(super) fn create(plan: &mut Plan<'_>, link: &Link) -> Result<(), NetError> {
    forecast::check_link(plan.reader, link)?;
    match link {
        Link::Rule(id, rule) => add_rule(plan, *id, rule),
        Link::QosRule(id, rule) => {
            give_id(plan, rule.id.as_uuid());
            qos::add_rule(plan, *id, rule.action).map(drop)
        }
        Link::Policy(saved) => policy::restore(plan, saved),
        Link::HostRoute(id, route) => {
            let mut routes = read::<Subnet>(plan, id)?.routes;
            routes.push(*route);
            subnet::update(plan, *id, subnet::Change { routes: Some(routes), ..subnet::Change::default() }).map(drop)
        }
        Link::PortGroup(id, group) => {
            let mut groups = read::<Port>(plan, id)?.groups;
            groups.push(*group);
            port::update(plan, *id, port::Change { groups: Some(groups), ..port::Change::default() }).map(drop)
        }
        Link::PortAddress(id, fixed) => add_addresses(plan, *id, &[*fixed]),
        Link::Subport(id, subport) => {
            trunk::add_subports(plan, subport.trunk, &[NewSubport { port: *id, vlan: subport.vlan }]).map(drop)
        }
        Link::Interface(id, saved) => add_interface(plan, *id, saved),
        Link::Gateway(id, gateway, saved) => set_gateway(plan, *id, gateway, saved),
        Link::Route(id, route, _) => router::add_routes(plan, *id, &[*route]).map(drop),
        Link::Association(mapping) => associate(plan, mapping),
        Link::Forwarding(mapping, saved) => {
            give_id(plan, saved.id.as_uuid());
            let target = request_target(&saved.target);
            let new = NewForwarding { target, ports: saved.ports, description: saved.description.clone() };
            forwarding::create(plan, mapping.floating_ip, new).map(drop)
        }
    }
}

fn add_rule(plan: &mut Plan<'_>, id: GroupId, rule: &SecurityRule) -> Result<(), NetError> {
    let (mut group, revision) = plan::owned::<SecurityGroup>(plan.reader, plan.requester, &id)?;
    if group.rules.len() >= RULES_MAX {
        return Err(NetError::Invalid(format!("the security group {id} has the maximum of {RULES_MAX} rules")));
    }
    import::add_rule(plan, &mut group, rule)?;
    // Rules return in any order, and clients see them in that of the record.
    group.rules.sort_by_key(|rule| rule.created.sort_key());
    plan.save(&mut group, revision);
    quota::claim(plan.reader, &mut plan.txn, group.owner(), Resource::SecurityRule, 1)
}

fn add_addresses(plan: &mut Plan<'_>, id: PortId, added: &[FixedIp]) -> Result<(), NetError> {
    let mut port = read::<Port>(plan, &id)?;
    port.fixed_ips.extend(added);
    let change = port::Change { fixed_ips: Some(port::request_addresses(&port)), ..port::Change::default() };
    port::update(plan, id, change).map(drop)
}

fn add_interface(plan: &mut Plan<'_>, id: RouterId, saved: &Port) -> Result<(), NetError> {
    // The port comes first, so that a plan finds a reused address while the router is still deleted.
    if test(plan.reader, &saved.id, |stored: Port| stored.holder == Holder::Router(id))? {
        // The subnets of one port can be removed one by one.
        plan.usable_network(saved.network)?;
        add_addresses(plan, saved.id, &saved.fixed_ips)?;
    } else {
        // Groups have no effect on an interface, so a deleted one must not block it.
        let mut port = saved.clone();
        port.groups.retain(|group| plan.reader.entry_of::<SecurityGroup>(group).is_some());
        import::create_port(plan, &port)?;
        write(plan, &port)?;
    }
    router::admit_interface(plan, id, saved)
}

fn set_gateway(plan: &mut Plan<'_>, id: RouterId, gateway: &Gateway, saved: &Port) -> Result<(), NetError> {
    if read::<Router>(plan, &id)?.gateway.is_some() {
        let by = "it has another gateway now. Unset that to restore this one";
        return Err(NetError::in_use(NetResourceKind::Router, &id, by));
    }
    give_id(plan, saved.id.as_uuid());
    plan.given.get_or_insert_default().mac = Some(saved.mac);
    let request = GatewayRequest {
        network: gateway.network,
        snat: Some(gateway.snat),
        addresses: Some(port::request_addresses(saved)),
        qos_policy: Some(gateway.qos_policy),
    };
    router::update(plan, id, router::Change { gateway: Some(Some(request)), ..router::Change::default() })?;
    restore_standard(plan, saved)
}

fn associate(plan: &mut Plan<'_>, mapping: &Mapping) -> Result<(), NetError> {
    if let Some(other) = read::<FloatingIp>(plan, &mapping.floating_ip)?.target {
        let by = format!("it is associated with the port {} now. Disassociate it first", other.port);
        return Err(NetError::in_use(NetResourceKind::FloatingIp, &mapping.address, by));
    }
    let change = floating::Change { target: Some(Some(request_target(&mapping.target))), ..Default::default() };
    floating::update(plan, mapping.floating_ip, change).map(drop)
}
