//! The services behind `mainstay keys`, in a process that uses the store.

use std::sync::Arc;

use pki::Role;
use tonic::service::Routes;

use super::Process;
use super::base::Base;
use crate::process::keys::{KeyringFollower, process_service};

/// Fetches the secrets keys that this host has missed. It precedes every role that uses them.
pub(super) async fn follow_keyring(process: &Process) -> Arc<KeyringFollower> {
    let Base { plan, ring, membership, health, .. } = &process.base;
    KeyringFollower::start(&plan.home, &process.view, ring, membership, health).await
}

/// Adds the services to `routes`.
pub(super) fn add_services(process: &Process, follower: Arc<KeyringFollower>, routes: Routes) -> Routes {
    let Base { world, plan, membership, .. } = &process.base;
    let routes = routes.add_service(process_service(world, &plan.home, Some(follower)));
    if !plan.has(Role::Api) && !plan.has(Role::Coordinator) {
        return routes;
    }
    routes.add_service(operator::key_rotation::service(operator::key_rotation::Context {
        world: world.clone(),
        view: Arc::clone(&process.view),
        vault: plan.home.vault(),
        directory: Arc::clone(&membership.directory),
        peers: Arc::clone(&membership.peers),
        audit: process.audit.clone(),
    }))
}
