//! Volume types. Administrators create them, and control which projects may use them.

use std::collections::BTreeMap;
use std::sync::Arc;

use api::body::{IgnoredMembers, LenientBool, Name, OrNull, Text};
use api::list::{Order, PageRequest};
use api::paging::PAGE_ENTRIES_MAX;
use api::{Body, Dialect, Fault, Json, One, Param, Parameters, Path, QueryParams, Repeat, ReplayPath, Routes};
use auth::ProjectId;
use http::StatusCode;
use serde::Deserialize;
use serde_json::{Value, json};
use store::Record;
use volumes::volume_type::{self, VolumeType};
use volumes::{VolumeError, VolumeTypeId};

use crate::common::{Call, Id, ScopedCaller, admin, last};
use crate::fields::{ExtraSpecs, Label};
use crate::{BlockStorage, fault};

pub(crate) fn routes(at: &str) -> Routes<Arc<BlockStorage>> {
    let path = |rest: &str| format!("{at}/types{rest}");
    Routes::new(Dialect::Cinder)
        .get(&path(""), list)
        .post(&path(""), create, Repeat::creates(VolumeType::TABLE, StatusCode::OK))
        .get(&path("/default"), default)
        .get(&path("/{id}"), show)
        .put(&path("/{id}"), update)
        .delete(&path("/{id}"), delete)
        .post(&path("/{id}/action"), action, Repeat::status_only(StatusCode::ACCEPTED))
        .get(&path("/{id}/os-volume-type-access"), access)
        .get(&path("/{id}/extra_specs"), specs)
        .post(&path("/{id}/extra_specs"), add_specs, Repeat::updates(ReplayPath::Same))
        .get(&path("/{id}/extra_specs/{key}"), spec)
        .put(&path("/{id}/extra_specs/{key}"), set_spec)
        .delete(&path("/{id}/extra_specs/{key}"), remove_spec)
}

/// The long name of the `is_public` attribute.
const ACCESS: &str = "os-volume-type-access:is_public";

/// The extra specs that Cinder shows to tenants. The others describe the operator's storage.
const TENANT_SPECS: [&str; 3] = ["RESKEY:availability_zones", "multiattach", "replication_enabled"];

fn select_visible_specs(caller: &ScopedCaller, volume_type: &VolumeType) -> Value {
    let visible = volume_type.specs.iter().filter(|(key, _)| caller.is_admin() || TENANT_SPECS.contains(&key.as_str()));
    Value::Object(visible.map(|(key, value)| (key.clone(), json!(value))).collect())
}

fn shown(caller: &ScopedCaller, volume_type: &VolumeType) -> Value {
    let mut out = without_qos(volume_type);
    out["extra_specs"] = select_visible_specs(caller, volume_type);
    if caller.is_admin() {
        out["qos_specs_id"] = json!(volume_type.qos.map(|qos| qos.to_string()));
    }
    out
}

/// A type without its QoS specs, as returned by create and update.
fn without_qos(volume_type: &VolumeType) -> Value {
    json!({
        "id": volume_type.id.to_string(),
        "name": volume_type.name,
        "description": volume_type.description,
        "is_public": volume_type.public,
        ACCESS: volume_type.public,
        "extra_specs": volume_type.specs,
    })
}

/// The type with this id or name, if the caller may use it.
pub(crate) async fn find_type(cloud: &BlockStorage, caller: &ScopedCaller, named: &str) -> Result<VolumeType, Fault> {
    let find_type = cloud.volumes.read(|reader| volume_type::find(reader, named)).await??;
    let find_type = find_type.map(|(volume_type, _)| volume_type).filter(|volume_type| volume_type.usable_by(caller));
    let missing = || VolumeError::Missing { resource: "Volume type", id: named.chars().take(64).collect() };
    find_type.ok_or_else(|| fault::volume(missing()))
}

/// The query parameters of the type list.
struct ListParameters;

