//! Deletes a server. It starts past its point of no return, and is never undone.
//!
//! `Destroy` (call): the node deletes the guest. An unresponsive node does not block the tenant: the server disappears
//! and its quota is refunded, while claims, addresses and the port quota stay with the operation until the node
//! confirms. Its volumes in pools and on other nodes are released: the next attachment fences the guest. Those on
//! NFS wait until the node is fenced. `Release` (store): releases all of the server's resources, in as many transactions as needed.
//!
//! A deletion with a retention erases nothing. Its first commit that releases a resource also writes the server's entry in the
//! recycle bin ([`crate::recycle`]).

pub(crate) mod accept;
mod retain;

use async_trait::async_trait;
use coordinator::{Advance, Effect, NoConclusion, STEP_OPS_MAX, Step, StepCx, StepError, Workflow};
use dispatch::{CommandOutcome, OperationRequest, VERSION};
use node_spec::Hardware;
use placement::{Claim, Holder};
use planted::Bug;
use proto::agent::v1::DestroyMode;
use proto::agent::v1::perform_request::Action;
use proto::compute::state::v1::ServerOperationState;
use proto::volume::state::v1::VolumeOperation;
use recycle_bin::EntryKind;
use store::{Generation, Key, Reader, Record, Txn};
use volumes::operation::VOLUME_DELETE;
use volumes::workflow::forget;
use volumes::{Phase, VolumeRecord};
use world::Wall;

use crate::accept::charge::refund;
use crate::action::Action as InstanceAction;
use crate::deleted::record_deletion;
use crate::fence::Fence;
use crate::migration::Migration;
use crate::operation::DELETE;
use crate::recycle::retention::Retention;
use crate::recycle::saved::find_data_node;
use crate::server::{Server, ServerId, VmState};
use crate::step::{self, Context};
use crate::user_data::UserData;

/// Transaction operations needed for a volume that is deleted with its server.
const VOLUME_OPERATIONS: usize = 8;
/// The same with a retention, which adds two entries and may end an export.
const RETAINED_VOLUME_OPERATIONS: usize = 20;
/// The bytes after which a transaction takes no further volume. An entry is as large as its records.
const BATCH_BYTES_MAX: usize = 128 * 1024;
/// Transaction operations that accompany the release of ports: the quota, and the server's record.
const OVERHEAD_OPS: usize = 3;

pub(crate) fn workflow(context: &Context) -> Workflow {
    Workflow::builder(DELETE, VERSION).no_return().step(Destroy(context.clone())).step(Release).build(NoConclusion)
}

struct Destroy(Context);

#[async_trait]
impl Step<ServerOperationState> for Destroy {
    const NAME: &'static str = "destroy on node";
    const EFFECT: Effect = Effect::Call;

