//! Subresources of a server: addresses, security groups, the password, and its protection.

use std::collections::BTreeSet;

use api::{Fault, Json, Path};
use backup_schedule::Subject;
use backup_schedule::automatic::BackupSummary;
use http::StatusCode;
use networks::SecurityGroup;
use serde_json::{Value, json};

use super::records::{gather, with_server};
use super::render::{Depth, Renderer};
use crate::common::{self, Call};
use crate::fault;
use crate::security_groups::shown as shown_group;

/// `GET /servers/{id}/ips`
pub(crate) async fn addresses(Call { cloud, cx, caller }: Call, Path(id): Path<String>) -> Result<Json<Value>, Fault> {
    let mut renderer = Renderer::new(&cx, &caller, Depth::Update);
    let shown = gather(&cloud, &caller, &mut renderer, &id).await?;
    Ok(Json(json!({ "addresses": shown.addresses(false) })))
}

/// `GET /servers/{id}/ips/{label}`
pub(crate) async fn addresses_on(
    Call { cloud, cx, caller }: Call,
    Path((id, label)): Path<(String, String)>,
) -> Result<Json<Value>, Fault> {
    let mut renderer = Renderer::new(&cx, &caller, Depth::Update);
    let shown = gather(&cloud, &caller, &mut renderer, &id).await?;
    let mut all = shown.addresses(false);
    let list = all.remove(label.as_str());
    let list = list.ok_or_else(|| Fault::not_found("Instance is not a member of specified network"))?;
    Ok(Json(json!({ label.as_str(): list })))
}

/// `GET /servers/{id}/os-security-groups`: the groups of its ports, with the rules that this legacy format can express.
pub(crate) async fn security_groups(
    Call { cloud, caller, .. }: Call,
    Path(id): Path<String>,
) -> Result<Json<Value>, Fault> {
    let groups = with_server(&cloud, &caller, &id, |reader, server| {
        let (mut out, mut seen) = (Vec::new(), BTreeSet::new());
        for port in servers::ports_of(reader, &server).map_err(fault::network)? {
            for id in &port.groups {
                if seen.insert(*id)
                    && let Some((group, _)) = reader.get::<SecurityGroup>(id)?
                {
                    out.push(shown_group(reader, &group)?);
                }
            }
        }
        Ok(out)
    });
    Ok(Json(json!({ "security_groups": groups.await? })))
}

/// `GET /servers/{id}/mainstay-protection`: whether its disks outlive its host, and the time of its copy outside the site.
pub(crate) async fn protection(Call { cloud, caller, .. }: Call, Path(id): Path<String>) -> Result<Json<Value>, Fault> {
    let time = cloud.world.time();
    let found = with_server(&cloud, &caller, &id, |reader, server| {
        BackupSummary::read(reader, Subject::Server(server.id), time).map_err(|error| fault::accept(error.into()))
    });
    let found = found.await?.ok_or_else(|| Fault::not_found(format!("Instance {id} could not be found.")))?;
    Ok(Json(json!({ "protection": {
        "survives_host": found.survives_host,
        "backup_policy": found.policy,
        "offsite_backup_at": found.offsite.map(api::time::rfc3339),
    } })))
}

/// `GET /servers/{id}/os-server-password`: the password posted by the guest, encrypted with the server's key pair.
pub(crate) async fn password(Call { cloud, caller, .. }: Call, Path(id): Path<String>) -> Result<Json<Value>, Fault> {
    let password = with_server(&cloud, &caller, &id, |_, server| Ok(server.password)).await?;
    Ok(Json(json!({ "password": password })))
}

/// `DELETE /servers/{id}/os-server-password`
pub(crate) async fn clear_password(
    Call { cloud, cx, caller }: Call,
    Path(id): Path<String>,
) -> Result<StatusCode, Fault> {
    common::member(&caller)?;
    let (call, mut span) = cloud.open(&cx, "DELETE /servers/{id}/os-server-password", Some(&id));
    span.note(cloud.servers.clear_password(&call, &caller, &id).await).map_err(fault::accept)?;
    Ok(StatusCode::NO_CONTENT)
}
