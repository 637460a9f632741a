//! The members of a pool, one by one and as a batch.

use std::net::IpAddr;

use api::body::{LenientBool, List, Nullable, OrBlank, OrEmpty, OrNull, UnsupportedMember};
use api::{Body, Fault, Json, One, Param, Parameters, QueryParams, Repeat, Routes};
use balancers::{Attributes, Member, MemberUpdate, NewMember, ObjectKind, Pool, PoolId, Request};
use http::StatusCode;
use networks::SubnetId;
use node_spec::balancer::MEMBERS_MAX;
use serde_json::Value;

use crate::call::{Call, LoadBalancing};
use crate::collection::{Collection, Created, Selector};
use crate::kinds::{Id, Integer, Label, Port, Project, VerbatimIp, attributes, flag, text};
use crate::object::{Context, Entry, own_attributes};

static MEMBERS: Collection = Collection {
    kind: ObjectKind::Member,
    parent: Some(ObjectKind::Pool),
    one: "member",
    many: "members",
    attributes: OWN,
    select,
};

pub(crate) fn routes() -> Routes<LoadBalancing> {
    MEMBERS
        .routes("/lbaas/pools/{pool_id}/members")
        .post("/lbaas/pools/{pool_id}/members", create, Repeat::custom())
        .replay("/lbaas/pools/{pool_id}/members", |call: Call| MEMBERS.replay(call))
        .put("/lbaas/pools/{pool_id}/members", set)
        .put("/lbaas/pools/{pool_id}/members/{id}", update)
        .delete("/lbaas/pools/{pool_id}/members/{id}", delete)
}

own_attributes!((it: &Member) {
    "name" => it.common.name,
    "address" => address(it),
    "protocol_port" => it.port,
    "subnet_id" => it.subnet.map(|subnet| subnet.id.to_string()),
    "weight" => it.weight,
    "backup" => it.backup,
    "monitor_address" => it.monitor_address.map(|ip| verbatim(ip, it.monitor_address_text.as_deref())),
    "monitor_port" => it.monitor_port,
    "vnic_type" => "normal",
});

/// A member's address in the notation of the request.
pub(crate) fn address(it: &Member) -> String {
    verbatim(it.address, it.address_text.as_deref())
}

fn verbatim(ip: IpAddr, given: Option<&str>) -> String {
    given.map_or_else(|| ip.to_string(), str::to_owned)
}

pub(crate) fn entry(context: &Context<'_>, pool: &Pool, it: &Member) -> Entry {
    context.entry(it.id.as_uuid(), &it.common, context.statuses.member(pool, it), own(it))
}

fn select(context: &Context<'_>, selector: Selector) -> Vec<Entry> {
    let pools = context.balancer.pools.iter().filter(|pool| selector.admits_parent(pool.id.as_uuid()));
    let members = pools.flat_map(|pool| context.tree.members(pool.id).iter().map(move |it| (pool, it)));
    members.filter(|(_, it)| selector.admits(it.id.as_uuid())).map(|(pool, it)| entry(context, pool, it)).collect()
}

