//! Reserving capacity for future servers.
//!
//! A reservation claims a *slot* for each server, on nodes that the scheduler proposes. Slots that exceed one transaction
//! are claimed and released in [`batches`]; servers can use only a complete reservation. A create request that names the
//! reservation consumes a slot in the commit that accepts it; no usage counter changes. Unused slots are released when
//! the reservation expires.
//!
//! Expiry is exact and needs no polling ([`spawn_expiry()`]): no slot is handed out after the deadline, even with no
//! coordinator running, and each coordinator has one timer, for the next expiry.
//!
//! Quota is not reserved: the create request that consumes a slot charges it.

mod batches;
mod expiry;
mod slots;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use auth::ProjectId;
use placement::{Allocations, Claim, ConsumerId, HolderId, Node};
use proto::scheduler::v1::scheduler_service_client::SchedulerServiceClient;
use proto::scheduler::v1::{SelectRequest, SelectResponse};
use rpc::{Peers, Target};
use store::{DECIDE_TIMEOUT, DecodeError, Reader, Record, Revision, Txn};
use telemetry::Cx;
use tokio::sync::{Mutex, MutexGuard};
use world::{Mono, Wall};

use self::batches::ClaimOutcome;
use self::slots::{CANDIDATES, Candidates};
use super::error::AcceptError;
use super::{Servers, flavors};
use crate::bounds::Bounds;
use crate::flavor::Flavor;
use crate::location::GroupPlacement;
use crate::needs::Needs;
use crate::reservation::{Reservation, ReservationId, ReservationState};
use crate::server::Server;
use store::fields::bytes;

pub use expiry::spawn_expiry;
/// Maximum total duration of a reservation: a year.
const DURATION_MAX: Duration = Duration::from_secs(366 * 86_400);
/// Maximum slots per reservation: each server that uses one rewrites the list of the others.
const SLOTS_MAX: u32 = 2048;

const INTERRUPTED: &str = "The reservation was released before all its capacity was claimed, by an operator or because the \
    claim was too slow. No capacity was reserved: try again.";

/// The locks of this process for its creates from reservations. Several reservations share each.
pub(super) type ReservationLocks = [Mutex<()>; 16];

/// A request to reserve capacity.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NewReservation {
    /// The project whose servers may use it.
    pub project: ProjectId,
    /// A human-readable name.
    pub name: String,
    /// The flavor's id.
    pub flavor: String,
    /// The number of servers.
    pub count: u32,
    /// Whether the servers' root disks are on their hosts; `None`: as `server.root_disk_pool` says.
    pub has_local_root: Option<bool>,
    /// The host traits that the servers' image requires.
    pub traits: Vec<String>,
    /// The hardware properties of the servers' image.
    pub hardware: node_spec::hardware::Properties,
    /// Only in this availability zone.
    pub zone: Option<String>,
    /// Only on this host.
    pub host: Option<String>,
    /// The server group that the servers will be in.
    pub group: Option<GroupPlacement>,
    /// Placement constraints from scheduler hints.
    pub bounds: Bounds,
    /// How long the reservation lasts.
    pub duration: Duration,
}

/// The scheduler of the cell.
#[derive(Clone)]
pub struct Scheduler {
    /// The RPC transport.
    pub peers: Arc<dyn Peers>,
    /// Its address.
    pub target: Target,
}

impl Scheduler {
    /// Nodes that can satisfy `request`, best first. Read-only.
    async fn propose(&self, cx: &Cx, request: SelectRequest) -> Result<SelectResponse, rpc::Error> {
        let mut client = SchedulerServiceClient::new(self.peers.channel(&self.target, cx));
        Ok(client.select(request).await.map_err(rpc::Error::from)?.into_inner())
    }
}

impl Servers {
    /// Reserves capacity for all of the requested servers, or for none.
    ///
    /// # Errors
    /// If the request is invalid, or capacity is insufficient.
    pub async fn reserve(&self, cx: &Cx, new: &NewReservation) -> Result<Reservation, AcceptError> {
        self.reserve_as(cx, new, None).await
    }

