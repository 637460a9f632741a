//! Routers and their interfaces.

use std::collections::BTreeSet;

use api::body::{IgnoredMembers, LenientBool, List, Nullable, OrEmpty, OrNull, UnsupportedMember};
use api::{Fault, Json, One, OneOrMany};
use networks::plan::Plan;
use networks::router::{self as decide, Change, Interface, NewRouter, Route};
use networks::{
    InputError, NetError, NetResourceKind, Networks, Port, PortId, Requester, Router, RouterId, SubnetId, keys,
};
use serde_json::{Value, json};

use crate::body::Body;
use crate::common::{ChangeRequest, answer_one, editor, id_of};
use crate::edit::Editable;
use crate::fault::fault;
use crate::gateway::{self, Gateway};
use crate::kinds::{Id, Label, Project, owner};
use crate::list::{Query, Source};
use crate::resource::{ApiObject, Extension, Field, RenderContext, Resource, fields, standard, status_word};
use crate::subnet::{HostRoute, routes, shown_routes};
use crate::zone;

impl ApiObject for Router {
    const ONE: &'static str = "router";
    const MANY: &'static str = "routers";
    const PATH: &'static str = "routers";
    const EXTENSIONS: &'static [Extension] = &[
        (
            "ext-gw-mode",
            "Neutron L3 Configurable external gateway mode",
            "Gateways of routers with and without source NAT",
        ),
        ("extraroute", "Neutron Extra Route", "Static routes of routers"),
        (
            "extraroute-atomic",
            "Atomically add/remove extra routes",
            "Static routes can be added and removed individually",
        ),
        ("router", "Neutron L3 Router", "Routers between the networks of a project"),
        ("router_availability_zone", "Router Availability Zone", "Availability zone hints for routers"),
    ];
    const FIELDS: &'static [&'static [Field<Router>]] = &[
        fields![
            "id" => |it| it.id.to_string(),
            "admin_state_up" => |it| it.admin_state_up,
            "status" => |it, context| status_word(context.statuses.is_router_active(context.reader, it.id)?),
            "external_gateway_info" => |it, context| gateway::shown(context.reader, it)?,
            "routes" => |it| shown_routes(&it.routes),
            "availability_zone_hints" => |it| it.zone_hints,
            // A router exists wherever its networks are.
            "availability_zones" => |it| it.zone_hints,
        ],
        &standard(),
    ];

    /// Its gateway is a port.
    fn needs_committed_state(_requester: &Requester) -> bool {
        true
    }
}

impl Resource for Router {
    fn sources(context: &RenderContext<'_>, query: &Query) -> Result<Vec<Source>, NetError> {
        Ok(vec![match (Source::by_id(query), query.only("name")) {
            (Some(one), _) => one,
            (None, Some(name)) if context.requester.admin => Source::Term(keys::ROUTERS, keys::named(name)),
            (None, Some(name)) => Source::Term(keys::ROUTERS, keys::named_in(&context.requester.project, name)),
            (None, None) if context.requester.admin => {
                query.project().map_or(Source::All, |project| Source::Term(keys::ROUTERS, project.to_string()))
            }
            (None, None) => Source::Term(keys::ROUTERS, context.requester.project.to_string()),
        }])
    }
}

api::body! {
    /// A router to create.
    pub(crate) struct RouterCreate in "router" / "routers" up to 500 {
        "name" => name: Option<Label>,
        "description" => description: Option<Label>,
        "project_id" => project: Option<Project>,
        /// The old name of `project_id`.
        "tenant_id" => tenant: Option<Project>,
        "admin_state_up" => admin_state_up: Option<LenientBool>,
        /// Its external gateway.
        "external_gateway_info" => gateway: OrNull<Gateway>,
        "routes" => _routes: UnsupportedMember,
        "distributed" => _distributed: UnsupportedMember,
        "ha" => _ha: UnsupportedMember,
        "flavor_id" => _flavor: UnsupportedMember,
        "service_type_id" => _service_type: UnsupportedMember,
        /// Availability zones of the cell. A router is available in all zones regardless.
        "availability_zone_hints" => zones: OrEmpty<Label>,
        "enable_ndp_proxy" => _ndp_proxy: UnsupportedMember,
        "enable_default_route_bfd" => _bfd: UnsupportedMember,
        "enable_default_route_ecmp" => _ecmp: UnsupportedMember,
    }
}

api::body! {
    /// Changes to a router.
    pub(crate) struct RouterUpdate in "router" {
        "name" => name: Option<Label>,
        "description" => description: Option<Label>,
        "admin_state_up" => admin_state_up: Option<LenientBool>,
        /// Its external gateway; null removes it.
        "external_gateway_info" => gateway: Nullable<Gateway>,
        /// Replaces all static routes.
        "routes" => routes: OrEmpty<HostRoute>,
        "distributed" => _distributed: UnsupportedMember,
        "ha" => _ha: UnsupportedMember,
        "flavor_id" => _flavor: UnsupportedMember,
        /// Can be set only at creation.
        "availability_zone_hints" => _zones: UnsupportedMember,
        "enable_ndp_proxy" => _ndp_proxy: UnsupportedMember,
        "enable_default_route_bfd" => _bfd: UnsupportedMember,
        "enable_default_route_ecmp" => _ecmp: UnsupportedMember,
    }
}

impl Editable for Router {
    type CreateBody = OneOrMany<RouterCreate>;
    type New = NewRouter;
    type UpdateBody = RouterUpdate;
    type Change = Change;

