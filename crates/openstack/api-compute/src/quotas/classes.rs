//! The limits of projects that have none of their own. Nova calls them a class of quotas, and no project is in any class but
//! `default`.

use api::{Body, Fault, Json, Microversion, One, Path};
use placement::quota;
use serde_json::{Map, Value, json};

use super::limits::OfAll;
use super::{LegacyResources, resources};
use crate::common::{self, Call};
use crate::{Compute, fault};

const DEFAULT: &str = "default";

async fn shown(cloud: &Compute, version: Microversion) -> Result<Map<String, Value>, Fault> {
    // This path adopted the changes in later microversions than the others.
    let legacy = LegacyResources { networks: !version.at_least(2, 50), files: !version.at_least(2, 57) };
    let (defaults, _) = cloud.view.read(quota::defaults).await??;
    let mut set: Map<String, Value> =
        resources(legacy).map(|name| (name.to_owned(), json!(defaults.limit(name)))).collect();
    if !version.at_least(2, 50) {
        set.remove("server_groups");
        set.remove("server_group_members");
    }
    Ok(set)
}

/// `GET /os-quota-class-sets/{class}`: the defaults, regardless of the class name.
pub(super) async fn show(Call { cloud, cx, caller }: Call, Path(class): Path<String>) -> Result<Json<Value>, Fault> {
    common::admin(&caller, "os_compute_api:os-quota-class-sets:show")?;
    let mut set = shown(&cloud, cx.microversion).await?;
    set.insert("id".into(), Value::from(class));
    Ok(Json(json!({ "quota_class_set": set })))
}

/// `PUT /os-quota-class-sets/{class}`
pub(super) async fn update(
    Call { cloud, cx, caller }: Call,
    Path(class): Path<String>,
    Body(request): Body<One<OfAll>>,
) -> Result<Json<Value>, Fault> {
    common::admin(&caller, "os_compute_api:os-quota-class-sets:update")?;
    if class != DEFAULT {
        return Err(Fault::bad_request(format!("The only class of quotas is '{DEFAULT}': no project is in another.")));
    }
    let (call, mut span) = cloud.open(&cx, "PUT /os-quota-class-sets/{class}", None);
    span.note(cloud.servers.set_default_limits(&call, &request.wanted()).await).map_err(fault::accept)?;
    Ok(Json(json!({ "quota_class_set": shown(&cloud, cx.microversion).await? })))
}
