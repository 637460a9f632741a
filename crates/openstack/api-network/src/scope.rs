//! Address scopes. As in Neutron they have no descriptions, tags or revisions.

use api::body::{Count, LenientBool, OrNull};
use api::{Body, Caller, Fault, Json, One, Path};
use axum::extract::State;
use http::StatusCode;
use networks::scope::{self as decide, NewScope};
use networks::{AddressScope, NetError, NetResourceKind, NetworkId, Networks, SubnetPool, keys, plan};
use serde_json::Value;

use crate::common::{self, answer_one, editor, id_of};
use crate::fault::fault;
use crate::if_match::IfMatch;
use crate::kinds::{Label, Project, owner};
use crate::list::{Query, Source};
use crate::resource::{ApiObject, Extension, Field, RenderContext, Resource, fields};

impl ApiObject for AddressScope {
    const ONE: &'static str = "address_scope";
    const MANY: &'static str = "address_scopes";
    const PATH: &'static str = "address-scopes";
    const EXTENSIONS: &'static [Extension] =
        &[("address-scope", "Address scope", "Subnet pools that have no addresses in common")];
    const FIELDS: &'static [&'static [Field<AddressScope>]] = &[fields![
        "id" => |it| it.id.to_string(),
        "name" => |it| it.standard.name,
        "ip_version" => |it| it.ip_version(),
        "shared" => |it| it.shared,
        "tenant_id" => |it| it.standard.project.as_str(),
        "project_id" => |it| it.standard.project.as_str(),
    ]];
}

impl Resource for AddressScope {
    fn sources(context: &RenderContext<'_>, query: &Query) -> Result<Vec<Source>, NetError> {
        Ok(Source::by_id(query).map_or_else(|| common::sharable(context, query, keys::SCOPES), |one| vec![one]))
    }
}

/// The address scope of a network's subnets of one IP version.
pub(crate) fn of_network(
    context: &RenderContext<'_>,
    network: NetworkId,
    version: u8,
) -> Result<Option<String>, NetError> {
    let subnets = plan::subnets(context.reader, network)?;
    // All subnets of one version are in the same scope.
    let pool = subnets.iter().filter(|(subnet, _)| subnet.ip_version() == version).find_map(|(it, _)| it.subnet_pool);
    let Some(pool) = pool else { return Ok(None) };
    let pool = context.reader.get::<SubnetPool>(&pool)?;
    Ok(pool.and_then(|(pool, _)| pool.scope).map(|scope| scope.to_string()))
}

api::body! {
    /// An address scope to create.
    pub(crate) struct AddressScopeCreate in "address_scope" {
        "name" => name: Option<Label>,
        "ip_version" => ip_version: Count<4, 6>,
        "project_id" => project: Option<Project>,
        /// The old name of `project_id`.
        "tenant_id" => tenant: Option<Project>,
        /// Whether every project may see it. Administrators only.
        "shared" => shared: OrNull<LenientBool>,
    }
}

api::body! {
    /// Changes to an address scope.
    pub(crate) struct AddressScopeUpdate in "address_scope" {
        "name" => name: Option<Label>,
        /// Whether every project may see it. Administrators only; sharing cannot be undone.
        "shared" => shared: OrNull<LenientBool>,
    }
}

/// `POST /address-scopes`
pub(crate) async fn create(
    State(cloud): State<Networks>,
    caller: Caller,
    Body(new): Body<One<AddressScopeCreate>>,
) -> Result<(StatusCode, Json<Value>), Fault> {
    let requester = editor(&caller)?;
    if new.ip_version == 5 {
        return Err(Fault::bad_request("Invalid input for ip_version. Reason: '5' is not in [4, 6]."));
    }
    let new = NewScope {
        name: new.name.unwrap_or_default(),
        project: owner(new.project, new.tenant)?,
        ipv6: new.ip_version == 6,
        shared: new.shared.unwrap_or(false),
    };
    let scope = cloud.decide(&requester, |plan| decide::create(plan, new.clone())).await.map_err(fault)?;
    Ok((StatusCode::CREATED, answer_one(&cloud, &requester, scope).await?))
}

/// `PUT /address-scopes/{id}`
pub(crate) async fn update(
    State(cloud): State<Networks>,
    caller: Caller,
    Path(id): Path<String>,
    seen: IfMatch,
    Body(changed): Body<One<AddressScopeUpdate>>,
) -> Result<Json<Value>, Fault> {
    seen.refuse()?;
    let requester = editor(&caller)?;
    let id = id_of(&id, NetResourceKind::AddressScope)?;
    let scope = cloud.decide(&requester, |plan| decide::update(plan, id, changed.name.clone(), changed.shared));
    answer_one(&cloud, &requester, scope.await.map_err(fault)?).await
}

/// `DELETE /address-scopes/{id}`
pub(crate) async fn delete(
    State(cloud): State<Networks>,
    caller: Caller,
    Path(id): Path<String>,
    seen: IfMatch,
) -> Result<StatusCode, Fault> {
    seen.refuse()?;
    common::delete::<AddressScope, _>(&cloud, &caller, seen, &id, decide::delete).await
}