    async fn run(&self, cx: &StepCx, state: &mut ServerOperationState) -> Result<Advance, StepError> {
        let id = step::subject(cx)?;
        let has_retention = step::input(cx)?.retention_seconds > 0;
        let found = cx.view.read(|reader| {
            let mut retained = Txn::new();
            retain::volumes_with_snapshots(reader, id, &mut retained).map_err(StepError::fatal)?;
            Ok::<_, StepError>((retained, claimed_node(reader, id)?))
        });
        let (retained, node) = found.await??;
        if retained.operations() > 0 {
            return Ok(Advance::Again(retained));
        }
        // Without a claim no guest exists: a failed boot releases its claim last.
        let Some(node) = node else { return Ok(Advance::Done(Txn::new())) };
        let mode = choose_mode(cx, state, has_retention).await?;
        let mut destroy = step::destroy(cx).await?;
        destroy.set_mode(mode);
        if has_retention {
            destroy.volumes.clear();
        }
        let outcome = step::send_command(&self.0, cx, &node, Action::Destroy(destroy)).await;
        if matches!(outcome, Ok(CommandOutcome::Unreachable(_)))
            && cx.view.read(|reader| is_abandoned(reader, id)).await??
        {
            return Ok(Advance::Done(Txn::new()));
        }
        let reason = match outcome {
            Ok(CommandOutcome::Done(response)) if mode == DestroyMode::Retain && state.node.is_empty() => {
                step::record_response(state, &response);
                return Ok(Advance::Again(Txn::new()));
            }
            Ok(CommandOutcome::Done(_)) => return Ok(Advance::Done(Txn::new())),
            Ok(CommandOutcome::Unreachable(_)) if planted::is(Bug::DeletesWithoutTheNode) => {
                return Ok(Advance::Done(Txn::new()));
            }
            Ok(CommandOutcome::Refused(reason) | CommandOutcome::Unreachable(reason)) => reason,
            Err(error) => error.failure(),
        };
        if has_retention && !state.is_in_bin {
            let saved = cx
                .view
                .read(|reader| Retention::of_deletion(cx, reader)?.map_or(Ok(None), |it| it.save_server(reader, id)));
            if let Some(entry) = saved.await?? {
                state.is_in_bin = true;
                return Ok(Advance::Again(entry.txn));
            }
        }
        if !state.vanished
            && let Some(txn) = cx
                .view
                .read(|reader| hide_from_tenant(reader, id, step::claim_holder(cx), cx.cx.world().time().estimate()))
                .await??
        {
            state.vanished = true;
            return Ok(Advance::Again(txn));
        }
        if let Some(txn) = cx.view.read(|reader| release_remote_volumes(cx, reader, id, &node)).await?? {
            return Ok(Advance::Again(txn));
        }
        Err(StepError::Retry { reason, unknown: true })
    }
}

/// The treatment of the guest's files. `state.node` remembers the node that retains them, because the server may be hidden.
async fn choose_mode(
    cx: &StepCx,
    state: &mut ServerOperationState,
    has_retention: bool,
) -> Result<DestroyMode, StepError> {
    if !has_retention {
        // The node may have retained the disks after the backup from which the cell was restored.
        let may_be_retained = cx.created.generation() > Generation::FIRST;
        return Ok(if may_be_retained { DestroyMode::Purge } else { DestroyMode::Unspecified });
    }
    let id = step::subject(cx)?;
    if let Some((server, _)) = cx.view.read_again(|reader| reader.shared::<Server>(&id)).await?? {
        find_data_node(&server).unwrap_or_default().clone_into(&mut state.node);
        // Only this mode makes a guest agent flush the guest's volumes. A second command then removes its files.
        let is_first = state.node.is_empty() && state.guest_state == 0;
        if is_first && Hardware::from_properties(&server.content.hardware).is_ok_and(|hardware| hardware.agent) {
            return Ok(DestroyMode::Retain);
        }
    }
    Ok(if state.node.is_empty() { DestroyMode::Purge } else { DestroyMode::Retain })
}

/// Whether the server's node was removed, and cannot write to its volumes. That node will never confirm the deletion.
fn is_abandoned(reader: &Reader<'_>, id: ServerId) -> Result<bool, StepError> {
    let Some((claim, _)) = reader.get::<Claim>(&id.consumer())? else { return Ok(false) };
    let Some(node) = claim.node(reader)?.filter(placement::Node::is_retired) else { return Ok(false) };
    for (attachment, _) in step::attached(reader, id)? {
        if reader.get::<VolumeRecord>(&attachment.volume)?.is_some_and(|(volume, _)| volume.needs_host_fence()) {
            return Ok(Fence::of(reader, &node.name)?.is_some());
        }
    }
    Ok(true)
}

/// The node that holds the server's claim.
fn claimed_node(reader: &Reader<'_>, id: ServerId) -> Result<Option<String>, StepError> {
    let Some((claim, _)) = reader.get::<Claim>(&id.consumer())? else { return Ok(None) };
    Ok(claim.node(reader)?.map(|node| node.name))
}

