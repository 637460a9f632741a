//! `/credentials`: stored user secrets. EC2 key pairs also have their own paths ([`crate::ec2_credentials`]).

use std::sync::Arc;

use api::body::{IgnoredMembers, Nullable, OrNull, Rest};
use api::{Body, Caller, Dialect, Fault, Json, Param, Parameters, Path, QueryParams, Repeat, RequestCx, Routes};
use auth::{ProjectId, UserId};
use http::StatusCode;
use identity::Identity;
use identity::index::SECRETS_BY_USER;
use identity::ops::user_credentials::{NewUserCredential, UserCredentialPatch};
use identity::record::UserCredential;
use serde_json::{Value, json};
use store::{DecodeError, Reader, Record};

use crate::credential_access::CredentialAccess;
use crate::field_types::{AnyText, Envelope};
use crate::list::{self, Listable, Query, Source};
use crate::params::{LIMIT, MARKER, get};
use crate::resource::{Field, Object, Resource, extra_members, fields, object};
use crate::{Call, policy};

pub(crate) fn routes() -> Routes<Arc<Identity>> {
    Routes::new(Dialect::Keystone)
        .get("/credentials", list)
        .post("/credentials", create, Repeat::creates(UserCredential::TABLE, StatusCode::CREATED))
        .get("/credentials/{credential_id}", show)
        .patch("/credentials/{credential_id}", update)
        .delete("/credentials/{credential_id}", delete)
}

/// All attributes but the secret, which the handlers add.
impl Resource for UserCredential {
    const ONE: &'static str = "credential";
    const MANY: &'static str = "credentials";
    const FIELDS: &'static [&'static [Field<UserCredential>]] = &[fields![
        "id" => |it| it.id,
        "user_id" => |it| it.user.as_str(),
        "project_id" => |it| it.project.as_ref().map(ProjectId::as_str),
        "type" => |it| it.kind,
    ]];

    fn extra_attributes(&self) -> Object {
        self.extra.members()
    }
}

impl Listable for UserCredential {
    fn source(_reader: &Reader<'_>, query: &Query<'_, UserCredential>) -> Result<Source, DecodeError> {
        Ok(match query.exact("user_id") {
            Some(user) => Source::Term(SECRETS_BY_USER, user.to_owned()),
            None => Source::All,
        })
    }
}

/// Parameters of the list of credentials.
struct Filters;

impl Parameters for Filters {
    const ALL: &'static [Param] = &[
        Param::new("user_id", "The owning user."),
        Param::new("type", "The credential type: `ec2`, `totp`, `cert`, or any other string."),
        LIMIT,
        MARKER,
    ];
}

api::body! {
    /// A credential to create.
    struct CreateRequest in "credential" {
        /// The secret. For `ec2` the text of a JSON object with `access` and `secret`, for `totp` base32.
        "blob" => blob: AnyText,
        /// `ec2`, `totp`, `cert`, or any other string.
        "type" => kind: AnyText,
        /// The owning user.
        "user_id" => user: AnyText,
        /// The project that it is for. An EC2 credential has one.
        "project_id" => project: OrNull<AnyText>,
        /// Generated, or derived from the access key.
        "id" => _id: IgnoredMembers,
        "*" => extra: Rest,
    }
}

api::body! {
    /// Changes to a credential. They invalidate its existing tokens.
    struct UpdateRequest in "credential" {
        "blob" => blob: Option<AnyText>,
        "type" => kind: Option<AnyText>,
        "user_id" => user: Option<AnyText>,
        "project_id" => project: Nullable<AnyText>,
        "*" => extra: Rest,
    }
}

/// The credential as clients see it, with its secret.
async fn credential_response(
    cx: &RequestCx,
    cloud: &Identity,
    credential: &UserCredential,
) -> Result<Json<Value>, Fault> {
    let mut object = object(cx, credential);
    object.insert("blob".to_owned(), json!(cloud.decrypt_user_credential(credential).await?));
    Ok(Json(json!({ UserCredential::ONE: object })))
}

/// Adds the secrets to list entries, and drops entries that were deleted meanwhile.
async fn with_secrets(cloud: &Identity, objects: Vec<Value>) -> Result<Value, Fault> {
    let found = cloud.query(|reader| {
        let find = |object: &Value| reader.get::<UserCredential>(object["id"].as_str().unwrap_or_default());
        Ok(objects.iter().map(find).collect::<Result<Vec<_>, DecodeError>>()?)
    });
    let mut entries = Vec::new();
    for (mut object, found) in objects.iter().cloned().zip(found.await?) {
        if let Some((credential, _)) = found {
            object["blob"] = match cloud.decrypt_user_credential(&credential).await {
                // An operator's second factor must not make the whole list fail.
                Err(identity::Error::Refused(_)) => json!(""),
                blob => json!(blob?),
            };
            entries.push(object);
        }
    }
    Ok(Value::Array(entries))
}

