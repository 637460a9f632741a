//! Floating IPs, for microversions before 2.36. Requests use the same logic as the networking API.

use std::sync::Arc;

use api::body::{IgnoredMembers, OrNull, Text};
use api::{Body, Caller, Dialect, Fault, Json, Path, Repeat, RequestCx, Routes};
use http::StatusCode;
use networks::floating::{self, FloatingTerm, NewFloatingIp};
use networks::keys::FLOATING;
use networks::{FloatingIp, FloatingIpId, NetError, Network, NetworkId, Port, Requester, RoutingError, plan, sharing};
use serde_json::{Value, json};
use store::{DecodeError, Reader, Record};

use crate::common::{self, Call, until};
use crate::{Compute, fault};

/// The first version without these paths.
const UNTIL: u16 = 36;

pub(crate) fn routes() -> Routes<Arc<Compute>> {
    Routes::new(Dialect::Nova)
        .get("/os-floating-ip-pools", pools)
        .get("/os-floating-ips", list)
        .post("/os-floating-ips", allocate, Repeat::creates(FloatingIp::TABLE, StatusCode::OK))
        .get("/os-floating-ips/{id}", show)
        .delete("/os-floating-ips/{id}", release)
}

fn requester(cx: &RequestCx, caller: &Caller) -> Result<Requester, Fault> {
    until(cx.microversion, UNTIL)?;
    common::require_role(caller, "reader", "os_compute_api:os-floating-ips")?;
    Ok(Requester { project: caller.project()?.clone(), admin: caller.is_admin() })
}

/// Nova returns 404 for a missing resource even if the body names it, and for an exhausted pool.
pub(crate) fn to_fault(error: NetError) -> Fault {
    if matches!(error, NetError::NotFound { .. } | NetError::NoAddress(_)) {
        Fault::not_found(error.to_string())
    } else if matches!(error, NetError::Routing(RoutingError::NotAssociated(_))) {
        Fault::conflict(error.to_string())
    } else {
        fault::network(error)
    }
}

fn id_of(text: &str) -> Result<FloatingIpId, Fault> {
    text.parse().map_err(|_| Fault::not_found(format!("Floating IP not found for ID {text:.64}")))
}

fn shown(reader: &Reader<'_>, ip: &FloatingIp) -> Result<Value, DecodeError> {
    let pool = reader.get::<Network>(&ip.network)?.map(|(network, _)| network.standard.name);
    let port = match &ip.target {
        Some(target) => reader.get::<Port>(&target.port)?.map(|(port, _)| port),
        None => None,
    };
    Ok(json!({
        "id": ip.id.to_string(),
        "ip": ip.address.to_string(),
        "pool": pool,
        "fixed_ip": ip.target.as_ref().map(|target| target.fixed.to_string()),
        "instance_id": port.and_then(|port| port.server()).map(|server| server.to_string()),
    }))
}

/// `GET /os-floating-ip-pools`: the external networks.
async fn pools(Call { cloud, cx, caller }: Call) -> Result<Json<Value>, Fault> {
    let requester = requester(&cx, &caller)?;
    let networks = cloud.view.read(|reader| sharing::list_external(reader, requester.scope())).await??;
    let pools: Vec<Value> = networks.iter().map(|network| json!({ "name": network.standard.name })).collect();
    Ok(Json(json!({ "floating_ip_pools": pools })))
}

/// `GET /os-floating-ips`
async fn list(Call { cloud, cx, caller }: Call) -> Result<Json<Value>, Fault> {
    let requester = requester(&cx, &caller)?;
    let found = cloud.view.read(|reader| {
        let own = FloatingTerm::Project(&requester.project).text();
        reader
            .by::<FloatingIp>(FLOATING, &own)
            .map(|found| shown(reader, &found?.0))
            .collect::<Result<Vec<_>, DecodeError>>()
    });
    Ok(Json(json!({ "floating_ips": found.await?? })))
}

async fn respond(cloud: &Compute, ip: &FloatingIp) -> Result<Json<Value>, Fault> {
    let shown = cloud.view.read(|reader| shown(reader, ip)).await??;
    Ok(Json(json!({ "floating_ip": shown })))
}

/// `GET /os-floating-ips/{id}`
async fn show(Call { cloud, cx, caller }: Call, Path(id): Path<String>) -> Result<Json<Value>, Fault> {
    let (requester, id) = (requester(&cx, &caller)?, id_of(&id)?);
    let found = cloud.networks.read(|reader| plan::visible::<FloatingIp>(reader, &requester, &id)).await;
    respond(&cloud, &found.map_err(to_fault)?.0).await
}

api::body! {
    /// The pool to allocate a floating IP from.
    struct Pool {
        /// The name or id of an external network; without it the only one, or the default one.
        "pool" => pool: OrNull<Text<1, 255>>,
        "*" => _rest: IgnoredMembers,
    }
}

/// The external network with this name or id, or else the default.
fn pool_named(
    reader: &Reader<'_>,
    requester: &Requester,
    name: Option<&str>,
) -> Result<Option<NetworkId>, DecodeError> {
    let mut all = sharing::list_external(reader, requester.scope())?;
    all.retain(|network| name.is_none_or(|name| network.standard.name == name || network.id.to_string() == name));
    // Any project can offer a network of any name to the caller. It must not displace an administrator's.
    let is_official = |network: &Network| !network.is_restricted || network.is_default || network.provider.is_some();
    if all.iter().any(is_official) {
        all.retain(is_official);
    }
    if name.is_none() && all.len() > 1 {
        all.retain(|network| network.is_default);
    }
    Ok(all.first().map(|network| network.id))
}

/// `POST /os-floating-ips`
async fn allocate(Call { cloud, cx, caller }: Call, Body(Pool { pool, .. }): Body<Pool>) -> Result<Json<Value>, Fault> {
    let requester = requester(&cx, &caller)?;
    common::member(&caller)?;
    let network = cloud.view.read(|reader| pool_named(reader, &requester, pool.as_deref())).await??;
    let network = network.ok_or_else(|| Fault::not_found("Floating IP pool not found."))?;
    let created = cloud.networks.decide(&requester, |plan| floating::create(plan, NewFloatingIp::of(network)));
    respond(&cloud, &created.await.map_err(to_fault)?).await
}

/// `DELETE /os-floating-ips/{id}`
async fn release(Call { cloud, cx, caller }: Call, Path(id): Path<String>) -> Result<StatusCode, Fault> {
    let (requester, id) = (requester(&cx, &caller)?, id_of(&id)?);
    common::member(&caller)?;
    cloud.networks.decide(&requester, |plan| floating::delete(plan, id)).await.map_err(to_fault)?;
    Ok(StatusCode::ACCEPTED)
}
