//! `/OS-FEDERATION/identity_providers`. The member `oidc` is an extension: Keystone leaves those settings to Apache.

use std::sync::Arc;

use api::body::{Count, Flag, Nullable, OrEmpty, OrNull};
use api::{Body, Dialect, Fault, Json, Param, Parameters, Path, QueryParams, Routes};
use http::StatusCode;
use identity::Identity;
use identity::ops::providers::{OidcPatch, ProviderPatch, Providers};
use identity::record::IdentityProvider;
use serde_json::{Value, json};

use crate::field_types::{AnyText, ClearableText, Envelope};
use crate::list::{self, Listable};
use crate::params::{ENABLED, ID, LIMIT, MARKER, SORT_DIR, SORT_KEY};
use crate::resource::{Field, Resource, created, fields, non_empty, one};
use crate::{Call, policy};

pub(crate) fn routes() -> Routes<Arc<Identity>> {
    Routes::new(Dialect::Keystone)
        .get("/OS-FEDERATION/identity_providers", list)
        .put("/OS-FEDERATION/identity_providers/{idp_id}", create)
        .get("/OS-FEDERATION/identity_providers/{idp_id}", show)
        .patch("/OS-FEDERATION/identity_providers/{idp_id}", update)
        .delete("/OS-FEDERATION/identity_providers/{idp_id}", delete)
}

impl Resource for IdentityProvider {
    const ONE: &'static str = "identity_provider";
    const MANY: &'static str = "identity_providers";
    const EXTENSION: &'static str = "/OS-FEDERATION";
    const FIELDS: &'static [&'static [Field<IdentityProvider>]] = &[
        fields![
            "id" => |it| it.id,
            "domain_id" => |it| it.domain.as_str(),
            "enabled" => |it| it.is_active(),
            "description" => |it| non_empty(&it.description),
            "remote_ids" => |it| it.remote_ids,
            "authorization_ttl" => |it| it.authorization_ttl,
        ],
        &[Field::optional("oidc", render_oidc)],
    ];

    fn related_path(&self) -> Option<(&'static str, String)> {
        Some(("protocols", format!("{}/protocols", self.path())))
    }
}

impl Listable for IdentityProvider {}

fn render_oidc(provider: &IdentityProvider) -> Value {
    let Some(oidc) = &provider.oidc else { return Value::Null };
    json!({
        "issuer": oidc.issuer,
        "client_id": non_empty(&oidc.client_id),
        "has_client_secret": provider.encrypted_secret().is_some(),
        "audiences": oidc.audiences,
        "ca_certificate": non_empty(&oidc.ca),
        "scopes": oidc.scopes,
    })
}

/// Parameters of the list of identity providers.
struct Filters;

impl Parameters for Filters {
    const ALL: &'static [Param] = &[ID, ENABLED, LIMIT, MARKER, SORT_KEY, SORT_DIR];
}

api::body! {
    /// An identity provider, or changes to one.
    struct Fields in "identity_provider" {
        /// The domain of its users. Created if omitted. Immutable.
        "domain_id" => domain: OrNull<AnyText>,
        /// False by default.
        "enabled" => enabled: Option<Flag>,
        "description" => description: ClearableText,
        /// The accepted issuers, unique among providers.
        "remote_ids" => remote_ids: OrEmpty<AnyText>,
        /// The minutes for which a login authorizes its user; null or 0: the cell's default.
        "authorization_ttl" => authorization_ttl: Nullable<Count<0, 2_147_483_647>>,
        /// An extension: the OpenID Connect settings. Omitted members are unchanged; null removes all.
        "oidc" => oidc: Nullable<OidcFields>,
    }
}

api::body! {
    /// OpenID Connect settings, or changes to them.
    struct OidcFields {
        /// The issuer's URL, exactly as in its tokens.
        "issuer" => issuer: Option<AnyText>,
        /// Without a client, only bearer tokens are accepted.
        "client_id" => client_id: ClearableText,
        /// Never returned. Required again when the issuer or the CA changes.
        "client_secret" => client_secret: ClearableText,
        /// The accepted audiences, besides the client.
        "audiences" => audiences: OrEmpty<AnyText>,
        /// The trusted CAs as PEM; null: the system's.
        "ca_certificate" => ca: ClearableText,
        /// Additional scopes to request.
        "scopes" => scopes: OrEmpty<AnyText>,
    }
}

impl Fields {
    fn into_patch(self) -> ProviderPatch {
        let convert_oidc = |OidcFields { issuer, client_id, client_secret, audiences, ca, scopes }| OidcPatch {
            issuer,
            client_id,
            client_secret,
            audiences,
            ca,
            scopes,
        };
        ProviderPatch {
            enabled: self.enabled,
            description: self.description,
            remote_ids: self.remote_ids,
            authorization_ttl: self.authorization_ttl.map(|ttl| ttl.and_then(|minutes| u32::try_from(minutes).ok())),
            oidc: self.oidc.map(|oidc| oidc.map(convert_oidc)),
        }
    }
}

async fn list(Call { caller, cx, cloud }: Call, params: QueryParams<Filters>) -> Result<Json<Value>, Fault> {
    policy::reader(&caller, "list_identity_providers")?;
    list::table::<IdentityProvider, _>(&cloud, &cx, &params).await
}

async fn show(Call { caller, cx, cloud }: Call, Path(id): Path<String>) -> Result<Json<Value>, Fault> {
    policy::reader(&caller, "get_identity_provider")?;
    Ok(one(&cx, &cloud.get::<IdentityProvider>(IdentityProvider::KIND, &id).await?))
}

async fn create(
    Call { caller, cx, cloud }: Call,
    Path(id): Path<String>,
    Body(mut fields): Body<Envelope<Fields>>,
) -> Result<(StatusCode, Json<Value>), Fault> {
    policy::admin(&caller, "create_identity_provider")?;
    let domain = fields.domain.take().filter(|domain| !domain.is_empty());
    Ok(created(&cx, &Providers::new(&cloud).create(&id, domain.as_deref(), &fields.into_patch()).await?))
}

async fn update(
    Call { caller, cx, cloud }: Call,
    Path(id): Path<String>,
    Body(fields): Body<Envelope<Fields>>,
) -> Result<Json<Value>, Fault> {
    policy::admin(&caller, "update_identity_provider")?;
    if fields.domain.is_some() {
        return Err(Fault::bad_request("The domain of an identity provider cannot be changed. Omit domain_id."));
    }
    let patch = fields.into_patch();
    if let ProviderPatch { enabled: None, description: None, remote_ids: None, authorization_ttl: None, oidc: None } =
        patch
    {
        return Err(Fault::bad_request("Invalid input for field 'identity_provider': name an attribute to change."));
    }
    Ok(one(&cx, &Providers::new(&cloud).update(&id, &patch).await?))
}

async fn delete(Call { caller, cloud, .. }: Call, Path(id): Path<String>) -> Result<StatusCode, Fault> {
    policy::admin(&caller, "delete_identity_provider")?;
    Providers::new(&cloud).delete(&id).await?;
    Ok(StatusCode::NO_CONTENT)
}
