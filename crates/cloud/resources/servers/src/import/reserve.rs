//! Claims capacity for a staged server and its local volumes, so that a lack shows before the downtime.
//!
//! The claim is the server's own, so it counts for its group. The commit that begins the unshelve releases it, and names
//! its node as the destination.

use placement::{Claim, Holder};
use proto::scheduler::v1::SelectRequest;
use store::{Reader, Record, Revision, Txn};
use telemetry::Cx;

use super::request::{ImportedPower, ImportedServer};
use crate::accept::Servers;
use crate::accept::error::AcceptError;
use crate::server::{Server, ServerId};
use crate::step::host_search::HostSearch;
use crate::step::scheduling::{PlacementError, bind, claim_capacity, find_node, no_valid_host};

/// Reserves a node for the server, unless it has one or needs none.
pub async fn reserve(servers: &Servers, cx: &Cx, imported: &ImportedServer) -> Result<(), AcceptError> {
    if imported.power == ImportedPower::Shelved {
        return Ok(());
    }
    let id = imported.id;
    // The members of a group would conflict on its record. The locks also limit the decisions on one state of the hosts.
    let subject = imported.new.group.clone().unwrap_or_else(|| id.to_string());
    let _lock = servers.lock_reservation(Some(subject.as_str())).await;
    let Some(mut request) = servers.view().read(|reader| build_request(reader, id)).await?? else { return Ok(()) };
    let mut last_error = None;
    loop {
        let decision = servers.proposals(cx, request.clone()).await?;
        if decision.hosts.iter().all(|host| request.excluded.contains(host)) {
            let cause = no_valid_host(&decision.refusals, last_error.as_ref());
            return Err(AcceptError::Invalid(format!("{cause}. Add or free a node that meets its needs")));
        }
        for host in decision.hosts {
            let refusal = servers.decide(cx, |reader, txn| {
                let Some((server, revision)) = find_unplaced(reader, id)? else { return Ok(None) };
                match claim(reader, &server, &request, &host) {
                    // Written, so that a concurrent withdrawal sees the claim.
                    Ok(claimed) => txn.merge(claimed).replace(server.key(), revision, server.encode()),
                    Err(error) => return Ok(Some(error.into_failure())),
                };
                Ok(None)
            });
            last_error = refusal.await?;
            if last_error.is_none() {
                return Ok(());
            }
            request.excluded.push(host);
        }
    }
}

fn find_unplaced(reader: &Reader<'_>, id: ServerId) -> Result<Option<(Server, Revision)>, AcceptError> {
    let missing = || AcceptError::NotFound { kind: "Instance", id: id.to_string() };
    let (server, revision) = reader.get::<Server>(&id)?.ok_or_else(missing)?;
    let has_claim = reader.entry(&Claim::key_of(&id.consumer())).is_some();
    Ok((server.is_in_handover() && server.task.is_none() && !has_claim).then_some((server, revision)))
}

fn build_request(reader: &Reader<'_>, id: ServerId) -> Result<Option<SelectRequest>, AcceptError> {
    Ok(find_unplaced(reader, id)?.map(|(server, _)| HostSearch::of(reader, &server, &[]).request))
}

/// Applies the checks of the unshelve, and claims the resources of `request` on `host`.
fn claim(reader: &Reader<'_>, server: &Server, request: &SelectRequest, host: &str) -> Result<Txn, PlacementError> {
    let node = find_node(reader, server, host)?;
    let mut txn = Txn::new();
    bind(reader, server, &node, &mut txn)?;
    txn.merge(claim_capacity(reader, server, &node, &request.resources, Holder::Consumer)?);
    Ok(txn)
}
