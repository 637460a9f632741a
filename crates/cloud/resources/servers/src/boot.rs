//! Boots a server. The step order is the contract: claim everything, then build, then activate.
//!
//! `Claim` (store): capacity on one node, addresses and ports, in one manifest. A server with many NICs needs several:
//! first the capacity, then its ports in NIC order. `Build` (call): everything on that node. `Activate` (store):
//! ACTIVE, control passes to the user. If a node rejects the command, or it could not be sent, the next node is tried;
//! after an unknown outcome the boot waits until the node has answered.
//!
//! A boot restored from a backup adopts the guest on its node, but starts nothing: it may have continued after the
//! backup, on that node or another, and a server must not be built on two. So it makes no new claim, and sends no
//! command to a node without the guest; the server goes into error, and its owner deletes it.
//!
//! Undo needs no log: `Build` is undone by the command that destroys the guest, however much of it exists; `Claim` by
//! releasing everything that the server's claims name.

pub(crate) mod accept;
mod copied_disks;
pub(crate) mod disk_requests;
pub(crate) mod files;
mod from_backup;
mod further_volumes;
mod image_mappings;
pub(crate) mod nics;
pub(crate) mod request;
pub(crate) mod resolve;
mod root_disk;
mod security;

use std::ops::ControlFlow;
use std::sync::Arc;

use async_trait::async_trait;
use coordinator::{
    Advance, Conclusion, Effect, Outcome, STEP_OPS_MAX, Step, StepCx, StepError, StepTime, UndoableStep, Workflow,
};
use dispatch::VERSION;
use node_spec::{Failure, FailureCode, failure};
use placement::{Claim as CapacityClaim, Node};
use planted::Bug;
use proto::agent::v1::perform_request::Action;
use proto::compute::state::v1::ServerOperationState;
use store::{Reader, Record, Txn};
use volumes::allocation::KeySource;

use crate::accept::charge::{refund, refund_ports};
use crate::backup_manifest::BackupNic;
use crate::deleted::record_deletion;
use crate::operation::{BOOT, BOOT_ADDING_VOLUMES, BOOT_WITH_VOLUMES};
use crate::server::{Fault, Server, ServerId, State, Task};
use crate::step::build::GuestBuild;
use crate::step::host_search::HostSearch;
use crate::step::scheduling::{NODES_TRIED_MAX, PlacementError, bind};
use crate::step::{self, Context, disks};

/// The position of [`Claim`] in the version [`BOOT_ADDING_VOLUMES`].
const CLAIM_AFTER_VOLUMES: usize = 1;

/// The workflow in each of its versions.
pub(crate) fn workflows(context: &Context) -> Vec<Workflow> {
    let plain = (VERSION..=BOOT_WITH_VOLUMES).map(|version| {
        let claim = Claim { context: context.clone(), adds_volumes: false };
        Workflow::builder(BOOT, version)
            .undoable(claim)
            .undoable(Build { context: context.clone(), claim_step: 0 })
            .step(Activate)
            .build(BootConclusion)
    });
    let adding_volumes = Workflow::builder(BOOT, BOOT_ADDING_VOLUMES)
        .undoable(further_volumes::AddVolumes)
        .undoable(Claim { context: context.clone(), adds_volumes: true })
        .undoable(Build { context: context.clone(), claim_step: CLAIM_AFTER_VOLUMES })
        // Many volumes are activated in several commits.
        .no_return()
        .step(Activate)
        .build(BootConclusion);
    plain.chain([adding_volumes]).collect()
}

/// Why a boot that was restored from a backup fails.
fn describe_restore() -> Failure {
    failure!(
        CloudRestoredDuringBuild,
        "the cell was restored from a backup that was taken while this server was being built: delete it, and create it again"
    )
}

struct Claim {
    context: Context,
    /// Whether the version is [`BOOT_ADDING_VOLUMES`], whose input may also have the security of each NIC.
    adds_volumes: bool,
}

#[async_trait]
impl UndoableStep<ServerOperationState> for Claim {
    const NAME: &'static str = "claim manifest";
    const EFFECT: Effect = Effect::Store;

