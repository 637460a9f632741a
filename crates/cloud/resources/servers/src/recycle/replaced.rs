//! Retains the local disks that a rebuild, a rollback, an evacuation or a repair replaces.
//!
//! They enter the bin as a deleted server with a new id, shut off and without NICs or volumes. So an undo restores them beside
//! the original, and their restore, erasure and accounts are those of any other server.
//!
//! | replaced by | retained | until |
//! | --- | --- | --- |
//! | the tenant's rebuild or rollback | if the project has a retention | that ends, or the space is needed |
//! | anything else | always | an undo or a purge |
//!
//! Out of scope: volumes, including [those of own disks](crate::disk_changes::discard).

use std::collections::BTreeMap;
use std::time::Duration;

use coordinator::{Operation, OperationId, StepCx, StepError};
use node_spec::GuestSpec;
use proto::agent::v1::TakeStockRequest;
use proto::agent::v1::agent_service_client::AgentServiceClient;
use proto::release::Format;
use recycle_bin::{BinEntry, Deletion, DeletionCause, EntryKind, ReleaseReason};
use store::{DecodeError, Reader, Record, Txn};
use store_format::mark::has_format;
use world::Wall;
use world::ids::uuid::Uuid;

use super::retention::Retention;
use super::{erase, saved};
use crate::firmware_state::{self, FirmwareStateRecord};
use crate::local_disks::{has_ephemeral, has_local_data};
use crate::own_disks;
use crate::server::{Access, Content, Hints, Loss, Server, ServerId, State};
use crate::step::{self, Context};
use store::fields::bytes;

/// The note of an entry whose node has not reported the disks. It may not have them.
const UNCONFIRMED: &str = "unconfirmed";
/// The nominal retention of a pinned entry. With zero, the deletion after a failed undo would erase the disks.
const PINNED_RETENTION: Duration = recycle_bin::RETENTION_MAX;
/// The part of the original's name that leaves space for a suffix.
const NAME_CHARS_MAX: usize = 230;
const BLANK_DISK_BYTES: u64 = 1 << 20;
const INVENTORY_TIMEOUT: Duration = Duration::from_secs(20);

/// The retention of the data that a request for `server` replaces, in seconds. Zero erases it.
pub(crate) fn decide_retention(reader: &Reader<'_>, server: &Server) -> u64 {
    let retention = recycle_bin::retention(reader, &server.project).filter(|_| has_format(reader, Format::V5));
    retention.unwrap_or_default().as_secs()
}

/// Delays a command that retains replaced disks while its node may run the previous release, which would erase them.
pub async fn require_support(cx: &StepCx) -> Result<(), StepError> {
    if cx.view.read(|reader| has_format(reader, Format::V5)).await? {
        return Ok(());
    }
    let reason = "the server's previous disks stay on their node until `mainstay upgrade finish`";
    Err(StepError::retry(reason))
}

/// Whether the node of `entry` has not reported its disks.
pub fn is_unconfirmed(entry: &BinEntry) -> bool {
    entry.notes.contains_key(UNCONFIRMED)
}

/// Whether the bin has the disks `id`, in any state.
pub fn is_in_bin(reader: &Reader<'_>, id: ServerId) -> Result<bool, DecodeError> {
    Ok(recycle_bin::find_latest(reader, EntryKind::Server, id)?.is_some())
}

/// Whether a running operation has yet to write the entry of the disks `id`.
pub fn is_being_retained(reader: &Reader<'_>, id: ServerId) -> bool {
    reader.entry(&Operation::key_of(&OperationId::from_uuid(flip(id.as_uuid())))).is_some()
}

/// Maps the id of an operation to that of the disks that it replaces, and back. They differ, because each can be the subject
/// of another operation.
fn flip(id: &Uuid) -> Uuid {
    Uuid::from_u128(id.as_u128() ^ u128::from(u32::MAX))
}

