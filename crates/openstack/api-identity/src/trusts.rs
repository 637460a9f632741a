//! `/OS-TRUST/trusts`: delegation of roles between users.

use std::sync::Arc;

use api::body::{Count, Flag, IgnoredMembers, List, OrNull};
use api::{Body, Caller, Dialect, Fault, Json, Param, Parameters, Path, QueryParams, Repeat, RequestCx, Routes};
use http::StatusCode;
use identity::Identity;
use identity::ops::trusts::{NewTrust, TrustFilter};
use identity::record::{Role, Trust};
use serde_json::{Value, json};
use store::Record;

use crate::field_types::{AnyText, Envelope};
use crate::params::{LIMIT, MARKER, get};
use crate::resource::{Field, Resource, base, fields, object, one};
use crate::roles::{self, RoleRef};
use crate::{Call, list, policy};

pub(crate) fn routes() -> Routes<Arc<Identity>> {
    Routes::new(Dialect::Keystone)
        .get("/OS-TRUST/trusts", list)
        .post("/OS-TRUST/trusts", create, Repeat::creates(Trust::TABLE, StatusCode::CREATED))
        .get("/OS-TRUST/trusts/{trust_id}", show)
        .delete("/OS-TRUST/trusts/{trust_id}", delete)
        .get("/OS-TRUST/trusts/{trust_id}/roles", list_roles)
        .get("/OS-TRUST/trusts/{trust_id}/roles/{role_id}", show_role)
}

impl Resource for Trust {
    const ONE: &'static str = "trust";
    const MANY: &'static str = "trusts";
    const FIELDS: &'static [&'static [Field<Trust>]] = &[fields![
        "id" => |it| it.id,
        "trustor_user_id" => |it| it.trustor.as_str(),
        "trustee_user_id" => |it| it.trustee.as_str(),
        "project_id" => |it| it.project.as_str(),
        "impersonation" => |it| it.impersonation,
        "expires_at" => |it| it.expires.map(api::time::rfc3339_micro),
        "remaining_uses" => |it| it.remaining_uses,
        "redelegation_count" => |it| it.redelegation_count,
        "redelegated_trust_id" => |it| it.chain.first().map(|link| &link.trust),
        "deleted_at" => |_| Value::Null,
    ]];

    fn path(&self) -> String {
        format!("/OS-TRUST/trusts/{}", self.id)
    }
}

/// Parameters of the list of trusts.
struct Filters;

impl Parameters for Filters {
    const ALL: &'static [Param] = &[
        Param::new("trustor_user_id", "The delegating user. Only administrators may omit both users."),
        Param::new("trustee_user_id", "The user that receives the roles."),
        LIMIT,
        MARKER,
    ];
}

api::body! {
    /// A trust to create.
    struct CreateRequest in "trust" {
        /// The caller, whose roles are delegated.
        "trustor_user_id" => trustor: AnyText,
        /// The user that may log in with the trust.
        "trustee_user_id" => trustee: AnyText,
        /// The project on which the roles are delegated.
        "project_id" => project: OrNull<AnyText>,
        /// The delegated roles.
        "roles" => roles: OrNull<List<RoleRef>>,
        /// Whether the trustee impersonates the trustor.
        "impersonation" => impersonation: Flag,
        /// A time in UTC.
        "expires_at" => expires: OrNull<AnyText>,
        /// The number of tokens that it may issue. Unlimited if omitted.
        "remaining_uses" => remaining_uses: OrNull<Count<1, { i32::MAX as i64 }>>,
        /// Whether the trustee may redelegate it.
        "allow_redelegation" => redelegates: OrNull<Flag>,
        /// The maximum redelegation depth: at most 3.
        "redelegation_count" => redelegation_count: OrNull<Count<0, { i32::MAX as i64 }>>,
        /// The trust that the caller's token was obtained with. Optional, since the token identifies it.
        "redelegated_trust_id" => from: OrNull<AnyText>,
        "*" => _others: IgnoredMembers,
    }
}

/// As in Keystone, application credentials may not manage trusts, since they could delegate more rights to themselves.
fn refuse_credential(caller: &Caller) -> Result<(), Fault> {
    let text = "Using method 'application_credential' is not allowed for managing trusts.";
    if caller.application_credential.is_none() { Ok(()) } else { Err(Fault::forbidden(text)) }
}

/// A trust, even a used-up one, if the caller may see it. Any other is reported like a missing one.
async fn known_trust(caller: &Caller, cloud: &Identity, id: &str, action: &str) -> Result<Trust, Fault> {
    policy::refuse_ec2_token(caller)?;
    refuse_credential(caller)?;
    let trust = cloud.trust(id).await?;
    let is_party = [&trust.trustor, &trust.trustee].contains(&&caller.user_id);
    let missing = |_| identity::Error::NotFound { kind: "trust", id: id.to_owned() };
    policy::reader_or(is_party, caller, action).map_err(missing)?;
    Ok(trust)
}

/// A usable trust, if the caller may see it.
async fn visible_trust(caller: &Caller, cloud: &Identity, id: &str, action: &str) -> Result<Trust, Fault> {
    let trust = known_trust(caller, cloud, id, action).await?;
    // Tokens from its last use stay valid, but it issues no more.
    if trust.remaining_uses == Some(0) {
        return Err(Fault::not_found(format!("Could not find trust: {id}.")));
    }
    Ok(trust)
}

