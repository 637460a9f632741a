//! `/OS-FEDERATION/identity_providers/{idp_id}/protocols`. A protocol's id is only a name: all use OpenID Connect.

use std::sync::Arc;

use api::body::{Nullable, Text};
use api::{Body, Dialect, Fault, Json, Path, QueryParams, Routes};
use http::StatusCode;
use identity::Identity;
use identity::ops::providers::{ProtocolPatch, Providers};
use identity::record::{IdentityProvider, Protocol};
use serde_json::{Value, json};

use crate::field_types::Envelope;
use crate::params::ById;
use crate::resource::{Field, Resource, created, fields, one};
use crate::{Call, list, policy};

pub(crate) fn routes() -> Routes<Arc<Identity>> {
    const ONE: &str = "/OS-FEDERATION/identity_providers/{idp_id}/protocols/{protocol_id}";
    Routes::new(Dialect::Keystone)
        .get("/OS-FEDERATION/identity_providers/{idp_id}/protocols", list_all)
        .put(ONE, create)
        .get(ONE, show)
        .patch(ONE, update)
        .delete(ONE, delete)
}

/// A protocol with the ids in its path.
struct ProviderProtocol {
    provider: String,
    id: String,
    protocol: Protocol,
}

impl Resource for ProviderProtocol {
    const ONE: &'static str = "protocol";
    const MANY: &'static str = "protocols";
    const FIELDS: &'static [&'static [Field<ProviderProtocol>]] = &[
        fields!["id" => |it| it.id, "idp_id" => |it| it.provider, "mapping_id" => |it| it.protocol.mapping],
        &[Field::optional("remote_id_attribute", |it| json!(it.protocol.remote_id_attribute))],
    ];

    fn path(&self) -> String {
        format!("{}/protocols/{}", provider_path(&self.provider), self.id)
    }

    fn related_path(&self) -> Option<(&'static str, String)> {
        Some(("identity_provider", provider_path(&self.provider)))
    }
}

fn provider_path(provider: &str) -> String {
    format!("/OS-FEDERATION/identity_providers/{provider}")
}

api::body! {
    /// A protocol, or changes to one.
    struct Fields in "protocol" {
        "mapping_id" => mapping: Text<1, 64>,
        /// The claim that is compared with the provider's remote ids; null or empty: `iss`.
        "remote_id_attribute" => remote_id_attribute: Nullable<Text<0, 64>>,
    }
}

impl Fields {
    fn into_patch(self) -> ProtocolPatch {
        let remote_id_attribute = self.remote_id_attribute.map(|claim| claim.filter(|claim| !claim.is_empty()));
        ProtocolPatch { mapping: self.mapping, remote_id_attribute }
    }
}

async fn list_all(
    Call { caller, cx, cloud }: Call,
    Path(provider): Path<String>,
    params: QueryParams<ById>,
) -> Result<Json<Value>, Fault> {
    policy::reader(&caller, "list_protocols")?;
    let found = cloud.query(|reader| Ok(reader.get::<IdentityProvider>(&provider)?)).await?;
    // In Keystone, an unknown provider has an empty list.
    let protocols = found.into_iter().flat_map(|(found, _)| found.protocols);
    let items = protocols.map(|(id, protocol)| ProviderProtocol { provider: provider.clone(), id, protocol });
    list::from_items(&cx, &format!("{}/protocols", provider_path(&provider)), &params, items.collect())
}

async fn show(
    Call { caller, cx, cloud }: Call,
    Path((provider, id)): Path<(String, String)>,
) -> Result<Json<Value>, Fault> {
    policy::reader(&caller, "get_protocol")?;
    let protocol = cloud.get::<IdentityProvider>(IdentityProvider::KIND, &provider).await?.find_protocol(&id)?.clone();
    Ok(one(&cx, &ProviderProtocol { provider, id, protocol }))
}

async fn create(
    Call { caller, cx, cloud }: Call,
    Path((provider, id)): Path<(String, String)>,
    Body(fields): Body<Envelope<Fields>>,
) -> Result<(StatusCode, Json<Value>), Fault> {
    policy::admin(&caller, "create_protocol")?;
    let patch = fields.into_patch();
    let protocol = Protocol { mapping: patch.mapping, remote_id_attribute: patch.remote_id_attribute.flatten() };
    Providers::new(&cloud).create_protocol(&provider, &id, &protocol).await?;
    Ok(created(&cx, &ProviderProtocol { provider, id, protocol }))
}

async fn update(
    Call { caller, cx, cloud }: Call,
    Path((provider, id)): Path<(String, String)>,
    Body(fields): Body<Envelope<Fields>>,
) -> Result<Json<Value>, Fault> {
    policy::admin(&caller, "update_protocol")?;
    let protocol = Providers::new(&cloud).update_protocol(&provider, &id, &fields.into_patch()).await?;
    Ok(one(&cx, &ProviderProtocol { provider, id, protocol }))
}

async fn delete(
    Call { caller, cloud, .. }: Call,
    Path((provider, id)): Path<(String, String)>,
) -> Result<StatusCode, Fault> {
    policy::admin(&caller, "delete_protocol")?;
    Providers::new(&cloud).delete_protocol(&provider, &id).await?;
    Ok(StatusCode::NO_CONTENT)
}
