//! What a cell does not have: lists of it are empty, so that programs which show them work, and making one is refused by name.

use std::sync::Arc;

use api::{Dialect, Fault, Json, Repeat, Routes};
use serde_json::{Value, json};

use crate::common::Who;
use crate::{BlockStorage, fault};

/// Paths of lists, and their names in the answers.
const LISTS: [(&str, &str); 9] = [
    ("/groups", "groups"),
    ("/groups/detail", "groups"),
    ("/group_snapshots", "group_snapshots"),
    ("/group_snapshots/detail", "group_snapshots"),
    ("/group_types", "group_types"),
    ("/consistencygroups", "consistencygroups"),
    ("/consistencygroups/detail", "consistencygroups"),
    ("/messages", "messages"),
    ("/clusters", "clusters"),
];

/// Where such things would be made, and what the cell cannot do.
pub(crate) const REFUSED: [(&str, &str); 5] = [
    ("/groups", "keep volumes in groups"),
    ("/group_snapshots", "keep volumes in groups"),
    ("/group_types", "keep volumes in groups"),
    ("/consistencygroups", "keep volumes in groups"),
    ("/attachments", "attach volumes to anything but its own servers, for which the compute API is asked,"),
];

/// Alias and name of the extensions whose whole behaviour is there.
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
    let mut routes = Routes::new(Dialect::Cinder).get(&format!("{at}/extensions"), extensions);
    for (path, name) in LISTS {
        let list = move |_who: Who| std::future::ready(Json(json!({ name: [] })));
        routes = routes.get(&format!("{at}{path}"), list);
    }
    for (path, what) in REFUSED {
        let refuse = move |_who: Who| std::future::ready(Err::<(), Fault>(fault::not_yet(what)));
        routes = routes.post(&format!("{at}{path}"), refuse, Repeat::harmless());
    }
    routes
}

/// `GET /extensions`
async fn extensions(_who: Who) -> Json<Value> {
    let shown = EXTENSIONS.map(|(alias, name)| {
        json!({ "alias": alias, "name": name, "description": name, "links": [], "updated": "2011-06-09T00:00:00+00:00" })
    });
    Json(json!({ "extensions": shown }))
}