    /// The same for `caller`, or else an operator. Only administrators learn the hosts that have refused.
    pub(crate) async fn reserve_as(
        &self,
        cx: &Cx,
        new: &NewReservation,
        caller: Option<&auth::Caller>,
    ) -> Result<Reservation, AcceptError> {
        if new.count == 0 || new.count > SLOTS_MAX {
            return Err(AcceptError::Invalid(format!("a reservation is for 1 to {SLOTS_MAX} servers")));
        }
        if new.duration.is_zero() || new.duration > DURATION_MAX {
            let days = DURATION_MAX.as_secs() / 86_400;
            return Err(AcceptError::Invalid(format!(
                "a reservation must have a positive duration of {days} days at most"
            )));
        }
        let (flavor, _) = self.view().read(|reader| flavors::required(reader, &new.flavor)).await??;
        let excluded = self
            .view()
            .peek_or_fetch(|reader| crate::host_capabilities::list_mismatched_nodes(reader, &flavor))
            .await?;
        crate::numa::check(&flavor, &new.hardware).map_err(AcceptError::Invalid)?;
        crate::pci::check_classes(&flavor).map_err(AcceptError::Invalid)?;
        let needs = self.view().read(|reader| {
            let has_local_root = new.has_local_root.unwrap_or_else(|| config::pools::root_disk_pool(reader).is_none());
            let sized = Flavor { disk_gib: if has_local_root { flavor.disk_gib } else { 0 }, ..flavor.clone() };
            let mut needs = Needs::with_image(&sized, &new.traits, &new.hardware);
            needs.groups.extend(crate::request_groups::of_flavor(&flavor, &new.hardware));
            crate::request_groups::check(&needs.groups).map(|()| needs)
        });
        let needs = needs.await?.map_err(AcceptError::Invalid)?;
        let each = needs.clone();
        if each.resources.is_empty() && each.groups.is_empty() {
            let text = format!(
                "the flavor {} takes nothing of a host's resources, so no capacity can be reserved for it",
                flavor.name
            );
            return Err(AcceptError::Invalid(text));
        }
        let created = cx.world().time().estimate();
        let reservation = Reservation {
            id: ReservationId::random(cx.world()),
            project: new.project.clone(),
            name: new.name.clone(),
            flavor: new.flavor.clone(),
            state: ReservationState::Complete,
            expires: created + new.duration,
            created,
            slots: (0..new.count).map(|_| ConsumerId::random(cx.world())).collect(),
        };
        let group = new.group.clone().unwrap_or_default();
        let request = new.bounds.clone().bind(SelectRequest {
            availability_zone: new.zone.clone().unwrap_or_default(),
            host: new.host.clone().unwrap_or_default(),
            group_policy: group.policy.clone(),
            group_hosts: group.hosts(),
            limit: CANDIDATES,
            subject: bytes(reservation.id.as_uuid()),
            project: new.project.to_string(),
            excluded,
            ..needs.request()
        });
        let mut candidates = Candidates::new(&group, &each, new.count);
        let Err(error) = Box::pin(self.claim_slots(cx, &reservation, &request, &mut candidates, caller)).await else {
            return Ok(reservation);
        };
        // The undo has its own deadline: the request's may be the reason for the failure.
        if let Err(error) = self.release_slots(cx, reservation.id, cx.world().now() + DECIDE_TIMEOUT).await {
            tracing::warn!(reservation = %reservation.id, %error, "could not undo a failed reservation; it will expire");
        }
        Err(error)
    }

    /// Claims all slots of `reservation`. If others take capacity meanwhile, the remaining slots get other hosts.
    async fn claim_slots(
        &self,
        cx: &Cx,
        reservation: &Reservation,
        request: &SelectRequest,
        candidates: &mut Candidates<'_>,
        caller: Option<&auth::Caller>,
    ) -> Result<(), AcceptError> {
        let needs = candidates.needs();
        let mut unclaimed = reservation.slots.clone();
        while !unclaimed.is_empty() {
            let refusals = self.find_hosts(cx, request, candidates, unclaimed.len()).await?;
            let Some(assigned) = candidates.assign(&unclaimed) else {
                let failure =
                    user_error::no_valid_host_together(reservation.slots.len(), candidates.shortage(), &refusals);
                // The text has node names, and the operator's reasons for disabling nodes.
                let is_tenant = caller.is_some_and(|caller| !caller.is_admin());
                let text = if is_tenant { user_error::explain(&failure).to_string() } else { failure.to_string() };
                return Err(AcceptError::Conflict(text));
            };
            let mut pending = assigned.as_slice();
            while !pending.is_empty() {
                let outcome = self.decide(cx, move |reader, txn| {
                    Ok(batches::claim(reader, reservation, needs, pending, cx.world().time().estimate(), txn)?)
                });
                match outcome.await? {
                    ClaimOutcome::Claimed(count) => {
                        candidates.note_claimed(&pending[..count]);
                        pending = &pending[count..];
                    }
                    ClaimOutcome::Shortage { host, free, reason } => {
                        candidates.note_shortage(host, free, reason);
                        break;
                    }
                    ClaimOutcome::Interrupted => return Err(AcceptError::Busy(INTERRUPTED.into())),
                }
            }
            let left: BTreeSet<ConsumerId> = pending.iter().map(|slot| slot.id).collect();
            unclaimed.retain(|slot| left.contains(slot));
        }
        Ok(())
    }

