//! Showing, creating, updating and deleting flavors.

mod access;
mod list;
mod specs;

use std::sync::Arc;

use ::servers::Flavor;
use api::body::{Any, LenientBool, Name, OrNull, RequiredOrNull, Text};
use api::{Body, Caller, Dialect, Fault, Json, One, Path, Repeat, ReplayPath, RequestCx, Routes};
use http::StatusCode;
use serde_json::{Value, json};
use store::{Reader, Record};

use crate::body_types::{Amount, text_of};
use crate::common::{self, Call, since};
use crate::{Compute, fault};

/// The longest id, in bytes.
const ID_BYTES_MAX: usize = 255;

pub(crate) fn routes() -> Routes<Arc<Compute>> {
    Routes::new(Dialect::Nova)
        .get("/flavors", list::brief)
        .post("/flavors", create, Repeat::creates(Flavor::TABLE, StatusCode::OK))
        .get("/flavors/detail", list::detail)
        .get("/flavors/{id}", show)
        .put("/flavors/{id}", update)
        .delete("/flavors/{id}", delete)
        .get("/flavors/{id}/os-extra_specs", specs::list)
        .post("/flavors/{id}/os-extra_specs", specs::add, Repeat::updates(ReplayPath::Same))
        .get("/flavors/{id}/os-extra_specs/{key}", specs::show)
        .put("/flavors/{id}/os-extra_specs/{key}", specs::set)
        .delete("/flavors/{id}/os-extra_specs/{key}", specs::remove)
        .get("/flavors/{id}/os-flavor-access", access::list)
        .post("/flavors/{id}/action", access::run_action, Repeat::updates(ReplayPath::Sibling("os-flavor-access")))
}

/// The flavor, if the caller may see it.
fn visible(reader: &Reader<'_>, caller: &Caller, id: &str) -> Result<Flavor, Fault> {
    let (flavor, _) = ::servers::accept::flavors::required(reader, id).map_err(fault::accept)?;
    let project = caller.project.as_ref().map(|scope| &scope.id);
    if caller.is_admin() || flavor.usable_by(project) {
        return Ok(flavor);
    }
    Err(Fault::not_found(format!("Flavor {id} could not be found.")))
}

fn named(flavor: &Flavor, cx: &RequestCx) -> Value {
    let mut out = json!({
        "id": flavor.id,
        "name": flavor.name,
        "links": common::links(&cx.platform.public_url, &format!("flavors/{}", flavor.id)),
    });
    if cx.microversion.at_least(2, 55) {
        out["description"] = json!(flavor.description);
    }
    out
}

fn detailed(flavor: &Flavor, cx: &RequestCx) -> Value {
    let mut out = named(flavor, cx);
    let no_swap = if cx.microversion.at_least(2, 75) { json!(0) } else { json!("") };
    out["ram"] = json!(flavor.ram_mib);
    out["disk"] = json!(flavor.disk_gib);
    out["vcpus"] = json!(flavor.vcpus);
    out["swap"] = if flavor.swap_mib == 0 { no_swap } else { json!(flavor.swap_mib) };
    out["OS-FLV-EXT-DATA:ephemeral"] = json!(flavor.ephemeral_gib);
    out["OS-FLV-DISABLED:disabled"] = json!(flavor.disabled);
    out["os-flavor-access:is_public"] = json!(flavor.public);
    out["rxtx_factor"] = json!(f64::from(flavor.rxtx_milli) / 1000.0);
    if cx.microversion.at_least(2, 61) {
        out["extra_specs"] = json!(flavor.extra_specs);
    }
    out
}

/// `GET /flavors/{id}`
async fn show(Call { cloud, cx, caller }: Call, Path(id): Path<String>) -> Result<Json<Value>, Fault> {
    let flavor = cloud.view.read(|reader| visible(reader, &caller, &id)).await??;
    Ok(Json(json!({ "flavor": detailed(&flavor, &cx) })))
}

api::body! {
    /// A flavor to create.
    struct NewFlavor in "flavor" {
        "name" => name: Name,
        /// A string or a number. If omitted or `auto`, an id is generated.
        "id" => id: OrNull<Any>,
        /// The same as `id`, which takes precedence.
        "flavorid" => old_id: OrNull<Any>,
        "vcpus" => vcpus: Amount<1>,
        /// Memory in MiB.
        "ram" => ram_mib: Amount<1>,
        /// Root disk in GiB; 0: as large as the image.
        "disk" => disk_gib: Amount<0>,
        /// Ephemeral disk in GiB.
        "OS-FLV-EXT-DATA:ephemeral" => ephemeral_gib: Option<Amount<0>>,
        /// Swap in MiB.
        "swap" => swap_mib: Option<Amount<0>>,
        /// A number, or a string with one. It is only stored and shown.
        "rxtx_factor" => rxtx_factor: OrNull<Any>,
        /// Whether all projects may use it.
        "os-flavor-access:is_public" => public: Option<LenientBool>,
        "description" => description: OrNull<Text<0, 65_535>> = since(2, 55),
    }
}