/// Declares a body with the given attributes and all changeable ones.
macro_rules! member_body {
    ($(#[doc = $about:literal])* $name:ident { $($own:tt)* }) => {
        api::body! {
            $(#[doc = $about])*
            pub(crate) struct $name in "member" {
                $($own)*
                "name" => name: Nullable<Label>,
                "admin_state_up" => admin_state_up: OrNull<LenientBool>,
                "tags" => tags: OrEmpty<Label>,
                /// Its share of new connections; with 0 it drains.
                "weight" => weight: Nullable<Integer<u16, 0, 256>>,
                /// Whether it is used only while all other members are down.
                "backup" => backup: Nullable<LenientBool>,
                "monitor_address" => monitor_address: Nullable<VerbatimIp>,
                "monitor_port" => monitor_port: Nullable<Port>,
            }
        }

        impl $name {
            fn settings(&self) -> MemberUpdate {
                let common = attributes(self.tags.as_deref(), self.admin_state_up);
                let monitor = self.monitor_address.as_ref().map(Option::as_ref);
                MemberUpdate {
                    attributes: Attributes { name: text(self.name.as_ref()), ..common },
                    weight: self.weight,
                    backup: self.backup.map(Option::unwrap_or_default),
                    monitor_address: monitor.map(|given| given.map(|it| it.ip)),
                    monitor_address_text: monitor.flatten().and_then(|it| it.text.clone()),
                    monitor_port: self.monitor_port,
                }
            }
        }
    };
}

/// Declares a body with the given attributes and those of a new member.
macro_rules! new_member_body {
    ($(#[doc = $about:literal])* $name:ident { $($own:tt)* }) => {
        member_body! {
            $(#[doc = $about])*
            $name {
                $($own)*
                "address" => address: VerbatimIp,
                "protocol_port" => port: Port,
                /// The subnet from which the load balancer reaches it; by default that of the VIP.
                "subnet_id" => subnet: OrBlank<Id<SubnetId>>,
                "request_sriov" => _sriov: UnsupportedMember,
            }
        }

        impl $name {
            pub(crate) fn to_new(&self) -> NewMember {
                NewMember {
                    address: self.address.ip,
                    address_text: self.address.text.clone(),
                    port: self.port,
                    subnet: self.subnet,
                    settings: self.settings(),
                }
            }
        }
    };
}

new_member_body! {
    /// A member to create.
    MemberCreate {
        /// If given, that of the load balancer.
        "project_id" => project: OrBlank<Project>,
    }
}

new_member_body! {
    /// A member to create with its pool.
    NestedMember {}
}

member_body! {
    /// Changes to a member.
    MemberChange {}
}

api::body! {
    /// All members of a pool.
    struct Batch {
        /// A member with the address and the port of an existing one updates it.
        "members" => members: List<MemberCreate, 0, MEMBERS_MAX>,
    }
}

struct BatchParams;

impl Parameters for BatchParams {
    const ALL: &'static [Param] = &[Param::new("additive_only", "Whether members that are not listed remain.")];
}

async fn create(call: Call, Body(body): Body<One<MemberCreate>>) -> Result<Created, Fault> {
    let pool: PoolId = call.id(0, ObjectKind::Pool)?;
    call.check_projects((ObjectKind::Pool, pool.as_uuid()), &[body.project.as_ref()]).await?;
    let mut new = body.to_new();
    call.assign_id(&mut new.settings.attributes);
    MEMBERS.create(&call, Request::CreateMember(pool, new)).await
}

/// `PUT /lbaas/pools/{pool_id}/members`
async fn set(call: Call, query: QueryParams<BatchParams>, Body(body): Body<Batch>) -> Result<StatusCode, Fault> {
    let pool: PoolId = call.id(0, ObjectKind::Pool)?;
    let additive_only = flag(&query.pairs, "additive_only")?;
    let projects: Vec<_> = body.members.iter().map(|member| member.project.as_ref()).collect();
    call.check_projects((ObjectKind::Pool, pool.as_uuid()), &projects).await?;
    let members = body.members.iter().map(MemberCreate::to_new).collect();
    call.submit(Request::SetMembers { pool, members, additive_only }).await.map(|_| StatusCode::ACCEPTED)
}

async fn update(call: Call, Body(body): Body<One<MemberChange>>) -> Result<Json<Value>, Fault> {
    let (pool, id) = (call.id(0, ObjectKind::Pool)?, call.id(1, MEMBERS.kind)?);
    MEMBERS.change(&call, Request::UpdateMember(pool, id, body.settings())).await
}

async fn delete(call: Call) -> Result<StatusCode, Fault> {
    call.delete(Request::DeleteMember(call.id(0, ObjectKind::Pool)?, call.id(1, MEMBERS.kind)?)).await
}
