//! Rejects removed members as soon as this process learns of their removal.

use std::sync::Arc;

use config::Settings;
use rpc::tls::Credentials;
use world::World;

/// Makes `credentials` reject new connections with removed members and close existing ones. The revocation list is
/// distributed to every process with the configuration.
pub fn refuse_removed(world: &World, settings: &Arc<Settings>, credentials: &Credentials) {
    let revoked = Arc::clone(credentials.revoked());
    settings.follow(world, move |settings| revoked.set(settings.refused()));
}
