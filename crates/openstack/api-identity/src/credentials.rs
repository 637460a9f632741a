//! `/users/{id}/application_credentials`.

use std::sync::Arc;

use api::body::{Flag, IgnoredMembers, List, OrNull};
use api::{Body, Caller, Dialect, Fault, Json, Param, Parameters, Path, QueryParams, Repeat, Routes};
use auth::DomainId;
use http::StatusCode;
use identity::Identity;
use identity::ops::credentials::NewCredential;
use identity::record::{ApplicationCredential, Role};
use serde_json::{Value, json};
use store::Record;

use crate::access_rules::{self, NewRule};
use crate::field_types::{AnyText, ClearableText, Envelope};
use crate::params::{LIMIT, MARKER, get};
use crate::resource::{Field, Resource, fields, object, one};
use crate::roles::{self, RoleRef};
use crate::{Call, list, policy};

pub(crate) fn routes() -> Routes<Arc<Identity>> {
    Routes::new(Dialect::Keystone)
        .get("/users/{user_id}/application_credentials", list)
        .post(
            "/users/{user_id}/application_credentials",
            create,
            Repeat::creates(ApplicationCredential::TABLE, StatusCode::CREATED),
        )
        .get("/users/{user_id}/application_credentials/{credential_id}", show)
        .delete("/users/{user_id}/application_credentials/{credential_id}", delete)
}

/// An application credential with its roles.
struct Credential {
    record: ApplicationCredential,
    roles: Vec<Role>,
}

impl Resource for Credential {
    const ONE: &'static str = "application_credential";
    const MANY: &'static str = "application_credentials";
    const FIELDS: &'static [&'static [Field<Credential>]] = &[
        fields![
            "id" => |it| it.record.id,
            "name" => |it| it.record.name,
            "description" => |it| it.record.description,
            "user_id" => |it| it.record.user.as_str(),
            "project_id" => |it| it.record.project.as_str(),
            "system" => |_| Value::Null,
            "roles" => |it| {
                let domain = |role: &Role| role.domain.as_ref().map(DomainId::to_string);
                let role = |role: &Role| json!({ "id": role.id.as_str(), "name": role.name, "domain_id": domain(role) });
                it.roles.iter().map(role).collect::<Vec<_>>()
            },
            "expires_at" => |it| it.record.expires.map(api::time::iso_micro),
            "unrestricted" => |it| it.record.unrestricted,
        ],
        &[Field::optional("access_rules", |it| {
            let rules = &it.record.access_rules;
            json!((!rules.is_empty()).then(|| rules.iter().map(access_rules::summary).collect::<Vec<_>>()))
        })],
    ];

    fn path(&self) -> String {
        format!("/users/{}/application_credentials/{}", self.record.user, self.record.id)
    }
}

impl Credential {
    fn new(record: ApplicationCredential, all_roles: &[Role]) -> Credential {
        let roles = all_roles.iter().filter(|role| record.roles.contains(&role.id)).cloned().collect();
        Credential { record, roles }
    }
}

/// Parameters of the list of application credentials.
struct Filters;

impl Parameters for Filters {
    const ALL: &'static [Param] = &[Param::new("name", "The name."), LIMIT, MARKER];
}

api::body! {
    /// An application credential to create.
    struct CreateRequest in "application_credential" {
        /// 1 to 255 characters, unique among the user's credentials.
        "name" => name: AnyText,
        "description" => description: ClearableText,
        /// Generated if omitted, and shown only once.
        "secret" => secret: OrNull<AnyText>,
        /// The upper bound of its roles. If omitted or empty, all of the user's roles on the project.
        "roles" => roles: OrNull<List<RoleRef>>,
        /// A time in UTC. If created with an application credential, no later than that credential's expiry.
        "expires_at" => expires: OrNull<AnyText>,
        /// Whether it may create and delete other credentials.
        "unrestricted" => unrestricted: OrNull<Flag>,
        /// The requests that it may make. If omitted or empty, all that its creator may make.
        "access_rules" => access_rules: OrNull<List<NewRule>>,
        "*" => _others: IgnoredMembers,
    }
}

