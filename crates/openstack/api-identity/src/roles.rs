//! `/roles`.

use std::sync::Arc;

use api::body::{IgnoredMembers, OrNull, Rest};
use api::list::SEARCH;
use api::{Body, Dialect, Fault, Json, Param, Parameters, Path, QueryParams, Repeat, Routes};
use auth::{DomainId, RoleId};
use http::StatusCode;
use identity::Identity;
use identity::index::{ROLES, Term};
use identity::ops::roles::RolePatch;
use identity::record::{Extra, NameOf, Role};
use serde_json::Value;
use store::{DecodeError, Reader, Record};

use crate::field_types::{AnyText, ClearableText, Envelope, Options, options};
use crate::list::{self, Listable, Query, Source};
use crate::params::{LIMIT, MARKER, NAME, SORT_DIR, SORT_KEY};
use crate::resource::{Field, Object, Resource, check_unchanged, created, extra_members, fields, non_empty, one};
use crate::{Call, policy};

pub(crate) fn routes() -> Routes<Arc<Identity>> {
    Routes::new(Dialect::Keystone)
        .get("/roles", list)
        .post("/roles", create, Repeat::creates(Role::TABLE, StatusCode::CREATED))
        .get("/roles/{role_id}", show)
        .patch("/roles/{role_id}", update)
        .delete("/roles/{role_id}", delete)
}

impl Resource for Role {
    const ONE: &'static str = "role";
    const MANY: &'static str = "roles";
    const FIELDS: &'static [&'static [Field<Role>]] = &[fields![
        "id" => |it| it.id.as_str(),
        "name" => |it| it.name,
        "description" => |it| non_empty(&it.description),
        "domain_id" => |it| it.domain.as_ref().map(DomainId::as_str),
        "options" => |it| options(it.immutable),
    ]];

    fn extra_attributes(&self) -> Object {
        self.extra.members()
    }
}

impl Listable for Role {
    const NAMES: Option<NameOf> = Some(NameOf::Role);

    fn source(reader: &Reader<'_>, query: &Query<'_, Role>) -> Result<Source, DecodeError> {
        let domain = match query.exact("domain_id") {
            None => "",
            // This means global roles, or those of a domain with this literal id.
            Some("" | "None") => return Ok(Source::All),
            Some(domain) => domain,
        };
        Ok(match query.exact("name") {
            Some(name) => Source::One(NameOf::Role.find(reader, domain, name)?),
            None => Source::Term(ROLES, Term::Domain(domain).text()),
        })
    }

    /// Domain-specific roles are listed only for their domain.
    fn is_listed(&self, query: &Query<'_, Role>) -> bool {
        self.domain.is_none() || query.exact("domain_id").is_some()
    }
}

/// Parameters of the list of roles.
struct Filters;

impl Parameters for Filters {
    const ALL: &'static [Param] = &[
        NAME,
        SEARCH,
        Param::new("domain_id", "The domain of domain-specific roles. If omitted, global roles are listed."),
        LIMIT,
        MARKER,
        SORT_KEY,
        SORT_DIR,
    ];
}

api::body! {
    /// A role to create.
    struct CreateRequest in "role" {
        /// 1 to 255 characters, unique within the domain.
        "name" => name: AnyText,
        "description" => description: ClearableText,
        /// The domain of a domain-specific role. If omitted, the role is global.
        "domain_id" => domain: OrNull<AnyText>,
        "options" => options: OrNull<Options>,
        "*" => extra: Rest,
    }
}

api::body! {
    /// Changes to a role.
    struct UpdateRequest in "role" {
        /// Immutable; must match if present.
        "id" => id: OrNull<AnyText>,
        "name" => name: OrNull<AnyText>,
        "description" => description: ClearableText,
        /// Immutable; must match if present.
        "domain_id" => domain: OrNull<AnyText>,
        "options" => options: OrNull<Options>,
        "*" => extra: Rest,
    }
}

api::body! {
    /// A role, by id or by name.
    pub(crate) struct RoleRef {
        "id" => id: OrNull<AnyText>,
        "name" => name: OrNull<AnyText>,
        "*" => _others: IgnoredMembers,
    }
}

/// The id or name of each role reference.
pub(crate) fn ids_or_names(roles: Vec<RoleRef>) -> Result<Vec<String>, Fault> {
    let nameless = || Fault::bad_request("Invalid input for field 'roles': each needs an id or a name");
    roles.into_iter().map(|role| role.id.or(role.name).ok_or_else(nameless)).collect()
}

async fn list(Call { caller, cx, cloud }: Call, params: QueryParams<Filters>) -> Result<Json<Value>, Fault> {
    let allowed = policy::reads_roles(&caller, "list_roles")?;
    // Only global roles.
    let only = allowed.only().map(|_| ("domain_id", ""));
    list::table_where::<Role, _>(&cloud, &cx, &params, only).await
}

async fn show(Call { caller, cx, cloud }: Call, Path(id): Path<String>) -> Result<Json<Value>, Fault> {
    let allowed = policy::reads_roles(&caller, "get_role")?;
    let role = cloud.get::<Role>("role", &id).await?;
    if role.domain.is_some() && allowed.only().is_some() {
        return Err(Fault::not_found(format!("Could not find role: {id}.")));
    }
    Ok(one(&cx, &role))
}

async fn create(
    Call { caller, cx, cloud }: Call,
    Body(new): Body<Envelope<CreateRequest>>,
) -> Result<(StatusCode, Json<Value>), Fault> {
    policy::admin(&caller, "create_role")?;
    let bad = |error: auth::BadName| Fault::bad_request(error.to_string());
    let role = Role {
        id: RoleId::random(cloud.world()),
        name: new.name,
        description: new.description.unwrap_or_default(),
        domain: new.domain.map(|id| id.parse().map_err(bad)).transpose()?,
        deleting: false,
        extra: Extra::new(extra_members::<Role>(new.extra)),
        immutable: new.options.and_then(|options| options.immutable).flatten(),
    };
    Ok(created(&cx, &cloud.create_role(role).await?))
}

async fn update(
    Call { caller, cx, cloud }: Call,
    Path(id): Path<String>,
    Body(changed): Body<Envelope<UpdateRequest>>,
) -> Result<Json<Value>, Fault> {
    policy::admin(&caller, "update_role")?;
    let current = cloud.get::<Role>("role", &id).await?;
    check_unchanged("Role ID", changed.id.as_deref(), Some(&id))?;
    check_unchanged("Domain ID", changed.domain.as_deref(), current.domain.as_ref().map(DomainId::as_str))?;
    let patch = RolePatch {
        name: changed.name,
        description: changed.description,
        extra: extra_members::<Role>(changed.extra),
        immutable: changed.options.and_then(|options| options.immutable),
    };
    Ok(one(&cx, &cloud.update_role(&id, &patch).await?))
}

async fn delete(Call { caller, cloud, .. }: Call, Path(id): Path<String>) -> Result<StatusCode, Fault> {
    policy::admin(&caller, "delete_role")?;
    cloud.delete_role(&id).await?;
    Ok(StatusCode::NO_CONTENT)
}
