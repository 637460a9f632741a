//! Unsupported resources: their lists are empty, so that dashboards work, and creating one is rejected with a specific
//! error.

use std::sync::Arc;

use api::{Dialect, Fault, Json, Path, Repeat, Routes, Support};
use serde_json::{Value, json};

use crate::BlockStorage;
use crate::common::{Id, ScopedCaller, admin};

/// The paths of the lists, and their keys in the responses.
const LISTS: [(&str, &str); 9] = [
    ("/groups", "groups"),
    ("/groups/detail", "groups"),
    ("/group_snapshots", "group_snapshots"),
    ("/group_snapshots/detail", "group_snapshots"),
    ("/group_types", "group_types"),
    ("/consistencygroups", "consistencygroups"),
    ("/consistencygroups/detail", "consistencygroups"),
    ("/cgsnapshots", "cgsnapshots"),
    ("/cgsnapshots/detail", "cgsnapshots"),
];

const NO_GROUPS: &str = "Volume groups are not supported.";
const NO_ATTACHING: &str = "Attaching through the volume API is not supported. Use `openstack server add volume`.";
const NO_SERVICES: &str = "Volume services have no state of their own. Use `openstack compute service set`.";

/// The create paths, each with its error message.
pub(crate) const UNSUPPORTED: [(&str, &str); 6] = [
    ("/groups", NO_GROUPS),
    ("/group_snapshots", NO_GROUPS),
    ("/group_types", NO_GROUPS),
    ("/consistencygroups", NO_GROUPS),
    ("/cgsnapshots", NO_GROUPS),
    ("/attachments", NO_ATTACHING),
];

const NO_ADOPTION: &str =
    "Adopting existing storage is not supported. Upload it as an image, and create a volume from that.";
const NO_RECORDS: &str =
    "Exporting and importing backup records is not supported. The cell's own backup contains them.";

/// The same for paths without a list.
pub(crate) const UNSUPPORTED_IMPORTS: [(&str, &str); 5] = [
    ("/os-volume-manage", NO_ADOPTION),
    ("/os-snapshot-manage", NO_ADOPTION),
    ("/manageable_volumes", NO_ADOPTION),
    ("/manageable_snapshots", NO_ADOPTION),
    ("/backups/import_record", NO_RECORDS),
];

/// Alias and name of the fully implemented extensions.
const EXTENSIONS: [(&str, &str); 14] = [
    ("backups", "Backups"),
    ("os-availability-zone", "AvailabilityZones"),
    ("os-extended-snapshot-attributes", "ExtendedSnapshotAttributes"),
    ("os-quota-class-sets", "QuotaClasses"),
    ("os-quota-sets", "Quotas"),
    ("os-types-extra-specs", "TypesExtraSpecs"),
    ("os-types-manage", "TypesManage"),
    ("os-used-limits", "UsedLimits"),
    ("os-vol-host-attr", "VolumeHostAttribute"),
    ("os-vol-image-meta", "VolumeImageMetadata"),
    ("os-vol-tenant-attr", "VolumeTenantAttribute"),
    ("os-volume-transfer", "VolumeTransfer"),
    ("os-volume-type-access", "VolumeTypeAccess"),
    ("qos-specs", "Qos_specs_manage"),
];

