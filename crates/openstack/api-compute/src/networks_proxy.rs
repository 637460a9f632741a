//! Networks, for microversions before 2.36.

use std::sync::Arc;

use ::networks::{Network, NetworkId, Requester, plan, sharing};
use api::{Caller, Dialect, Fault, Json, Path, RequestCx, Routes};
use serde_json::{Value, json};
use store::DecodeError;

use crate::Compute;
use crate::common::{self, Call, until};

/// The first version without these paths.
const UNTIL: u16 = 36;

pub(crate) fn routes() -> Routes<Arc<Compute>> {
    Routes::new(Dialect::Nova)
        .get("/os-networks", list)
        .get("/os-networks/{id}", show)
        .get("/os-tenant-networks", list_short)
        .get("/os-tenant-networks/{id}", show_short)
}

/// Attributes of nova-network that these networks lack, or expose elsewhere.
const NULL_ATTRIBUTES: [&str; 9] =
    ["cidr", "netmask", "gateway", "broadcast", "dns1", "dns2", "cidr_v6", "gateway_v6", "netmask_v6"];

fn detailed(network: &Network) -> Value {
    let mut out = json!({ "id": network.id.to_string(), "label": network.standard.name });
    for name in NULL_ATTRIBUTES {
        out[name] = Value::Null;
    }
    out
}

fn short(network: &Network) -> Value {
    // Nova writes the string "None" here.
    json!({ "id": network.id.to_string(), "label": network.standard.name, "cidr": "None" })
}

fn requester(cx: &RequestCx, caller: &Caller) -> Result<Requester, Fault> {
    until(cx.microversion, UNTIL)?;
    common::require_role(caller, "reader", "os_compute_api:os-networks")?;
    Ok(Requester { project: caller.project()?.clone(), admin: caller.is_admin() })
}

async fn visible(
    cloud: &Compute,
    cx: &RequestCx,
    caller: &Caller,
    form: fn(&Network) -> Value,
) -> Result<Json<Value>, Fault> {
    let requester = requester(cx, caller)?;
    let found = cloud.view.read(|reader| {
        if requester.admin {
            return reader.all::<Network>().map(|found| found.map(|(network, _)| form(&network))).collect();
        }
        let mut networks = plan::usable_networks(reader, &requester.project)?;
        for external in sharing::list_external(reader, requester.scope())? {
            if networks.iter().all(|network| network.id != external.id) {
                networks.push(external);
            }
        }
        Ok::<_, DecodeError>(networks.iter().map(form).collect::<Vec<_>>())
    });
    Ok(Json(json!({ "networks": found.await?? })))
}

async fn one(
    cloud: &Compute,
    cx: &RequestCx,
    caller: &Caller,
    id: &str,
    form: fn(&Network) -> Value,
) -> Result<Json<Value>, Fault> {
    let requester = requester(cx, caller)?;
    let missing = || Fault::not_found("Network not found");
    let id: NetworkId = id.parse().map_err(|_| missing())?;
    let found = cloud.view.read(|reader| plan::visible::<Network>(reader, &requester, &id)).await?;
    let (network, _) = found.map_err(|_| missing())?;
    Ok(Json(json!({ "network": form(&network) })))
}

/// `GET /os-networks`
async fn list(Call { cloud, cx, caller }: Call) -> Result<Json<Value>, Fault> {
    visible(&cloud, &cx, &caller, detailed).await
}

/// `GET /os-networks/{id}`
async fn show(Call { cloud, cx, caller }: Call, Path(id): Path<String>) -> Result<Json<Value>, Fault> {
    one(&cloud, &cx, &caller, &id, detailed).await
}

/// `GET /os-tenant-networks`
async fn list_short(Call { cloud, cx, caller }: Call) -> Result<Json<Value>, Fault> {
    visible(&cloud, &cx, &caller, short).await
}

/// `GET /os-tenant-networks/{id}`
async fn show_short(Call { cloud, cx, caller }: Call, Path(id): Path<String>) -> Result<Json<Value>, Fault> {
    one(&cloud, &cx, &caller, &id, short).await
}