/// The local disks that a server is losing.
pub struct ReplacedDisks<'a> {
    /// The server, with the node and the content of those disks.
    pub server: &'a Server,
    /// The id under which they are retained.
    pub id: ServerId,
    /// Follows the server's name in theirs.
    pub suffix: &'static str,
    /// The retention that the tenant's request has; `None`: no such request exists, and the entry is pinned.
    pub retention: Option<Duration>,
}

impl<'a> ReplacedDisks<'a> {
    /// The disks that the running change, restore or shelve of `server` retains.
    pub(crate) fn of_operation(cx: &StepCx, server: &'a Server) -> Result<Option<ReplacedDisks<'a>>, StepError> {
        let input = step::input(cx)?;
        let requested = Some(Duration::from_secs(input.retention_seconds));
        let (suffix, retention) = match input.action.as_str() {
            // The hard reboot of a lost server recreates its ephemeral disks.
            "reboot" => ("before-repair", None),
            _ if input.retention_seconds == 0 => return Ok(None),
            _ if input.image.is_empty() => ("before-rebuild", requested),
            _ => ("before-rollback", requested),
        };
        let id = ServerId::from_uuid(flip(cx.operation.as_uuid()));
        Ok(has_local_data(server).then_some(ReplacedDisks { server, id, suffix, retention }))
    }

    /// The disks that a shelve or a restore finds when a restored cell resumes it. They may be newer than its request.
    pub(crate) fn of_resumed_operation(cx: &StepCx, server: &'a Server) -> Option<ReplacedDisks<'a>> {
        // Its first execution may have used the usual id.
        let id = ServerId::from_uuid(Uuid::from_u128(cx.operation.as_uuid().as_u128() ^ 1));
        has_local_data(server).then_some(ReplacedDisks { server, id, suffix: "before-repair", retention: None })
    }

    /// The transaction that follows the node's command. A node without the disks gets no entry.
    pub(crate) async fn record(&self, context: &Context, cx: &StepCx, node: &str) -> Result<Txn, StepError> {
        // The operation need not wait for a node that has failed since.
        let is_confirmed = match has_disks(context, cx, node, self.id).await {
            Ok(false) => return Ok(Txn::new()),
            answer => answer.is_ok(),
        };
        cx.view.read(|reader| self.write_entry(cx, reader, is_confirmed)).await?
    }

    /// The transaction that writes their entry without the node's confirmation.
    pub fn record_unconfirmed(&self, cx: &StepCx, reader: &Reader<'_>) -> Result<Txn, StepError> {
        self.write_entry(cx, reader, false)
    }

    fn write_entry(&self, cx: &StepCx, reader: &Reader<'_>, is_confirmed: bool) -> Result<Txn, StepError> {
        let mut txn = Txn::new();
        let seconds = self.retention.unwrap_or(PINNED_RETENTION).as_secs();
        let Some(retention) = Retention::new(cx, reader, self.server.id, seconds) else { return Ok(txn) };
        let copy = self.describe_copy(own_disks::has_root_file(reader, self.server)?, cx.cx.world().wall());
        // Under pressure, the disks rank by the age of the original.
        let deletion = Deletion { created: self.server.created, ..saved::describe_server(&copy) };
        let mut entry = retention.create_entry(reader, deletion);
        entry.set_cause(DeletionCause::Replacement);
        entry.is_pinned = self.retention.is_none();
        entry.holdings.extend(saved::find_holding(&copy));
        entry.save(&copy);
        if !is_confirmed {
            entry.notes.insert(UNCONFIRMED.to_owned(), String::new());
        }
        // The TPM may have the key of the disks, and is encrypted with the original's key.
        firmware_state::copy(reader, self.server.id, copy.id, &mut txn)?;
        if !txn.ops.is_empty() {
            entry.owned_keys.push(FirmwareStateRecord::key_of(&copy.id));
        }
        // No limit may refuse it: only its release erases the disks.
        txn.put(entry.key(), entry.encode());
        Ok(txn)
    }

    /// The server that an undo creates. It has no attribute through which it could act or be taken for the original.
    fn describe_copy(&self, has_root_file: bool, now: Wall) -> Server {
        let original = self.server;
        let mut copy = Server {
            id: self.id,
            name: format!("{:.NAME_CHARS_MAX$}-{}", original.name, self.suffix),
            description: Some(format!("Previous local disks of the server {}", original.id)),
            state: State::Stopped,
            task: None,
            outage: None,
            metadata: BTreeMap::new(),
            tags: Vec::new(),
            nics: Vec::new(),
            ports: Vec::new(),
            access: Access::default(),
            has_user_data: false,
            has_files: false,
            shelved_image: None,
            hints: Hints::default(),
            group: None,
            counted_in_group: false,
            capacity_reservation: None,
            // Its tenant must not bypass an administrator's lock by starting the copy.
            locked: original.locked.clone().filter(|_| original.locked_by_admin),
            import: None,
            created: now,
            launched: Some(now),
            ..original.clone()
        };
        let has_lost_root = original.state.loss().is_some_and(Loss::includes_root);
        if has_ephemeral(original) && (has_lost_root || !has_root_file) {
            // A server needs a root disk. Its tenant reads the ephemeral ones in a rescue.
            copy.flavor.disk_gib = 0;
            copy.content = Content {
                image: copy.content.image,
                sha256: GuestSpec::BLANK_HASH.to_owned(),
                virtual_bytes: BLANK_DISK_BYTES,
                hardware: copy.content.hardware,
                is_flat: true,
                ..Content::of_volume()
            };
        }
        copy
    }
}

/// The transaction that confirms the entry of the disks `id`, or releases it if `node` lacks them or was removed.
pub async fn confirm(context: &Context, cx: &StepCx, node: &str, id: ServerId) -> Result<Txn, StepError> {
    let exists = dispatch::is_member(cx, node).await? && has_disks(context, cx, node, id).await?;
    let found = cx.view.read(|reader| recycle_bin::find_latest(reader, EntryKind::Server, id)).await??;
    let mut txn = Txn::new();
    if let Some((mut entry, revision)) = found.filter(|(entry, _)| entry.is_retained()) {
        if exists {
            entry.notes.remove(UNCONFIRMED);
            txn.replace(entry.key(), revision, entry.encode());
        } else {
            // A node that lacks them was installed again.
            recycle_bin::begin_release(&mut txn, &entry, revision, ReleaseReason::NodeRemoved)
                .map_err(StepError::undecodable)?;
            let queued = cx.view.read(|reader| {
                let mut queued = Txn::new();
                erase::describe(&entry).follow_up(cx, reader)?.enqueue(&cx.cx, reader, &mut queued);
                Ok::<_, StepError>(queued)
            });
            txn.merge(queued.await??);
        }
    }
    Ok(txn)
}

/// Whether `node` has the root disk or the retained disks `id`. Retries while it is unreachable.
pub async fn has_disks(context: &Context, cx: &StepCx, node: &str, id: ServerId) -> Result<bool, StepError> {
    let target = dispatch::agent(&context.sessions, cx, node).await;
    let target = target.ok_or_else(|| StepError::retry(format!("the node {node} is unreachable")))?;
    let mut client = AgentServiceClient::new(cx.peers.channel(&target, &cx.cx.with_timeout(INVENTORY_TIMEOUT)));
    let response = client.take_stock(TakeStockRequest::default()).await;
    let inventory = response.map_err(|status| StepError::retry(rpc::Error::from(status).to_string()))?.into_inner();
    let id = bytes(id.as_uuid());
    // A cell that was restored from a backup does not know of a later undo.
    Ok(inventory.retained.contains(&id) || inventory.disks.contains(&id))
}
