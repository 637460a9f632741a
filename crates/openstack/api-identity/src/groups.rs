//! `/groups` and their members.

use std::sync::Arc;

use api::body::{OrNull, Rest};
use api::list::SEARCH;
use api::{Body, Caller, Dialect, Fault, Json, Param, Parameters, Path, QueryParams, Repeat, Routes};
use auth::GroupId;
use http::StatusCode;
use identity::Identity;
use identity::index::GROUPS;
use identity::record::{Actor, Extra, Group, NameOf, User};
use serde_json::Value;
use store::{DecodeError, Reader, Record};

use crate::domains::domain_for;
use crate::field_types::{AnyText, ClearableText, Envelope};
use crate::list::{self, Listable, Query, Source, named_in_domain};
use crate::params::{DOMAIN, LIMIT, MARKER, NAME, SORT_DIR, SORT_KEY, get};
use crate::policy::PolicyScope;
use crate::resource::{Field, Object, Resource, check_unchanged, created, extra_members, fields, one, with_source};
use crate::{Call, federated_ids, policy, users};

pub(crate) fn routes() -> Routes<Arc<Identity>> {
    Routes::new(Dialect::Keystone)
        .get("/groups", list)
        .post("/groups", create, Repeat::creates(Group::TABLE, StatusCode::CREATED))
        .get("/groups/{group_id}", show)
        .patch("/groups/{group_id}", update)
        .delete("/groups/{group_id}", delete)
        .get("/groups/{group_id}/users", members)
        .put("/groups/{group_id}/users/{user_id}", add)
        .get("/groups/{group_id}/users/{user_id}", contains)
        .delete("/groups/{group_id}/users/{user_id}", remove)
}

impl Resource for Group {
    const ONE: &'static str = "group";
    const MANY: &'static str = "groups";
    const FIELDS: &'static [&'static [Field<Group>]] = &[fields![
        "id" => |it| it.id.as_str(),
        "name" => |it| it.name,
        "description" => |it| it.description,
        "domain_id" => |it| it.domain.as_str(),
    ]];

    fn extra_attributes(&self) -> Object {
        with_source(self.extra.members(), self.source)
    }
}

impl Listable for Group {
    const NAMES: Option<NameOf> = Some(NameOf::Group);

    fn source(reader: &Reader<'_>, query: &Query<'_, Group>) -> Result<Source, DecodeError> {
        named_in_domain(reader, query, (NameOf::Group, GROUPS))
    }
}

/// Parameters of the list of groups.
struct Filters;

impl Parameters for Filters {
    const ALL: &'static [Param] = &[NAME, SEARCH, DOMAIN, LIMIT, MARKER, SORT_KEY, SORT_DIR];
}

api::body! {
    /// A group to create.
    struct CreateRequest in "group" {
        /// 1 to 64 characters, unique within the domain.
        "name" => name: AnyText,
        "description" => description: ClearableText,
        /// Defaults to the caller's domain.
        "domain_id" => domain: OrNull<AnyText>,
        "*" => extra: Rest,
    }
}

api::body! {
    /// Changes to a group.
    struct UpdateRequest in "group" {
        /// Immutable; must match if present.
        "id" => id: OrNull<AnyText>,
        "name" => name: OrNull<AnyText>,
        "description" => description: ClearableText,
        /// Immutable; must match if present.
        "domain_id" => domain: OrNull<AnyText>,
        "*" => extra: Rest,
    }
}

async fn list(Call { caller, cx, cloud }: Call, params: QueryParams<Filters>) -> Result<Json<Value>, Fault> {
    let allowed = policy::reads(&caller, "list_groups")?;
    let only = allowed.only().map(|domain| ("domain_id", domain.as_str()));
    list::table_where::<Group, _>(&cloud, &cx, &params, only).await
}

async fn show(Call { caller, cx, cloud }: Call, Path(id): Path<String>) -> Result<Json<Value>, Fault> {
    let allowed = policy::reads(&caller, "get_group")?;
    Ok(one(&cx, &allowed.get::<Group>(&cloud, &id).await?))
}