async fn roles_of(cloud: &Identity, trust: &Trust) -> Result<Vec<Role>, Fault> {
    let mut roles = cloud.all::<Role>().await?;
    roles.retain(|role| trust.roles.contains(&role.id));
    Ok(roles)
}

fn links(cx: &RequestCx, trust: &Trust) -> Value {
    json!({ "self": format!("{}{}/roles", base(cx), trust.path()), "next": null, "previous": null })
}

/// A trust with its roles, which lists do not show.
async fn details(cx: &RequestCx, cloud: &Identity, trust: &Trust) -> Result<Json<Value>, Fault> {
    let mut details = object(cx, trust);
    let roles = roles_of(cloud, trust).await?;
    details.insert("roles".to_owned(), roles.iter().map(|role| object(cx, role)).collect());
    details.insert("roles_links".to_owned(), links(cx, trust));
    Ok(Json(json!({ Trust::ONE: details })))
}

async fn list(Call { caller, cx, cloud }: Call, params: QueryParams<Filters>) -> Result<Json<Value>, Fault> {
    let user = |name: &str| get(&params.pairs, name);
    let none = |_| Fault::not_found("Could not find user.");
    let of = match (user("trustor_user_id"), user("trustee_user_id")) {
        (Some(trustor), _) => {
            policy::owner_or_reader(&caller, trustor, "list_trusts_for_trustor")?;
            TrustFilter::Trustor(trustor.parse().map_err(none)?)
        }
        (None, Some(trustee)) => {
            policy::owner_or_reader(&caller, trustee, "list_trusts_for_trustee")?;
            TrustFilter::Trustee(trustee.parse().map_err(none)?)
        }
        (None, None) => {
            policy::reader(&caller, "list_trusts")?;
            TrustFilter::All
        }
    };
    refuse_credential(&caller)?;
    list::from_items(&cx, "/OS-TRUST/trusts", &params, cloud.trusts(&of).await?)
}

async fn show(Call { caller, cx, cloud }: Call, Path(id): Path<String>) -> Result<Json<Value>, Fault> {
    let trust = visible_trust(&caller, &cloud, &id, "get_trust").await?;
    details(&cx, &cloud, &trust).await
}

async fn create(
    Call { caller, cx, cloud }: Call,
    Body(new): Body<Envelope<CreateRequest>>,
) -> Result<(StatusCode, Json<Value>), Fault> {
    policy::owner(&caller, &new.trustor, "create_trust")?;
    refuse_credential(&caller)?;
    if new.from.is_some() && new.from != caller.trust {
        return Err(Fault::forbidden(
            "Only a token that was obtained with a trust can be used to redelegate that trust.",
        ));
    }
    let lacking = || Fault::bad_request("Invalid input for field 'project_id': a trust is for a project");
    let project = new.project.ok_or_else(lacking)?;
    let project = project.parse().map_err(|_| Fault::not_found(format!("Could not find project: {project}.")))?;
    let trustee =
        new.trustee.parse().map_err(|_| Fault::not_found(format!("Could not find user: {}.", new.trustee)))?;
    let invalid_time = || Fault::bad_request("Invalid input for field 'expires_at': a time in UTC is expected");
    let trust = NewTrust {
        trustor: caller.user_id.clone(),
        trustee,
        project,
        roles: roles::ids_or_names(new.roles.unwrap_or_default())?,
        impersonation: new.impersonation,
        expires: new.expires.map(|text| api::time::parse(&text).ok_or_else(invalid_time)).transpose()?,
        remaining_uses: new.remaining_uses.map(i64::unsigned_abs),
        redelegates: new.redelegates.unwrap_or(false),
        redelegation_count: new.redelegation_count.and_then(|count| u32::try_from(count).ok()),
        from: caller.trust.clone(),
    };
    let trust = cloud.create_trust(&trust).await?;
    Ok((StatusCode::CREATED, details(&cx, &cloud, &trust).await?))
}

/// Also deletes a used-up trust, which invalidates its tokens.
async fn delete(Call { caller, cloud, .. }: Call, Path(id): Path<String>) -> Result<StatusCode, Fault> {
    let trust = known_trust(&caller, &cloud, &id, "delete_trust").await?;
    policy::owner_or_admin(&caller, trust.trustor.as_str(), "delete_trust")?;
    let is_within = |own: &String| trust.id == *own || trust.chain.iter().any(|link| link.trust == *own);
    if !caller.is_admin() && !caller.trust.as_ref().is_none_or(is_within) {
        return Err(Fault::forbidden("A token of a trust may delete only that trust, and trusts redelegated from it."));
    }
    cloud.delete_trust(&id).await?;
    Ok(StatusCode::NO_CONTENT)
}

async fn list_roles(Call { caller, cx, cloud }: Call, Path(id): Path<String>) -> Result<Json<Value>, Fault> {
    let trust = visible_trust(&caller, &cloud, &id, "list_roles_for_trust").await?;
    let roles: Vec<_> = roles_of(&cloud, &trust).await?.iter().map(|role| object(&cx, role)).collect();
    Ok(Json(json!({ "roles": roles, "links": links(&cx, &trust) })))
}

async fn show_role(
    Call { caller, cx, cloud }: Call,
    Path((id, role)): Path<(String, String)>,
) -> Result<Json<Value>, Fault> {
    let trust = visible_trust(&caller, &cloud, &id, "get_role_for_trust").await?;
    let found = roles_of(&cloud, &trust).await?.into_iter().find(|it| it.id.as_str() == role);
    Ok(one(&cx, &found.ok_or_else(|| Fault::not_found(format!("Could not find role: {role}.")))?))
}
