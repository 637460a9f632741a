//! Migrates an attached volume to a pool or to its server's host: the second version of a retype, and of a drain's
//! migration.
//!
//! `ClaimCapacity` (store): moves the claim to the server's host, if that receives the data. `Relocate` (call): that host
//! copies the data and switches the guest to it; this is the point of no return. `RecordLocation` (store). `EraseSource`
//! (call), unless the host with the new copy has been removed by then.
//!
//! Until the node has answered, only it knows which location has the data. So the server can be neither moved nor deleted
//! while the operation runs.

use async_trait::async_trait;
use coordinator::record::running;
use coordinator::{Advance, Conclusion, Effect, Step, StepCx, StepError, UndoableStep, Workflow};
use dispatch::{OperationRequest, is_member};
use node_spec::VolumeId;
use placement::claim::Manifest;
use placement::{ClaimError, Node};
use prost::Message;
use proto::agent::v1::{self as wire, perform_request::Action};
use proto::volume::state::v1::VolumeMigration;
use store::{DecodeError, Reader, Record, Revision, Txn};

use super::Context;
use super::step::{self, End};
use crate::attachment::{self, Attachment, BY_SERVER, Phase};
use crate::operation::{RELOCATES_ATTACHED, VOLUME_MIGRATE, VOLUME_RETYPE};
use crate::server::{AttachedServer, ServerLookup};
use crate::volume::VolumeRecord;
use crate::{claim, content, zone};
use store::fields::bytes;

/// The old and the new location. An empty pool means a host's disk.
pub(super) struct Route {
    /// The server's host.
    pub(super) node: String,
    pub(super) pool: String,
    pub(super) source_pool: String,
    /// The host that exports the old location; empty: none.
    pub(super) exporter: String,
}

/// Decodes the route from an operation's input.
type RouteOf = fn(&StepCx) -> Result<Route, StepError>;

pub(super) fn workflow(
    context: &Context,
    kind: &'static str,
    route: RouteOf,
    conclusion: impl Conclusion<()> + 'static,
) -> Workflow {
    Workflow::builder(kind, RELOCATES_ATTACHED)
        .undoable(ClaimCapacity(context.clone(), route))
        .step(Relocate(context.clone(), route))
        .no_return()
        .step(RecordLocation(context.clone(), route))
        .step(EraseSource(context.clone(), route))
        .step(End)
        .build(conclusion)
}

/// Why an attached volume cannot migrate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Obstacle {
    /// This operation has to end first.
    Busy(String),
    /// Someone has to act. The text gives the cause and the fix.
    Refused(String),
}

/// The server of an attached volume that can migrate.
pub struct Host {
    /// Its node.
    pub node: Node,
    pub(crate) server: AttachedServer,
}

impl Host {
    /// The server of `attachment`, unless something prevents the migration of `volume`.
    pub fn of(
        reader: &Reader<'_>,
        servers: &dyn ServerLookup,
        (volume, attachment): (&VolumeRecord, &Attachment),
    ) -> Result<Result<Host, Obstacle>, DecodeError> {
        let refused = |why: &str| Ok(Err(Obstacle::Refused(why.to_owned())));
        if let Some(why) = content::loss(reader, volume) {
            return refused(why);
        }
        let on_server = running(reader, &attachment.server.to_string()).map(|(operation, _)| operation);
        if let Some(operation) = on_server.or_else(|| content::readers(reader, servers, volume.id).pop()) {
            return Ok(Err(Obstacle::Busy(format!("{} of {}", operation.kind, operation.subject))));
        }
        let server = servers.find(reader, attachment.server)?;
        let server = server.filter(|server| server.is_idle && attachment.phase == Phase::Attached);
        let node = volume.server_node(attachment).map(|node| reader.get::<Node>(node)).transpose()?.flatten();
        match (server, node) {
            (Some(server), Some((node, _))) if !node.is_retired() => Ok(Ok(Host { node, server })),
            _ => refused("its server must be active, paused, suspended or stopped"),
        }
    }

