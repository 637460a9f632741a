//! The extra specs of a flavor.

use std::collections::BTreeMap;

use ::servers::{AcceptError, Flavor, extra_specs, needs};
use api::{Body, Fault, Json, Microversion, Path};
use http::StatusCode;
use serde_json::{Value, json};

use super::visible;
use crate::body_types::{ExtraSpecs, text_of};
use crate::common::{self, Call};
use crate::fault;

/// The maximum number of characters in a value.
const VALUE_CHARS_MAX: usize = 255;
/// Specs that one flavor may have: a server carries a copy of its flavor.
const SPECS_MAX: usize = 64;

fn missing(id: &str, key: &str) -> Fault {
    Fault::not_found(format!("Flavor {id} has no extra specs with key {key}."))
}

api::body! {
    /// Extra specs that are set.
    pub(super) struct NewExtraSpecs {
        "extra_specs" => specs: ExtraSpecs,
    }
}

fn checked(specs: BTreeMap<String, Value>, version: Microversion) -> Result<BTreeMap<String, String>, Fault> {
    let text = |(key, value): (String, Value)| {
        let text = text_of(value).filter(|text| text.chars().count() <= VALUE_CHARS_MAX);
        match text {
            Some(text) => Ok((key, text)),
            None => Err(fault::invalid("extra_specs", &key, "Its value is not a string of up to 255 characters")),
        }
    };
    let specs = specs.into_iter().map(text).collect::<Result<BTreeMap<_, _>, Fault>>()?;
    let refusal = |(key, value): (&String, &String)| {
        let is_known = || extra_specs::validation_error(key, value).filter(|_| version.at_least(2, 86));
        needs::validation_error(key, value).or_else(is_known)
    };
    match specs.iter().find_map(refusal) {
        None => Ok(specs),
        Some(refusal) => Err(Fault::bad_request(format!("Invalid input for field/attribute extra_specs. {refusal}"))),
    }
}

/// `GET /flavors/{id}/os-extra_specs`
pub(super) async fn list(Call { cloud, caller, .. }: Call, Path(id): Path<String>) -> Result<Json<Value>, Fault> {
    common::require_role(&caller, "reader", "os_compute_api:os-flavor-extra-specs:index")?;
    let flavor = cloud.view.read(|reader| visible(reader, &caller, &id)).await??;
    Ok(Json(json!({ "extra_specs": flavor.extra_specs })))
}

/// `POST /flavors/{id}/os-extra_specs`: adds specs, replacing those with the same keys.
pub(super) async fn add(
    Call { cloud, cx, caller }: Call,
    Path(id): Path<String>,
    Body(NewExtraSpecs { specs }): Body<NewExtraSpecs>,
) -> Result<Json<Value>, Fault> {
    common::admin(&caller, "os_compute_api:os-flavor-extra-specs:create")?;
    let specs = checked(specs, cx.microversion)?;
    let (call, mut span) = cloud.open(&cx, "POST /flavors/{id}/os-extra_specs", Some(&id));
    let extend = |flavor: &mut Flavor| {
        flavor.extra_specs.extend(specs.clone());
        bounded(flavor)
    };
    span.note(cloud.servers.change_flavor(&call, &id, extend).await).map_err(fault::accept)?;
    Ok(Json(json!({ "extra_specs": specs })))
}

fn bounded(flavor: &Flavor) -> Result<(), AcceptError> {
    if flavor.extra_specs.len() > SPECS_MAX {
        return Err(AcceptError::Invalid(format!("A flavor has at most {SPECS_MAX} extra specs.")));
    }
    Ok(())
}

/// `GET /flavors/{id}/os-extra_specs/{key}`
pub(super) async fn show(
    Call { cloud, caller, .. }: Call,
    Path((id, key)): Path<(String, String)>,
) -> Result<Json<Value>, Fault> {
    common::require_role(&caller, "reader", "os_compute_api:os-flavor-extra-specs:show")?;
    let flavor = cloud.view.read(|reader| visible(reader, &caller, &id)).await??;
    let value = flavor.extra_specs.get(&key).ok_or_else(|| missing(&id, &key))?;
    Ok(Json(json!({ key.as_str(): value })))
}

/// `PUT /flavors/{id}/os-extra_specs/{key}`
pub(super) async fn set(
    Call { cloud, cx, caller }: Call,
    Path((id, key)): Path<(String, String)>,
    Body(specs): Body<ExtraSpecs>,
) -> Result<Json<Value>, Fault> {
    common::admin(&caller, "os_compute_api:os-flavor-extra-specs:update")?;
    let specs = checked(specs, cx.microversion)?;
    if specs.len() != 1 {
        return Err(Fault::bad_request("Request body contains too many items"));
    }
    let value = specs.get(&key).ok_or_else(|| Fault::bad_request("Request body and URI mismatch"))?;
    let (call, mut span) = cloud.open(&cx, "PUT /flavors/{id}/os-extra_specs/{key}", Some(&id));
    let set = |flavor: &mut Flavor| {
        flavor.extra_specs.insert(key.clone(), value.clone());
        bounded(flavor)
    };
    span.note(cloud.servers.change_flavor(&call, &id, set).await).map_err(fault::accept)?;
    Ok(Json(json!(specs)))
}

/// `DELETE /flavors/{id}/os-extra_specs/{key}`
pub(super) async fn remove(
    Call { cloud, cx, caller }: Call,
    Path((id, key)): Path<(String, String)>,
) -> Result<StatusCode, Fault> {
    common::admin(&caller, "os_compute_api:os-flavor-extra-specs:delete")?;
    let flavor = cloud.view.read(|reader| visible(reader, &caller, &id)).await??;
    if !flavor.extra_specs.contains_key(&key) {
        return Err(missing(&id, &key));
    }
    let (call, mut span) = cloud.open(&cx, "DELETE /flavors/{id}/os-extra_specs/{key}", Some(&id));
    let remove_spec = |flavor: &mut Flavor| {
        flavor.extra_specs.remove(&key);
        Ok(())
    };
    span.note(cloud.servers.change_flavor(&call, &id, remove_spec).await).map_err(fault::accept)?;
    Ok(StatusCode::OK)
}