    /// Adds hosts to `candidates` until they suffice for `wanted` slots. If the scheduler has no more, returns its reasons.
    async fn find_hosts(
        &self,
        cx: &Cx,
        request: &SelectRequest,
        candidates: &mut Candidates<'_>,
        wanted: usize,
    ) -> Result<Vec<proto::scheduler::v1::Refusal>, AcceptError> {
        while candidates.needs_hosts(wanted) {
            let excluded = [candidates.proposed(), &request.excluded].concat();
            let SelectResponse { hosts: mut names, refusals, .. } =
                self.proposals(cx, SelectRequest { excluded, ..request.clone() }).await?;
            names.retain(|name| !candidates.proposed().contains(name));
            if names.is_empty() {
                candidates.add(names, Vec::new());
                return Ok(refusals);
            }
            let hosts = self.view().read(|reader| candidates.measure(reader, &names)).await??;
            candidates.add(names, hosts);
        }
        Ok(Vec::new())
    }

    /// The hosts that can satisfy `request`, best first.
    pub(crate) async fn proposals(&self, cx: &Cx, request: SelectRequest) -> Result<SelectResponse, AcceptError> {
        if let Some(scheduler) = &self.scheduler {
            return scheduler.propose(cx, request).await.map_err(|error| {
                tracing::warn!(%error, "the scheduler call failed");
                AcceptError::Busy("The scheduler is unavailable. Nothing was changed: try again in a moment.".into())
            });
        }
        // Without a scheduler, enabled nodes are used in store order.
        let hosts = self.view().read(|reader| {
            let nodes = reader.all::<Node>().filter_map(Result::ok).map(|(node, _)| node);
            let eligible = nodes.filter(|node| node.exclusion().is_none() && !request.excluded.contains(&node.name));
            eligible.map(|node| node.name).collect()
        });
        Ok(SelectResponse { hosts: hosts.await?, ..SelectResponse::default() })
    }

    /// Serializes the creates that use the reservation `id`. Each rewrites its record, so concurrent ones would conflict
    /// until some run out of attempts.
    pub(crate) async fn lock_reservation(&self, id: Option<&str>) -> Option<MutexGuard<'_, ()>> {
        let id: ReservationId = id?.parse().ok()?;
        let at = usize::from(id.as_uuid().as_bytes()[0]) % self.reservation_locks.len();
        // Boxed, so that other creates have a smaller future.
        Some(Box::pin(self.reservation_locks[at].lock()).await)
    }

    /// The number of unused slots in a reservation.
    pub(crate) async fn slots_left(&self, cx: &Cx, id: &str) -> Result<u32, AcceptError> {
        let (reservation, _) = self.view().read(|reader| required(reader, id, cx.world().time().estimate())).await??;
        Ok(u32::try_from(reservation.slots.len()).unwrap_or(u32::MAX))
    }

    /// Sets the reservation's expiry to `expires`. Idempotent.
    ///
    /// # Errors
    /// If the reservation does not exist, or would last too long.
    pub async fn extend_reservation(&self, cx: &Cx, id: &str, expires: Wall) -> Result<Reservation, AcceptError> {
        self.decide(cx, |reader, txn| {
            let now = cx.world().time().estimate();
            let (reservation, revision) = required(reader, id, now)?;
            if !now.is_before(expires) || (reservation.created + DURATION_MAX).is_before(expires) {
                let days = DURATION_MAX.as_secs() / 86_400;
                let text =
                    format!("a reservation must expire in the future, and at most {days} days after it was created");
                return Err(AcceptError::Invalid(text));
            }
            let changed = Reservation { expires, ..reservation };
            txn.replace(changed.key(), revision, changed.encode());
            Ok(changed)
        })
        .await
    }

    /// Releases a reservation's unused slots.
    ///
    /// # Errors
    /// If the reservation does not exist.
    pub async fn release_reservation(&self, cx: &Cx, id: &str) -> Result<(), AcceptError> {
        let parsed = id.parse().map_err(|_| not_found(id))?;
        if self.release_slots(cx, parsed, cx.deadline()).await? { Ok(()) } else { Err(not_found(id)) }
    }

    /// Deletes a reservation in any state, with its slots. Returns whether it existed.
    async fn release_slots(&self, cx: &Cx, id: ReservationId, deadline: Mono) -> Result<bool, AcceptError> {
        let mut has_begun = false;
        loop {
            let released = self.view().decide_until(deadline, |reader, txn| {
                let Some(found) = reader.get::<Reservation>(&id)? else { return Ok::<_, AcceptError>(None) };
                Ok(Some(batches::release(reader, found, cx.world().time().estimate(), txn)?))
            });
            match released.await?.value {
                Some(true) => return Ok(true),
                Some(false) => has_begun = true,
                // A coordinator may have released the rest.
                None => return Ok(has_begun),
            }
        }
    }
}

