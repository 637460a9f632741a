//! What projects may have of volumes, and what they have.
//!
//! `volumes`, `snapshots` and `gigabytes` are counted together and for each type: `volumes_NAME`. Backups have no type. For the type that every cell has
//! the limits of the whole project hold. Limits on what there is not yet are kept and shown, so that who sets all of them finds them
//! as they were set.

use std::collections::BTreeMap;
use std::sync::Arc;

use api::body::{Count, Ignored, Kind as _, Rest};
use api::{Asked, Body, Dialect, Fault, Json, One, Param, Parameters, Path, RequestCx, Routes};
use axum::extract::State;
use http::StatusCode;
use identity::ProjectId;
use placement::quota::{self, InForce, OF_VOLUMES};
use serde::Deserialize;
use serde_json::{Map, Value, json};
use store::{DecodeError, Reader};
use volumes::kind;
use volumes::volume::{GIGABYTES, PER_VOLUME, SNAPSHOTS, VOLUMES, of_kind};

use crate::common::{Cloud, Who, admin, flag, last};
use crate::kinds::Limit;
use crate::{BlockStorage, fault};

/// What there is not, and how much of it a project may have unless somebody says otherwise.
const OF_NOTHING: [(&str, i64); 1] = [("groups", 0)];

/// What is counted for each type too.
const OF_KINDS: [&str; 3] = [VOLUMES, GIGABYTES, SNAPSHOTS];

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
struct Of {
    project: String,
}

/// A resource that a project may have so much of.
struct Resource {
    /// As clients name it.
    name: String,
    /// As it is counted. Types can get other names.
    counted: String,
    /// Whether it is a part of the whole that is not counted for itself: what is left by the other types.
    is_rest: bool,
}

/// Every resource.
fn resources(reader: &Reader<'_>) -> Result<Vec<Resource>, DecodeError> {
    let plain = OF_VOLUMES.iter().map(|(name, _)| *name).chain([PER_VOLUME]).chain(OF_NOTHING.map(|(name, _)| name));
    let plain = plain.map(|name| Resource { name: name.to_owned(), counted: name.to_owned(), is_rest: false });
    let kinds = kind::all(reader)?;
    let of_kinds = kinds.iter().flat_map(|kind| {
        OF_KINDS.map(|name| Resource {
            name: format!("{name}_{}", kind.name),
            counted: of_kind(name, kind.id),
            is_rest: kind.is_usual(),
        })
    });
    Ok(plain.chain(of_kinds).collect())
}

/// The limit in force; -1: none.
fn limit(found: &InForce, resource: &str) -> i64 {
    let own = found.own().limits.get(resource).copied();
    own.unwrap_or_else(|| default(found.defaults(), resource))
}

fn default(defaults: &quota::Defaults, resource: &str) -> i64 {
    let first = OF_NOTHING.iter().find(|(name, _)| *name == resource).map(|(_, limit)| *limit);
    match (defaults.limits.get(resource), first) {
        (None, Some(first)) => first,
        (Some(_), _) | (None, None) => defaults.limit(resource).max(-1),
    }
}

fn used(reader: &Reader<'_>, project: &str, resource: &str) -> u64 {
    reader.counter(&quota::used_key(project, resource))
}