api::body! {
    /// Changes to a flavor.
    struct FlavorUpdate in "flavor" {
        /// null: none.
        "description" => description: RequiredOrNull<Text<0, 65_535>>,
    }
}

/// The requested id, or a generated one.
fn id_of(requested: Option<Value>, cloud: &Compute) -> Result<String, Fault> {
    let wrong = |value: &str| fault::invalid("id", value, "It may contain only letters, digits, spaces and .-_");
    let Some(requested) = requested else { return Ok(world::ids::random_uuid(&cloud.world).to_string()) };
    let id = text_of(requested).ok_or_else(|| wrong("neither text nor a number"))?;
    if id == "auto" {
        return Ok(world::ids::random_uuid(&cloud.world).to_string());
    }
    let plain = |char: char| char.is_ascii_alphanumeric() || matches!(char, '.' | '-' | '_' | ' ');
    let good = !id.is_empty() && id.len() <= ID_BYTES_MAX && id.trim() == id && id.chars().all(plain);
    if good { Ok(id) } else { Err(wrong(&id)) }
}

/// The RX/TX factor in thousandths.
fn rxtx_milli(requested: Option<Value>) -> Result<u32, Fault> {
    let Some(requested) = requested else { return Ok(1000) };
    let factor: Option<f64> = text_of(requested).and_then(|text| text.parse().ok());
    match factor.filter(|factor| (0.001..=4_000_000.0).contains(factor)) {
        Some(factor) => Ok((factor * 1000.0) as u32),
        None => Err(Fault::bad_request("Invalid input for field/attribute rxtx_factor")),
    }
}

fn flavor_from(new: NewFlavor, cloud: &Compute) -> Result<Flavor, Fault> {
    let amount = |value: i64| u64::try_from(value).unwrap_or(0);
    Ok(Flavor {
        id: id_of(new.id.or(new.old_id), cloud)?,
        name: new.name,
        vcpus: u32::try_from(new.vcpus).unwrap_or(1),
        ram_mib: amount(new.ram_mib),
        disk_gib: amount(new.disk_gib),
        ephemeral_gib: amount(new.ephemeral_gib.unwrap_or(0)),
        swap_mib: amount(new.swap_mib.unwrap_or(0)),
        rxtx_milli: rxtx_milli(new.rxtx_factor)?,
        public: new.public.unwrap_or(true),
        description: new.description,
        ..Flavor::default()
    })
}

/// `POST /flavors`
async fn create(Call { cloud, cx, caller }: Call, Body(new): Body<One<NewFlavor>>) -> Result<Json<Value>, Fault> {
    common::admin(&caller, "os_compute_api:os-flavor-manage:create")?;
    let flavor = flavor_from(new, &cloud)?;
    let (call, mut span) = cloud.open(&cx, "POST /flavors", Some(&flavor.id));
    span.note(cloud.servers.create_flavor(&call, &flavor).await).map_err(fault::accept)?;
    Ok(Json(json!({ "flavor": detailed(&flavor, &cx) })))
}

/// `PUT /flavors/{id}`: its description.
async fn update(
    Call { cloud, cx, caller }: Call,
    Path(id): Path<String>,
    Body(FlavorUpdate { description }): Body<One<FlavorUpdate>>,
) -> Result<Json<Value>, Fault> {
    since(cx.microversion, 55)?;
    common::admin(&caller, "os_compute_api:os-flavor-manage:update")?;
    let (call, mut span) = cloud.open(&cx, "PUT /flavors/{id}", Some(&id));
    let describe = |flavor: &mut Flavor| {
        flavor.description.clone_from(&description);
        Ok(())
    };
    let flavor = span.note(cloud.servers.change_flavor(&call, &id, describe).await).map_err(fault::accept)?;
    Ok(Json(json!({ "flavor": detailed(&flavor, &cx) })))
}

/// `DELETE /flavors/{id}`
async fn delete(Call { cloud, cx, caller }: Call, Path(id): Path<String>) -> Result<StatusCode, Fault> {
    common::admin(&caller, "os_compute_api:os-flavor-manage:delete")?;
    let (call, mut span) = cloud.open(&cx, "DELETE /flavors/{id}", Some(&id));
    span.note(cloud.servers.delete_flavor(&call, &id).await).map_err(fault::accept)?;
    Ok(StatusCode::ACCEPTED)
}
