//! Load balancers: creation with nested objects, update, deletion and failover.

use api::body::{LenientBool, List, Nullable, OrBlank, OrEmpty, OrNull, UnsupportedMember};
use api::{Body, Fault, Json, One, Param, Parameters, QueryParams, Repeat, Routes};
use balancer_workflows::{NO_NODE, NO_UPLINK, NODE_UNREACHABLE};
use balancers::{Attributes, Balancer, BalancerUpdate, NewBalancer, NewVip, ObjectKind, Request};
use http::StatusCode;
use networks::{FixedIp, NetworkId, Port, PortId, QosPolicyId, SubnetId};
use node_spec::balancer::TLS_REJECTION;
use serde_json::{Value, json};
use store::Record;

use crate::call::{Call, LoadBalancing};
use crate::collection::{Collection, Created, Selector};
use crate::kinds::{Id, Ip, Label, Project, Word, attributes, each, flag, optional_choice, text};
use crate::listener::{self, NestedListener};
use crate::object::{Context, Entry, objects, own_attributes, references};
use crate::pool::{self, NestedPool};

static BALANCERS: Collection = Collection {
    kind: ObjectKind::Balancer,
    parent: None,
    one: "loadbalancer",
    many: "loadbalancers",
    attributes: OWN,
    select,
};

pub(crate) fn routes() -> Routes<LoadBalancing> {
    BALANCERS
        .routes("/lbaas/loadbalancers")
        .post("/lbaas/loadbalancers", create, Repeat::creates(Balancer::TABLE, StatusCode::CREATED))
        .put("/lbaas/loadbalancers/{id}", update)
        .delete("/lbaas/loadbalancers/{id}", delete)
        .put("/lbaas/loadbalancers/{id}/failover", failover)
}

own_attributes!((context: &Context<'_>, it: &Balancer) {
    "name" => it.common.name,
    "description" => it.common.description,
    "provider" => it.provider.name(),
    "vip_address" => it.vip.address.to_string(),
    "vip_subnet_id" => it.vip.subnet.to_string(),
    "vip_network_id" => it.vip_network.to_string(),
    "vip_port_id" => it.vip_port.to_string(),
    "additional_vips" => it.additional_vips.iter().map(|vip| additional_vip(it, vip)).collect::<Value>(),
    "listeners" => references(it.listeners.iter().map(|listener| listener.id)),
    "pools" => references(it.pools.iter().map(|pool| pool.id)),
    "vip_qos_policy_id" => find_qos_policy(context).map(|policy| policy.to_string()),
    "vip_sg_ids" => Value::Array(Vec::new()),
    "vip_vnic_type" => "normal",
    "flavor_id" => Value::Null,
    "availability_zone" => Value::Null,
});

/// The policy is an attribute of the VIP port, which the network API can change too.
fn find_qos_policy(context: &Context<'_>) -> Option<QosPolicyId> {
    context.reader.shared::<Port>(&context.balancer.vip_port).ok()??.0.qos_policy
}

fn additional_vip(balancer: &Balancer, vip: &FixedIp) -> Value {
    let (subnet, address, port) = (vip.subnet.to_string(), vip.address.to_string(), balancer.vip_port.to_string());
    json!({ "subnet_id": subnet, "ip_address": address, "port_id": port })
}

fn entry(context: &Context<'_>) -> Entry {
    let it = context.balancer;
    let entry = context.entry(it.id.as_uuid(), &it.common, context.statuses.balancer(), own(context, it));
    // Octavia has no attribute for the cause of an error; this one is like a server's.
    match &it.failure {
        Some(reason) => entry.with("fault", json!({ "message": explain(reason, context.is_admin) })),
        None => entry,
    }
}

/// A stored reason can quote hosts, which tenants must not see.
fn explain(reason: &str, is_admin: bool) -> &str {
    if is_admin || [NO_NODE, NO_UPLINK, NODE_UNREACHABLE].contains(&reason) {
        return reason;
    }
    // This part of a node's refusal names only the tenant's listener or pool.
    if let Some(start) = reason.find(TLS_REJECTION) {
        return &reason[start..];
    }
    "The last change could not be applied. Check that the subnets of its members have a free address, and update it to \
     try again. Members on provider networks need a host with all of them. An administrator sees the cause in this \
     attribute."
}

fn select(context: &Context<'_>, selector: Selector) -> Vec<Entry> {
    Vec::from_iter(selector.admits(context.balancer.id.as_uuid()).then(|| entry(context)))
}

api::body! {
    /// A further address of a load balancer.
    struct AdditionalVip {
        /// Another subnet of the VIP's network.
        "subnet_id" => subnet: Id<SubnetId>,
        "ip_address" => address: OrBlank<Ip>,
    }
}