/// How much there is of each resource.
fn in_use(reader: &Reader<'_>, project: &str, all: &[Resource]) -> BTreeMap<String, u64> {
    let own = |resource: &Resource| used(reader, project, &resource.counted);
    let rest = |resource: &Resource| {
        let whole =
            OF_KINDS.iter().find(|plain| resource.name.starts_with(&format!("{plain}_"))).copied().unwrap_or("");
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

/// What quotas can be asked for.
struct ShowParameters;

impl Parameters for ShowParameters {
    const ALL: &'static [Param] = &[Param::new("usage", "Also says how much there is.")];
}

/// `GET /os-quota-sets/{project}`
async fn show(
    State(cloud): Cloud,
    who: Who,
    Path(Of { project }): Path<Of>,
    Asked { pairs, .. }: Asked<ShowParameters>,
) -> Result<Json<Value>, Fault> {
    if who.project()?.as_str() != project {
        admin(&who)?;
    }
    let usage = flag(&pairs, "usage")?;
    let shown = cloud.volumes.read(|reader| {
        let (found, all) = (quota::in_force(reader, &project)?, resources(reader)?);
        let in_use = in_use(reader, &project, &all);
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
async fn defaults(State(cloud): Cloud, _who: Who, Path(Of { project }): Path<Of>) -> Result<Json<Value>, Fault> {
    let shown = cloud.volumes.read(|reader| {
        let ((found, _), all) = (quota::defaults(reader)?, resources(reader)?);
        Ok::<_, DecodeError>(named(&project, &all, |resource| json!(default(&found, &resource.counted))))
    });
    Ok(shown.await??)
}

api::body! {
    /// Limits; -1: none.
    struct Limits in "quota_set" {
        "volumes" => volumes: Option<Limit>,
        /// GiB of all volumes.
        "gigabytes" => gigabytes: Option<Limit>,
        "snapshots" => snapshots: Option<Limit>,
        "backups" => backups: Option<Limit>,
        /// GiB of all backups.
        "backup_gigabytes" => backup_gigabytes: Option<Limit>,
        /// Kept and shown: there are none yet.
        "groups" => groups: Option<Limit>,
        /// GiB of a single volume.
        "per_volume_gigabytes" => per_volume: Option<Limit>,
        /// Only -1: the limits of the whole project hold.
        "volumes___DEFAULT__" => _volumes_of_type: Option<Count<-1, -1>>,
        /// Only -1: the limits of the whole project hold.
        "gigabytes___DEFAULT__" => _gigabytes_of_type: Option<Count<-1, -1>>,
        /// Only -1: the limits of the whole project hold.
        "snapshots___DEFAULT__" => _snapshots_of_type: Option<Count<-1, -1>>,
        /// The project again; it is not looked at.
        "tenant_id" => _project: Ignored,
        /// The same of other types: `volumes_NAME`, `gigabytes_NAME` and `snapshots_NAME`.
        "*" => of_kinds: Rest,
    }
}

impl Limits {
    /// The limits by what they are counted in.
    fn wanted(&self, all: &[Resource]) -> Result<BTreeMap<String, Option<i64>>, Fault> {
        let of_kind = |(name, value): (&String, &Value)| {
            let resource = all.iter().find(|resource| resource.name == *name && !resource.is_rest);
            let unknown = || Fault::bad_request(format!("There is no resource {name:.64}, and no volume type for it."));
            let limit = Limit::read(value.clone()).filter(|limit| (-1..=i64::from(i32::MAX)).contains(limit));
            let wrong = || Fault::bad_request(format!("{name:.64} is a whole number from -1 on."));
            Ok((resource.ok_or_else(unknown)?.counted.clone(), Some(limit.ok_or_else(wrong)?)))
        };
        let of_kinds = self.of_kinds.iter().map(of_kind).collect::<Result<Vec<_>, Fault>>()?;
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
        Ok(plain.chain(of_kinds).collect())
    }
}

api::body! {
    /// The limits of all projects that have none of their own.
    struct OfClass {
        "quota_class_set" => limits: Limits,
    }
}

/// The project with this id.
fn project_of(id: &str) -> Result<ProjectId, Fault> {
    id.parse().map_err(|_| Fault::bad_request(format!("Project ID {id:.64} is not a valid project.")))
}

/// What a change of quotas can be asked for.
struct ChangeParameters;

impl Parameters for ChangeParameters {
    const ALL: &'static [Param] =
        &[Param::ignored("skip_validation", "A limit below what there is stops increases, and takes nothing away.")];
}

/// `PUT /os-quota-sets/{project}`
async fn update(
    State(cloud): Cloud,
    who: Who,
    Path(Of { project }): Path<Of>,
    _asked: Asked<ChangeParameters>,
    Body(asked): Body<One<Limits>>,
) -> Result<Json<Value>, Fault> {
    admin(&who)?;
    let id = project_of(&project)?;
    let all = cloud.volumes.read(resources).await??;
    cloud.volumes.set_limits(Some(&id), &asked.wanted(&all)?).await.map_err(fault::volume)?;
    let found = cloud.volumes.read(|reader| quota::in_force(reader, &project)).await??;
    Ok(named(&project, &all, |resource| json!(limit(&found, &resource.counted))))
}

/// `DELETE /os-quota-sets/{project}`: back to the defaults.
async fn reset(State(cloud): Cloud, who: Who, Path(Of { project }): Path<Of>) -> Result<StatusCode, Fault> {
    admin(&who)?;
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

/// `GET /os-quota-class-sets/{class}`: the defaults, whatever the class is called.
async fn show_class(State(cloud): Cloud, who: Who, Path(Class { class }): Path<Class>) -> Result<Json<Value>, Fault> {
    admin(&who)?;
    class_set(&cloud, &class).await
}

/// `PUT /os-quota-class-sets/{class}`
async fn update_class(
    State(cloud): Cloud,
    who: Who,
    Path(Class { class }): Path<Class>,
    Body(OfClass { limits }): Body<OfClass>,
) -> Result<Json<Value>, Fault> {
    admin(&who)?;
    if class != "default" {
        return Err(Fault::bad_request("The only class of quotas is 'default': no project is in another."));
    }
    let all = cloud.volumes.read(resources).await??;
    cloud.volumes.set_limits(None, &limits.wanted(&all)?).await.map_err(fault::volume)?;
    class_set(&cloud, &class).await
}

/// What the limits can be asked for.
struct LimitsParameters;

impl Parameters for LimitsParameters {
    const ALL: &'static [Param] = &[
        Param::new("project_id", "The project, if it is another. For administrators, since 3.39."),
        Param::new("tenant_id", "The same, as Cinder's own client spells it."),
    ];
}

/// `GET /limits`: what a project may have, and what it has.
async fn limits(
    State(cloud): Cloud,
    cx: RequestCx,
    who: Who,
    Asked { pairs, .. }: Asked<LimitsParameters>,
) -> Result<Json<Value>, Fault> {
    let own = who.project()?.as_str();
    let asked = last(&pairs, "project_id").or_else(|| last(&pairs, "tenant_id"));
    let asked = asked.filter(|_| cx.microversion.at_least(3, 39) && who.is_admin());
    let project = asked.unwrap_or(own);
    let absolute = cloud.volumes.read(|reader| {
        let found = quota::in_force(reader, project)?;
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
