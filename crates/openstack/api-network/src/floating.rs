//! Floating IPs.

use api::body::{Nullable, OrEmpty, OrNull, UnsupportedMember};
use api::{Fault, OneOrMany};
use networks::floating::{self as decide, Change, FloatingTerm, NewFloatingIp, TargetRequest};
use networks::plan::Plan;
use networks::{
    FloatingIp, FloatingIpId, InputError, NetError, NetworkId, Networks, Port, PortId, QosPolicyId, Requester,
    RouterId, SubnetId,
};
use networks::{keys, qos};
use serde_json::{Value, json};

use crate::edit::Editable;
use crate::fault::fault;
use crate::forwarding;
use crate::kinds::{Id, Ip, Label, Project, owner};
use crate::list::{Query, Source};
use crate::port::status;
use crate::resource::{ApiObject, Extension, Field, RenderContext, Resource, fields, nameless, status_word};

impl ApiObject for FloatingIp {
    const ONE: &'static str = "floatingip";
    const MANY: &'static str = "floatingips";
    const PATH: &'static str = "floatingips";
    const EXTENSIONS: &'static [Extension] = &[
        (
            "fip-port-details",
            "Floating IP Port Details Extension",
            "Floating IPs include details of their associated port",
        ),
        ("floating-ip-port-forwarding", "Floating IP Port Forwarding", "Forwards TCP and UDP ports of floating IPs"),
        (
            "floating-ip-port-forwarding-description",
            "Floating IP Port Forwarding description",
            "Port forwardings have descriptions",
        ),
        (
            "floating-ip-port-forwarding-port-ranges",
            "Floating IP Port Forwarding port ranges",
            "Forwards ranges of ports",
        ),
        (
            "expose-port-forwarding-in-fip",
            "Port forwardings in floating IPs",
            "Floating IPs list their port forwardings",
        ),
        (
            "floating-ip-port-forwarding-detail",
            "Floating IP Port Forwarding detail",
            "Floating IPs list the ids and internal ports of their port forwardings",
        ),
    ];
    const FIELDS: &'static [&'static [Field<FloatingIp>]] = &[
        fields![
            "id" => |it| it.id.to_string(),
            "floating_ip_address" => |it| it.address.to_string(),
            "floating_network_id" => |it| it.network.to_string(),
            "port_id" => |it| it.target.as_ref().map(|target| target.port.to_string()),
            "fixed_ip_address" => |it| it.target.as_ref().map(|target| target.fixed.to_string()),
            "router_id" => |it| it.router().map(|router| router.to_string()),
            "port_forwardings" => |it| it.forwardings.iter().map(forwarding::summary).collect::<Vec<_>>(),
            "status" => |it, context| status_word(context.statuses.is_floating_ip_active(context.reader, it)?),
            "dns_name" => |it| it.dns_name,
            "dns_domain" => |it| it.dns_domain,
            "port_details" => |it, context| details(context, it)?,
            "qos_policy_id" => |it| it.qos_policy.map(|id| id.to_string()),
            "qos_network_policy_id" => |it, context| {
                qos::find_inherited(context.reader, it.network)?.map(|id| id.to_string())
            },
        ],
        &nameless(),
    ];

    /// Its status compares its revision with a node's confirmation.
    fn needs_committed_state(_requester: &Requester) -> bool {
        true
    }
}

fn details(context: &RenderContext<'_>, ip: &FloatingIp) -> Result<Value, NetError> {
    let Some(target) = &ip.target else { return Ok(Value::Null) };
    let Some((port, _)) = context.reader.get::<Port>(&target.port)? else { return Ok(Value::Null) };
    Ok(json!({
        "name": port.standard.name,
        "network_id": port.network.to_string(),
        "mac_address": port.mac.to_string(),
        "admin_state_up": port.admin_state_up,
        "status": status(context, &port)?,
        "device_id": port.device_id(),
        "device_owner": port.device_owner(),
    }))
}

impl Resource for FloatingIp {
    fn sources(context: &RenderContext<'_>, query: &Query) -> Result<Vec<Source>, NetError> {
        let term = |term: FloatingTerm<'_>| Source::Term(keys::FLOATING, term.text());
        if let Some(one) = Source::by_id(query) {
            return Ok(vec![one]);
        }
        if let Some(address) = query.only("floating_ip_address").and_then(|address| address.parse().ok()) {
            return Ok(vec![term(FloatingTerm::Address(address))]);
        }
        if let Some(ports) = query.ids::<PortId>("port_id") {
            return Ok(ports.into_iter().map(|port| term(FloatingTerm::Port(port))).collect());
        }
        if let Some(routers) = query.ids::<RouterId>("router_id") {
            return Ok(routers.into_iter().map(|router| term(FloatingTerm::Router(router))).collect());
        }
        let project = if context.requester.admin { query.project() } else { Some(context.requester.project.clone()) };
        Ok(vec![project.map_or(Source::All, |project| term(FloatingTerm::Project(&project)))])
    }
}

