//! The Neutron-compatible networking API (v2.0).
//!
//! Handlers are thin: they decode, identify the caller, call one function of the crate `networks`, and encode. Each
//! resource has a module with its response attributes ([`resource`]) and request attributes ([`api::body!`]). Common
//! list handling (filters, fields, sorting, pagination) is in [`list`], and creation, update and deletion in [`edit`].
//!
//! Unsupported extensions are not advertised and their paths return 404. A request that sets one of their attributes is
//! rejected, never ignored.

mod address_group;
mod agent;
mod availability;
mod body;
mod common;
mod discovery;
mod edit;
mod fault;
mod floating;
mod forwarding;
mod gateway;
mod group;
mod hosted;
mod if_match;
mod kinds;
mod list;
mod nested;
mod network;
mod phrases;
mod policy;
mod pool;
mod port;
mod port_delete;
mod provider;
mod qos;
mod qos_rule;
mod quota;
mod resource;
mod router;
mod rule;
mod scope;
mod service;
mod subnet;
mod tags;
#[cfg(test)]
mod tests;
mod trunk;
mod zone;

use std::sync::Arc;

use api::{Dialect, Repeat, Routes, Support};
use names::Directory;
use network_status::Statuses;
use networks::{AddressScope, FloatingIp, Network, Networks, Policy, Port, Router, SecurityGroup, Subnet, SubnetPool};
use servers::Servers;
use store::{CommitHook, Hookable};
use telemetry::Ring;

use crate::availability::Availability;
use crate::rule::Rule;
use crate::service::ServiceProvider;
use crate::zone::Zone;

/// The shared state of this API's handlers.
#[derive(Clone)]
pub struct Networking {
    /// Networks and related resources.
    pub networks: Networks,
    /// The cell's processes, used to show the agents of its nodes.
    pub directory: Arc<Directory>,
    /// The statuses of ports, routers and floating IPs.
    pub statuses: Statuses,
    /// Servers, whose NICs are detached when their ports are deleted.
    pub servers: Servers,
    /// The buffer for trace spans.
    pub ring: Arc<Ring>,
}

impl Hookable for Networking {
    fn with_commit_hook(&self, commit_hook: Option<&Arc<dyn CommitHook>>) -> Networking {
        Networking {
            networks: self.networks.with_commit_hook(commit_hook),
            servers: self.servers.with_commit_hook(commit_hook),
            ..self.clone()
        }
    }
}

/// An authenticated request.
type Call = api::Call<Networking>;

/// The routes under `/network`. The catalog lists that address without a version.
pub fn routes() -> Routes<Networking> {
    Routes::new(Dialect::Neutron)
        .titled("Network")
        .get("/", discovery::versions)
        .get("/v2.0", discovery::resources)
        .get("/v2.0/", discovery::resources)
        .get("/v2.0/extensions", discovery::extensions)
        .get("/v2.0/extensions/{alias}", discovery::extension)
        .get("/v2.0/networks", common::list::<Network>)
        .merge(edit::routes::<Network>())
        .get("/v2.0/subnets", common::list::<Subnet>)
        .merge(edit::routes::<Subnet>())
        .get("/v2.0/subnetpools", common::list::<SubnetPool>)
        .merge(edit::routes::<SubnetPool>())
        .put("/v2.0/subnetpools/{id}/add_prefixes", pool::add_prefixes)
        .put("/v2.0/subnetpools/{id}/remove_prefixes", pool::remove_prefixes)
        .get("/v2.0/address-scopes", common::list::<AddressScope>)
        .merge(edit::routes::<AddressScope>())
        .get("/v2.0/ports", common::list::<Port>)
        .merge(edit::routes_without_delete::<Port>())
        .delete("/v2.0/ports/{id}", port_delete::delete)
        .get("/v2.0/security-groups", group::list::<SecurityGroup>)
        .merge(edit::routes::<SecurityGroup>())
        .get("/v2.0/security-group-rules", group::list::<Rule>)
        .post("/v2.0/security-group-rules", rule::create, Repeat::custom())
        .replay("/v2.0/security-group-rules", rule::replay_create)
        .get("/v2.0/security-group-rules/{id}", common::show::<Rule>)
        .delete("/v2.0/security-group-rules/{id}", rule::delete)
        .merge(address_group::routes())
        .merge(trunk::routes())
        .get("/v2.0/routers", common::list::<Router>)
        .merge(edit::routes::<Router>())
        .put("/v2.0/routers/{id}/add_router_interface", router::add_interface)
        .put("/v2.0/routers/{id}/remove_router_interface", router::remove_interface)
        .put("/v2.0/routers/{id}/add_extraroutes", router::add_routes)
        .put("/v2.0/routers/{id}/remove_extraroutes", router::remove_routes)
        .get("/v2.0/floatingips", common::list::<FloatingIp>)
        .merge(edit::routes::<FloatingIp>())
        .merge(nested::routes::<forwarding::Forwarding>())
        .merge(qos::routes())
        .merge(qos_rule::routes())
        .get("/v2.0/networks/{id}/dhcp-agents", agent::of_network)
        .get("/v2.0/routers/{id}/l3-agents", agent::of_router)
        .get("/v2.0/agents", agent::list)
        .get("/v2.0/agents/{id}", agent::show)
        .put("/v2.0/agents/{id}", agent::update)
        .delete("/v2.0/agents/{id}", agent::delete)
        .is(Support::Refused)
        .get("/v2.0/agents/{id}/dhcp-networks", hosted::networks)
        .post("/v2.0/agents/{id}/dhcp-networks", hosted::refuse, Repeat::harmless())
        .is(Support::Refused)
        .delete("/v2.0/agents/{id}/dhcp-networks/{network}", hosted::refuse)
        .is(Support::Refused)
        .get("/v2.0/agents/{id}/l3-routers", hosted::routers)
        .post("/v2.0/agents/{id}/l3-routers", hosted::refuse, Repeat::harmless())
        .is(Support::Refused)
        .delete("/v2.0/agents/{id}/l3-routers/{router}", hosted::refuse)
        .is(Support::Refused)
        .get("/v2.0/availability_zones", common::list::<Zone>)
        .get("/v2.0/network-ip-availabilities", common::list::<Availability>)
        .get("/v2.0/network-ip-availabilities/{id}", common::show::<Availability>)
        .get("/v2.0/rbac-policies", common::list::<Policy>)
        .post("/v2.0/rbac-policies", policy::create, Repeat::custom())
        .replay("/v2.0/rbac-policies", policy::replay_create)
        .get("/v2.0/rbac-policies/{id}", common::show::<Policy>)
        .put("/v2.0/rbac-policies/{id}", policy::update)
        .delete("/v2.0/rbac-policies/{id}", policy::delete)
        .get("/v2.0/service-providers", common::list::<ServiceProvider>)
        .merge(quota::routes())
        .merge(tags::routes::<Network>())
        .merge(tags::routes::<Subnet>())
        .merge(tags::routes::<SubnetPool>())
        .merge(tags::routes::<Port>())
        .merge(tags::routes::<Router>())
        .merge(tags::routes::<FloatingIp>())
        .merge(tags::routes::<SecurityGroup>())
        .merge(tags::routes::<Rule>())
}
