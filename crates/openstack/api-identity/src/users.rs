//! `/users`.

use std::sync::Arc;

use api::body::{Flag, IgnoredMembers, List, Nullable, OrNull, Rest};
use api::list::SEARCH;
use api::{Body, Dialect, Fault, Json, Param, Parameters, Path, QueryParams, Repeat, Routes};
use auth::ProjectId;
use axum::extract::State;
use http::StatusCode;
use identity::Identity;
use identity::index::{Term, USERS};
use identity::ops::groups::UserGroup;
use identity::ops::users::{NewUser, UserPatch};
use identity::record::{self, Actor, NameOf, User};
use serde_json::{Value, json};
use store::{DecodeError, Reader, Record};
use world::Wall;

use crate::domains::domain_for;
use crate::federated_ids::{self, ProviderIds};
use crate::field_types::{AnyText, ClearableText, Envelope};
use crate::list::{self, Listable, Query, Source, named_in_domain};
use crate::params::{ByName, DOMAIN, ENABLED, LIMIT, MARKER, NAME, SORT_DIR, SORT_KEY, get};
use crate::resource::{
    Field, Object, Resource, check_unchanged, created, extra_members, fields, non_empty, one, with_source,
};
use crate::user_options::{self, Options};
use crate::{Call, Cloud, policy, projects};

pub(crate) fn routes() -> Routes<Arc<Identity>> {
    Routes::new(Dialect::Keystone)
        .get("/users", list)
        .post("/users", create, Repeat::creates(User::TABLE, StatusCode::CREATED))
        .get("/users/{user_id}", show)
        .patch("/users/{user_id}", update)
        .delete("/users/{user_id}", delete)
        .post("/users/{user_id}/password", change_password, Repeat::status_only(StatusCode::NO_CONTENT).open())
        .get("/users/{user_id}/groups", groups)
        .get("/users/{user_id}/projects", user_projects)
}

impl Resource for User {
    const ONE: &'static str = "user";
    const MANY: &'static str = "users";
    const FIELDS: &'static [&'static [Field<User>]] = &[
        fields![
            "id" => |it| it.id.as_str(),
            "name" => |it| it.name,
            "domain_id" => |it| it.domain.as_str(),
            "enabled" => |it| it.enabled && !it.deleting,
            "password_expires_at" => |it| it.password_expires.map(api::time::iso_micro),
            "options" => |it| user_options::to_json(&it.options),
        ],
        &[
            Field::optional("description", |it| json!(non_empty(&it.description))),
            Field::optional("email", |it| json!(non_empty(&it.email))),
            Field::optional("default_project_id", |it| json!(it.default_project.as_ref().map(ProjectId::as_str))),
            Field::optional("federated", federated_ids::to_json),
        ],
    ];

    const CUSTOM_FILTERS: &'static [&'static str] = &["password_expires_at"];

    fn extra_attributes(&self) -> Object {
        let source = if self.is_federated() { record::Source::Provider } else { self.source };
        with_source(self.extra.members(), source)
    }
}

impl Listable for User {
    const NAMES: Option<NameOf> = Some(NameOf::User);

    fn source(reader: &Reader<'_>, query: &Query<'_, User>) -> Result<Source, DecodeError> {
        match (query.get("idp_id"), query.get("unique_id")) {
            (Some(provider), Some(id)) => Ok(Source::One(NameOf::FederatedUser.find(reader, provider, id)?)),
            (Some(provider), None) => Ok(Source::Term(USERS, Term::Provider(provider).text())),
            (None, _) => named_in_domain(reader, query, (NameOf::User, USERS)),
        }
    }

    fn is_listed(&self, query: &Query<'_, User>) -> bool {
        let wanted = query.get("password_expires_at").and_then(TimeFilter::read);
        federated_ids::matches(self, |name| query.get(name)) && wanted.is_none_or(|filter| filter.matches(self))
    }
}

/// Parameters of lists of users.
pub(crate) struct Filters;

impl Parameters for Filters {
    const ALL: &'static [Param] = &[
        NAME,
        SEARCH,
        DOMAIN,
        ENABLED,
        Param::new(
            "password_expires_at",
            "When passwords expire: `lt`, `lte`, `gt`, `gte`, `eq` or `neq`, a colon, and a time in UTC.",
        ),
        Param::new("idp_id", "An identity provider of the user."),
        Param::new("protocol_id", "A federation protocol of the user."),
        Param::new("unique_id", "The user's id at an identity provider."),
        LIMIT,
        MARKER,
        SORT_KEY,
        SORT_DIR,
    ];
}