/// Releases a batch of the server's volumes that are not on its node, except those deleted with it; `None` if none is
/// left.
fn release_remote_volumes(
    cx: &StepCx,
    reader: &Reader<'_>,
    id: ServerId,
    node: &str,
) -> Result<Option<Txn>, StepError> {
    let mut txn = Txn::new();
    let is_fenced = Fence::require(reader, node, &mut txn)?;
    let preconditions = txn.operations();
    let retention = Retention::of_deletion(cx, reader)?;
    for (attachment, revision) in step::attached(reader, id)? {
        if txn.operations() + VOLUME_OPERATIONS > STEP_OPS_MAX {
            break;
        }
        let volume = reader.get::<VolumeRecord>(&attachment.volume)?.map(|(volume, _)| volume);
        let stays = attachment.phase != Phase::Attaching && !attachment.delete_on_termination;
        let is_releasable = |volume: &VolumeRecord| volume.pool.is_some() && (is_fenced || !volume.needs_host_fence());
        if stays && (attachment.export.is_some() || volume.as_ref().is_some_and(is_releasable)) {
            txn.remove(attachment.key(), revision);
            txn.merge(forget::ended(cx, reader, &attachment)?);
            if let Some((retention, volume)) = retention.as_ref().zip(volume) {
                retention.retain_attachment(reader, &attachment, &volume, &mut txn);
            }
        }
    }
    Ok((txn.operations() > preconditions).then_some(txn))
}

/// Hides the server from its tenant, and transfers its claim to the operation; `None` if already done.
fn hide_from_tenant(reader: &Reader<'_>, id: ServerId, operation: Holder, now: Wall) -> Result<Option<Txn>, StepError> {
    let Some((server, revision)) = reader.get::<Server>(&id)? else { return Ok(None) };
    let mut txn = Txn::new();
    txn.remove(server.key(), revision);
    record_deletion(reader, &server, now, &mut txn);
    refund(&server, &mut txn);
    placement::claim::set_holder(reader, id.consumer(), operation, &mut txn)?;
    Ok(Some(txn))
}

struct Release;

#[async_trait]
impl Step<ServerOperationState> for Release {
    const NAME: &'static str = "release claims";
    const EFFECT: Effect = Effect::Store;

    async fn run(&self, cx: &StepCx, state: &mut ServerOperationState) -> Result<Advance, StepError> {
        let id = step::subject(cx)?;
        if step::input(cx)?.retention_seconds > 0 {
            let (advance, is_in_bin) = cx.view.read(|reader| release_into_bin(cx, reader, state.is_in_bin)).await??;
            state.is_in_bin = is_in_bin;
            return Ok(advance);
        }
        if let Some(txn) = cx.view.read(|reader| release_volumes(cx, reader, id, None)).await?? {
            return Ok(Advance::Again(txn));
        }
        if let Some(txn) =
            cx.view.read(|reader| close_migrations(reader, id, cx.cx.world().time().estimate())).await??
        {
            return Ok(Advance::Again(txn));
        }
        cx.view.read(|reader| release_next(reader, id, cx.cx.world().time().estimate(), None, &[])).await?
    }
}

/// The next commit of a release with a retention, and whether the server is in the bin afterwards.
fn release_into_bin(cx: &StepCx, reader: &Reader<'_>, was_in_bin: bool) -> Result<(Advance, bool), StepError> {
    let id = step::subject(cx)?;
    let now = cx.cx.world().time().estimate();
    let retention = Retention::of_deletion(cx, reader)?;
    let retention = retention.as_ref();
    let entry = retention.filter(|_| !was_in_bin).map_or(Ok(None), |it| it.save_server(reader, id))?;
    let is_in_bin = was_in_bin || entry.is_some();
    let owned_keys = match &entry {
        Some(entry) if !entry.may_share_commit => return Ok((Advance::Again(entry.txn.clone()), true)),
        Some(entry) => entry.owned_keys.clone(),
        None => {
            recycle_bin::find_latest(reader, EntryKind::Server, id)?.map(|(it, _)| it.owned_keys).unwrap_or_default()
        }
    };
    let mut advance = if let Some(txn) = release_volumes(cx, reader, id, retention)? {
        Advance::Again(txn)
    } else if let Some(txn) = close_migrations(reader, id, now)? {
        Advance::Again(txn)
    } else {
        // The ports of a server that has never run are not retained.
        release_next(reader, id, now, retention.filter(|_| is_in_bin), &owned_keys)?
    };
    if let Some(entry) = entry {
        let (Advance::Done(txn) | Advance::Again(txn)) = &mut advance;
        if txn.operations() + entry.txn.operations() > STEP_OPS_MAX {
            return Ok((Advance::Again(entry.txn), true));
        }
        txn.merge(entry.txn);
    }
    Ok((advance, is_in_bin))
}

