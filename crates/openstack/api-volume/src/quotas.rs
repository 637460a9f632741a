//! Projects' volume quotas and usage.
//!
//! `volumes`, `snapshots` and `gigabytes` are counted in total and per type: `volumes_NAME`. Backups have no type. The
//! built-in type has only the project's overall limits. Limits on unsupported resources are stored and shown, so that
//! clients read back the values they set.

use std::collections::BTreeMap;
use std::sync::Arc;

use api::body::{BodyType as _, Count, IgnoredMembers, Rest};
use api::{Body, Dialect, Fault, Json, One, Param, Parameters, Path, QueryParams, Routes};
use auth::ProjectId;
use http::StatusCode;
use placement::quota::{self, EffectiveLimits, VOLUME_DEFAULTS};
use serde::Deserialize;
use serde_json::{Map, Value, json};
use store::{DecodeError, Reader};
use volumes::volume::{GIGABYTES, PER_VOLUME, SNAPSHOTS, VOLUMES, type_quota};
use volumes::volume_type::{self, VolumeType};

use crate::common::{Call, ScopedCaller, admin, flag, last};
use crate::fields::Limit;
use crate::{BlockStorage, fault};

/// Unsupported resources, with their default limits.
const UNSUPPORTED_DEFAULTS: [(&str, i64); 1] = [("groups", 0)];

/// The resources that are also counted per type.
const PER_TYPE: [&str; 3] = [VOLUMES, GIGABYTES, SNAPSHOTS];

pub(crate) fn routes(at: &str) -> Routes<Arc<BlockStorage>> {
    let (set, class) = (format!("{at}/os-quota-sets/{{project}}"), format!("{at}/os-quota-class-sets/{{class}}"));
    Routes::new(Dialect::Cinder)
        .get(&format!("{at}/limits"), limits)
        .get(&set, show)
        .put(&set, update)
        .delete(&set, reset)
        .get(&format!("{set}/defaults"), defaults)
        .get(&class, show_class)
        .put(&class, update_class)
}

/// A project in a path.
#[derive(Deserialize)]
struct ProjectPath {
    project: String,
}

/// A resource with a quota.
struct Resource {
    /// As clients name it.
    name: String,
    /// The name of its counter, which does not change when a type is renamed.
    counted: String,
    /// Whether it has no counter of its own: its usage is the total minus that of the other types.
    is_rest: bool,
    /// The volume type that it is limited to.
    volume_type: Option<VolumeType>,
}

impl Resource {
    /// Whether the caller may learn its name: private types are hidden from other projects.
    fn is_visible_to(&self, caller: &ScopedCaller) -> bool {
        self.volume_type.as_ref().is_none_or(|volume_type| volume_type.usable_by(caller))
    }
}

/// Every resource.
fn resources(reader: &Reader<'_>) -> Result<Vec<Resource>, DecodeError> {
    let plain = VOLUME_DEFAULTS
        .iter()
        .map(|(name, _)| *name)
        .chain([PER_VOLUME])
        .chain(UNSUPPORTED_DEFAULTS.map(|(name, _)| name));
    let plain = plain.map(|name| Resource {
        name: name.to_owned(),
        counted: name.to_owned(),
        is_rest: false,
        volume_type: None,
    });
    let volume_types = volume_type::all(reader)?;
    let per_type = volume_types.iter().flat_map(|volume_type| {
        PER_TYPE.map(|name| Resource {
            name: format!("{name}_{}", volume_type.name),
            counted: type_quota(name, volume_type.id),
            is_rest: volume_type.is_built_in(),
            volume_type: Some(volume_type.clone()),
        })
    });
    Ok(plain.chain(per_type).collect())
}

/// The effective limit; -1 means unlimited.
fn limit(found: &EffectiveLimits, resource: &str) -> i64 {
    let own = found.own().limits.get(resource).copied();
    own.unwrap_or_else(|| default(found.defaults(), resource))
}