    async fn run(&self, cx: &StepCx, state: &mut ServerOperationState) -> Result<Advance, StepError> {
        let id = step::subject(cx)?;
        if cx.restored {
            return Err(StepError::refused(describe_restore()));
        }
        if state.excluded.len() >= NODES_TRIED_MAX {
            return Err(StepError::refused(step::last_error(state).unwrap_or_default()));
        }
        let (server, start) = cx.read_own_writes(|reader| self.start(cx, reader, id, state)).await??;
        // Several batches of volumes are released only by an undo. Here, each run would allocate the last one again.
        let has_batches = self.adds_volumes && !state.node.is_empty();
        let leave_node = |reason| StepError::Failed { reason, clean: false, resume: Some(CLAIM_AFTER_VOLUMES) };
        match start {
            ClaimStart::Unclaimed(search) => {
                let claim = |reader: &Reader<'_>, host: &str| self.manifest(cx, reader, &server, host);
                Ok(search.run(&self.context, cx, claim).await?.apply(cx, state))
            }
            ClaimStart::Claimed(Ok(manifest)) => Ok(manifest.apply(cx, state)),
            ClaimStart::Claimed(Err(PlacementError::Final(error))) => Err(error),
            ClaimStart::Claimed(Err(error)) if has_batches => Err(leave_node(error.into_failure())),
            // Release the existing claim, then schedule it like any other server.
            ClaimStart::Claimed(Err(_)) => {
                let (Advance::Done(txn) | Advance::Again(txn)) = cx.view.read(|reader| release(reader, id)).await??;
                Ok(Advance::Again(txn))
            }
        }
    }

    async fn undo(&self, cx: &StepCx, state: &mut ServerOperationState) -> Result<Advance, StepError> {
        let id = step::subject(cx)?;
        let released = cx.view.read(|reader| release(reader, id)).await??;
        step::leave_node(cx, state);
        Ok(released)
    }
}

/// The point from which a server's claim continues.
enum ClaimStart {
    /// It has no claim yet.
    Unclaimed(Box<HostSearch>),
    /// Its capacity was claimed on acceptance, or by an earlier part of its manifest. This is the next part.
    Claimed(Result<Manifest, PlacementError>),
}

impl Claim {
    fn start(
        &self,
        cx: &StepCx,
        reader: &Reader<'_>,
        id: ServerId,
        state: &ServerOperationState,
    ) -> Result<(Arc<Server>, ClaimStart), StepError> {
        let found = reader.shared::<Server>(&id)?;
        let (server, _) =
            found.ok_or_else(|| StepError::refused(failure!(ServerNotFound, "the server no longer exists")))?;
        if let Some(other) = server.hints.pending_server(reader)? {
            let reason = format!("the server {other}, which its scheduler hints name, has no host yet");
            return Err(StepError::retry(reason));
        }
        let claim = reader.get::<CapacityClaim>(&id.consumer())?;
        let start = match claim.map(|(claim, _)| claim.node(reader)).transpose()?.flatten() {
            // The host of a reserved slot may have been disabled since. No part has been claimed there yet.
            Some(node) => ClaimStart::Claimed(match node.exclusion().filter(|_| state.node.is_empty()) {
                Some(reason) => Err(PlacementError::Unsuitable(reason.into())),
                None => self.manifest(cx, reader, &server, &node.name),
            }),
            None => {
                let mut search = HostSearch::of(reader, &server, &state.excluded);
                search.prefer(disks::preferred_host(reader, id)?);
                search.last_error = step::last_error(state);
                search.awaits_first_host = true;
                ClaimStart::Unclaimed(Box::new(search))
            }
        };
        Ok((server, start))
    }
}

/// The claims of a server on a node, or the next part of them.
struct Manifest {
    txn: Txn,
    /// The node's name.
    node: String,
    picked: networks::RequestPicks,
    /// Whether this is the last part.
    is_complete: bool,
}

impl Manifest {
    fn apply(self, cx: &StepCx, state: &mut ServerOperationState) -> Advance {
        cx.hold(self.picked);
        state.node = self.node;
        if self.is_complete { Advance::Done(self.txn) } else { Advance::Again(self.txn) }
    }
}