impl Parameters for ListParameters {
    const ALL: &'static [Param] = &[
        Param::new("is_public", "Whether all projects may use it; `None`: all types. For administrators."),
        Param::new("name", "The name."),
        Param::new("limit", "The maximum number of entries, up to 1000."),
        Param::new("offset", "The number of entries to skip."),
        Param::new("marker", "The last entry of the previous page."),
        Param::new("sort", "`name` or `id`, and `:asc` or `:desc`."),
        Param::new("sort_key", "The same in the older form."),
        Param::new("sort_dir", "`asc` or `desc`."),
    ];
}

/// `GET /types`
async fn list(
    Call { cloud, caller, .. }: Call,
    QueryParams { pairs, .. }: QueryParams<ListParameters>,
) -> Result<Json<Value>, Fault> {
    let text = |name: &str| last(&pairs, name).filter(|text| !text.is_empty());
    let public = match text("is_public").filter(|_| caller.is_admin()) {
        Some(raw) if raw.eq_ignore_ascii_case("none") => None,
        Some(raw) => api::schema::parse_bool(&Value::from(raw)),
        None if caller.is_admin() => Some(true),
        None => None,
    };
    let mut all = cloud.volumes.read(volume_type::all).await??;
    all.retain(|volume_type| {
        volume_type.usable_by(&caller) && public.is_none_or(|public| public == volume_type.public)
    });
    all.retain(|volume_type| text("name").is_none_or(|name| name == volume_type.name));
    let number = |name: &str, otherwise: usize| match text(name) {
        Some(raw) => raw.parse().map_err(|_| Fault::bad_request(format!("{name} must be a non-negative integer."))),
        None => Ok(otherwise),
    };
    let (limit, offset) = (number("limit", PAGE_ENTRIES_MAX)?.min(PAGE_ENTRIES_MAX), number("offset", 0)?);
    let marker = match text("marker") {
        Some(marker) => Some(find_type(&cloud, &caller, marker).await?.id.to_string()),
        None => None,
    };
    let sort = text("sort").or_else(|| text("sort_key"));
    let all = match sort {
        Some(sort) => {
            let (key, direction) = sort.split_once(':').unwrap_or((sort, text("sort_dir").unwrap_or("desc")));
            if !["id", "name"].contains(&key) {
                return Err(Fault::bad_request(format!("Invalid sort key: {key:.64}")));
            }
            let order = Order::new(vec![(key.to_owned(), direction == "desc")], true);
            let page_request = PageRequest { order, limit: usize::MAX, marker: None, back: false };
            let value = |volume_type: &VolumeType, key: &str| {
                json!(if key == "name" { volume_type.name.clone() } else { volume_type.id.to_string() })
            };
            page_request.page_of(all, value).map(|page| page.entries).unwrap_or_default()
        }
        None => all,
    };
    let behind = marker.and_then(|marker| all.iter().position(|volume_type| volume_type.id.to_string() == marker));
    let page = all.iter().skip(behind.map_or(0, |at| at + 1) + offset).take(limit);
    Ok(Json(json!({ "volume_types": page.map(|volume_type| shown(&caller, volume_type)).collect::<Vec<_>>() })))
}

/// `GET /types/default`
async fn default(caller: ScopedCaller) -> Json<Value> {
    Json(json!({ "volume_type": shown(&caller, &VolumeType::built_in()) }))
}

/// `GET /types/{id}`
async fn show(Call { cloud, caller, .. }: Call, Path(Id { id }): Path<Id>) -> Result<Json<Value>, Fault> {
    Ok(Json(json!({ "volume_type": shown(&caller, &find_type(&cloud, &caller, &id).await?) })))
}

api::body! {
    /// A type to create.
    struct NewVolumeType in "volume_type" {
        "name" => name: Name,
        "description" => description: OrNull<Label>,
        /// Whether all projects may use it.
        "os-volume-type-access:is_public" => public: OrNull<LenientBool>,
        /// Extra specs, which select the backend. A volume is rejected if no backend satisfies them.
        "extra_specs" => specs: OrNull<ExtraSpecs>,
    }
}