fn default(defaults: &quota::Defaults, resource: &str) -> i64 {
    let first = UNSUPPORTED_DEFAULTS.iter().find(|(name, _)| *name == resource).map(|(_, limit)| *limit);
    match (defaults.limits.get(resource), first) {
        (None, Some(first)) => first,
        (Some(_), _) | (None, None) => defaults.limit(resource).max(-1),
    }
}

fn used(reader: &Reader<'_>, project: &str, resource: &str) -> u64 {
    reader.counter(&quota::used_key(project, resource))
}

/// The usage of each resource.
fn in_use(reader: &Reader<'_>, project: &str, all: &[Resource]) -> BTreeMap<String, u64> {
    let own = |resource: &Resource| used(reader, project, &resource.counted);
    let rest = |resource: &Resource| {
        let whole =
            PER_TYPE.iter().find(|plain| resource.name.starts_with(&format!("{plain}_"))).copied().unwrap_or("");
        let is_part = |other: &&Resource| !other.is_rest && other.name.starts_with(&format!("{whole}_"));
        used(reader, project, whole).saturating_sub(all.iter().filter(is_part).map(own).sum())
    };
    all.iter().map(|it| (it.name.clone(), if it.is_rest { rest(it) } else { own(it) })).collect()
}

fn named(id: &str, all: &[Resource], value: impl Fn(&Resource) -> Value) -> Json<Value> {
    let mut set: Map<String, Value> = all.iter().map(|resource| (resource.name.clone(), value(resource))).collect();
    set.insert("id".into(), Value::from(id));
    Json(json!({ "quota_set": set }))
}

/// The query parameters for showing quotas.
struct ShowParameters;

impl Parameters for ShowParameters {
    const ALL: &'static [Param] = &[Param::new("usage", "Includes the usage.")];
}

/// `GET /os-quota-sets/{project}`
async fn show(
    Call { cloud, caller, .. }: Call,
    Path(ProjectPath { project }): Path<ProjectPath>,
    QueryParams { pairs, .. }: QueryParams<ShowParameters>,
) -> Result<Json<Value>, Fault> {
    if caller.project()?.as_str() != project {
        admin(&caller)?;
    }
    let usage = flag(&pairs, "usage")?;
    let shown = cloud.volumes.read(|reader| {
        let (found, mut all) = (quota::effective_limits(reader, &project)?, resources(reader)?);
        let in_use = in_use(reader, &project, &all);
        all.retain(|resource| resource.is_visible_to(&caller) || in_use[&resource.name] > 0);
        Ok::<_, Fault>(named(&project, &all, |resource| {
            let limit = limit(&found, &resource.counted);
            if usage {
                json!({ "limit": limit, "in_use": in_use[&resource.name], "reserved": 0 })
            } else {
                json!(limit)
            }
        }))
    });
    shown.await?
}

/// `GET /os-quota-sets/{project}/defaults`
async fn defaults(
    Call { cloud, caller, .. }: Call,
    Path(ProjectPath { project }): Path<ProjectPath>,
) -> Result<Json<Value>, Fault> {
    if !caller.project().is_ok_and(|own| own.as_str() == project) {
        admin(&caller)?;
    }
    let shown = cloud.volumes.read(|reader| {
        let ((found, _), mut all) = (quota::defaults(reader)?, resources(reader)?);
        all.retain(|resource| resource.is_visible_to(&caller));
        Ok::<_, DecodeError>(named(&project, &all, |resource| json!(default(&found, &resource.counted))))
    });
    Ok(shown.await??)
}

