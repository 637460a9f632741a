//! Subnet pools.

use api::body::{Count, LenientBool, List, Nullable, OrEmpty, OrNull, Text};
use api::{Fault, Json, One};
use ipnet::IpNet;
use networks::policy::{Object, ObjectKind, delete_excess};
use networks::pool::{self as decide, Change, Lengths, NewPool};
use networks::{
    AddressScopeId, NetError, NetResourceKind, Networks, OwnedResource, Plan, Requester, SubnetPool, SubnetPoolId, keys,
};
use serde_json::{Value, json};

use crate::body::Body;
use crate::common::{ChangeRequest, editor, id_of};
use crate::edit::{Batch, Editable};
use crate::fault::fault;
use crate::kinds::{Id, Label, Net, Project, StrictCidr, owner};
use crate::list::{Query, Source};
use crate::policy::list_visible;
use crate::resource::{ApiObject, Extension, Field, RenderContext, Resource, fields, standard};

impl ApiObject for SubnetPool {
    const ONE: &'static str = "subnetpool";
    const MANY: &'static str = "subnetpools";
    const PATH: &'static str = "subnetpools";
    const EXTENSIONS: &'static [Extension] = &[
        ("default-subnetpools", "Default Subnetpools", "Subnets may get their ranges from a default pool"),
        ("subnetpool-prefix-ops", "Subnet Pool Prefix Operations", "Prefixes may be added and removed"),
    ];
    const FIELDS: &'static [&'static [Field<SubnetPool>]] = &[
        fields![
            "id" => |it| it.id.to_string(),
            "ip_version" => |it| it.ip_version(),
            "prefixes" => |it| texts(&it.prefixes),
            // Neutron returns these as strings, and clients compare them as such.
            "default_prefixlen" => |it| it.default_length.to_string(),
            "min_prefixlen" => |it| it.min_length.to_string(),
            "max_prefixlen" => |it| it.max_length.to_string(),
            "default_quota" => |it| it.quota,
            "shared" => |it, context| it.is_shared_with(context.reader, &context.requester.project),
            "is_default" => |it| it.is_default,
            "address_scope_id" => |it| it.scope.map(|scope| scope.to_string()),
        ],
        &standard(),
    ];
}

fn texts(prefixes: &[IpNet]) -> Vec<String> {
    prefixes.iter().map(ToString::to_string).collect()
}

impl Resource for SubnetPool {
    fn sources(context: &RenderContext<'_>, query: &Query) -> Result<Vec<Source>, NetError> {
        Ok(list_visible(context, query, keys::POOLS, ObjectKind::SubnetPool))
    }
}

/// The length of a prefix.
type Length = OrNull<Count<0, 128>>;
/// A pool's per-project quota.
type Quota = Count<0, { i32::MAX as i64 }>;

api::body! {
    /// A subnet pool to create.
    pub(crate) struct SubnetPoolCreate in "subnetpool" {
        "name" => name: Text<1, 255>,
        "description" => description: Option<Label>,
        "project_id" => project: Option<Project>,
        /// The old name of `project_id`.
        "tenant_id" => tenant: Option<Project>,
        /// The prefixes that subnets are allocated from.
        "prefixes" => prefixes: List<Net>,
        /// The prefix length of a subnet that requests none. Default: `min_prefixlen`.
        "default_prefixlen" => default_length: Length,
        /// The prefix length of the largest subnet. Default: 8 for IPv4, 64 for IPv6.
        "min_prefixlen" => min_length: Length,
        /// The prefix length of the smallest subnet. Default: 32 for IPv4, 128 for IPv6.
        "max_prefixlen" => max_length: Length,
        /// Per-project quota, in addresses for IPv4 and in /64 ranges for IPv6. 0: no limit.
        "default_quota" => quota: OrNull<Quota>,
        /// Whether every project may use it. Administrators only.
        "shared" => shared: OrNull<LenientBool>,
        /// Whether it is the default pool of its IP version. Administrators only.
        "is_default" => is_default: OrNull<LenientBool>,
        /// Its address scope.
        "address_scope_id" => scope: OrNull<Id<AddressScopeId>>,
    }
}

api::body! {
    /// Changes to a subnet pool.
    pub(crate) struct SubnetPoolUpdate in "subnetpool" {
        "name" => name: Option<Text<1, 255>>,
        "description" => description: Option<Label>,
        /// The full list, including the existing prefixes.
        "prefixes" => prefixes: Option<List<Net>>,
        "default_prefixlen" => default_length: Length,
        "min_prefixlen" => min_length: Length,
        "max_prefixlen" => max_length: Length,
        /// null or 0: no limit.
        "default_quota" => quota: Nullable<Quota>,
        /// Whether it is the default pool of its IP version. Administrators only.
        "is_default" => is_default: OrNull<LenientBool>,
        /// null removes it from its scope.
        "address_scope_id" => scope: Nullable<Id<AddressScopeId>>,
    }
}

