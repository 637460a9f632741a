//! Address scopes. As in Neutron they have no descriptions, tags or revisions.

use api::body::{Count, LenientBool, OrNull};
use api::{Caller, Fault, OneOrMany};
use networks::policy::{Object, ObjectKind, delete_excess};
use networks::scope::{self as decide, NewScope};
use networks::{
    AddressScope, AddressScopeId, NetError, NetworkId, Networks, OwnedResource, Plan, Requester, SubnetPool, keys, plan,
};

use crate::common::editor;
use crate::edit::{Batch, Editable};
use crate::if_match::IfMatch;
use crate::kinds::{Label, Project, is_ipv6, owner};
use crate::list::{Query, Source};
use crate::policy::list_visible;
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
        "shared" => |it, context| it.is_shared_with(context.reader, &context.requester.project),
        "tenant_id" => |it| it.standard.project.as_str(),
        "project_id" => |it| it.standard.project.as_str(),
    ]];
}

impl Resource for AddressScope {
    fn sources(context: &RenderContext<'_>, query: &Query) -> Result<Vec<Source>, NetError> {
        Ok(list_visible(context, query, keys::SCOPES, ObjectKind::AddressScope))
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
    pub(crate) struct AddressScopeCreate in "address_scope" / "address_scopes" up to 500 {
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

impl Editable for AddressScope {
    type CreateBody = OneOrMany<AddressScopeCreate>;
    type New = NewScope;
    type UpdateBody = AddressScopeUpdate;
    type Change = (Option<String>, Option<bool>);

    const BEFORE_DELETE: &'static [Batch<AddressScopeId>] =
        &[|plan, id| delete_excess(plan, Object::AddressScope(id), |plan| decide::delete(plan, id))];

    fn authorize(caller: &Caller, if_match: IfMatch) -> Result<Requester, Fault> {
        if_match.refuse()?;
        editor(caller)
    }

    fn parse_new(new: AddressScopeCreate, _: &Requester, _: &Networks) -> Result<NewScope, Fault> {
        Ok(NewScope {
            name: new.name.unwrap_or_default(),
            project: owner(new.project, new.tenant)?,
            ipv6: is_ipv6(new.ip_version)?,
            shared: new.shared.unwrap_or(false),
        })
    }

    fn parse_change(changed: AddressScopeUpdate) -> Result<Self::Change, Fault> {
        Ok((changed.name, changed.shared))
    }

    fn create(plan: &mut Plan<'_>, all: &[NewScope]) -> Result<Vec<AddressScope>, NetError> {
        plan.each(all, |plan, new| decide::create(plan, new.clone()))
    }

    fn update(plan: &mut Plan<'_>, id: AddressScopeId, (name, shared): Self::Change) -> Result<AddressScope, NetError> {
        decide::update(plan, id, name, shared)
    }

    fn delete(plan: &mut Plan<'_>, id: AddressScopeId) -> Result<(), NetError> {
        decide::delete(plan, id)
    }
}