    /// The request for the operation. `txn` writes the server, so that a concurrent request for it sees the operation.
    pub(crate) fn request(
        self,
        kind: &'static str,
        attachment: &Attachment,
        input: &impl Message,
        txn: &mut Txn,
    ) -> OperationRequest {
        txn.replace(self.server.key, self.server.revision, self.server.encoded);
        let request = OperationRequest::new(kind, attachment.volume, input).covering(attachment.server.as_uuid());
        OperationRequest { version: RELOCATES_ATTACHED, ..request }
    }
}

/// Adds to `txn` the operation that migrates an exported volume to the host of its server.
pub fn begin(
    cx: &StepCx,
    reader: &Reader<'_>,
    (volume, revision): (VolumeRecord, Revision),
    (attachment, host): (&Attachment, Host),
    txn: &mut Txn,
) -> Result<(), StepError> {
    let (source, destination) = (volume.node.clone().unwrap_or_default(), host.node.name.clone());
    let input = VolumeMigration { source, destination, ..VolumeMigration::default() };
    // Written, so that a concurrent snapshot or backup sees the migration.
    txn.replace(volume.key(), revision, VolumeRecord { failed_migration: None, ..volume }.encode());
    host.request(VOLUME_MIGRATE, attachment, &input, txn).follow_up(cx, reader)?.begin(&cx.cx, txn);
    Ok(())
}

/// A volume of the server with this id that is migrating.
pub fn migrating_volume(reader: &Reader<'_>, server: &str) -> Option<VolumeId> {
    let is_migrating = |volume: &VolumeId| {
        running(reader, &volume.to_string())
            .is_some_and(|(it, _)| it.kind == VOLUME_RETYPE || it.kind == VOLUME_MIGRATE)
    };
    reader.by::<Attachment>(BY_SERVER, server).flatten().map(|(attachment, _)| attachment.volume).find(is_migrating)
}

async fn own_attachment(cx: &StepCx) -> Result<Option<(Attachment, Revision)>, StepError> {
    let id = step::subject(cx)?;
    Ok(cx.view.read(|reader| reader.get::<Attachment>(&id)).await??)
}

/// A transaction that puts the volume's claim on `node`; none if that was removed.
fn claim_on(reader: &Reader<'_>, volume: &VolumeRecord, node: &str) -> Result<Txn, ClaimError> {
    let mut txn = Txn::new();
    if let Some((node, _)) = reader.get::<Node>(node)? {
        placement::claim::relocate(reader, &claim::claim(&Manifest::new(reader), volume, &node)?, &mut txn)?;
    }
    Ok(txn)
}

/// A transaction that makes the claim of the volume's server cover this root disk, or not.
async fn claim_root_disk(context: &Context, cx: &StepCx, is_local: bool) -> Result<Txn, StepError> {
    let Some((attachment, _)) = own_attachment(cx).await? else { return Ok(Txn::new()) };
    let claimed = cx.view.read(|reader| context.servers.claim_root_disk(reader, attachment.server, is_local)).await?;
    claimed.map_err(StepError::refused)
}

struct ClaimCapacity(Context, RouteOf);

#[async_trait]
impl UndoableStep<()> for ClaimCapacity {
    const NAME: &'static str = "claim capacity";
    const EFFECT: Effect = Effect::Store;

    async fn run(&self, cx: &StepCx, _state: &mut ()) -> Result<Advance, StepError> {
        let (route, (volume, _)) = (self.1(cx)?, step::required_volume(cx).await?);
        if !route.pool.is_empty() {
            return Ok(Advance::nothing());
        }
        if volume.is_server_disk() {
            return Ok(Advance::Done(claim_root_disk(&self.0, cx, true).await?));
        }
        let claimed = cx.view.read(|reader| claim_on(reader, &volume, &route.node)).await?;
        Ok(Advance::Done(claimed.map_err(StepError::refused)?))
    }

    async fn undo(&self, cx: &StepCx, _state: &mut ()) -> Result<Advance, StepError> {
        let (route, (volume, _)) = (self.1(cx)?, step::required_volume(cx).await?);
        if !route.pool.is_empty() {
            return Ok(Advance::nothing());
        }
        if volume.is_server_disk() {
            return Ok(Advance::Done(claim_root_disk(&self.0, cx, false).await?));
        }
        if route.exporter.is_empty() {
            return Ok(Advance::Done(step::release_claim(cx, &volume).await?));
        }
        // If the old host has no capacity any more, the claim stays where it is, and `audit` reports it.
        let restored = cx.view.read(|reader| claim_on(reader, &volume, &route.exporter)).await?;
        Ok(Advance::Done(restored.unwrap_or_else(|_| Txn::new())))
    }
}

