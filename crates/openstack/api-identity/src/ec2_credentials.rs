//! `/users/{id}/credentials/OS-EC2`: key pairs for EC2- and S3-compatible services.

use std::sync::Arc;

use api::body::IgnoredMembers;
use api::{Body, Caller, Dialect, Fault, Json, Path, Repeat, ReplayInfo, RequestCx, Routes};
use auth::ProjectId;
use http::StatusCode;
use identity::Identity;
use identity::ops::user_credentials::NewUserCredential;
use identity::record::credential::{EC2, ec2_id, ec2_text};
use identity::record::{Project, User, UserCredential};
use serde_json::{Value, json};
use store::Record;

use crate::credential_access::CredentialAccess;
use crate::field_types::AnyText;
use crate::resource::base;
use crate::{Call, policy};

const ALL: &str = "/users/{user_id}/credentials/OS-EC2";

pub(crate) fn routes() -> Routes<Arc<Identity>> {
    Routes::new(Dialect::Keystone)
        .get(ALL, list)
        .post(ALL, create, Repeat::creates_custom(UserCredential::TABLE))
        .replay(ALL, replay_create)
        .get("/users/{user_id}/credentials/OS-EC2/{access_key}", show)
        .delete("/users/{user_id}/credentials/OS-EC2/{access_key}", delete)
}

api::body! {
    /// An EC2 credential to create.
    struct CreateRequest {
        /// The project that it is for.
        "tenant_id" => project: AnyText,
        "*" => _others: IgnoredMembers,
    }
}

async fn object(cx: &RequestCx, cloud: &Identity, credential: &UserCredential) -> Result<Value, Fault> {
    let blob = cloud.decrypt_user_credential(credential).await?;
    let text = |name: &str| ec2_text(&blob, name).unwrap_or_default();
    let access = text("access");
    let path: String = form_urlencoded::byte_serialize(access.as_bytes()).collect();
    Ok(json!({
        "user_id": credential.user.as_str(),
        "tenant_id": credential.project.as_ref().map(ProjectId::as_str),
        "access": access,
        "secret": text("secret"),
        "trust_id": null,
        "links": { "self": format!("{}/users/{}/credentials/OS-EC2/{path}", base(cx), credential.user) },
    }))
}

/// The credential with this access key, if the caller may do `action` with it.
async fn own(
    caller: &Caller,
    cloud: &Identity,
    (user, access): (&str, &str),
    action: &str,
) -> Result<UserCredential, Fault> {
    policy::owner_or_admin(caller, user, action)?;
    let found = match cloud.get::<UserCredential>("credential", &ec2_id(access)).await {
        Err(identity::Error::NotFound { .. }) => None,
        found => Some(found?),
    };
    let found = found.filter(|credential| credential.user.as_str() == user && credential.is(EC2));
    let credential = found.ok_or_else(|| Fault::not_found(format!("Could not find credential: {access}.")))?;
    CredentialAccess::of(caller, cloud).await?.check(&credential, action)?;
    Ok(credential)
}

async fn list(Call { caller, cx, cloud }: Call, Path(user): Path<String>) -> Result<Json<Value>, Fault> {
    policy::owner_or_admin(&caller, &user, "ec2_list_credentials")?;
    cloud.get::<User>("user", &user).await?;
    let reach = CredentialAccess::of(&caller, &cloud).await?;
    let mut credentials = cloud.user_credentials_of(&user).await?;
    credentials.retain(|credential| credential.is(EC2) && reach.covers(credential));
    let mut shown = Vec::new();
    for credential in &credentials {
        shown.push(object(&cx, &cloud, credential).await?);
    }
    let links =
        json!({ "self": format!("{}/users/{user}/credentials/OS-EC2", base(&cx)), "next": null, "previous": null });
    Ok(Json(json!({ "credentials": shown, "links": links })))
}

async fn create(
    Call { caller, cx, cloud }: Call,
    Path(user): Path<String>,
    Body(CreateRequest { project, .. }): Body<CreateRequest>,
) -> Result<(StatusCode, Json<Value>), Fault> {
    policy::member_or_admin(&caller, &user, "ec2_create_credential")?;
    let project = cloud.get::<Project>("project", &project).await?.id;
    let reach = CredentialAccess::of(&caller, &cloud).await?;
    reach.check_new(EC2, Some(&project))?;
    let new = NewUserCredential {
        user: cloud.get::<User>("user", &user).await?.id,
        project: Some(project),
        kind: EC2.to_owned(),
        blob: cloud.new_ec2_pair(),
        extra: serde_json::Map::new(),
        parent: reach.parent_id(),
    };
    created_response(&cx, &cloud, &cloud.create_user_credential(new).await?).await
}

async fn created_response(
    cx: &RequestCx,
    cloud: &Identity,
    credential: &UserCredential,
) -> Result<(StatusCode, Json<Value>), Fault> {
    Ok((StatusCode::CREATED, Json(json!({ "credential": object(cx, cloud, credential).await? }))))
}

/// Replays a completed `POST`: returns the current credential.
async fn replay_create(
    Call { caller, cx, cloud }: Call,
    Path(user): Path<String>,
    before: ReplayInfo,
) -> Result<(StatusCode, Json<Value>), Fault> {
    policy::member_or_admin(&caller, &user, "ec2_create_credential")?;
    let id = before.ids().next().unwrap_or_default();
    created_response(&cx, &cloud, &cloud.get::<UserCredential>("credential", id).await?).await
}

async fn show(
    Call { caller, cx, cloud }: Call,
    Path((user, access)): Path<(String, String)>,
) -> Result<Json<Value>, Fault> {
    if caller.has_role("service") {
        // radosgw asks after every S3 request, and works without the secret.
        api::audit::expect_refusal(&cx, "read of an EC2 secret by a service");
    }
    let credential = own(&caller, &cloud, (&user, &access), "ec2_get_credential").await?;
    Ok(Json(json!({ "credential": object(&cx, &cloud, &credential).await? })))
}

async fn delete(
    Call { caller, cloud, .. }: Call,
    Path((user, access)): Path<(String, String)>,
) -> Result<StatusCode, Fault> {
    policy::member_or_admin(&caller, &user, "ec2_delete_credential")?;
    let credential = own(&caller, &cloud, (&user, &access), "ec2_delete_credential").await?;
    cloud.delete_user_credential(&credential.id).await?;
    Ok(StatusCode::NO_CONTENT)
}