api::body! {
    /// A load balancer to create. It needs one of `vip_subnet_id`, `vip_network_id` and `vip_port_id`.
    struct BalancerCreate in "loadbalancer" {
        "name" => name: OrNull<Label>,
        "description" => description: OrNull<Label>,
        "admin_state_up" => admin_state_up: OrNull<LenientBool>,
        "tags" => tags: OrEmpty<Label>,
        /// Its owner. Only administrators may name another project.
        "project_id" => project: OrBlank<Project>,
        /// `amphora`, `octavia` or `ovn`. All behave alike.
        "provider" => provider: OrBlank<Word>,
        "vip_subnet_id" => vip_subnet: OrBlank<Id<SubnetId>>,
        "vip_network_id" => vip_network: OrBlank<Id<NetworkId>>,
        "vip_port_id" => vip_port: OrBlank<Id<PortId>>,
        "vip_address" => vip_address: OrBlank<Ip>,
        "additional_vips" => additional_vips: OrNull<List<AdditionalVip>>,
        "listeners" => listeners: OrNull<List<NestedListener>>,
        /// Pools that listeners and L7 policies can refer to by name.
        "pools" => pools: OrNull<List<NestedPool>>,
        "vip_qos_policy_id" => qos_policy: OrBlank<Id<QosPolicyId>>,
        "vip_sg_ids" => _groups: UnsupportedMember,
        "flavor_id" => _flavor: UnsupportedMember,
        "availability_zone" => _zone: UnsupportedMember,
    }
}

api::body! {
    /// Changes to a load balancer.
    struct BalancerChange in "loadbalancer" {
        "name" => name: Nullable<Label>,
        "description" => description: Nullable<Label>,
        "admin_state_up" => admin_state_up: OrNull<LenientBool>,
        "tags" => tags: OrEmpty<Label>,
        "vip_qos_policy_id" => qos_policy: Nullable<OrBlank<Id<QosPolicyId>>>,
        "vip_sg_ids" => _groups: UnsupportedMember,
    }
}

/// `POST /lbaas/loadbalancers`: the response contains the nested objects in full.
async fn create(call: Call, Body(body): Body<One<BalancerCreate>>) -> Result<Created, Fault> {
    let common = attributes(body.tags.as_deref(), body.admin_state_up);
    let new = NewBalancer {
        attributes: Attributes { name: body.name, description: body.description, ..common },
        project: body.project,
        provider: optional_choice(body.provider.as_deref())?,
        vip_port: body.vip_port,
        vip_subnet: body.vip_subnet,
        vip_network: body.vip_network,
        vip_address: body.vip_address,
        vip_qos_policy: body.qos_policy,
        additional_vips: each(body.additional_vips.as_deref(), |vip| {
            Ok(NewVip { subnet: vip.subnet, address: vip.address })
        })?,
        listeners: each(body.listeners.as_deref(), NestedListener::to_new)?,
        pools: each(body.pools.as_deref(), NestedPool::to_new)?,
    };
    let accepted = call.submit(Request::CreateBalancer(new)).await?;
    let full = call
        .render_accepted(&accepted, |context| {
            let listeners = context.balancer.listeners.iter().map(|listener| listener::full(context, listener));
            let pools = context.balancer.pools.iter().map(|pool| pool::full(context, pool));
            entry(context).with("listeners", objects(listeners)).with("pools", objects(pools))
        })
        .await?;
    Ok((StatusCode::CREATED, Json(json!({ BALANCERS.one: full.into_value(&[]) }))))
}

async fn update(call: Call, Body(body): Body<One<BalancerChange>>) -> Result<Json<Value>, Fault> {
    let (name, description) = (text(body.name.as_ref()), text(body.description.as_ref()));
    let attributes = Attributes { name, description, ..attributes(body.tags.as_deref(), body.admin_state_up) };
    let changes = BalancerUpdate { attributes, vip_qos_policy: body.qos_policy.map(Option::flatten) };
    BALANCERS.change(&call, Request::UpdateBalancer(call.id(0, BALANCERS.kind)?, changes)).await
}

struct DeleteParams;

impl Parameters for DeleteParams {
    const ALL: &'static [Param] = &[Param::new("cascade", "Whether its listeners and pools are deleted too.")];
}

async fn delete(call: Call, query: QueryParams<DeleteParams>) -> Result<StatusCode, Fault> {
    let (id, cascade) = (call.id(0, BALANCERS.kind)?, flag(&query.pairs, "cascade")?);
    call.delete(Request::DeleteBalancer { id, cascade }).await
}

async fn failover(call: Call) -> Result<StatusCode, Fault> {
    call.submit(Request::Failover(call.id(0, BALANCERS.kind)?)).await.map(|_| StatusCode::ACCEPTED)
}