/// `POST /types`
async fn create(Call { cloud, caller, .. }: Call, Body(new): Body<One<NewVolumeType>>) -> Result<Json<Value>, Fault> {
    admin(&caller)?;
    let volume_type = VolumeType {
        id: VolumeTypeId::random(cloud.volumes.world()),
        name: new.name,
        description: new.description.filter(|text| !text.is_empty()),
        public: new.public.unwrap_or(true),
        specs: new.specs.unwrap_or_default(),
        ..VolumeType::built_in()
    };
    cloud.volumes.create_volume_type(&volume_type).await.map_err(fault::volume)?;
    Ok(Json(json!({ "volume_type": without_qos(&volume_type) })))
}

api::body! {
    /// The attributes of a type to change.
    struct VolumeTypeUpdate in "volume_type" {
        "name" => name: OrNull<Name>,
        "description" => description: OrNull<Label>,
        /// Whether all projects may use it.
        "is_public" => public: OrNull<LenientBool>,
    }
}

pub(crate) async fn change(
    cloud: &BlockStorage,
    caller: &ScopedCaller,
    id: &str,
    mutate: impl Fn(&mut VolumeType) -> Result<(), VolumeError>,
) -> Result<VolumeType, Fault> {
    admin(caller)?;
    cloud.volumes.change_volume_type(id, mutate).await.map_err(fault::volume)
}

/// `PUT /types/{id}`
async fn update(
    Call { cloud, caller, .. }: Call,
    Path(Id { id }): Path<Id>,
    Body(changed): Body<One<VolumeTypeUpdate>>,
) -> Result<Json<Value>, Fault> {
    if changed.name.is_none() && changed.description.is_none() && changed.public.is_none() {
        return Err(Fault::bad_request("Specify volume type name, description, is_public or a combination thereof."));
    }
    let describe = |volume_type: &mut VolumeType| {
        if let Some(name) = &changed.name {
            volume_type.name.clone_from(name);
        }
        if let Some(description) = &changed.description {
            volume_type.description = Some(description.clone()).filter(|text| !text.is_empty());
        }
        volume_type.public = changed.public.unwrap_or(volume_type.public);
        Ok(())
    };
    let mut shown = without_qos(&change(&cloud, &caller, &id, describe).await?);
    // Cinder returns only the short name of this attribute here.
    shown.as_object_mut().into_iter().for_each(|members| drop(members.remove(ACCESS)));
    Ok(Json(json!({ "volume_type": shown })))
}

/// `DELETE /types/{id}`
async fn delete(Call { cloud, caller, .. }: Call, Path(Id { id }): Path<Id>) -> Result<StatusCode, Fault> {
    admin(&caller)?;
    cloud.volumes.remove_volume_type(&id).await.map_err(fault::volume)?;
    Ok(StatusCode::ACCEPTED)
}

api::body! {
    /// A change of a type's project access: exactly one member.
    struct Action {
        "addProjectAccess" => add: Option<ProjectAccess>,
        "removeProjectAccess" => remove: Option<ProjectAccess>,
    }
}

api::body! {
    /// A project.
    struct ProjectAccess {
        "project" => project: Text<1, 255>,
    }
}

/// `POST /types/{id}/action`
async fn action(
    Call { cloud, caller, .. }: Call,
    Path(Id { id }): Path<Id>,
    Body(request): Body<Action>,
) -> Result<StatusCode, Fault> {
    let (project, adds) = match request {
        Action { add: Some(of), remove: None } => (of.project, true),
        Action { add: None, remove: Some(of) } => (of.project, false),
        Action { .. } => return Err(Fault::bad_request("Malformed request body: exactly one action is expected")),
    };
    let wrong = |_| Fault::bad_request(format!("Project ID {project:.64} is not a valid project."));
    let of: ProjectId = project.parse().map_err(wrong)?;
    let admit = |volume_type: &mut VolumeType| {
        let text = |text: &str| format!("{text} for the volume type {} and the project {project}.", volume_type.id);
        if volume_type.public {
            return Err(VolumeError::Conflict(text("The type is public: there is no access list")));
        }
        let changed = if adds { volume_type.access.insert(of.clone()) } else { volume_type.access.remove(&of) };
        match (changed, adds) {
            (true, _) => Ok(()),
            (false, true) => {
                Err(VolumeError::Conflict(format!("Project {project} already has access to the volume type.")))
            }
            (false, false) => Err(VolumeError::Missing { resource: "Volume type access of", id: project.clone() }),
        }
    };
    change(&cloud, &caller, &id, admit).await?;
    Ok(StatusCode::ACCEPTED)
}

