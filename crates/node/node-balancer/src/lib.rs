//! The data plane of load balancers: HAProxy and nftables in each balancer's network namespace.
//!
//! - `haproxy`: TCP, HTTP, TLS and PROXY, with their health checks. The processes outlive the agent.
//! - `tls_files`: certificates and private keys.
//! - `udp`: UDP and `allowed_cidrs`, in nftables.
//! - `checks`: the health checks that HAProxy cannot run: PING, and those of UDP pools. `health`: their results.
//! - `instance`: reconciles one balancer; it blocks. `supervisor`: calls it when a process ends or a member fails.
//!
//! Out of scope: the namespace itself, with its devices, addresses and routes.

mod checks;
mod config;
mod haproxy;
mod health;
mod instance;
mod namespace;
mod socket_limit;
mod supervisor;
#[cfg(test)]
mod tests;
mod tls_files;
mod udp;

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::Path;
use std::sync::Arc;

use node_spec::balancer::{BalancerHealth, BalancerId, BalancerSpec, BalancerStats};
use parking_lot::Mutex;
use qemu::{Context, Result, failed, refused};
use world::World;

pub use crate::config::Config;
use crate::instance::Instance;
use crate::namespace::Namespace;
use crate::socket_limit::SocketLimit;
use crate::supervisor::{Callback, Slot, Supervisor};
pub use crate::tls_files::TlsFiles;

/// The load balancers of a node. Calls that change one balancer must not overlap.
///
/// Dropping the last clone ends supervision and the agent's checks; traffic continues.
#[derive(Clone)]
pub struct Balancers {
    world: World,
    config: Arc<Config>,
    on_change: Callback,
    sockets: SocketLimit,
    supervisors: Arc<Mutex<BTreeMap<BalancerId, Supervisor>>>,
}

impl Balancers {
    /// Reads and starts nothing: [`Balancers::ensure`] adopts the balancers that already run.
    pub fn new(world: &World, config: Config) -> Balancers {
        let (on_change, supervisors) = (Callback::default(), Arc::default());
        let sockets = SocketLimit::new(config.check_sockets_max);
        Balancers { world: world.clone(), config: Arc::new(config), on_change, sockets, supervisors }
    }

    /// Calls `on_change`, from any thread, when the result of [`Balancers::health`] has changed.
    pub fn watch(&self, on_change: Arc<dyn Fn(BalancerId) + Send + Sync>) {
        *self.on_change.lock() = Some(on_change);
    }

    /// The files that specs name. The caller stores them before [`Balancers::ensure`], and removes them.
    pub fn tls_files(&self) -> &TlsFiles {
        &self.config.tls_files
    }

    /// Checks that this node can run balancers.
    pub fn probe(&self) -> Result<()> {
        self.config.probe()
    }

    /// Makes a balancer serve `spec` in the network namespace at this path, without dropping a connection. After a
    /// refusal it serves its previous spec.
    pub async fn ensure(&self, spec: &BalancerSpec, namespace: &Path) -> Result<()> {
        spec.validate().map_err(|error| refused!("{error}"))?;
        let namespace = Namespace::open(namespace).context("cannot open the load balancer's namespace")?;
        let slot = {
            let start =
                || Supervisor::start(&self.world, spec.id, Arc::clone(&self.on_change), self.sockets.for_balancer());
            self.supervisors.lock().entry(spec.id).or_insert_with(start).slot()
        };
        let (config, spec) = (Arc::clone(&self.config), Arc::new(spec.clone()));
        slot.change(move |instance| {
            if let Some(running) = instance.as_mut().filter(|running| running.is_in(&namespace)) {
                return running.apply(spec);
            }
            *instance = None;
            *instance = Some(Instance::open(config, namespace, spec)?);
            Ok(())
        })
        .await
    }

    /// Ends a balancer's processes with their connections, and deletes its files. Its rules end with its namespace.
    pub async fn remove(&self, id: BalancerId) -> Result<()> {
        let supervisor = self.supervisors.lock().remove(&id);
        let slot = supervisor.map(|supervisor| supervisor.slot());
        let config = Arc::clone(&self.config);
        qemu::files::off_thread("stop a load balancer", move || {
            // Dropped afterwards, which reaps the processes that have ended by themselves.
            let _instance = slot.and_then(|slot| slot.close());
            haproxy::kill_all(&config, id)
        })
        .await?;
        self.config.cgroups.remove(&self.world, config::cgroup(id)).await?;
        match std::fs::remove_dir_all(self.config.dir_of(id)) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
            removed => removed.context("cannot remove the load balancer's directory"),
        }
    }

    /// The balancers that have files or processes on this node.
    pub fn list(&self) -> Result<Vec<BalancerId>> {
        match qemu::files::ids_in(&self.config.dir) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(Vec::new()),
            ids => ids.context("cannot list the load balancers"),
        }
    }

    /// The health of a balancer that this process has ensured.
    pub fn health(&self, id: BalancerId) -> Option<BalancerHealth> {
        self.slot(id)?.health()
    }

    /// The current statistics of a balancer that this process has ensured.
    pub async fn stats(&self, id: BalancerId) -> Result<BalancerStats> {
        let unknown = move || failed!("load balancer {id} does not run on this node");
        let slot = self.slot(id).ok_or_else(unknown)?;
        slot.run(move |instance| instance.as_mut().ok_or_else(unknown)?.stats()).await
    }

    fn slot(&self, id: BalancerId) -> Option<Arc<Slot>> {
        self.supervisors.lock().get(&id).map(Supervisor::slot)
    }
}