impl Claim {
    /// The server's remaining claims on `host`, as many as fit in one transaction.
    fn manifest(
        &self,
        cx: &StepCx,
        reader: &Reader<'_>,
        server: &Server,
        host: &str,
    ) -> Result<Manifest, PlacementError> {
        let fatal = |error: Failure| PlacementError::Final(StepError::refused(error));
        let found = reader.shared::<Node>(host)?;
        let (node, _) = found.ok_or_else(|| {
            PlacementError::Final(StepError::Retry {
                reason: format!("the node {host} no longer exists").into(),
                unknown: false,
            })
        })?;
        let mut txn = Txn::new();
        let mut capacity = placement::claim::Manifest::new(reader);
        let claimed = reader.get::<CapacityClaim>(&server.id.consumer())?;
        let was_claimed = claimed.is_some();
        // A claim with request groups, without the volumes.
        let mut claim_alone = None;
        match claimed {
            // It was claimed when the server was accepted, or by an earlier part.
            Some((claim, revision)) => drop(txn.unchanged(claim.key(), revision)),
            None => {
                let (project, user) = (server.project.to_string(), server.user.to_string());
                let claim = |takes| {
                    CapacityClaim::of_operation(server.id.consumer(), step::holder_id(cx), takes, project, user)
                };
                let groups = capacity.select(node.provider, &server.request_groups(reader))?;
                if groups.is_empty() {
                    capacity.take_under(node.provider, server.resources(), claim)?;
                } else {
                    let takes = capacity.divide(node.provider, &server.resources())?;
                    let grouped = claim(takes).with_groups(groups);
                    capacity.take(&grouped)?;
                    let mut alone = placement::claim::Manifest::new(reader);
                    alone.take(&grouped)?;
                    claim_alone = Some(alone.finish());
                }
            }
        }
        let keys = KeySource { world: cx.cx.world(), vault: &self.context.vault };
        // Volumes get their own part: the ports may fill a whole transaction.
        let placed = disks::allocate((&keys, reader), server.id, &node, &mut capacity, &mut txn)?;
        txn.merge(capacity.finish());
        if placed {
            if !was_claimed {
                // A host that only a later part rejects would be released, and then chosen again.
                bind(reader, server, &node, &mut Txn::new())?;
            }
            // If both exceed a transaction, the volumes follow in the next part.
            let txn = claim_alone.filter(|_| txn.operations() > STEP_OPS_MAX).unwrap_or(txn);
            return Ok(Manifest {
                txn,
                node: node.name.clone(),
                picked: self.context.picks.begin(),
                is_complete: false,
            });
        }
        // A server has ports only while it has a claim.
        let existing_ports = match was_claimed {
            true => networks::ports_of(reader, server.id.guest()).map_err(|error| fatal(error.into()))?.len(),
            false => 0,
        };
        if existing_ports == 0 {
            // The first part checks the constraints: from then on the server counts for its group and its node.
            bind(reader, server, &node, &mut txn)?;
        }
        // The caller's permissions were checked when the request was accepted.
        let requester = networks::Requester { project: server.project.clone(), admin: true };
        let mut plan = networks::Plan::new(reader, cx.cx.world(), &self.context.picks, &requester);
        plan.merge(txn);
        let requests: Vec<networks::PortRequest> = server.nics.iter().map(|nic| nic.port).collect();
        let groups: Vec<networks::GroupId> =
            server.security_groups.iter().filter_map(|(id, _)| id.parse().ok()).collect();
        let mut security = Vec::new();
        if self.adds_volumes {
            for nic in step::input(cx).map_err(PlacementError::Final)?.nics {
                security.push(BackupNic::from_stored(nic).map_err(|error| fatal(error.into()))?.security);
            }
        }
        let needs = networks::ServerNeeds {
            security: &security,
            server: server.id.guest(),
            requests: &requests,
            groups: &groups,
            host_name: &server.host_name,
            node: Some(&node.name),
            zone: &node.zone,
        };
        let ports = networks::server_ports(&mut plan, &needs, STEP_OPS_MAX).map_err(|error| fatal(error.into()))?;
        let is_complete = existing_ports + ports.len() == server.nics.len();
        let (txn, picked) = plan.finish();
        Ok(Manifest { txn, node: node.name.clone(), picked, is_complete })
    }
}

/// Releases the server's resources, ports first, because its claim accounts for them.
fn release(reader: &Reader<'_>, id: ServerId) -> Result<Advance, StepError> {
    if let Some(volumes) = disks::deallocate(reader, id)? {
        return Ok(Advance::Again(volumes));
    }
    let mut txn = Txn::new();
    placement::claim::release(reader, id.consumer(), &mut txn)?;
    let ports = networks::release_ports(reader, id.guest(), STEP_OPS_MAX).map_err(StepError::fatal)?;
    if planted::is(Bug::UndoKeepsThePorts) {
        return Ok(Advance::Done(txn));
    }
    let part = ports.txn.operations();
    if ports.left > 0 || (part > 0 && txn.operations() + part > STEP_OPS_MAX) {
        return Ok(Advance::Again(ports.txn));
    }
    txn.merge(ports.txn);
    Ok(Advance::Done(txn))
}

struct Build {
    context: Context,
    /// The step from which another node is tried.
    claim_step: usize,
}

#[async_trait]
impl UndoableStep<ServerOperationState> for Build {
    const NAME: &'static str = "build on node";
    const EFFECT: Effect = Effect::Call;

    async fn run(&self, cx: &StepCx, state: &mut ServerOperationState) -> Result<Advance, StepError> {
        let admin_password = &step::input(cx)?.admin_password;
        let build =
            GuestBuild { admin_password, claim_step: self.claim_step, restored: describe_restore, complete: &|_| () };
        build.run(&self.context, cx, state).await
    }

