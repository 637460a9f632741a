//! The compute API, compatible with Nova v2.1 with microversions.
//!
//! Handlers are thin: each decodes the request, identifies the caller, calls one function of the cloud layer, and
//! encodes the result. [`discovery`] is served at `/compute`, [`routes`] at `/compute/v2.1`.
//!
//! Bodies and queries are declared as data ([`api::body!`], [`api::Parameters`]): the same declaration checks a request and
//! describes it at `/openapi.json`.
//!
//! Images, networks, floating IPs and security groups are proxied for the microversions that had them
//! ([`images_proxy`], [`networks_proxy`], [`floating_proxy`], [`security_groups`], [`volumes_proxy`]). Unsupported
//! actions return 501, never a false success.

mod aggregates;
mod audit_log;
mod body_types;
mod common;
mod extensions;
mod fault;
mod flavors;
mod floating_proxy;
mod groups;
mod hypervisors;
mod images_proxy;
mod keypairs;
mod metadata;
mod networks_proxy;
mod presence;
mod quotas;
mod refused;
mod security_groups;
mod servers;
mod services;
mod unsupported;
mod usage;
mod versions;
mod volumes_proxy;
mod zones;

#[cfg(test)]
mod tests;

use std::sync::Arc;

use ::keypairs::KeyPairs;
use ::servers::Servers;
use api::{Dialect, Microversion, Routes};
use identity::Identity;
use images::Images;
use migration::Migrations;
use names::Directory;
use networks::Networks;
use nodes::Hosts;
use store::{CommitHook, Hookable, View};
use telemetry::Ring;
use volumes::Volumes;
use world::World;

/// The oldest microversion, used for clients that name none.
pub const VERSION_MIN: Microversion = Microversion(2, 1);
/// The newest microversion whose semantics hold for everything served here.
pub const VERSION_MAX: Microversion = Microversion(2, 96);

/// The shared state of all handlers. Share it in an [`Arc`].
#[derive(Clone)]
pub struct Compute {
    /// Servers and their related resources.
    pub servers: Servers,
    /// Migrations and resizes.
    pub migrations: Migrations,
    /// Restores deleted servers; `None` in a process without the recycle bin.
    pub undos: Option<undo::Undos>,
    /// Key pairs.
    pub key_pairs: KeyPairs,
    /// Hosts and aggregates.
    pub hosts: Hosts,
    /// Images, for snapshots.
    pub images: Arc<Images>,
    /// Networks, for addresses.
    pub networks: Networks,
    /// Volumes, for attachments.
    pub volumes: Volumes,
    /// Projects and their users, for quotas and usage.
    pub identity: Arc<Identity>,
    /// The view that all of them read.
    pub view: Arc<View>,
    /// The world of this process.
    pub world: World,
    /// The buffer for trace spans.
    pub ring: Arc<Ring>,
    /// How other processes are reached.
    pub peers: Arc<dyn rpc::Peers>,
    /// Where coordinators are found.
    pub coordinator: rpc::Target,
    /// The directory of running processes.
    pub directory: Arc<Directory>,
}

impl Hookable for Compute {
    fn with_commit_hook(&self, commit_hook: Option<&Arc<dyn CommitHook>>) -> Compute {
        Compute {
            servers: self.servers.with_commit_hook(commit_hook),
            migrations: self.migrations.with_commit_hook(commit_hook),
            key_pairs: self.key_pairs.with_commit_hook(commit_hook),
            hosts: self.hosts.with_commit_hook(commit_hook),
            images: self.images.with_commit_hook(commit_hook),
            networks: self.networks.with_commit_hook(commit_hook),
            volumes: self.volumes.with_commit_hook(commit_hook),
            identity: self.identity.with_commit_hook(commit_hook),
            undos: self.undos.as_ref().map(|undos| undos.with_commit_hook(commit_hook)),
            ..self.clone()
        }
    }
}

/// The versions, without a token: for `/compute`.
pub fn discovery() -> Routes<Arc<Compute>> {
    Routes::new(Dialect::Nova).get("/", versions::all)
}

/// The API: for `/compute/v2.1`.
pub fn routes() -> Routes<Arc<Compute>> {
    Routes::new(Dialect::Nova)
        .microversions("compute", VERSION_MIN, VERSION_MAX)
        .titled("Compute")
        .get("/", versions::show_requested)
        .get("/versions/{id}", versions::show)
        .merge(servers::routes())
        .merge(flavors::routes())
        .merge(keypairs::routes())
        .merge(groups::routes())
        .merge(aggregates::routes())
        .merge(zones::routes())
        .merge(hypervisors::routes())
        .merge(services::routes())
        .merge(quotas::routes())
        .merge(usage::routes())
        .merge(audit_log::routes())
        .merge(extensions::routes())
        .merge(images_proxy::routes())
        .merge(networks_proxy::routes())
        .merge(floating_proxy::routes())
        .merge(volumes_proxy::routes())
        .merge(security_groups::routes())
        .merge(unsupported::routes())
        .refusing("", refused::ALL)
}
