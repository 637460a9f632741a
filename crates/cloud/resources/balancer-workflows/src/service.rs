//! The service that the API calls.

mod import;
mod restore;

use std::sync::Arc;

use balancers::tls::Contents;
use balancers::tls_file::FileWriter;
use balancers::{AcceptedChange, Balancer, BalancerError, Request};
use dispatch::Owners;
use names::{Directory, Status};
use networks::{NetError, Picks, Plan, Requester};
use node_spec::BalancerStats;
use pki::Role;
use proto::coordinator::v1::ReadBalancerStatsRequest;
use proto::coordinator::v1::balancer_stats_service_client::BalancerStatsServiceClient;
use rpc::{Peers, Target, Verdict};
use secrets::{SecretsKeys, Vault};
use store::{CommitHook, Hookable, Reader, Txn, View, Writer};
use telemetry::Cx;

use crate::operation::{self, Intent};
use crate::stale::bytes;

/// Accepts requests about load balancers. Cloning is cheap.
#[derive(Clone)]
pub struct Balancers {
    view: Writer,
    picks: Picks,
    owners: Owners,
    vault: Vault,
    cell: Option<(Arc<dyn Peers>, Arc<Directory>)>,
    /// Serializes restores: those of a pool's members all replace one record, so concurrent ones would only conflict.
    restores: Arc<tokio::sync::Mutex<()>>,
}

impl Balancers {
    /// Requests are accepted against `view`, and their operations are assigned to `owners`. `picks` are those of the
    /// process's `Networks`.
    pub fn new(view: &Arc<View>, picks: &Picks, owners: &Owners, vault: Vault) -> Balancers {
        Balancers {
            view: Writer::new(view),
            picks: picks.clone(),
            owners: owners.clone(),
            vault,
            cell: None,
            restores: Arc::default(),
        }
    }

    /// Lets it read statistics through the coordinators, and the liveness of nodes.
    #[must_use]
    pub fn connected(self, peers: &Arc<dyn Peers>, directory: &Arc<Directory>) -> Balancers {
        Balancers { cell: Some((Arc::clone(peers), Arc::clone(directory))), ..self }
    }

    /// Whether a load balancer has a node whose host is not known to be unreachable. It serves without the agent.
    pub fn is_reachable(&self, balancer: &Balancer) -> bool {
        balancer.node.as_deref().is_some_and(|node| {
            let listing = self.cell.as_ref().and_then(|(_, directory)| directory.get(Role::Agent, node));
            !listing.is_some_and(|listing| matches!(listing.status, Status::Unreachable { .. }))
        })
    }

    /// The view that this reads.
    pub fn view(&self) -> &Arc<View> {
        &self.view
    }

    /// Reads a state that is at least as new as this call.
    pub async fn read<T>(&self, read: impl Fn(&Reader<'_>) -> Result<T, BalancerError>) -> Result<T, BalancerError> {
        self.view.read(read).await?
    }

    /// Commits a change that no node needs, such as a quota.
    pub async fn decide<T>(
        &self,
        cx: &Cx,
        decide: impl Fn(&Reader<'_>, &mut Txn) -> Result<T, BalancerError>,
    ) -> Result<T, BalancerError> {
        Ok(self.view.decide_until(cx.deadline(), decide).await?.value)
    }

    /// Commits a request together with the operation that applies it. Only administrators may request a failover.
    pub async fn change(
        &self,
        cx: &Cx,
        requester: &Requester,
        request: &Request,
    ) -> Result<AcceptedChange, BalancerError> {
        self.commit(cx, requester, request, &Contents::new()).await
    }

    /// The same for a request that was [unresolved](BalancerError::Unresolved), with the contents of its references.
    pub async fn change_resolved(
        &self,
        cx: &Cx,
        requester: &Requester,
        request: &Request,
        contents: &Contents,
    ) -> Result<AcceptedChange, BalancerError> {
        let writer = FileWriter { world: cx.world(), vault: &self.vault };
        loop {
            // Without the commit hook: the idempotency record belongs to the change itself.
            let staged = self.view().decide_until(cx.deadline(), |reader, txn| {
                let mut plan = Plan::new(reader, cx.world(), &self.picks, requester);
                balancers::decide(&mut plan, cx.world(), request, contents)?.stage_files(reader, txn, writer)
            });
            if !staged.await?.value {
                return self.commit(cx, requester, request, contents).await;
            }
        }
    }

    async fn commit(
        &self,
        cx: &Cx,
        requester: &Requester,
        request: &Request,
        contents: &Contents,
    ) -> Result<AcceptedChange, BalancerError> {
        let writer = FileWriter { world: cx.world(), vault: &self.vault };
        let decided = self.view.decide_until(cx.deadline(), |reader, txn| {
            let mut plan = Plan::new(reader, cx.world(), &self.picks, requester);
            let draft = balancers::decide(&mut plan, cx.world(), request, contents)?;
            let entry = draft.to_bin_entry(cx.world(), reader, request);
            let accepted = draft.write(&mut plan, writer)?;
            let balancer = &accepted.tree.balancer;
            let intent = if balancer.deleting {
                Intent::Delete
            } else if !matches!(request, Request::Failover(_)) {
                Intent::Apply
            } else if requester.admin {
                Intent::Failover { epoch: balancer.epoch, recreates: true }
            } else {
                return Err(BalancerError::Forbidden("Only an administrator may fail over a load balancer.".into()));
            };
            // The picked address stays reserved in this process until the commit completes.
            let (planned, picked) = plan.finish();
            *txn = planned;
            operation::begin(cx, reader, txn, &self.owners, (balancer.id, intent))?;
            if let Some(entry) = entry {
                // The entry may copy private keys, whose secrets key must not be retired meanwhile.
                SecretsKeys::depend_on(reader, txn)?;
                recycle_bin::retain(reader, txn, &entry);
            }
            Ok((accepted, picked))
        });
        Ok(decided.await?.value.0)
    }

    /// The traffic of a load balancer since it was placed on its node.
    pub async fn stats(&self, cx: &Cx, balancer: &Balancer) -> Result<BalancerStats, BalancerError> {
        let Some(node) = balancer.node.clone().filter(|_| balancer.applied_generation > 0) else {
            return Ok(BalancerStats::default());
        };
        let unavailable = |reason: String| {
            tracing::info!(balancer = %balancer.id, reason, "cannot read the statistics of a load balancer");
            let text = format!("The host of the load balancer {} does not respond. Try again later.", balancer.id);
            BalancerError::Network(NetError::Busy(text))
        };
        let Some((peers, _)) = &self.cell else { return Err(unavailable("no coordinator is known".to_owned())) };
        let mut client = BalancerStatsServiceClient::new(peers.channel(&Target::any(Role::Coordinator), cx));
        let request = ReadBalancerStatsRequest { balancer: bytes(balancer.id.as_uuid()), node };
        match client.read_balancer_stats(request).await.map_err(rpc::Error::from) {
            Ok(response) => BalancerStats::try_from(response.into_inner().stats.unwrap_or_default())
                .map_err(|error| unavailable(error.to_string())),
            // The node does not run it yet.
            Err(error) if error.verdict == Verdict::No => Ok(BalancerStats::default()),
            Err(error) => Err(unavailable(error.reason)),
        }
    }
}

impl Hookable for Balancers {
    fn with_commit_hook(&self, commit_hook: Option<&Arc<dyn CommitHook>>) -> Balancers {
        Balancers { view: self.view.with_commit_hook(commit_hook), ..self.clone() }
    }
}
