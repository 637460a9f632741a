//! The access control lists of secrets and containers.

use api::body::{Flag, OrEmpty, Text};
use api::time::iso_seconds;
use api::{Dialect, Fault, Json, Routes};
use key_manager::{Access, AclPatch, KeyManager};
use serde_json::{Value, json};

use crate::call::{Call, Collection, DeferredBody, to_fault};

pub(crate) fn routes<C: Collection>() -> Routes<KeyManager> {
    let path = format!("/v1/{}/{{id}}/acl", C::PLURAL);
    Routes::new(Dialect::Barbican)
        .get(&path, show::<C>)
        .put(&path, replace::<C>)
        .patch(&path, update::<C>)
        .delete(&path, remove::<C>)
}

api::body! {
    /// An access control list.
    struct AclBody {
        "read" => read: Option<ReadAccess>,
    }
}

api::body! {
    /// The right to read.
    struct ReadAccess {
        /// The ids of users in any project.
        "users" => users: OrEmpty<Text<0, 255>>,
        /// False: of the project, only the creator and the administrators have access.
        "project-access" => project_access: Option<Flag>,
    }
}

impl AclBody {
    /// `None`: the body sets nothing.
    fn into_patch(self) -> Option<AclPatch> {
        let read = self.read.filter(|read| read.users.is_some() || read.project_access.is_some())?;
        let users = read.users.map(|users| users.iter().map(|user| user.trim().to_owned()).collect());
        Some(AclPatch { users, project_access: read.project_access })
    }
}

async fn apply<C: Collection>(call: &Call, patch: Option<AclPatch>) -> Result<C, Fault> {
    call.keys.set_acl::<C>(&call.caller, call.parse_id::<C>()?, patch.as_ref()).await.map_err(to_fault)
}

fn encode_reference<C: Collection>(call: &Call, item: &C) -> Json<Value> {
    Json(json!({ "acl_ref": call.link_to::<C>(item.id()) + "/acl" }))
}

async fn show<C: Collection>(call: Call) -> Result<Json<Value>, Fault> {
    let item = call.get::<C>(Access::Manage).await?;
    let read = match &item.header().acl {
        None => json!({ "project-access": true }),
        Some(acl) => json!({
            "project-access": acl.project_access,
            "users": acl.users,
            "created": iso_seconds(acl.created),
            "updated": iso_seconds(acl.updated),
        }),
    };
    Ok(Json(json!({ "read": read })))
}

async fn replace<C: Collection>(call: Call, DeferredBody(body): DeferredBody<AclBody>) -> Result<Json<Value>, Fault> {
    call.get::<C>(Access::Manage).await?;
    let body = body?;
    let complete = body.into_patch().map(|patch| AclPatch {
        users: Some(patch.users.unwrap_or_default()),
        project_access: patch.project_access.or(Some(true)),
    });
    Ok(encode_reference(&call, &apply::<C>(&call, complete).await?))
}

async fn update<C: Collection>(call: Call, DeferredBody(body): DeferredBody<AclBody>) -> Result<Json<Value>, Fault> {
    let unchanged = call.get::<C>(Access::Manage).await?;
    let body = body?;
    let item = match body.into_patch() {
        Some(patch) => apply::<C>(&call, Some(patch)).await?,
        None => unchanged,
    };
    Ok(encode_reference(&call, &item))
}

/// Clients expect the status 200, and some parse the body.
async fn remove<C: Collection>(call: Call) -> Result<Json<Value>, Fault> {
    apply::<C>(&call, None).await?;
    Ok(Json(Value::Null))
}
