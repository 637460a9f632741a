//! The lifetime of load balancers' certificates and private keys on a node.
//!
//! They arrive beside a command, and bypass the core, so no log entry or recording can contain them. The driver stores
//! them until neither the core nor a pending command needs them. A boot loses them: the balancer's report then asks for
//! a new command.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use agent_core::Core;
use driver::balancer::{TlsFile, TlsFileId};
use driver::{BalancerId, BalancerPlacement, DriverError, Network};

/// Identifies the newest command that the core has accepted for a balancer.
#[derive(Clone, Copy, PartialEq, Eq)]
struct AcceptedCommand {
    placement: BalancerPlacement,
    generation: u64,
}

impl AcceptedCommand {
    fn find(core: &Core, balancer: BalancerId) -> Option<AcceptedCommand> {
        let logged = core.find_balancer(balancer)?;
        Some(AcceptedCommand { placement: logged.placement, generation: logged.generation })
    }
}

/// The TLS files that a node's driver stores.
pub(crate) struct TlsFileTable {
    network: Arc<dyn Network>,
    stored: BTreeMap<BalancerId, BTreeSet<TlsFileId>>,
    /// The balancers that lacked files when the agent started.
    incomplete: BTreeMap<BalancerId, AcceptedCommand>,
}

impl TlsFileTable {
    /// Compares the files of the previous agent with the needs of `core`.
    pub(crate) fn open(network: &Arc<dyn Network>, core: &Core) -> TlsFileTable {
        let found = network.list_tls_files().unwrap_or_else(|error| {
            tracing::warn!(%error, "the TLS files of load balancers count as lost");
            BTreeSet::new()
        });
        let mut incomplete = BTreeMap::new();
        for balancer in core.balancer_statuses().into_iter().map(|status| status.balancer) {
            if core.list_needed_tls_files(balancer).into_iter().any(|file| !found.contains(&(balancer, file))) {
                incomplete.extend(AcceptedCommand::find(core, balancer).map(|command| (balancer, command)));
            }
        }
        let mut stored = BTreeMap::<BalancerId, BTreeSet<TlsFileId>>::new();
        for (balancer, file) in found {
            stored.entry(balancer).or_default().insert(file);
        }
        TlsFileTable { network: Arc::clone(network), stored, incomplete }
    }

    /// Whether a balancer needs a new command. A resent one does not suffice: it may already have failed for lack of the
    /// files, and would get the same answer.
    pub(crate) fn is_incomplete(&self, core: &Core, balancer: BalancerId) -> bool {
        self.incomplete.get(&balancer).is_some_and(|command| AcceptedCommand::find(core, balancer) == Some(*command))
    }

    pub(crate) fn store(&mut self, balancer: BalancerId, files: &[TlsFile]) -> Result<(), DriverError> {
        for file in files {
            // First, since a failure may leave a part of it.
            self.stored.entry(balancer).or_default().insert(file.id);
            self.network.store_tls_file(balancer, file)?;
        }
        Ok(())
    }

    /// Removes the files that `core` does not need, except those of balancers with a pending command.
    pub(crate) fn prune(&mut self, core: &Core, has_command: impl Fn(BalancerId) -> bool) {
        for (balancer, files) in self.stored.iter_mut().filter(|(balancer, _)| !has_command(**balancer)) {
            for file in &*files - &core.list_needed_tls_files(*balancer) {
                match self.network.remove_tls_file(*balancer, file) {
                    Ok(()) => drop(files.remove(&file)),
                    Err(error) => tracing::warn!(%balancer, %error, "an unused TLS file remains until the next change"),
                }
            }
        }
        self.stored.retain(|_, files| !files.is_empty());
    }

    /// The balancers that have files.
    pub(crate) fn list_balancers(&self) -> impl Iterator<Item = BalancerId> {
        self.stored.keys().copied()
    }
}
