//! Address groups. As in Neutron they have no tags.

use api::body::OrEmpty;
use api::{Dialect, Fault, Json, OneOrMany, Routes};
use ipnet::IpNet;
use networks::address_group::{self as decide, NewAddressGroup};
use networks::policy::{Object, ObjectKind, delete_excess};
use networks::{AddressGroup, AddressGroupId, NetError, NetResourceKind, Networks, Plan, Requester, keys};
use serde_json::Value;

use crate::Networking;
use crate::body::Body;
use crate::common::{self, ChangeRequest, answer_one, editor, id_of};
use crate::edit::{self, Batch, Editable};
use crate::fault::fault;
use crate::kinds::{AnyRange, Label, Net, Project, Range, StrictCidr, owner};
use crate::list::{Query, Source};
use crate::policy::list_visible;
use crate::resource::{ApiObject, Extension, Field, RenderContext, Resource, fields};

pub(crate) fn routes() -> Routes<Networking> {
    Routes::new(Dialect::Neutron)
        .get("/v2.0/address-groups", common::list::<AddressGroup>)
        .merge(edit::routes::<AddressGroup>())
        .put("/v2.0/address-groups/{id}/add_addresses", add_addresses)
        .put("/v2.0/address-groups/{id}/remove_addresses", remove_addresses)
}

impl ApiObject for AddressGroup {
    const ONE: &'static str = "address_group";
    const MANY: &'static str = "address_groups";
    const PATH: &'static str = "address-groups";
    const EXTENSIONS: &'static [Extension] = &[
        ("address-group", "Address group", "Named sets of address ranges"),
        (
            "security-groups-remote-address-group",
            "Remote address group id field for security group rules",
            "Rules may refer to address groups",
        ),
    ];
    const FIELDS: &'static [&'static [Field<AddressGroup>]] = &[fields![
        "id" => |it| it.id.to_string(),
        "name" => |it| it.standard.name,
        "description" => |it| it.standard.description,
        "addresses" => |it| it.addresses.iter().map(ToString::to_string).collect::<Vec<_>>(),
        "tenant_id" => |it| it.standard.project.as_str(),
        "project_id" => |it| it.standard.project.as_str(),
        "created_at" => |it| api::time::rfc3339(it.standard.created),
        "updated_at" => |it| api::time::rfc3339(it.standard.updated),
        "revision_number" => |it| it.standard.revision,
    ]];
}

impl Resource for AddressGroup {
    fn sources(context: &RenderContext<'_>, query: &Query) -> Result<Vec<Source>, NetError> {
        Ok(list_visible(context, query, keys::ADDRESS_GROUPS, ObjectKind::AddressGroup))
    }
}

api::body! {
    /// An address group to create.
    pub(crate) struct AddressGroupCreate in "address_group" / "address_groups" up to 500 {
        "name" => name: Option<Label>,
        "description" => description: Option<Label>,
        /// CIDRs of both IP versions.
        "addresses" => addresses: OrEmpty<Net>,
        "project_id" => project: Option<Project>,
        /// The old name of `project_id`.
        "tenant_id" => tenant: Option<Project>,
    }
}

api::body! {
    /// Changes to an address group.
    pub(crate) struct AddressGroupUpdate in "address_group" {
        "name" => name: Option<Label>,
        "description" => description: Option<Label>,
    }
}

api::body! {
    /// Addresses to be added or removed.
    struct AddressList {
        /// CIDRs or single addresses.
        "addresses" => addresses: OrEmpty<Range>,
    }
}

impl Editable for AddressGroup {
    type CreateBody = OneOrMany<AddressGroupCreate>;
    type New = NewAddressGroup;
    type UpdateBody = AddressGroupUpdate;
    type Change = (Option<String>, Option<String>);

    const BEFORE_DELETE: &'static [Batch<AddressGroupId>] =
        &[|plan, id| delete_excess(plan, Object::AddressGroup(id), |plan| decide::delete(plan, id))];

    fn parse_new(new: AddressGroupCreate, _: &Requester, _: &Networks) -> Result<NewAddressGroup, Fault> {
        Ok(NewAddressGroup {
            name: new.name.unwrap_or_default(),
            description: new.description.unwrap_or_default(),
            project: owner(new.project, new.tenant)?,
            addresses: new.addresses.unwrap_or_default().into_iter().map(|StrictCidr(range)| range).collect(),
        })
    }

    fn parse_change(changed: AddressGroupUpdate) -> Result<Self::Change, Fault> {
        Ok((changed.name, changed.description))
    }

    fn create(plan: &mut Plan<'_>, all: &[NewAddressGroup]) -> Result<Vec<AddressGroup>, NetError> {
        plan.each(all, |plan, new| decide::create(plan, new.clone()))
    }

    fn update(
        plan: &mut Plan<'_>,
        id: AddressGroupId,
        (name, description): Self::Change,
    ) -> Result<AddressGroup, NetError> {
        let updated = decide::update(plan, id, name, description);
        // Neutron reports this for a group that is only shared with the caller, and Tempest expects that.
        if matches!(updated, Err(NetError::Forbidden(_))) {
            return Err(NetError::NotFound { kind: NetResourceKind::AddressGroup, id: id.to_string() });
        }
        updated
    }

    fn delete(plan: &mut Plan<'_>, id: AddressGroupId) -> Result<(), NetError> {
        decide::delete(plan, id)
    }
}

/// A function that changes a group's addresses.
type Decide = fn(&mut Plan<'_>, AddressGroupId, &[IpNet]) -> Result<AddressGroup, NetError>;

async fn change_addresses(request: &ChangeRequest, list: AddressList, decide: Decide) -> Result<Json<Value>, Fault> {
    let requester = editor(&request.caller)?;
    let id: AddressGroupId = id_of(&request.path, NetResourceKind::AddressGroup)?;
    let addresses = list.addresses.ok_or_else(|| Fault::bad_request("'addresses' is missing."))?;
    let ranges: Vec<IpNet> = addresses.into_iter().map(|AnyRange { range, .. }| range).collect();
    let changed = request.cloud.networks.decide(&requester, |plan| {
        request.if_match.check::<AddressGroup>(plan, &id)?;
        decide(plan, id, &ranges)
    });
    let group = changed.await.map_err(fault)?;
    answer_one(&request.cloud, &requester, group).await
}

/// `PUT /address-groups/{id}/add_addresses`
async fn add_addresses(request: ChangeRequest, Body(list): Body<AddressList>) -> Result<Json<Value>, Fault> {
    change_addresses(&request, list, decide::add_addresses).await
}

/// `PUT /address-groups/{id}/remove_addresses`
async fn remove_addresses(request: ChangeRequest, Body(list): Body<AddressList>) -> Result<Json<Value>, Fault> {
    change_addresses(&request, list, decide::remove_addresses).await
}
