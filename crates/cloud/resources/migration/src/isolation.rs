//! Failover without a fence device: the node's [lease] is revoked, and its servers in Ceph leave once that has expired.
//!
//! The expiry cuts their guests off from their networks, and their next attachments blocklist those guests in Ceph. Nothing
//! else on the node is stopped, so all other servers stay.

use std::time::Duration;

use coordinator::{StepCx, StepError};
use node_spec::lease;
use node_spec::pool::PoolKind;
use placement::Node;
use planted::Bug;
use proto::agent::v1::RevokeLeaseRequest;
use proto::agent::v1::agent_service_client::AgentServiceClient;
use proto::release::Format;
use servers::fence::Fence;
use servers::local_disks::has_local_data;
use servers::server::Server;
use servers::step::Context;
use store::{DecodeError, Reader, Revision};
use volumes::VolumeRecord;

use crate::compatibility::volumes_of;
use crate::node_plan::{self, Reason, ServerPlan};

/// Covers the election of a monitor.
const REVOCATION_TIMEOUT: Duration = Duration::from_secs(12);
/// The number of nodes that one attempt asks.
const HELPERS_MAX: usize = 3;

/// Whether `node` has a lease that the cell may revoke.
pub fn is_possible(reader: &Reader<'_>, node: &Node) -> bool {
    // A coordinator of the previous release would take an isolation for a power-off.
    node.facts.contains_key(lease::FACT) && store_format::mark::has_format(reader, Format::V5)
}

/// Why `server` must stay on an isolated node.
pub fn find_obstacle(reader: &Reader<'_>, server: &Server) -> Result<Option<String>, DecodeError> {
    let is_in_ceph =
        |volume: &VolumeRecord| volume.pool.as_deref().is_some_and(|pool| PoolKind::of(pool) == PoolKind::Ceph);
    let cause = if has_local_data(server) {
        "it has a disk on its host".to_owned()
    } else if let Some(volume) = volumes_of(reader, server)?.iter().find(|volume| !is_in_ceph(volume)) {
        format!("its volume {} is not in Ceph", volume.id)
    } else if servers::pci::has_devices(reader, server) {
        "its PCI devices could still use the network".to_owned()
    } else {
        return Ok(None);
    };
    Ok(Some(format!("{cause}, so it can leave only a host that is known to be off")))
}

/// Whether an isolation of `node` would evacuate a server. An evacuation that has failed since it was isolated does not count.
pub fn has_candidates(reader: &Reader<'_>, node: &str) -> Result<bool, DecodeError> {
    let since = Fence::or_isolation_of(reader, node)?.map_or(reader.revision(), |(_, revision)| revision);
    let plans = node_plan::plan(reader, node, Reason::Isolation, since.as_u64())?;
    Ok(plans.iter().any(|(.., plan)| matches!(plan, ServerPlan::Migrates(_))))
}

/// The record that permits the evacuation of `server` from `node`.
pub(crate) fn find_fence(
    reader: &Reader<'_>,
    node: &str,
    server: &Server,
) -> Result<Option<(Fence, Revision)>, DecodeError> {
    let Some((fence, revision)) = Fence::or_isolation_of(reader, node)? else { return Ok(None) };
    let is_sufficient = !fence.is_isolation || find_obstacle(reader, server)?.is_none();
    Ok(is_sufficient.then_some((fence, revision)))
}

/// Revokes the lease of `node` through another node, and waits for its expiry. A successor of this coordinator waits again.
pub(crate) async fn end_lease(context: &Context, cx: &StepCx, node: &Node) -> Result<(), StepError> {
    let name = &node.name;
    let cluster = node.facts.get(lease::FACT).ok_or_else(|| StepError::refused(format!("{name} has no lease")))?;
    let others =
        cx.view.read(|reader| reader.all::<Node>().flatten().map(|(other, _)| other).collect::<Vec<_>>()).await?;
    let others = others.iter().filter(|other| other.name != *name && other.facts.get(lease::FACT) == Some(cluster));
    let helpers = others.filter_map(|other| Some((&other.name, context.sessions.target(&other.name)?)));
    let mut failure = "no other node of its Ceph cluster is connected".to_owned();
    for (helper, target) in helpers.take(HELPERS_MAX) {
        let mut request = RevokeLeaseRequest {
            node: name.clone(),
            incarnation: node.incarnation,
            cluster: cluster.clone(),
            signature: None,
        };
        request.signature = dispatch::sign(&context.sessions, cx, helper, &request);
        let call = cx.cx.with_timeout(REVOCATION_TIMEOUT);
        if let Err(status) = AgentServiceClient::new(cx.peers.channel(&target, &call)).revoke_lease(request).await {
            failure = format!("{helper}: {}", rpc::Error::from(status).reason);
            continue;
        }
        if !planted::is(Bug::EvacuatesBeforeExpiry) {
            cx.cx.world().sleep(lease::REVOCATION_WAIT).await;
        }
        return Ok(());
    }
    Err(StepError::retry(format!("the lease of {name} is not revoked, so its servers cannot leave: {failure}")))
}