/// Nothing to undo: a node that refuses has removed its copy.
struct Relocate(Context, RouteOf);

#[async_trait]
impl Step<()> for Relocate {
    const NAME: &'static str = "mirror the data";
    const EFFECT: Effect = Effect::Call;

    async fn run(&self, cx: &StepCx, _state: &mut ()) -> Result<Advance, StepError> {
        let (Route { node, pool, .. }, id) = (self.1(cx)?, step::subject(cx)?);
        if !is_member(cx, &node).await? {
            return Err(StepError::fatal(format!(
                "node {node} was removed: a copy in the new location is retained, and may have later writes"
            )));
        }
        let (attached, _) = own_attachment(cx).await?.ok_or_else(|| StepError::refused("it is no longer attached"))?;
        let attachment_epoch = cx.view.read(|reader| attachment::epoch(reader, id)).await?;
        let command =
            Action::RelocateVolume(wire::RelocateVolume { volume: bytes(id.as_uuid()), pool, attachment_epoch });
        dispatch::send(&self.0.sessions, cx, &node, attached.server, command).await?.done_or_fail(cx)?;
        Ok(Advance::nothing())
    }
}

struct RecordLocation(Context, RouteOf);

#[async_trait]
impl Step<()> for RecordLocation {
    const NAME: &'static str = "record the location";
    const EFFECT: Effect = Effect::Store;

    async fn run(&self, cx: &StepCx, _state: &mut ()) -> Result<Advance, StepError> {
        let (route, (volume, revision)) = (self.1(cx)?, step::required_volume(cx).await?);
        let pool = node_spec::volume::pool(route.pool);
        let mut txn = if pool.is_some() { step::release_claim(cx, &volume).await? } else { Txn::new() };
        if let Some((attachment, revision)) = own_attachment(cx).await? {
            if volume.is_server_disk() {
                let locate =
                    |reader: &Reader<'_>| self.0.servers.locate_root_disk(reader, attachment.server, pool.is_some());
                txn.merge(cx.view.read(locate).await??);
                txn.merge(claim_root_disk(&self.0, cx, pool.is_none()).await?);
            }
            txn.replace(attachment.key(), revision, Attachment { export: None, ..attachment }.encode());
        }
        let zone = Some(cx.view.read(|reader| zone::of(reader, &volume)).await??);
        let next =
            VolumeRecord { pool, node: Some(route.node), zone, fault: None, updated: cx.cx.world().wall(), ..volume };
        txn.replace(next.key(), revision, next.encode());
        Ok(Advance::Done(txn))
    }
}

struct EraseSource(Context, RouteOf);

#[async_trait]
impl Step<()> for EraseSource {
    const NAME: &'static str = "erase the source";
    const EFFECT: Effect = Effect::Call;

    async fn run(&self, cx: &StepCx, _state: &mut ()) -> Result<Advance, StepError> {
        let (route, id, sessions) = (self.1(cx)?, step::subject(cx)?, &self.0.sessions);
        if route.pool.is_empty() && !is_member(cx, &route.node).await? {
            // It lacks the writes since the switch, so the volume does not return to it.
            tracing::warn!(volume = %id, "the new host of a migrated volume was removed: its old copy is retained");
        } else if route.exporter.is_empty() {
            if let Some((attachment, _)) = own_attachment(cx).await?
                && is_member(cx, &route.node).await?
            {
                let command = wire::EraseVolumeCopy { volume: bytes(id.as_uuid()), pool: route.source_pool };
                let command = Action::EraseVolumeCopy(command);
                dispatch::send(sessions, cx, &route.node, attachment.server, command).await?.done_or_retry()?;
            }
        } else if !cx.restored && is_member(cx, &route.exporter).await? {
            // After a restore of the cell, the volume may be back on that host.
            let command = Action::Erase(wire::Erase::default());
            dispatch::send(sessions, cx, &route.exporter, id, command).await?.done_or_retry()?;
        }
        Ok(Advance::nothing())
    }
}