api::body! {
    /// Limits; -1 means unlimited.
    struct Limits in "quota_set" {
        "volumes" => volumes: Option<Limit>,
        /// GiB of all volumes.
        "gigabytes" => gigabytes: Option<Limit>,
        "snapshots" => snapshots: Option<Limit>,
        "backups" => backups: Option<Limit>,
        /// GiB of all backups.
        "backup_gigabytes" => backup_gigabytes: Option<Limit>,
        /// Only stored and shown: groups are not supported yet.
        "groups" => groups: Option<Limit>,
        /// GiB of a single volume.
        "per_volume_gigabytes" => per_volume: Option<Limit>,
        /// Only -1: the project's overall limits apply.
        "volumes___DEFAULT__" => _volumes_of_type: Option<Count<-1, -1>>,
        /// Only -1: the project's overall limits apply.
        "gigabytes___DEFAULT__" => _gigabytes_of_type: Option<Count<-1, -1>>,
        /// Only -1: the project's overall limits apply.
        "snapshots___DEFAULT__" => _snapshots_of_type: Option<Count<-1, -1>>,
        /// Ignored: the path names the project.
        "tenant_id" => _project: IgnoredMembers,
        /// The same for other types: `volumes_NAME`, `gigabytes_NAME` and `snapshots_NAME`.
        "*" => per_type: Rest,
    }
}

impl Limits {
    /// The requested limits, by counter name.
    fn changes(&self, all: &[Resource]) -> Result<BTreeMap<String, Option<i64>>, Fault> {
        let of_type = |(name, value): (&String, &Value)| {
            let resource = all.iter().find(|resource| resource.name == *name && !resource.is_rest);
            let unknown = || Fault::bad_request(format!("Quota {name:.64} names no known resource or volume type."));
            let limit = Limit::read(value.clone()).filter(|limit| (-1..=i64::from(i32::MAX)).contains(limit));
            let wrong = || Fault::bad_request(format!("{name:.64} must be an integer of at least -1."));
            Ok((resource.ok_or_else(unknown)?.counted.clone(), Some(limit.ok_or_else(wrong)?)))
        };
        let per_type = self.per_type.iter().map(of_type).collect::<Result<Vec<_>, Fault>>()?;
        let plain = [
            ("volumes", self.volumes),
            ("gigabytes", self.gigabytes),
            ("snapshots", self.snapshots),
            ("backups", self.backups),
            ("backup_gigabytes", self.backup_gigabytes),
            ("groups", self.groups),
            (PER_VOLUME, self.per_volume),
        ];
        let plain = plain.into_iter().filter_map(|(name, limit)| Some((name.to_owned(), Some(limit?))));
        Ok(plain.chain(per_type).collect())
    }
}

api::body! {
    /// The limits of all projects that have none of their own.
    struct ClassLimits {
        "quota_class_set" => limits: Limits,
    }
}

/// The project with this id.
fn project_of(id: &str) -> Result<ProjectId, Fault> {
    id.parse().map_err(|_| Fault::bad_request(format!("Project ID {id:.64} is not a valid project.")))
}

/// The query parameters of a quota update.
struct ChangeParameters;

impl Parameters for ChangeParameters {
    const ALL: &'static [Param] =
        &[Param::ignored("skip_validation", "A limit below the current usage blocks increases, and deletes nothing.")];
}

/// `PUT /os-quota-sets/{project}`
async fn update(
    Call { cloud, caller, .. }: Call,
    Path(ProjectPath { project }): Path<ProjectPath>,
    _request: QueryParams<ChangeParameters>,
    Body(request): Body<One<Limits>>,
) -> Result<Json<Value>, Fault> {
    admin(&caller)?;
    let id = project_of(&project)?;
    let all = cloud.volumes.read(resources).await??;
    cloud.volumes.set_limits(Some(&id), &request.changes(&all)?).await.map_err(fault::volume)?;
    let found = cloud.volumes.read(|reader| quota::effective_limits(reader, &project)).await??;
    Ok(named(&project, &all, |resource| json!(limit(&found, &resource.counted))))
}

