//! Erases the disks of a server that has left the bin. It is never undone, and waits for an unreachable node.
//!
//! `PurgeGuest`, `EraseRootDisk` (calls). `RemoveEntry` (store): deletes the entry, with the key of the firmware state.

use async_trait::async_trait;
use coordinator::{Advance, Effect, NoConclusion, Step, StepCx, StepError, Workflow};
use dispatch::{NoCoordinator, OperationRequest, Owners, VERSION};
use prost::Message;
use proto::agent::v1::perform_request::Action;
use proto::agent::v1::{Destroy, DestroyMode, Erase};
use proto::compute::state::v1::EraseServerOperation;
use recycle_bin::{BinEntry, EntryKind, EntryState, Location};
use store::{Generation, Reader, Revision, Txn};
use telemetry::Cx;
use volumes::VolumeRecord;

use crate::operation::ERASE;
use crate::step::{self, Context, disks};

pub(crate) fn workflow(context: &Context) -> Workflow {
    Workflow::builder(ERASE, VERSION)
        .no_return()
        .step(PurgeGuest(context.clone()))
        .step(EraseRootDisk(context.clone()))
        .step(RemoveEntry)
        .build(NoConclusion)
}

/// Adds the operation to `txn`, which begins the release of a server's entry.
pub fn begin_erase(
    cx: &Cx,
    reader: &Reader<'_>,
    owners: &Owners,
    txn: &mut Txn,
    entry: &BinEntry,
) -> Result<(), NoCoordinator> {
    // The deletion may still wait for its node.
    describe(entry).assign(cx, reader, owners)?.enqueue(cx, reader, txn);
    Ok(())
}

pub(super) fn describe(entry: &BinEntry) -> OperationRequest {
    let node = entry.holdings.iter().find_map(|holding| match &holding.location {
        Location::Node(node) => Some(node.clone()),
        Location::Pool(_) | Location::ImageStore | Location::Network(_) => None,
    });
    let request = OperationRequest::new(ERASE, &entry.id.resource, &EraseServerOperation { node });
    entry.saved_all::<VolumeRecord>().flatten().fold(request, |request, disk| request.covering(disk.id.as_uuid()))
}

/// The subject's entry, if its state permits the erasure.
async fn find_entry(cx: &StepCx) -> Result<Option<(BinEntry, Revision)>, StepError> {
    let found = cx.view.read(|reader| recycle_bin::find_latest(reader, EntryKind::Server, &cx.subject)).await??;
    Ok(found.filter(|(entry, _)| matches!(entry.state, EntryState::Releasing(_))))
}

struct PurgeGuest(Context);

#[async_trait]
impl Step<()> for PurgeGuest {
    const NAME: &'static str = "erase local disks";
    const EFFECT: Effect = Effect::Call;

    async fn run(&self, cx: &StepCx, _state: &mut ()) -> Result<Advance, StepError> {
        let input = EraseServerOperation::decode(cx.input.clone()).map_err(StepError::fatal)?;
        let Some(node) = input.node else { return Ok(Advance::nothing()) };
        let Some((entry, _)) = find_entry(cx).await? else { return Ok(Advance::nothing()) };
        if !dispatch::is_member(cx, &node).await? {
            return Ok(Advance::nothing());
        }
        // A cell that was restored from a backup does not know of a later undo. The node reports that guest as unknown.
        if cx.created.generation() > Generation::FIRST && step::has_guest(&self.0, cx, &node).await? {
            return Ok(Advance::nothing());
        }
        let local = entry.saved_all::<VolumeRecord>().flatten().filter(|disk| disk.host() == Some(&node));
        let volumes = local.map(|disk| store::fields::bytes(disk.id.as_uuid())).collect();
        let purge = Destroy { volumes, mode: DestroyMode::Purge.into(), ..Destroy::default() };
        step::send_command(&self.0, cx, &node, Action::Destroy(purge)).await?.done_or_retry()?;
        Ok(Advance::nothing())
    }
}

struct EraseRootDisk(Context);

#[async_trait]
impl Step<()> for EraseRootDisk {
    const NAME: &'static str = "erase root disk in pool";
    const EFFECT: Effect = Effect::Call;

    async fn run(&self, cx: &StepCx, _state: &mut ()) -> Result<Advance, StepError> {
        let Some((entry, _)) = find_entry(cx).await? else { return Ok(Advance::nothing()) };
        let disks = entry.saved_all::<VolumeRecord>().collect::<Result<Vec<_>, _>>()?;
        let disk = disks.into_iter().find(|disk| disk.pool.is_some());
        if let Some(VolumeRecord { id, node: Some(_), pool: Some(pool), .. }) = disk {
            // The id never returns, so each attempt may use another node.
            let node = disks::find_pool_node(&self.0, cx, &pool).await?;
            dispatch::send(&self.0.sessions, cx, &node, id, Action::Erase(Erase { pool })).await?.done_or_retry()?;
        }
        Ok(Advance::nothing())
    }
}

struct RemoveEntry;

#[async_trait]
impl Step<()> for RemoveEntry {
    const NAME: &'static str = "remove bin entry";
    const EFFECT: Effect = Effect::Store;

    async fn run(&self, cx: &StepCx, _state: &mut ()) -> Result<Advance, StepError> {
        let mut txn = Txn::new();
        if let Some((entry, revision)) = find_entry(cx).await? {
            recycle_bin::remove(&mut txn, &entry, revision);
        }
        Ok(Advance::Done(txn))
    }
}