async fn create(
    Call { caller, cx, cloud }: Call,
    Body(new): Body<Envelope<CreateRequest>>,
) -> Result<(StatusCode, Json<Value>), Fault> {
    let allowed = policy::manages(&caller, "create_group")?;
    let domain = domain_for(&caller, new.domain.as_deref())?;
    allowed.check_new(&domain, "create_group")?;
    let group = Group {
        description: new.description.unwrap_or_default(),
        extra: Extra::new(extra_members::<Group>(new.extra)),
        ..Group::minimal(GroupId::random(cloud.world()), domain, new.name.trim().to_owned())
    };
    Ok(created(&cx, &cloud.create_group(group).await?))
}

/// Rejects a caller that may not change this group or its members.
async fn authorize_change(caller: &Caller, cloud: &Identity, id: &str, action: &str) -> Result<PolicyScope, Fault> {
    let allowed = policy::manages(caller, action)?;
    let group = allowed.get::<Group>(cloud, id).await?;
    allowed.check_not_privileged(cloud, &Actor::Group(group.id), action).await?;
    Ok(allowed)
}

async fn update(
    Call { caller, cx, cloud }: Call,
    Path(id): Path<String>,
    Body(changed): Body<Envelope<UpdateRequest>>,
) -> Result<Json<Value>, Fault> {
    authorize_change(&caller, &cloud, &id, "update_group").await?;
    let current = cloud.get::<Group>("group", &id).await?;
    check_unchanged("Group ID", changed.id.as_deref(), Some(&id))?;
    check_unchanged("Domain ID", changed.domain.as_deref(), Some(current.domain.as_str()))?;
    let (name, extra) = (changed.name.map(|name| name.trim().to_owned()), extra_members::<Group>(changed.extra));
    Ok(one(&cx, &cloud.update_group(&id, name, changed.description, &extra).await?))
}

async fn delete(Call { caller, cloud, .. }: Call, Path(id): Path<String>) -> Result<StatusCode, Fault> {
    authorize_change(&caller, &cloud, &id, "delete_group").await?;
    cloud.delete_group(&id).await?;
    Ok(StatusCode::NO_CONTENT)
}

async fn members(
    Call { caller, cx, cloud }: Call,
    Path(id): Path<String>,
    params: QueryParams<users::Filters>,
) -> Result<Json<Value>, Fault> {
    let allowed = policy::reads(&caller, "list_users_in_group")?;
    allowed.check::<Group>(&cloud, &id).await?;
    let expiry_filter = users::TimeFilter::from_query(&params.pairs)?;
    let mut members = cloud.members(&id).await?;
    members.retain(|user| {
        allowed.has(&user.domain)
            && federated_ids::matches(user, |name| get(&params.pairs, name))
            && expiry_filter.as_ref().is_none_or(|expiry_filter| expiry_filter.matches(user))
    });
    list::from_items(&cx, &format!("/groups/{id}/users"), &params, members)
}

async fn add(
    Call { caller, cloud, .. }: Call,
    Path((group, user)): Path<(String, String)>,
) -> Result<StatusCode, Fault> {
    authorize_change(&caller, &cloud, &group, "add_user_to_group").await?.check::<User>(&cloud, &user).await?;
    cloud.add_member(&group, &user).await?;
    Ok(StatusCode::NO_CONTENT)
}

async fn contains(
    Call { caller, cloud, .. }: Call,
    Path((group, user)): Path<(String, String)>,
) -> Result<StatusCode, Fault> {
    let allowed = policy::reads_or(caller.user_id.as_str() == user, &caller, "check_user_in_group")?;
    allowed.check::<Group>(&cloud, &group).await?;
    allowed.check::<User>(&cloud, &user).await?;
    if cloud.is_member(&group, &user).await? {
        Ok(StatusCode::NO_CONTENT)
    } else {
        Err(Fault::not_found(format!("Could not find user {user} in group {group}.")))
    }
}

async fn remove(
    Call { caller, cloud, .. }: Call,
    Path((group, user)): Path<(String, String)>,
) -> Result<StatusCode, Fault> {
    authorize_change(&caller, &cloud, &group, "remove_user_from_group").await?.check::<User>(&cloud, &user).await?;
    cloud.remove_member(&group, &user).await?;
    Ok(StatusCode::NO_CONTENT)
}