/// A comparison with a time, such as `lt:2026-11-22T12:00:00Z`.
pub(crate) struct TimeFilter<'a> {
    comparison: &'a str,
    with: Wall,
}

impl TimeFilter<'_> {
    /// Parses the `password_expires_at` filter, if present.
    pub(crate) fn from_query(pairs: &[(String, String)]) -> Result<Option<TimeFilter<'_>>, Fault> {
        let wrong = "Invalid input for field 'password_expires_at': lt, lte, gt, gte, eq or neq, a colon and a time are expected";
        let read = |text| TimeFilter::read(text).ok_or_else(|| Fault::bad_request(wrong));
        get(pairs, "password_expires_at").map(read).transpose()
    }

    /// Whether the password expiry of `user` passes the filter.
    pub(crate) fn matches(&self, user: &User) -> bool {
        user.password_expires.is_some_and(|end| self.compare(end))
    }

    fn read(text: &str) -> Option<TimeFilter<'_>> {
        let (comparison, time) = text.split_once(':')?;
        let is_known = ["lt", "lte", "gt", "gte", "eq", "neq"].contains(&comparison);
        api::time::parse(time).filter(|_| is_known).map(|with| TimeFilter { comparison, with })
    }

    fn compare(&self, time: Wall) -> bool {
        match self.comparison {
            "lt" => time.is_before(self.with),
            "lte" => !self.with.is_before(time),
            "gt" => self.with.is_before(time),
            "gte" => !time.is_before(self.with),
            "neq" => time != self.with,
            _ => time == self.with,
        }
    }
}

api::body! {
    /// A user to create.
    struct CreateRequest in "user" {
        /// 1 to 255 characters, unique within the domain.
        "name" => name: AnyText,
        "description" => description: ClearableText,
        "email" => email: ClearableText,
        /// Defaults to the caller's domain.
        "domain_id" => domain: OrNull<AnyText>,
        /// The project for logins that request no scope.
        "default_project_id" => default_project: OrNull<AnyText>,
        "enabled" => enabled: OrNull<Flag>,
        /// If omitted, password login is impossible.
        "password" => password: OrNull<AnyText>,
        "options" => options: OrNull<Options>,
        /// The ids under which identity providers know it. It then has no password. Only for administrators.
        "federated" => federated: OrNull<List<ProviderIds>>,
        "*" => extra: Rest,
    }
}

api::body! {
    /// Changes to a user.
    struct UpdateRequest in "user" {
        /// Immutable; must match if present.
        "id" => id: OrNull<AnyText>,
        "name" => name: OrNull<AnyText>,
        "description" => description: ClearableText,
        "email" => email: ClearableText,
        /// Immutable; must match if present.
        "domain_id" => domain: OrNull<AnyText>,
        /// null or an empty string: none.
        "default_project_id" => default_project: Nullable<AnyText>,
        "enabled" => enabled: OrNull<Flag>,
        /// Changing it invalidates existing tokens.
        "password" => password: OrNull<AnyText>,
        /// Omitted options are unchanged.
        "options" => options: OrNull<Options>,
        /// The ids under which identity providers know it. It then has no password. Only for administrators.
        "federated" => federated: OrNull<List<ProviderIds>>,
        "*" => extra: Rest,
    }
}

api::body! {
    /// A password change, authorized by the old password.
    struct Passwords in "user" {
        "original_password" => old: AnyText,
        "password" => new: AnyText,
        "*" => _others: IgnoredMembers,
    }
}

/// An empty id means none: openstackclient sends that to clear it.
fn project(id: Option<String>) -> Result<Option<ProjectId>, Fault> {
    let bad = |_| Fault::bad_request("Invalid input for field 'default_project_id'");
    id.filter(|id| !id.is_empty()).map(|id| id.parse().map_err(bad)).transpose()
}

async fn list(Call { caller, cx, cloud }: Call, params: QueryParams<Filters>) -> Result<Json<Value>, Fault> {
    let allowed = policy::reads(&caller, "list_users")?;
    TimeFilter::from_query(&params.pairs)?;
    let only = allowed.only().map(|domain| ("domain_id", domain.as_str()));
    list::table_where::<User, _>(&cloud, &cx, &params, only).await
}

async fn show(Call { caller, cx, cloud }: Call, Path(id): Path<String>) -> Result<Json<Value>, Fault> {
    let allowed = policy::reads_or(caller.user_id.as_str() == id, &caller, "get_user")?;
    Ok(one(&cx, &allowed.get::<User>(&cloud, &id).await?))
}