/// Only an unrestricted credential may create and delete others.
async fn refuse_restricted(caller: &Caller, cloud: &Identity) -> Result<(), Fault> {
    let Some(id) = &caller.application_credential else { return Ok(()) };
    if cloud.get::<ApplicationCredential>("application credential", id).await?.unrestricted {
        return Ok(());
    }
    let text = "Using method 'application_credential' is not allowed for managing application credentials.";
    Err(Fault::forbidden(text))
}

async fn list(
    Call { caller, cx, cloud }: Call,
    Path(user): Path<String>,
    params: QueryParams<Filters>,
) -> Result<Json<Value>, Fault> {
    policy::owner_or_reader(&caller, &user, "list_application_credentials")?;
    policy::refuse_trust(&caller)?;
    let mut credentials = cloud.credentials_of(&user).await?;
    if let Some(name) = get(&params.pairs, "name") {
        credentials.retain(|credential| credential.name == name);
    }
    let roles = cloud.all::<Role>().await?;
    let credentials: Vec<_> = credentials.into_iter().map(|record| Credential::new(record, &roles)).collect();
    list::page(&cx, &format!("/users/{user}/application_credentials"), &params.pairs, credentials)
}

async fn show(
    Call { caller, cx, cloud }: Call,
    Path((user, id)): Path<(String, String)>,
) -> Result<Json<Value>, Fault> {
    policy::owner_or_reader(&caller, &user, "get_application_credential")?;
    policy::refuse_trust(&caller)?;
    let credential = cloud.get::<ApplicationCredential>("application credential", &id).await?;
    if credential.user.as_str() != user {
        return Err(Fault::not_found(format!("Could not find application credential: {id}.")));
    }
    Ok(one(&cx, &Credential::new(credential, &cloud.all::<Role>().await?)))
}

async fn create(
    Call { caller, cx, cloud }: Call,
    Path(user): Path<String>,
    Body(new): Body<Envelope<CreateRequest>>,
) -> Result<(StatusCode, Json<Value>), Fault> {
    policy::owner(&caller, &user, "create_application_credential")?;
    policy::refuse_trust(&caller)?;
    refuse_restricted(&caller, &cloud).await?;
    let invalid_time = || Fault::bad_request("Invalid input for field 'expires_at': a time in UTC is expected");
    let expires = new.expires.map(|text| api::time::parse(&text).ok_or_else(invalid_time)).transpose()?;
    let roles = new.roles.filter(|roles| !roles.is_empty()).map(roles::ids_or_names).transpose()?;
    let (credential, secret) = cloud
        .create_credential(NewCredential {
            user: caller.user_id.clone(),
            project: caller.project()?.clone(),
            name: new.name,
            description: new.description.unwrap_or_default(),
            secret: new.secret,
            roles,
            expires,
            unrestricted: new.unrestricted.unwrap_or(false),
            access_rules: new.access_rules.unwrap_or_default().into_iter().map(NewRule::into_request).collect(),
            caller_roles: caller.roles.clone(),
            parent: caller.application_credential.clone(),
        })
        .await?;
    let mut object = object(&cx, &Credential::new(credential, &cloud.all::<Role>().await?));
    object.insert("secret".to_owned(), json!(secret));
    Ok((StatusCode::CREATED, Json(json!({ Credential::ONE: object }))))
}

async fn delete(
    Call { caller, cloud, .. }: Call,
    Path((user, id)): Path<(String, String)>,
) -> Result<StatusCode, Fault> {
    policy::owner_or_admin(&caller, &user, "delete_application_credential")?;
    policy::refuse_trust(&caller)?;
    refuse_restricted(&caller, &cloud).await?;
    // Any role suffices to delete what was created with the caller's credential.
    let target = cloud.get::<ApplicationCredential>("application credential", &id).await;
    let is_below = |own: &String| target.as_ref().is_ok_and(|target| target.ancestors.contains(own));
    if !caller.application_credential.as_ref().is_some_and(is_below) {
        caller.require_member_if_delegated()?;
    }
    cloud.delete_credential(&user, &id).await?;
    Ok(StatusCode::NO_CONTENT)
}