pub(crate) fn routes(at: &str) -> Routes<Arc<BlockStorage>> {
    let mut routes = Routes::new(Dialect::Cinder)
        .get(&format!("{at}/extensions"), extensions)
        .get(&format!("{at}/extensions/{{id}}"), extension)
        .get(&format!("{at}/clusters/{{id}}"), cluster)
        .is(Support::AlwaysEmpty);
    for path in ["/clusters", "/clusters/detail"] {
        let list = |caller: ScopedCaller| std::future::ready(admin(&caller).map(|()| Json(json!({ "clusters": [] }))));
        routes = routes.get(&format!("{at}{path}"), list).is(Support::AlwaysEmpty);
    }
    for (path, name) in LISTS {
        let list = move |_caller: ScopedCaller| std::future::ready(Json(json!({ name: [] })));
        routes = routes.get(&format!("{at}{path}"), list).is(Support::AlwaysEmpty);
    }
    for (path, message) in UNSUPPORTED.into_iter().chain(UNSUPPORTED_IMPORTS) {
        let refuse = move |_caller: ScopedCaller| std::future::ready(Err::<(), Fault>(Fault::not_implemented(message)));
        routes = routes.post(&format!("{at}{path}"), refuse, Repeat::harmless()).is(Support::Refused);
    }
    let refuse = |message: &'static str| {
        move |_caller: ScopedCaller| std::future::ready(Err::<(), Fault>(Fault::not_implemented(message)))
    };
    let no_cleanup = "Interrupted operations resume by themselves, and need no cleanup.";
    let others = Routes::new(Dialect::Cinder)
        .get(&format!("{at}/backups/{{id}}/export_record"), refuse(NO_RECORDS))
        .put(&format!("{at}/attachments/{{id}}"), refuse(NO_ATTACHING))
        .post(&format!("{at}/attachments/{{id}}/action"), refuse(NO_ATTACHING), Repeat::harmless())
        .put(&format!("{at}/clusters/enable"), refuse(NO_SERVICES))
        .put(&format!("{at}/clusters/disable"), refuse(NO_SERVICES))
        .put(&format!("{at}/os-hosts/{{host}}"), refuse(NO_SERVICES))
        .post(&format!("{at}/workers/cleanup"), refuse(no_cleanup), Repeat::harmless());
    routes.merge(others.all_are(Support::Refused))
}

/// The default volume types of projects. Their paths never begin with a project's id.
pub(crate) fn default_types() -> Routes<Arc<BlockStorage>> {
    const ONE: &str = "/default-types/{id}";
    let list = |caller: ScopedCaller| std::future::ready(admin(&caller).map(|()| Json(json!({ "default_types": [] }))));
    let missing = |caller: ScopedCaller| {
        let missing = Fault::not_found("The project has no default volume type of its own.");
        std::future::ready(admin(&caller).and(Err::<(), Fault>(missing)))
    };
    let refuse = |_caller: ScopedCaller| {
        let message = "Default volume types of projects are not supported. Name the type of each volume.";
        std::future::ready(Err::<(), Fault>(Fault::not_implemented(message)))
    };
    let routes = Routes::new(Dialect::Cinder).get("/default-types", list).is(Support::AlwaysEmpty);
    routes
        .get(ONE, missing)
        .is(Support::AlwaysEmpty)
        .put(ONE, refuse)
        .is(Support::Refused)
        .delete(ONE, refuse)
        .is(Support::Refused)
}

/// `GET /extensions`
async fn extensions(_caller: ScopedCaller) -> Json<Value> {
    Json(json!({ "extensions": EXTENSIONS.map(render_extension) }))
}

/// `GET /extensions/{id}`: the id is the alias.
async fn extension(_caller: ScopedCaller, Path(Id { id }): Path<Id>) -> Result<Json<Value>, Fault> {
    let found = EXTENSIONS.into_iter().find(|(alias, _)| *alias == id);
    let found = found.ok_or_else(|| Fault::not_found(format!("Extension {id:.64} could not be found.")))?;
    Ok(Json(json!({ "extension": render_extension(found) })))
}

fn render_extension((alias, name): (&str, &str)) -> Value {
    json!({ "alias": alias, "name": name, "description": name, "links": [], "updated": "2011-06-09T00:00:00+00:00" })
}

/// `GET /clusters/{id}`: volume services form no clusters.
async fn cluster(caller: ScopedCaller, Path(Id { id }): Path<Id>) -> Result<Json<Value>, Fault> {
    admin(&caller)?;
    Err(Fault::not_found(format!("Cluster {id:.64} could not be found.")))
}