/// Whether a transaction with entries has no capacity for another volume.
fn is_full(txn: &Txn) -> bool {
    let bytes = txn.ops.iter().map(|op| if let store::Op::Put(_, value) = op { value.len() } else { 0 });
    txn.operations() + RETAINED_VOLUME_OPERATIONS > STEP_OPS_MAX || bytes.sum::<usize>() > BATCH_BYTES_MAX
}

/// Releases a batch of the server's volumes, deleting those with `delete_on_termination`; `None` if none is left. A
/// volume that is still attaching is released by its own operation, which finds no server.
fn release_volumes(
    cx: &StepCx,
    reader: &Reader<'_>,
    id: ServerId,
    retention: Option<&Retention<'_>>,
) -> Result<Option<Txn>, StepError> {
    let mut txn = Txn::new();
    let is_shelved = reader.get::<Server>(&id)?.is_some_and(|(server, _)| server.state.kind() == VmState::Shelved);
    for (attachment, revision) in step::attached(reader, id)? {
        if attachment.phase == Phase::Attaching {
            continue;
        }
        if txn.operations() + VOLUME_OPERATIONS > STEP_OPS_MAX || (retention.is_some() && is_full(&txn)) {
            break;
        }
        txn.remove(attachment.key(), revision);
        if retention.map_or(Ok(false), |it| it.release_volume(reader, &attachment, &mut txn))? {
            continue;
        }
        let volume = reader.get::<VolumeRecord>(&attachment.volume)?.filter(|_| attachment.delete_on_termination);
        if retention.is_some() || attachment.export.is_some() || is_shelved || is_abandoned(reader, id)? {
            match volume {
                // The server's node has not erased it, so a separate delete operation erases it.
                Some((volume, _)) => {
                    let deletion = OperationRequest::new(VOLUME_DELETE, volume.id, &VolumeOperation::default());
                    deletion.follow_up(cx, reader)?.begin(&cx.cx, &mut txn);
                }
                None => drop(txn.merge(forget::ended(cx, reader, &attachment)?)),
            }
        } else if let Some((volume, revision)) = volume {
            placement::claim::release(reader, volume.consumer(), &mut txn)?;
            volumes::refund(&volume, &mut txn);
            txn.remove(volume.key(), revision);
        }
    }
    Ok((txn.operations() > 0).then_some(txn))
}

/// Ends the server's open migration, or deletes finished ones; `None` if only those that wait for a node are left.
fn close_migrations(reader: &Reader<'_>, id: ServerId, now: Wall) -> Result<Option<Txn>, StepError> {
    if let Some(txn) = Migration::confirm_open(reader, id, now)? {
        return Ok(Some(txn));
    }
    let mut txn = Txn::new();
    for (over, revision) in
        Migration::of(reader, id)?.iter().filter(|(it, _)| it.stale_copy.is_none()).take(STEP_OPS_MAX / 2)
    {
        txn.remove(over.key(), *revision);
    }
    Ok((txn.operations() > 0).then_some(txn))
}