    fn parse_new(new: RouterCreate, _: &Requester, _: &Networks) -> Result<NewRouter, Fault> {
        Ok(NewRouter {
            name: new.name.unwrap_or_default(),
            description: new.description.unwrap_or_default(),
            project: owner(new.project, new.tenant)?,
            admin_state_up: new.admin_state_up.unwrap_or(true),
            zone_hints: new.zones.unwrap_or_default(),
            gateway: gateway::requested(new.gateway)?,
        })
    }

    fn parse_change(changed: RouterUpdate) -> Result<Change, Fault> {
        Ok(Change {
            name: changed.name,
            description: changed.description,
            admin_state_up: changed.admin_state_up,
            gateway: changed.gateway.map(gateway::requested).transpose()?,
            routes: routes(changed.routes),
        })
    }

    fn create(plan: &mut Plan<'_>, all: &[NewRouter]) -> Result<Vec<Router>, NetError> {
        plan.each(all, |plan, new| {
            zone::check_hints(plan.reader(), &new.zone_hints)?;
            decide::create(plan, new.clone())
        })
    }

    fn update(plan: &mut Plan<'_>, id: RouterId, change: Change) -> Result<Router, NetError> {
        decide::update(plan, id, change)
    }

    fn delete(plan: &mut Plan<'_>, id: RouterId) -> Result<(), NetError> {
        decide::delete(plan, id)
    }
}

api::body! {
    /// Static routes of a router.
    pub(crate) struct Routes in "router" {
        "routes" => routes: List<HostRoute>,
        "*" => _others: IgnoredMembers,
    }
}

async fn change_routes(
    request: &ChangeRequest,
    Routes { routes: requested, .. }: Routes,
    decide: fn(&mut Plan<'_>, RouterId, &[Route]) -> Result<Router, NetError>,
) -> Result<Json<Value>, Fault> {
    let requester = editor(&request.caller)?;
    let id = id_of(&request.path, NetResourceKind::Router)?;
    let requested = routes(Some(requested)).unwrap_or_default();
    let router = request.cloud.networks.decide(&requester, |plan| {
        request.if_match.check::<Router>(plan, &id)?;
        decide(plan, id, &requested)
    });
    answer_one(&request.cloud, &requester, router.await.map_err(fault)?).await
}

/// `PUT /routers/{id}/add_extraroutes`
pub(crate) async fn add_routes(
    request: ChangeRequest,
    Body(requested): Body<One<Routes>>,
) -> Result<Json<Value>, Fault> {
    change_routes(&request, requested, decide::add_routes).await
}

/// `PUT /routers/{id}/remove_extraroutes`
pub(crate) async fn remove_routes(
    request: ChangeRequest,
    Body(requested): Body<One<Routes>>,
) -> Result<Json<Value>, Fault> {
    change_routes(&request, requested, decide::remove_routes).await
}

api::body! {
    /// A router's interface, by its port or by its subnet.
    pub(crate) struct ByPortOrSubnet {
        "port_id" => port: Option<Id<PortId>>,
        "subnet_id" => subnet: Option<Id<SubnetId>>,
        "advertise_host" => _advertise_host: UnsupportedMember,
    }
}

/// The response for an added or removed interface: the whole port, or only its part in `subnet`.
fn shown(router: &Router, port: &Port, subnet: SubnetId, is_whole: bool) -> Json<Value> {
    let subnets = port.fixed_ips.iter().map(|fixed| fixed.subnet).filter(|of| is_whole || *of == subnet);
    let subnets: BTreeSet<String> = subnets.map(|subnet| subnet.to_string()).collect();
    Json(json!({
        "id": router.id.to_string(),
        "tenant_id": router.standard.project.as_str(),
        "project_id": router.standard.project.as_str(),
        "network_id": port.network.to_string(),
        "port_id": port.id.to_string(),
        "subnet_id": subnet.to_string(),
        "subnet_ids": subnets,
        "tags": router.standard.tags,
    }))
}

/// `PUT /routers/{id}/add_router_interface`
pub(crate) async fn add_interface(
    request: ChangeRequest,
    Body(ByPortOrSubnet { port, subnet, .. }): Body<ByPortOrSubnet>,
) -> Result<Json<Value>, Fault> {
    let requester = editor(&request.caller)?;
    let id = id_of(&request.path, NetResourceKind::Router)?;
    let by = match (port, subnet) {
        (Some(port), None) => Interface::Port(port),
        (None, Some(subnet)) => Interface::Subnet(subnet),
        (Some(_), Some(_)) => {
            return Err(fault(InputError::of_router("Cannot specify both subnet-id and port-id")));
        }
        (None, None) => {
            return Err(fault(InputError::of_router("Either subnet_id or port_id must be specified")));
        }
    };
    let added = request.cloud.networks.decide(&requester, |plan| {
        request.if_match.check::<Router>(plan, &id)?;
        decide::add_interface(plan, id, by)
    });
    let (router, port, subnet) = added.await.map_err(fault)?;
    Ok(shown(&router, &port, subnet, true))
}

/// `PUT /routers/{id}/remove_router_interface`
pub(crate) async fn remove_interface(
    request: ChangeRequest,
    Body(ByPortOrSubnet { port, subnet, .. }): Body<ByPortOrSubnet>,
) -> Result<Json<Value>, Fault> {
    let requester = editor(&request.caller)?;
    let id = id_of(&request.path, NetResourceKind::Router)?;
    let removed = request.cloud.networks.decide(&requester, |plan| {
        request.if_match.check::<Router>(plan, &id)?;
        decide::remove_interface(plan, id, port, subnet)
    });
    let is_whole = port.is_some();
    let (router, port, subnet) = removed.await.map_err(fault)?;
    Ok(shown(&router, &port, subnet, is_whole))
}