async fn create(
    Call { caller, cx, cloud }: Call,
    Body(new): Body<Envelope<CreateRequest>>,
) -> Result<(StatusCode, Json<Value>), Fault> {
    let allowed = policy::manages(&caller, "create_user")?;
    let domain = domain_for(&caller, new.domain.as_deref())?;
    allowed.check_new(&domain, "create_user")?;
    allowed.check_name(&domain, &new.name, "create_user")?;
    let federated = federated_ids::parse(new.federated.unwrap_or_default())?;
    // A domain manager could otherwise receive the logins of any provider.
    policy::admin_or(federated.is_empty(), &caller, "create_user")?;
    let user = NewUser {
        name: new.name,
        description: new.description.unwrap_or_default(),
        email: new.email.unwrap_or_default(),
        enabled: new.enabled.unwrap_or(true),
        default_project: project(new.default_project)?,
        password: new.password,
        extra: extra_members::<User>(new.extra),
        options: user_options::patch(new.options),
        federated,
    };
    Ok(created(&cx, &cloud.create_user(&domain, user).await?))
}

async fn update(
    Call { caller, cx, cloud }: Call,
    Path(id): Path<String>,
    Body(changed): Body<Envelope<UpdateRequest>>,
) -> Result<Json<Value>, Fault> {
    let allowed = policy::manages(&caller, "update_user")?;
    let current = allowed.get::<User>(&cloud, &id).await?;
    allowed.check_not_privileged(&cloud, &Actor::User(current.id.clone()), "update_user").await?;
    allowed.check_name(&current.domain, changed.name.as_deref().unwrap_or_default(), "update_user")?;
    check_unchanged("User ID", changed.id.as_deref(), Some(&id))?;
    check_unchanged("Domain ID", changed.domain.as_deref(), Some(current.domain.as_str()))?;
    // Clients that send back a whole user include its unchanged ids.
    let federated = changed.federated.map(federated_ids::parse).transpose()?.filter(|ids| *ids != current.federated);
    policy::admin_or(federated.is_none(), &caller, "update_user")?;
    let patch = UserPatch {
        name: changed.name,
        description: changed.description,
        email: changed.email,
        enabled: changed.enabled,
        default_project: changed.default_project.map(project).transpose()?,
        password: changed.password,
        extra: extra_members::<User>(changed.extra),
        options: user_options::patch(changed.options),
        federated,
    };
    Ok(one(&cx, &cloud.update_user(&id, &patch).await?))
}

async fn delete(Call { caller, cloud, .. }: Call, Path(id): Path<String>) -> Result<StatusCode, Fault> {
    let allowed = policy::manages(&caller, "delete_user")?;
    let user = allowed.get::<User>(&cloud, &id).await?;
    allowed.check_not_privileged(&cloud, &Actor::User(user.id), "delete_user").await?;
    cloud.delete_user(&id).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Needs no token, as in Keystone: the old password authorizes the change.
async fn change_password(
    State(cloud): Cloud,
    cx: api::RequestCx,
    Path(id): Path<String>,
    Body(Passwords { old, new, .. }): Body<Envelope<Passwords>>,
) -> Result<StatusCode, Fault> {
    api::audit::act_with_password(&cx, &id);
    if cloud.change_password(&id, &old, &new).await? {
        Ok(StatusCode::NO_CONTENT)
    } else {
        crate::login_audit::wrong_password(&id);
        Err(Fault::unauthorized("The request you have made requires authentication."))
    }
}

async fn groups(
    Call { caller, cx, cloud }: Call,
    Path(id): Path<String>,
    params: QueryParams<ByName>,
) -> Result<Json<Value>, Fault> {
    let allowed = policy::reads_or(caller.user_id.as_str() == id, &caller, "list_groups_for_user")?;
    allowed.check::<User>(&cloud, &id).await?;
    let mut groups = Vec::new();
    for UserGroup { mut group, expires } in cloud.groups_of(&id).await? {
        if let Some(expires) = expires {
            let attribute = ("membership_expires_at".to_owned(), json!(api::time::iso_micro(expires)));
            group.extra.apply(&Object::from_iter([attribute]));
        }
        groups.push(group);
    }
    groups.retain(|group| allowed.has(&group.domain));
    list::from_items(&cx, &format!("/users/{id}/groups"), &params, groups)
}

async fn user_projects(
    Call { caller, cx, cloud }: Call,
    Path(id): Path<String>,
    params: QueryParams<projects::Filters>,
) -> Result<Json<Value>, Fault> {
    let allowed = policy::reads_or(caller.user_id.as_str() == id, &caller, "list_user_projects")?;
    allowed.check::<User>(&cloud, &id).await?;
    let mut projects = cloud.projects_of(&id).await?;
    projects.retain(|project| allowed.has(&project.domain));
    list::from_items(&cx, &format!("/users/{id}/projects"), &params, projects)
}