/// Releases the next batch of the server's resources: as many ports as fit in one transaction, and everything else with
/// the last of them. The server stays visible until then, so it is never reported as deleted while it still uses a
/// network. Its actions are deleted last, since its tombstone copies them. `owned_keys` stay for its entry.
fn release_next(
    reader: &Reader<'_>,
    id: ServerId,
    now: Wall,
    retention: Option<&Retention<'_>>,
    owned_keys: &[Key],
) -> Result<Advance, StepError> {
    let found = reader.get::<Server>(&id)?;
    let mut rest = Txn::new();
    rest.delete(UserData::key_of(&id));
    let firmware_state = crate::firmware_state::FirmwareStateRecord::key_of(&id);
    if reader.entry(&firmware_state).is_some() {
        rest.delete(firmware_state);
    }
    rest.ops.retain(|op| !owned_keys.contains(op.key()));
    // These are deleted when their nodes have answered, if the server is deleted by then.
    for (waiting, revision) in Migration::of(reader, id)? {
        if waiting.stale_copy.is_none() {
            return Err(StepError::retry("a migration has just ended"));
        }
        rest.unchanged(waiting.key(), revision);
    }
    let mut freed = Txn::new();
    let claim = placement::claim::release(reader, id.consumer(), &mut freed)?;
    if !planted::is(Bug::DeleteKeepsTheClaim) {
        rest.merge(freed);
    }
    if let Some((server, revision)) = &found {
        rest.remove(server.key(), *revision);
        record_deletion(reader, server, now, &mut rest);
        refund(server, &mut rest);
    }
    let project = match (&found, claim) {
        (Some((server, _)), _) => Some(server.project.clone()),
        (None, Some(claim)) => Some(claim.project.parse().map_err(StepError::undecodable)?),
        (None, None) => None,
    };
    // The other half is for entries.
    let ops_max = if retention.is_some() { STEP_OPS_MAX / 2 } else { STEP_OPS_MAX - OVERHEAD_OPS };
    let mut ports = networks::release_ports(reader, id.guest(), ops_max).map_err(StepError::fatal)?;
    if let Some(retention) = retention {
        retention.retain_ports(reader, &mut ports.txn);
    }
    if let Some(project) = project {
        ports.txn.merge(networks::return_ports(&project, ports.removed));
    }
    if ports.txn.ops.is_empty() || (ports.left == 0 && rest.operations() + ports.txn.operations() <= STEP_OPS_MAX) {
        rest.merge(ports.txn);
        let mut actions = reader.range(InstanceAction::of(id));
        for (key, _) in actions.by_ref().take(STEP_OPS_MAX.saturating_sub(rest.operations())) {
            rest.delete(key.clone());
        }
        return Ok(if actions.next().is_none() { Advance::Done(rest) } else { Advance::Again(rest) });
    }
    if let Some((mut server, revision)) = found {
        // Its port quota follows its remaining NICs.
        server.nics.truncate(ports.left);
        server.ports.truncate(ports.left);
        ports.txn.replace(server.key(), revision, server.encode());
    }
    Ok(Advance::Again(ports.txn))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::sync::Arc;

    use networks::{Networks, PortRequest, Requester, ServerNeeds, network, port};
    use placement::{HolderId, ProviderId, quota};
    use proto::compute::state::v1 as stored;
    use store::{KeyRange, View};

    use super::*;
    use crate::deleted::DeletedServer;
    use store::fields::bytes;

    #[test]
    fn large_server_is_released_in_several_transactions() {
        world_sim::run(async {
            let world = world_sim::world();
            let indexes = [crate::indexes(), placement::indexes(), networks::indexes()].concat();
            let view = View::open(&world, Arc::new(store::memory::open(&world)), indexes).await.unwrap();
            let networks = Networks::new(&world, Arc::clone(&view));
            let who = Requester { project: "p".parse().unwrap(), admin: false };
            let new = network::NewNetwork::default();
            let network = networks.decide(&who, |plan| network::create(plan, new.clone())).await.unwrap().id;
            // The released version allowed a server any number of pre-created ports, and of actions.
            let mut requests = vec![PortRequest::Network { network, fixed_ip: None }; 20];
            for _ in 0..45 {
                let new = port::NewPort::on(network);
                let port = networks.decide(&who, |plan| port::create(plan, new.clone())).await.unwrap();
                requests.push(PortRequest::Port(port.id));
            }
            let everything = async || {
                let keys = view.read(|reader| {
                    let counters = reader
                        .range(KeyRange::all())
                        .filter(|(_, entry)| entry.record().is_some() || entry.counter() > 0);
                    counters
                        .map(|(key, entry)| (key.to_text().into_owned(), entry.counter()))
                        .collect::<BTreeMap<_, _>>()
                });
                keys.await.unwrap()
            };
            let before = everything().await;

            let id = ServerId::random(&world);
            let nics = requests.iter().map(|request| match request {
                PortRequest::Network { network, .. } => {
                    stored::Nic { network: bytes(network.as_uuid()), ..stored::Nic::default() }
                }
                PortRequest::Port(port) => stored::Nic { port: bytes(port.as_uuid()), ..stored::Nic::default() },
            });
            let mut server = stored::Server { project: "p".into(), user: "u".into(), ..stored::Server::default() };
            (server.id, server.nics, server.node) = (bytes(id.as_uuid()), nics.collect(), "n1".into());
            server.content = Some(stored::Content::default());
            server.set_state(stored::VmState::Active);
            let server = Server::from_stored(server).unwrap();
            let takes = placement::Allocations::from([(ProviderId::random(&world), BTreeMap::new())]);
            let claim = Claim::of_operation(id.consumer(), HolderId::random(&world), takes, "p".into(), "u".into());
            let mut txn = Txn::new();
            txn.create(server.key(), server.encode()).create(claim.key(), claim.encode());
            txn.add(quota::used_key("p", "instances"), 1, None);
            txn.merge(view.read(|reader| networks::claim_ports(reader, &who.project, 20)).await.unwrap().unwrap());
            view.store().commit(txn).await.unwrap();
            let needs = ServerNeeds::minimal(id.guest(), &requests);
            while view.read(|reader| networks::ports_of(reader, id.guest())).await.unwrap().unwrap().len()
                < requests.len()
            {
                networks.decide(&who, |plan| networks::server_ports(plan, &needs, STEP_OPS_MAX)).await.unwrap();
            }
            for number in 0..150 {
                let mut txn = Txn::new();
                let action = stored::Action {
                    server: bytes(id.as_uuid()),
                    request_id: format!("req-{number}"),
                    start_us: number,
                    trace: vec![0; 16].into(),
                    ..stored::Action::default()
                };
                let action = InstanceAction::from_stored(action).unwrap();
                txn.create(action.key(), action.encode());
                view.store().commit(txn).await.unwrap();
            }

            for parts in 1.. {
                let (txn, done) =
                    match view.read(|reader| release_next(reader, id, world.wall(), None, &[])).await.unwrap().unwrap()
                    {
                        Advance::Done(txn) => (txn, true),
                        Advance::Again(txn) => (txn, false),
                    };
                assert!((1..=STEP_OPS_MAX).contains(&txn.operations()), "{} operations", txn.operations());
                // Like the journal entry, this prevents a part from being committed twice.
                let mut whole = txn;
                whole.create(store::Key::from(format!("x/{parts}")), Vec::new());
                view.store().commit(whole).await.unwrap();
                let left = view.read(|reader| {
                    let server = reader.get::<Server>(&id).unwrap().map(|(server, _)| server);
                    (server, networks::ports_of(reader, id.guest()).unwrap().len())
                });
                let (server, ports) = left.await.unwrap();
                assert_eq!(server.map_or(0, |server| server.nics.len()), ports, "its NICs match its remaining ports");
                if done {
                    assert!(parts > 3);
                    break;
                }
            }
            let (DeletedServer(_, actions), _) =
                view.try_complete().unwrap().peek(|reader| reader.get(&id)).unwrap().unwrap();
            assert_eq!(actions[0].request_id, "req-149", "the tombstone has the newest actions");
            let mut after = everything().await;
            assert!(after.remove(&DeletedServer::key_of(&id).to_text().into_owned()).is_some(), "it has a tombstone");
            after.retain(|key, _| !key.starts_with("x/"));
            assert_eq!(after, before);
        });
    }
}
