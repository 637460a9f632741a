//! `GET /limits`: a project's limits and usage.

use api::{Fault, Json, Param, Parameters, QueryParams};
use placement::quota;
use serde_json::{Value, json};

use super::{in_use, limit};
use crate::common::{self, Call};

/// The query parameters of `GET /limits`.
pub(super) struct LimitsParameters;

impl Parameters for LimitsParameters {
    const ALL: &'static [Param] = &[
        Param::new("tenant_id", "The project, if it is another. For administrators."),
        Param::ignored("reserved", "Nothing is reserved in addition to the usage."),
    ];
}

/// `GET /limits`
pub(super) async fn limits(
    Call { cloud, cx, caller }: Call,
    QueryParams { pairs, .. }: QueryParams<LimitsParameters>,
) -> Result<Json<Value>, Fault> {
    common::check_known_params::<LimitsParameters>(&pairs, cx.microversion, 75)?;
    let project = match common::last(&pairs, "tenant_id") {
        Some(other) if caller.project()?.as_str() != other => {
            common::admin(&caller, "os_compute_api:limits:other_project")?;
            other.to_owned()
        }
        Some(_) | None => caller.project()?.to_string(),
    };
    let version = cx.microversion;
    let absolute = cloud.view.read(|reader| {
        let in_force = quota::effective_limits(reader, &project)?;
        let limit = |name: &str| json!(limit(&in_force, name));
        let used = |name: &str| json!(in_use(reader, &project, name));
        let mut out = json!({
            "maxTotalInstances": limit("instances"),
            "maxTotalCores": limit("cores"),
            "maxTotalRAMSize": limit("ram"),
            "maxServerMeta": limit("metadata_items"),
            "maxTotalKeypairs": limit("key_pairs"),
            "maxServerGroups": limit("server_groups"),
            "maxServerGroupMembers": limit("server_group_members"),
            "totalInstancesUsed": used("instances"),
            "totalCoresUsed": used("cores"),
            "totalRAMUsed": used("ram"),
            "totalServerGroupsUsed": used("server_groups"),
        });
        if !version.at_least(2, 36) {
            out["maxTotalFloatingIps"] = limit("floating_ips");
            out["maxSecurityGroups"] = limit("security_groups");
            out["maxSecurityGroupRules"] = limit("security_group_rules");
            out["totalFloatingIpsUsed"] = used("floating_ips");
            out["totalSecurityGroupsUsed"] = used("security_groups");
        }
        if !version.at_least(2, 39) {
            out["maxImageMeta"] = limit("metadata_items");
        }
        if !version.at_least(2, 57) {
            out["maxPersonality"] = limit("injected_files");
            out["maxPersonalitySize"] = limit("injected_file_content_bytes");
        }
        Ok::<_, Fault>(out)
    });
    Ok(Json(json!({ "limits": { "rate": [], "absolute": absolute.await?? } })))
}
