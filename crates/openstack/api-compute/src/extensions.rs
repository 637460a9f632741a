//! The list of legacy extensions that are served here. Current clients use microversions.

use std::sync::Arc;

use api::{Caller, Dialect, Fault, Json, Path, Routes};
use serde_json::{Value, json};

use crate::Compute;

/// Alias and name of the fully implemented extensions.
const EXTENSIONS: [(&str, &str); 28] = [
    ("os-admin-actions", "AdminActions"),
    ("os-aggregates", "Aggregates"),
    ("os-availability-zone", "AvailabilityZone"),
    ("os-config-drive", "ConfigDrive"),
    ("os-console-output", "ConsoleOutput"),
    ("os-extended-server-attributes", "ExtendedServerAttributes"),
    ("os-extended-status", "ExtendedStatus"),
    ("os-flavor-access", "FlavorAccess"),
    ("os-flavor-extra-specs", "FlavorExtraSpecs"),
    ("os-flavor-manage", "FlavorManage"),
    ("os-hosts", "Hosts"),
    ("os-hypervisors", "Hypervisors"),
    ("os-instance-actions", "InstanceActions"),
    ("os-instance_usage_audit_log", "OSInstanceUsageAuditLog"),
    ("os-keypairs", "Keypairs"),
    ("os-lock-server", "LockServer"),
    ("os-multiple-create", "MultipleCreate"),
    ("os-pause-server", "PauseServer"),
    ("os-quota-class-sets", "QuotaClasses"),
    ("os-quota-sets", "Quotas"),
    ("os-security-groups", "SecurityGroups"),
    ("os-server-groups", "ServerGroups"),
    ("os-server-password", "ServerPassword"),
    ("os-server-start-stop", "ServerStartStop"),
    ("os-services", "Services"),
    ("os-simple-tenant-usage", "SimpleTenantUsage"),
    ("os-tenant-networks", "OSTenantNetworks"),
    ("os-used-limits", "UsedLimits"),
];

pub(crate) fn routes() -> Routes<Arc<Compute>> {
    Routes::new(Dialect::Nova).get("/extensions", list).get("/extensions/{alias}", show)
}

fn shown((alias, name): &(&str, &str)) -> Value {
    json!({
        "alias": alias, "name": name, "description": format!("{name} support."), "links": [],
        "namespace": "http://docs.openstack.org/compute/ext/fake_xml", "updated": "2014-12-03T00:00:00Z",
    })
}

async fn list(_caller: Caller) -> Json<Value> {
    Json(json!({ "extensions": EXTENSIONS.iter().map(shown).collect::<Vec<_>>() }))
}

async fn show(_caller: Caller, Path(alias): Path<String>) -> Result<Json<Value>, Fault> {
    let found = EXTENSIONS.iter().find(|(known, _)| *known == alias);
    let found = found.ok_or_else(|| Fault::not_found("The resource could not be found."))?;
    Ok(Json(json!({ "extension": shown(found) })))
}