fn not_found(id: &str) -> AcceptError {
    AcceptError::NotFound { kind: "Reservation", id: id.to_owned() }
}

/// A complete reservation that has not expired at `now`.
fn required(reader: &Reader<'_>, id: &str, now: Wall) -> Result<(Reservation, Revision), AcceptError> {
    let parsed: ReservationId = id.parse().map_err(|_| not_found(id))?;
    let found = reader.get::<Reservation>(&parsed)?.filter(|(reservation, _)| now.is_before(reservation.expires));
    let (reservation, revision) = found.ok_or_else(|| not_found(id))?;
    match reservation.state {
        ReservationState::Complete => Ok((reservation, revision)),
        ReservationState::Claiming => Err(AcceptError::Conflict(format!(
            "The reservation {id} is still claiming its capacity. Try again when it is complete."
        ))),
        ReservationState::Releasing => Err(not_found(id)),
    }
}

/// Adds to `txn` the transfer of a slot of reservation `id` to the operation that builds the new server.
pub(crate) fn consume_slot(
    reader: &Reader<'_>,
    id: &str,
    server: &Server,
    operation: HolderId,
    now: Wall,
    txn: &mut Txn,
) -> Result<(), AcceptError> {
    let (mut reservation, revision) = required(reader, id, now)?;
    if reservation.project != server.project {
        return Err(not_found(id));
    }
    crate::pci::refuse_reservation(reader, &server.nics).map_err(AcceptError::Invalid)?;
    let mut at = None;
    for (number, slot) in reservation.slots.iter().enumerate().rev() {
        if slot_matches(reader, *slot, server)? {
            at = Some(number);
            break;
        }
    }
    let slot = at.map(|at| reservation.slots.remove(at)).ok_or_else(|| {
        AcceptError::Conflict(format!(
            "The reservation {id} has no capacity in the requested availability zone or on the requested host, or \
             its hosts lack the server's provider networks."
        ))
    })?;
    let (project, user) = (server.project.to_string(), server.user.to_string());
    let own = Claim::of_operation(server.id.consumer(), operation, Allocations::new(), project, user);
    let taken = placement::claim::transfer(reader, slot, &own, txn)?;
    if taken.is_none_or(|claim| {
        claim.ungrouped() != server.resources() || !claim.has_groups(&server.request_groups(reader))
    }) {
        let text =
            format!("The reservation {id} is for servers of the size that the flavor {} had.", reservation.flavor);
        return Err(AcceptError::Invalid(text));
    }
    match reservation.slots.is_empty() {
        true => txn.remove(reservation.key(), revision),
        false => txn.replace(reservation.key(), revision, reservation.encode()),
    };
    Ok(())
}

/// Whether the slot is in the requested zone, on the requested host, and connected to the server's networks.
fn slot_matches(reader: &Reader<'_>, slot: ConsumerId, server: &Server) -> Result<bool, DecodeError> {
    let uplinks = crate::uplinks::of_server(reader, server)?;
    if server.zone.is_none() && server.requested_host.is_none() && uplinks.is_empty() {
        return Ok(true);
    }
    let claim = reader.get::<Claim>(&slot)?;
    let node = claim.map(|(claim, _)| claim.node(reader)).transpose()?.flatten();
    Ok(node.is_some_and(|node| {
        server.zone.as_ref().is_none_or(|zone| node.zone == *zone)
            && server.requested_host.as_ref().is_none_or(|host| node.name == *host)
            && uplinks.check(reader, &node).is_ok()
    }))
}
