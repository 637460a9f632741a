//! The resources that each agent hosts: a node serves DHCP on its servers' networks, and runs those networks' routers.
//!
//! This follows from server placement, so resources are never assigned to agents.

use std::collections::BTreeSet;

use api::{Caller, Fault, Json, Path};
use axum::extract::RawQuery;
use networks::keys::PortTerm;
use networks::{Holder, NetError, NetResourceKind, Network, Router, plan, usage};
use placement::Node;
use serde_json::{Value, json};
use store::Reader;

use crate::Call;
use crate::common::viewer;
use crate::fault::fault;
use crate::list::Query;
use crate::resource::{ApiObject, RenderContext};

/// `GET /agents/{id}/dhcp-networks`
pub(crate) async fn networks(call: Call, Path(id): Path<String>, query: RawQuery) -> Result<Json<Value>, Fault> {
    list::<Network>(&call, &id, query, |reader, node| {
        let all = usage::networks(reader, node).into_iter().filter_map(|id| reader.get(&id).transpose());
        all.map(|found| Ok(found?.0)).collect()
    })
    .await
}

/// `GET /agents/{id}/l3-routers`
pub(crate) async fn routers(call: Call, Path(id): Path<String>, query: RawQuery) -> Result<Json<Value>, Fault> {
    list::<Router>(&call, &id, query, |reader, node| {
        let mut ids = BTreeSet::new();
        for network in usage::networks(reader, node) {
            for (interface, _) in plan::ports(reader, PortTerm::Interfaces(network))? {
                match interface.holder {
                    Holder::Router(router) => _ = ids.insert(router),
                    Holder::Free { .. }
                    | Holder::Server { .. }
                    | Holder::Gateway(_)
                    | Holder::Floating(_)
                    | Holder::Balancer { .. }
                    | Holder::Subport(_) => {}
                }
            }
        }
        ids.iter().filter_map(|id| reader.get(id).transpose()).map(|found| Ok(found?.0)).collect()
    })
    .await
}

async fn list<T: ApiObject>(
    Call { cloud, caller, .. }: &Call,
    id: &str,
    RawQuery(query): RawQuery,
    hosted: impl Fn(&Reader<'_>, &str) -> Result<Vec<T>, NetError>,
) -> Result<Json<Value>, Fault> {
    let requester = viewer(caller)?;
    let pairs = form_urlencoded::parse(query.as_deref().unwrap_or_default().as_bytes());
    if let Some((name, _)) = pairs.into_iter().find(|(name, _)| name != "fields") {
        return Err(Fault::bad_request(format!("'{name:.64}' is invalid attribute for filtering")));
    }
    let query = Query::parse(query.as_deref())?;
    let objects = cloud.networks.read(|reader| {
        let gone = || NetError::NotFound { kind: NetResourceKind::Agent, id: id.to_owned() };
        let nodes = reader.all::<Node>().filter(|_| requester.admin);
        let mut nodes = nodes.filter_map(Result::ok).map(|(node, _)| node);
        let node = nodes.find(|node| node.id.to_string() == id && !node.is_retired()).ok_or_else(gone)?;
        let context = RenderContext::new(reader, &requester, &cloud.statuses);
        hosted(reader, &node.name)?.iter().map(|it| it.object(&context, &query.fields)).collect::<Result<Vec<_>, _>>()
    });
    Ok(Json(json!({ T::MANY: objects.await.map_err(fault)? })))
}

/// `POST` and `DELETE` on an agent's hosted resources.
pub(crate) async fn refuse(caller: Caller) -> Result<(), Fault> {
    caller.require_admin()?;
    let text = "Resources cannot be assigned to agents: each node serves the networks and routers of its servers.";
    Err(Fault::not_implemented(text))
}