api::body! {
    /// A floating IP to create.
    pub(crate) struct FloatingIpCreate in "floatingip" / "floatingips" up to 500 {
        /// The external network to allocate from.
        "floating_network_id" => network: Id<NetworkId>,
        /// The port to associate it with.
        "port_id" => port: OrNull<Id<PortId>>,
        /// The port's fixed IP, if it has several.
        "fixed_ip_address" => fixed: OrNull<Ip>,
        /// The address. If omitted, any free one. Administrators only.
        "floating_ip_address" => address: OrNull<Ip>,
        /// The subnet to allocate from.
        "subnet_id" => subnet: OrNull<Id<SubnetId>>,
        "description" => description: Option<Label>,
        "project_id" => project: Option<Project>,
        /// The old name of `project_id`.
        "tenant_id" => tenant: Option<Project>,
        "dns_name" => dns_name: Option<Label>,
        "dns_domain" => dns_domain: Option<Label>,
        "tags" => tags: OrEmpty<Label>,
        /// Its own QoS policy, which replaces its network's.
        "qos_policy_id" => qos_policy: OrNull<Id<QosPolicyId>>,
        "router_id" => _router: UnsupportedMember,
        "distributed" => _distributed: UnsupportedMember,
    }
}

api::body! {
    /// Changes to a floating IP.
    pub(crate) struct FloatingIpUpdate in "floatingip" {
        /// The port to associate it with; null, or an update without any attribute, disassociates it.
        "port_id" => port: Nullable<Id<PortId>>,
        /// The port's fixed IP, if it has several.
        "fixed_ip_address" => fixed: OrNull<Ip>,
        "description" => description: Option<Label>,
        /// Its own QoS policy; null removes it.
        "qos_policy_id" => qos_policy: Nullable<Id<QosPolicyId>>,
        "router_id" => _router: UnsupportedMember,
        "distributed" => _distributed: UnsupportedMember,
    }
}

/// The requested association.
fn target(port: Option<PortId>, fixed: Option<std::net::IpAddr>) -> Result<Option<TargetRequest>, Fault> {
    match (port, fixed) {
        (Some(port), fixed) => Ok(Some(TargetRequest { port, fixed })),
        (None, None) => Ok(None),
        (None, Some(_)) => {
            let text = "fixed_ip_address cannot be specified without a port_id.";
            Err(fault(InputError::of_floating_ip(text)))
        }
    }
}

impl Editable for FloatingIp {
    type CreateBody = OneOrMany<FloatingIpCreate>;
    type New = NewFloatingIp;
    type UpdateBody = FloatingIpUpdate;
    type Change = Change;

    fn parse_new(new: FloatingIpCreate, _: &Requester, _: &Networks) -> Result<NewFloatingIp, Fault> {
        Ok(NewFloatingIp {
            network: new.network,
            description: new.description.unwrap_or_default(),
            project: owner(new.project, new.tenant)?,
            subnet: new.subnet,
            address: new.address,
            target: target(new.port, new.fixed)?,
            dns_name: new.dns_name.unwrap_or_default(),
            dns_domain: new.dns_domain.unwrap_or_default(),
            tags: new.tags.unwrap_or_default().into_iter().collect(),
            qos_policy: new.qos_policy,
        })
    }

    fn parse_change(changed: FloatingIpUpdate) -> Result<Change, Fault> {
        let association = target(changed.port.flatten(), changed.fixed)?;
        // As in Neutron, an empty update disassociates it.
        let sets_port = changed.port.is_some() || (changed.description.is_none() && changed.qos_policy.is_none());
        Ok(Change {
            description: changed.description,
            target: sets_port.then_some(association),
            qos_policy: changed.qos_policy,
        })
    }

    fn create(plan: &mut Plan<'_>, all: &[NewFloatingIp]) -> Result<Vec<FloatingIp>, NetError> {
        plan.each(all, |plan, new| decide::create(plan, new.clone()))
    }

    fn update(plan: &mut Plan<'_>, id: FloatingIpId, change: Change) -> Result<FloatingIp, NetError> {
        decide::update(plan, id, change)
    }

    fn delete(plan: &mut Plan<'_>, id: FloatingIpId) -> Result<(), NetError> {
        decide::delete(plan, id)
    }
}