    async fn undo(&self, cx: &StepCx, state: &mut ServerOperationState) -> Result<Advance, StepError> {
        let mut destroy = step::destroy(cx).await?;
        // After a restore of the cell, the guest may have run since the backup. The audit reports its disks.
        if cx.restored && cx.failure.as_ref().is_none_or(|failure| failure.code() != FailureCode::ServerDeleting) {
            destroy.set_mode(proto::agent::v1::DestroyMode::Retain);
            destroy.volumes.clear();
        }
        step::send_command(&self.context, cx, &state.node, Action::Destroy(destroy)).await?.done_or_retry()?;
        Ok(Advance::nothing())
    }
}

struct Activate;

#[async_trait]
impl Step<ServerOperationState> for Activate {
    const NAME: &'static str = "activate server";
    const EFFECT: Effect = Effect::Store;

    async fn run(&self, cx: &StepCx, state: &mut ServerOperationState) -> Result<Advance, StepError> {
        let id = step::subject(cx)?;
        // The server, its claim and its attachments are preconditions of the commit.
        let found = cx.read_own_writes(|reader| {
            let server = reader
                .shared::<Server>(&id)?
                .ok_or_else(|| StepError::fatal(failure!(ServerNotFound, "the server no longer exists")))?;
            let mut txn = Txn::new();
            if !disks::mark_attached(reader, id, &mut txn)? {
                return Ok(ControlFlow::Break(txn));
            }
            if !placement::claim::hand_over(reader, id.consumer(), &mut txn)? {
                return Err(StepError::fatal("the server has no claim to activate"));
            }
            Ok::<_, StepError>(ControlFlow::Continue((
                server,
                txn,
                networks::port_ids_of(reader, id.guest()).map_err(StepError::fatal)?,
            )))
        });
        let ((server, revision), mut txn, ports) = match found.await?? {
            ControlFlow::Continue(found) => found,
            ControlFlow::Break(batch) => return Ok(Advance::Again(batch)),
        };
        // The earlier steps have decoded it, and a copy is cheaper than decoding it again under the view's lock.
        let mut server = Arc::unwrap_or_clone(server);
        let now = cx.cx.world().wall();
        // A report about this run may have arrived first: a guest that ended immediately is not shown as running.
        if server.run < state.run || planted::is(Bug::HandsOverTheEnded) {
            server.state = State::Active(None);
            server.run = state.run;
        }
        server.task = server.task.filter(|task| *task == Task::Deleting);
        server.node = Some(state.node.clone());
        server.updated = now;
        server.launched = server.launched.or(Some(now));
        server.ports = ports;
        txn.replace(Server::key_of(&id), revision, server.encode());
        Ok(Advance::Done(txn))
    }
}

struct BootConclusion;

#[async_trait]
impl Conclusion<ServerOperationState> for BootConclusion {
    async fn failing(
        &self,
        cx: &StepCx,
        _state: &mut ServerOperationState,
        reason: &Failure,
    ) -> Result<Txn, StepError> {
        let mut txn = Txn::new();
        if let Some((mut server, revision)) = step::server(cx).await? {
            let now = cx.cx.world().wall();
            if server.task == Some(Task::Deleting) {
                // The tenant does not wait for the node: the server is deleted, and its claims stay with this
                // operation.
                txn.remove(server.key(), revision);
                refund(&server, &mut txn);
                refund_ports(&server, &mut txn);
                let remembered = cx.view.read(|reader| {
                    let mut txn = Txn::new();
                    record_deletion(reader, &server, now, &mut txn);
                    txn
                });
                txn.merge(remembered.await?);
                return Ok(txn);
            }
            server.state = State::Error(Some(Fault::internal(reason.clone(), now)));
            (server.task, server.updated) = (None, now);
            txn.replace(server.key(), revision, server.encode());
        }
        Ok(txn)
    }

    async fn ended(
        &self,
        cx: &StepCx,
        _state: &ServerOperationState,
        outcome: &Outcome,
        times: &[StepTime],
    ) -> Result<Txn, StepError> {
        let mut txn = step::finish_action(cx, outcome, times).await?;
        match outcome {
            Outcome::Succeeded => {}
            Outcome::Failed(_) => {
                // Resources claimed on acceptance are still claimed if the first step never began.
                let id = step::subject(cx)?;
                let freed = cx.view.read(|reader| {
                    let mut txn = Txn::new();
                    placement::claim::release(reader, id.consumer(), &mut txn)?;
                    disks::free(cx, reader, id, &mut txn).map(|()| txn)
                });
                txn.merge(freed.await??);
                if let Some((server, revision)) = step::server(cx).await? {
                    txn.unchanged(server.key(), revision);
                    refund_ports(&server, &mut txn);
                    if planted::is(Bug::RefundsTwice) {
                        refund(&server, &mut txn);
                    }
                }
            }
        }
        Ok(txn)
    }
}