/// `GET /types/{id}/os-volume-type-access`
async fn access(Call { cloud, caller, .. }: Call, Path(Id { id }): Path<Id>) -> Result<Json<Value>, Fault> {
    admin(&caller)?;
    let volume_type = find_type(&cloud, &caller, &id).await?;
    if volume_type.public {
        return Err(Fault::not_found("Access list not available for public volume types."));
    }
    let access = volume_type
        .access
        .iter()
        .map(|project| json!({ "volume_type_id": volume_type.id.to_string(), "project_id": project.as_str() }));
    Ok(Json(json!({ "volume_type_access": access.collect::<Vec<_>>() })))
}

/// `GET /types/{id}/extra_specs`
async fn specs(Call { cloud, caller, .. }: Call, Path(Id { id }): Path<Id>) -> Result<Json<Value>, Fault> {
    let volume_type = find_type(&cloud, &caller, &id).await?;
    Ok(Json(json!({ "extra_specs": select_visible_specs(&caller, &volume_type) })))
}

api::body! {
    /// Extra specs by their names.
    struct Specs {
        "extra_specs" => specs: ExtraSpecs,
        /// Ignored: older clients send it.
        "*" => _others: IgnoredMembers,
    }
}

/// `POST /types/{id}/extra_specs`: these; others stay.
async fn add_specs(
    Call { cloud, caller, .. }: Call,
    Path(Id { id }): Path<Id>,
    Body(Specs { specs, .. }): Body<Specs>,
) -> Result<Json<Value>, Fault> {
    let add = |volume_type: &mut VolumeType| {
        volume_type.specs.extend(specs.clone());
        Ok(())
    };
    change(&cloud, &caller, &id, add).await?;
    Ok(Json(json!({ "extra_specs": specs })))
}

/// An extra spec in a path.
#[derive(Deserialize)]
struct Spec {
    id: String,
    key: String,
}

fn no_spec(id: &str, key: &str) -> VolumeError {
    VolumeError::Missing { resource: "Extra spec", id: format!("{key:.64} of the volume type {id:.64}") }
}

/// `GET /types/{id}/extra_specs/{key}`
async fn spec(Call { cloud, caller, .. }: Call, Path(Spec { id, key }): Path<Spec>) -> Result<Json<Value>, Fault> {
    let specs = select_visible_specs(&caller, &find_type(&cloud, &caller, &id).await?);
    let value = specs.get(&key).ok_or_else(|| fault::volume(no_spec(&id, &key)))?;
    Ok(Json(json!({ key: value })))
}

/// `PUT /types/{id}/extra_specs/{key}`
async fn set_spec(
    Call { cloud, caller, .. }: Call,
    Path(Spec { id, key }): Path<Spec>,
    Body(raw): Body<ExtraSpecs>,
) -> Result<Json<Value>, Fault> {
    let value = raw.get(&key).filter(|_| raw.len() == 1);
    let value =
        value.ok_or_else(|| Fault::bad_request("The body must have exactly the extra spec that the path names."))?;
    let set = |volume_type: &mut VolumeType| {
        volume_type.specs.insert(key.clone(), value.clone());
        Ok(())
    };
    change(&cloud, &caller, &id, set).await?;
    Ok(Json(json!(BTreeMap::from([(&key, value)]))))
}

/// `DELETE /types/{id}/extra_specs/{key}`
async fn remove_spec(
    Call { cloud, caller, .. }: Call,
    Path(Spec { id, key }): Path<Spec>,
) -> Result<StatusCode, Fault> {
    let remove =
        |volume_type: &mut VolumeType| volume_type.specs.remove(&key).map(drop).ok_or_else(|| no_spec(&id, &key));
    change(&cloud, &caller, &id, remove).await?;
    Ok(StatusCode::ACCEPTED)
}
