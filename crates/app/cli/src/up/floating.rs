//! The first server's floating IP, and the router that connects the server's network to the external one.

use anyhow::Context;
use serde_json::{Value, json};

use super::api::{Api, Service, text_at};
use super::first::{NAME, NETWORK};

/// The name of the router.
const ROUTER: &str = "router";

/// Connects the shared network to the external one. Reuses the router that already has the shared network's gateway
/// address, if any.
pub fn router(api: &Api, external: &str) -> anyhow::Result<()> {
    let network = first_of(api, "networks", &format!("name={NETWORK}"))?;
    let network = text_at(&network.with_context(|| format!("the cell has no network {NETWORK}"))?, "/id")?;
    let subnet = first_of(api, "subnets", &format!("network_id={network}&ip_version=4"))?;
    let subnet = subnet.with_context(|| format!("the network {NETWORK} has no IPv4 subnet"))?;
    let gateway = text_at(&subnet, "/gateway_ip")?;
    let query = format!("network_id={network}&device_owner=network:router_interface&fixed_ips=ip_address%3D{gateway}");
    let router = match first_of(api, "ports", &query)? {
        Some(port) => text_at(&port, "/device_id")?,
        None => {
            let router = own_router(api)?;
            let interface = json!({ "subnet_id": text_at(&subnet, "/id")? });
            api.put(Service::Network, &format!("/routers/{router}/add_router_interface"), &interface)?;
            router
        }
    };
    let shown = api.get(Service::Network, &format!("/routers/{router}"))?;
    if shown["router"]["external_gateway_info"].is_null() {
        let gateway = json!({ "router": { "external_gateway_info": { "network_id": external } } });
        api.put(Service::Network, &format!("/routers/{router}"), &gateway)?;
    }
    Ok(())
}

/// The project's router named `ROUTER`, which is created unless it exists.
fn own_router(api: &Api) -> anyhow::Result<String> {
    match first_of(api, "routers", &format!("name={ROUTER}&project_id={}", api.project))? {
        Some(router) => text_at(&router, "/id"),
        None => {
            let created = api.post(Service::Network, "/routers", &json!({ "router": { "name": ROUTER } }))?;
            text_at(&created, "/router/id")
        }
    }
}

/// The server's floating IP: its current one, else an unassociated one from an earlier first server, else a new one.
pub fn address(api: &Api, external: &str, server: &str) -> anyhow::Result<String> {
    let port = first_of(api, "ports", &format!("device_id={server}"))?.context("the server has no port")?;
    let port = text_at(&port, "/id")?;
    if let Some(own) = first_of(api, "floatingips", &format!("port_id={port}"))? {
        return text_at(&own, "/floating_ip_address");
    }
    let ours = format!("/floatingips?floating_network_id={external}&description={NAME}&project_id={}", api.project);
    let ours = api.get(Service::Network, &ours)?;
    let unassociated =
        ours["floatingips"].as_array().into_iter().flatten().find(|floating| floating["port_id"].is_null());
    let answer = match unassociated {
        Some(floating) => {
            let association = json!({ "floatingip": { "port_id": port } });
            api.put(Service::Network, &format!("/floatingips/{}", text_at(floating, "/id")?), &association)?
        }
        None => {
            let new = json!({ "floatingip": {
                "floating_network_id": external, "port_id": port, "description": NAME,
            }});
            api.post(Service::Network, "/floatingips", &new)?
        }
    };
    text_at(&answer, "/floatingip/floating_ip_address")
}

/// The first resource of a kind that matches the query.
fn first_of(api: &Api, kind: &str, query: &str) -> anyhow::Result<Option<Value>> {
    let found = api.get(Service::Network, &format!("/{kind}?{query}"))?;
    Ok(found[kind].get(0).cloned())
}