/// `DELETE /os-quota-sets/{project}`: back to the defaults.
async fn reset(
    Call { cloud, caller, .. }: Call,
    Path(ProjectPath { project }): Path<ProjectPath>,
) -> Result<StatusCode, Fault> {
    admin(&caller)?;
    let all = cloud.volumes.read(resources).await??;
    let all = all.into_iter().map(|resource| (resource.counted, None)).collect();
    cloud.volumes.set_limits(Some(&project_of(&project)?), &all).await.map_err(fault::volume)?;
    Ok(StatusCode::OK)
}

/// A class in a path.
#[derive(Deserialize)]
struct Class {
    class: String,
}

async fn class_set(cloud: &BlockStorage, class: &str) -> Result<Json<Value>, Fault> {
    let read = cloud.volumes.read(|reader| Ok::<_, DecodeError>((quota::defaults(reader)?.0, resources(reader)?)));
    let (found, all) = read.await??;
    let mut set: Map<String, Value> =
        all.into_iter().map(|resource| (resource.name, json!(default(&found, &resource.counted)))).collect();
    set.insert("id".into(), Value::from(class));
    Ok(Json(json!({ "quota_class_set": set })))
}

/// `GET /os-quota-class-sets/{class}`: the defaults, regardless of the class name.
async fn show_class(
    Call { cloud, caller, .. }: Call,
    Path(Class { class }): Path<Class>,
) -> Result<Json<Value>, Fault> {
    admin(&caller)?;
    class_set(&cloud, &class).await
}

/// `PUT /os-quota-class-sets/{class}`
async fn update_class(
    Call { cloud, caller, .. }: Call,
    Path(Class { class }): Path<Class>,
    Body(ClassLimits { limits }): Body<ClassLimits>,
) -> Result<Json<Value>, Fault> {
    admin(&caller)?;
    if class != "default" {
        return Err(Fault::bad_request("Only the quota class 'default' is supported."));
    }
    let all = cloud.volumes.read(resources).await??;
    cloud.volumes.set_limits(None, &limits.changes(&all)?).await.map_err(fault::volume)?;
    let Json(mut shown) = class_set(&cloud, &class).await?;
    // Cinder names the class only when it is read.
    if let Some(set) = shown["quota_class_set"].as_object_mut() {
        set.remove("id");
    }
    Ok(Json(shown))
}

/// The query parameters of `GET /limits`.
struct LimitsParameters;

impl Parameters for LimitsParameters {
    const ALL: &'static [Param] = &[
        Param::new("project_id", "The project, if it is another. For administrators, since 3.39."),
        Param::new("tenant_id", "The same, as Cinder's own client spells it."),
    ];
}

/// `GET /limits`: a project's limits and usage.
async fn limits(
    Call { cloud, cx, caller }: Call,
    QueryParams { pairs, .. }: QueryParams<LimitsParameters>,
) -> Result<Json<Value>, Fault> {
    let own = caller.project()?.as_str();
    let requested = last(&pairs, "project_id").or_else(|| last(&pairs, "tenant_id"));
    let requested = requested.filter(|_| cx.microversion.at_least(3, 39) && caller.is_admin());
    let project = requested.unwrap_or(own);
    let absolute = cloud.volumes.read(|reader| {
        let found = quota::effective_limits(reader, project)?;
        let (limit, used) = (|name: &str| limit(&found, name), |name: &str| used(reader, project, name));
        Ok::<_, Fault>(json!({
            "maxTotalVolumes": limit("volumes"),
            "maxTotalVolumeGigabytes": limit("gigabytes"),
            "maxTotalSnapshots": limit("snapshots"),
            "maxTotalBackups": limit("backups"),
            "maxTotalBackupGigabytes": limit("backup_gigabytes"),
            "totalVolumesUsed": used("volumes"),
            "totalGigabytesUsed": used("gigabytes"),
            "totalSnapshotsUsed": used("snapshots"),
            "totalBackupsUsed": used("backups"),
            "totalBackupGigabytesUsed": used("backup_gigabytes"),
        }))
    });
    Ok(Json(json!({ "limits": { "rate": [], "absolute": absolute.await?? } })))
}