fn user_in(id: &str) -> Result<UserId, Fault> {
    id.parse().map_err(|_| Fault::bad_request("Invalid input for field 'user_id'"))
}

fn project_in(id: &str) -> Result<ProjectId, Fault> {
    id.parse().map_err(|_| Fault::bad_request("Invalid input for field 'project_id'"))
}

/// The credential with this id, if the caller may do `action` with it.
async fn own(caller: &Caller, cloud: &Identity, id: &str, action: &str) -> Result<UserCredential, Fault> {
    let found = cloud.get::<UserCredential>(UserCredential::ONE, id).await;
    if matches!(found, Err(identity::Error::NotFound { .. })) {
        // Only administrators learn that it does not exist.
        policy::admin(caller, action)?;
    }
    let credential = found?;
    policy::owner_or_admin(caller, credential.user.as_str(), action)?;
    CredentialAccess::of(caller, cloud).await?.check(&credential, action)?;
    Ok(credential)
}

async fn list(Call { caller, cx, cloud }: Call, params: QueryParams<Filters>) -> Result<Json<Value>, Fault> {
    policy::refuse_ec2_token(&caller)?;
    let access = CredentialAccess::of(&caller, &cloud).await?;
    let Json(mut answer) = if caller.is_admin() && access.is_unlimited() {
        list::table::<UserCredential, _>(&cloud, &cx, &params).await?
    } else {
        let mut own = Vec::new();
        if get(&params.pairs, "user_id").is_none_or(|user| user == caller.user_id.as_str()) {
            own = cloud.user_credentials_of(caller.user_id.as_str()).await?;
            own.retain(|credential| access.covers(credential));
        }
        list::from_items(&cx, "/credentials", &params, own)?
    };
    let objects = answer[UserCredential::MANY].as_array_mut().map(std::mem::take).unwrap_or_default();
    answer[UserCredential::MANY] = with_secrets(&cloud, objects).await?;
    Ok(Json(answer))
}

async fn show(Call { caller, cx, cloud }: Call, Path(id): Path<String>) -> Result<Json<Value>, Fault> {
    credential_response(&cx, &cloud, &own(&caller, &cloud, &id, "get_credential").await?).await
}

async fn create(
    Call { caller, cx, cloud }: Call,
    Body(new): Body<Envelope<CreateRequest>>,
) -> Result<(StatusCode, Json<Value>), Fault> {
    policy::owner_or_admin(&caller, &new.user, "create_credential")?;
    caller.require_member_if_delegated()?;
    let project = new.project.as_deref().map(project_in).transpose()?;
    let access = CredentialAccess::of(&caller, &cloud).await?;
    access.check_new(&new.kind, project.as_ref())?;
    let credential = NewUserCredential {
        user: user_in(&new.user)?,
        project,
        kind: new.kind,
        blob: new.blob,
        extra: extra_members::<UserCredential>(new.extra),
        parent: access.parent_id(),
    };
    let created = cloud.create_user_credential(credential).await?;
    Ok((StatusCode::CREATED, credential_response(&cx, &cloud, &created).await?))
}

async fn update(
    Call { caller, cx, cloud }: Call,
    Path(id): Path<String>,
    Body(changed): Body<Envelope<UpdateRequest>>,
) -> Result<Json<Value>, Fault> {
    caller.require_member_if_delegated()?;
    let current = own(&caller, &cloud, &id, "update_credential").await?;
    if let Some(user) = &changed.user {
        // Only an administrator may transfer a secret to another user.
        policy::owner_or_admin(&caller, user, "update_credential")?;
    }
    let patch = UserCredentialPatch {
        user: changed.user.as_deref().map(user_in).transpose()?,
        project: changed.project.map(|project| project.as_deref().map(project_in).transpose()).transpose()?,
        kind: changed.kind,
        blob: changed.blob,
        extra: extra_members::<UserCredential>(changed.extra),
    };
    let kind = patch.kind.as_deref().unwrap_or(&current.kind);
    let project = patch.project.as_ref().unwrap_or(&current.project);
    CredentialAccess::of(&caller, &cloud).await?.check_new(kind, project.as_ref())?;
    credential_response(&cx, &cloud, &cloud.update_user_credential(&id, &patch).await?).await
}

async fn delete(Call { caller, cloud, .. }: Call, Path(id): Path<String>) -> Result<StatusCode, Fault> {
    caller.require_member_if_delegated()?;
    let credential = own(&caller, &cloud, &id, "delete_credential").await?;
    // The console asks for the password, which the thief of a token lacks.
    if credential.is_enrolled && !caller.is_admin() {
        let text = format!("Credential {id} is your second factor. Remove it on the console's account page.");
        return Err(Fault::forbidden(text));
    }
    cloud.delete_user_credential(&id).await?;
    Ok(StatusCode::NO_CONTENT)
}
