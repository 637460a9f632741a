//! Plans the collection of a bundle from this host, for `mainstay bundle` and for the console.

mod host;

use std::sync::Arc;
use std::time::Duration;

use bundle::Plan;
use pki::{Identity, Role};
use rpc::tls::{Credentials, TlsPeers};
use rpc::{Channel, Peers, Target};
use telemetry::Cx;
use world::{Wall, World};

use super::{RELEASE, membership};
use crate::home::Home;

/// `caller` is the certificate with which other processes are asked, or the reason why this host has none.
pub async fn of(
    world: &World,
    home: &Home,
    caller: anyhow::Result<(Identity, Credentials)>,
    since: Wall,
    server: Option<String>,
    timeout: Duration,
) -> Plan {
    let local = host::processes(world, home);
    let mut instances = membership::bootstrap(home, &[]).unwrap_or_default();
    // A process that cannot open the store is not noted anywhere else.
    for Target { role, endpoint, .. } in local.iter().map(|process| &process.target) {
        if [Role::Control, Role::Liveness].contains(role) {
            add_instance(&mut instances, endpoint);
        }
    }
    let peers = caller.and_then(|(identity, credentials)| SingleUsePeers::of(world, identity, credentials));
    Plan {
        cell: home.cell.name.clone(),
        release: RELEASE.to_owned(),
        since,
        server,
        timeout,
        peers: peers.map_err(|error| format!("{error:#}")),
        instances,
        host: host::files(world, home, &local).await,
        local,
    }
}

/// Adds the liveness instance at `endpoint`, unless it is known.
pub fn add_instance(instances: &mut Vec<Target>, endpoint: &str) {
    if !endpoint.is_empty() && instances.iter().all(|known| known.endpoint != endpoint) {
        instances.push(Target { endpoint: endpoint.to_owned(), ..Target::any(Role::Liveness) });
    }
}

/// Opens a connection for each call, so that thousands of nodes do not leave thousands of connections open.
struct SingleUsePeers {
    world: World,
    identity: Identity,
    credentials: Credentials,
    /// Shows that the credentials are usable.
    shared: Arc<TlsPeers>,
}

impl SingleUsePeers {
    fn of(world: &World, identity: Identity, credentials: Credentials) -> anyhow::Result<Arc<dyn Peers>> {
        let shared = TlsPeers::new(world, identity.clone(), &credentials)?;
        Ok(Arc::new(SingleUsePeers { world: world.clone(), identity, credentials, shared }))
    }
}

impl Peers for SingleUsePeers {
    fn channel(&self, target: &Target, cx: &Cx) -> Channel {
        let fresh = TlsPeers::new(&self.world, self.identity.clone(), &self.credentials);
        fresh.as_ref().unwrap_or(&self.shared).channel(target, cx)
    }
}