api::body! {
    /// Prefixes to be added or removed.
    pub(crate) struct Prefixes {
        "prefixes" => prefixes: OrEmpty<Net>,
    }
}

fn lengths([min, default, max]: [Option<i64>; 3]) -> Lengths {
    let length = |length: Option<i64>| length.and_then(|length| u8::try_from(length).ok());
    Lengths { min: length(min), default: length(default), max: length(max) }
}

fn quota(requested: Option<i64>) -> Option<u64> {
    requested.and_then(|quota| u64::try_from(quota).ok())
}

fn ranges(requested: Vec<StrictCidr>) -> Vec<IpNet> {
    requested.into_iter().map(|StrictCidr(range)| range).collect()
}

impl Editable for SubnetPool {
    type CreateBody = One<SubnetPoolCreate>;
    type New = NewPool;
    type UpdateBody = SubnetPoolUpdate;
    type Change = Change;

    const BEFORE_DELETE: &'static [Batch<SubnetPoolId>] =
        &[|plan, id| delete_excess(plan, Object::SubnetPool(id), |plan| decide::delete(plan, id))];

    fn parse_new(new: SubnetPoolCreate, _: &Requester, _: &Networks) -> Result<NewPool, Fault> {
        Ok(NewPool {
            name: new.name,
            description: new.description.unwrap_or_default(),
            project: owner(new.project, new.tenant)?,
            prefixes: ranges(new.prefixes),
            lengths: lengths([new.min_length, new.default_length, new.max_length]),
            quota: quota(new.quota),
            shared: new.shared.unwrap_or(false),
            is_default: new.is_default.unwrap_or(false),
            scope: new.scope,
        })
    }

    fn parse_change(changed: SubnetPoolUpdate) -> Result<Change, Fault> {
        Ok(Change {
            name: changed.name,
            description: changed.description,
            prefixes: changed.prefixes.map(ranges),
            lengths: lengths([changed.min_length, changed.default_length, changed.max_length]),
            quota: changed.quota.map(quota),
            is_default: changed.is_default,
            scope: changed.scope,
        })
    }

    fn create(plan: &mut Plan<'_>, all: &[NewPool]) -> Result<Vec<SubnetPool>, NetError> {
        plan.each(all, |plan, new| decide::create(plan, new.clone()))
    }

    fn update(plan: &mut Plan<'_>, id: SubnetPoolId, change: Change) -> Result<SubnetPool, NetError> {
        decide::update(plan, id, change)
    }

    fn delete(plan: &mut Plan<'_>, id: SubnetPoolId) -> Result<(), NetError> {
        decide::delete(plan, id)
    }
}

/// A function that changes a pool's prefixes.
type Decide = fn(&mut Plan<'_>, SubnetPoolId, &[IpNet]) -> Result<SubnetPool, NetError>;

async fn change_prefixes(request: &ChangeRequest, requested: Prefixes, decide: Decide) -> Result<Json<Value>, Fault> {
    let requester = editor(&request.caller)?;
    let id = id_of(&request.path, NetResourceKind::SubnetPool)?;
    let missing = || Fault::bad_request("Request body contains invalid data. 'prefixes' is missing.");
    let prefixes = ranges(requested.prefixes.ok_or_else(missing)?);
    let pool = request.cloud.networks.decide(&requester, |plan| {
        request.if_match.check::<SubnetPool>(plan, &id)?;
        decide(plan, id, &prefixes)
    });
    Ok(Json(json!({ "prefixes": texts(&pool.await.map_err(fault)?.prefixes) })))
}

/// `PUT /subnetpools/{id}/add_prefixes`
pub(crate) async fn add_prefixes(
    request: ChangeRequest,
    Body(requested): Body<Prefixes>,
) -> Result<Json<Value>, Fault> {
    change_prefixes(&request, requested, decide::add_prefixes).await
}

/// `PUT /subnetpools/{id}/remove_prefixes`
pub(crate) async fn remove_prefixes(
    request: ChangeRequest,
    Body(requested): Body<Prefixes>,
) -> Result<Json<Value>, Fault> {
    change_prefixes(&request, requested, decide::remove_prefixes).await
}
