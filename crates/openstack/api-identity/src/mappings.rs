//! `/OS-FEDERATION/mappings`. [`identity::mapping`] validates the rules.

use std::sync::Arc;

use api::body::{Any, IgnoredMembers, OrBlank, ParsedText, TextFormat};
use api::{Body, Dialect, Fault, Json, Path, QueryParams, Routes};
use http::StatusCode;
use identity::Identity;
use identity::mapping::SchemaVersion;
use identity::ops::mappings::Mappings;
use identity::record::Mapping;
use serde_json::Value;

use crate::field_types::Envelope;
use crate::list::{self, Listable};
use crate::params::ById;
use crate::resource::{Field, Resource, created, fields, one};
use crate::{Call, policy};

pub(crate) fn routes() -> Routes<Arc<Identity>> {
    Routes::new(Dialect::Keystone)
        .get("/OS-FEDERATION/mappings", list)
        .put("/OS-FEDERATION/mappings/{mapping_id}", create)
        .get("/OS-FEDERATION/mappings/{mapping_id}", show)
        .patch("/OS-FEDERATION/mappings/{mapping_id}", update)
        .delete("/OS-FEDERATION/mappings/{mapping_id}", delete)
}

impl Resource for Mapping {
    const ONE: &'static str = "mapping";
    const MANY: &'static str = "mappings";
    const EXTENSION: &'static str = "/OS-FEDERATION";
    const FIELDS: &'static [&'static [Field<Mapping>]] = &[fields![
        "id" => |it| it.id,
        "rules" => |it| it.rules(),
        "schema_version" => |it| it.schema_version.as_str(),
    ]];
}

impl Listable for Mapping {}

struct VersionFormat;

impl TextFormat for VersionFormat {
    const NAME: &'static str = "schema version (1.0, 2.0 or 3.0)";
}

api::body! {
    /// A mapping.
    struct Fields in "mapping" {
        /// A list of rules, each with `remote` and `local`.
        "rules" => rules: Any,
        /// The default is 1.0, or in an update the current version.
        "schema_version" => version: OrBlank<ParsedText<SchemaVersion, VersionFormat>>,
        "*" => _ignored: IgnoredMembers,
    }
}

async fn list(Call { caller, cx, cloud }: Call, params: QueryParams<ById>) -> Result<Json<Value>, Fault> {
    policy::reader(&caller, "list_mappings")?;
    list::table::<Mapping, _>(&cloud, &cx, &params).await
}

async fn show(Call { caller, cx, cloud }: Call, Path(id): Path<String>) -> Result<Json<Value>, Fault> {
    policy::reader(&caller, "get_mapping")?;
    Ok(one(&cx, &cloud.get::<Mapping>(Mapping::KIND, &id).await?))
}

async fn create(
    Call { caller, cx, cloud }: Call,
    Path(id): Path<String>,
    Body(fields): Body<Envelope<Fields>>,
) -> Result<(StatusCode, Json<Value>), Fault> {
    policy::admin(&caller, "create_mapping")?;
    let mapping = Mapping::new(&id, &fields.rules, fields.version.unwrap_or_default());
    Mappings::new(&cloud).create(&mapping).await?;
    Ok(created(&cx, &mapping))
}

async fn update(
    Call { caller, cx, cloud }: Call,
    Path(id): Path<String>,
    Body(fields): Body<Envelope<Fields>>,
) -> Result<Json<Value>, Fault> {
    policy::admin(&caller, "update_mapping")?;
    Ok(one(&cx, &Mappings::new(&cloud).update(&id, &fields.rules, fields.version).await?))
}

async fn delete(Call { caller, cloud, .. }: Call, Path(id): Path<String>) -> Result<StatusCode, Fault> {
    policy::admin(&caller, "delete_mapping")?;
    Mappings::new(&cloud).delete(&id).await?;
    Ok(StatusCode::NO_CONTENT)
}
